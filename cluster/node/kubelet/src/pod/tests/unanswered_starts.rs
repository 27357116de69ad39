//! Starts that got no response: their containers are created, and may run at any later time.

use super::*;
use crate::pod::{Failure, FailureKind, Hook};
use std::time::Duration;

/// Resets the latest container to not started. Returns its former state.
fn hold_back(life: &mut Model) -> ContainerState {
    std::mem::replace(&mut life.listing.containers.last_mut().unwrap().state, ContainerState::Created)
}

/// Notes that the start of the container `a` has just timed out.
fn time_out(life: &mut Model) {
    let failure = Failure { kind: FailureKind::Run, message: "no answer".to_owned(), count: 1, at: Duration::ZERO };
    life.facts.failures.insert("a".to_owned(), failure);
}

#[test]
fn a_restart_counts_only_when_it_has_happened() {
    let mut life = Model::new("Always: a");
    life.settle();
    life.exit("a", 1);
    life.settle();
    let restarts = |life: &mut Model| life.decide().status.container_statuses.unwrap()[0].restart_count;
    assert_eq!(restarts(&mut life), 1);
    hold_back(&mut life);
    assert_eq!(restarts(&mut life), 0);
}

#[test]
fn a_pod_does_not_terminate_while_a_container_may_still_start() {
    let mut life = Model::new("Never: a");
    life.settle();
    hold_back(&mut life);
    life.word("delete");
    let decision = life.decide();
    assert_eq!(decision.step, Some(Step::RemoveContainer { id: life.listing.containers[0].id.clone() }));
    assert_eq!(decision.status.phase.as_deref(), Some("Pending"));
}

#[test]
fn a_pod_that_never_started_stays_failed_during_its_cleanup() {
    let mut life = Model::new("Never: a");
    life.word("delete");
    life.settle();
    assert_eq!(life.status.phase.as_deref(), Some("Failed"));
    life.facts.busy = Some(crate::pod::record::SANDBOX.to_owned());
    assert_eq!(life.decide().status, life.status);
}

#[test]
fn a_container_that_starts_late_follows_changes_of_its_image() {
    let mut life = Model::new("Always: a");
    life.settle();
    life.record.containers.get_mut("a").unwrap().undo_start();
    life.settle();
    life.word("change.a=hollow/web:2");
    assert_eq!(life.settle(), ["stop a 30s"]);
}

#[test]
fn a_container_that_starts_late_gets_its_hook_once() {
    let mut life = Model::new("Always: a");
    life.settle();
    let running = hold_back(&mut life);
    life.facts.hooks.insert(life.listing.containers[0].id.clone(), Hook::Due);
    life.decide();
    assert!(life.facts.begin_hooks(&life.listing).is_empty());
    life.listing.containers[0].state = running;
    assert_eq!([(); 2].map(|()| life.facts.begin_hooks(&life.listing).len()), [1, 0]);
}

#[test]
fn the_error_of_a_start_is_forgotten_when_its_container_runs() {
    let mut life = Model::new("Always: a");
    life.settle();
    let running = hold_back(&mut life);
    time_out(&mut life);
    life.decide();
    assert!(life.facts.failures.contains_key("a"));
    life.listing.containers[0].state = running;
    life.decide();
    assert!(life.facts.failures.is_empty());
}

#[test]
fn a_container_whose_start_timed_out_is_removed_before_sidecars_stop() {
    let mut life = Model::new("Always: s.x a");
    life.settle();
    life.listing.containers[1].state = ContainerState::Created;
    life.word("delete");
    let decision = life.decide();
    assert_eq!(decision.step, Some(Step::RemoveContainer { id: life.listing.containers[1].id.clone() }));
    assert!(decision.stops.is_empty());
    assert_eq!(life.settle(), ["stop x 30s"]);
}

#[test]
fn a_timed_out_start_is_decided_by_the_listing() {
    for (state, starts) in
        [(ContainerState::Created, 2), (ContainerState::Running { started_at: Timestamp::UNIX_EPOCH }, 1)]
    {
        let mut life = Model::new("Never: a");
        life.settle();
        // The start was undone in the record, but the runtime shows its container all the same.
        life.record.containers.get_mut("a").unwrap().undo_start();
        life.listing.containers[0].state = state;
        life.settle();
        assert_eq!(life.started["a"], starts, "only what never ran is started again");
        assert_eq!((life.record.container("a").starts, life.listing.containers.len()), (1, 1));
    }
}

#[test]
fn a_container_stays_for_its_late_start_until_the_next_try() {
    let mut life = Model::new("Never: a");
    life.settle();
    hold_back(&mut life);
    time_out(&mut life);
    assert_eq!(life.decide().step, None);
    life.word("wait.10");
    assert_eq!(life.decide().step, Some(Step::RemoveContainer { id: life.listing.containers[0].id.clone() }));
}

#[test]
fn a_lost_start_is_repeated_although_the_clock_was_set_back() {
    let mut life = Model::new("Always: a");
    life.settle();
    life.listing.containers.clear();
    life.record.containers.get_mut("a").unwrap().backoff_s = 10;
    life.settle();
    assert_eq!(life.started["a"], 1);
    life.record.containers.get_mut("a").unwrap().exit.as_mut().unwrap().finished_at += Duration::from_secs(300);
    life.word("wait.10");
    life.settle();
    assert_eq!(life.started["a"], 2);
}
