//! C112 to C115, and C129: no probe fails for longer than its bound, outside [excluded time](super::exclusions).

use super::World;
use super::exclusions::{Able, Period, gaps};
use super::facts::{NODES, PodLife, SECOND_NS, is_active, is_ready, node_is_ready, node_name};
use super::runs::instances;
use crate::findings::Findings;
use faults::aim::Host;
use faults::{Ns, Work};
use record::Assumption::Sandboxes;
use record::{Availability, CONVERGE_NS, Guarantee, Probe, ProbeAttempt, ProbeOutage, Record, Verdict};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn writes(world: &World<'_>) -> Verdict {
    check(world, Probe::Write)
}

pub(crate) fn watches(world: &World<'_>) -> Verdict {
    check(world, Probe::Watch)
}

pub(crate) fn pods(world: &World<'_>) -> Verdict {
    check(world, Probe::Pod)
}

pub(crate) fn calls(world: &World<'_>) -> Verdict {
    check(world, Probe::Call)
}

pub(crate) fn bystander(world: &World<'_>) -> Verdict {
    check(world, Probe::Bystander)
}

/// Checks each outage. An attempt counts as a test if an outage from then on could have exceeded the bound.
fn check(world: &World<'_>, probe: Probe) -> Verdict {
    let mut findings = Findings::of(probe.guarantee());
    let bound_ns = probe.guarantee().guaranteed().bound_ns.expect("a probe has a bound") + world.record.slack_ns;
    let expected = expected(world, probe);
    let shown_ns = |ns: Ns| ns.saturating_sub(world.record.origin_ns());
    let could_fail =
        |it: &&ProbeAttempt| world.exclusions.longest_counted_ns(&expected, (it.from_ns, Ns::MAX)) > bound_ns;
    findings.tested(attempts(world, probe).filter(could_fail).count() as u64);
    for (outage, error) in outages(world, probe, &expected) {
        findings.took(outage.judged_ns);
        if outage.judged_ns > bound_ns {
            let [from_s, until_s, judged_s] =
                [shown_ns(outage.from_ns), shown_ns(outage.until_ns), outage.judged_ns].map(|ns| ns / SECOND_NS);
            let until = if outage.is_open { "the end".to_owned() } else { format!("{until_s} s") };
            let text =
                format!("{} failed from {from_s} s to {until}, {judged_s} s of which count: {error}", probe.name());
            findings.violated(outage.from_ns + bound_ns, text);
        }
    }
    // A probe that hangs has no failed attempt to show.
    if let Some(last) = attempts(world, probe).last().filter(|_| !has_succeeded_since_faults(world.record, probe))
        && world.exclusions.longest_counted_ns(&expected, (last.until_ns.max(last_fault_ns(world.record)), Ns::MAX))
            > bound_ns
    {
        findings
            .violated(world.record.ended_ns, format!("{} never succeeded after the last fault began", probe.name()));
    }
    findings.verdict()
}

/// Returns whether an attempt has succeeded that began after the last fault did.
pub(crate) fn has_succeeded_since_faults(record: &Record, probe: Probe) -> bool {
    let since_ns = last_fault_ns(record);
    record.cluster.probes.iter().rev().any(|it| it.probe == probe && it.from_ns >= since_ns && it.result.is_ok())
}

fn last_fault_ns(record: &Record) -> Ns {
    record.injections.iter().map(|injection| injection.from_ns).max().unwrap_or(0)
}

/// Returns the outages and the excluded time of each probe that ran.
pub(crate) fn measure(world: &World<'_>) -> Vec<Availability> {
    let of_probe = |probe| {
        let expected = expected(world, probe);
        let outages = outages(world, probe, &expected).into_iter().map(|(outage, _)| outage).collect();
        // The start of the cluster is neither probed nor excluded.
        let start = (0, attempts(world, probe).next()?.until_ns);
        Some(Availability {
            probe,
            outages,
            excluded: gaps(expected.iter().map(|it| it.period).chain([start]), world.record.ended_ns),
        })
    };
    Probe::ALL.into_iter().filter_map(of_probe).collect()
}

fn attempts<'a>(world: &World<'a>, probe: Probe) -> impl Iterator<Item = &'a ProbeAttempt> + use<'a> {
    world.record.cluster.probes.iter().filter(move |attempt| attempt.probe == probe)
}

/// Returns the outages in order of their start, each with its last error.
fn outages<'a>(world: &World<'a>, probe: Probe, expected: &[Able]) -> Vec<(ProbeOutage, &'a str)> {
    let mut attempts: Vec<&ProbeAttempt> = attempts(world, probe).collect();
    attempts.sort_by_key(|attempt| (attempt.client, attempt.from_ns));
    let runs = attempts.chunk_by(|one, next| one.client == next.client && one.result.is_err());
    let outage = |run: &[&'a ProbeAttempt]| {
        let error = run.iter().rev().find_map(|attempt| attempt.result.as_ref().err())?;
        let last = run.last()?;
        let from_ns = run.first()?.from_ns;
        let judged_ns = world.exclusions.longest_counted_ns(expected, (from_ns, last.until_ns));
        Some((
            ProbeOutage { from_ns, until_ns: last.until_ns, judged_ns, is_open: last.result.is_err() },
            error.as_str(),
        ))
    };
    let mut outages: Vec<_> = runs.filter_map(outage).collect();
    outages.sort_by_key(|(outage, _)| outage.from_ns);
    outages
}

/// Returns the periods in which a probe has to succeed.
fn expected(world: &World<'_>, probe: Probe) -> Vec<Able> {
    let exclusions = &world.exclusions;
    let nodes = (0..world.cluster.nodes).map(Host::Node);
    let periods: BTreeSet<Able> = match probe {
        Probe::Write => exclusions.able(Work::Writing, &[]).into_iter().collect(),
        Probe::Watch => exclusions.able(Work::Watching, &[]).into_iter().collect(),
        Probe::Pod | Probe::Bystander => {
            let record = world.record;
            let stuck = record.injections.iter().filter(|it| record.breaks(it, &Guarantee::C114.assumed(Sandboxes)));
            let others = gaps(stuck.map(|it| (it.from_ns, it.until_ns)), record.ended_ns);
            let able = nodes.flat_map(|node| exclusions.able(Work::Reconciling, &[node]));
            able.flat_map(|able| others.iter().filter_map(move |it| able.within(*it))).collect()
        }
        Probe::Call => {
            let served = served(world);
            // A Service must come up at all, and get new pods once the faults are over.
            let steady =
                nodes.filter(|_| served.is_empty()).flat_map(|node| exclusions.steady(&[node, Host::Client(0)]));
            let settled = steady.chain([(world.quiet_ns, world.record.ended_ns)]).map(|it| (it.0 + CONVERGE_NS, it.1));
            let settled = settled.filter(|(from_ns, until_ns)| from_ns < until_ns);
            settled.map(|period| Able { period, hosts: Vec::new() }).chain(served.iter().cloned()).collect()
        }
    };
    periods.into_iter().collect()
}

/// Returns the periods from a pod's response to a call for as long as its container runs, the caller can reach it, and
/// it is neither deleted nor [withdrawn].
fn served(world: &World<'_>) -> Vec<Able> {
    let mut responses: BTreeMap<&str, Vec<Ns>> = BTreeMap::new();
    for attempt in attempts(world, Probe::Call) {
        attempt.result.iter().for_each(|uid| responses.entry(uid).or_default().push(attempt.from_ns));
    }
    let mut periods = Vec::new();
    for (life, responses) in world.lives.iter().filter_map(|life| Some((life, responses.get(life.uid)?))) {
        let deleted_ns = life.first(|pod| !is_active(pod)).map_or(life.until_ns(world), |version| version.at_ns);
        let withdrawn = withdrawn(world, life);
        let containers = life.born().pod.spec.iter().flat_map(|spec| &spec.containers);
        for run in containers.flat_map(|container| instances(&world.runs, life.uid, &container.name)) {
            for able in world.exclusions.reachable(0, run.container.node) {
                let times = able.period.0.max(run.from_ns)..able.period.1.min(run.until_ns).min(deleted_ns);
                let Some(first_ns) = responses.iter().find(|at_ns| times.contains(at_ns)) else { continue };
                let serving = gaps(withdrawn.iter().copied().chain([(0, *first_ns)]), times.end);
                periods.extend(serving.into_iter().filter_map(|period| able.within(period)));
            }
        }
    }
    periods
}

/// Returns the periods in which a pod is rightly out of its Services: its Node is deleted, or it became unready while
/// its node was faulty and not ready, and another node was ready.
fn withdrawn(world: &World<'_>, life: &PodLife<'_>) -> Vec<Period> {
    let Some(node) = world.node_of(life.last().pod) else { return Vec::new() };
    let healthy = world.exclusions.at_speed(Work::Reconciling, &[Host::Node(node)]);
    let is_node_ready = |node, at_ns| {
        let stored = world.timeline.at_time(&format!("{NODES}{}", node_name(node)), at_ns);
        stored.and_then(|it| it.node()).is_some_and(node_is_ready)
    };
    let is_right = |at_ns: Ns| {
        !healthy.iter().any(|it| (it.0..it.1).contains(&at_ns))
            && !is_node_ready(node, at_ns)
            && (0..world.cluster.nodes).any(|other| is_node_ready(other, at_ns))
    };
    let changes = life.versions.chunk_by(|one, next| is_ready(one.pod) == is_ready(next.pod)).map(|run| run[0]);
    let ends = changes.clone().skip(1).map(|next| next.at_ns).chain([world.record.ended_ns]);
    let unready = changes.zip(ends).filter(|(change, _)| !is_ready(change.pod) && is_right(change.at_ns));
    let commits = world.timeline.history(&format!("{NODES}{}", node_name(node)));
    let next_ns = commits.iter().skip(1).map(|next| next.at_ns).chain([world.record.ended_ns]);
    let deletions = commits.iter().zip(next_ns).filter(|(commit, _)| commit.nodes().1.is_none());
    let deleted = deletions.map(|(commit, until_ns)| (commit.at_ns, until_ns));
    unready.map(|(change, until_ns)| (change.at_ns, until_ns)).chain(deleted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use faults::{CallEffect, DiskFault, FailingCall, FaultAction, Kind, Target};
    use serde_json::json;
    use std::ops::Range;

    /// Returns a history in which the pod `a` runs on n1, and a probe's first client fails in these seconds.
    fn failing(probe: Probe, seconds: &Range<u64>) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let pod = json!({"spec": {"nodeName": "n1", "containers": [{"name": "main"}]}});
        history.object("core/pods", "a", None, pod).starts(0, "a", "main", "1");
        for (second, client) in (2..600).flat_map(|second| [(second, 0), (second, 1)]) {
            let result = if client == 0 && seconds.contains(&second) { Err("refused".into()) } else { Ok("a".into()) };
            let at_ns = second * SECOND_NS;
            history.record.cluster.probes.push(ProbeAttempt { probe, client, from_ns: at_ns, until_ns: at_ns, result });
        }
        history
    }

    /// Returns which probes may fail from 10 s to 90 s, while these servers and nodes have no power.
    fn excluded(members: &[u32], nodes: &[u32]) -> [bool; 4] {
        [Probe::Write, Probe::Watch, Probe::Pod, Probe::Call].map(|probe| {
            let mut history = failing(probe, &(10..90));
            let injection = history.inject(Kind::PowerLoss, 10, 90);
            injection.members = members.to_vec();
            injection.nodes = nodes.to_vec();
            history.read(|world| check(world, probe)).violations.is_empty()
        })
    }

    #[test]
    fn of_the_calls_of_one_node_only_those_for_sandboxes_excuse_new_pods() {
        let is_excluded = |caller: &str, until_s| {
            let mut history = failing(Probe::Pod, &(10..90));
            let (operation, effect) = ("net.configure".to_owned(), CallEffect::Fail("EPERM".to_owned()));
            let call = FailingCall { operation, caller: caller.to_owned(), effect, once: false };
            history.injects(Kind::Call, FaultAction::Call { target: Target::Node(0), call }, 10, until_s).nodes =
                vec![0];
            history.read(pods).violations.is_empty()
        };
        let cases = [("kubelet-step", 90), ("kubelet-step", 20), ("proxy", 90)];
        assert_eq!(cases.map(|(caller, until_s)| is_excluded(caller, until_s)), [true, false, false]);
    }

    #[test]
    fn a_probe_is_excused_only_if_nobody_could_serve_it() {
        assert_eq!(excluded(&[0], &[1, 2]), [false; 4]);
        assert_eq!(excluded(&[0, 1], &[]), [true, true, true, false]);
        assert_eq!(excluded(&[], &[0, 1, 2]), [false, false, true, true]);
    }

    #[test]
    fn a_pod_may_leave_its_service_only_if_its_node_alone_is_faulty() {
        let is_excluded = |has_fault, other_node_ready: &str| {
            let mut history = failing(Probe::Call, &(10..90));
            let status = |ready| json!({"conditions": [{"type": "Ready", "status": ready}]});
            let pod =
                |ready| json!({"spec": {"nodeName": "n1", "containers": [{"name": "main"}]}, "status": status(ready)});
            history.at(1).object("core/pods", "a", None, pod("True"));
            for (name, ready) in [("n1", "False"), ("n2", other_node_ready)] {
                let node = json!({"metadata": {"name": name}, "status": status(ready)});
                history.at(9).put(&format!("core/nodes/{name}"), &node.to_string());
            }
            history.at(10).object("core/pods", "a", None, pod("False"));
            history.at(90).object("core/pods", "a", None, pod("True"));
            if has_fault {
                let fault = FaultAction::Disk { target: Target::Node(0), fault: faults::DiskFault::Full };
                history.injects(Kind::NodeDisk, fault, 8, 90).nodes = vec![0];
            }
            history.read(calls).violations.is_empty()
        };
        assert_eq!(
            [is_excluded(true, "True"), is_excluded(false, "True"), is_excluded(true, "False")],
            [true, false, false]
        );
    }

    #[test]
    fn a_pod_is_out_of_its_service_only_while_its_node_is_deleted() {
        let registered_again_at = |second| {
            let mut history = failing(Probe::Call, &(10..90));
            history.at(1).ready_node("1Gi").at(10).delete("core/nodes/n1").at(second).ready_node("1Gi");
            history
        };
        assert_eq!(registered_again_at(80).read(calls).violations, []);
        registered_again_at(60).flags(calls, "30 s of which count");
    }

    #[test]
    fn a_probe_that_falls_silent_before_the_last_fault_fails() {
        let mut history = failing(Probe::Pod, &(0..0));
        history.record.cluster.probes.retain(|it| it.from_ns < 20 * SECOND_NS);
        history.inject(Kind::PowerLoss, 20, 600).members = vec![0];
        history.flags(pods, "never succeeded after the last fault began");
    }

    #[test]
    fn a_failed_inspection_is_excused_only_by_a_fault_on_its_host_or_on_a_majority() {
        let results = [(vec![1], false), (vec![0], true), (vec![1, 2], false)].map(|(members, is_touched)| {
            let mut history = ClusterHistoryBuilder::new();
            history.inject(Kind::PowerLoss, 20, 600).members = members;
            let problem = Some("is not ready".to_owned());
            let role = record::Inspected::Server;
            history.record.inspections.push(record::Inspection { role, number: 0, is_touched, took_ns: 0, problem });
            assert_eq!(crate::evidence::unproven(&history.record)[0].obstacle, "s1 is not ready");
            crate::evidence::inspection(&history.record).unwrap().violations.len()
        });
        assert_eq!(results, [1, 0, 0]);
    }

    #[test]
    fn one_clients_outage_is_bounded_although_others_succeed() {
        assert_eq!(failing(Probe::Write, &(10..30)).read(writes).violations, []);
        failing(Probe::Write, &(10..31)).flags(writes, "from 10 s to 31 s, 21 s of which count: refused");
    }

    #[test]
    fn slow_disks_exclude_no_time_and_stretch_the_bound_only_if_a_majority_has_them() {
        let is_flagged = |members: &[u32], until_s| {
            let mut history = failing(Probe::Write, &(10..until_s));
            let slow = FaultAction::Disk { target: Target::Members(members.into()), fault: DiskFault::Slow(700) };
            history.injects(Kind::DiskStall, slow, 5, 600).members = members.to_vec();
            assert_eq!(history.read(measure)[0].excluded, []);
            !history.read(writes).violations.is_empty()
        };
        assert_eq!([is_flagged(&[0, 1], 43), is_flagged(&[0, 1], 45), is_flagged(&[0], 31)], [false, true, true]);
    }

    #[test]
    fn a_service_that_never_responds_is_flagged_after_the_faults() {
        let mut history = failing(Probe::Call, &(0..600));
        history.record.cluster.probes.retain(|attempt| attempt.client == 0);
        history.flags(calls, "from 2 s to the end");
    }
}
