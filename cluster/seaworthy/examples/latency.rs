//! Measures how long requests to a running cluster take for a client, including TLS.
//!
//! ```text
//! seaworthy up --data-dir ./lat --listen 127.0.0.1:7443
//! cargo run --release -p seaworthy --example latency -- --data-dir ./lat --server 127.0.0.1:7443
//! ```
//!
//! Latencies depend on the machine as much as on the program. So each is also given as a multiple of the round trip of
//! `/livez`, for which the server does nothing, measured in the same run with the same number of clients.

use anyhow::{Context, ensure};
use clap::Parser;
use client::{Client, ClientConfig, JSON, Method};
use rt::time::{Instant, Timestamp};
use seaworthy::Authority;
use std::time::Duration;

/// Number of objects in a list.
const LIST_SIZE: usize = 100;

/// API path of the ConfigMaps.
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[derive(Parser)]
#[command(about = "Measures how long requests to a running cluster take")]
struct Arguments {
    /// Data directory of the cluster, or of a server
    #[arg(long)]
    data_dir: String,
    /// Address of the API server
    #[arg(long, default_value = "127.0.0.1:6443")]
    server: String,
    /// Number of requests of each kind
    #[arg(long, default_value_t = 3_000)]
    requests: usize,
    /// Numbers of concurrent clients, one pass for each
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16])]
    clients: Vec<usize>,
}

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Livez,
    Create,
    Get,
    List,
}

impl RequestKind {
    const ALL: [Self; 4] = [Self::Livez, Self::Create, Self::Get, Self::List];

    /// Returns the request with this number.
    fn request(self, number: usize) -> (Method, String, String) {
        match self {
            Self::Livez => (Method::GET, "/livez".to_owned(), String::new()),
            Self::Create => (Method::POST, MAPS.to_owned(), object(&format!("made-{number}"), "made")),
            Self::Get => (Method::GET, format!("{MAPS}/listed-{}", number % LIST_SIZE), String::new()),
            Self::List => (Method::GET, format!("{MAPS}?labelSelector=latency%3Dlisted"), String::new()),
        }
    }
}

fn object(name: &str, label: &str) -> String {
    let data = "x".repeat(200);
    format!(r#"{{"metadata":{{"name":"{name}","labels":{{"latency":"{label}"}}}},"data":{{"x":"{data}"}}}}"#)
}

fn main() -> anyhow::Result<()> {
    rt::task::block_on(measure(Arguments::parse()))
}

async fn measure(arguments: Arguments) -> anyhow::Result<()> {
    let authority = Authority::existing(&arguments.data_dir).await?;
    let tls = authority.client("latency", Some("system:masters"), Timestamp::now())?;
    let client = Client::new(ClientConfig { tls, ..ClientConfig::new(vec![arguments.server], "latency") });
    clean(&client).await?;
    for number in 0..LIST_SIZE {
        send_request(&client, (Method::POST, MAPS.to_owned(), object(&format!("listed-{number}"), "listed"))).await?;
    }
    println!("{} requests of each kind; a list has {LIST_SIZE} objects", arguments.requests);
    println!("clients  request     p50 ms   p99 ms   x livez   requests/s");
    for clients in arguments.clients {
        let mut baseline = None;
        for kind in RequestKind::ALL {
            let began = Instant::now();
            let mut times = pass(&client, kind, clients, arguments.requests).await?;
            let seconds = began.elapsed().as_secs_f64();
            times.sort();
            let at = |percent: usize| times[(times.len() - 1) * percent / 100].as_secs_f64() * 1_000.0;
            let livez = *baseline.get_or_insert(at(50));
            println!(
                "{clients:>7}  {:<8}  {:>8.3} {:>8.3}  {:>8.2}  {:>11.0}",
                format!("{kind:?}").to_lowercase(),
                at(50),
                at(99),
                at(50) / livez,
                times.len() as f64 / seconds
            );
        }
        delete_created(&client).await?;
    }
    clean(&client).await
}

/// Sends the requests from concurrent clients, and returns the duration of each request.
async fn pass(client: &Client, kind: RequestKind, clients: usize, requests: usize) -> anyhow::Result<Vec<Duration>> {
    let mut tasks = Vec::new();
    for place in 0..clients {
        let client = client.clone();
        let mine = async move {
            let mut times = Vec::new();
            for number in (place..requests).step_by(clients) {
                let request = kind.request(number);
                let began = Instant::now();
                send_request(&client, request).await?;
                times.push(began.elapsed());
            }
            anyhow::Ok(times)
        };
        tasks.push(rt::task::spawn("client", mine));
    }
    let mut times = Vec::new();
    for task in tasks {
        times.extend(task.await.context("a client has failed")??);
    }
    Ok(times)
}

async fn send_request(client: &Client, (method, path, body): (Method, String, String)) -> anyhow::Result<()> {
    let answer = client.request(method, &path, JSON, body.into()).await?;
    ensure!((200..300).contains(&answer.code), "{path}: {} {}", answer.code, String::from_utf8_lossy(&answer.body));
    Ok(())
}

async fn delete_created(client: &Client) -> anyhow::Result<()> {
    send_request(client, (Method::DELETE, format!("{MAPS}?labelSelector=latency%3Dmade"), String::new())).await
}

async fn clean(client: &Client) -> anyhow::Result<()> {
    send_request(client, (Method::DELETE, format!("{MAPS}?labelSelector=latency"), String::new())).await
}
