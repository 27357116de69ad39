//! The sentence at the end of the Event `FailedScheduling`, which suggests a remedy.
//!
//! It is about the node that came closest: the one that passed the most filters. It has no amounts that change with
//! every pod, so that repeated Events are counted as one.

use crate::amounts::Resource;
use crate::cache::Cache;
use crate::filter::Rejection;
use crate::node::{NodeFacts, NodeId};
use crate::plugin::Plugin;
use crate::pod::PodInfo;
use std::cmp::Reverse;

/// Prefix of the taints for node conditions. Other taints are not named, because their keys may be confidential.
const CONDITION_TAINTS: &str = "node.kubernetes.io/";

/// The remedy in a cluster without nodes.
pub const ADD_NODE: &str = "add a node to the cluster";

/// Returns the sentence for a remedy, which begins with a verb.
pub fn sentence(remedy: &str) -> String {
    format!("It would help to {remedy}.")
}

/// Returns the sentence for a pod for which a node is being freed.
pub fn evicting(node: &str) -> String {
    format!("Pods of lower priority are being evicted from node {node} to make room.")
}

/// Returns the sentence for a pod that the filters `rejected` on every node that it may use.
pub fn advise(pod: &PodInfo, rejected: &[(NodeId, Rejection)], cache: &Cache) -> String {
    let nodes = rejected.iter().filter_map(|(id, why)| Some((cache.info(*id).facts.as_deref()?, why)));
    let closest =
        nodes.min_by_key(|(node, why)| (Reverse(why.plugin), why.unresolvable, why.reasons.len(), node.name()));
    match closest {
        Some((node, why)) => sentence(&remedy(pod, node, why)),
        None => sentence("add the node that the pod's node affinity names, or correct that name"),
    }
}

fn remedy(pod: &PodInfo, facts: &NodeFacts, why: &Rejection) -> String {
    let node = facts.name();
    match why.plugin {
        Plugin::NodeUnschedulable => format!("uncordon node {node}"),
        Plugin::TaintToleration => match pod.untolerated(facts.taints()) {
            Some(taint) if taint.key.starts_with(CONDITION_TAINTS) => {
                format!("repair node {node}, which has the taint {}", taint.key)
            }
            _ => format!("remove the taints of node {node}, or give the pod tolerations for them"),
        },
        Plugin::NodeAffinity if pod.node_requirement.matches(node, facts.labels()) => {
            format!("label a node to match the addedAffinity of the scheduler {}", pod.profile.name)
        }
        Plugin::NodeAffinity => "label a node to match the pod's nodeSelector and node affinity, or relax them".into(),
        Plugin::NodePorts => {
            format!("choose another hostPort, remove the pod that uses it on node {node}, or add a node")
        }
        Plugin::NodeResourcesFit => for_resources(pod, facts, why),
        Plugin::VolumeRestrictions => "remove the other pod that uses the ReadWriteOncePod claim".into(),
        Plugin::NodeVolumeLimits => format!("move a pod with volumes away from node {node}, or add a node"),
        Plugin::VolumeBinding => {
            format!("provide storage for each of the pod's claims on node {node}, or a node that reaches their volumes")
        }
        Plugin::VolumeZone => "add a node in the zone of the pod's volumes".into(),
        Plugin::PodTopologySpread if why.unresolvable => {
            let mut keys = pod.spread.iter().filter(|it| it.hard).map(|it| it.topology_key.as_str());
            let missing = keys.find(|key| !facts.labels().contains_key(*key)).unwrap_or_default();
            format!("give node {node} the label {missing}")
        }
        Plugin::PodTopologySpread => {
            "make room in the domain with the fewest matching pods, or relax the pod's topologySpreadConstraints".into()
        }
        Plugin::InterPodAffinity if why.unresolvable => "start a pod that the pod's podAffinity selects, on a node \
                                                         with its topologyKey, or relax that affinity"
            .into(),
        Plugin::InterPodAffinity => {
            format!("add a node in another domain, or move the pod whose presence rules out node {node}")
        }
        Plugin::NoNodes => ADD_NODE.into(),
    }
}

fn for_resources(pod: &PodInfo, facts: &NodeFacts, why: &Rejection) -> String {
    let node = facts.name();
    let lacking: Vec<&str> = why.reasons.iter().filter_map(|reason| reason.lacking.as_deref()).collect();
    for name in &lacking {
        let resource = Resource::named(name);
        match facts.allocatable.get(&resource) {
            0 if name.contains('/') => return format!("add a node that offers {name}, or start its device plugin"),
            all if all < pod.requests.get(&resource) => {
                return format!("request less {name}, or add a node with more of it than node {node} has");
            }
            _ => {}
        }
    }
    if lacking.is_empty() {
        return format!("remove a pod from node {node}, which is at its limit of pods, or add a node");
    }
    format!("free {} on node {node}, request less, or add a node", lacking.join(" and "))
}
