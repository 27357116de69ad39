//! C48: the running containers converge to the state in the API, for every pod, including deleted ones.

use crate::cluster::facts::{
    NODES, PodLife, SECOND_NS, Version, deletion_grace_ns, grace_ns, is_active, is_sidecar, is_terminating, node_name,
    pod_node, taints,
};
use crate::cluster::runs::{Run, instances};
use crate::cluster::workload_facts::{BACKOFF_NS, has_foreign_finalizer, images_exist};
use crate::cluster::{Pod, World};
use crate::findings::Findings;
use faults::Ns;
use record::Assumption::Registry;
use record::{Container, Guarantee, Verdict};
use std::collections::BTreeMap;

/// Time that the pod garbage collector takes to notice that a pod's node is gone: it checks every 20 s, and waits for
/// another 40 s before it acts.
const COLLECTION_NS: Ns = 60 * SECOND_NS;

/// Delay of a container's first restart. It doubles with each further one.
const FIRST_BACKOFF_NS: Ns = 10 * SECOND_NS;

/// Compares the containers that actually ran with the pods in the store, regardless of pod and node statuses:
/// - A container runs only while its pod exists, is not terminal, and is not past its deletion's grace period.
/// - Each container of a pod that is bound and neither terminal nor deleted runs, unless it has exited and must not
///   restart, or is in backoff, or the pod's init containers are running.
/// - A pod that is being deleted is gone after its grace period, unless it has a user's finalizer.
/// - A container runs on the pod's own node, and never twice at the same time.
///
/// The first three rules are judged at the end. Each container and each deletion counts as a test.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C48);
    let lives = &world.lives;
    let by_uid: BTreeMap<&str, &PodLife<'_>> = lives.iter().map(|life| (life.uid, life)).collect();
    for run in world.runs.values().flatten() {
        findings.tested(1);
        leftover(world, run, by_uid.get(run.container.pod_uid.as_str()).copied(), &mut findings);
    }
    for instances in world.runs.values() {
        check_overlapping_instances(world, instances, &mut findings);
    }
    for life in lives {
        missing(world, life, &mut findings);
        terminating(world, life, &mut findings);
    }
    findings.verdict()
}

/// Checks that a container instance did not outlive its pod.
fn leftover(world: &World<'_>, run: &Run<'_>, life: Option<&PodLife<'_>>, findings: &mut Findings) {
    let Container { node, pod_uid, name, id, .. } = run.container;
    let said = || format!("container {name} ({id}) of pod {pod_uid} on {}", node_name(*node));
    let (over_ns, why) = match life {
        // The pod's creation may be observed up to one sample after the container's start.
        None => (run.from_ns + world.sample_ns(), "a pod that never existed".to_owned()),
        Some(life) if world.may_be_undone(run.from_ns) && pod_node(life.last().pod) != node_name(*node) => {
            (run.from_ns, format!("{}, whose binding a restore undid", life.key))
        }
        Some(life) => {
            let elsewhere = life.versions.iter().map(|version| pod_node(version.pod)).find(|node| !node.is_empty());
            if elsewhere.is_none_or(|elsewhere| elsewhere != node_name(*node)) {
                let text = format!("{} ran although {} was bound to {elsewhere:?}", said(), life.key);
                findings.violated(run.from_ns, text);
            }
            let Some(over) = over(life) else { return };
            (over.0, format!("{}, which {}", life.key, over.1))
        }
    };
    let says = || format!("{} still runs for {why}", said());
    world.judge_difference(Some(*node), (over_ns.max(run.from_ns), run.until_ns), findings, says);
}

/// Returns the time from which none of a pod's containers should run, and why. A later deletion can shorten the grace
/// period.
fn over(life: &PodLife<'_>) -> Option<(Ns, &'static str)> {
    let ended = life.versions.iter().filter(|version| !is_active(version.pod)).map(|version| {
        // After a forced deletion, the containers still get the grace period in the spec.
        let grace_ns = grace_ns(version.pod).max(deletion_grace_ns(version.pod).unwrap_or(0));
        (version.at_ns + grace_ns, if is_terminating(version.pod) { "was being deleted" } else { "had ended" })
    });
    ended.chain(life.gone.map(|(gone_ns, _)| (gone_ns + grace_ns(life.last().pod), "was gone"))).min()
}

/// Flags instances of a container that ran at the same time.
fn check_overlapping_instances(world: &World<'_>, instances: &[Run<'_>], findings: &mut Findings) {
    for pair in instances.windows(2) {
        let [first, second] = pair else { continue };
        let was_bound_again = first.container.node != second.container.node && world.may_be_undone(first.from_ns);
        if second.from_ns < first.until_ns && !was_bound_again {
            let Container { node, pod_uid, name, id, .. } = second.container;
            let text = format!(
                "container {name} of pod {pod_uid} was started as {id} on {} while {} still ran on {}",
                node_name(*node),
                first.container.id,
                node_name(first.container.node)
            );
            findings.violated(second.from_ns, text);
        }
    }
}

/// Checks the containers that a pod should have, from its binding until it is terminal or being deleted.
fn missing(world: &World<'_>, life: &PodLife<'_>, findings: &mut Findings) {
    let Some(bound) = life.first(|pod| !pod_node(pod).is_empty()) else { return };
    let Some((spec, node)) = bound.pod.spec.as_ref().zip(world.node_of(bound.pod)) else { return };
    if !images_exist(Some(spec)) {
        return;
    }
    let until_ns = life.first(|pod| !is_active(pod)).map_or(life.until_ns(world), |version| version.at_ns);
    let initial = spec.init_containers.iter().flatten();
    // The pod's other containers wait for these.
    let preparing: Vec<&Run<'_>> = initial
        .clone()
        .filter(|container| !is_sidecar(container))
        .flat_map(|container| instances(&world.runs, life.uid, &container.name))
        .collect();
    let policy = spec.restart_policy.as_deref().unwrap_or("Always");
    let sidecars = initial.filter(|container| is_sidecar(container));
    let wanted = spec.containers.iter().map(|container| (container, policy)).chain(sidecars.map(|it| (it, "Always")));
    for (container, policy) in wanted {
        findings.tested(1);
        for (from_ns, until_ns) in
            absences(instances(&world.runs, life.uid, &container.name), &preparing, policy, (bound.at_ns, until_ns))
        {
            let able_ns = driver_available_ns(world, bound.pod).max(world.supplied_ns(bound.pod, until_ns));
            let able_ns = able_ns.max(world.has_disks_ns(Guarantee::C48, bound.pod, until_ns));
            let due_ns = from_ns.max(able_ns).max(next_pull_ns(world, node, from_ns));
            let says = || {
                format!(
                    "container {} of {} ({}) does not run on {}",
                    container.name,
                    life.key,
                    life.uid,
                    node_name(node)
                )
            };
            world.judge_difference(Some(node), (due_ns, until_ns), findings, says);
        }
    }
}

/// Returns the time by which a container that has been absent since `from_ns` has tried to pull its image again, after
/// the last outage of the registry. The backoff doubles, so it is hardly longer than the attempts so far.
fn next_pull_ns(world: &World<'_>, node: u32, from_ns: Ns) -> Ns {
    let outages = world.injections_on_node(node, from_ns, Ns::MAX).filter(|it| world.record.breaks(it, &[Registry]));
    let last_ns = outages.map(|it| it.until_ns).max();
    last_ns.map_or(0, |last_ns| last_ns + (last_ns - from_ns + FIRST_BACKOFF_NS).min(BACKOFF_NS))
}

/// Returns the periods within `(from_ns, until_ns)` in which a container should run but does not: it waits neither for
/// its backoff nor for a running init container.
fn absences(
    instances: &[Run<'_>],
    preparing: &[&Run<'_>],
    policy: &str,
    (from_ns, until_ns): (Ns, Ns),
) -> Vec<(Ns, Ns)> {
    let mut absences = Vec::new();
    let mut since_ns = from_ns;
    for (restarts, run) in instances.iter().enumerate() {
        absences.push((since_ns, run.from_ns.min(until_ns)));
        let is_over = match policy {
            "Never" => true,
            "OnFailure" => run.code == Some(0),
            _ => false,
        };
        if is_over || run.until_ns >= until_ns {
            since_ns = until_ns;
            break;
        }
        since_ns = run.until_ns + backoff_ns(restarts);
    }
    absences.push((since_ns, until_ns));
    // An init container that fails is started again after a backoff, too.
    let after = preparing
        .iter()
        .enumerate()
        .map(|(number, run)| run.until_ns + if run.code == Some(0) { 0 } else { backoff_ns(number) });
    for (prepared_ns, run) in after.zip(preparing) {
        absences = absences.into_iter().flat_map(|absence| without(absence, (run.from_ns, prepared_ns))).collect();
    }
    absences.retain(|(from_ns, until_ns)| from_ns < until_ns);
    absences
}

/// Returns the delay of a container's next start after this many restarts.
fn backoff_ns(restarts: usize) -> Ns {
    ((1 << restarts.min(10)) * FIRST_BACKOFF_NS).min(BACKOFF_NS)
}

/// Subtracts the second interval from the first.
fn without((from_ns, until_ns): (Ns, Ns), (begun_ns, over_ns): (Ns, Ns)) -> [(Ns, Ns); 2] {
    [(from_ns, until_ns.min(begun_ns)), (from_ns.max(over_ns), until_ns)]
}

/// Returns the time from which a pod's volumes can be mounted and unmounted. The disk driver drops calls until the
/// fault phase ends, which is not recorded as a fault.
fn driver_available_ns(world: &World<'_>, pod: &Pod) -> Ns {
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let may_have_disk =
        !world.record.cluster.volumes.is_empty() && volumes.any(|it| it.persistent_volume_claim.is_some());
    if may_have_disk { world.record.healed_ns } else { 0 }
}

/// Returns the time from which a node without an agent releases a deleted pod: once it is out of service, or has been
/// removed.
fn node_releases_ns(world: &World<'_>, life: &PodLife<'_>) -> Ns {
    let (pod, until_ns) = (life.last().pod, life.until_ns(world));
    if world.node_of(pod).is_some() {
        return 0;
    }
    let history = world.timeline.history(&format!("{NODES}{}", pod_node(pod)));
    history.iter().rfind(|commit| commit.at_ns <= until_ns).map_or(0, |last| match last.nodes().1 {
        None => last.at_ns + COLLECTION_NS,
        Some(node) if taints(node).iter().any(|taint| taint.key.ends_with("/out-of-service")) => last.at_ns,
        Some(_) => until_ns,
    })
}

/// Checks that a pod is not terminating after its grace period.
fn terminating(world: &World<'_>, life: &PodLife<'_>, findings: &mut Findings) {
    // A later deletion can shorten the grace period.
    let ends = life.versions.iter().filter_map(|it| Some(it.at_ns + deletion_grace_ns(it.pod)?));
    let Some(due_ns) = ends.min() else { return };
    let is_free = |pod: &Pod| is_terminating(pod) && !has_foreign_finalizer(&pod.metadata);
    let free = life.versions.iter().rev().take_while(|it| is_free(it.pod)).last();
    let Some(free) = free else { return };
    findings.tested(1);
    let last: Version<'_> = life.last();
    let node = pod_node(last.pod);
    let has_node = world.timeline.at_time(&format!("{NODES}{node}"), free.at_ns).is_some();
    let extra_ns = if has_node || node.is_empty() { 0 } else { COLLECTION_NS };
    let from_ns = free.at_ns.max(due_ns) + extra_ns;
    let from_ns = from_ns.max(node_releases_ns(world, life));
    let until_ns = life.until_ns(world);
    let says = || format!("{} ({}) on node {node:?} is still terminating", life.key, life.uid);
    let due_ns = from_ns.max(driver_available_ns(world, last.pod));
    world.judge_difference(world.node_of(last.pod), (due_ns, until_ns), findings, says);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::{ClusterHistoryBuilder, pod};
    use record::Kind;

    const KEY: &str = "core/pods/default/a";

    /// Stores pod `a`, bound to the first node, with a container `web` and this deletion in its metadata.
    fn put(history: &mut ClusterHistoryBuilder, deletion: &str, phase: &str) {
        let text = pod("a", "uid-a", r#""nodeName":"n1""#, &format!(r#""phase":"{phase}""#));
        let text = text.replace(r#""containers":[]"#, r#""containers":[{"name":"web","image":"hollow/web:1"}]"#);
        history.put(KEY, &text.replace(r#""uid":"uid-a""#, &format!(r#""uid":"uid-a"{deletion}"#)));
    }

    /// A pod that is bound at 10 s and runs from 12 s on.
    fn running() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        put(history.at(10), "", "Pending");
        history.at(12).starts(0, "uid-a", "web", "c1");
        history
    }

    const DELETED: &str = r#","deletionTimestamp":"2030-01-01T00:00:00Z","deletionGracePeriodSeconds":5"#;

    #[test]
    fn a_pod_that_runs_as_long_as_it_should_passes() {
        let mut history = running();
        history.passes(check, Guarantee::C48, 2);
        put(history.at(200), DELETED, "Running");
        history.at(204).exits(0, "uid-a", "web", "c1", 0).delete(KEY);
        history.passes(check, Guarantee::C48, 3);
    }

    #[test]
    fn container_of_a_removed_pod_is_flagged() {
        let mut history = running();
        history.at(200).delete(KEY);
        // 30 s are the default grace period.
        history.flags(check, "still runs for /registry/core/pods/default/a, which was gone");
        history.at(280).exits(0, "uid-a", "web", "c1", 0).passes(check, Guarantee::C48, 2);
    }

    #[test]
    fn a_later_deletion_ends_a_long_grace_period() {
        let [mut shortened, mut forced] = [(); 2].map(|()| {
            let mut history = running();
            put(history.at(200), &DELETED.replace(":5", ":3600"), "Running");
            history.passes(check, Guarantee::C48, 3);
            history
        });
        put(shortened.at(210), DELETED, "Running");
        shortened.flags(check, "which was being deleted, although nothing was pending from 240 s on");
        forced.at(210).delete(KEY).flags(check, "which was gone, although nothing was pending from 240 s on");
    }

    #[test]
    fn container_of_an_unknown_pod_is_flagged() {
        let mut history = ClusterHistoryBuilder::new();
        history.at(12).starts(0, "uid-b", "web", "c1").flags(check, "a pod that never existed");
    }

    #[test]
    fn a_pull_may_wait_for_the_backoff_that_an_outage_of_the_registry_has_caused() {
        let history = |healed_s| {
            let mut history = ClusterHistoryBuilder::new();
            put(history.at(10), "", "Pending");
            let fault = faults::ContainerFault::NoPulls;
            let action = faults::FaultAction::Containers { target: faults::Target::Node(0), fault };
            history.injects(Kind::ImagePull, action, 10, healed_s).nodes = vec![0];
            history
        };
        history(300).passes(check, Guarantee::C48, 1);
        history(170).flags(check, "does not run on n1, although nothing was pending from 340 s on");
    }

    #[test]
    fn missing_container_is_flagged_unless_its_node_is_always_faulty() {
        let mut history = ClusterHistoryBuilder::new();
        put(history.at(10), "", "Running");
        history.flags(check, "container web of /registry/core/pods/default/a (uid-a) does not run on n1");
        history.inject(Kind::NodeLink, 50, 580).nodes = vec![0];
        history.passes(check, Guarantee::C48, 1);
    }

    #[test]
    fn exited_container_must_restart_after_its_backoff() {
        let mut history = running();
        history.at(100).exits(0, "uid-a", "web", "c1", 1).at(165).starts(0, "uid-a", "web", "c2");
        history.passes(check, Guarantee::C48, 3);
        history.at(300).exits(0, "uid-a", "web", "c2", 1).flags(check, "nothing was pending from 320 s on");
    }

    #[test]
    fn an_init_container_that_runs_is_waited_for() {
        let mut history = ClusterHistoryBuilder::new();
        let spec = r#""nodeName":"n1","initContainers":[{"name":"first","image":"busybox:1"}]"#;
        let text = pod("a", "uid-a", spec, "").replace(r#""containers":[]"#, r#""containers":[{"name":"web"}]"#);
        history.at(10).put(KEY, &text).starts(0, "uid-a", "first", "c1");
        history.at(200).exits(0, "uid-a", "first", "c1", 0).at(210).starts(0, "uid-a", "web", "c2");
        history.passes(check, Guarantee::C48, 3);
    }

    #[test]
    fn a_container_that_runs_twice_or_elsewhere_is_flagged() {
        let mut history = running();
        history.at(20).starts(0, "uid-a", "web", "c2").flags(check, "was started as c2 on n1 while c1 still ran on n1");
        running().at(20).starts(1, "uid-a", "web", "c2").flags(check, "on n2 ran although");
    }

    #[test]
    fn a_pod_with_a_disk_is_judged_from_the_end_of_the_faults() {
        let mut history = ClusterHistoryBuilder::new();
        let spec = r#""nodeName":"n1","volumes":[{"name":"v","persistentVolumeClaim":{"claimName":"c"}}]"#;
        let text = pod("a", "uid-a", spec, "").replace(r#""uid":"uid-a""#, &format!(r#""uid":"uid-a"{DELETED}"#));
        history.put("core/nodes/n1", r#"{"metadata":{"name":"n1"}}"#).volume(0, record::VolumeChange::Attached);
        history.at(10).put(KEY, &text).flags(check, "is still terminating, although nothing was pending from 100 s on");
    }

    #[test]
    fn a_pod_that_stays_terminating_is_flagged_unless_a_user_holds_it() {
        let mut history = running();
        history.put("core/nodes/n1", r#"{"metadata":{"name":"n1","uid":"uid-n"}}"#);
        put(history.at(200), DELETED, "Running");
        history.at(203).exits(0, "uid-a", "web", "c1", 0);
        history.flags(check, "is still terminating, although nothing was pending from 205 s on");
        let mut history = running();
        put(history.at(200), &format!(r#"{DELETED},"finalizers":["example.com/x"]"#), "Running");
        history.at(203).exits(0, "uid-a", "web", "c1", 0).passes(check, Guarantee::C48, 2);
    }

    #[test]
    fn a_node_without_an_agent_holds_a_pod_until_it_is_out_of_service_or_removed() {
        let mut history = ClusterHistoryBuilder::new();
        let text = pod("a", "uid-a", r#""nodeName":"absent""#, "")
            .replace(r#""uid":"uid-a""#, &format!(r#""uid":"uid-a"{DELETED}"#));
        history.put("core/nodes/absent", r#"{"metadata":{}}"#).put(KEY, &text).passes(check, Guarantee::C48, 1);
        let given_up =
            r#"{"metadata":{},"spec":{"taints":[{"key":"node.kubernetes.io/out-of-service","effect":"NoExecute"}]}}"#;
        history.at(200).put("core/nodes/absent", given_up).flags(check, "nothing was pending from 200 s on");
        history.at(300).delete("core/nodes/absent").flags(check, "nothing was pending from 360 s on");
    }
}
