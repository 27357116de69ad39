//! Measures how long ReplicaSets take to recover the pods that they lose to node faults.
//!
//! A pod serves while the API reports it as ready and its containers actually run. The API alone is not enough, because
//! it reports the pods of a dead node as ready for another 50 s.

use super::facts::{PODS, PodLife, controller_uid, is_active, is_ready};
use super::nodes::c38_failover::{at, loses_nodes, replica_set_key, wants};
use super::runs::instances;
use super::{Object, Pod, World};
use faults::{Kind, Ns};
use record::{Outage, PROBE_NAMESPACE, PROBE_SERVICE, Recovery};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A period in which a pod served without interruption.
struct Uptime<'a> {
    life: &'a PodLife<'a>,
    times: Range<Ns>,
    /// True if it ended with the exit of a container rather than a status change.
    has_exited: bool,
}

/// Returns an outage for each fault and each ReplicaSet that lost a pod to it. Skips ReplicaSets that were scaled or
/// deleted before they recovered.
pub(crate) fn outages(world: &World<'_>) -> Vec<Outage> {
    let mut by_owner: BTreeMap<&str, Vec<Uptime<'_>>> = BTreeMap::new();
    // Beside an application, the probes' pods would be mistaken for its own.
    let of_probes = format!("{PODS}{PROBE_NAMESPACE}/");
    for life in
        world.lives.iter().filter(|it| world.record.config.application.is_none() || !it.key.starts_with(&of_probes))
    {
        if let Some(owner) = controller_uid(life.born().pod) {
            by_owner.entry(owner).or_default().extend(uptimes(world, life));
        }
    }
    let mut outages = Vec::new();
    for (owner, mut uptimes) in by_owner {
        uptimes.sort_by_key(|uptime| uptime.times.end);
        let mut causes = BTreeSet::new();
        let all = uptimes.iter().filter_map(|ended| outage(world, owner, &uptimes, ended));
        outages.extend(all.filter(|outage| causes.insert(outage.injection)));
    }
    outages
}

/// Returns the number of pods that serve the probes' Service, at each change.
pub(crate) fn ready_replicas(world: &World<'_>) -> Vec<(Ns, u32)> {
    let prefix = format!("{PODS}{PROBE_NAMESPACE}/{PROBE_SERVICE}-");
    let lives = world.lives.iter().filter(|life| life.key.starts_with(&prefix));
    let times: Vec<Range<Ns>> = lives.flat_map(|life| uptimes(world, life)).map(|uptime| uptime.times).collect();
    let changes: BTreeSet<Ns> = times.iter().flat_map(|it| [it.start, it.end]).collect();
    let count = |at_ns: &Ns| (*at_ns, times.iter().filter(|it| it.contains(at_ns)).count() as u32);
    changes.range(..world.record.ended_ns).map(count).collect()
}

fn uptimes<'a>(world: &World<'_>, life: &'a PodLife<'a>) -> Vec<Uptime<'a>> {
    let mut uptimes: Vec<Uptime<'a>> = Vec::new();
    let ends = life.versions.iter().skip(1).map(|next| next.at_ns).chain([life.until_ns(world)]);
    for (version, next_ns) in life.versions.iter().zip(ends).filter(|(it, _)| is_active(it.pod) && is_ready(it.pod)) {
        let from_ns = version.at_ns;
        // A ready status vouches only for container instances that started before it was written.
        let exits = version.pod.spec.iter().flat_map(|spec| &spec.containers).map(|container| {
            let run = instances(&world.runs, life.uid, &container.name).iter().rfind(|run| run.from_ns <= from_ns);
            run.map_or(0, |run| run.until_ns)
        });
        let until_ns = exits.fold(next_ns, Ns::min);
        let has_exited = until_ns < next_ns;
        match uptimes.last_mut() {
            _ if until_ns <= from_ns => {}
            Some(last) if last.times.end == from_ns => (last.times.end, last.has_exited) = (until_ns, has_exited),
            Some(_) | None => uptimes.push(Uptime { life, times: from_ns..until_ns, has_exited }),
        }
    }
    uptimes
}

/// Returns the outage that follows one of an owner's uptimes, if a fault ended it.
fn outage(world: &World<'_>, owner: &str, uptimes: &[Uptime<'_>], ended: &Uptime<'_>) -> Option<Outage> {
    let down_ns = Some(ended.times.end).filter(|at_ns| *at_ns < world.record.ended_ns)?;
    // A deletion is observed up to one sample after the exit that it causes.
    let pod = at(ended.life, down_ns + world.sample_ns()).filter(|pod| is_active(pod))?;
    let node = world.node_of(pod)?;
    let can_cause = if ended.has_exited { Kind::stops_containers } else { Kind::makes_unready };
    let injections = world.record.injections.iter().enumerate().filter(|(_, it)| can_cause(it.kind));
    let (injection, cause) = injections
        .filter(|(_, it)| it.nodes.contains(&node) && (it.from_ns..=it.until_ns + world.sample_ns()).contains(&down_ns))
        .max_by_key(|(_, it)| (loses_nodes(world, it), it.from_ns))?;

    let serving = |at_ns: Ns| uptimes.iter().filter(|uptime| uptime.times.contains(&at_ns)).count();
    let (wanted, scaled_ns) = size(world, pod, owner, down_ns)?;
    let before = serving(down_ns - 1).min(wanted);
    if serving(down_ns) >= before {
        return None;
    }
    let starts = uptimes.iter().map(|uptime| uptime.times.start);
    let until_ns = starts.filter(|at_ns| *at_ns > down_ns && serving(*at_ns) >= before).min();
    if scaled_ns.is_some_and(|scaled_ns| until_ns.is_none_or(|until_ns| scaled_ns < until_ns)) {
        return None;
    }
    let is_replaced = |at_ns: Ns| at_ns <= cause.until_ns && !at(ended.life, at_ns).is_some_and(is_active);
    let failed_over = loses_nodes(world, cause) && until_ns.is_some_and(is_replaced);
    let recovery = if failed_over { Recovery::Failover } else { Recovery::PodsReady };
    Some(Outage { injection, recovery, from_ns: cause.from_ns.max(ended.times.start), until_ns })
}

/// Returns the number of pods that a pod's ReplicaSet wants at `at_ns`, and the time at which that next changes.
fn size(world: &World<'_>, pod: &Pod, owner: &str, at_ns: Ns) -> Option<(usize, Option<Ns>)> {
    let key = replica_set_key(pod, owner)?;
    let size = |object: Option<&Object>| wants(object, owner);
    let wanted = size(world.timeline.at_time(&key, at_ns))?;
    let mut later = world.timeline.history(&key).iter().filter(|commit| commit.at_ns > at_ns);
    Some((wanted, later.find(|commit| size(commit.new.as_deref()) != Some(wanted)).map(|commit| commit.at_ns)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::facts::node_name;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::history_builder::seconds;
    use serde_json::json;

    fn scale(history: &mut ClusterHistoryBuilder, replicas: u32) {
        history.object("apps/replicasets", "s", None, json!({"spec": {"replicas": replicas, "selector": {}}}));
    }

    fn report_ready(history: &mut ClusterHistoryBuilder, name: &str, node: u32) {
        let spec = json!({"nodeName": node_name(node), "containers": [{"name": "main"}]});
        let status = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        history.object("core/pods", name, Some("apps/ReplicaSet/s"), json!({"spec": spec, "status": status}));
    }

    /// The only pod of a ReplicaSet exits at 50 s, when a fault hits its node until 200 s.
    fn history(kind: Kind) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        scale(&mut history, 1);
        report_ready(history.starts(0, "a", "main", "1"), "a", 0);
        history.at(50).exits(0, "a", "main", "1", 1).inject(kind, 50, 200).nodes = vec![0];
        history
    }

    #[track_caller]
    fn check(history: &ClusterHistoryBuilder, recovery: Recovery, until_s: Option<u64>) {
        let expected = Outage { injection: 0, recovery, from_ns: seconds(50), until_ns: until_s.map(seconds) };
        assert_eq!(history.read(outages), [expected]);
    }

    #[test]
    fn a_replacement_is_a_failover_only_while_the_node_is_lost() {
        for (at_s, recovery) in [(125, Recovery::Failover), (210, Recovery::PodsReady)] {
            let mut history = history(Kind::NodeLost);
            history.at(120).delete("core/pods/default/a");
            report_ready(history.at(at_s).starts(1, "b", "main", "2"), "b", 1);
            check(&history, recovery, Some(at_s));
        }
    }

    #[test]
    fn a_stale_status_does_not_end_an_outage() {
        let mut history = history(Kind::ContainerCrash);
        history.at(51).starts(0, "a", "main", "2");
        check(&history, Recovery::PodsReady, None);
        report_ready(history.at(60), "a", 0);
        check(&history, Recovery::PodsReady, Some(60));
    }

    #[test]
    fn an_exit_is_not_credited_to_a_fault_that_stops_no_container() {
        for kind in [Kind::WatchCut, Kind::NodeProxy, Kind::NodeLink, Kind::ImagePull] {
            assert_eq!(history(kind).read(outages), [], "{kind:?}");
        }
    }

    #[test]
    fn scaled_sets_and_faults_of_other_nodes_are_not_measured() {
        let mut scaled = history(Kind::NodeLost);
        scale(scaled.at(60), 0);
        assert_eq!(scaled.read(outages), []);
        let mut elsewhere = history(Kind::NodeLost);
        elsewhere.record.injections[0].nodes = vec![1];
        assert_eq!(elsewhere.read(outages), []);
    }
}
