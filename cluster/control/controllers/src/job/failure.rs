//! Handles failed pods: the Job's pod failure policy, the failures of an index, and the delay before a replacement.

use super::{View, is_tracked};
use crate::fields::annotate;
use crate::pod;
use api::batch::v1::PodFailurePolicyRule;
use api::core::v1::Pod;
use api::{ObjectExt, ObjectMeta, Timestamp};
use client::Key;
use std::time::Duration;

/// Annotations with the failures that a pod's index had before it.
const COUNTED: &str = "batch.kubernetes.io/job-index-failure-count";
const IGNORED: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
/// Delay after the first failure, and the limit up to which it doubles, as upstream.
const INITIAL_DELAY: Duration = Duration::from_secs(10);
const MAX_DELAY: Duration = Duration::from_secs(600);

/// The action of a pod failure policy.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    Count,
    Ignore,
    FailIndex,
    FailJob { message: String },
}

/// Returns the action of the first rule that matches a failed pod.
pub(super) fn action(view: &View<'_>, pod: &Pod) -> Action {
    let mut rules = view.spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules).enumerate();
    match rules.find_map(|(place, rule)| Some((rule.action.as_str(), place, cause(rule, pod)?))) {
        Some(("Ignore", ..)) => Action::Ignore,
        Some(("FailIndex", ..)) => Action::FailIndex,
        Some(("FailJob", place, cause)) => {
            Action::FailJob { message: format!("{cause} matching FailJob rule at index {place}") }
        }
        Some(_) | None => Action::Count,
    }
}

/// Returns the exit code or condition of a pod that matches a rule.
fn cause(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    let key = Key::of(pod);
    if let Some(codes) = &rule.on_exit_codes {
        return pod::container_statuses(pod).find_map(|container| {
            let (name, code) = (&container.name, container.state.as_ref()?.terminated.as_ref()?.exit_code);
            let is_meant = codes.container_name.as_ref().is_none_or(|meant| meant == name);
            let matches = is_meant && code != 0 && codes.values.contains(&code) == (codes.operator == "In");
            matches.then(|| format!("Container {name} for pod {key} failed with exit code {code}"))
        });
    }
    let pattern = rule.on_pod_conditions.iter().flatten().find(|pattern| {
        pod::condition(pod, &pattern.type_).is_some_and(|it| it.status == pattern.status.as_deref().unwrap_or("True"))
    })?;
    Some(format!("Pod {key} has condition {}", pattern.type_))
}

/// The failure counts of one index. Each pod passes them on to its replacement.
#[derive(Clone, Copy, Default)]
pub(super) struct Failures {
    pub counted: u32,
    ignored: u32,
}

impl Failures {
    /// Returns the failures before a pod.
    pub(super) fn before(pod: &Pod) -> Self {
        let number = |key: &str| pod.annotations().get(key).and_then(|text| text.parse().ok()).unwrap_or(0);
        Self { counted: number(COUNTED), ignored: number(IGNORED) }
    }

    /// Returns the failures including that of a pod.
    pub(super) fn after(view: &View<'_>, pod: &Pod) -> Self {
        let mut failures = Self::before(pod);
        let number = if action(view, pod) == Action::Ignore { &mut failures.ignored } else { &mut failures.counted };
        *number = number.saturating_add(1);
        failures
    }

    pub(super) fn total(self) -> u32 {
        self.counted.saturating_add(self.ignored)
    }

    pub(super) fn write_to(self, metadata: &mut ObjectMeta) {
        annotate(metadata, COUNTED, self.counted);
        if self.ignored > 0 {
            annotate(metadata, IGNORED, self.ignored);
        }
    }
}

/// Returns the time until a Job may create pods again, by the failures since its last success.
pub(super) fn delay_of_job(view: &View<'_>) -> Duration {
    let ended = |pod: &Pod| ended_at(pod, view.now);
    let last_success = view.pods.iter().filter(|pod| pod::phase(pod) == "Succeeded").map(|pod| ended(pod)).max();
    // Pods that the controller itself deleted do not count as failures.
    let is_failure = |pod: &&&Pod| pod::phase(pod) == "Failed" && (!pod.is_terminating() || is_tracked(pod));
    let failed = || view.pods.iter().filter(is_failure).filter(|pod| Some(ended(pod)) > last_success);
    let number = u32::try_from(failed().count()).unwrap_or(u32::MAX);
    failed().max_by_key(|pod| ended(pod)).map_or(Duration::ZERO, |last| delay(last, number, view.now))
}

/// Returns the time until `last`, the last of `failures` consecutive failed pods, may be replaced.
pub(super) fn delay(last: &Pod, failures: u32, now: Timestamp) -> Duration {
    let whole = INITIAL_DELAY
        .saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1)))
        .min(rt::knobs::timer("Job backoff", MAX_DELAY));
    whole.saturating_sub(now.duration_since(ended_at(last, now)).unsigned_abs())
}

/// Returns the time at which a pod terminated, or its creation time if that is missing or in the future.
fn ended_at(pod: &Pod, now: Timestamp) -> Timestamp {
    let ends =
        pod::container_statuses(pod).filter_map(|it| it.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref());
    ends.map(|time| time.0).max().filter(|end| *end <= now).unwrap_or(pod.created())
}
