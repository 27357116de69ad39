//! C26: a volume is attached to one node at a time, and stays mounted and attached while containers use it.

use crate::cluster::World;
use crate::cluster::facts::{NODES, SECOND_NS, node_is_ready, node_name, taints};
use crate::cluster::runs::Runs;
use crate::findings::Findings;
use faults::Ns;
use record::bounds::{FORCED_AFTER_NS, FORCED_DETACH_KNOB};
use record::{Guarantee, Verdict, VolumeChange, VolumeEvent};
use std::collections::{BTreeMap, BTreeSet};

/// Replaces `FORCED_AFTER_NS` if the seed has set the tunable `unmount timeout` to its extreme value.
const FORCED_EARLY_NS: Ns = 10 * SECOND_NS;

/// Returns the earliest time for a forced detach: half of its timeout, which allows for fast clocks.
pub(crate) fn forced_after_ns(world: &World<'_>) -> Ns {
    if world.record.knobs.iter().any(|knob| knob == FORCED_DETACH_KNOB) { FORCED_EARLY_NS } else { FORCED_AFTER_NS }
}

/// Checks the events of the storage system, whose volumes are all ReadWriteOnce, against the containers that actually
/// ran.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C26);
    let events = &world.record.cluster.volumes;
    if events.is_empty() {
        return findings.verdict();
    }
    let mut attached: BTreeSet<(&str, u32)> = BTreeSet::new();
    let mut staged: BTreeSet<(&str, u32)> = BTreeSet::new();
    let mut writers: BTreeMap<(&str, u32), BTreeSet<&str>> = BTreeMap::new();
    for event in events {
        let (volume, at_ns, node) = (event.volume.as_str(), event.at_ns, node_name(event.node));
        let problem = match &event.change {
            VolumeChange::Attached => {
                let other = attached.iter().find(|(other, _)| *other == volume).map(|(_, node)| node_name(*node));
                attached.insert((volume, event.node));
                other.map(|other| format!("was attached to {node} while it was attached to {other}"))
            }
            VolumeChange::Detached => {
                attached.remove(&(volume, event.node));
                let pods = writers.remove(&(volume, event.node)).unwrap_or_default();
                let user = pods.into_iter().find(|pod| is_running(&world.runs, pod, at_ns));
                let used = user.map(|pod| format!("a container of the pod {pod} ran"));
                let used = used.or_else(|| staged.contains(&(volume, event.node)).then(|| "it was mounted".to_owned()));
                let used = used.filter(|_| !may_force(world, event));
                used.map(|used| format!("was detached from {node} while {used}"))
            }
            VolumeChange::Staged => {
                staged.insert((volume, event.node));
                continue;
            }
            VolumeChange::Unstaged => {
                staged.remove(&(volume, event.node));
                continue;
            }
            VolumeChange::Unmounted { pod_uid } => is_running(&world.runs, pod_uid, at_ns)
                .then(|| format!("was unmounted on {node} while a container of the pod {pod_uid} ran")),
            VolumeChange::Written { pod_uid, .. } => {
                writers.entry((volume, event.node)).or_default().insert(pod_uid);
                continue;
            }
        };
        findings.tested(1);
        if let Some(problem) = problem {
            findings.violated(at_ns, format!("{volume} {problem}"));
        }
    }
    findings.verdict()
}

fn is_running(runs: &Runs<'_>, pod_uid: &str, at_ns: Ns) -> bool {
    let mut own = runs.iter().filter(|((uid, _), _)| *uid == pod_uid).flat_map(|(_, runs)| runs);
    own.any(|run| run.from_ns <= at_ns && at_ns < run.until_ns)
}

/// Returns whether the node was ever declared out of service, or was unavailable or unready late enough for the
/// force-detach timeout to have expired.
fn may_force(world: &World<'_>, event: &VolumeEvent) -> bool {
    let history = world.timeline.history(&format!("{NODES}{}", node_name(event.node)));
    let mut before = history.iter().filter(|commit| commit.at_ns <= event.at_ns + world.sample_ns());
    let after_ns = forced_after_ns(world);
    before.any(|commit| match commit.nodes().1 {
        Some(node) if taints(node).iter().any(|taint| taint.key == "node.kubernetes.io/out-of-service") => true,
        node => event.at_ns >= after_ns && node.is_none_or(|node| !node_is_ready(node)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use VolumeChange::{Attached, Detached, Staged, Unmounted, Unstaged, Written};

    /// Returns a history in which the pod `a` has been using the volume on the first node for 10 s.
    fn used() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.volume(0, Attached).starts(0, "a", "main", "1");
        history.volume(0, Written { pod_uid: "a".into(), found: 0, wrote: 1 }).at(10);
        history
    }

    #[test]
    fn a_volume_moves_after_its_containers_have_ended() {
        let mut history = used();
        history.exits(0, "a", "main", "1", 0).at(11).volume(0, Unmounted { pod_uid: "a".into() });
        history.volume(0, Detached).volume(1, Attached).passes(check, Guarantee::C26, 4);
    }

    #[test]
    fn a_volume_that_is_shared_or_taken_away_is_flagged() {
        used().volume(1, Attached).flags(check, "was attached to n2 while it was attached to n1");
        used().volume(0, Unmounted { pod_uid: "a".into() }).flags(check, "was unmounted on n1 while");
        used().volume(0, Detached).flags(check, "was detached from n1 while");
    }

    #[test]
    fn a_volume_is_detached_only_after_its_file_system_is_unmounted() {
        let mut history = ClusterHistoryBuilder::new();
        history.volume(0, Attached).volume(0, Staged).volume(0, Unstaged).volume(0, Detached);
        history.passes(check, Guarantee::C26, 2);
        history.volume(0, Attached).volume(0, Staged).volume(0, Detached).flags(check, "while it was mounted");
    }

    #[test]
    fn a_lost_node_loses_its_volume_only_after_minutes() {
        let lost = r#"{"metadata":{"name":"n1"}}"#;
        used().put("core/nodes/n1", lost).at(60).volume(0, Detached).flags(check, "was detached from n1");
        used().put("core/nodes/n1", lost).at(400).volume(0, Detached).passes(check, Guarantee::C26, 2);
    }
}
