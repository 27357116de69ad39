//! Measures whether a server releases memory: `cargo bench -p seaworthy --bench memory [-- MINUTES]`.
//!
//! Starts a cluster in one process, writes a ConfigMap of a megabyte 1,000 times, creates 10,000 pods, and creates,
//! updates and deletes small objects for MINUTES, 10 by default. Then it deletes everything and waits until the history
//! is compacted. It prints the process's resident memory before, at its peak and after, and fails if the memory after
//! is more than 1.5 times the memory before.

use api::core::v1::{ConfigMap, Container, Pod, PodSpec};
use api::{Object, ObjectExt, ObjectMeta};
use client::{Client, ClientConfig, DeleteOptions, ListOptions};
use futures::future::join_all;
use rt::time::{Instant, Timestamp, sleep};
use seaworthy::Authority;
use std::fs;
use std::net::TcpListener;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

const LARGE_UPDATES: usize = 1_000;
const LARGE_BYTES: usize = 1_000_000;
const PODS: usize = 10_000;
const MINUTES: u64 = 10;
/// Maximum ratio of the final memory to the initial memory.
const MAX_GROWTH: f64 = 1.5;
/// Number of concurrent requests.
const CONCURRENCY: usize = 16;
/// History is kept for five minutes. Compaction, a snapshot and the release of free memory follow within four more.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(9 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A cluster with its own process and directory.
struct Cluster {
    dir: tempfile::TempDir,
    process: Child,
}

impl Cluster {
    /// Returns the resident memory and its peak, in megabytes.
    fn memory(&self) -> (u64, u64) {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id())).unwrap_or_default();
        let value = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0) / 1024
        };
        (value("VmRSS:"), value("VmHWM:"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

async fn start() -> anyhow::Result<(Cluster, Client)> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let pods = format!("127.{}.0.0/16", std::process::id() % 250 + 1);
    let mut command = Command::new(env!("CARGO_BIN_EXE_seaworthy"));
    command.args(["up", "--data-dir", "data", "--listen", &address, "--pod-cidr", &pods]).current_dir(&dir);
    let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let cluster = Cluster { process, dir };
    while !cluster.dir.path().join("data/kubeconfig").exists() {
        sleep(Duration::from_millis(100)).await;
    }
    let authority = Authority::existing(&cluster.dir.path().join("data").to_string_lossy()).await?;
    let tls = authority.client("benchmark", Some("system:masters"), Timestamp::now())?;
    let client = Client::new(ClientConfig { tls, ..ClientConfig::new(vec![address], "benchmark") });
    Ok((cluster, client))
}

fn metadata(name: String) -> ObjectMeta {
    ObjectMeta { name: Some(name), namespace: Some("default".to_owned()), ..ObjectMeta::default() }
}

fn map(name: &str, byte: u8, bytes: usize) -> ConfigMap {
    let text = String::from_utf8_lossy(&vec![byte; bytes]).into_owned();
    ConfigMap {
        metadata: metadata(name.to_owned()),
        data: Some([("text".to_owned(), text)].into()),
        ..ConfigMap::default()
    }
}

/// Returns a pod that no scheduler binds.
fn pod(index: usize) -> Pod {
    let container =
        Container { name: "web".to_owned(), image: Some("hollow/web:1".to_owned()), ..Container::default() };
    let spec = PodSpec { containers: vec![container], scheduler_name: Some("nobody".to_owned()), ..PodSpec::default() };
    Pod { metadata: metadata(format!("pod-{index}")), spec: Some(spec), status: None }
}

async fn churn(client: &Client, worker: usize, until: Instant) -> anyhow::Result<u64> {
    let mut writes = 0;
    while Instant::now() < until {
        let mut made = client.create(&map(&format!("churn-{worker}"), b'a', 2_000)).await?;
        for byte in b'b'..b'f' {
            made.data = map("", byte, 2_000).data;
            made = client.update(&made).await?;
            sleep(Duration::from_millis(50)).await;
        }
        client.delete::<ConfigMap>("default", made.name(), &DeleteOptions::default()).await?;
        writes += 6;
    }
    Ok(writes)
}

async fn delete_all<T: Object>(client: &Client) -> anyhow::Result<()> {
    let all = client.list::<T>("default", &ListOptions::default()).await?.items;
    let now = DeleteOptions { grace_s: Some(0), ..DeleteOptions::default() };
    for some in all.chunks(CONCURRENCY) {
        for deleted in join_all(some.iter().map(|it| client.delete::<T>("default", it.name(), &now))).await {
            deleted?;
        }
    }
    Ok(())
}

async fn measure(minutes: u64) -> anyhow::Result<ExitCode> {
    let (cluster, client) = start().await?;
    sleep(Duration::from_secs(60)).await;
    let (before, _) = cluster.memory();
    println!("before: {before} MB");
    let mut large = client.create(&map("large", b'a', LARGE_BYTES)).await?;
    for update in 1..LARGE_UPDATES {
        large.data = map("", b'a' + (update % 26) as u8, LARGE_BYTES).data;
        large = client.update(&large).await?;
    }
    println!("after {LARGE_UPDATES} writes of a megabyte: {} MB", cluster.memory().0);
    for first in (0..PODS).step_by(CONCURRENCY) {
        let pods: Vec<Pod> = (first..first + CONCURRENCY).map(pod).collect();
        for made in join_all(pods.iter().map(|pod| client.create(pod))).await {
            made?;
        }
    }
    println!("with {PODS} pods: {} MB", cluster.memory().0);
    let until = Instant::now() + Duration::from_secs(minutes * 60);
    let mut writes = 0;
    for done in join_all((0..CONCURRENCY).map(|worker| churn(&client, worker, until))).await {
        writes += done?;
    }
    println!("after {minutes} minutes with {writes} more writes: {} MB", cluster.memory().0);
    delete_all::<Pod>(&client).await?;
    delete_all::<ConfigMap>(&client).await?;
    let deleted = Instant::now();
    let mut after = cluster.memory();
    let mut told = Duration::ZERO;
    while after.0 as f64 > before as f64 * MAX_GROWTH && deleted.elapsed() < RELEASE_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        after = cluster.memory();
        if deleted.elapsed() >= told + Duration::from_secs(60) {
            told = deleted.elapsed();
            println!("{} s after all was deleted: {} MB", told.as_secs(), after.0);
        }
    }
    let (left, peak) = after;
    let ratio = left as f64 / before.max(1) as f64;
    println!("at its peak: {peak} MB");
    println!("{} s after all was deleted: {left} MB, {ratio:.2} times as much as before", deleted.elapsed().as_secs());
    Ok(if ratio <= MAX_GROWTH { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn main() -> ExitCode {
    // Skips `--bench`, which cargo passes too.
    let minutes = std::env::args().skip(1).find_map(|word| word.parse().ok()).unwrap_or(MINUTES);
    match rt::task::block_on(measure(minutes)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}
