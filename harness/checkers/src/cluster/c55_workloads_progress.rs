//! C55: a StatefulSet, DaemonSet or Job does not stand still short of its goal.

use super::excerpts::{DAEMON_SETS, Excerpt, JOBS, STATEFUL_SETS, Spec, daemon_node};
use super::facts::{
    NODES, PODS, controller_uid, is_active, is_cordoned, is_ready, node_is_ready, pod_phase, skew_ns, taints,
};
use super::objects::Parts;
use super::workloads::{can_run, images, images_exist};
use super::{Node, Pod, World};
use crate::findings::Findings;
use record::{CONVERGE_NS, Guarantee, Verdict};
use std::collections::BTreeSet;

/// Number of failed pods from which a Job's back-off is longer than [`CONVERGE_NS`].
const LONG_BACKOFF: usize = 4;

/// Checks at the end of a trial that each workload has reached its goal, or has gained or lost a pod within the last
/// [`CONVERGE_NS`]. Nothing is judged unless all nodes are ready and untainted, because another one rightly holds up its pods and volumes.
/// Workloads that wait for a back-off are not judged either.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C55);
    let (timeline, ended_ns) = (&world.timeline, world.record.ended_ns);
    let last = |prefix| timeline.below(prefix).filter_map(|(key, _)| timeline.at_end(key));
    let nodes: Vec<&Node> = last(NODES)
        .filter_map(|it| it.node())
        .filter(|it| node_is_ready(it) && !is_cordoned(it) && taints(it).is_empty())
        .collect();
    if nodes.len() < world.cluster.nodes as usize || ended_ns < world.quiet_ns + CONVERGE_NS {
        return findings.verdict();
    }
    let recent = world.commits.iter().filter(|it| it.at_ns + CONVERGE_NS > ended_ns && (it.creates() || it.removes()));
    let moving: BTreeSet<&str> = recent.filter_map(|it| controller_uid(it.pods().1.or(it.pods().0)?)).collect();
    for prefix in [STATEFUL_SETS, DAEMON_SETS, JOBS] {
        for workload in last(prefix).filter_map(|it| it.excerpt()).filter(|it| !moving.contains(it.uid())) {
            let Some(spec) = workload.spec.as_ref().filter(|spec| !spec.suspend && can_run(Some(&spec.template)))
            else {
                continue;
            };
            let pods: Vec<&Pod> =
                last(PODS).filter_map(|it| it.pod()).filter(|it| controller_uid(it) == Some(workload.uid())).collect();
            let failed = pods.iter().filter(|pod| pod_phase(pod) == "Failed").count();
            let is_late = failed >= LONG_BACKOFF || (failed > 0 && skew_ns(world.record, ended_ns) > 0);
            if is_late || pods.iter().any(|pod| is_backing_off(pod)) {
                continue;
            }
            findings.tested(1);
            if !has_arrived(prefix, workload, spec, &pods, &nodes) {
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
    findings.verdict()
}

fn is_backing_off(pod: &Pod) -> bool {
    let mut reasons = pod.status.iter().flat_map(|status| &status.waiting);
    images_exist(pod.spec.as_deref()) && reasons.any(|reason| reason.ends_with("BackOff") || reason == "ErrImagePull")
}

fn has_arrived(prefix: &str, workload: &Parts<Excerpt>, spec: &Spec, pods: &[&Pod], nodes: &[&Node]) -> bool {
    let template = spec.template.spec.as_ref();
    let (mut wanted, mut found): (Vec<String>, Vec<&str>) = match prefix {
        STATEFUL_SETS => {
            let names = (0..spec.replicas).map(|ordinal| format!("{}-{ordinal}", workload.name()));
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
    wanted == found
        && pods.iter().all(|pod| is_active(pod) && is_ready(pod) && images(pod.spec.as_deref()) == images(template))
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::ClusterHistoryBuilder;
    use super::*;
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
    fn a_workload_has_arrived_or_is_still_moving() {
        ends("apps/StatefulSet", 1, "v2", 5).passes(check, Guarantee::C55, 1);
        ends("apps/DaemonSet", 0, "v2", 5).passes(check, Guarantee::C55, 1);
        ends("apps/StatefulSet", 2, "v2", 590).passes(check, Guarantee::C55, 0);
        ends("apps/StatefulSet", 2, "v2", 5).flags(check, "stands still");
        ends("apps/DaemonSet", 0, "v1", 5).flags(check, "stands still");
        ends("batch/Job", 0, "v2", 5).flags(check, "stands still");
    }
}
