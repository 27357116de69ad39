//! Tracks the nodes and the pods bound to them, commit by commit, to determine on which nodes a pod would fit.

use super::constraints::{
    admits, affinity_terms, anti_affinity_terms, conflict, has_inter_pod_constraints, selects, share_domain, spreads,
};
use crate::cluster::facts::{
    Amounts, allocatable, is_active, is_cordoned, is_terminal, node_is_ready, node_label, pod_node, requests,
};
use crate::cluster::workload_facts::is_being_deleted;
use crate::cluster::{Commit, Node, Pod};
use api::core::v1::{PodAffinityTerm, TopologySpreadConstraint};
use std::collections::{BTreeMap, BTreeSet};

/// The existing nodes by name. Each has the pods that are bound or nominated to it, by key, with their requests.
#[derive(Default)]
pub(crate) struct NodeRequests<'a> {
    nodes: BTreeMap<&'a str, &'a Node>,
    bound: BTreeMap<&'a str, BTreeMap<&'a str, (&'a Pod, Amounts)>>,
    /// Namespaces in which a pod with an anti-affinity has ever been placed on a node.
    repelling: BTreeSet<&'a str>,
}

impl<'a> NodeRequests<'a> {
    /// Applies a change. Returns the nodes whose free resources may have changed.
    pub(crate) fn apply(&mut self, commit: &'a Commit) -> BTreeSet<&'a str> {
        let mut touched = BTreeSet::new();
        let name = commit.key.rsplit('/').next().unwrap_or_default();
        let changed = match commit.nodes() {
            (None, None) => false,
            (_, Some(node)) => {
                self.nodes.insert(name, node);
                true
            }
            (Some(_), None) => self.nodes.remove(name).is_some(),
        };
        touched.extend(changed.then_some(name));
        let (old, new) = commit.pods();
        if let Some(node) = old.and_then(claimed) {
            self.bound.entry(node).or_default().remove(&*commit.key);
            touched.insert(node);
        }
        if let Some((node, pod)) = new.and_then(|pod| Some((claimed(pod)?, pod))) {
            self.bound.entry(node).or_default().insert(&commit.key, (pod, requests(pod)));
            self.repelling.extend((!anti_affinity_terms(pod).is_empty()).then(|| pod.namespace()));
            touched.insert(node);
        }
        touched
    }

    /// Returns the names of all nodes.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &'a str> {
        self.nodes.keys().copied()
    }

    /// Returns whether the pod could run on the node in its current state: the node is ready and not cordoned, admits
    /// the pod and has enough free resources, and the inter-pod constraints hold.
    pub(crate) fn fits(&self, pod: &Pod, name: &str) -> bool {
        let is_open = |node: &&&Node| node_is_ready(node) && !is_cordoned(node) && !is_being_deleted(&node.metadata);
        let Some(node) = self.nodes.get(name).filter(is_open).filter(|node| admits(node, pod)) else { return false };
        let mut sum = requests(pod);
        self.bound.get(name).into_iter().flat_map(BTreeMap::values).for_each(|(_, amounts)| sum.add(amounts));
        sum.beyond(&allocatable(node)).is_none() && (!self.depends_on_others(pod) || self.suits_others(pod, node))
    }

    /// Returns whether other pods can keep this one off a node that has room for it.
    pub(crate) fn depends_on_others(&self, pod: &Pod) -> bool {
        has_inter_pod_constraints(pod) || self.repelling.contains(pod.namespace())
    }

    /// Returns the pods on existing nodes, with their nodes.
    fn placed(&self) -> impl Iterator<Item = (&'a Pod, &'a Node)> {
        let known = self.bound.iter().filter_map(|(name, pods)| Some((*self.nodes.get(name)?, pods)));
        known.flat_map(|(node, pods)| pods.values().map(move |(pod, _)| (*pod, node)))
    }

    /// Returns whether the inter-pod constraints hold, both with and without the nominated pods.
    fn suits_others(&self, pod: &Pod, node: &Node) -> bool {
        let bound = || self.placed().filter(|(other, _)| !pod_node(other).is_empty() && is_active(other));
        let has_company = |term: &PodAffinityTerm| {
            bound().any(|(other, at)| {
                selects(term.label_selector.as_ref(), pod, other) && share_domain(&term.topology_key, node, at)
            })
        };
        let is_even = |spread: &TopologySpreadConstraint| {
            let key = &spread.topology_key;
            let counts = |(other, at): &(&Pod, &Node), near: &Node| {
                selects(spread.label_selector.as_ref(), pod, other) && share_domain(key, near, at)
            };
            let domains = self.nodes.values().filter(|it| node_label(it, key).is_some());
            let least = domains.map(|near| bound().filter(|it| counts(it, near)).count()).min().unwrap_or(0);
            self.placed().filter(|it| counts(it, node)).count() < least + usize::try_from(spread.max_skew).unwrap_or(0)
        };
        self.placed().all(|other| conflict((pod, node), other).is_none())
            && affinity_terms(pod).iter().all(has_company)
            && spreads(pod).all(is_even)
    }
}

/// Returns the node on which a pod takes up resources: the one it is bound to, or the one nominated for it after
/// preemption.
fn claimed(pod: &Pod) -> Option<&str> {
    if is_terminal(pod) {
        return None;
    }
    let nominated = pod.status.as_ref().and_then(|status| status.nominated_node_name.as_deref());
    Some(pod_node(pod)).filter(|node| !node.is_empty()).or(nominated).filter(|node| !node.is_empty())
}

/// Returns whether [`NodeRequests::fits`] covers everything that a scheduler has to consider for the pod.
pub(crate) fn is_simple(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let scheduler = spec.scheduler_name.as_deref().unwrap_or_default();
    let claims = spec
        .volumes
        .iter()
        .flatten()
        .any(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some());
    matches!(scheduler, "" | "default-scheduler")
        && affinity_terms(pod).iter().all(|term| term.namespace_selector.is_none())
        && spec.resource_claims.as_ref().is_none_or(Vec::is_empty)
        && spec.scheduling_gates.as_ref().is_none_or(Vec::is_empty)
        && !claims
}
