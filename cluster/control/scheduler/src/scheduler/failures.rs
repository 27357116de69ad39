//! The failures since the cluster last changed, so that the replicas of a workload share one scan of the nodes.
//!
//! **Invariant:** a pod gets the same decision as from a cycle of its own (`Cluster::decide` in the tests).

use crate::pod::PodInfo;
use crate::preemption::{Nomination, nominated_node};
use crate::schedule::{CycleInput, Decision, Failure, schedule_one};
use crate::view::View;
use api::matching::Labels;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of failures that are kept. Each holds a pod of a few kilobytes.
const MAX_KEPT: usize = 1024;

/// The last pod that failed, by namespace and labels.
#[derive(Clone, Default)]
pub(super) struct Failures(BTreeMap<(String, Labels), (Arc<PodInfo>, Failure)>);

impl Failures {
    /// Runs [`schedule_one`], unless an equal pod has failed.
    pub(super) fn decide(&mut self, view: View<'_>, pod: &Arc<PodInfo>, input: CycleInput) -> (Decision, usize) {
        // Claims and nominations tell equal pods apart, and a pod that names its nodes needs no scan.
        if !pod.claims.is_empty() || !nominated_node(view, pod).is_empty() || pod.node_names.is_some() {
            return schedule_one(view, pod, input);
        }
        let key = (pod.namespace().to_owned(), pod.labels().clone());
        if let Some((other, failure)) = self.0.get(&key)
            && !other.schedules_differently(pod)
            && other.requests == pod.requests
        {
            return (Decision::Fail(failure.clone()), 0);
        }
        let (decision, examined) = schedule_one(view, pod, input);
        if let Decision::Fail(failure @ Failure { nomination: Nomination::Keep | Nomination::Clear, .. }) = &decision {
            if self.0.len() >= MAX_KEPT {
                self.0.pop_first();
            }
            self.0.insert(key, (pod.clone(), failure.clone()));
        }
        (decision, examined)
    }

    /// Forgets all failures. To be called for every change that a filter or preemption could notice.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
