//! Tests of the runner with a small suite, which also shows how to write one.

use crate::*;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Fails for multiples of 5.
#[derive(Serialize, Deserialize)]
struct Divide(u64);

impl Job for Divide {
    type Output = u64;

    fn run(&self) -> anyhow::Result<u64> {
        anyhow::ensure!(!self.0.is_multiple_of(5), "no remainder");
        Ok(self.0 % 5)
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(60)
    }
}

/// The numbers from 1 to 12. A failure counts once it has been repeated.
#[derive(Default)]
struct Numbers {
    limit: Option<Duration>,
    started: Vec<u64>,
    shrunk: Vec<u64>,
    results: Found,
}

#[derive(Default, Serialize, Deserialize)]
struct Found {
    passed: BTreeSet<u64>,
    failed: BTreeSet<u64>,
}

impl Suite for Numbers {
    type Case = u64;
    type Job = Divide;
    const CASES: &'static str = "numbers";

    fn cases(&self) -> Box<dyn Iterator<Item = u64>> {
        Box::new(1..=12)
    }

    fn job(&mut self, case: &u64) -> Option<Divide> {
        self.started.push(*case);
        Some(Divide(*case))
    }

    fn add(&mut self, case: &u64, outcome: Outcome<Divide>) -> anyhow::Result<Verdict> {
        let Err(why) = outcome else {
            self.results.passed.insert(*case);
            return Ok(Verdict::Passed);
        };
        if self.started.iter().filter(|it| *it == case).count() == 1 {
            return Ok(Verdict::Repeat);
        }
        self.results.failed.insert(*case);
        Ok(Verdict::Failed(why))
    }

    fn shrink(&mut self, case: &u64, _: &Runner) -> anyhow::Result<()> {
        self.shrunk.push(*case);
        Ok(())
    }

    fn limit(&self) -> Option<Duration> {
        self.limit
    }
}

impl Results for Found {
    const SUITE: &'static str = "numbers";

    fn merge(&mut self, other: Self) {
        self.passed.extend(other.passed);
        self.failed.extend(other.failed);
    }

    fn report(&self, runner: &Runner) -> anyhow::Result<Report> {
        let exit = if self.failed.is_empty() { Exit::HELD } else { Exit::SAFETY };
        Ok(Report {
            json: serde_json::to_string(self)?,
            failing: self.failed.iter().map(|case| json!(case)).collect(),
            ..Report::new(Self::SUITE, &runner.campaign, exit, format!("{} failed", self.failed.len()), &[], vec![])
        })
    }
}

/// A temporary directory for campaigns.
struct Directory(tempfile::TempDir);

impl Directory {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn flags(&self, out: &str) -> Flags {
        Flags { jobs: Some(1), out: self.0.path().join(out), ..Flags::default() }
    }

    /// Returns a report without its times.
    fn report(&self, out: &str) -> Value {
        let mut report: Value =
            serde_json::from_slice(&std::fs::read(self.0.path().join(out).join("report.json")).unwrap()).unwrap();
        report["campaign"].as_object_mut().unwrap().retain(|key, _| !key.ends_with("_s"));
        report
    }
}

fn run(flags: &Flags, limit: Option<Duration>) -> Numbers {
    let mut suite = Numbers { limit, ..Numbers::default() };
    let mut runner = Runner::start(flags, "build", Found::SUITE).unwrap();
    runner.workers.in_process = true;
    runner.run(&mut suite).unwrap();
    runner.finish(Settings::new("numbers"), &suite.results).unwrap();
    suite
}

#[test]
fn failures_are_repeated_shrunk_and_retried_first() {
    let directory = Directory::new();
    let suite = run(&directory.flags("first"), None);
    assert_eq!(suite.started, [1, 2, 3, 4, 5, 5, 6, 7, 8, 9, 10, 10, 11, 12]);
    assert_eq!(suite.shrunk, [5, 10]);
    let envelope = json!({
        "suite": "numbers", "build": "build", "commit": null, "shard": null, "interrupted": false,
        "exit_code": 10, "headline": "2 failed", "failing": [5, 10],
    });
    assert_eq!(directory.report("first")["campaign"], envelope);

    let retry = Flags { retry: Some(directory.0.path().join("first/report.json")), ..directory.flags("first") };
    assert_eq!(run(&retry, None).started, [5, 5, 10, 10, 1, 2, 3, 4, 6, 7, 8, 9, 11, 12]);
    assert_eq!(run(&retry, Some(Duration::ZERO)).started, [5, 5, 10, 10]);
    let error = |flags: &Flags, suite| Runner::start(flags, "build", suite).unwrap_err().to_string();
    assert!(error(&retry, "letters").ends_with("it is a report of `numbers`; pass a report.json of `letters`"));
    let wrong = Flags { retry: Some(directory.0.path().join("first/junit.xml")), ..retry };
    assert!(error(&wrong, Found::SUITE).contains("it is not a report"));
}

#[test]
fn a_retry_that_ends_early_keeps_its_cases_and_no_old_verdict() {
    let directory = Directory::new();
    run(&directory.flags("out"), None);
    let retry = Flags { retry: Some(directory.0.path().join("out/report.json")), ..directory.flags("out") };
    for _killed in 0..2 {
        Runner::start(&retry, "build", Found::SUITE).unwrap();
        let report = &directory.report("out")["campaign"];
        assert_eq!([&report["exit_code"], &report["failing"]], [&json!(1), &json!([5, 10])]);
        assert!(
            std::fs::read_to_string(directory.0.path().join("out/junit.xml")).unwrap().contains("has not finished")
        );
        assert_eq!(directory.report("out/earlier")["campaign"]["exit_code"], 10);
    }
    let mut runner = Runner::start(&retry, "build", Found::SUITE).unwrap();
    runner.campaign.interrupted = true;
    assert_eq!(runner.finish(Settings::new("numbers"), &Found::default()).unwrap(), Exit::INTERRUPTED);
    assert_eq!(directory.report("out")["campaign"]["failing"], json!([5, 10]));
    assert_eq!(run(&Flags { until_failure: true, ..retry }, None).started, [5, 5]);
    assert_eq!(directory.report("out")["campaign"]["failing"], json!([5, 10]));
}

#[test]
fn no_case_starts_after_the_first_failure_if_asked() {
    let directory = Directory::new();
    assert_eq!(run(&Flags { until_failure: true, ..directory.flags("out") }, None).started, [1, 2, 3, 4, 5, 5]);
}

#[test]
fn shards_divide_the_cases_and_merge_into_one_run() {
    let directory = Directory::new();
    run(&Flags { jobs: Some(4), ..directory.flags("whole") }, None);
    let mut count = 0;
    for index in 0..2 {
        let flags = Flags { shard: Some(Shard { index, count: 2 }), ..directory.flags(&index.to_string()) };
        let Found { passed, failed } = run(&flags, None).results;
        assert!(!passed.is_empty());
        count += passed.len() + failed.len();
    }
    assert_eq!(count, 12);
    let shards =
        Shards::read(&["1", "0"].map(|it| directory.0.path().join(it)), directory.flags("merged"), "build").unwrap();
    assert_eq!((shards.suite(), shards.merge::<Found>().unwrap()), ("numbers", Exit::SAFETY));
    assert_eq!(directory.report("merged"), directory.report("whole"));
}

#[test]
fn outcomes_come_in_the_order_of_the_jobs() {
    let outcomes = Workers { count: 4, in_process: true }.all("numbers", (3..=7).map(Divide).collect()).unwrap();
    assert_eq!(outcomes, [Ok(3), Ok(4), Err("no remainder".to_owned()), Ok(1), Ok(2)]);
}
