//! Events in the cluster, and the parked pods that each may help: upstream's queueing hints.
//!
//! A pod is parked with the set of rules that rejected it. An event wakes the pod if it may have changed the result of
//! one of these rules. A hint may wake a pod unnecessarily; a pod that it wrongly leaves parked waits until the queue
//! is flushed.

use crate::filter::basic;
use crate::node::NodeFacts;
use crate::plugin::{Plugin, Plugins};
use crate::pod::{PodInfo, Term, Uid};
use client::Caches;
use std::sync::Arc;

/// A change in the cluster that may let parked pods be scheduled.
#[derive(Clone, Debug)]
pub enum ClusterEvent {
    /// A node was added.
    NodeAdded(Arc<NodeFacts>),
    /// A node changed in a way that affects a rule, which heartbeats do not.
    NodeUpdated { old: Arc<NodeFacts>, new: Arc<NodeFacts> },
    /// A node was removed.
    NodeRemoved(Arc<NodeFacts>),
    /// A pod was observed on a node.
    PodAdded(Arc<PodInfo>),
    /// A pod on a node has other labels, requests less, or is being deleted.
    PodUpdated { old: Arc<PodInfo>, new: Arc<PodInfo> },
    /// A pod released its resources on a node, or the resources reserved for it there.
    PodRemoved(Arc<PodInfo>),
    /// The waiting pod itself changed.
    Changed {
        /// UID of the pod.
        uid: Uid,
    },
    /// The labels of a namespace changed.
    NamespaceChanged,
    /// A claim changed, or anything else that the volumes of pods depend on.
    StorageChanged {
        /// Namespace and name of the claim; `None` for other kinds, which may concern any pod.
        claim: Option<(Arc<str>, Arc<str>)>,
    },
    /// Events were lost, so anything may have changed.
    Anything,
}

/// Returns whether `event` may allow `pod` to be scheduled, which the rules `rejectors` kept off all nodes.
pub fn helps(event: &ClusterEvent, pod: &PodInfo, rejectors: Plugins, caches: &Caches) -> bool {
    #[cfg(test)]
    crate::testing::count_step();
    match event {
        ClusterEvent::Anything => true,
        ClusterEvent::StorageChanged { claim } => {
            concerns(event, rejectors) && claim.as_ref().is_none_or(|(namespace, name)| pod.uses(namespace, name))
        }
        ClusterEvent::Changed { uid } => *uid == pod.uid,
        // A reservation for the pod itself never blocked it.
        ClusterEvent::PodRemoved(other) if other.uid == pod.uid => false,
        ClusterEvent::NodeAdded(_)
        | ClusterEvent::NodeUpdated { .. }
        | ClusterEvent::NodeRemoved(_)
        | ClusterEvent::PodAdded(_)
        | ClusterEvent::PodUpdated { .. }
        | ClusterEvent::PodRemoved(_)
        | ClusterEvent::NamespaceChanged => rejectors.iter().any(|plugin| helps_rule(plugin, event, pod, caches)),
    }
}

/// Returns whether `event` may [help](helps) any pod with these `rejectors`.
pub fn concerns(event: &ClusterEvent, rejectors: Plugins) -> bool {
    let any = |rules: &[Plugin]| rules.iter().any(|rule| rejectors.contains(*rule));
    let counts_pods = any(&[Plugin::PodTopologySpread, Plugin::InterPodAffinity]);
    match event {
        ClusterEvent::PodAdded(_) | ClusterEvent::NodeRemoved(_) | ClusterEvent::NamespaceChanged => counts_pods,
        ClusterEvent::PodUpdated { old, new } => counts_pods || requests_less(old, new),
        ClusterEvent::PodRemoved(_) => {
            let held =
                [Plugin::NodePorts, Plugin::NodeResourcesFit, Plugin::VolumeRestrictions, Plugin::NodeVolumeLimits];
            counts_pods || any(&held)
        }
        ClusterEvent::StorageChanged { .. } => {
            any(&[Plugin::NodeVolumeLimits, Plugin::VolumeBinding, Plugin::VolumeZone])
        }
        ClusterEvent::NodeAdded(_)
        | ClusterEvent::NodeUpdated { .. }
        | ClusterEvent::Changed { .. }
        | ClusterEvent::Anything => true,
    }
}

/// Returns whether a node changed in a way that affects a rule.
pub fn affects_rules(old: &NodeFacts, new: &NodeFacts) -> bool {
    old.allocatable != new.allocatable
        || old.allowed_pods != new.allowed_pods
        || old.labels() != new.labels()
        || old.taints() != new.taints()
        || old.unschedulable() != new.unschedulable()
}

fn helps_rule(plugin: Plugin, event: &ClusterEvent, pod: &PodInfo, caches: &Caches) -> bool {
    match plugin {
        Plugin::NodeUnschedulable => makes_node_feasible(event, |node| basic::schedulable(pod, node)),
        Plugin::TaintToleration => makes_node_feasible(event, |node| pod.untolerated(node.taints()).is_none()),
        Plugin::NodeAffinity => makes_node_feasible(event, |node| basic::node_affinity(pod, node).is_ok()),
        Plugin::NodePorts => {
            frees(event, |other| other.ports.iter().any(|theirs| pod.ports.iter().any(|it| it.conflicts(theirs))))
        }
        Plugin::NodeResourcesFit => frees_resources(event, pod),
        Plugin::VolumeRestrictions => {
            frees(event, |other| pod.claims.iter().any(|claim| other.uses(pod.namespace(), claim)))
        }
        Plugin::NodeVolumeLimits => frees(event, |other| !other.claims.is_empty()),
        Plugin::VolumeBinding | Plugin::VolumeZone => {
            matches!(event, ClusterEvent::NodeAdded(_))
                || matches!(event, ClusterEvent::NodeUpdated { old, new } if old.labels() != new.labels())
        }
        Plugin::PodTopologySpread => changes_spread(event, pod),
        Plugin::InterPodAffinity => changes_affinity(event, pod, caches),
        Plugin::NoNodes => matches!(event, ClusterEvent::NodeAdded(_)),
    }
}

/// Returns whether the event adds a node that `accepts` allows, or changes a node so that `accepts` now allows it.
fn makes_node_feasible(event: &ClusterEvent, accepts: impl Fn(&NodeFacts) -> bool) -> bool {
    match event {
        ClusterEvent::NodeAdded(new) => accepts(new),
        ClusterEvent::NodeUpdated { old, new } => !accepts(old) && accepts(new),
        ClusterEvent::NodeRemoved(_)
        | ClusterEvent::PodAdded(_)
        | ClusterEvent::PodUpdated { .. }
        | ClusterEvent::PodRemoved(_)
        | ClusterEvent::Changed { .. }
        | ClusterEvent::NamespaceChanged
        | ClusterEvent::StorageChanged { .. }
        | ClusterEvent::Anything => false,
    }
}

/// Returns whether the event adds a node, or removes a conflicting pod.
fn frees(event: &ClusterEvent, conflicts: impl Fn(&PodInfo) -> bool) -> bool {
    match event {
        ClusterEvent::NodeAdded(_) => true,
        ClusterEvent::PodRemoved(other) => conflicts(other),
        ClusterEvent::NodeUpdated { .. }
        | ClusterEvent::NodeRemoved(_)
        | ClusterEvent::PodAdded(_)
        | ClusterEvent::PodUpdated { .. }
        | ClusterEvent::Changed { .. }
        | ClusterEvent::NamespaceChanged
        | ClusterEvent::StorageChanged { .. }
        | ClusterEvent::Anything => false,
    }
}

fn frees_resources(event: &ClusterEvent, pod: &PodInfo) -> bool {
    match event {
        ClusterEvent::NodeAdded(new) => basic::fits_empty(pod, new),
        ClusterEvent::NodeUpdated { old, new } => {
            let more = |of: fn(&crate::amounts::Amounts) -> i128| of(&new.allocatable) > of(&old.allocatable);
            let scalar = |facts: &NodeFacts, name: &String| facts.allocatable.scalars.get(name).copied().unwrap_or(0);
            let grew = new.allowed_pods > old.allowed_pods
                || more(|it| it.cpu_milli)
                || more(|it| it.memory)
                || more(|it| it.ephemeral)
                || pod.requests.scalars.keys().any(|name| scalar(new, name) > scalar(old, name));
            grew && basic::fits_empty(pod, new)
        }
        ClusterEvent::PodRemoved(_) => true,
        ClusterEvent::PodUpdated { old, new } => requests_less(old, new),
        ClusterEvent::NodeRemoved(_)
        | ClusterEvent::PodAdded(_)
        | ClusterEvent::Changed { .. }
        | ClusterEvent::NamespaceChanged
        | ClusterEvent::StorageChanged { .. }
        | ClusterEvent::Anything => false,
    }
}

/// Returns whether a pod now requests less of any resource.
pub fn requests_less(old: &PodInfo, new: &PodInfo) -> bool {
    let (old, new) = (&old.requests, &new.requests);
    new.cpu_milli < old.cpu_milli
        || new.memory < old.memory
        || new.ephemeral < old.ephemeral
        || old.scalars.iter().any(|(name, amount)| new.scalars.get(name).copied().unwrap_or(0) < *amount)
}

fn changes_spread(event: &ClusterEvent, pod: &PodInfo) -> bool {
    let hard = || pod.spread.iter().filter(|it| it.hard);
    let counted = |other: &PodInfo| {
        let stays = other.pod.metadata.deletion_timestamp.is_none();
        let matches = || hard().any(|it| it.selector.matches(other.labels()));
        stays && other.namespace() == pod.namespace() && matches()
    };
    let has_keys = |node: &NodeFacts| hard().all(|it| node.labels().contains_key(&it.topology_key));
    match event {
        ClusterEvent::PodAdded(other) => counted(other),
        // A terminating pod already does not count, but the update that marked it may have been missed.
        ClusterEvent::PodRemoved(other) => {
            other.namespace() == pod.namespace() && hard().any(|it| it.selector.matches(other.labels()))
        }
        ClusterEvent::PodUpdated { old, new } => counted(old) != counted(new),
        ClusterEvent::NodeAdded(node) | ClusterEvent::NodeRemoved(node) => has_keys(node),
        ClusterEvent::NodeUpdated { old, new } => {
            let moved = hard().any(|it| old.labels().get(&it.topology_key) != new.labels().get(&it.topology_key));
            let policy = |node: &NodeFacts| {
                let affine = pod.node_requirement.matches(node.name(), node.labels());
                (affine, pod.untolerated(node.taints()).is_none())
            };
            moved || (has_keys(new) && policy(old) != policy(new))
        }
        ClusterEvent::Changed { .. }
        | ClusterEvent::NamespaceChanged
        | ClusterEvent::StorageChanged { .. }
        | ClusterEvent::Anything => false,
    }
}

fn changes_affinity(event: &ClusterEvent, pod: &PodInfo, caches: &Caches) -> bool {
    let meant = |terms: &[Term], other: &PodInfo| {
        terms.iter().any(|term| term.matches(other.namespace(), other.labels(), caches))
    };
    let (affinity, anti): (&[Term], &[Term]) =
        pod.terms.as_ref().map_or((&[], &[]), |terms| (&terms.affinity, &terms.anti_affinity));
    let repels_us = |other: &PodInfo| other.terms.as_ref().is_some_and(|it| meant(&it.anti_affinity, pod));
    match event {
        ClusterEvent::PodAdded(other) => meant(affinity, other),
        // This includes pods that satisfied the affinity elsewhere: without them, this pod may be the first of its set.
        ClusterEvent::PodRemoved(other) => meant(anti, other) || meant(affinity, other) || repels_us(other),
        ClusterEvent::PodUpdated { old, new } => {
            meant(affinity, old) != meant(affinity, new) || (meant(anti, old) && !meant(anti, new))
        }
        // Removing a node also takes its pods out of the affinity calculation.
        ClusterEvent::NodeAdded(_) | ClusterEvent::NodeRemoved(_) | ClusterEvent::NamespaceChanged => true,
        ClusterEvent::NodeUpdated { old, new } => old.labels() != new.labels(),
        ClusterEvent::Changed { .. } | ClusterEvent::StorageChanged { .. } | ClusterEvent::Anything => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{node, pod};
    use expect_test::{Expect, expect};

    fn facts(text: &str) -> Arc<NodeFacts> {
        Arc::new(NodeFacts::new(node(text)))
    }

    /// Shows the rules of `waiting` that each event may help.
    fn check(waiting: &str, events: &[(&str, ClusterEvent)], expected: Expect) {
        let waiting = pod(waiting);
        let mut text = String::new();
        for (name, event) in events {
            let helped = crate::plugin::ALL
                .into_iter()
                .filter(|plugin| helps(event, &waiting, Plugins::only(*plugin), &Caches::new()));
            assert!(helped.clone().all(|plugin| concerns(event, Plugins::only(plugin))), "{name}");
            text += &format!("{name}: {:?}\n", helped.collect::<Plugins>());
        }
        expected.assert_eq(&text);
    }

    fn updated(old: &str, new: &str) -> ClusterEvent {
        ClusterEvent::NodeUpdated { old: facts(old), new: facts(new) }
    }

    #[test]
    fn a_node_wakes_the_pods_that_may_fit_on_it() {
        check(
            "a cpu=4 select:disk=ssd port=80",
            &[
                ("small", ClusterEvent::NodeAdded(facts("n cpu=2"))),
                ("large", ClusterEvent::NodeAdded(facts("n cpu=8 label:disk=ssd"))),
                ("cordoned", ClusterEvent::NodeAdded(facts("n unschedulable"))),
                ("tainted", ClusterEvent::NodeAdded(facts("n taint:x=y:NoSchedule"))),
                ("uncordoned", updated("n unschedulable", "n")),
                ("untainted", updated("n taint:x=y:NoExecute", "n")),
                ("grown", updated("n cpu=4", "n cpu=5")),
                ("grown too little", updated("n cpu=1", "n cpu=2")),
                ("labelled", updated("n", "n label:disk=ssd")),
                ("shrunk", updated("n cpu=9", "n cpu=8")),
                ("removed", ClusterEvent::NodeRemoved(facts("n"))),
            ],
            expect![[r#"
                small: {NodeUnschedulable, TaintToleration, NodePorts, VolumeRestrictions, NodeVolumeLimits, VolumeBinding, VolumeZone, PodTopologySpread, InterPodAffinity, NoNodes}
                large: {NodeUnschedulable, TaintToleration, NodeAffinity, NodePorts, NodeResourcesFit, VolumeRestrictions, NodeVolumeLimits, VolumeBinding, VolumeZone, PodTopologySpread, InterPodAffinity, NoNodes}
                cordoned: {TaintToleration, NodePorts, NodeResourcesFit, VolumeRestrictions, NodeVolumeLimits, VolumeBinding, VolumeZone, PodTopologySpread, InterPodAffinity, NoNodes}
                tainted: {NodeUnschedulable, NodePorts, NodeResourcesFit, VolumeRestrictions, NodeVolumeLimits, VolumeBinding, VolumeZone, PodTopologySpread, InterPodAffinity, NoNodes}
                uncordoned: {NodeUnschedulable}
                untainted: {TaintToleration, PodTopologySpread}
                grown: {NodeResourcesFit}
                grown too little: {}
                labelled: {NodeAffinity, VolumeBinding, VolumeZone, PodTopologySpread, InterPodAffinity}
                shrunk: {}
                removed: {PodTopologySpread, InterPodAffinity}
            "#]],
        );
    }

    #[test]
    fn a_storage_change_wakes_the_affected_pods() {
        let claim = |name: &str| ClusterEvent::StorageChanged { claim: Some(("default".into(), name.into())) };
        check(
            "a claim=data",
            &[
                ("its claim", claim("data")),
                ("another claim", claim("logs")),
                ("a volume", ClusterEvent::StorageChanged { claim: None }),
                ("a user of its claim goes", ClusterEvent::PodRemoved(pod("p on=n claim=data"))),
                ("a user of another goes", ClusterEvent::PodRemoved(pod("p on=n claim=logs"))),
            ],
            expect![[r#"
                its claim: {NodeVolumeLimits, VolumeBinding, VolumeZone}
                another claim: {}
                a volume: {NodeVolumeLimits, VolumeBinding, VolumeZone}
                a user of its claim goes: {NodeResourcesFit, VolumeRestrictions, NodeVolumeLimits}
                a user of another goes: {NodeResourcesFit, NodeVolumeLimits}
            "#]],
        );
    }

    #[test]
    fn a_pod_wakes_the_pods_that_it_blocked_or_that_have_affinity_to_it() {
        check(
            "a label:app=me port=80 near:host:app=db anti:host:app=web spread:host:1:hard:app=web",
            &[
                ("db comes", ClusterEvent::PodAdded(pod("p on=n label:app=db"))),
                ("web comes", ClusterEvent::PodAdded(pod("p on=n label:app=web"))),
                ("web goes", ClusterEvent::PodRemoved(pod("p on=n label:app=web"))),
                ("who repels it goes", ClusterEvent::PodRemoved(pod("p on=n anti:host:app=me"))),
                ("port goes", ClusterEvent::PodRemoved(pod("p on=n port=80"))),
                ("other goes", ClusterEvent::PodRemoved(pod("p on=n port=81"))),
                (
                    "web is renamed",
                    ClusterEvent::PodUpdated { old: pod("p on=n label:app=web"), new: pod("p on=n label:app=x") },
                ),
                ("pod shrinks", ClusterEvent::PodUpdated { old: pod("p on=n cpu=2"), new: pod("p on=n cpu=1") }),
                ("namespace", ClusterEvent::NamespaceChanged),
            ],
            expect![[r#"
                db comes: {InterPodAffinity}
                web comes: {PodTopologySpread}
                web goes: {NodeResourcesFit, PodTopologySpread, InterPodAffinity}
                who repels it goes: {NodeResourcesFit, InterPodAffinity}
                port goes: {NodePorts, NodeResourcesFit}
                other goes: {NodeResourcesFit}
                web is renamed: {PodTopologySpread, InterPodAffinity}
                pod shrinks: {NodeResourcesFit}
                namespace: {InterPodAffinity}
            "#]],
        );
    }
}
