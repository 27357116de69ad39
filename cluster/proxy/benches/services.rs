//! Measures what Services cost on a real node, in network namespaces that disappear afterwards. It needs root:
//! `cargo bench -p proxy --bench services`.
#![expect(clippy::unwrap_used, reason = "a benchmark says what went wrong by failing where it stands")]

#[path = "../tests/common/mod.rs"]
#[expect(dead_code, reason = "the tests use more of it")]
mod common;

use common::{Lan, isolated, services, sh, tell};
use linux::Linux;
use proxy::{Changed, HostNetwork, Nftables, Tables};
use rt::task::block_on;
use rt::time::Instant;
use std::time::Duration;

const TABLE: &str = "seaworthy-services-bench";
/// Number of Services of a large cluster.
const MANY: usize = 5_000;
const FEW: usize = 5;
/// Number of changes, and of connections, of which the median is printed.
const CHANGES: usize = 40;
const CONNECTIONS: usize = 3_000;
/// Rounds of a comparison. Two single runs differ by more than a Service costs.
const ROUNDS: usize = 31;

fn main() {
    common::play();
    if !isolated("") {
        return;
    }
    let _lan = Lan::new();
    block_on(async {
        // Connections one after the other: each is the first packet of its own, which looks its Service up.
        let time = |to: &str| tell("b", &format!("time {CONNECTIONS} udp {to}")).parse::<f64>().unwrap();
        let mut latencies = Vec::new();
        for count in [FEW, MANY] {
            let network = Nftables::new(Linux::real().network, TABLE);
            let mut tables = tables(count);
            let started = Instant::now();
            network.apply(&tables, Changed::ALL).await.unwrap();
            println!("{count} Services: all rules are in the kernel after {:?}", started.elapsed());

            let mut times: Vec<Duration> = Vec::new();
            for change in 0..CHANGES {
                let (key, service, slice) = one(count / 2, if change % 2 == 0 { "a,b" } else { "a,b,far" });
                let started = Instant::now();
                let changed = tables.update(&key, Some(&service), [&slice].into_iter());
                network.apply(&tables, changed).await.unwrap();
                times.push(started.elapsed());
            }
            times.sort();
            println!(
                "{count} Services: a changed EndpointSlice is in the kernel after {:?} (median), {:?} (slowest of {CHANGES})",
                times[CHANGES / 2],
                times[CHANGES - 1]
            );
            // The last Service, so that a search would take longest.
            let last = ip(count - 1);
            latencies.push([time(&format!("{last}:80")), time(&format!("{last}:80"))]);
        }
        for (count, [first, second]) in [FEW, MANY].into_iter().zip(latencies) {
            println!(
                "{count} Services: first packet and its answer in {first:.1} and {second:.1} µs (medians of two runs)"
            );
        }

        let (key, service, slice) = one(0, "a");
        let mut tables = tables(MANY);
        tables.update(&key, Some(&service), [&slice].into_iter());
        Nftables::new(Linux::real().network, TABLE).apply(&tables, Changed::ALL).await.unwrap();
        compare("throughput", |to| tell("b", &format!("send 1 {to}")).parse().unwrap());
        // Each connection keeps its port in the kernel's table for half a minute, so the rounds share the usual number.
        let latency = |to: &str| tell("b", &format!("time {} udp {to}", CONNECTIONS / ROUNDS)).parse::<f64>().unwrap();
        compare("first packets answered per second", |to| 1.0 / latency(to));
        sh(&format!("nft delete table inet {TABLE}"));
    });
}

/// Measures a rate by a Service's address and by the pod's own in turns, and prints their ratio.
fn compare(what: &str, rate: impl Fn(&str) -> f64) {
    let service = format!("{}:80", ip(0));
    let mut ratios: Vec<f64> = (0..ROUNDS).map(|_| rate(&service) / rate("10.42.0.2:8080")).collect();
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quarter| ratios[ROUNDS * quarter / 4]);
    println!("{what} by a Service: {median:.3} of the pod's own (median of {ROUNDS}; quartiles {low:.3}, {high:.3})");
}

fn ip(number: usize) -> String {
    format!("10.96.{}.{}", number >> 8, number & 255)
}

fn one(number: usize, to: &str) -> ((String, String), api::core::v1::Service, api::discovery::v1::EndpointSlice) {
    services::parse(&format!("service-{number} {} to={to}", ip(number)))
}

fn tables(count: usize) -> Tables {
    let mut tables = Tables::new("node", "cluster.local");
    tables.set_pods(services::pods_of_node());
    for number in 0..count {
        let (key, service, slice) = one(number, if number + 1 == count { "a" } else { "a,b,far" });
        tables.update(&key, Some(&service), [&slice].into_iter());
    }
    tables
}
