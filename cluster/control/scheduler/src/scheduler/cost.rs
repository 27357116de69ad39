//! Counts the scheduler's [`STEPS`] in a full cluster with as many waiting pods as nodes, at two sizes.

use super::*;
use crate::testing::{STEPS, node, pod_object};
use expect_test::{Expect, expect};

const SIZES: [usize; 2] = [20, 200];
/// A time at which every backoff is over.
const LATER: Duration = Duration::from_mins(1);

type Change = fn(&mut Scheduler);

const CHANGES: [(&str, Change); 6] = [
    ("a pod is bound", |it| it.put_pod(pod_object("new on=n0"), LATER)),
    ("a pod terminates", |it| it.put_pod(pod_object("placed0 on=n0 cpu=8 label:app=db ending"), LATER)),
    ("a pod is removed", |it| it.remove_pod("placed0", LATER)),
    ("a waiting pod changes", |it| it.put_pod(pod_object("waiting0 cpu=9"), LATER)),
    ("a claim changes", |it| it.claim_changed("default".into(), "other".into(), LATER)),
    ("a node is added", |it| it.put_node(node("new"), LATER)),
];

/// Checks the steps for the start and for each change. In `waiting`, `#` stands for the number of the pod.
fn check(waiting: &str, expected: &Expect) {
    let started = SIZES.map(|size| {
        let (mut scheduler, now) = (Scheduler::default(), Duration::ZERO);
        for n in 0..size {
            scheduler.put_node(node(&format!("n{n}")), now);
            scheduler.put_pod(pod_object(&format!("placed{n} on=n{n} cpu=8 label:app=db")), now);
            scheduler.put_pod(pod_object(&format!("waiting# {waiting}").replace('#', &n.to_string())), now);
        }
        (settle(&mut scheduler, now), scheduler)
    });
    let mut text = format!("the start of a term: {:?}\n", started.each_ref().map(|(steps, _)| steps));
    for (name, change) in CHANGES {
        let steps = started.clone().map(|(_, mut scheduler)| {
            change(&mut scheduler);
            settle(&mut scheduler, LATER)
        });
        text += &format!("{name}: {steps:?}\n");
    }
    expected.assert_eq(&text);
}

/// Runs all jobs, and returns the steps since the last call.
fn settle(scheduler: &mut Scheduler, now: Duration) -> usize {
    while let Some(job) = scheduler.next(now, 0) {
        scheduler.finish(&job, &Outcome::Done, now);
        // The written condition comes back as an update.
        scheduler.put_pod(job.pod.pod.clone(), now);
    }
    STEPS.take()
}

#[test]
fn equal_pods_share_a_scan_of_the_nodes() {
    check(
        "cpu=8",
        &expect![[r#"
            the start of a term: [60, 600]
            a pod is bound: [0, 0]
            a pod terminates: [0, 0]
            a pod is removed: [100, 1000]
            a waiting pod changes: [40, 400]
            a claim changes: [0, 0]
            a node is added: [104, 1004]
        "#]],
    );
}

#[test]
fn a_pod_of_a_daemon_set_costs_only_its_node() {
    check(
        "cpu=8 require:name=n#",
        &expect![[r#"
            the start of a term: [60, 600]
            a pod is bound: [0, 0]
            a pod terminates: [0, 0]
            a pod is removed: [78, 798]
            a waiting pod changes: [40, 400]
            a claim changes: [0, 0]
            a node is added: [80, 800]
        "#]],
    );
}

#[test]
fn a_pod_without_its_claim_costs_no_node() {
    check(
        "claim=data#",
        &expect![[r#"
            the start of a term: [0, 0]
            a pod is bound: [0, 0]
            a pod terminates: [0, 0]
            a pod is removed: [0, 0]
            a waiting pod changes: [40, 400]
            a claim changes: [20, 200]
            a node is added: [20, 200]
        "#]],
    );
}

/// A node that becomes free takes up to 110 of these pods, and each binding needs a scan of its own.
#[test]
fn pods_that_wait_for_other_pods_are_checked_against_each() {
    check(
        "anti:host:app=db",
        &expect![[r#"
            the start of a term: [60, 600]
            a pod is bound: [20, 200]
            a pod terminates: [20, 200]
            a pod is removed: [420, 22800]
            a waiting pod changes: [40, 400]
            a claim changes: [0, 0]
            a node is added: [440, 22913]
        "#]],
    );
}

/// A pod's message counts the nodes by their reasons to reject that pod.
#[test]
fn pods_that_all_differ_scan_the_nodes_each() {
    check(
        "cpu=8 mem=#Mi",
        &expect![[r#"
            the start of a term: [1200, 120000]
            a pod is bound: [0, 0]
            a pod terminates: [0, 0]
            a pod is removed: [1180, 119800]
            a waiting pod changes: [40, 400]
            a claim changes: [0, 0]
            a node is added: [1238, 120398]
        "#]],
    );
}
