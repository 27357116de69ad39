//! C22: a Job counts each of its successes once.

use crate::cluster::World;
use crate::cluster::excerpts::JOBS;
use crate::cluster::facts::{controller_uid, is_terminating, pod_phase};
use crate::cluster::workload_facts::{JOB_TRACKING, has_finalizer};
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// The successes of a Job: indexes, or UIDs of pods that have none.
#[derive(Default)]
struct Successes<'a> {
    all: BTreeSet<&'a str>,
    /// The successes that must be counted. A pod that was deleted or released before it succeeded is optional.
    certain: BTreeSet<&'a str>,
    counted: usize,
}

/// Checks that `status.succeeded` never falls and never exceeds the successes in the store, and that it has all of them
/// when the Job is complete.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C22);
    let mut jobs: BTreeMap<&str, Successes<'_>> = BTreeMap::new();
    for commit in world.commits {
        if let Some(pod) = commit.pods().1.filter(|pod| pod_phase(pod) == "Succeeded")
            && let Some(successes) = controller_uid(pod).and_then(|job| jobs.get_mut(job))
        {
            let success =
                pod.labels().get("batch.kubernetes.io/job-completion-index").map_or(pod.uid(), String::as_str);
            successes.all.insert(success);
            if !is_terminating(pod) && has_finalizer(&pod.metadata, JOB_TRACKING) {
                successes.certain.insert(success);
            }
        }
        let Some(job) = commit.excerpt(JOBS) else { continue };
        let successes = jobs.entry(job.uid()).or_default();
        let counted = job.status.as_ref().map_or(0, |status| status.succeeded);
        let due = if job.has_condition("Complete") { successes.certain.len() } else { 0 };
        let possible = successes.counted.max(due)..=successes.all.len();
        findings.tested(u64::from(counted != successes.counted));
        if !possible.contains(&counted) {
            let (key, revision, least, most) = (&commit.key, commit.revision, possible.start(), possible.end());
            let text = format!("{key} counts {counted} successes at revision {revision} instead of {least} to {most}");
            findings.violated(commit.at_ns, text);
        }
        successes.counted = counted;
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    fn completes_with(succeeded: u32) -> ClusterHistoryBuilder {
        let pod = json!({"metadata": {"finalizers": [JOB_TRACKING]}, "status": {"phase": "Succeeded"}});
        let status = json!({"succeeded": succeeded, "conditions": [{"type": "Complete", "status": "True"}]});
        let mut history = ClusterHistoryBuilder::new();
        history.object("batch/jobs", "j", None, json!({})).object("core/pods", "a", Some("batch/Job/j"), pod);
        history.object("batch/jobs", "j", None, json!({"status": status}));
        history
    }

    #[test]
    fn success_is_counted_exactly_once() {
        completes_with(1).passes(check, Guarantee::C22, 1);
        completes_with(2).flags(check, "counts 2 successes");
        completes_with(0).flags(check, "counts 0 successes");
    }
}
