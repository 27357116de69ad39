//! The sentences of findings.

use super::{Failure, drained_within_ms, floor_in, limits};
use crate::course::Cause;
use crate::outcome::{Case, Drill, Violation, Weakness};
use crate::workload::Model;

/// Returns the text of a cause. If it depends on the placement, adds with how many of the seeds it occurred.
pub(super) fn explain(model: &Model, cause: &Cause, occurrences: usize, seeds: usize) -> String {
    if cause.weakness == Weakness::Colocation && seeds > 1 && model.application.placement.is_empty() {
        return format!("{} in {occurrences} of {seeds} placements", cause.text);
    }
    cause.text.clone()
}

/// Returns the predicate of a sentence about a failure's subject.
pub(crate) fn effect(model: &Model, Failure { run, subject, violation, cause, .. }: &Failure<'_>) -> String {
    let course = &run.courses[*subject];
    let when = if model.is_scenario { String::new() } else { format!(" {}", occasion(&run.case)) };
    let seconds = |ms: u64| ms.div_ceil(1_000);
    let unit = if *subject < model.workloads.len() { "ready pod" } else { "working endpoint" };
    match violation {
        Violation::NotUp => "does not come up even without faults".to_owned(),
        Violation::CannotStart => "cannot start pods".to_owned(),
        Violation::DataLost => "loses data".to_owned(),
        Violation::DataLeft => format!("leaves data behind{when}"),
        Violation::Suspect => "may not work as intended".to_owned(),
        Violation::Unreachable => "does not work even without faults".to_owned(),
        Violation::Misrouted => "may fail some requests even without faults".to_owned(),
        Violation::UpgradeRefused => "cannot be upgraded".to_owned(),
        Violation::DrainStuck => "blocks a drain".to_owned(),
        Violation::RolloutStuck if run.case.drill == Some(Drill::Upgrade) => "never completes the upgrade".to_owned(),
        Violation::RolloutStuck => "never completes a rollout".to_owned(),
        Violation::Outage | Violation::Unavailable if course.last() == 0 => {
            format!("loses every {unit} and does not recover{when}")
        }
        Violation::Outage | Violation::Unavailable => {
            format!("has no {unit} for {} s{when}", seconds(course.outage_ms(run.duration_ms)))
        }
        Violation::TooFewReady => {
            let floor = floor_in(model, run, *subject).unwrap_or(0);
            let is_own = limits(model, &run.case, *subject).min_ready.or(course.reset_from).is_some();
            let source = if is_own { floor.to_string() } else { format!("its budget's {floor}") };
            let lasting = if course.last() < floor { ", and does not recover" } else { "" };
            format!("keeps {} of {} replicas instead of {source}{when}{lasting}", course.fewest(), course.replicas)
        }
        Violation::SlowHealing => match course.heal_ms() {
            Some(ms) => format!("takes {} s to heal{when}", seconds(ms)),
            None => format!("never heals{when}"),
        },
        Violation::UnprotectedDrain => {
            let limit = seconds(drained_within_ms(run, *subject).unwrap_or(0));
            format!("survives a drain only if new pods are ready within about {limit} s")
        }
        Violation::TooManyErrors => {
            let limit = limits(model, &run.case, *subject).max_lost_requests_seconds.unwrap_or(0);
            format!(
                "loses some requests for {} s instead of at most {limit} s{when}",
                seconds(course.lost_requests_ms())
            )
        }
        Violation::LostRequests => {
            let lost = course.lost_requests.iter().find(|(it, _)| it == cause).map_or(0, |(_, ms)| *ms);
            format!("loses some requests for {} s{when}", seconds(lost))
        }
    }
}

pub(super) fn occasion(case: &Case) -> String {
    let target = case.target.as_deref().unwrap_or_default();
    let after = case.after.map(|drill| format!(" after a {drill}")).unwrap_or_default();
    match case.drill {
        None => "at its start".to_owned(),
        Some(Drill::NodeLoss) => format!("when node {target} is lost{after}"),
        Some(Drill::ZoneLoss) => format!("when zone {target} is lost{after}"),
        Some(Drill::Drain) => "when the nodes are drained".to_owned(),
        Some(Drill::Rollout) => "in a rollout".to_owned(),
        Some(Drill::BadRollout) => "in a bad rollout".to_owned(),
        Some(Drill::ControlPlaneLoss) => "when the control plane is lost".to_owned(),
        Some(Drill::Storm) => "in a storm".to_owned(),
        Some(Drill::Upgrade) => "in the upgrade".to_owned(),
    }
}
