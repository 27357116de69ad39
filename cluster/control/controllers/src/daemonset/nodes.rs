//! The nodes on which a DaemonSet's pods belong.

use crate::pod;
use crate::taints::{self, NO_EXECUTE, NO_SCHEDULE, NOT_READY, UNREACHABLE, UNSCHEDULABLE};
use api::ObjectExt;
use api::core::v1::{Node, Pod, PodSpec, PodTemplateSpec, Toleration};
use api::matching::{NodeRequirement, only_node, tolerates};
use client::Caches;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Taints that all daemons tolerate, because a node may need them in order to recover.
const TOLERATED: [(&str, &str); 6] = [
    (NOT_READY, NO_EXECUTE),
    (UNREACHABLE, NO_EXECUTE),
    ("node.kubernetes.io/disk-pressure", NO_SCHEDULE),
    ("node.kubernetes.io/memory-pressure", NO_SCHEDULE),
    ("node.kubernetes.io/pid-pressure", NO_SCHEDULE),
    (UNSCHEDULABLE, NO_SCHEDULE),
];

/// A node with the set's pods on it, oldest first.
pub(super) struct Place<'a> {
    pub node: &'a str,
    pub fit: Fit,
    pub pods: Vec<&'a Pod>,
}

/// The relation of a template to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    /// The node should have a pod.
    Wanted,
    /// The node keeps its pod, and gets no new one.
    Tolerated,
    /// The node should have no pod.
    Unfit,
    /// The node does not exist.
    Missing,
}

/// Returns an entry for each node that exists or has pods of the set, in order of name.
pub(super) fn places<'a>(caches: &'a Caches, template: &PodTemplateSpec, pods: &'a [Arc<Pod>]) -> Vec<Place<'a>> {
    let Some(spec) = &template.spec else { return Vec::new() };
    let (required, tolerations) = (NodeRequirement::of_pod(spec), tolerations(spec));
    let fit = |node: &Node| {
        let repels = |effect: &str| {
            let mut taints = taints::of(node).iter().filter(|taint| taint.effect == effect);
            taints.any(|taint| !tolerations.iter().any(|toleration| tolerates(toleration, taint)))
        };
        let is_named = spec.node_name.as_deref().is_none_or(|name| name == node.name());
        if !is_named || !required.matches(node.name(), node.labels()) || repels(NO_EXECUTE) {
            Fit::Unfit
        } else if repels(NO_SCHEDULE) {
            Fit::Tolerated
        } else {
            Fit::Wanted
        }
    };
    let place = |node, fit| Place { node, fit, pods: Vec::new() };
    let mut places: BTreeMap<&str, Place<'a>> =
        caches.all::<Node>().map(|node| (node.name(), place(node.name(), fit(node)))).collect();
    let mut pods: Vec<&Pod> = pods.iter().map(|pod| &**pod).collect();
    pods.sort_by_key(|pod| (pod::node(pod).is_empty(), pod.created()));
    for pod in pods {
        // As upstream, an adopted pod is left alone until it has a node.
        let Some(node) = target(pod) else { continue };
        places.entry(node).or_insert_with(|| place(node, Fit::Missing)).pods.push(pod);
    }
    places.into_values().collect()
}

/// Returns whether an update of a node can change its [`Fit`]. Status updates cannot.
pub(super) fn fits_differently(old: &Node, new: &Node) -> bool {
    old.labels() != new.labels() || taints::of(old) != taints::of(new)
}

/// Pins a new pod to a node.
pub(super) fn pin(spec: &mut PodSpec, node: &str) {
    spec.tolerations = Some(tolerations(spec));
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution = Some(only_node(node));
}

/// Returns the node that a pod is bound or pinned to.
pub(super) fn target(pod: &Pod) -> Option<&str> {
    let spec = pod.spec.as_ref()?;
    spec.node_name.as_deref().or_else(|| {
        let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
        let term =
            affinity.required_during_scheduling_ignored_during_execution.as_ref()?.node_selector_terms.first()?;
        term.match_fields.as_ref()?.first()?.values.as_ref()?.first().map(String::as_str)
    })
}

fn tolerations(spec: &PodSpec) -> Vec<Toleration> {
    let mut all = spec.tolerations.clone().unwrap_or_default();
    let network = (spec.host_network == Some(true)).then_some(("node.kubernetes.io/network-unavailable", NO_SCHEDULE));
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let [key, effect, operator] = [key, effect, "Exists"].map(|text| Some(text.to_owned()));
        all.retain(|other| (&other.key, &other.effect, &other.operator) != (&key, &effect, &operator));
        all.push(Toleration { key, effect, operator, ..Toleration::default() });
    }
    all
}
