//! The rules by which a pod may run on a node and beside other pods, computed without the scheduler's code.

use crate::cluster::facts::{NO_EXECUTE, NO_SCHEDULE, node_label, taints, tolerates, tolerations};
use crate::cluster::{Node, Pod};
use api::core::v1::{Affinity, NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm, TopologySpreadConstraint};
use api::meta::v1::LabelSelector;
use api::selector;

/// Returns whether a node has the labels that a pod requires, and no taint that the pod does not tolerate.
pub(crate) fn admits(node: &Node, pod: &Pod) -> bool {
    let mut hostile = taints(node).iter().filter(|taint| matches!(taint.effect.as_str(), NO_SCHEDULE | NO_EXECUTE));
    let mut selector = pod.spec.iter().flat_map(|spec| spec.node_selector.iter().flatten());
    let required = affinity(pod)
        .and_then(|it| it.node_affinity.as_ref()?.required_during_scheduling_ignored_during_execution.as_ref());
    hostile.all(|taint| tolerations(pod).iter().any(|toleration| tolerates(toleration, taint)))
        && selector.all(|(key, value)| node_label(node, key) == Some(value))
        && required.is_none_or(|required| required.node_selector_terms.iter().any(|term| matches_term(node, term)))
}

/// Returns whether a node matches a selector term. Supports only the operators that trials use.
fn matches_term(node: &Node, term: &NodeSelectorTerm) -> bool {
    let holds = |wanted: &NodeSelectorRequirement, value: Option<&str>| {
        let is_listed = wanted.values.iter().flatten().any(|listed| Some(listed.as_str()) == value);
        match wanted.operator.as_str() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "DoesNotExist" => value.is_none(),
            _ => value.is_some(),
        }
    };
    term.match_expressions.iter().flatten().all(|wanted| holds(wanted, node_label(node, &wanted.key)))
        && term.match_fields.iter().flatten().all(|wanted| holds(wanted, Some(node.name())))
}

fn affinity(pod: &Pod) -> Option<&Affinity> {
    pod.spec.as_ref()?.affinity.as_ref()
}

/// Returns the terms of a pod's required affinity to other pods.
pub(crate) fn affinity_terms(pod: &Pod) -> &[PodAffinityTerm] {
    let terms = || affinity(pod)?.pod_affinity.as_ref()?.required_during_scheduling_ignored_during_execution.as_deref();
    terms().unwrap_or_default()
}

/// Returns the terms of a pod's required anti-affinity.
pub(crate) fn anti_affinity_terms(pod: &Pod) -> &[PodAffinityTerm] {
    let terms =
        || affinity(pod)?.pod_anti_affinity.as_ref()?.required_during_scheduling_ignored_during_execution.as_deref();
    terms().unwrap_or_default()
}

/// Returns a pod's hard topology spread constraints.
pub(crate) fn spreads(pod: &Pod) -> impl Iterator<Item = &TopologySpreadConstraint> {
    let all = pod.spec.iter().flat_map(|spec| spec.topology_spread_constraints.iter().flatten());
    all.filter(|constraint| constraint.when_unsatisfiable == "DoNotSchedule")
}

fn host_ports(pod: &Pod) -> impl Iterator<Item = i32> {
    let ports = pod.spec.iter().flat_map(|spec| &spec.containers).flat_map(|it| it.ports.iter().flatten());
    ports.filter_map(|port| port.host_port).filter(|port| *port > 0)
}

fn uses_exclusive_claim(pod: &Pod) -> bool {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|it| it.persistent_volume_claim.as_ref()).any(|it| it.claim_name == record::EXCLUSIVE_CLAIM)
}

/// Returns whether a pod has constraints that involve other pods.
pub(crate) fn has_inter_pod_constraints(pod: &Pod) -> bool {
    !affinity_terms(pod).is_empty()
        || !anti_affinity_terms(pod).is_empty()
        || spreads(pod).next().is_some()
        || host_ports(pod).next().is_some()
        || uses_exclusive_claim(pod)
}

/// Returns whether a selector of the pod `of` selects another pod in its namespace.
pub(crate) fn selects(selector: Option<&LabelSelector>, of: &Pod, other: &Pod) -> bool {
    of.namespace() == other.namespace() && selector.is_some_and(|selector| selector::matches(selector, other.labels()))
}

/// Returns whether two nodes have the same value of a label.
pub(crate) fn share_domain(key: &str, one: &Node, other: &Node) -> bool {
    node_label(one, key).is_some_and(|value| node_label(other, key) == Some(value))
}

/// Returns the rule that forbids two pods to run on these nodes at the same time, if there is one.
pub(crate) fn conflict((pod, node): (&Pod, &Node), (other, other_node): (&Pod, &Node)) -> Option<&'static str> {
    if node.name() == other_node.name() && host_ports(pod).any(|port| host_ports(other).any(|taken| taken == port)) {
        return Some("a host port");
    }
    if uses_exclusive_claim(pod) && uses_exclusive_claim(other) {
        return Some("a ReadWriteOncePod claim");
    }
    let repels = |one: &Pod, other: &Pod| {
        let mut terms = anti_affinity_terms(one).iter();
        terms.any(|term| {
            selects(term.label_selector.as_ref(), one, other) && share_domain(&term.topology_key, node, other_node)
        })
    };
    (repels(pod, other) || repels(other, pod)).then_some("an anti-affinity")
}
