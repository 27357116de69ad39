//! C11b: the intervals in which processes consider themselves leader never overlap, if clock rates are within 10 % and
//! the first leader's server can reach the store's leader. A process that lost its leadership starts no writes.

use crate::cluster::World;
use crate::cluster::facts::{CONTROLLERS, SCHEDULER, SECOND_NS};
use crate::findings::Findings;
use faults::Ns;
use record::Assumption::{ElectionTimers, Heartbeats};
use record::bounds::RECONNECTION_NS;
use record::{ClusterEvent, Guarantee, Injection, Observation, Verdict};
use std::collections::BTreeMap;

/// Controller name of the scheduler's writes.
const SCHEDULER_CONTROLLER: &str = "scheduler";

/// Time in which tasks of a former leader may take a last step before they stop. The step has no effect, because a
/// process sends requests only while it considers itself leader. On a busy machine, `Record::slack_ns` is added.
const LAST_STEP_NS: Ns = 10_000_000;

/// Maximum time for which a process considers itself leader after its last renewal: 10 s on a clock that is 10 % slow.
const MAX_LEADERSHIP_NS: Ns = 11_200_000_000;

/// Time after which a past fault no longer affects leadership. An election takes a quarter of this time.
const FAULT_RECOVERY_NS: Ns = 60 * SECOND_NS;

/// Checks for each Lease that each leadership starts after all others have ended, and that a member only starts writes
/// of a controller while it considers itself leader of the controller's group.
///
/// An overlap is allowed if, up to a minute before it, one of the members had a clock that ran too fast or too slow,
/// froze or jumped, or if its process was paused or its election hung. A paused process does not act as leader, and the
/// writes that it sent before are rejected by then, which C11 checks. If an election hangs, the leadership still
/// expires and nothing more is sent, but the process cannot report that.
///
/// The Leases of the controllers and the scheduler are fenced, so another process may also take them early from an
/// unresponsive server, or from one that has just restarted. The old holder's leadership must still expire locally.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C11B);
    for (lease, leaderships) in leaderships(world) {
        // Of the leaderships seen so far, the one that ends last.
        let mut longest: Option<&Leadership> = None;
        for belief in &leaderships {
            if let Some(before) = longest {
                let overlap_ns = before.until_ns.saturating_sub(belief.from_ns);
                let is_taken_over = [CONTROLLERS, SCHEDULER].contains(&lease)
                    && overlap_ns <= MAX_LEADERSHIP_NS
                    && (was_disconnected(world, before.member, belief)
                        || has_just_restarted(world, before.member, belief.from_ns));
                let excluded = is_taken_over
                    || [before.member, belief.member].iter().any(|member| {
                        has_timing_fault(
                            world,
                            *member,
                            belief.from_ns.saturating_sub(FAULT_RECOVERY_NS),
                            belief.from_ns,
                        )
                    });
                findings.tested(u64::from(!excluded || overlap_ns == 0));
                if overlap_ns > 0 && !excluded {
                    let text = format!(
                        "member {} became leader of {lease} in epoch {}, while member {} led it in epoch {} for \
                         another {} ms",
                        belief.member,
                        belief.epoch,
                        before.member,
                        before.epoch,
                        overlap_ns / 1_000_000
                    );
                    findings.violated(belief.from_ns, text);
                }
            }
            if longest.is_none_or(|longest| longest.until_ns <= belief.until_ns) {
                longest = Some(belief);
            }
        }
    }
    effects(world, &mut findings);
    findings.verdict()
}

/// Checks that only leaders start writes. Leadership and writes are observed exactly and in order, so clocks do not
/// matter here.
fn effects(world: &World<'_>, findings: &mut Findings) {
    // End of each member's leadership, by Lease.
    let mut leads: BTreeMap<(u32, &str), Ns> = BTreeMap::new();
    let last_step_ns = LAST_STEP_NS + world.record.slack_ns;
    for cluster_event in &world.record.cluster.cluster_events {
        match cluster_event {
            ClusterEvent::Elected { at_ns, member, lease, leads: begins, .. } => {
                leads.insert((*member, lease), if *begins { Ns::MAX } else { at_ns + last_step_ns });
            }
            ClusterEvent::Effect { at_ns, member, controller, key } => {
                let lease = match controller.as_str() {
                    SCHEDULER_CONTROLLER => SCHEDULER,
                    name if name.starts_with("cloud-") => "kube-system/seaworthy-cloud-controllers",
                    _ => CONTROLLERS,
                };
                findings.tested(1);
                if leads.get(&(*member, lease)).is_none_or(|until_ns| until_ns < at_ns) {
                    let text =
                        format!("member {member} started a write of {controller} for {key} without leading {lease}");
                    findings.violated(*at_ns, text);
                }
            }
            ClusterEvent::Started(_)
            | ClusterEvent::Signalled { .. }
            | ClusterEvent::Exited { .. }
            | ClusterEvent::NodeDown { .. }
            | ClusterEvent::Agent { .. }
            | ClusterEvent::InvalidWrite { .. }
            | ClusterEvent::Compacts { .. } => {}
        }
    }
}

/// An interval in which a process considered itself leader.
struct Leadership {
    member: u32,
    epoch: i64,
    from_ns: Ns,
    until_ns: Ns,
}

/// Returns all leaderships by Lease, in order of their start.
fn leaderships<'a>(world: &World<'a>) -> BTreeMap<&'a str, Vec<Leadership>> {
    let mut leaderships: BTreeMap<&str, Vec<Leadership>> = BTreeMap::new();
    for cluster_event in &world.record.cluster.cluster_events {
        let ClusterEvent::Elected { at_ns, member, lease, epoch, leads } = cluster_event else { continue };
        let of_lease = leaderships.entry(lease).or_default();
        if *leads {
            let (from_ns, until_ns) = (*at_ns, Ns::MAX);
            of_lease.push(Leadership { member: *member, epoch: *epoch, from_ns, until_ns });
        } else {
            let same = |belief: &&mut Leadership| (belief.member, belief.epoch) == (*member, *epoch);
            if let Some(belief) = of_lease.iter_mut().rev().find(same) {
                belief.until_ns = *at_ns;
            }
        }
    }
    for of_lease in leaderships.values_mut() {
        of_lease.iter_mut().for_each(|belief| belief.until_ns = belief.until_ns.min(world.record.ended_ns));
        of_lease.sort_by_key(|belief| (belief.from_ns, belief.epoch, belief.member));
    }
    leaderships
}

/// Returns whether a fault has disconnected `member` from its successor's server. Only the store's leader takes a Lease
/// early, so that is the connection which counts.
fn was_disconnected(world: &World<'_>, member: u32, successor: &Leadership) -> bool {
    let ends = [member, successor.member];
    let has_an_end = |members: &[u32]| members.iter().any(|it| ends.contains(it));
    world.injections_between(successor.from_ns.saturating_sub(FAULT_RECOVERY_NS), successor.from_ns).any(|injection| {
        (has_an_end(&injection.members) && world.record.breaks(injection, &Guarantee::C11B.assumed(Heartbeats)))
            || injection.severed.iter().any(|(from, to)| ends.contains(from) && ends.contains(to))
    })
}

/// Returns whether a member came back so recently that the others may still consider it down. They cannot tell whether
/// its former or its new process holds the Lease.
fn has_just_restarted(world: &World<'_>, member: u32, now_ns: Ns) -> bool {
    let mut changes = world.record.observations.iter().rev().filter_map(|observation| match *observation {
        Observation::Process { at_ns, member: of, up } if of == member && at_ns <= now_ns => Some((at_ns, up)),
        _ => None,
    });
    let has_started = changes.next().is_some_and(|(at_ns, up)| up && now_ns - at_ns <= RECONNECTION_NS);
    has_started && changes.next().is_some()
}

/// Returns whether a fault kept a member from noticing its loss of leadership in this interval.
fn has_timing_fault(world: &World<'_>, member: u32, from_ns: Ns, until_ns: Ns) -> bool {
    let misleads = |injection: &Injection| world.record.breaks(injection, &Guarantee::C11B.assumed(ElectionTimers));
    world
        .injections_between(from_ns, until_ns)
        .any(|injection| injection.members.contains(&member) && misleads(injection))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use faults::{Component, Fault, FaultAction, Kind, Target, Trigger};

    const LEASE: &str = "kube-system/kube-scheduler";

    fn history() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.at(10).elected(0, LEASE, 0, true).elected(1, "kube-system/kube-controller-manager", 0, true);
        history.at(20).elected(0, LEASE, 0, false).elected(1, LEASE, 1, true);
        history.at(30).elected(1, LEASE, 1, false).at(40).elected(0, LEASE, 2, true);
        history
    }

    /// Member 2 considers itself leader while member 0 still does.
    fn overlap() -> ClusterHistoryBuilder {
        let mut history = history();
        history.at(50).elected(2, LEASE, 3, true).at(52).elected(0, LEASE, 2, false);
        history
    }

    #[test]
    fn consecutive_leaders_pass() {
        history().passes(check, Guarantee::C11B, 2);
    }

    #[test]
    fn concurrent_leaders_are_flagged() {
        overlap().flags(
            check,
            "member 2 became leader of kube-system/kube-scheduler in epoch 3, while member 0 led it in epoch 2 for \
             another 2000 ms",
        );
    }

    #[test]
    fn leadership_that_spans_several_others_is_flagged() {
        let mut history = history();
        history.at(50).elected(2, LEASE, 3, true).at(51).elected(2, LEASE, 3, false).at(55).elected(1, LEASE, 4, true);
        history.flags(check, "member 1 became leader of kube-system/kube-scheduler in epoch 4, while member 0");
    }

    fn effect(history: &mut ClusterHistoryBuilder, member: u32, controller: &str) {
        let at_ns = crate::history_builder::seconds(history.now_s);
        history.saw(ClusterEvent::Effect {
            at_ns,
            member,
            controller: controller.to_owned(),
            key: "default/a".to_owned(),
        });
    }

    #[test]
    fn writes_by_the_groups_leader_pass() {
        let mut history = history();
        effect(&mut history, 0, "scheduler");
        effect(&mut history, 1, "replicaset-controller");
        history.passes(check, Guarantee::C11B, 4);
        // The last step of a former leader.
        history.elected(0, LEASE, 2, false);
        effect(&mut history, 0, "scheduler");
        history.passes(check, Guarantee::C11B, 5);
    }

    #[test]
    fn writes_by_non_leaders_are_flagged() {
        for (member, controller, lease) in [
            // Ten seconds after its leadership ended.
            (1, "scheduler", "kube-system/kube-scheduler"),
            (0, "replicaset-controller", "kube-system/kube-controller-manager"),
            (2, "replicaset-controller", "kube-system/kube-controller-manager"),
        ] {
            let mut history = history();
            effect(&mut history, member, controller);
            let text = format!("member {member} started a write of {controller} for default/a without leading {lease}");
            history.flags(check, &text);
        }
    }

    #[test]
    fn on_a_busy_machine_the_last_step_may_be_later() {
        let mut history = history();
        history.elected(0, LEASE, 2, false).at(41);
        effect(&mut history, 0, "scheduler");
        history.record.slack_ns = SECOND_NS;
        history.passes(check, Guarantee::C11B, 3);
        history.record.slack_ns = SECOND_NS / 2;
        history.flags(check, "member 0 started a write of scheduler");
    }

    #[test]
    fn paused_or_frozen_members_are_not_judged() {
        for kind in [Kind::Pause, Kind::ClockFreeze, Kind::ClockJump] {
            let mut history = overlap();
            history.inject(kind, 45, 52).members = vec![0];
            history.passes(check, Guarantee::C11B, 2);
        }
        let mut other = overlap();
        other.inject(Kind::Pause, 45, 52).members = vec![1];
        other.flags(check, "member 2");
    }

    /// Checks the overlap with a fault of this kind on a member from 45 s until `until_s`.
    fn judge(kind: Kind, member: u32, until_s: u64, what: FaultAction, excluded: bool) {
        let mut history = overlap();
        history.inject(kind, 45, until_s).members = vec![member];
        history.record.schedule.faults = vec![Fault { id: 0, kind, when: Trigger::At(0), for_ns: 0, what }];
        if excluded {
            history.passes(check, Guarantee::C11B, 2);
        } else {
            history.flags(check, "member 2");
        }
    }

    #[test]
    fn hung_election_excuses_an_overlap() {
        for (component, excluded) in [(Component::Election, true), (Component::Informers, false)] {
            let what = FaultAction::Hang { target: Target::Member(0), component };
            judge(Kind::ComponentHang, 0, 52, what, excluded);
        }
    }

    #[test]
    fn a_server_that_is_cut_off_may_lose_its_lease_early() {
        let mut endless = history();
        endless.at(50).elected(2, LEASE, 3, true).at(62).elected(0, LEASE, 2, false);
        endless.inject(Kind::PartitionOne, 45, 70).severed = vec![(0, 2)];
        endless.flags(check, "for another 12000 ms");
        let mut brief = overlap();
        brief.inject(Kind::PartitionOne, 45, 52).severed = vec![(0, 2)];
        brief.passes(check, Guarantee::C11B, 2);
    }

    #[test]
    fn a_server_that_has_just_restarted_may_lose_its_lease_early() {
        let restarted = |member, up_s| {
            let mut history = overlap();
            for (at_s, up) in [(35, false), (up_s, true)] {
                let at_ns = crate::history_builder::seconds(at_s);
                history.record.observations.push(Observation::Process { at_ns, member, up });
            }
            history
        };
        restarted(0, 47).passes(check, Guarantee::C11B, 2);
        restarted(0, 46).flags(check, "member 2 became leader");
        restarted(2, 47).flags(check, "member 2 became leader");
    }

    #[test]
    fn a_fault_that_leaves_the_old_leader_connected_excuses_nothing() {
        let mut history = overlap();
        let injection = history.inject(Kind::PartitionOne, 45, 52);
        injection.members = vec![1];
        injection.severed = vec![(0, 1), (1, 0), (1, 2), (2, 1)];
        history.flags(check, "member 2");
        let delay = FaultAction::Delay { target: Target::Member(0), delay_ns: 1, jitter_ns: 0 };
        judge(Kind::LinkDelay, 0, 52, delay, false);
    }

    #[test]
    fn drift_within_bounds_does_not_excuse_an_overlap() {
        for (permille, excluded) in [(1_100, false), (1_101, true), (700, true)] {
            let what = FaultAction::ClockDrift { target: Target::Member(2), permille };
            judge(Kind::ClockDrift, 2, 48, what, excluded);
        }
    }
}
