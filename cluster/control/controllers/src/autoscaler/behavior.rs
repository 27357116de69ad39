//! The `behavior` of an autoscaler: stabilisation windows, rate limits and tolerances.

use super::Spec;
use api::Quantity;
use api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules};
use std::cmp::Ordering;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Default window for scaling down, upstream's `--horizontal-pod-autoscaler-downscale-stabilization`.
const DOWN_WINDOW_S: i32 = 300;
/// Default tolerated deviation from a target, upstream's `--horizontal-pod-autoscaler-tolerance`.
const TOLERANCE: f64 = 0.1;
/// The longest window that the API allows.
const MAX_WINDOW_S: i32 = 3600;

/// Reason and message of a condition.
type Reason = (&'static str, &'static str);

/// The proposals and changes of the last hour, each with its time.
#[derive(Default)]
pub(super) struct Recent {
    proposals: Vec<(Duration, i32)>,
    changes: Vec<(Duration, i32)>,
}

fn up(spec: &Spec) -> Option<&HPAScalingRules> {
    spec.behavior.as_ref()?.scale_up.as_ref()
}

fn down(spec: &Spec) -> Option<&HPAScalingRules> {
    spec.behavior.as_ref()?.scale_down.as_ref()
}

/// Returns the range of metric-to-target ratios that cause no scaling.
pub(super) fn tolerated(spec: &Spec) -> RangeInclusive<f64> {
    let tolerance = |rules: Option<&HPAScalingRules>| {
        let own = rules.and_then(|rules| Quantity::parse(&rules.tolerance.as_ref()?.0).ok());
        own.map_or(TOLERANCE, |own| own.nanos() as f64 / 1e9)
    };
    1.0 - tolerance(down(spec))..=1.0 + tolerance(up(spec))
}

fn is_within(at: Duration, seconds: i32, now: Duration) -> bool {
    now.saturating_sub(at) < Duration::from_secs(seconds.unsigned_abs().into())
}

fn within(entries: &[(Duration, i32)], seconds: i32, now: Duration) -> impl Iterator<Item = i32> {
    entries.iter().filter(move |(at, _)| is_within(*at, seconds, now)).map(|(_, number)| *number)
}

fn remember(entries: &mut Vec<(Duration, i32)>, number: i32, now: Duration) {
    entries.retain(|(at, _)| is_within(*at, MAX_WINDOW_S, now));
    entries.push((now, number));
}

impl Recent {
    pub(super) fn scaled(&mut self, from: i32, to: i32, now: Duration) {
        remember(&mut self.changes, to - from, now);
    }

    /// Records a proposal, and returns the size nearest to `current` within the proposals of the stabilisation windows.
    pub(super) fn stabilize(&mut self, spec: &Spec, current: i32, proposed: i32, now: Duration) -> (i32, Reason) {
        if self.proposals.is_empty() {
            remember(&mut self.proposals, current, now);
        }
        remember(&mut self.proposals, proposed, now);
        let window = |rules: Option<&HPAScalingRules>, default| {
            within(&self.proposals, rules.and_then(|rules| rules.stabilization_window_seconds).unwrap_or(default), now)
        };
        let lowest = window(up(spec), 0).fold(proposed, i32::min);
        let highest = window(down(spec), DOWN_WINDOW_S).fold(proposed, i32::max);
        let stable = current.clamp(lowest, highest);
        let why = match stable.cmp(&proposed) {
            Ordering::Equal => ("ReadyForNewScale", "recommended size matches current size"),
            Ordering::Less => (
                "ScaleUpStabilized",
                "recent recommendations were lower than current one, applying the lowest recent recommendation",
            ),
            Ordering::Greater => (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent recommendation",
            ),
        };
        (stable, why)
    }

    /// Returns the size nearest to `wanted` that the bounds and the policies allow.
    pub(super) fn limit(&self, spec: &Spec, current: i32, wanted: i32, now: Duration) -> (i32, Reason) {
        let (least, most) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
        let ceiling =
            up(spec).map_or(current.saturating_mul(2).max(4), |rules| self.policy_limit(rules, current, 1, now));
        let floor = down(spec).map_or(0, |rules| self.policy_limit(rules, current, -1, now));
        if wanted > ceiling && ceiling < most {
            (ceiling, ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate"))
        } else if wanted > most {
            (most, ("TooManyReplicas", "the desired replica count is more than the maximum replica count"))
        } else if wanted < floor && floor > least {
            (floor, ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate"))
        } else if wanted < least {
            (least, ("TooFewReplicas", "the desired replica count is less than the minimum replica count"))
        } else {
            (wanted, ("DesiredWithinRange", "the desired count is within the acceptable range"))
        }
    }

    /// Returns the furthest size that the policies currently allow in a direction, which is 1 or -1.
    fn policy_limit(&self, rules: &HPAScalingRules, current: i32, direction: i64, now: Duration) -> i32 {
        let left = |policy: &HPAScalingPolicy| {
            let changed: i64 = within(&self.changes, policy.period_seconds, now).map(i64::from).sum();
            let (at_start, value) = ((i64::from(current) - changed).clamp(0, i32::MAX.into()), i64::from(policy.value));
            let allowed = if policy.type_ == "Pods" { value } else { (at_start * value + 99) / 100 };
            (allowed - direction * changed).max(0)
        };
        let steps = rules.policies.iter().flatten().map(left);
        let step = match rules.select_policy.as_deref() {
            Some("Disabled") => None,
            Some("Min") => steps.min(),
            Some(_) | None => steps.max(),
        };
        i32::try_from((i64::from(current) + direction * step.unwrap_or(0)).max(0)).unwrap_or(i32::MAX)
    }
}
