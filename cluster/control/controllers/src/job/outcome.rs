//! Decides whether a Job succeeds or fails, with upstream's reasons in upstream's order.
//!
//! The outcome is first recorded as `SuccessCriteriaMet` or `FailureTarget`, and never changes afterwards. `Complete`
//! or `Failed` follows when all pods have terminated.

use super::failure::{self, Action};
use super::indexes::Indexes;
use super::tally::Tally;
use super::{View, is_tracked, true_condition};
use crate::fields::size;
use crate::{pod, wall};
use api::batch::v1::{JobStatus, SuccessPolicyRule};
use api::object::seconds;
use client::Plan;
use std::time::Duration;

const SUCCEEDS: &str = "SuccessCriteriaMet";
const FAILS: &str = "FailureTarget";

const POLICY: &str = "PodFailurePolicy";
const BACKOFF: &str = "BackoffLimitExceeded";
const DEADLINE: &str = "DeadlineExceeded";
const TOO_MANY_INDEXES: &str = "MaxFailedIndexesExceeded";
const INDEXES: &str = "FailedIndexes";

pub(super) struct Outcome {
    pub is_success: bool,
    reason: String,
    message: String,
}

impl Outcome {
    pub(super) fn recorded(status: &JobStatus) -> Option<Self> {
        let condition = true_condition(status, SUCCEEDS).or_else(|| true_condition(status, FAILS))?.clone();
        let (reason, message) = (condition.reason.unwrap_or_default(), condition.message.unwrap_or_default());
        Some(Self { is_success: condition.type_ == SUCCEEDS, reason, message })
    }

    pub(super) fn decide(view: &View<'_>, status: &JobStatus, tally: &Tally<'_>) -> Option<Self> {
        let outcome =
            |is_success, (reason, message): (&str, String)| Self { is_success, reason: reason.to_owned(), message };
        failure(view, status, tally)
            .map(|why| outcome(false, why))
            .or_else(|| Some(outcome(true, success(view, tally)?)))
    }

    pub(super) fn record(&self, view: &View<'_>, status: &mut JobStatus) {
        view.set_condition(status, if self.is_success { SUCCEEDS } else { FAILS }, true, &self.reason, &self.message);
    }

    pub(super) fn finish(&self, view: &View<'_>, status: &mut JobStatus, plan: &mut Plan) {
        view.set_condition(
            status,
            if self.is_success { "Complete" } else { "Failed" },
            true,
            &self.reason,
            &self.message,
        );
        if self.is_success {
            // The start may have been written by a leader whose clock was ahead.
            status.completion_time = status.start_time.clone().max(Some(seconds(view.now)));
            plan.note(view.job, "Completed", "Job completed");
        } else {
            let known =
                [POLICY, BACKOFF, DEADLINE, TOO_MANY_INDEXES, INDEXES].into_iter().find(|it| *it == self.reason);
            plan.warn(view.job, known.unwrap_or("Failed"), &self.message);
        }
    }
}

/// Returns the time until the Job's deadline has to be checked again, which is zero if it has passed.
pub(super) fn time_left(view: &View<'_>, status: &JobStatus) -> Option<Duration> {
    let deadline_s = view.spec.active_deadline_seconds.filter(|_| !view.is_suspended())?;
    Some(wall::wait(status.start_time.as_ref()?.0, deadline_s, view.now))
}

fn failure(view: &View<'_>, status: &JobStatus, tally: &Tally<'_>) -> Option<(&'static str, String)> {
    for pod in view.pods.iter().filter(|pod| is_tracked(pod) && view.has_failed(pod)) {
        if let Action::FailJob { message } = failure::action(view, pod) {
            return Some((POLICY, message));
        }
    }
    let limit = view.spec.backoff_limit.map_or(usize::MAX, size);
    let failed_indexes = tally.failed_indexes.len();
    let (reason, message) = if tally.failed(view) > limit || restarts(view) >= limit.max(1) {
        (BACKOFF, "Job has reached the specified backoff limit")
    } else if time_left(view, status) == Some(Duration::ZERO) {
        (DEADLINE, "Job was active longer than specified deadline")
    } else if view.spec.max_failed_indexes.is_some_and(|most| failed_indexes > size(most)) {
        (TOO_MANY_INDEXES, "Job has exceeded the specified maximal number of failed indexes")
    } else if failed_indexes > 0 && failed_indexes + tally.succeeded(view) >= view.indexes().map_or(0, size) {
        (INDEXES, "Job has failed indexes")
    } else {
        return None;
    };
    Some((reason, message.to_owned()))
}

/// Returns how often containers have failed within pods that still run.
fn restarts(view: &View<'_>) -> usize {
    if view.spec.template.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()) != Some("OnFailure") {
        return 0;
    }
    let running = view.pods.iter().filter(|pod| !pod::is_terminal(pod));
    running.flat_map(|pod| pod::container_statuses(pod)).map(|container| size(container.restart_count)).sum()
}

fn success(view: &View<'_>, tally: &Tally<'_>) -> Option<(&'static str, String)> {
    let completed = &tally.completed_indexes;
    let is_met = |rule: &SuccessPolicyRule| {
        let required = Indexes::parse(rule.succeeded_indexes.as_deref(), view.indexes().unwrap_or(0));
        let reached = match rule.succeeded_indexes {
            Some(_) => required.len() + completed.len() - required.union(completed).len(),
            None => completed.len(),
        };
        reached > 0 && reached >= rule.succeeded_count.map_or(required.len(), size)
    };
    if let Some(place) = view.spec.success_policy.iter().flat_map(|policy| &policy.rules).position(is_met) {
        return Some(("SuccessPolicy", format!("Matched rules at index {place}")));
    }
    let is_complete = tally.succeeded(view) >= view.spec.completions.map_or(1, size) && view.active().next().is_none();
    is_complete.then(|| ("CompletionsReached", "Reached expected number of succeeded pods".to_owned()))
}
