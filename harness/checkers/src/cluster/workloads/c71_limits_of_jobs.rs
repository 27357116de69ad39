//! C71: a Job creates no pod beyond its limits, and finishes only for a reason.

use crate::cluster::excerpts::{Excerpt, JOBS, Spec};
use crate::cluster::facts::{controller_uid, is_active, is_terminal, is_terminating, pod_phase};
use crate::cluster::objects::Parts;
use crate::cluster::workload_facts::{JOB_TRACKING, has_finalizer};
use crate::cluster::{Pod, World};
use crate::findings::Findings;
use record::{CONVERGE_NS, Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Checks each creation of a Job's pod against parallelism, completions, indexes, the replacement policy and the
/// backoff limit. The controller's cache may lag, but then it overestimates the running pods. Checks that each status
/// counts only actual failures, and that a Job finishes only with enough successes or failures, and without running
/// pods.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C71);
    let mut jobs: BTreeMap<&str, Job<'_>> = BTreeMap::new();
    for commit in world.commits {
        let (old, new) = commit.pods();
        let wrong = if let Some(object) = commit.excerpt(JOBS) {
            let job = jobs.entry(object.uid()).or_insert_with(|| Job::new(object));
            job.update(object);
            job.wrong_status()
        } else if let Some(job) = new.or(old).and_then(controller_uid).and_then(|uid| jobs.get_mut(uid)) {
            let wrong = new.filter(|_| commit.creates()).and_then(|pod| job.wrong_creation(pod));
            job.pod_changed(old, new);
            wrong
        } else {
            continue;
        };
        findings.tested(1);
        if let Some(what) = wrong {
            findings.violated(commit.at_ns, format!("{} at revision {} {what}", commit.key, commit.revision));
        }
    }
    for (key, _) in world.timeline.below(JOBS) {
        let job = world.timeline.at_end(key).and_then(|job| jobs.get(job.uid()));
        if let Some(restarts) = job.and_then(|job| job.excess_restarts(world)) {
            findings.violated(
                world.record.ended_ns,
                format!("{key} goes on after {restarts} restarts, beyond its backoff limit"),
            );
        }
    }
    findings.verdict()
}

struct Job<'a> {
    object: &'a Parts<Excerpt>,
    /// Largest parallelism so far.
    parallelism: usize,
    /// Pods that have not ended, by UID.
    pods: BTreeMap<&'a str, &'a Pod>,
    /// Successes that the controller must count: indexes, or UIDs of pods that have none.
    successes: BTreeSet<&'a str>,
    /// UIDs of pods that failed, or were deleted before they ended.
    failures: BTreeSet<&'a str>,
    /// True if its pods restart failed containers. These restarts count towards the backoff limit.
    has_restarts: bool,
}

fn identity(pod: &Pod) -> &str {
    pod.labels().get("batch.kubernetes.io/job-completion-index").map_or(pod.uid(), String::as_str)
}

impl<'a> Job<'a> {
    fn new(object: &'a Parts<Excerpt>) -> Self {
        let (pods, successes, failures) = Default::default();
        Self { object, parallelism: 0, pods, successes, failures, has_restarts: false }
    }

    fn update(&mut self, object: &'a Parts<Excerpt>) {
        self.object = object;
        self.parallelism = self.parallelism.max(object.spec.as_ref().map_or(0, |spec| spec.parallelism));
    }

    fn pod_changed(&mut self, old: Option<&'a Pod>, new: Option<&'a Pod>) {
        let Some(pod) = new.or(old) else { return };
        let has_succeeded = pod_phase(pod) == "Succeeded";
        if has_succeeded && !is_terminating(pod) && has_finalizer(&pod.metadata, JOB_TRACKING) {
            self.successes.insert(identity(pod));
        }
        if !has_succeeded && (new.is_none() || !is_active(pod)) {
            self.failures.insert(pod.uid());
        }
        self.has_restarts |= pod.spec.as_ref().is_some_and(|spec| spec.restart_policy.as_deref() == Some("OnFailure"));
        match new.filter(|pod| !is_terminal(pod)) {
            Some(pod) => drop(self.pods.insert(pod.uid(), pod)),
            None => drop(self.pods.remove(pod.uid())),
        }
    }

    fn wrong_creation(&self, pod: &Pod) -> Option<String> {
        let spec: &Spec = self.object.spec.as_ref()?;
        let waits_for_ends = spec.pod_replacement_policy == "Failed";
        let others: Vec<&Pod> = self.pods.values().copied().filter(|it| waits_for_ends || is_active(it)).collect();
        let failed = self.object.status.as_ref().map_or(0, |status| status.failed);
        let beyond = if others.len() >= self.parallelism {
            format!("beside {} pods, with a parallelism of {}", others.len(), self.parallelism)
        } else if self.successes.contains(identity(pod)) || others.iter().any(|it| identity(it) == identity(pod)) {
            format!("for index {}, which has succeeded or has a pod", identity(pod))
        } else if spec.completions.is_some_and(|wanted| others.len() + self.successes.len() >= wanted) {
            format!("although {} pods and {} successes are enough", others.len(), self.successes.len())
        } else if self.object.status.as_ref().is_some_and(|status| status.succeeded >= spec.successes_needed()) {
            "although its Job had counted enough successes".to_owned()
        } else if failed > spec.backoff_limit {
            format!("after {failed} failures, with a backoff limit of {}", spec.backoff_limit)
        } else {
            return None;
        };
        Some(format!("was created {beyond}"))
    }

    /// Returns the restarts of the pods that are active at the end, if they have exceeded the limit for [`CONVERGE_NS`]
    /// without faults.
    fn excess_restarts(&self, world: &World<'_>) -> Option<usize> {
        let then_ns = world.record.ended_ns.checked_sub(CONVERGE_NS).filter(|ns| *ns >= world.quiet_ns)?;
        let active = world.lives.iter().filter(|life| self.pods.get(life.uid).is_some_and(|pod| is_active(pod)));
        let statuses =
            active.filter_map(|life| life.versions.iter().rfind(|it| it.at_ns <= then_ns)?.pod.status.as_ref());
        let restarts = statuses.flat_map(|status| &status.containers).map(|container| container.restarts).sum();
        let is_managed = self.object.metadata.deletion_timestamp.is_none();
        (is_managed && restarts > self.object.spec.as_ref()?.backoff_limit).then_some(restarts)
    }

    fn wrong_status(&self) -> Option<String> {
        let (spec, status) = (self.object.spec.as_ref()?, self.object.status.as_ref()?);
        let (failures, has_exceeded) =
            (self.failures.len(), self.object.reason("Failed") == Some("BackoffLimitExceeded"));
        // A Job that is about to fail counts the pods that it still has as failures.
        if status.failed > failures && !self.object.has_condition("FailureTarget") {
            Some(format!("counts {} failures, but had {failures}", status.failed))
        } else if has_exceeded && failures <= spec.backoff_limit && !self.has_restarts {
            Some(format!("has failed after {failures} failures, with a backoff limit of {}", spec.backoff_limit))
        } else if self.object.has_condition("Complete") && status.succeeded < spec.successes_needed() {
            Some(format!("is complete after only {} successes", status.succeeded))
        } else {
            self.pods
                .values()
                .next()
                .filter(|_| self.object.is_finished())
                .map(|pod| format!("has finished while {} runs", pod.name()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::{Value, json};

    /// Returns the history of a Job with a backoff limit of 1, whose pods are created and reach these phases one by
    /// one. Then the Job gets `status`.
    fn history(parallelism: u32, completions: u32, phases: &[&str], status: &Value) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let spec = json!({"parallelism": parallelism, "completions": completions, "backoffLimit": 1});
        history.object("batch/jobs", "j", None, json!({"spec": spec}));
        for (number, phase) in phases.iter().enumerate() {
            let pod = json!({"metadata": {"finalizers": [JOB_TRACKING]}, "status": {"phase": phase}});
            history.object("core/pods", &format!("p{number}"), Some("batch/Job/j"), pod);
        }
        history.object("batch/jobs", "j", None, json!({"spec": spec, "status": status}));
        history
    }

    #[test]
    fn pods_are_created_within_parallelism_and_completions() {
        history(1, 2, &["Failed", "Succeeded", "Running"], &json!({})).passes(check, Guarantee::C71, 5);
        history(1, 2, &["Running", "Running"], &json!({})).flags(check, "with a parallelism of 1");
        history(2, 2, &["Succeeded", "Running", "Running"], &json!({})).flags(check, "are enough");
    }

    #[test]
    fn a_job_finishes_only_for_a_reason() {
        let failed = json!({"conditions": [{"type": "Failed", "status": "True", "reason": "BackoffLimitExceeded"}]});
        history(1, 1, &["Failed", "Failed"], &failed).passes(check, Guarantee::C71, 4);
        history(1, 1, &["Failed"], &failed).flags(check, "has failed after 1 failures");
        history(1, 1, &["Failed", "Failed", "Running"], &failed).flags(check, "has finished while p2 runs");
        history(1, 1, &["Failed"], &json!({"failed": 2})).flags(check, "counts 2 failures, but had 1");
        let complete = json!({"succeeded": 1, "conditions": [{"type": "Complete", "status": "True"}]});
        history(1, 2, &["Succeeded"], &complete).flags(check, "is complete after only 1");
    }

    #[test]
    fn restarts_of_containers_count_towards_the_backoff_limit() {
        let restarted = |count: u32| {
            let mut history = ClusterHistoryBuilder::new();
            let pod = json!({"status": {"containerStatuses": [{"name": "main", "restartCount": count}]}});
            history.object("batch/jobs", "j", None, json!({"spec": {"parallelism": 1, "backoffLimit": 2}}));
            history.object("core/pods", "p", Some("batch/Job/j"), pod);
            history
        };
        restarted(1).passes(check, Guarantee::C71, 2);
        restarted(3).flags(check, "goes on after 3 restarts");
    }
}
