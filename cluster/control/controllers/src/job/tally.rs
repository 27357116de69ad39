//! Counts the terminated pods of a Job.

use super::failure::{self, Action, Failures};
use super::indexes::Indexes;
use super::outcome::Outcome;
use super::{View, is_tracked};
use crate::fields::{set_count, size};
use crate::pod::{self, burst};
use api::ObjectExt;
use api::batch::v1::{JobStatus, UncountedTerminatedPods};
use api::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet};

/// The results of a Job so far.
pub(super) struct Tally<'a> {
    successes: Counter,
    failures: Counter,
    pub completed_indexes: Indexes,
    pub failed_indexes: Indexes,
    /// Pods whose finalizer can be removed once the status is written.
    pub recorded: Vec<&'a Pod>,
    /// The last failed pod of each index that waits for a replacement. Its finalizer keeps the failures of the index.
    pub to_replace: BTreeMap<i32, &'a Pod>,
    /// True if more pods have terminated than one plan records.
    pub is_partial: bool,
}

/// The pods with one result.
struct Counter {
    counted: usize,
    /// UIDs of those that still have their finalizer.
    uncounted: BTreeSet<String>,
}

impl Counter {
    /// Reads a counter from a status, and counts the pods that are no longer tracked.
    fn new(counted: Option<i32>, uids: Option<Vec<String>>, tracked: &BTreeSet<&str>) -> Self {
        let (uncounted, released): (BTreeSet<String>, BTreeSet<String>) =
            uids.into_iter().flatten().partition(|uid| tracked.contains(uid.as_str()));
        Self { counted: counted.map_or(0, size) + released.len(), uncounted }
    }

    fn total(&self) -> usize {
        self.counted + self.uncounted.len()
    }

    fn uids(&self) -> Option<Vec<String>> {
        (!self.uncounted.is_empty()).then(|| self.uncounted.iter().cloned().collect())
    }
}

impl<'a> Tally<'a> {
    /// Adds the terminated pods to the counts of a status. With an `outcome`, all pods are about to terminate.
    pub(super) fn new(view: &View<'a>, status: &JobStatus, outcome: Option<&Outcome>) -> Self {
        let tracked: Vec<&Pod> = view.pods.iter().copied().filter(|pod| is_tracked(pod)).collect();
        let uids = tracked.iter().map(|pod| pod.uid()).collect();
        let uncounted = status.uncounted_terminated_pods.clone().unwrap_or_default();
        let indexes = |text: &Option<String>| Indexes::parse(text.as_deref(), view.indexes().unwrap_or(0));
        let mut tally = Self {
            successes: Counter::new(status.succeeded, uncounted.succeeded, &uids),
            failures: Counter::new(status.failed, uncounted.failed, &uids),
            completed_indexes: indexes(&status.completed_indexes),
            failed_indexes: indexes(&status.failed_indexes),
            recorded: Vec::new(),
            to_replace: BTreeMap::new(),
            is_partial: false,
        };
        let has_ended = |pod: &&Pod| outcome.is_some() || pod::is_terminal(pod) || view.has_failed(pod);
        let ended: Vec<&Pod> = tracked.into_iter().filter(has_ended).collect();
        tally.close_indexes(view, &ended);
        if outcome.is_none() && view.spec.backoff_limit_per_index.is_some() && view.can_replace() {
            tally.to_replace = tally.last_failures(view, &ended);
        }
        let waiting: BTreeSet<&str> = tally.to_replace.values().copied().map(ObjectExt::uid).collect();
        let mut ended = ended.into_iter().filter(|pod| !waiting.contains(pod.uid()));
        ended.by_ref().take(burst()).for_each(|pod| tally.record(view, pod, outcome));
        tally.is_partial = ended.next().is_some();
        tally
    }

    fn is_recorded(&self, pod: &Pod) -> bool {
        self.successes.uncounted.contains(pod.uid()) || self.failures.uncounted.contains(pod.uid())
    }

    /// Returns whether an index needs no further pod.
    pub(super) fn is_closed(&self, index: i32) -> bool {
        self.completed_indexes.contains(index) || self.failed_indexes.contains(index)
    }

    fn close_indexes(&mut self, view: &View<'_>, ended: &[&Pod]) {
        for pod in ended {
            let Some(index) = view.index_of(pod).filter(|index| !self.is_closed(*index) && !self.is_recorded(pod))
            else {
                continue;
            };
            let is_last_try = |limit: i32| {
                failure::action(view, pod) == Action::FailIndex
                    || Failures::after(view, pod).counted > limit.unsigned_abs()
            };
            if pod::phase(pod) == "Succeeded" {
                self.completed_indexes.insert(index);
            } else if view.has_failed(pod) && view.spec.backoff_limit_per_index.is_some_and(is_last_try) {
                self.failed_indexes.insert(index);
            }
        }
    }

    fn last_failures(&self, view: &View<'a>, ended: &[&'a Pod]) -> BTreeMap<i32, &'a Pod> {
        let running: BTreeSet<i32> = view.active().filter_map(|pod| view.index_of(pod)).collect();
        let mut ended = ended.to_vec();
        ended.sort_by_key(|pod| Failures::before(pod).total());
        let indexed = ended.into_iter().filter_map(|pod| Some((view.index_of(pod)?, pod)));
        indexed.filter(|(index, _)| !self.is_closed(*index) && !running.contains(index)).collect()
    }

    fn record(&mut self, view: &View<'_>, pod: &'a Pod, outcome: Option<&Outcome>) {
        self.recorded.push(pod);
        if self.is_recorded(pod) {
            mark::sometimes!("a pod of a Job is recorded and still has its finalizer");
        } else if pod::phase(pod) == "Succeeded" {
            if view.indexes().is_none() {
                self.successes.uncounted.insert(pod.uid().to_owned());
            }
        } else if view.has_failed(pod) || outcome.is_some_and(|outcome| !outcome.is_success) {
            let belongs = view.indexes().is_none() || view.index_of(pod).is_some();
            if belongs && failure::action(view, pod) != Action::Ignore {
                self.failures.uncounted.insert(pod.uid().to_owned());
            }
        }
    }

    /// Returns the number of pods, or of indexes, that have succeeded.
    pub(super) fn succeeded(&self, view: &View<'_>) -> usize {
        if view.indexes().is_some() { self.completed_indexes.len() } else { self.successes.total() }
    }

    /// Returns the number of failures that count towards `backoffLimit`.
    pub(super) fn failed(&self, view: &View<'_>) -> usize {
        let counts = |pod: &&&Pod| !self.is_recorded(pod) && failure::action(view, pod) != Action::Ignore;
        self.failures.total() + self.to_replace.values().filter(counts).count()
    }

    /// Returns whether the counts include every pod that has terminated.
    pub(super) fn is_settled(&self) -> bool {
        self.recorded.is_empty() && self.to_replace.is_empty()
    }

    pub(super) fn write_to(&self, view: &View<'_>, status: &mut JobStatus) {
        set_count(&mut status.succeeded, self.succeeded(view).saturating_sub(self.successes.uncounted.len()));
        set_count(&mut status.failed, self.failures.counted);
        let uncounted = UncountedTerminatedPods { succeeded: self.successes.uids(), failed: self.failures.uids() };
        status.uncounted_terminated_pods = Some(uncounted);
        status.completed_indexes = Some(self.completed_indexes.to_string()).filter(|text| !text.is_empty());
        status.failed_indexes = view.spec.backoff_limit_per_index.map(|_| self.failed_indexes.to_string());
    }
}
