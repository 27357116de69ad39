//! C51: a node becomes registered and ready if its agent runs, and unready if it does not. The pods of an unreachable
//! node become unready.

use crate::cluster::facts::{DETECTION_NS, NODES, is_ready, node_condition, node_is_ready, node_name, pod_node};
use crate::cluster::{Commit, Node, World};
use crate::findings::Findings;
use faults::Ns;
use record::Assumption::Processes;
use record::{CONVERGE_NS, ClusterEvent, Guarantee, Verdict};

/// Checks the state at the end, and each loss of readiness:
/// - If the agent runs, its node is registered and ready. An agent does not re-register a node that a user removes.
/// - If it does not run, its node is not ready, unless the detection is pending.
/// - No pod on an unreachable node is ready. A new leader has to detect the loss again.
/// - A ready node becomes unready only within [`CONVERGE_NS`] after a fault or a loss of power. Its agent must not
///   report it as unready because of a restart.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C51);
    let timeline = &world.timeline;
    for node in 0..world.cluster.nodes {
        for silence in silences(world, &node_name(node)) {
            ready_pods(world, &node_name(node), silence, &mut findings);
        }
        let history = timeline.history(&format!("{NODES}{}", node_name(node)));
        history.iter().for_each(|commit| loss_of_readiness(world, node, commit, &mut findings));
        for (from_ns, until_ns, up) in agent_periods(world, node) {
            findings.tested(1);
            for (state, since_ns, over_ns) in states(history, from_ns, until_ns) {
                let (of, extra_ns, wrong) = match (up, state) {
                    (true, NodeState::Unready) => (Some(node), 0, "is unready while its agent runs"),
                    (true, NodeState::Missing) => (Some(node), 0, "is not registered while its agent runs"),
                    (false, NodeState::Ready) => (None, DETECTION_NS, "is ready without its agent"),
                    (true, NodeState::Ready | NodeState::Removed)
                    | (false, NodeState::Unready | NodeState::Missing | NodeState::Removed) => continue,
                };
                let says = || format!("{} {wrong}", node_name(node));
                world.judge_difference(of, (since_ns + extra_ns, over_ns), &mut findings, says);
            }
        }
    }
    findings.verdict()
}

fn loss_of_readiness(world: &World<'_>, node: u32, commit: &Commit, findings: &mut Findings) {
    let (Some(old), Some(new)) = commit.nodes() else { return };
    let Some(ready) = node_condition(new, "Ready").filter(|_| node_is_ready(old) && !node_is_ready(new)) else {
        return;
    };
    let (since_ns, at_ns) = (commit.at_ns.saturating_sub(CONVERGE_NS), commit.at_ns);
    let is_restart = |injection| world.record.breaks(injection, &[Processes]);
    let mut injections = world.injections_between(since_ns, at_ns);
    let is_affected = injections.any(|it| !it.members.is_empty() || (it.nodes.contains(&node) && !is_restart(it)));
    let was_silent =
        ready.status == "Unknown" && world.exclusions.longest_calm_ns(Some(node), since_ns, at_ns) < at_ns - since_ns;
    if !is_affected && !was_silent && !world.lost_power(node, since_ns, at_ns) {
        let (name, why) = (node_name(node), ready.message.as_deref().unwrap_or_default());
        findings
            .violated(at_ns, format!("{name} became unready without a fault at revision {}: {why}", commit.revision));
    }
}

/// Returns the periods from each time that a node's readiness became unknown until its next heartbeat or its removal.
fn silences(world: &World<'_>, node: &str) -> Vec<(Ns, Ns)> {
    let is_unknown =
        |node: Option<&Node>| node.and_then(|it| node_condition(it, "Ready")).is_some_and(|it| it.status == "Unknown");
    let history = world.timeline.history(&format!("{NODES}{node}"));
    let renewals = world.timeline.history(&format!("/registry/coordination.k8s.io/leases/kube-node-lease/{node}"));
    let starts = history.iter().filter(|it| !is_unknown(it.nodes().0) && is_unknown(it.nodes().1));
    let silence = |start: &&Commit| {
        let signs = history.iter().filter(|it| !is_unknown(it.nodes().1)).chain(renewals);
        let next_ns = signs.filter(|it| it.revision > start.revision).map(|it| it.at_ns).min();
        (start.at_ns, next_ns.unwrap_or(world.record.ended_ns))
    };
    starts.map(silence).collect()
}

fn ready_pods(world: &World<'_>, node: &str, (from_ns, until_ns): (Ns, Ns), findings: &mut Findings) {
    for life in &world.lives {
        let (before, after) = life.versions.split_at(life.versions.partition_point(|it| it.at_ns <= from_ns));
        if !before.last().is_some_and(|it| pod_node(it.pod) == node && is_ready(it.pod)) {
            continue;
        }
        let unready_ns = after.iter().find(|it| !is_ready(it.pod)).map(|it| it.at_ns).or(life.gone.map(|gone| gone.0));
        let over_ns = unready_ns.map_or(until_ns, |at_ns| at_ns.min(until_ns));
        // While all nodes are down together, their pods stay ready.
        let period = (from_ns + DETECTION_NS, over_ns);
        let calm_ns = |other: &u32| world.exclusions.longest_calm_ns(Some(*other), period.0, period.1);
        let says = || format!("{} is ready while {node} is silent", life.key);
        world.judge_difference((0..world.cluster.nodes).max_by_key(calm_ns), period, findings, says);
    }
}

/// Returns the periods between an agent's starts and exits, and whether it ran in each.
fn agent_periods(world: &World<'_>, of: u32) -> Vec<(Ns, Ns, bool)> {
    let turns = world.record.cluster.cluster_events.iter().filter_map(|cluster_event| match cluster_event {
        ClusterEvent::Agent { at_ns, node, up } if *node == of => Some((*at_ns, *up)),
        _ => None,
    });
    let turns: Vec<(Ns, bool)> = turns.collect();
    let ends = turns.iter().skip(1).map(|(at_ns, _)| *at_ns).chain([world.record.ended_ns]);
    turns.iter().zip(ends).map(|((from_ns, up), until_ns)| (*from_ns, until_ns, *up)).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeState {
    Ready,
    Unready,
    /// The node has not existed since the agent's last start or exit.
    Missing,
    /// The node was removed since the agent's last start or exit.
    Removed,
}

/// Returns the node's states in an interval, each with its start and end.
fn states(history: &[&Commit], from_ns: Ns, until_ns: Ns) -> Vec<(NodeState, Ns, Ns)> {
    let of = |commit: &Commit, gone| match commit.nodes().1 {
        Some(node) if node_is_ready(node) => NodeState::Ready,
        Some(_) => NodeState::Unready,
        None => gone,
    };
    let first = history.partition_point(|commit| commit.at_ns <= from_ns);
    let before = history[..first].last().map_or(NodeState::Missing, |commit| of(commit, NodeState::Missing));
    let mut states = vec![(before, from_ns, until_ns)];
    for commit in history[first..].iter().take_while(|commit| commit.at_ns < until_ns) {
        let state = of(commit, NodeState::Removed);
        if let Some(last) = states.last_mut().filter(|last| last.0 != state) {
            last.2 = commit.at_ns;
            states.push((state, commit.at_ns, until_ns));
        }
    }
    states
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use faults::Kind;
    use serde_json::json;

    const NODE: &str = "core/nodes/n1";

    fn node(ready: bool) -> String {
        let ready = if ready { "True" } else { "Unknown" };
        format!(
            r#"{{"metadata":{{"name":"n1","uid":"uid-n"}},"status":{{"conditions":[{{"type":"Ready","status":"{ready}"}}]}}}}"#
        )
    }

    /// A node whose agent starts at 10 s and registers it at 20 s.
    fn history() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.at(10).agent(0, true).at(20).put(NODE, &node(true));
        history
    }

    #[test]
    fn a_node_that_follows_its_agent_passes() {
        let mut history = history();
        history.at(200).agent(0, false).at(245).put(NODE, &node(false)).at(400).agent(0, true).at(405);
        history.put(NODE, &node(true)).passes(check, Guarantee::C51, 3);
    }

    #[test]
    fn a_node_that_does_not_follow_its_agent_is_flagged() {
        history().at(200).put(NODE, &node(false)).flags(check, "n1 is unready while its agent runs");
        history()
            .at(200)
            .agent(0, false)
            .flags(check, "n1 is ready without its agent, although nothing was pending from 250 s on");
    }

    #[test]
    fn a_node_that_a_user_removes_is_expected_when_its_agent_starts_again() {
        let mut history = history();
        history.at(100).delete(NODE).passes(check, Guarantee::C51, 1);
        history.at(300).agent(0, false).at(301).agent(0, true);
        history.flags(check, "n1 is not registered while its agent runs");
    }

    #[test]
    fn pod_of_an_unreachable_node_must_become_unready() {
        let pod = |ready: &str| {
            json!({
                "spec": {"nodeName": "n1"},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            })
        };
        let mut history = history();
        history.object("core/pods", "p", None, pod("True")).at(200).agent(0, false).at(245).put(NODE, &node(false));
        history.flags(check, "is ready while n1 is silent");
        history.at(250).object("core/pods", "p", None, pod("False")).passes(check, Guarantee::C51, 2);
    }

    #[test]
    fn only_a_fault_other_than_a_restart_makes_an_agent_report_its_node_unready() {
        let after = |kind| {
            let mut history = history();
            history.inject(kind, 190, 199).nodes = vec![0];
            history.at(200).put(NODE, &node(false).replace("Unknown", "False")).put(NODE, &node(true));
            history
        };
        after(Kind::NodeDisk).passes(check, Guarantee::C51, 1);
        after(Kind::NodeKill).flags(check, "n1 became unready without a fault");
    }
}
