//! Jobs and CronJobs. A run that is in progress does not hide the failures before it.

use super::problems;
use super::workload::{of_plan, pods};
use crate::finding::Finding;
use crate::planner::Planner;
use crate::view::{Seen, View, last_seen, or_empty};
use api::batch::v1::{CronJob, Job, JobCondition};
use api::core::v1::Pod;
use api::{ObjectExt, SignedDuration};
use controllers::cronjob;

/// Number of failed pods without any success from which a Job counts as failing.
const REPEATED_FAILURES: i32 = 2;
/// Time after a success within which the controller deletes the Jobs beyond the history's limit.
const HISTORY_DELAY: SignedDuration = SignedDuration::from_secs(10);

pub(super) fn job(view: &View<'_>, job: &Job) -> Seen<Finding> {
    if condition(job, "Complete").is_some() {
        return Ok(Finding::healthy("is complete"));
    }
    if let Some(failure) = condition(job, "Failed") {
        let text = format!("{}: {}", or_empty(&failure.reason), or_empty(&failure.message));
        let cause = Finding::cause(text, "correct that, then delete the Job and create it again");
        return Ok(Finding::waiting("has failed").with([cause.with(pods(view, job, |_| true))]));
    }
    let spec = job.spec.clone().unwrap_or_default();
    let status = job.status.clone().unwrap_or_default();
    let [active, failed, succeeded] = [status.active, status.failed, status.succeeded].map(Option::unwrap_or_default);
    let finding = Finding::waiting(format!("is not complete (active pods: {active}, failed pods: {failed})"));
    if spec.suspend == Some(true) {
        return Ok(finding.with([suspended()]));
    }
    if spec.parallelism == Some(0) {
        return Ok(finding.with([Finding::cause("its parallelism is 0", "raise spec.parallelism")]));
    }
    if let Some(manager) = spec.managed_by.filter(|it| it != "kubernetes.io/job-controller") {
        let text = format!("it is managed by {manager}, and not by the built-in controller");
        return Ok(finding.with([Finding::waiting(text).next("check that this controller runs")]));
    }
    let keeps_failing = active == 0 || (failed >= REPEATED_FAILURES && succeeded == 0);
    let pods = pods(view, job, |pod| keeps_failing || !api::pod::is_terminal(pod));
    let plan = Planner::new(view, job).reading::<Pod>().map(|it| it.plan(controllers::job::ROW));
    let finding = finding.with(pods).with(of_plan(view, &job.metadata, plan));
    let is_running = finding.children.is_empty() && status.ready > Some(0) && status.ready == status.active;
    let healthy = format!("is running, and its pods are ready (failed pods: {failed})");
    Ok(if is_running { Finding::healthy(healthy) } else { finding })
}

fn condition<'a>(job: &'a Job, name: &str) -> Option<&'a JobCondition> {
    job.status.as_ref()?.conditions.iter().flatten().find(|it| it.type_ == name && it.status == "True")
}

pub(super) fn cron_job(view: &View<'_>, cron: &CronJob) -> Seen<Finding> {
    if cron.spec.suspend == Some(true) {
        return Ok(Finding::waiting("starts no Jobs").with([suspended()]));
    }
    let has_finished = |job: &&Job| ["Complete", "Failed"].into_iter().any(|name| condition(job, name).is_some());
    let (finished, active): (Vec<_>, Vec<_>) = view.controlled::<Job>(cron)?.into_iter().partition(has_finished);
    let [finished, active] = [finished, active].map(|jobs| jobs.into_iter().max_by_key(|it| it.created()));
    let mut findings = problems(view, active.into_iter().chain(finished));
    let plan = Planner::new(view, cron).reading::<Job>()?.plan(cronjob::CronJobs::default());
    if let Some(active) = active {
        if let Some(note) = plan.notes.iter().find(|it| it.reason == "JobAlreadyActive") {
            let next = format!("wait for Job {}, which began at {}, or delete it", active.name(), active.created());
            findings.push(Finding::cause(&note.message, next));
        }
        findings.extend(replaced(view, cron, finished));
    }
    findings.extend(of_plan(view, &cron.metadata, Ok(plan)));
    Ok(Finding::judged(findings, "is healthy", "has a run that is late or has not succeeded"))
}

/// Returns a cause if the last run was replaced before it had finished, which leaves no Job behind.
fn replaced(view: &View<'_>, cron: &CronJob, finished: Option<&Job>) -> Option<Finding> {
    Some(&cron.spec).filter(|it| or_empty(&it.concurrency_policy) == "Replace")?;
    let deleted_at = last_seen(view.events(&cron.metadata, &["SuccessfulDelete"]).first()?);
    let succeeded_at = cron.status.as_ref().and_then(|it| it.last_successful_time.as_ref()).map(|it| it.0);
    let failed_at = finished.and_then(|job| condition(job, "Failed")?.last_transition_time.as_ref()).map(|it| it.0);
    succeeded_at.max(failed_at).is_none_or(|at| deleted_at.duration_since(at) > HISTORY_DELAY).then(|| {
        Finding::cause(
            "its last run was replaced by the next before it had finished",
            "schedule it less often, or change spec.concurrencyPolicy",
        )
    })
}

fn suspended() -> Finding {
    Finding::cause("it is suspended", "set spec.suspend to false")
}
