//! Filters: decide if a pod may run on a node, and give the reason if not.
//!
//! Data about the whole cluster (the spreading of pods, affinity between pods) is counted once per cycle into a
//! [`State`], so that a filter only has to look at one node. Preemption and nominated pods modify a copy of the state,
//! pod by pod.

pub mod affinity;
pub mod basic;
pub mod spread;
pub mod volumes;

#[cfg(test)]
use basic::tests as basic_tests;

use crate::cache::Cache;
use crate::node::{NodeFacts, NodeInfo};
use crate::plugin::Plugin;
use crate::pod::PodInfo;
use client::Caches;
use std::borrow::Cow;

/// Reason why a pod may not run on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The rule that rejected the node.
    pub plugin: Plugin,
    /// The reasons in upstream's words; usually one.
    pub reasons: Vec<Cow<'static, str>>,
    /// Removing other pods cannot help.
    pub unresolvable: bool,
}

impl Rejection {
    /// Creates a rejection that may disappear when other pods are removed.
    pub fn new(plugin: Plugin, reason: impl Into<Cow<'static, str>>) -> Self {
        Self { plugin, reasons: vec![reason.into()], unresolvable: false }
    }

    /// Creates a rejection that does not depend on other pods.
    pub fn unresolvable(plugin: Plugin, reason: impl Into<Cow<'static, str>>) -> Self {
        Self { plugin, reasons: vec![reason.into()], unresolvable: true }
    }
}

/// Counts over the whole cluster that the filters need for one pod.
#[derive(Clone, Debug)]
pub struct State {
    spread: spread::State,
    affinity: affinity::State,
    pub volumes: volumes::State,
}

impl State {
    /// Counts the pods in the cache.
    pub fn new(pod: &PodInfo, cache: &Cache, caches: &Caches) -> Self {
        Self {
            spread: spread::State::new(pod, cache),
            affinity: affinity::State::new(pod, cache, caches),
            volumes: volumes::State::new(pod, cache, caches),
        }
    }

    /// Changes the counts as if `other` were also on a node.
    pub fn add(&mut self, pod: &PodInfo, other: &PodInfo, node: &NodeFacts, caches: &Caches) {
        self.spread.change(pod, other, node, 1);
        self.affinity.change(pod, other, node, 1, caches);
        self.volumes.change(pod, other, 1);
    }

    /// Changes the counts as if `other` were not on a node.
    pub fn remove(&mut self, pod: &PodInfo, other: &PodInfo, node: &NodeFacts, caches: &Caches) {
        self.spread.change(pod, other, node, -1);
        self.affinity.change(pod, other, node, -1, caches);
        self.volumes.change(pod, other, -1);
    }
}

/// Checks if `pod` may run on `node`.
///
/// # Errors
/// The first rule that rejects the node, in upstream's order.
pub fn check(pod: &PodInfo, node: &NodeInfo, facts: &NodeFacts, state: &State) -> Result<(), Rejection> {
    basic::node_unschedulable(pod, facts)?;
    basic::taints(pod, facts)?;
    basic::node_affinity(pod, facts)?;
    basic::ports(pod, node)?;
    basic::resources(pod, node, facts)?;
    state.volumes.check(facts)?;
    state.spread.check(pod, facts)?;
    state.affinity.check(facts)
}
