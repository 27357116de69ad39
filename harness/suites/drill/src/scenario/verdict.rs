//! Judges a scenario's run by the rules of drills, and returns its measurements for the record.

use super::{REST_MS, Session, State, assumptions, dead_ends, requests, steps};
use crate::causes::{self, Evidence};
use crate::course::{Cause, Course, Defect, Run};
use crate::input::Operation;
use crate::judge::{self, Failure};
use crate::outcome::{Case, Drill, Severity, Subject, Violation, Weakness};
use crate::trials::Trial;
use crate::workload::Model;
use api::core::v1::{Event, Node};
use faults::Ns;
use record::{ApplicationHistory, Broken, Measure, TakenStep, Unproven, UnprovenCause};
use rt::lock;
use std::collections::{BTreeMap, BTreeSet};

const MS_NS: u64 = 1_000_000;

/// Maximum number of events in a record.
const MAX_EVENTS: usize = 5_000;

/// Returns the cause for each workload that is not complete.
pub(super) fn obstacles(session: &Session) -> BTreeMap<usize, Cause> {
    let view = lock(&session.view);
    let warnings: Vec<Event> = view.caches.all::<Event>().map(|it| (**it).clone()).collect();
    let observer = session.admin.observer();
    Evidence { state: &observer, caches: &view.caches, warnings: &warnings }.obstacles(observer.incomplete())
}

pub(super) fn history(session: &Session) -> ApplicationHistory {
    let model = &session.admin.model;
    let (run, excluded) = run(session);
    let view = lock(&session.view);
    let state = lock(&session.state);
    let mut history = ApplicationHistory { judged: 1, broken: state.broken.clone(), ..<_>::default() };
    history.breaks = assumptions::broken(model, &session.operations, state.is_up && run.obstacles.is_empty());
    if !state.is_up && !history.broken.is_empty() {
        return history;
    }
    history.broken.extend(failures(model, &run, &state));
    if !state.is_up {
        return history;
    }
    let end_ns = run.duration_ms * MS_NS;
    history.steps =
        state.taken.iter().map(|it| TakenStep { until_ns: it.until_ns.min(end_ns), ..it.clone() }).collect();
    let events = std::mem::take(&mut session.admin.observer().events).into_iter().filter(|(_, it)| !it.is_fault);
    history.events = events.take(MAX_EVENTS).map(|(_, it)| (it.at_ms * MS_NS, it.text)).collect();
    let unfinished = session.changes.iter().filter(|it| !state.done.contains(&(it.step, it.at_ns)));
    history.broken.extend(view.broken(run.duration_ms));
    history.broken.extend(unfinished.map(|it| steps::failed(it, end_ns, "it never ends")));
    let callers = lock(&session.callers);
    let is_called = |subject: usize| {
        callers
            .iter()
            .map(|it| &it.client.route)
            .any(|it| it.url.is_none() && model.workloads.len() + it.service == subject)
    };
    history.broken.extend(unmeasured(model, &run, &is_called));
    let cause = if state.has_faults { UnprovenCause::LastingFault } else { UnprovenCause::Application };
    for (&subject, obstacle) in run.obstacles.iter().filter(|(it, _)| !judge::limits(model, &run.case, **it).ignore) {
        let course = &run.courses[subject];
        let name = model.subject(subject).to_string();
        let unfinished = if course.last() < course.wanted { "healed" } else { "finished its rollout" };
        let obstacle = format!(
            "{name} has not {unfinished}, with {} of {} replicas ready: {}",
            course.last(),
            course.wanted,
            obstacle.text
        );
        let is_meant = model.workloads[subject].is_broken(session.admin.observer().version_of(subject));
        let cause = if state.has_faults || is_meant { cause } else { UnprovenCause::Unexplained };
        history.unproven.push(Unproven { subject: name, obstacle, cause });
    }
    for subject in unsteady(model, &run.courses, run.duration_ms).filter(|it| !run.obstacles.contains_key(it)) {
        let name = model.subject(subject).to_string();
        let obstacle = format!("{name} keeps losing replicas, and has lacked some in the last {} s", REST_MS / 1_000);
        let is_ignored = judge::limits(model, &run.case, subject).ignore;
        history.unproven.extend((!is_ignored).then_some(Unproven { subject: name, obstacle, cause }));
    }
    history.unproven.extend(state.unreachable.values().cloned());
    let measured: Vec<_> = (0..run.courses.len()).filter(|it| run.courses[*it].replicas > 0).collect();
    history.judged += (view.condition_count() + session.changes.len() + measured.len()) as u64;
    history.measures.extend(excluded.into_iter().map(|subject| exclusion(session, subject, end_ns)));
    history
        .measures
        .extend(measured.into_iter().flat_map(|subject| measures(model, &run, subject, is_called(subject))));
    requests::judge(model, &run, &callers, (state.healed_ms, cause), &mut history);
    let mut dead_ends = dead_ends::find(&session.admin.observer(), &state, &view.caches);
    // The failed requests of an Ingress do not say where it leads.
    let is_explained =
        |it: &Unproven| it.subject.starts_with("Ingress ") && dead_ends.iter().any(|end| end.subject == it.subject);
    history.unproven.retain(|it| !is_explained(it));
    dead_ends.retain(|new| history.unproven.iter().all(|it| it.subject != new.subject));
    history.unproven.extend(dead_ends);
    history.counts.extend(model.subjects().zip(&run.courses).map(|(subject, course)| counts(subject, course)));
    history
}

/// Returns the workloads that have lacked replicas in the last [`REST_MS`].
pub(super) fn unsteady(model: &Model, courses: &[Course], now_ms: u64) -> impl Iterator<Item = usize> {
    (0..model.workloads.len()).filter(move |it| {
        let course = &courses[*it];
        let has_changed = course.ready.last().is_some_and(|(at_ms, _)| at_ms + REST_MS > now_ms);
        model.is_judged(*it)
            && has_changed
            && course.shortages(now_ms).last().is_some_and(|it| it.end + REST_MS > now_ms)
    })
}

/// Returns the failures by the rules of drills, each with the time at which it began.
fn failures(model: &Model, run: &Run, state: &State) -> Vec<Broken> {
    let broken = |failure: &Failure<'_>| {
        let Failure { subject, violation, .. } = *failure;
        let noted = state.defects.iter().find(|(_, it)| (it.subject, it.violation) == (subject, violation));
        let at_ms = noted.map(|(at_ms, _)| *at_ms).or_else(|| moment_ms(model, failure));
        Broken {
            expectation: format!("{violation:?} of {}", model.subject(subject)),
            at_ns: at_ms.unwrap_or(run.duration_ms) * MS_NS,
            text: describe(model, failure),
        }
    };
    let all = judge::failures(model, std::slice::from_ref(run));
    let is_failure = |it: &&Failure<'_>| judge::severity(model, it.violation) == Severity::Failure;
    all.iter().filter(is_failure).filter(|it| is_expected(model, it)).map(broken).collect()
}

/// Returns false for the default limits of availability if code runs. Its faults are meant to cause outages.
fn is_expected(model: &Model, failure: &Failure<'_>) -> bool {
    let limits = judge::limits(model, &failure.run.case, failure.subject);
    !model.application.runs_code
        || match failure.violation {
            Violation::Outage => limits.max_outage_seconds.is_some(),
            Violation::TooFewReady => limits.min_ready.is_some(),
            _ => true,
        }
}

/// Returns the expectations that would pass only because their subject has no measurements.
fn unmeasured(model: &Model, run: &Run, is_called: &dyn Fn(usize) -> bool) -> Vec<Broken> {
    let expectations = model.settings.expectations.iter().filter(|it| !it.limits.ignore);
    let targets: BTreeSet<&Subject> = expectations.flat_map(|it| &it.target).collect();
    let broken = |target: &Subject| {
        let limits = model.settings.limits(Drill::Storm.name(), target);
        let needs_requests =
            target.kind == "Service" && limits.max_failed_per_million.or(limits.max_latency_ms).is_some();
        let why = match model.subjects().position(|it| it == target) {
            Some(subject) if needs_requests && !is_called(subject) => "no client can send it requests",
            Some(subject) if run.courses[subject].replicas > 0 => return None,
            Some(subject) if model.is_judged(subject) => "it has no ready pod before the first step",
            Some(_) => "it is the address of one pod, has no ports, or is a hook",
            None => "it has no selector",
        };
        let text = format!("{target} has an expectation, but nothing can be measured: {why}");
        Some(Broken { expectation: format!("a measure of {target}"), at_ns: 0, text })
    };
    targets.into_iter().filter_map(broken).collect()
}

/// Returns the time since the last step, for a workload whose change a fault may keep from completing.
fn exclusion(session: &Session, subject: usize, end_ns: Ns) -> Measure {
    let last_change_ns = session.changes.iter().map(|it| it.at_ns).max().unwrap_or(0);
    Measure {
        name: format!("{}: stuck because of a fault", session.admin.model.subject(subject)),
        ns: end_ns.saturating_sub(last_change_ns),
        is_open: true,
    }
}

fn counts(subject: &Subject, course: &Course) -> (String, Vec<(Ns, u32)>) {
    (subject.to_string(), course.ready.iter().map(|&(at_ms, ready)| (at_ms * MS_NS, ready)).collect())
}

/// Also returns the workloads whose change is incomplete, perhaps because of a fault that stays.
fn run(session: &Session) -> (Run, Vec<usize>) {
    let model = &session.admin.model;
    let obstacles = obstacles(session);
    let is_impaired = |node: &Node| {
        let mut taints = node.spec.iter().flat_map(|it| it.taints.iter().flatten());
        taints.any(|it| it.key.starts_with("node.kubernetes.io/"))
    };
    let has_impaired_node = lock(&session.view).caches.all::<Node>().any(|it| is_impaired(it));
    let mut observer = session.admin.observer();
    let state = lock(&session.state);
    let mut excluded = Vec::new();
    let mut defects: Vec<Defect> = state.defects.iter().map(|(_, defect)| defect.clone()).collect();
    for (&subject, cause) in &obstacles {
        let version = observer.version_of(subject);
        let has_old_pods = observer
            .replicas()
            .any(|it| it.workload == subject && it.version != version && controllers::pod::is_active(&it.pod));
        let is_resized = !observer.courses[subject].resized.is_empty();
        let is_incomplete = (has_old_pods || is_resized) && !model.workloads[subject].is_broken(version);
        // No fault explains why a pod fits on none of the nodes while all of them are well.
        let never_fits = matches!(cause.weakness, Weakness::Capacity | Weakness::Exclusion | Weakness::Skew)
            && !has_impaired_node
            && observer.traffic.down.is_empty();
        let is_stuck = is_incomplete && (!state.has_faults || never_fits);
        excluded.extend((is_incomplete && !is_stuck).then_some(subject));
        let violation = if state.is_up { is_stuck.then_some(Violation::RolloutStuck) } else { Some(Violation::NotUp) };
        defects.extend(violation.map(|violation| Defect::new(subject, violation, cause.clone())));
    }
    defects.extend(causes::of_manifests(model, Drill::Storm).into_iter().filter(|_| state.is_up));
    // A step that deletes a claim or its StatefulSet is taken to mean it.
    let has_data = |path: &str| ["/persistentvolumeclaims/", "/statefulsets/"].iter().any(|it| path.contains(it));
    if state.is_up && session.operations.values().all(|it| !matches!(it, Operation::Delete { path } if has_data(path)))
    {
        defects.extend(causes::of_data(&observer, obstacles.is_empty()));
    }
    // The drill only selects the explanation of a slow recovery.
    let drill = state.is_up.then_some(if state.has_lost_nodes { Drill::Storm } else { Drill::Rollout });
    let run = Run {
        trial: Trial { drill, seed: 0, judges_drill: true, losses: Vec::new(), target: None, is_thorough: false },
        case: Case { drill, seed: 0, target: None, after: None },
        duration_ms: observer.now_ms(),
        courses: observer.finish(),
        events: Vec::new(),
        defects,
        obstacles,
    };
    (run, excluded)
}

fn describe(model: &Model, failure: &Failure<'_>) -> String {
    let Failure { run, subject, violation, cause, .. } = failure;
    let limits = judge::limits(model, &run.case, *subject);
    let allowed = match violation {
        Violation::Outage if run.courses[*subject].last() > 0 => {
            format!(" (max_outage_seconds is {})", limits.max_outage_seconds.unwrap_or(0))
        }
        Violation::SlowHealing => format!(" (max_heal_seconds is {})", limits.max_heal_seconds.unwrap_or(0)),
        _ => String::new(),
    };
    let is_scaled = *violation == Violation::RolloutStuck && !run.courses[*subject].resized.is_empty();
    let effect = if is_scaled { "never gets all its new pods".to_owned() } else { judge::effect(model, failure) };
    format!("{} {effect}{allowed}: {}", model.subject(*subject), cause.text)
}

/// Returns the time at which a measurement first exceeded its limit.
fn moment_ms(model: &Model, Failure { run, subject, violation, .. }: &Failure<'_>) -> Option<u64> {
    let course = &run.courses[*subject];
    let limits = judge::limits(model, &run.case, *subject);
    let ms = |seconds: Option<u32>| u64::from(seconds.unwrap_or(0)) * 1_000;
    match violation {
        Violation::Outage | Violation::Unavailable => {
            let mut left_ms = ms(limits.max_outage_seconds);
            course.periods_below(|_| 1, run.duration_ms).into_iter().find_map(|period| {
                let at_ms = period.start + left_ms;
                left_ms = at_ms.saturating_sub(period.end);
                (at_ms < period.end).then_some(at_ms)
            })
        }
        Violation::TooFewReady => {
            let floor = judge::floor_in(model, run, *subject)?;
            course.periods_below(|_| floor, run.duration_ms).first().map(|period| period.start)
        }
        Violation::SlowHealing => {
            let mut deadlines = course
                .shortages(run.duration_ms)
                .into_iter()
                .map(|it| (it.start + ms(limits.max_heal_seconds), it.end));
            deadlines.find(|(at_ms, end_ms)| at_ms < end_ms).map(|(at_ms, _)| at_ms)
        }
        Violation::CannotStart | Violation::Suspect => Some(0),
        _ => None,
    }
}

/// Returns the measures that follow from pods and endpoints. Failed requests are computed only if none are sent.
fn measures(model: &Model, run: &Run, subject: usize, is_called: bool) -> Vec<Measure> {
    let course: &Course = &run.courses[subject];
    let measure = |what: &str, ms: u64, is_open| Measure {
        name: format!("{}: {what}", model.subject(subject)),
        ns: ms * MS_NS,
        is_open,
    };
    if subject >= model.workloads.len() {
        let outage = measure("outage", course.outage_ms(run.duration_ms), course.last() == 0);
        let degraded_ms = if is_called { 0 } else { course.degraded_ms(run.duration_ms) };
        return vec![outage, measure("some requests fail", degraded_ms, false)];
    }
    // A workload that is meant to have no pods neither heals nor has an outage, unless the scenario expects none.
    let is_limited = judge::limits(model, &run.case, subject).max_outage_seconds.is_some();
    let outages = match is_limited {
        true => course.periods_below(|_| 1, run.duration_ms),
        false => course.periods_short_of(1, run.duration_ms),
    };
    let outage = measure("outage", outages.iter().map(|it| it.end - it.start).sum(), course.last() == 0);
    let has_service = run.courses[model.workloads.len()..].iter().any(|it| it.workloads.contains(&subject));
    let healing = measure("time to heal", course.longest_shortage_ms(run.duration_ms), course.heal_ms().is_none());
    let is_wanted = course.wanted > 0;
    let mut measures = Vec::from_iter(is_wanted.then_some(healing));
    measures.extend((!has_service && (is_wanted || is_limited)).then_some(outage));
    measures
}
