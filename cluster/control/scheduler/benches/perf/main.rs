//! The throughput of the scheduler in the workloads of Kubernetes' scheduler_perf, as a ratio to upstream's thresholds.
//!
//! Each workload is measured twice: the scheduler's decisions alone, and end to end through an API server with a store
//! on disk. Nodes are objects without agents.
#![expect(clippy::expect_used, reason = "a benchmark ends at the first failure")]

mod decisions;
mod served;
mod templates;
mod workloads;

use std::process::ExitCode;
use std::time::Duration;
use workloads::{Script, WORKLOADS};

const USAGE: &str = "\
cargo bench -p scheduler --bench perf -- [--only decisions|end-to-end] [--divide N] [NAME...]

  --only      takes only one of the two measurements
  --divide N  divides the numbers of nodes and pods by N, from 1 to 500; the ratios then mean little
  NAME        runs only the workloads whose names contain it";

/// Target ratio to upstream's threshold for the decisions alone.
const TARGET: f64 = 5.0;
/// Largest divisor. With it, the smallest measured set still has four pods.
const MAX_DIVISOR: usize = 500;

struct Options {
    decisions: bool,
    end_to_end: bool,
    divisor: usize,
    names: Vec<String>,
}

fn options(mut words: impl Iterator<Item = String>) -> Option<Options> {
    let mut options = Options { decisions: true, end_to_end: true, divisor: 1, names: Vec::new() };
    while let Some(word) = words.next() {
        match word.as_str() {
            // Cargo passes this to every benchmark.
            "--bench" => {}
            "--divide" => options.divisor = words.next()?.parse().ok().filter(|n| (1..=MAX_DIVISOR).contains(n))?,
            "--only" => match words.next()?.as_str() {
                "decisions" => options.end_to_end = false,
                "end-to-end" => options.decisions = false,
                _ => return None,
            },
            name if WORKLOADS.iter().any(|workload| workload.name.contains(name)) => options.names.push(word),
            _ => return None,
        }
    }
    Some(options)
}

fn main() -> ExitCode {
    let Some(options) = options(std::env::args().skip(1)) else {
        eprintln!(
            "{USAGE}\n\nThe workloads are {}.",
            WORKLOADS.iter().map(|it| it.name).collect::<Vec<_>>().join(", ")
        );
        return ExitCode::from(2);
    };
    let is_chosen = |name: &str| options.names.is_empty() || options.names.iter().any(|part| name.contains(part));
    println!("| workload | nodes | pods | threshold, pods/s | decisions/s | ratio | end to end, pods/s | ratio |");
    println!("|---|---|---|---|---|---|---|---|");
    let mut missed = Vec::new();
    for workload in WORKLOADS.iter().filter(|workload| is_chosen(workload.name)) {
        let script = Script::new(workload, options.divisor);
        let (nodes, pods, threshold) = (script.nodes(), script.measured.len(), f64::from(workload.threshold));
        let rate = |time: Duration| pods as f64 / time.as_secs_f64();
        let alone = options.decisions.then(|| rate(decisions::measure(&script)));
        let served = options.end_to_end.then(|| rate(served::measure(&script)));
        let cells =
            |rate: Option<f64>| rate.map_or("- | -".to_owned(), |rate| format!("{rate:.0} | {:.1}", rate / threshold));
        println!("| {} | {nodes} | {pods} | {threshold} | {} | {} |", workload.name, cells(alone), cells(served));
        missed.extend(alone.filter(|rate| *rate < TARGET * threshold).map(|_| workload.name));
    }
    if !missed.is_empty() {
        println!("\nThe decisions are below {TARGET} times the threshold in {}.", missed.join(", "));
    }
    ExitCode::SUCCESS
}
