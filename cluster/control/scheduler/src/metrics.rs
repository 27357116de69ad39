//! The scheduler's metrics, with kube-scheduler's names and buckets.

use crate::queue::Sizes;
use crate::scheduler::{Job, Outcome, Task};
use std::time::Duration;
use telemetry::{Kind, Metric, Registry, Text, exponential};

const BUCKETS: &[f64] = &exponential::<15>(0.001, 2.0);

const ALGORITHM: Metric<0> =
    Metric::histogram("scheduler_scheduling_algorithm_duration_seconds", &[], BUCKETS, "Time to choose a node.");
const ATTEMPTS: Metric<2> =
    Metric::counter("scheduler_schedule_attempts_total", &["profile", "result"], "Attempts to schedule a pod.");
const ATTEMPT_DURATION: Metric<2> = Metric::histogram(
    "scheduler_scheduling_attempt_duration_seconds",
    &["profile", "result"],
    BUCKETS,
    "Time to choose a node and write the result.",
);
const POD_DURATION: Metric<1> = Metric::histogram(
    "scheduler_pod_scheduling_sli_duration_seconds",
    &["attempts"],
    &exponential::<20>(0.01, 2.0),
    "Time from a pod's first attempt to its binding.",
);
/// Number of attempts from which pods share a series, as in upstream.
const MANY_ATTEMPTS: u32 = 15;

/// Adds the sizes of the queues to the response to a scrape.
pub fn write_pending(text: &mut Text, sizes: Sizes) {
    let Sizes { active, backoff, gated, unschedulable, .. } = sizes;
    let mut family = text.family("scheduler_pending_pods", Kind::Gauge, "Pods that wait for a node.");
    for (queue, pods) in [("active", active), ("backoff", backoff), ("gated", gated), ("unschedulable", unschedulable)]
    {
        family.sample(&[("queue", queue)], pods);
    }
}

/// Records the time that the decision for a job took.
pub(crate) fn decided(registry: &Registry, job: &Job, duration: Duration) {
    if job.task != Task::ReportGated {
        registry.observe(ALGORITHM, [], duration);
    }
}

/// Records the end of a job. `attempts` has the number of the pod's attempts, and the time from the first to this one.
pub(crate) fn finished(
    registry: &Registry,
    job: &Job,
    outcome: &Outcome,
    attempts: (u32, Duration),
    duration: Duration,
) {
    let result = match (&job.task, outcome) {
        (Task::ReportGated, _) => return,
        (Task::Fail(_), _) => "unschedulable",
        (Task::Bind(_), Outcome::Failed | Outcome::Gone) => "error",
        (Task::Bind(_), Outcome::Done) => {
            let (count, earlier) = attempts;
            let count = if count < MANY_ATTEMPTS { count.to_string() } else { format!("{MANY_ATTEMPTS}+") };
            registry.observe(POD_DURATION, [&count], earlier + duration);
            "scheduled"
        }
    };
    registry.add(ATTEMPTS, [&job.pod.profile.name, result], 1);
    registry.observe(ATTEMPT_DURATION, [&job.pod.profile.name, result], duration);
}
