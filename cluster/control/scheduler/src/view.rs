//! The state on which a cycle decides, and what both the search for a node and preemption do with it.

use crate::cache::Cache;
use crate::filter::{Rejection, State};
use crate::node::{NodeFacts, NodeInfo};
use crate::nominated::Nominated;
use crate::pod::PodInfo;
use client::Caches;
use std::sync::Arc;

/// The state on which a decision is based.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// Nodes and the pods on them. [`Cache::settle`] must have been called.
    pub cache: &'a Cache,
    /// All other objects: disruption budgets, namespaces, Services.
    pub caches: &'a Caches,
    /// Pods for which a node is reserved.
    pub nominated: &'a Nominated,
}

/// Checks if `pod` may run on a node, with and without the pods of equal or higher priority that are nominated to it.
///
/// It has to fit in both cases: nominated pods may never arrive, and then affinity to them would not be satisfied.
pub fn check(
    view: View<'_>,
    pod: &PodInfo,
    info: &NodeInfo,
    facts: &NodeFacts,
    state: &State<'_>,
) -> Result<(), Rejection> {
    let counts = |other: &&Arc<PodInfo>| other.priority >= pod.priority && other.uid != pod.uid;
    let held: Vec<&Arc<PodInfo>> = view.nominated.on(&info.name).filter(counts).collect();
    if !held.is_empty() {
        let mut info = info.clone();
        let mut state = state.clone();
        for other in held {
            info.add(other.clone());
            state.add(other, &info);
        }
        state.check(&info, facts)?;
    }
    state.check(info, facts)
}

/// Converts a random number to an index below `n`, which must not be 0.
pub fn below(draw: u64, n: usize) -> usize {
    let place = (u128::from(draw) * n as u128) >> 64;
    usize::try_from(place).unwrap_or(0).min(n.saturating_sub(1))
}
