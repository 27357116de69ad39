//! C67: the status of a workload, a disruption budget or a quota comes to count the pods that exist.

use crate::cluster::excerpts::{DAEMON_SETS, Excerpt, JOBS, STATEFUL_SETS, daemon_node};
use crate::cluster::facts::{PODS, SECOND_NS, controller_uid, is_active, is_ready, is_terminal, largest_skew_ns};
use crate::cluster::objects::{Parts, Quota, REGISTRY};
use crate::cluster::workload_facts::{controller_of, images, is_going};
use crate::cluster::{Budget, Deployment, Object, Pod, ReplicaSet, World};
use crate::findings::Findings;
use api::core::v1::PodTemplateSpec;
use api::selector;
use faults::Ns;
use record::{CONVERGE_NS, Guarantee, Verdict};
use std::collections::BTreeSet;

/// Time for which no pod of a namespace must have changed. It is longer than any `minReadySeconds` of trials.
const STILL_NS: Ns = 10 * SECOND_NS;

/// A field of a status, its value, and the true value.
type Count = (&'static str, i64, i64);

/// Compares each status at the end of a trial with the pods, if the quiet phase has lasted for [`CONVERGE_NS`]. Left out are
/// objects that are being deleted, and namespaces whose pods have just changed.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C67);
    let (timeline, ended_ns) = (&world.timeline, world.record.ended_ns);
    if ended_ns < world.quiet_ns + CONVERGE_NS {
        return findings.verdict();
    }
    let moving = moving_namespaces(world);
    let last = |prefix| timeline.below(prefix).filter_map(|(key, _)| Some((key, timeline.at_end(key)?)));
    let end = End {
        pods: last(PODS).filter_map(|(_, it)| it.pod()).collect(),
        sets: last("/registry/apps/replicasets/").map(|(_, set)| set).collect(),
        has_true_clocks: largest_skew_ns(world.record) == 0,
    };
    for (key, object) in last(REGISTRY) {
        let metadata = object.metadata();
        if is_going(metadata) || moving.contains(metadata.namespace.as_deref().unwrap_or_default()) {
            continue;
        }
        let counts = match object {
            Object::ReplicaSet(set) => end.of_replica_set(set),
            Object::Deployment(deployment) => end.of_deployment(deployment),
            Object::Budget(budget) => end.of_budget(budget),
            Object::Quota(quota) => end.of_quota(quota),
            Object::Excerpt(workload) => end.of_workload(key, workload),
            _ => None,
        };
        let Some(counts) = counts else { continue };
        findings.tested(1);
        for (field, said, truth) in counts.into_iter().filter(|(_, said, truth)| said != truth) {
            findings.violated(ended_ns, format!("{key} has {field} {said} in its status instead of {truth}"));
        }
    }
    findings.verdict()
}

/// Returns the namespaces in which a pod has changed within the last [`STILL_NS`] of the trial.
pub(crate) fn moving_namespaces<'a>(world: &World<'a>) -> BTreeSet<&'a str> {
    let recent = world.commits.iter().rev().take_while(|commit| commit.at_ns + STILL_NS > world.record.ended_ns);
    recent.filter_map(|it| Some(it.pods().1.or(it.pods().0)?.namespace())).collect()
}

/// The objects at the end of a trial.
struct End<'a> {
    pods: Vec<&'a Pod>,
    sets: Vec<&'a Object>,
    /// If not, a pod may never count as available.
    has_true_clocks: bool,
}

fn count(pods: &[&Pod], counts: impl Fn(&Pod) -> bool) -> i64 {
    pods.iter().map(|pod| i64::from(counts(pod))).sum()
}

fn serves(pod: &Pod) -> bool {
    is_active(pod) && is_ready(pod)
}

fn is_of(template: &PodTemplateSpec) -> impl Fn(&Pod) -> bool {
    |pod| is_active(pod) && images(pod.spec.as_deref()) == images(template.spec.as_ref())
}

fn number(value: Option<i32>) -> i64 {
    value.unwrap_or(0).into()
}

fn generation(metadata: &api::ObjectMeta, observed: Option<i64>) -> Count {
    ("observedGeneration", observed.unwrap_or(0), metadata.generation.unwrap_or(0))
}

impl End<'_> {
    fn pods_of(&self, owners: &[&str]) -> Vec<&Pod> {
        self.pods.iter().copied().filter(|pod| controller_uid(pod).is_some_and(|uid| owners.contains(&uid))).collect()
    }

    fn available(&self, said: i64, ready: i64) -> Count {
        ("availableReplicas", said, if self.has_true_clocks { ready } else { said })
    }

    fn of_replica_set(&self, set: &ReplicaSet) -> Option<Vec<Count>> {
        let (status, pods) = (set.status.as_ref()?, self.pods_of(&[set.uid()]));
        Some(vec![
            generation(&set.metadata, status.observed_generation),
            ("replicas", status.replicas.into(), count(&pods, is_active)),
            ("readyReplicas", number(status.ready_replicas), count(&pods, serves)),
            self.available(number(status.available_replicas), count(&pods, serves)),
        ])
    }

    fn of_deployment(&self, deployment: &Deployment) -> Option<Vec<Count>> {
        let (spec, status) = (deployment.spec.as_ref()?, deployment.status.as_ref()?);
        let sets = self.sets.iter().filter(|set| controller_of(set.metadata()) == Some(deployment.uid()));
        let pods = self.pods_of(&sets.map(|set| set.uid()).collect::<Vec<_>>());
        Some(vec![
            generation(&deployment.metadata, status.observed_generation),
            ("replicas", number(status.replicas), count(&pods, is_active)),
            ("readyReplicas", number(status.ready_replicas), count(&pods, serves)),
            ("updatedReplicas", number(status.updated_replicas), count(&pods, is_of(&spec.template))),
            self.available(number(status.available_replicas), count(&pods, serves)),
        ])
    }

    fn of_workload(&self, key: &str, workload: &Parts<Excerpt>) -> Option<Vec<Count>> {
        let (spec, status, pods) =
            (workload.spec.as_ref()?, workload.status.as_ref()?, self.pods_of(&[workload.uid()]));
        let generation = generation(&workload.metadata, Some(status.observed_generation));
        if key.starts_with(STATEFUL_SETS) {
            let ready = count(&pods, |pod| !is_terminal(pod) && is_ready(pod));
            return Some(vec![
                generation,
                ("replicas", status.replicas, count(&pods, |_| true)),
                ("readyReplicas", status.ready_replicas, ready),
                self.available(status.available_replicas, ready),
                ("updatedReplicas", status.updated_replicas, count(&pods, is_of(&spec.template))),
            ]);
        }
        if key.starts_with(DAEMON_SETS) {
            let nodes: BTreeSet<&str> = pods.iter().map(|pod| daemon_node(pod)).collect();
            let said = status.current_number_scheduled + status.number_misscheduled;
            return Some(vec![generation, ("nodes with a pod", said, nodes.iter().map(|_| 1).sum())]);
        }
        key.starts_with(JOBS).then(|| {
            let active = status.active.as_i64().unwrap_or(0);
            vec![
                ("active", active, count(&pods, is_active)),
                ("ready", status.ready, count(&pods, serves)),
                ("terminating", status.terminating, count(&pods, |pod| !is_active(pod) && !is_terminal(pod))),
            ]
        })
    }

    fn of_budget(&self, budget: &Budget) -> Option<Vec<Count>> {
        let (selector, status) = (budget.spec.as_ref()?.selector.as_ref()?, budget.status.as_ref()?);
        let has_failed = status.conditions.iter().flatten().any(|condition| condition.reason == "SyncFailed");
        let is_evicted = |pod: &Pod| status.disrupted_pods.as_ref().is_some_and(|pods| pods.contains_key(pod.name()));
        let is_healthy = |pod: &Pod| {
            pod.namespace() == budget.namespace()
                && selector::matches(selector, pod.labels())
                && serves(pod)
                && !is_evicted(pod)
        };
        let healthy = ("currentHealthy", status.current_healthy.into(), count(&self.pods, is_healthy));
        (!has_failed).then(|| vec![generation(&budget.metadata, status.observed_generation), healthy])
    }

    fn of_quota(&self, quota: &Quota) -> Option<Vec<Count>> {
        let pods: Vec<&Pod> = self.pods.iter().copied().filter(|pod| pod.namespace() == quota.namespace).collect();
        // A terminating pod counts only until its grace period is over.
        let is_clear = pods.iter().all(|pod| is_active(pod) || is_terminal(pod));
        Some(vec![("used pods", quota.used_pods.filter(|_| is_clear)?, count(&pods, is_active))])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::{Value, json};

    /// Returns a history with an owner of one ready pod.
    fn history(resource: &str, kind: &str, status: &Value) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let owner = json!({"metadata": {"generation": 2}, "spec": {"selector": {}, "template": {}}, "status": status});
        history.object(resource, "o", None, owner);
        let pod = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        history.object("core/pods", "p", Some(&format!("apps/{kind}/o")), pod);
        history
    }

    #[test]
    fn each_count_of_a_status_must_be_true() {
        let set = json!({"observedGeneration": 2, "replicas": 1, "readyReplicas": 1, "availableReplicas": 1});
        let stateful = json!({"observedGeneration": 2, "replicas": 1, "readyReplicas": 1, "updatedReplicas": 1, "availableReplicas": 1});
        for (resource, kind, status) in [
            ("apps/replicasets", "ReplicaSet", set),
            ("apps/statefulsets", "StatefulSet", stateful),
            ("apps/daemonsets", "DaemonSet", json!({"observedGeneration": 2, "currentNumberScheduled": 1})),
            ("batch/jobs", "Job", json!({"active": 1, "ready": 1})),
        ] {
            history(resource, kind, &status).passes(check, Guarantee::C67, 1);
            for field in status.as_object().unwrap().keys() {
                let mut wrong = status.clone();
                wrong[field] = 0.into();
                history(resource, kind, &wrong).flags(check, "0 in its status instead of");
            }
        }
    }

    #[test]
    fn a_status_may_lag_behind_a_pod_that_has_just_changed() {
        let mut history = history("batch/jobs", "Job", &json!({"active": 1, "ready": 1}));
        history.at(595).delete("core/pods/default/p").passes(check, Guarantee::C67, 0);
    }
}
