//! C17: in order of revision, bindings never exceed the node's allocatable resources.

use crate::cluster::facts::{Amounts, allocatable, is_terminal, pod_node};
use crate::cluster::knowledge::Knowledge;
use crate::cluster::{Commit, Object, Pod, World};
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use std::collections::BTreeMap;

/// Checks at every binding that the requests of all pods bound to the node, each at its smallest, fit its allocatable
/// resources. The number of pods is one of these resources. A pod counts from its binding until it is terminal or
/// removed.
///
/// Pods that were created on their node are excluded. Nodes may shrink, so the limit of each resource is the largest
/// amount that a node of that name has had; the agent rejects pods that no longer fit. A node has no capacity once the
/// scheduler must have seen its removal.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C17);
    let mut capacity: BTreeMap<&str, Amounts> = BTreeMap::new();
    let mut bound: BTreeMap<&str, BTreeMap<&str, Amounts>> = BTreeMap::new();
    let knowledge = Knowledge::new(world, |_| false, std::iter::empty());
    let mut removals: BTreeMap<&str, &Commit> = BTreeMap::new();
    let lives: BTreeMap<&str, _> = world.lives.iter().map(|life| (life.uid, life)).collect();
    for commit in world.commits {
        if let (Some(node), None) = commit.nodes() {
            removals.insert(node.name(), commit);
        }
        if let Some(Object::Node(node)) = commit.new.as_deref() {
            let name = node.metadata.name.as_deref().unwrap_or_default();
            removals.remove(name);
            capacity.entry(name).or_default().raise(&allocatable(node));
        }
        free(commit, &mut bound);
        let Some((node, life)) = binding(commit).and_then(|pod| Some((pod_node(pod), lives.get(pod.uid())?))) else {
            continue;
        };
        findings.tested(1);
        if let Some(removed) = removals.get(node).filter(|it| it.at_ns <= knowledge.known_ns(commit.since_ns)) {
            let (key, revision) = (&commit.key, commit.revision);
            let text = format!(
                "{key} was bound to {node} at revision {revision}, long after its removal at {}",
                removed.revision
            );
            findings.violated(commit.at_ns, text);
        }
        let here = bound.entry(node).or_default();
        here.insert(&commit.key, life.sizes().min_by_key(Amounts::memory).unwrap_or_default());
        let mut sum = Amounts::default();
        here.values().for_each(|amounts| sum.add(amounts));
        let most = capacity.entry(node).or_default();
        if let Some((resource, asked, there)) = sum.beyond(most) {
            let text = format!(
                "{} was bound to {node} at revision {}: the {} pods bound there request {asked} billionths of \
                 {resource}, but the node can allocate {there}",
                commit.key,
                commit.revision,
                here.len()
            );
            findings.violated(commit.at_ns, text);
        }
    }
    findings.verdict()
}

/// Frees the resources of a pod that has ended, was removed, or was replaced by another pod of the same name.
fn free<'a>(commit: &'a Commit, bound: &mut BTreeMap<&'a str, BTreeMap<&'a str, Amounts>>) {
    let (Some(old), new) = commit.pods() else { return };
    let stays = new.is_some_and(|new| new.uid() == old.uid() && !is_terminal(new));
    if let Some(here) = bound.get_mut(pod_node(old)).filter(|_| !stays) {
        here.remove(&*commit.key);
    }
}

/// Returns the pod that this change binds, if it existed before.
fn binding(commit: &Commit) -> Option<&Pod> {
    let (Some(old), Some(new)) = commit.pods() else { return None };
    let now = old.uid() == new.uid() && pod_node(old).is_empty() && !pod_node(new).is_empty() && !is_terminal(new);
    now.then_some(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    fn pod(name: &str, node: &str, cpu: &str, phase: &str) -> String {
        format!(
            r#"{{"metadata":{{"name":"{name}","uid":"uid-{name}"}},"spec":{{"nodeName":"{node}","containers":[{{"name":"c","resources":{{"requests":{{"cpu":"{cpu}"}}}}}}]}},"status":{{"phase":"{phase}"}}}}"#
        )
    }

    fn node(cpu: &str, pods: u32) -> String {
        format!(r#"{{"metadata":{{"name":"n1"}},"status":{{"allocatable":{{"cpu":"{cpu}","pods":"{pods}"}}}}}}"#)
    }

    fn put(history: &mut ClusterHistoryBuilder, name: &str, node: &str, cpu: &str, phase: &str) {
        history.put(&format!("core/pods/default/{name}"), &pod(name, node, cpu, phase));
    }

    fn bind(history: &mut ClusterHistoryBuilder, name: &str, cpu: &str) {
        put(history, name, "", cpu, "Pending");
        put(history, name, "n1", cpu, "Pending");
    }

    fn history() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.put("core/nodes/n1", &node("1", 3));
        bind(&mut history, "a", "600m");
        bind(&mut history, "b", "400m");
        history
    }

    #[test]
    fn fitting_pods_pass_and_terminated_or_removed_pods_free_capacity() {
        let mut history = history();
        put(&mut history, "a", "n1", "600m", "Succeeded");
        bind(&mut history, "c", "600m");
        history.delete("core/pods/default/c");
        bind(&mut history, "d", "600m");
        history.passes(check, Guarantee::C17, 4);
    }

    #[test]
    fn a_removed_node_gets_pods_only_until_the_scheduler_must_know() {
        let mut history = history();
        history.at(30).delete("core/nodes/n1").at(31);
        bind(&mut history, "c", "0");
        history.passes(check, Guarantee::C17, 3);
        history.delete("core/pods/default/c").at(40);
        bind(&mut history, "d", "0");
        history.flags(check, "long after its removal");
    }

    #[test]
    fn pods_with_a_preset_node_and_nodes_that_shrink_are_excepted() {
        let mut history = history();
        put(&mut history, "preset", "n1", "5", "Pending");
        put(&mut history, "b", "n1", "400m", "Failed");
        history.put("core/nodes/n1", &node("500m", 3));
        bind(&mut history, "c", "300m");
        history.passes(check, Guarantee::C17, 3);
    }

    #[test]
    fn too_much_of_a_resource_is_flagged() {
        let mut history = history();
        bind(&mut history, "c", "1m");
        history.flags(
            check,
            "the 3 pods bound there request 1001000000 billionths of cpu, but the node can allocate 1000000000",
        );
    }

    #[test]
    fn too_many_pods_are_flagged() {
        let mut history = history();
        bind(&mut history, "c", "0");
        bind(&mut history, "d", "0");
        history.flags(
            check,
            "pods/default/d was bound to n1 at revision 10: the 4 pods bound there request 4000000000 billionths of \
             pods",
        );
    }

    #[test]
    fn binding_to_an_unknown_node_is_flagged() {
        let mut history = ClusterHistoryBuilder::new();
        bind(&mut history, "a", "1m");
        history.flags(check, "the node can allocate 0");
    }
}
