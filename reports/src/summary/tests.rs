//! Tests of summaries, and the records that other tests of this crate build on.

use super::*;
use record::{
    Config, GUARANTEES, Injection, KeyRange, Observation, Operation, Outcome, Panic, Refusal, Reply, Request, Scope,
    Verdict, Violation,
};

fn injection(kind: Kind, from_ns: Ns, until_ns: Ns, busy: bool) -> Injection {
    let (members, clients, nodes, disabled, severed) = (vec![0], vec![], vec![], vec![], vec![]);
    Injection { fault: 0, kind, from_ns, until_ns, members, clients, nodes, busy, disabled, severed }
}

fn op(id: u64, invoked_ns: Ns, outcome: Outcome) -> Operation {
    let request = Request::Read { range: KeyRange::key("a"), revision: 0 };
    Operation { id, client: 0, invoked_ns, completed_ns: invoked_ns + 5, request, outcome }
}

/// Returns the record of a trial of 100 s with no violations, two faults and three operations.
pub(crate) fn record(seed: u64) -> Record {
    let verdicts = GUARANTEES.iter().filter(|g| g.scope == Scope::Store).map(|g| Verdict {
        guarantee: g.id,
        tested: 10,
        violations: vec![],
        largest_ns: g.bound_ns.map(|_| 1_500_000_000 + seed),
    });
    let config = Config {
        scenario: "store".into(),
        members: 3,
        one_more_permille: 0,
        freeze_minority_permille: 0,
        client_hosts: 1,
        faults_ns: 0,
        calm_ns: 0,
        rate: 30,
        keys: 8,
        faults: true,
        cluster: None,
        backend: <_>::default(),
        rules: None,
        tests: None,
        workloads: None,
        has_focus_areas: false,
        steps: None,
        application: None,
        accepted: Vec::new(),
        ends_at_rest: false,
        small: None,
        shrunk: None,
    };
    Record {
        build: "test".into(),
        injections: vec![injection(Kind::Kill, 20, 30, true), injection(Kind::DiskFull, 25, 40, false)],
        operations: vec![
            op(0, 1, Outcome::Ok { revision: 1, member: 0, reply: Reply::Read(vec![]) }),
            op(1, 15, Outcome::Unknown { why: "timeout".into() }),
            op(2, 40, Outcome::Refused { why: Refusal::Unavailable("no leader".into()) }),
            op(3, 41, Outcome::Ok { revision: 1, member: 0, reply: Reply::Read(vec![]) }),
        ],
        observations: vec![
            Observation::Leads { at_ns: 1, member: 0, term: 1 },
            Observation::Leads { at_ns: 2, member: 0, term: 2 },
        ],
        marks: BTreeMap::from([("vote granted".to_owned(), 3)]),
        ended_ns: 100_000_000_000,
        verdicts: verdicts.collect(),
        ..Record::new(config, seed)
    }
}

pub(crate) fn violated(record: &mut Record, guarantee: Guarantee, at_ns: Ns, text: &str) {
    let verdict = record.verdicts.iter_mut().find(|v| v.guarantee == guarantee).expect("all are judged");
    verdict.violations.push(Violation { at_ns, text: text.into() });
}

pub(crate) fn unexercised(record: &mut Record, guarantee: Guarantee) {
    let verdict = record.verdicts.iter_mut().find(|v| v.guarantee == guarantee).expect("all are judged");
    (verdict.tested, verdict.largest_ns) = (0, None);
}

#[test]
fn a_violated_guarantee_has_failed_and_an_unexercised_one_has_not_held() {
    let mut record = record(1);
    violated(&mut record, Guarantee::C2, 5, "lost");
    unexercised(&mut record, Guarantee::C3);
    // A trial that found a violation has tested the guarantee, even if its count of tests is 0.
    unexercised(&mut record, Guarantee::C4);
    violated(&mut record, Guarantee::C4, 5, "fell");
    let summary = Summary::of(&record, 7);
    let tally = |id| summary.guarantees[&id];
    assert_eq!(tally(Guarantee::C1), Tally { held: 1, tested: 10, ..Tally::default() });
    assert_eq!(tally(Guarantee::C2), Tally { failed: 1, tested: 10, ..Tally::default() });
    assert_eq!(tally(Guarantee::C3), Tally { unexercised: 1, ..Tally::default() });
    assert_eq!(tally(Guarantee::C4), Tally { failed: 1, ..Tally::default() });
    assert_eq!((summary.trials, summary.held), (1, 0));
}

#[test]
fn merging_is_the_same_in_any_order() {
    let mut parts: Vec<Summary> = (0..30)
        .map(|seed| {
            let mut record = record(seed);
            violated(&mut record, Guarantee::C10, seed, "late");
            Summary::of(&record, seed)
        })
        .collect();
    parts.push(Summary::crashed(7));
    parts.push(Summary::diverged(8));
    let merged = |parts: &[Summary]| {
        let mut summary = Summary::default();
        parts.iter().for_each(|part| summary.merge(part));
        summary
    };
    let forth = merged(&parts);
    parts.reverse();
    assert_eq!(merged(&parts), forth);
    let (first, second) = parts.split_at(11);
    assert_eq!(merged(&[merged(second), merged(first)]), forth);
    assert_eq!(forth.failures.len(), MAX_KEPT);
    assert_eq!(forth.failures[0].seed, 0);
    assert_eq!((forth.trials, forth.crashed, forth.diverged), (31, 1, 1));
    assert_eq!(forth.guarantees[&Guarantee::C10].largest_ns, Some(1_500_000_029));
}

#[test]
fn a_summary_crosses_processes_unchanged() {
    let outage = record::Outage { injection: 0, recovery: record::Recovery::Election, from_ns: 20, until_ns: Some(25) };
    let mut summary = Summary::of(&Record { outages: vec![outage], ..record(1) }, 7);
    summary.merge(&Summary::crashed(2));
    let json = serde_json::to_string(&summary).unwrap();
    assert_eq!(serde_json::from_str::<Summary>(&json).unwrap(), summary);
}

#[test]
fn the_most_severe_failure_sets_the_exit_code() {
    let mut summary = Summary::of(&record(1), 7);
    assert_eq!(exit_code(&summary), 0);
    summary.merge(&Summary::diverged(2));
    assert_eq!(exit_code(&summary), 13);
    let mut panicked = record(3);
    panicked.panics.push(Panic { at_ns: 1, host: "s1".into(), message: "no".into() });
    summary.add(&panicked, 7);
    assert_eq!(exit_code(&summary), 12);
    let mut late = record(4);
    violated(&mut late, Guarantee::C6, 1, "silence");
    summary.add(&late, 7);
    assert_eq!(exit_code(&summary), 11);
    let mut lost = record(5);
    violated(&mut lost, Guarantee::C2, 1, "lost");
    summary.add(&lost, 7);
    assert_eq!(exit_code(&summary), 10);
    assert_eq!(exit_code(&Summary::crashed(1)), 12);
}

#[test]
fn an_unexercised_guarantee_fails_a_run_of_a_hundred_trials() {
    let mut summary = Summary::default();
    for seed in 1..ALL_EXERCISED_FROM {
        let mut record = record(seed);
        unexercised(&mut record, Guarantee::C7);
        summary.add(&record, 7);
    }
    assert_eq!(summary.unexercised(), [Guarantee::C7]);
    assert_eq!(exit_code(&summary), 0);
    let mut last = record(ALL_EXERCISED_FROM);
    unexercised(&mut last, Guarantee::C7);
    let mut unexercised = summary.clone();
    unexercised.add(&last, 7);
    assert_eq!(exit_code(&unexercised), 14);
    summary.add(&record(ALL_EXERCISED_FROM), 7);
    assert_eq!((summary.unexercised(), exit_code(&summary)), (vec![], 0));
}

#[test]
fn missing_marks_and_faults_are_named() {
    let mut summary = Summary::of(&record(1), 7);
    summary.expect_marks(["vote granted", "torn tail cut"]);
    assert_eq!(summary.never_reached(), ["torn tail cut"]);
    assert_eq!(summary.marks["vote granted"], 3);
    assert_eq!(summary.never_injected().len(), Kind::of_store().count() - 2);
}

#[test]
fn only_the_matrix_must_test_tight_bounds() {
    let mut summary = Summary { trials: 2, clusters: Some(<_>::default()), ..Summary::default() };
    summary.leave_out_untestable_failover();
    assert_eq!([Guarantee::C38, Guarantee::C19].map(|it| summary.unexercised().contains(&it)), [false, true]);
}
