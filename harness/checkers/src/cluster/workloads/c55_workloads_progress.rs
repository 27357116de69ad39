//! C55 and C128: a StatefulSet, DaemonSet, Job or CronJob does not stall before it reaches its desired state.

use crate::cluster::excerpts::{CRON_JOBS, DAEMON_SETS, Excerpt, JOBS, STATEFUL_SETS, Spec, daemon_node};
use crate::cluster::facts::{
    NODES, PODS, SECOND_NS, controller_uid, is_active, is_cordoned, is_ready, largest_skew_ns, node_is_ready,
    node_name, pod_node, pod_phase, skew_ns, taints,
};
use crate::cluster::nodes::c38_failover::stays_ns;
use crate::cluster::objects::Parts;
use crate::cluster::volumes::c26_attachments::forced_after_ns;
use crate::cluster::workload_facts::{
    can_run, controller_of, has_foreign_finalizer, images, images_exist, is_being_deleted, min_ready_ns,
};
use crate::cluster::{Node, Pod, World, user_writes};
use crate::findings::Findings;
use api::ObjectMeta;
use faults::Ns;
use record::{CONVERGE_NS, Guarantee, Verdict};
use std::collections::BTreeSet;

/// Number of failed pods from which a Job's back-off is longer than [`CONVERGE_NS`].
const LONG_BACKOFF: usize = 4;

/// Time within which every CronJob in a trial becomes due and starts its Job.
const TICK_NS: Ns = 65 * SECOND_NS;

/// Time after the faults until a controller leads and has synced its caches. A CronJob run that is due earlier may miss
/// its starting deadline.
const ELECTED_NS: Ns = 40 * SECOND_NS;

/// Checks at the end of a trial that each workload has reached its desired state, or has gained or lost a pod within
/// the last [`CONVERGE_NS`]. Nothing is checked unless all nodes are ready and untainted, because other nodes
/// legitimately block their pods and volumes. Also skips workloads that wait for a backoff, or for a user to remove a
/// finalizer, which a restore may have brought back.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C55);
    let ended_ns = world.record.ended_ns;
    if ended_ns >= world.quiet_ns + CONVERGE_NS {
        if largest_skew_ns(world.record) == 0 {
            judge_timers(world, &mut findings);
        }
        judge_workloads(world, ended_ns, None, &mut findings);
    }
    findings.verdict()
}

/// Checks the same at the end of each loss of one node, if nothing else has happened for long enough.
pub(crate) fn without_a_node(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C128);
    let record = world.record;
    for loss in world.losses().filter(|it| it.nodes.len() == 1 && it.members.is_empty()) {
        let others =
            world.injections_between(0, loss.until_ns).filter(|it| !std::ptr::eq(*it, loss)).map(|it| it.until_ns);
        let writes = user_writes(record).filter(|at_ns| *at_ns < loss.until_ns);
        let quiet_ns = others.chain([loss.from_ns]).map(|ns| ns + world.detection_ns()).chain(writes).fold(0, Ns::max);
        if let Some(spare_ns) = loss.until_ns.checked_sub(quiet_ns + record.cluster.vantage.backoff_ns() + CONVERGE_NS)
        {
            judge_workloads(
                world,
                loss.until_ns,
                Some(&Loss { node: node_name(loss.nodes[0]), spare_ns }),
                &mut findings,
            );
        }
    }
    findings.verdict()
}

struct Loss {
    node: String,
    /// The time beyond [`CONVERGE_NS`] that timers had to expire.
    spare_ns: Ns,
}

impl Loss {
    /// Returns whether a pod may rightly still block its owner. C18 judges those that are not scheduled.
    fn blocks(&self, world: &World<'_>, pod: &Pod) -> bool {
        if pod_node(pod) == self.node {
            let is_ended = matches!(pod_phase(pod), "Succeeded" | "Failed");
            return is_being_deleted(&pod.metadata) || (!is_ended && stays_ns(pod).is_none_or(|ns| ns > self.spare_ns));
        }
        pod_node(pod).is_empty() || (pod_phase(pod) == "Pending" && 2 * forced_after_ns(world) > self.spare_ns)
    }
}

fn judge_workloads(world: &World<'_>, ended_ns: Ns, loss: Option<&Loss>, findings: &mut Findings) {
    let (timeline, guarantee) = (&world.timeline, if loss.is_some() { Guarantee::C128 } else { Guarantee::C55 });
    let last = |prefix| timeline.below(prefix).filter_map(|(key, _)| timeline.at_time(key, ended_ns));
    let is_lost = |node: &str| loss.is_some_and(|it| it.node == node);
    let nodes: Vec<&Node> = last(NODES)
        .filter_map(|it| it.node())
        .filter(|it| node_is_ready(it) && !is_cordoned(it) && taints(it).is_empty() && !is_lost(it.name()))
        .collect();
    // In a cloud, most hosts never get an instance.
    let hosts = if world.record.cluster.cloud.is_some() { 0 } else { world.cluster.nodes as usize };
    if nodes.len() + usize::from(loss.is_some()) < last(NODES).count().max(hosts) {
        return;
    }
    let is_recent = |at_ns| at_ns <= ended_ns && at_ns + CONVERGE_NS > ended_ns;
    let recent = world.commits.iter().filter(|it| is_recent(it.at_ns) && (it.creates() || it.removes()));
    let moving: BTreeSet<&str> = recent.filter_map(|it| controller_uid(it.pods().1.or(it.pods().0)?)).collect();
    for prefix in [STATEFUL_SETS, DAEMON_SETS, JOBS] {
        let workloads = last(prefix).filter_map(|it| it.excerpt());
        for workload in workloads.filter(|it| !moving.contains(it.uid()) && !is_held(&it.metadata)) {
            let Some(spec) = workload.spec.as_ref().filter(|spec| !spec.suspend && can_run(Some(&spec.template)))
            else {
                continue;
            };
            let own = last(PODS).filter_map(|it| it.pod()).filter(|it| controller_uid(it) == Some(workload.uid()));
            let own = own.filter(|pod| prefix != DAEMON_SETS || !is_lost(daemon_node(pod)));
            let (held, pods): (Vec<&Pod>, Vec<&Pod>) = own.partition(|pod| is_held(&pod.metadata));
            // A StatefulSet cannot replace a pod that a finalizer holds. Other controllers replace it under another
            // name.
            if prefix == STATEFUL_SETS && !held.is_empty() {
                continue;
            }
            let failed = pods.iter().filter(|pod| pod_phase(pod) == "Failed").count();
            let is_late = failed >= LONG_BACKOFF || (failed > 0 && skew_ns(world.record, ended_ns) > 0);
            // If a pod became ready on a node whose clock was ahead, it becomes available that much later.
            let awaits_clock = min_ready_ns(world, Some(spec.min_ready_seconds)) > CONVERGE_NS / 2;
            let supplied_ns = |pod| world.supplied_ns(pod, ended_ns).max(world.has_disks_ns(guarantee, pod, ended_ns));
            let awaits_supply = pods.iter().any(|pod| supplied_ns(pod) + CONVERGE_NS > ended_ns);
            // The pod of an earlier StatefulSet of the same name keeps its name from the new set.
            let namesakes = last(PODS).filter_map(|it| it.pod()).filter(|pod| {
                let set = pod.name().rsplit_once('-').map(|(set, _)| set);
                prefix == STATEFUL_SETS && pod.namespace() == workload.namespace() && set == Some(workload.name())
            });
            let mut blockers = pods.iter().copied().chain(namesakes.filter(|pod| is_being_deleted(&pod.metadata)));
            let awaits_node = loss.is_some_and(|loss| blockers.any(|pod| loss.blocks(world, pod)));
            // The lost pod of a DaemonSet counts against the limit of its rolling update.
            let is_old = |pod: &&Pod| images(pod.spec.as_deref()) != images(spec.template.spec.as_ref());
            let awaits_rollout = loss.is_some() && prefix == DAEMON_SETS && pods.iter().any(is_old);
            if is_late
                || awaits_clock
                || awaits_supply
                || awaits_node
                || awaits_rollout
                || pods.iter().any(|pod| is_backing_off(pod))
            {
                continue;
            }
            findings.tested(1);
            if !has_converged(prefix, workload, spec, &pods, &nodes) {
                let states: Vec<String> = pods.iter().map(|pod| format!("{} {}", pod.name(), pod_phase(pod))).collect();
                findings.violated(
                    ended_ns,
                    format!(
                        "{prefix}{}/{} stands still with the pods {states:?}",
                        workload.namespace(),
                        workload.name()
                    ),
                );
            }
        }
    }
}

/// Checks that no Job has outlived its time to live, and that each CronJob that is not suspended has had an unfinished
/// Job since its last scheduled time.
fn judge_timers(world: &World<'_>, findings: &mut Findings) {
    let ended_ns = world.record.ended_ns;
    let last = |prefix| {
        let commits = world.timeline.below(prefix).filter_map(|(_, history)| history.last());
        commits.filter_map(move |commit| {
            Some((commit, commit.excerpt(prefix).filter(|it| !is_being_deleted(&it.metadata))?))
        })
    };
    for (commit, job) in last(JOBS).filter(|(_, job)| job.is_finished()) {
        let ttl_seconds = job.spec.as_ref().and_then(|spec| spec.ttl_seconds_after_finished);
        if ttl_seconds.is_some_and(|seconds| commit.at_ns + seconds * SECOND_NS + CONVERGE_NS < ended_ns) {
            findings.violated(ended_ns, format!("{} has outlived its time to live", commit.key));
        }
    }
    let is_busy = |cron: &str| {
        let is_running = |job: &Parts<Excerpt>| controller_of(&job.metadata) == Some(cron) && !job.is_finished();
        let recent = world.commits.iter().rev().take_while(|commit| commit.at_ns + TICK_NS > ended_ns);
        let before = recent.filter_map(|commit| commit.old.as_deref()?.excerpt());
        before.chain(last(JOBS).map(|(_, job)| job)).any(is_running)
    };
    if world.quiet_ns + TICK_NS + ELECTED_NS > ended_ns {
        return;
    }
    for (commit, cron) in last(CRON_JOBS).filter(|(_, cron)| cron.spec.as_ref().is_some_and(|spec| !spec.suspend)) {
        findings.tested(1);
        if !is_busy(cron.uid()) {
            findings.violated(ended_ns, format!("{} has missed its last tick", commit.key));
        }
    }
}

fn is_held(metadata: &ObjectMeta) -> bool {
    is_being_deleted(metadata) && has_foreign_finalizer(metadata)
}

fn is_backing_off(pod: &Pod) -> bool {
    let mut reasons = pod.status.iter().flat_map(|status| &status.waiting);
    images_exist(pod.spec.as_deref()) && reasons.any(|reason| reason.ends_with("BackOff") || reason == "ErrImagePull")
}

fn has_converged(prefix: &str, workload: &Parts<Excerpt>, spec: &Spec, pods: &[&Pod], nodes: &[&Node]) -> bool {
    let template = spec.template.spec.as_ref();
    let (mut wanted, mut found): (Vec<String>, Vec<&str>) = match prefix {
        STATEFUL_SETS => {
            let start = i64::from(spec.ordinals.start.unwrap_or(0));
            let names = (start..start + spec.replicas).map(|ordinal| format!("{}-{ordinal}", workload.name()));
            (names.collect(), pods.iter().map(|pod| pod.name()).collect())
        }
        DAEMON_SETS => {
            let selector = || template.iter().flat_map(|spec| spec.node_selector.iter().flatten());
            let selected =
                nodes.iter().filter(|node| selector().all(|(key, value)| node.labels().get(key) == Some(value)));
            (selected.map(|node| node.name().to_owned()).collect(), pods.iter().map(|pod| daemon_node(pod)).collect())
        }
        _ => return workload.is_finished(),
    };
    wanted.sort();
    found.sort_unstable();
    let is_manual = spec.update_strategy.type_.as_deref() == Some("OnDelete");
    let is_current = |pod: &Pod| is_manual || images(pod.spec.as_deref()) == images(template);
    wanted == found && pods.iter().all(|pod| is_active(pod) && is_ready(pod) && is_current(pod))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use faults::{Fault, FaultAction, Kind, Target, Trigger};
    use serde_json::json;

    /// Returns a cluster with one node, on which a workload of the image `v2` has a ready pod.
    fn ends(kind: &str, replicas: u32, image: &str, created_s: u64) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.record.config.cluster.as_mut().unwrap().nodes = 1;
        let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let spec = |image: &str| json!({"nodeName": "n1", "containers": [{"name": "c", "image": image}]});
        history.put("core/nodes/n1", &json!({"metadata": {"name": "n1"}, "status": ready}).to_string());
        let workload = json!({"spec": {"replicas": replicas, "template": {"spec": spec("v2")}}});
        history.object(&format!("{}s", kind.to_lowercase()), "w", None, workload).at(created_s);
        history.object("core/pods", "w-0", Some(&format!("{kind}/w")), json!({"spec": spec(image), "status": ready}));
        history
    }

    #[test]
    fn workload_has_converged_or_is_progressing() {
        ends("apps/StatefulSet", 1, "v2", 5).passes(check, Guarantee::C55, 1);
        ends("apps/DaemonSet", 0, "v2", 5).passes(check, Guarantee::C55, 1);
        ends("apps/StatefulSet", 2, "v2", 590).passes(check, Guarantee::C55, 0);
        ends("apps/StatefulSet", 2, "v2", 5).flags(check, "stands still");
        ends("apps/DaemonSet", 0, "v1", 5).flags(check, "stands still");
        ends("batch/Job", 0, "v2", 5).flags(check, "stands still");
    }

    #[test]
    fn a_pod_on_a_lost_node_must_be_evicted_and_then_may_block_its_stateful_set() {
        let lost = |mut pod: serde_json::Value, until_s| {
            let mut history = ends("apps/StatefulSet", 1, "v2", 5);
            pod["spec"] = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "v2"}]});
            history.at(60).object("core/pods", "w-0", Some("apps/StatefulSet/w"), pod);
            history.inject(Kind::NodePowerLoss, 10, until_s).nodes = vec![0];
            history
        };
        lost(json!({}), 300).flags(without_a_node, "stands still");
        lost(json!({}), 100).passes(without_a_node, Guarantee::C128, 0);
        let mut evicted = lost(json!({"metadata": {"deletionTimestamp": "2023-11-14T22:13:56Z"}}), 300);
        evicted.passes(without_a_node, Guarantee::C128, 0);
        evicted.delete("core/pods/default/w-0").flags(without_a_node, "stands still");
    }

    #[test]
    fn a_terminating_pod_of_an_earlier_set_blocks_only_its_own_name() {
        let lost = |name| {
            let mut history = ends("apps/StatefulSet", 1, "v2", 5);
            let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "v2"}]});
            let pod = json!({"metadata": {"deletionTimestamp": "2023-11-14T22:13:56Z"}, "spec": spec});
            history.at(60).delete("core/pods/default/w-0").object("core/pods", name, None, pod);
            history.inject(Kind::NodePowerLoss, 10, 300).nodes = vec![0];
            history
        };
        lost("w-0").passes(without_a_node, Guarantee::C128, 0);
        lost("other-0").flags(without_a_node, "stands still");
    }

    #[test]
    fn a_pod_that_a_user_holds_blocks_only_a_stateful_set() {
        let with_ended = |kind: &str, name: &str, finalizers: &[&str]| {
            let mut history = ends(kind, 1, "v2", 5);
            let metadata = json!({"deletionTimestamp": "2023-11-14T22:13:56Z", "finalizers": finalizers});
            let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "v2"}]});
            let pod = json!({"metadata": metadata, "spec": spec, "status": {"phase": "Succeeded"}});
            history.object("core/pods", name, Some(&format!("{kind}/w")), pod);
            history
        };
        with_ended("apps/DaemonSet", "old", &["example.com/backup"]).passes(check, Guarantee::C55, 1);
        with_ended("apps/DaemonSet", "old", &[]).flags(check, "stands still");
        with_ended("apps/DaemonSet", "w-0", &["example.com/backup"]).flags(check, "stands still");
        with_ended("apps/StatefulSet", "w-0", &["example.com/backup"]).passes(check, Guarantee::C55, 0);
    }

    #[test]
    fn a_cron_job_keeps_ticking_and_a_finished_job_expires() {
        let finishes = |at_s, ttl_seconds: Option<u32>| {
            let mut history = ClusterHistoryBuilder::new();
            let (owner, mut job) = (Some("batch/CronJob/c"), json!({"spec": {"ttlSecondsAfterFinished": ttl_seconds}}));
            history.object("batch/cronjobs", "c", None, json!({"spec": {}})).object(
                "batch/jobs",
                "j",
                owner,
                job.clone(),
            );
            job["status"] = json!({"conditions": [{"type": "Complete", "status": "True"}]});
            history.at(at_s).object("batch/jobs", "j", owner, job);
            history
        };
        finishes(550, Some(2)).passes(check, Guarantee::C55, 1);
        finishes(500, None).flags(check, "has missed its last tick");
        let mut short = finishes(500, None);
        short.record.healed_ns = 530 * SECOND_NS;
        short.passes(check, Guarantee::C55, 0);
        finishes(500, Some(2)).flags(check, "has outlived its time to live");
    }

    #[test]
    fn only_a_clock_that_was_far_ahead_excuses_a_wait_for_availability() {
        let skewed = |ahead_s: i64| {
            let mut history = ends("apps/StatefulSet", 2, "v2", 5);
            let template = json!({"spec": {"containers": [{"name": "c", "image": "v2"}]}});
            let set = json!({"spec": {"replicas": 2, "minReadySeconds": 2, "template": template}});
            let id = history.object("apps/statefulsets", "w", None, set).inject(Kind::NodeClock, 1, 9).fault;
            let what = FaultAction::ClockOffset { target: Target::Node(0), offset_ns: ahead_s * 1_000_000_000 };
            let (when, for_ns) = (Trigger::At(SECOND_NS), 8 * SECOND_NS);
            history.record.schedule.faults.push(Fault { id, kind: Kind::NodeClock, when, for_ns, what });
            history
        };
        skewed(600).passes(check, Guarantee::C55, 0);
        skewed(1).flags(check, "stands still");
    }
}
