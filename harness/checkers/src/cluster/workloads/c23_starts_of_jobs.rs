//! C23: each scheduled time of a CronJob starts at most one Job, and a finished Job starts no pod.

use crate::cluster::World;
use crate::cluster::excerpts::JOBS;
use crate::cluster::workload_facts::controller_of;
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use std::collections::BTreeSet;

/// Checks each creation of a Job's pod and of a CronJob's Job. With the policy `Forbid`, the other Jobs must have
/// finished.
///
/// Until the CronJob's status records a scheduled time, its Job is the only trace of it. If a user deletes the Job, it
/// may be created again.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C23);
    let timeline = &world.timeline;
    let mut ticks = BTreeSet::new();
    for commit in world.commits {
        if let Some(job) = timeline.creator(commit, "Job") {
            findings.tested(1);
            if job.is_finished() {
                findings.violated(commit.at_ns, format!("{} was created after its Job had finished", commit.key));
            }
        }
        let (Some(cron), Some(job)) = (timeline.creator(commit, "CronJob"), commit.excerpt(JOBS)) else { continue };
        let annotations = job.metadata.annotations.as_ref();
        let Some(tick) = annotations.and_then(|all| all.get("batch.kubernetes.io/cronjob-scheduled-timestamp")) else {
            continue;
        };
        findings.tested(1);
        let recorded = cron.status.as_ref().and_then(|status| status.last_schedule_time.as_ref());
        let is_recorded = recorded.is_some_and(|time| tick.parse().is_ok_and(|tick| time.0 >= tick));
        if !ticks.insert((cron.uid(), tick)) && (is_recorded || !world.is_deleted_by_user(commit)) {
            findings.violated(commit.at_ns, format!("{} is the second Job of the tick {tick}", commit.key));
        }
        let mut others =
            timeline.below(JOBS).filter_map(|(key, _)| timeline.at_revision(key, commit.revision - 1)?.excerpt());
        if cron.spec.as_ref().is_some_and(|spec| spec.concurrency_policy == "Forbid")
            && let Some(other) = others.find(|it| controller_of(&it.metadata) == Some(cron.uid()) && !it.is_finished())
        {
            findings.violated(
                commit.at_ns,
                format!("{} started beside {}, which its policy forbids", commit.key, other.name()),
            );
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    fn started(policy: &str, ticks: [&str; 2]) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.object("batch/cronjobs", "c", None, json!({"spec": {"concurrencyPolicy": policy}}));
        for (name, tick) in ["a", "b"].into_iter().zip(ticks) {
            let job = json!({"metadata": {"annotations": {"batch.kubernetes.io/cronjob-scheduled-timestamp": tick}}});
            history.object("batch/jobs", name, Some("batch/CronJob/c"), job);
        }
        history
    }

    #[test]
    fn jobs_of_a_cron_job_have_different_ticks_and_keep_its_policy() {
        started("Allow", ["1", "2"]).passes(check, Guarantee::C23, 2);
        started("Allow", ["1", "1"]).flags(check, "second Job of the tick");
        started("Forbid", ["1", "2"]).flags(check, "which its policy forbids");
    }

    #[test]
    fn a_finished_job_gets_no_pod() {
        let mut history = ClusterHistoryBuilder::new();
        history.object(
            "batch/jobs",
            "j",
            None,
            json!({"status": {"conditions": [{"type": "Failed", "status": "True"}]}}),
        );
        history.object("core/pods", "a", Some("batch/Job/j"), json!({})).flags(check, "after its Job had finished");
    }

    #[test]
    fn a_tick_starts_again_only_if_a_user_has_deleted_its_only_trace() {
        let restarted = |recorded: &str, deleted: &str| {
            let mut history = ClusterHistoryBuilder::new();
            history.object("batch/cronjobs", "c", None, json!({"status": {"lastScheduleTime": recorded}}));
            let tick = json!({"batch.kubernetes.io/cronjob-scheduled-timestamp": "2025-01-01T00:02:00Z"});
            for _ in 0..2 {
                history.object("batch/jobs", "a", Some("batch/CronJob/c"), json!({"metadata": {"annotations": tick}}));
                history.delete("batch/jobs/default/a").asks("delete", deleted);
            }
            history
        };
        restarted("2025-01-01T00:01:00Z", "jobs default/a").passes(check, Guarantee::C23, 2);
        restarted("2025-01-01T00:01:00Z", "jobs default/b").flags(check, "second Job of the tick");
        restarted("2025-01-01T00:02:00Z", "jobs default/a").flags(check, "second Job of the tick");
    }
}
