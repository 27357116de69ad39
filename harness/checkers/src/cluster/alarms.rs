//! C119 and C120: the servers name each lasting fault that matters, and nothing else.

use super::facts::{SECOND_NS, node_name};
use super::failover::c111_no_needless_failover::is_excluded;
use super::{World, availability, exclusions};
use crate::findings::Findings;
use faults::aim::Host;
use faults::{Ns, Work};
use record::Assumption::{ContainerHealth, NoPause, NodeData, NodeSpeed, Power, Processes, Speed, Webhooks};
use record::{ALARM_NS, Guarantee, Injection, Observation, Verdict};

/// Judges a fault that never ends, and beside which only nodes are lost, as in a matrix case. Each second in
/// which an alarm is due counts as a test.
pub(crate) fn name_faults(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C119);
    let record = world.record;
    let injections: Vec<&Injection> = record.injections.iter().filter(|it| !record.breaks(it, &[NodeData])).collect();
    let injection = match injections[..] {
        [injection] if injection.until_ns >= record.ended_ns && injection.clients.is_empty() => injection,
        _ => return findings.verdict(),
    };
    // With no server to ask, `status` fails by itself.
    let stops = record.breaks(injection, &[Processes, Power, NoPause]);
    let keeps_exiting = |server| {
        let mut recent = record.observations.iter().rev().take_while(|it| it.at_ns() + ALARM_NS > record.ended_ns);
        recent.any(|it| matches!(it, Observation::Process { member, up: false, .. } if *member == server))
    };
    let has_no_server =
        (0..record.config.members).all(|it| injection.members.contains(&it) && (stops || keeps_exiting(it)));
    let is_unnoticed =
        [ContainerHealth, NodeSpeed].iter().any(|it| record.breaks(injection, &Guarantee::C119.assumed(*it)));
    if has_no_server || is_unnoticed {
        return findings.verdict();
    }
    // Servers learn of a faulty node from its heartbeats.
    let awaits_nodes = !world.cluster.fast_failover && !faulty_nodes(world, injection).is_empty();
    let detection_ns = if awaits_nodes { world.detection_ns() } else { 0 };
    let mut periods = Vec::new();
    if uses_up_tolerance(world, injection) {
        periods.push((injection.from_ns, record.ended_ns, "no further server may fail".to_owned(), true));
    }
    for probe in availability::measure(world) {
        let what = format!("{} failed", probe.probe.name());
        periods.extend(
            probe.outages.iter().map(|it| (it.from_ns.max(injection.from_ns), it.until_ns, what.clone(), false)),
        );
    }
    let slows_majority = 2 * injection.members.len() > record.config.members as usize;
    let delay_ns = if slows_majority { crate::slowness::delay_ns(record, injection) } else { 0 };
    for (from_ns, until_ns, what, needs_witness) in periods {
        let mut due = seconds(from_ns + detection_ns + faults::stretched(ALARM_NS, delay_ns), until_ns);
        findings.tested(due.clone().count() as u64);
        let is_named = |at_ns: &Ns| is_named(world, injection, *at_ns, needs_witness);
        if let Some(at_ns) = due.find(|at_ns| !is_named(at_ns)) {
            findings.violated(at_ns, format!("{what} since {} s, but no alarm names the fault", from_ns / SECOND_NS));
        } else if let Some(named_ns) = seconds(from_ns, until_ns).find(is_named) {
            findings.took((named_ns - from_ns).saturating_sub(detection_ns).min(ALARM_NS));
        }
    }
    findings.verdict()
}

/// Each second without a recent grave fault counts as a test.
pub(crate) fn are_founded(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C120);
    let calm: Vec<Ns> =
        seconds(0, world.record.ended_ns).filter(|at_ns| !is_excluded(world, *at_ns, &|_| true)).collect();
    findings.tested(calm.len() as u64);
    for member in 0..world.record.config.members {
        if let Some((at_ns, problem)) =
            calm.iter().find_map(|at_ns| Some((*at_ns, problems(world, member, *at_ns).first()?)))
        {
            findings.violated(at_ns, format!("without a grave fault, s{} reports: {problem}", member + 1));
        }
    }
    findings.verdict()
}

fn seconds(from_ns: Ns, until_ns: Ns) -> impl Iterator<Item = Ns> + Clone {
    (from_ns..until_ns).step_by(SECOND_NS as usize)
}

fn problems<'a>(world: &World<'a>, member: u32, at_ns: Ns) -> &'a [String] {
    world
        .record
        .cluster
        .alarms
        .iter()
        .rfind(|it| it.member == member && it.at_ns <= at_ns)
        .map_or(&[], |it| &it.problems)
}

/// Returns whether a fault takes one of three servers, or a link between two. One that only slows them leaves them
/// able to form a majority, and is judged by the probes.
fn uses_up_tolerance(world: &World<'_>, injection: &Injection) -> bool {
    let only_slows = world.record.breaks(injection, &[Speed]);
    let harm = exclusions::harm(world.record, injection);
    // The target of a bridge or a ring keeps its own links, so no alarm can name it.
    let cuts = harm.severed.iter().any(|link| match link {
        (Host::Member(from), Host::Member(to)) => injection.members.iter().any(|it| it == from || it == to),
        _ => false,
    });
    let disables = harm.impaired.is_some_and(|work| work <= Work::Watching);
    world.record.config.members == 3 && injection.members.len() == 1 && (cuts || disables) && !only_slows
}

/// Returns the names of the nodes that a fault has hit, or has cut off from the servers.
fn faulty_nodes(world: &World<'_>, injection: &Injection) -> Vec<String> {
    let is_faulty = |node: &u32| injection.nodes.contains(node) || world.exclusions.stays_cut_off(*node);
    (0..world.cluster.nodes).filter(is_faulty).map(node_name).collect()
}

/// A faulty server names itself by any problem but that of a lost node. With `needs_witness` that is not enough,
/// because nobody may be able to ask it.
fn is_named(world: &World<'_>, injection: &Injection, at_ns: Ns, needs_witness: bool) -> bool {
    let mut culprits: Vec<String> = injection.members.iter().map(|member| format!("s{}", member + 1)).collect();
    let nodes = faulty_nodes(world, injection);
    culprits.extend(nodes.clone());
    let is_webhook = world.record.breaks(injection, &[Webhooks]);
    let names = |member, problem: &String| {
        let mut words = problem.split(": ").take(1).flat_map(|action| action.split([' ', ',']));
        match (is_webhook, injection.members.contains(&member)) {
            (true, _) => words.any(|word| word == "webhook"),
            (false, true) => !needs_witness && (!nodes.is_empty() || words.all(|word| word != "node")),
            (false, false) => words.any(|word| culprits.iter().any(|culprit| culprit == word)),
        }
    };
    (0..world.record.config.members).any(|member| problems(world, member, at_ns).iter().any(|it| names(member, it)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::history_builder::seconds;
    use faults::{CallEffect, FailingCall, FaultAction, Kind, Target};
    use record::{Alarm, Probe, ProbeAttempt};

    /// Returns the numbers of violations of both guarantees, if s1 is down from 100 s and one server raises an alarm.
    fn violations(until_s: u64, member: u32, at_s: u64, problem: &str) -> [usize; 2] {
        let mut history = ClusterHistoryBuilder::new();
        history.record.ended_ns = seconds(300);
        history.inject(Kind::Kill, 100, until_s).members = vec![0];
        history.record.cluster.alarms.push(Alarm { at_ns: seconds(at_s), member, problems: vec![problem.into()] });
        [name_faults, are_founded].map(|check| history.read(check).violations.len())
    }

    fn no_pod() -> ProbeAttempt {
        let result = Err("no pod".to_owned());
        ProbeAttempt { probe: Probe::Pod, client: 0, from_ns: seconds(100), until_ns: seconds(590), result }
    }

    #[test]
    fn lost_nodes_must_be_named_once_they_can_be_detected() {
        let late = [(false, 175), (false, 185), (true, 135)].map(|(is_fast, at_s)| {
            let mut history = ClusterHistoryBuilder::new();
            history.record.config.cluster.as_mut().unwrap().fast_failover = is_fast;
            history.inject(Kind::NodePowerLoss, 100, 600).nodes = vec![0, 1, 2];
            let cluster = &mut history.record.cluster;
            cluster.probes.push(no_pod());
            cluster.alarms.push(Alarm {
                at_ns: seconds(at_s),
                member: 0,
                problems: vec!["cannot use the node n1: x".into()],
            });
            history.read(name_faults).violations.len()
        });
        assert_eq!(late, [0, 1, 1]);
    }

    #[test]
    fn a_node_whose_calls_hang_must_be_named_and_a_slow_one_need_not() {
        let unnamed = [CallEffect::Hang, CallEffect::Slow(SECOND_NS)].map(|effect| {
            let mut history = ClusterHistoryBuilder::new();
            let what = FaultAction::Call { target: Target::Node(0), call: FailingCall::of_syncs(effect) };
            history.injects(Kind::Call, what, 100, 600).nodes = vec![0];
            history.record.cluster.probes.push(no_pod());
            history.read(name_faults).violations.len()
        });
        assert_eq!(unnamed, [1, 0]);
    }

    #[test]
    fn another_server_names_the_fault_in_time_and_only_while_it_lasts() {
        assert_eq!(violations(300, 1, 125, "cannot hear s1: x"), [0, 0]);
        assert_eq!(violations(300, 1, 135, "cannot hear s1: x"), [1, 0]);
        assert_eq!(violations(300, 1, 125, "cannot hear s3: s1"), [1, 0]);
        assert_eq!(violations(300, 0, 125, "cannot serve: x"), [1, 0]);
        assert_eq!(violations(300, 1, 50, "cannot hear s1: x"), [0, 1]);
        assert_eq!(violations(140, 1, 125, "cannot hear s1: x"), [0, 1]);
    }
}
