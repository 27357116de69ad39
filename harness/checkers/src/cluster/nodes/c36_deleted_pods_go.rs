//! C36: a deleted pod without finalizers is gone at the end, if its node is back or removed.

use crate::cluster::facts::{NODES, PodLife, SECOND_NS, deletion_grace_ns, is_terminating, pod_node};
use crate::cluster::workload_facts::JOB_TRACKING;
use crate::cluster::{Pod, World};
use crate::findings::Findings;
use faults::Ns;
use record::{ClusterEvent, Guarantee, Verdict};

/// Time that the pod garbage collector takes to notice that a pod's node is gone: it checks every 20 s.
const COLLECTION_NS: Ns = 20 * SECOND_NS + QUARANTINE_NS;

/// Time for which the node of a pod must be missing before the pod is collected.
const QUARANTINE_NS: Ns = 40 * SECOND_NS;

/// Checks that a pod that is being deleted and has no finalizers is gone, unless its grace period is pending. The
/// node's agent removes the pod, if the agent runs. If the node does not exist, the pod garbage collector removes it
/// after another minute, and also the other pods of that node.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C36);
    let timeline = &world.timeline;
    for life in &world.lives {
        if let Some(since_ns) = stranded_since(world, life) {
            let says = || format!("{} stays bound to a node that does not exist", life.key);
            world.judge_difference(None, (since_ns + QUARANTINE_NS, world.record.ended_ns), &mut findings, says);
        }
        let Some(since_ns) = free_since(life) else { continue };
        let last = life.last().pod;
        let from_ns = since_ns.max(world.quiet_ns);
        let until_ns = life.until_ns(world);
        if until_ns <= from_ns {
            continue;
        }
        let node = pod_node(last);
        let has_node = timeline.at_time(&format!("{NODES}{node}"), from_ns).is_some();
        let grace_ns = deletion_grace_ns(last).unwrap_or(0) + if has_node { 0 } else { COLLECTION_NS };
        if !has_node || !is_down(world, last, until_ns) {
            let says = || format!("{} ({}) on node {node:?} is still being deleted", life.key, life.uid);
            let is_judged = world.judge_difference(None, (from_ns + grace_ns, until_ns), &mut findings, says);
            findings.tested(is_judged.into());
        }
    }
    findings.verdict()
}

/// Returns the time in the quiet phase since which a pod that is not being deleted has been bound to a missing node.
fn stranded_since(world: &World<'_>, life: &PodLife<'_>) -> Option<Ns> {
    if life.gone.is_some() || is_terminating(life.last().pod) {
        return None;
    }
    let bound = life.first(|pod| !pod_node(pod).is_empty())?;
    let last = world.timeline.history(&format!("{NODES}{}", pod_node(bound.pod))).last();
    let removed_ns = last.map_or(Some(0), |commit| commit.removes().then_some(commit.at_ns))?;
    Some(removed_ns.max(bound.at_ns).max(world.quiet_ns))
}

/// Returns the time from which only its containers block the removal of a terminating pod.
fn free_since(life: &PodLife<'_>) -> Option<Ns> {
    let held = |pod: &Pod| pod.metadata.finalizers.iter().flatten().any(|finalizer| finalizer != JOB_TRACKING);
    let free = life.versions.iter().rev().take_while(|version| is_terminating(version.pod) && !held(version.pod));
    free.last().map(|version| version.at_ns)
}

/// Returns whether the agent of a pod's node is down at `at_ns`.
fn is_down(world: &World<'_>, pod: &Pod, at_ns: Ns) -> bool {
    let Some(number) = world.node_of(pod) else { return false };
    let last = world.record.cluster.cluster_events.iter().rev().find_map(|cluster_event| {
        let ClusterEvent::Agent { at_ns: then_ns, node, up } = cluster_event else { return None };
        (*node == number && *then_ns <= at_ns).then_some(*up)
    });
    last == Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    /// Stores a pod on a node, which may be terminating and may have a finalizer.
    fn put(history: &mut ClusterHistoryBuilder, node: &str, deletion: bool, finalizer: bool) {
        let deletion = if deletion {
            r#","deletionTimestamp":"2023-11-14T22:13:25Z","deletionGracePeriodSeconds":10"#
        } else {
            ""
        };
        let finalizer = if finalizer { r#","finalizers":["a/b"]"# } else { "" };
        let json = format!(
            r#"{{"metadata":{{"name":"a","uid":"ua"{deletion}{finalizer}}},"spec":{{"nodeName":"{node}","containers":[]}}}}"#
        );
        history.put("core/pods/default/a", &json);
    }

    /// A pod that is deleted after `deleted_s` seconds. The quiet phase starts at 100 s.
    fn history(deleted_s: u64, finalizer: bool) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.put("core/nodes/n1", "{}").agent(0, true);
        put(&mut history, "n1", false, finalizer);
        history.at(deleted_s);
        put(&mut history, "n1", true, finalizer);
        history
    }

    #[test]
    fn timely_removal_passes() {
        history(50, false).at(169).delete("core/pods/default/a").passes(check, Guarantee::C36, 1);
        history(150, false).at(219).delete("core/pods/default/a").passes(check, Guarantee::C36, 1);
    }

    #[test]
    fn early_removals_finalizers_and_dead_nodes_are_not_judged() {
        history(50, false).at(99).delete("core/pods/default/a").passes(check, Guarantee::C36, 0);
        history(50, true).passes(check, Guarantee::C36, 0);
        history(50, false).at(99).agent(0, false).passes(check, Guarantee::C36, 0);
        // The time limit is not reached yet.
        history(590, false).passes(check, Guarantee::C36, 0);
    }

    #[test]
    fn a_pod_is_flagged_once_its_grace_period_its_finalizer_and_the_collector_are_no_longer_pending() {
        history(50, false)
            .flags(check, "(ua) on node \"n1\" is still being deleted, although nothing was pending from 110 s");
        let mut released = history(50, true);
        put(released.at(300), "n1", true, false);
        released.flags(check, "from 310 s on");
        history(50, false).at(60).delete("core/nodes/n1").flags(check, "from 170 s on");
    }

    #[test]
    fn a_pod_that_is_bound_to_a_missing_node_is_collected() {
        let mut history = ClusterHistoryBuilder::new();
        put(&mut history, "n1", false, false);
        history.flags(check, "stays bound to a node that does not exist");
        history.put("core/nodes/n1", "{}").passes(check, Guarantee::C36, 0);
        history.at(550).delete("core/nodes/n1").passes(check, Guarantee::C36, 0);
    }
}
