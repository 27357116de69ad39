//! Filters: decide if a pod may run on a node, and give the reason if not.
//!
//! Data about the whole cluster (the spreading of pods, affinity between pods) is counted once per cycle into a
//! [`State`], so that a filter only has to look at one node. Preemption and nominated pods modify a copy of the state,
//! pod by pod.

mod affinity;
pub mod basic;
mod limits;
mod provisioning;
pub mod spread;
pub mod volumes;
mod zones;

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
    /// Usually one.
    pub reasons: Vec<Reason>,
    /// Removing other pods cannot help.
    pub unresolvable: bool,
}

impl Rejection {
    /// Creates a rejection that may disappear when other pods are removed.
    pub fn new(plugin: Plugin, reason: impl Into<Cow<'static, str>>) -> Self {
        Self { plugin, reasons: vec![Reason::new(reason)], unresolvable: false }
    }

    /// Creates a rejection that does not depend on other pods.
    pub fn unresolvable(plugin: Plugin, reason: impl Into<Cow<'static, str>>) -> Self {
        Self { plugin, reasons: vec![Reason::new(reason)], unresolvable: true }
    }
}

/// One reason of a [`Rejection`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    /// Upstream's message.
    pub text: Cow<'static, str>,
    /// The resource that the node has too little of, if that is the reason.
    pub lacking: Option<Cow<'static, str>>,
}

impl Reason {
    fn new(text: impl Into<Cow<'static, str>>) -> Self {
        Self { text: text.into(), lacking: None }
    }

    fn lack_of(resource: impl Into<Cow<'static, str>>, text: impl Into<Cow<'static, str>>) -> Self {
        Self { text: text.into(), lacking: Some(resource.into()) }
    }
}

impl AsRef<str> for Reason {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

/// A reason that keeps a pod off all nodes, so that none has to be examined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub plugin: Plugin,
    /// The reason, as upstream's message.
    pub reason: String,
    /// An action that would help, beginning with a verb.
    pub remedy: String,
}

/// Counts over the whole cluster that the filters need for one pod.
#[derive(Clone)]
pub struct State<'a> {
    pod: &'a PodInfo,
    cache: &'a Cache,
    caches: &'a Caches,
    spread: spread::State,
    affinity: affinity::State,
    volumes: volumes::State,
    limits: limits::State,
}

impl<'a> State<'a> {
    /// Counts the pods in the cache.
    ///
    /// # Errors
    /// The pod fits on no node, regardless of other pods.
    pub fn new(pod: &'a PodInfo, cache: &'a Cache, caches: &'a Caches) -> Result<Self, Obstacle> {
        if pod.node_names.as_ref().is_some_and(|names| names.is_empty()) {
            return Err(Obstacle {
                plugin: Plugin::NodeAffinity,
                reason: "pod affinity terms conflict".to_owned(),
                remedy: "name only one node in each term of the pod's node affinity".to_owned(),
            });
        }
        Ok(Self {
            volumes: volumes::State::new(pod, cache, caches)?,
            limits: limits::State::new(pod, caches),
            spread: spread::State::new(pod, cache),
            affinity: affinity::State::new(pod, cache, caches),
            pod,
            cache,
            caches,
        })
    }

    /// Changes the counts as if `other` were also on a node.
    pub fn add(&mut self, other: &PodInfo, node: &NodeInfo) {
        self.change(other, node, 1);
    }

    /// Changes the counts as if `other` were not on a node.
    pub fn remove(&mut self, other: &PodInfo, node: &NodeInfo) {
        self.change(other, node, -1);
    }

    fn change(&mut self, other: &PodInfo, node: &NodeInfo, by: i64) {
        self.spread.change(self.pod, other, node, by);
        self.affinity.change(self.pod, other, node.id, by, self.cache, self.caches);
        self.volumes.change(self.pod, other, by);
    }

    /// Checks if the pod may run on `node`.
    ///
    /// # Errors
    /// The first filter of the pod's profile that rejects the node, in upstream's order.
    pub fn check(&self, node: &NodeInfo, facts: &NodeFacts) -> Result<(), Rejection> {
        #[cfg(test)]
        crate::testing::count_step();
        let pod = self.pod;
        let unless_disabled = |result: Result<(), Rejection>| match result {
            Err(rejection) if pod.profile.disabled_filters.contains(rejection.plugin) => Ok(()),
            result => result,
        };
        unless_disabled(basic::node_unschedulable(pod, facts))?;
        unless_disabled(basic::taints(pod, facts))?;
        unless_disabled(basic::node_affinity(pod, facts))?;
        unless_disabled(basic::ports(pod, node))?;
        unless_disabled(basic::resources(pod, node, facts))?;
        unless_disabled(self.volumes.check_exclusive())?;
        unless_disabled(self.limits.check(node, self.cache, self.caches))?;
        self.volumes.check_binding(facts)?;
        unless_disabled(self.volumes.zones.check(facts))?;
        unless_disabled(self.spread.check(pod, node.id))?;
        unless_disabled(self.affinity.check(node.id))
    }
}
