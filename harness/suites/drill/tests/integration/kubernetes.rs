//! Drills agree with real Kubernetes. `cargo compare drills` records its results, each with a snapshot taken before.

use crate::runs::source;
use drill::Severity;
use drill::input::{self, Snapshot};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A node is lost anywhere between two heartbeats, and checked every 5 s.
const TOLERANCE_S: u64 = 15;

#[derive(Deserialize)]
struct Recording {
    name: String,
    drill: String,
    target: Option<String>,
    violations: Value,
    fewest_ready: u32,
    heals: bool,
    /// Only for the loss of a node.
    heal_s: Option<u64>,
    snapshot: Value,
    /// The old rendering of an upgrade.
    previous: Option<Value>,
}

fn check(drill: &str) {
    let all = include_str!("inputs/kubernetes.jsonl").lines().map(|it| serde_json::from_str::<Recording>(it).unwrap());
    let recordings: Vec<_> = all.filter(|it| it.drill == drill).collect();
    assert!(!recordings.is_empty());
    for Recording { name, drill, target, violations, fewest_ready, heals, heal_s, snapshot, previous } in recordings {
        let options = input::Options::default();
        let read = |objects: Value| Snapshot::read(&[source(&objects.to_string())], &options).unwrap();
        let mut snapshot = read(snapshot);
        if let Some(previous) = previous {
            snapshot.upgrade_from(read(previous)).unwrap();
        }
        let (application, settings) = snapshot.complete(&options).unwrap();
        let drills = vec![drill.parse().unwrap()];
        let options = drill::Options { drills, seeds: 1..2, target, remedies: false };
        let outcome = drill::run(&application, &settings, &options).unwrap();
        // The recordings have no requests, so they cannot confirm warnings.
        let failures = outcome.findings.iter().filter(|it| it.severity == Severity::Failure);
        let found: BTreeSet<_> = failures.map(|it| it.violation).collect();
        assert_eq!(json!(found), violations, "{name}");
        let answer = outcome.answers.iter().find(|it| it.subject.kind != "Service").unwrap();
        assert_eq!((answer.fewest_ready, answer.heal_ms.is_some()), (fewest_ready, heals), "{name}");
        if let (Some(ours), Some(theirs)) = (answer.heal_ms.map(|ms| ms / 1_000), heal_s) {
            assert!(ours.abs_diff(theirs) <= TOLERANCE_S, "{name} heals in {ours} s instead of {theirs} s");
        }
    }
}

#[test]
fn drains_end_as_on_kubernetes() {
    check("drain");
}

#[test]
fn node_losses_end_as_on_kubernetes() {
    check("node-loss");
}

#[test]
fn rollbacks_end_as_on_kubernetes() {
    check("bad-rollout");
}

#[test]
fn upgrades_end_as_with_helm_on_kubernetes() {
    check("upgrade");
}
