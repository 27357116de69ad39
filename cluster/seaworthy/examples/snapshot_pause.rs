//! Measures how long writes to a running cluster take during a snapshot, and for the same time without one.
//!
//! ```text
//! seaworthy up --data-dir ./pause --listen 127.0.0.1:7443
//! cargo run --release -p seaworthy --example snapshot_pause -- --data-dir ./pause --megabytes 1000
//! ```
//!
//! Use a disposable cluster: the ConfigMaps that fill it are not deleted. The snapshot is written to the store's own
//! disk, which is the worst case.

use clap::Parser;
use client::{Client, JSON, Method};
use rt::time::{Instant, sleep};
use seaworthy::{AdminClient, backup};
use std::time::Duration;

/// Time for the store to finish compacting its log after it was filled.
const SETTLE_TIME: Duration = Duration::from_secs(20);

#[derive(Parser)]
#[command(about = "Measures how long writes take during a snapshot")]
struct Arguments {
    /// Data directory of the cluster, or of a server
    #[arg(long)]
    data_dir: String,
    /// Amount of data to add to the store first
    #[arg(long, default_value_t = 1_000)]
    megabytes: usize,
}

fn main() -> anyhow::Result<()> {
    rt::task::block_on(measure(Arguments::parse()))
}

async fn measure(Arguments { data_dir, megabytes }: Arguments) -> anyhow::Result<()> {
    let admin = AdminClient::of_data_dir(&data_dir).await?;
    let client = admin.client().clone();
    for _ in 0..megabytes * 10 {
        create(&client, 100_000).await?;
    }
    sleep(SETTLE_TIME).await;

    let began = Instant::now();
    let saving =
        rt::task::spawn("save", async move { backup::save(&admin, &format!("{data_dir}/pause.snapshot")).await });
    let during = write_until(&client, || saving.is_finished()).await?;
    let (saved, duration) = (saving.await??, began.elapsed());
    let baseline = write_until(&client, || began.elapsed() > 2 * duration).await?;
    rt::fs::remove_file(&saved.file).await?;

    println!("saved and verified {} MB in {duration:.1?}", saved.bytes / 1_000_000);
    for (phase, mut times) in [("snapshot", during), ("baseline", baseline)] {
        times.sort();
        let [median, p99, longest] = [50, 99, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
        println!("{phase}: {} writes, median {median:.1?}, p99 {p99:.1?}, longest {longest:.1?}", times.len());
    }
    Ok(())
}

/// Writes one small object after another, and returns the duration of each write.
async fn write_until(client: &Client, is_done: impl Fn() -> bool) -> anyhow::Result<Vec<Duration>> {
    let mut times = Vec::new();
    while times.is_empty() || !is_done() {
        let began = Instant::now();
        create(client, 200).await?;
        times.push(began.elapsed());
    }
    Ok(times)
}

async fn create(client: &Client, bytes: usize) -> anyhow::Result<()> {
    let object = format!(r#"{{"metadata":{{"generateName":"pause-"}},"data":{{"x":"{}"}}}}"#, "x".repeat(bytes));
    client.request(Method::POST, "/api/v1/namespaces/default/configmaps", JSON, object.into()).await?.success()?;
    Ok(())
}
