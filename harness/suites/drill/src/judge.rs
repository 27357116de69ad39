//! Compares runs with the expectations, and condenses them to findings and answers.

use crate::causes::{Cause, Weakness};
use crate::course::Run;
use crate::settings::Limits;
use crate::workload::Model;
use crate::{Answer, Case, Drill, Finding, Timeline, Violation};
use std::collections::{BTreeMap, BTreeSet};

/// Limit of causes in one answer. Further ones differ only in names.
const MAX_CAUSES: usize = 4;

/// An expectation that does not hold in one run.
pub(crate) struct Failure<'a> {
    pub run: &'a Run,
    pub subject: usize,
    pub violation: Violation,
    pub cause: Cause,
}

/// Returns the failures of the runs, in their order.
pub(crate) fn failures<'a>(model: &Model, runs: &'a [Run]) -> Vec<Failure<'a>> {
    let mut failures = Vec::new();
    for run in runs {
        let stuck = run.stuck.iter().map(|(violation, cause)| (cause.workload, *violation, cause.clone()));
        let measured = (0..run.courses.len()).flat_map(|subject| {
            violations(model, run, subject)
                .map(move |violation| (subject, violation, cause_of(run, subject, violation)))
        });
        for (subject, violation, cause) in stuck.chain(measured) {
            if !limits(model, &run.case, subject).ignore && !limits(model, &run.case, cause.workload).ignore {
                failures.push(Failure { run, subject, violation, cause });
            }
        }
    }
    failures
}

/// Returns the limits of a subject. No setting excuses an application that does not come up.
pub(crate) fn limits(model: &Model, case: &Case, subject: usize) -> Limits {
    let it = model.subject(subject);
    case.drill.map(|drill| model.settings.limits(drill.name(), &it.kind, &it.namespace, &it.name)).unwrap_or_default()
}

fn violations(model: &Model, run: &Run, subject: usize) -> impl Iterator<Item = Violation> + use<> {
    let (course, limits) = (&run.courses[subject], limits(model, &run.case, subject));
    let (is_workload, has_pods) = (subject < model.workloads.len(), course.replicas > 0);
    let exceeds = |ms: u64, seconds: u32| ms > u64::from(seconds) * 1_000;
    let is_out =
        course.last() == 0 || exceeds(course.outage_ms(run.duration_ms), limits.max_outage_seconds.unwrap_or(0));
    let is_slow = limits.max_heal_seconds.is_some_and(|limit| course.heal_ms().is_none_or(|ms| exceeds(ms, limit)));
    let is_short = limits.min_ready.is_some_and(|least| course.fewest() < least);
    let found = [
        (!is_workload && has_pods && is_out).then_some(Violation::Outage),
        (is_workload && is_short).then_some(Violation::TooFewReady),
        (is_workload && is_slow).then_some(Violation::SlowHealing),
    ];
    found.into_iter().flatten()
}

fn cause_of(run: &Run, subject: usize, violation: Violation) -> Cause {
    let course = &run.courses[subject];
    let workload = course.workloads.first().copied().unwrap_or(subject);
    let cause = |weakness, text: &str| Cause { workload, weakness, text: text.to_owned() };
    if violation != Violation::SlowHealing {
        return course.loss.clone().unwrap_or_else(|| cause(Weakness::Other, "it has too few replicas to begin with"));
    }
    run.obstacle(subject).cloned().unwrap_or_else(|| {
        if matches!(run.case.drill, Some(Drill::NodeLoss | Drill::ZoneLoss | Drill::Storm)) {
            cause(
                Weakness::Toleration,
                "pods on an unreachable node are replaced only after their tolerationSeconds, 300 by default",
            )
        } else {
            cause(Weakness::Other, "its pods take that long to be replaced")
        }
    })
}

/// Groups failures by violation and cause, the most serious first. Each group becomes a finding.
pub(crate) fn group(failures: Vec<Failure<'_>>) -> Vec<Vec<Failure<'_>>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for failure in failures {
        groups.entry((failure.violation, failure.cause.weakness, failure.cause.workload)).or_default().push(failure);
    }
    groups.into_values().collect()
}

/// Describes a group by its first failure.
pub(crate) fn finding(model: &Model, group: &[Failure<'_>], seeds: usize) -> Finding {
    let first @ Failure { run, subject, violation, cause } = &group[0];
    let alike = group.iter().filter(|it| it.run.case.drill == run.case.drill && it.cause.text == cause.text);
    let why = explain(model, cause, &alike.map(|it| it.run.case.seed).collect(), seeds);
    let obstacles = group.iter().filter(|it| it.violation > Violation::RolloutStuck).filter_map(|it| {
        let obstacle = it.run.obstacle(it.subject).filter(|obstacle| obstacle.text != it.cause.text)?;
        Some((obstacle.weakness, format!("It does not heal {}: {}.", occasion(&it.run.case), obstacle.text)))
    });
    // In reverse, so that the first of each kind stays.
    let obstacles: BTreeMap<_, _> = obstacles.rev().collect();
    let others: BTreeSet<_> = group.iter().map(|it| it.subject).filter(|it| it != subject).collect();
    let others = others.into_iter().map(|it| format!("The same happens to {}.", model.subject(it)));
    Finding {
        subject: model.subject(*subject).clone(),
        violation: *violation,
        summary: format!("{} {}: {why}.", model.subject(*subject), effect(model, first)),
        details: obstacles.into_values().chain(others).collect(),
        drills: group.iter().filter_map(|it| it.run.case.drill).collect::<BTreeSet<_>>().into_iter().collect(),
        case: run.case.clone(),
        timeline: timeline(run, *subject),
        remedy: None,
    }
}

/// Adds to a cause that is a matter of chance how often it occurred.
fn explain(model: &Model, cause: &Cause, occurred: &BTreeSet<u64>, seeds: usize) -> String {
    if cause.weakness == Weakness::Colocation && seeds > 1 && model.application.placement.is_empty() {
        return format!("{} in {} of {seeds} placements", cause.text, occurred.len());
    }
    cause.text.clone()
}

fn effect(model: &Model, Failure { run, subject, violation, .. }: &Failure<'_>) -> String {
    let (course, when) = (&run.courses[*subject], occasion(&run.case));
    let seconds = |ms: u64| ms.div_ceil(1_000);
    match violation {
        Violation::NotUp => "does not come up even without faults".to_owned(),
        Violation::DrainStuck => "blocks a drain".to_owned(),
        Violation::RolloutStuck => "never completes a rollout".to_owned(),
        Violation::Outage if course.last() == 0 => format!("loses all endpoints and does not recover {when}"),
        Violation::Outage => {
            format!("has no working endpoint for {} s {when}", seconds(course.outage_ms(run.duration_ms)))
        }
        Violation::TooFewReady => {
            let least = limits(model, &run.case, *subject).min_ready.unwrap_or(0);
            format!("keeps {} of {} replicas instead of {least} {when}", course.fewest(), course.replicas)
        }
        Violation::SlowHealing => match course.heal_ms() {
            Some(ms) => format!("takes {} s to heal {when}", seconds(ms)),
            None => format!("never heals {when}"),
        },
    }
}

fn occasion(case: &Case) -> String {
    let target = case.target.as_deref().unwrap_or_default();
    match case.drill {
        None => "at its start".to_owned(),
        Some(Drill::NodeLoss) => format!("when node {target} is lost"),
        Some(Drill::ZoneLoss) => format!("when zone {target} is lost"),
        Some(Drill::Drain) => "when the nodes are drained".to_owned(),
        Some(Drill::Rollout) => "in a rollout".to_owned(),
        Some(Drill::BadRollout) => "in a bad rollout".to_owned(),
        Some(Drill::ControlPlaneLoss) => "when the control plane is lost".to_owned(),
        Some(Drill::Storm) => "in a storm".to_owned(),
    }
}

fn timeline(run: &Run, subject: usize) -> Timeline {
    let course = &run.courses[subject];
    let events = run.events.iter().filter(|(workload, _)| workload.is_none_or(|it| course.workloads.contains(&it)));
    Timeline {
        duration_ms: run.duration_ms,
        replicas: course.replicas.max(course.wanted),
        ready: course.ready.clone(),
        events: events.map(|(_, event)| event.clone()).collect(),
    }
}

/// Returns an answer for each subject with pods and each drill. The runs are ordered by drill.
pub(crate) fn answers(model: &Model, runs: &[Run], seeds: usize) -> Vec<Answer> {
    let mut answers = Vec::new();
    for runs in runs.chunk_by(|one, other| one.case.drill == other.case.drill) {
        answers.extend((0..runs[0].courses.len()).filter_map(|subject| answer(model, runs, subject, seeds)));
    }
    answers.sort_by(|one, other| one.subject.cmp(&other.subject));
    answers
}

fn answer(model: &Model, runs: &[Run], subject: usize, seeds: usize) -> Option<Answer> {
    let courses = || runs.iter().map(|run| &run.courses[subject]);
    let mut causes = BTreeMap::new();
    for (run, course) in runs.iter().zip(courses()) {
        let least = limits(model, &run.case, subject).min_ready.unwrap_or(1).max(1);
        let stuck = run.stuck.iter().map(|(_, cause)| cause).filter(|cause| cause.workload == subject);
        for cause in course.loss.iter().filter(|_| course.fewest() < least).chain(run.obstacle(subject)).chain(stuck) {
            causes.entry((cause.weakness, &cause.text)).or_insert((cause, BTreeSet::new())).1.insert(run.case.seed);
        }
    }
    Some(Answer {
        subject: model.subject(subject).clone(),
        drill: runs[0].case.drill?,
        replicas: courses().map(|it| it.replicas).max().filter(|replicas| *replicas > 0)?,
        fewest_ready: courses().map(|it| it.fewest()).min()?,
        outage_ms: runs.iter().map(|run| run.courses[subject].outage_ms(run.duration_ms)).max()?,
        outage_lasts: courses().any(|it| it.last() == 0),
        heal_ms: courses().try_fold(0, |longest: u64, it| Some(longest.max(it.heal_ms()?))),
        causes: causes
            .values()
            .take(MAX_CAUSES)
            .map(|(cause, occurred)| explain(model, cause, occurred, seeds))
            .collect(),
    })
}
