//! Measures the overhead of a node with real containers over its container runtime: time until a pod runs, memory and
//! CPU time.
//!
//! ```text
//! seaworthy server --name s1 --data-dir ./s1 --pod-cidr 10.244.0.0/16 --server s1=ADDRESS:2380,ADDRESS:6443
//! seaworthy agent --node n1 --data-dir ./n1 --server ADDRESS:6443 --token-file ./s1/agent-token \
//!   --runtime containerd --image-archive busybox.tar
//! cargo run --release -p seaworthy --example node -- --data-dir ./s1 --server ADDRESS:6443 \
//!   --node-dir ./n1/nodes/n1 --pid PID
//! ```
//!
//! The baseline makes the same calls directly to the same containerd, alternating with pods in the same run: a sandbox
//! and a container with a cgroup, a resolver, a log and as many mounts as a pod has.

use anyhow::{Context, ensure};
use api::ObjectExt;
use api::core::v1::Pod;
use clap::Parser;
use client::{Client, ClientConfig, JSON, ListOptions, Method, WatchEvent, WatchOptions};
use cri::containerd::ContainerdConfig;
use cri::{Cri, CriConfig};
use kubelet::ContainerRuntime;
use kubelet::runtime::{ContainerConfig, Dns, Mount, PodId, Profile, SandboxConfig, Security};
use linux::Linux;
use rt::time::{Instant, Timestamp, sleep, timeout};
use seaworthy::Authority;
use std::time::Duration;

/// The kernel counts CPU time in hundredths of a second.
const TICKS_PER_S: f64 = 100.0;
const PODS: &str = "/api/v1/namespaces/default/pods";

#[derive(Parser)]
#[command(about = "Measures what a node with real containers adds to its container runtime")]
struct Arguments {
    /// Data directory of the server
    #[arg(long)]
    data_dir: String,
    /// Address of the API server
    #[arg(long, default_value = "127.0.0.1:6443")]
    server: String,
    /// The node's directory in the data directory of its agent
    #[arg(long)]
    node_dir: String,
    /// Process ID of the agent
    #[arg(long)]
    pid: u32,
    /// Image on the node that contains `sleep`
    #[arg(long, default_value = "busybox:1")]
    image: String,
    /// Number of starts of each kind to time
    #[arg(long, default_value_t = 20)]
    starts: usize,
    /// Number of pods that run while the agent is measured
    #[arg(long, default_value_t = 100)]
    pods: usize,
    /// Duration of that measurement, in seconds
    #[arg(long, default_value_t = 60)]
    seconds: u64,
}

fn main() -> anyhow::Result<()> {
    rt::task::block_on(measure(Arguments::parse()))
}

async fn measure(arguments: Arguments) -> anyhow::Result<()> {
    let authority = Authority::existing(&arguments.data_dir).await?;
    let tls = authority.client("node-example", Some("system:masters"), Timestamp::now())?;
    let client = Client::new(ClientConfig { tls, ..ClientConfig::new(vec![arguments.server.clone()], "node-example") });
    let containerd =
        ContainerdConfig::new(&format!("{}/containerd", std::path::absolute(&arguments.node_dir)?.display()));
    let runtime = Cri::open(CriConfig::new(&containerd.socket()), &Linux::real()).await?;
    let (mut direct, mut through) = (Vec::new(), Vec::new());
    let files = format!("{}/direct", std::path::absolute(&arguments.node_dir)?.display());
    for number in 0..arguments.starts {
        direct.push(start_directly(&runtime, &arguments.image, &files, number).await?);
        through.push(start_pod(&client, &arguments.image, number).await?);
    }
    std::fs::remove_dir_all(&files)?;
    let [direct, through] = [direct, through].map(median);
    println!("until it runs, p50 of {}: {:.0} ms by the runtime alone", arguments.starts, direct * 1e3);
    println!("                         {:.0} ms as a pod, {:.2} x", through * 1e3, through / direct);

    for number in 0..arguments.pods {
        create(&client, &arguments.image, &format!("many-{number}")).await?;
    }
    let began = Instant::now();
    while client.list::<Pod>("default", &ListOptions::default()).await?.items.iter().any(|pod| !is_running(pod)) {
        ensure!(began.elapsed() < Duration::from_secs(600), "the pods do not come to run");
        sleep(Duration::from_secs(1)).await;
    }
    println!("{} pods run after {:.0} s", arguments.pods, began.elapsed().as_secs_f64());
    // Wait for the background work from the starts to finish.
    sleep(Duration::from_secs(20)).await;
    let (before, began) = (cpu_seconds(arguments.pid)?, Instant::now());
    sleep(Duration::from_secs(arguments.seconds)).await;
    let share = (cpu_seconds(arguments.pid)? - before) / began.elapsed().as_secs_f64();
    println!("the agent then uses {:.2} % of a core and {:.0} MB", share * 100.0, resident_mb(arguments.pid)?);
    for number in 0..arguments.pods {
        delete(&client, &format!("many-{number}")).await?;
    }
    Ok(())
}

/// Times the creation and start of a sandbox with a container, and removes them. `files` is a directory for the node's
/// files that the container mounts.
async fn start_directly(runtime: &Cri, image: &str, files: &str, number: usize) -> anyhow::Result<f64> {
    let uid = format!("direct-{number}");
    let pod = PodId { uid: uid.clone(), namespace: "direct".to_owned(), name: uid.clone() };
    let cgroup_parent = format!("/kubepods/besteffort/pod{uid}");
    let dns = Some(Dns { servers: vec!["192.0.2.53".to_owned()], ..Dns::default() });
    let sandbox = SandboxConfig {
        pod: pod.clone(),
        hostname: pod.name.clone(),
        log_directory: format!("{files}/log"),
        cgroup_parent,
        dns,
        // Every pod's sandbox has this filter; compiling it takes a fifth of a start.
        security: Security { seccomp: Profile::RuntimeDefault, ..Security::default() },
        ..SandboxConfig::default()
    };
    let mount = |name: &str, container_path: &str| Mount {
        container_path: container_path.to_owned(),
        host_path: format!("{files}/{name}"),
        ..Mount::default()
    };
    let mounts = vec![
        mount("hosts", "/etc/hosts"),
        mount("last-words", "/dev/termination-log"),
        mount("token", "/var/run/secrets/kubernetes.io/serviceaccount"),
    ];
    std::fs::create_dir_all(format!("{files}/token"))?;
    for file in ["hosts", "last-words"] {
        std::fs::write(format!("{files}/{file}"), "")?;
    }
    let found = runtime.image(image).await?.with_context(|| format!("{image} is not on the node"))?;
    let began = Instant::now();
    let sandbox_id = runtime.run_sandbox(&sandbox).await?;
    let config = ContainerConfig {
        sandbox_id: sandbox_id.clone(),
        pod,
        name: "main".to_owned(),
        image: image.to_owned(),
        image_id: found.id,
        command: ["sleep", "1000"].map(str::to_owned).into(),
        log_path: format!("{uid}.log"),
        mounts,
        ..ContainerConfig::default()
    };
    let id = runtime.create_container(&config, &sandbox).await?;
    runtime.start_container(&id).await?;
    let took = began.elapsed().as_secs_f64();
    runtime.remove_sandbox(&sandbox_id).await?;
    Ok(took)
}

/// Times a pod from its creation until the API reports it as running, and deletes it.
async fn start_pod(client: &Client, image: &str, number: usize) -> anyhow::Result<f64> {
    let name = format!("one-{number}");
    // Watch instead of polling, which would use CPU time that the baseline does not.
    let options = WatchOptions { field_selector: format!("metadata.name={name}"), ..WatchOptions::default() };
    let mut events = client.watch::<Pod>("default", &options).await?;
    let began = Instant::now();
    create(client, image, &name).await?;
    loop {
        let event = timeout(Duration::from_secs(60), events.next()).await.ok().flatten();
        let event = event.with_context(|| format!("{name} does not come to run"))??;
        if matches!(event, WatchEvent::Added(pod) | WatchEvent::Modified(pod) if is_running(&pod)) {
            break;
        }
    }
    let took = began.elapsed().as_secs_f64();
    delete(client, &name).await?;
    while client.list::<Pod>("default", &ListOptions::default()).await?.items.iter().any(|pod| pod.name() == name) {
        sleep(Duration::from_millis(50)).await;
    }
    Ok(took)
}

fn is_running(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"))
}

async fn create(client: &Client, image: &str, name: &str) -> anyhow::Result<()> {
    let container = format!(r#"{{"name":"main","image":"{image}","command":["sleep","1000"]}}"#);
    let spec = format!(r#"{{"terminationGracePeriodSeconds":0,"containers":[{container}]}}"#);
    let pod = format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{spec}}}"#);
    let answer = client.request(Method::POST, PODS, JSON, pod.into()).await?;
    ensure!(answer.code == 201, "{}", String::from_utf8_lossy(&answer.body));
    Ok(())
}

async fn delete(client: &Client, name: &str) -> anyhow::Result<()> {
    let answer = client.request(Method::DELETE, &format!("{PODS}/{name}"), JSON, String::new().into()).await?;
    ensure!(answer.code < 300, "{}", String::from_utf8_lossy(&answer.body));
    Ok(())
}

fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied().unwrap_or(f64::NAN)
}

/// Returns the user and system time of a process: fields 14 and 15 of its `stat`. Field 2 may contain spaces.
fn cpu_seconds(pid: u32) -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).context("the agent's process is gone")?;
    let words = stat.rsplit_once(") ").context("no stat of a process")?.1.split(' ');
    let ticks: f64 = words.skip(11).take(2).filter_map(|word| word.parse::<f64>().ok()).sum();
    Ok(ticks / TICKS_PER_S)
}

fn resident_mb(pid: u32) -> anyhow::Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).context("the agent's process is gone")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no memory in it")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? * 1024.0 / 1e6)
}
