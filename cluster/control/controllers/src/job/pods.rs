//! Keeps the right number of pods active while a Job's outcome is undecided.

use super::failure::{self, Failures};
use super::tally::Tally;
use super::{INDEX, TRACKING, View, is_tracked};
use crate::fields::{annotate, label, set_finalizer, size};
use crate::name::{BASE_LENGTH, Names};
use crate::pace;
use crate::pod::{self, burst};
use api::ObjectExt;
use api::core::v1::{EnvVar, EnvVarSource, ObjectFieldSelector, Pod};
use client::{Plan, Write};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// Plans the creates and deletes of pods.
pub(super) fn plan(view: &View<'_>, tally: &Tally<'_>, plan: &mut Plan) {
    let wanted = wanted(view, tally);
    let (kept, surplus) = split_active(view, tally, wanted);
    for pod in surplus.iter().take(burst()) {
        // Without its finalizer, the pod does not count as a failure.
        plan.writes.extend(is_tracked(pod).then(|| set_finalizer(*pod, TRACKING, false)));
        delete(view, pod, plan);
    }
    // These were adopted, or were about to be deleted.
    let untracked = kept.iter().filter(|pod| !is_tracked(pod));
    plan.writes.extend(untracked.take(burst()).map(|pod| set_finalizer(*pod, TRACKING, true)));
    let present: Vec<&Pod> =
        kept.into_iter().chain(view.terminating().filter(|_| view.waits_for_terminating())).collect();
    let missing = wanted.saturating_sub(present.len());
    if missing == 0 || !surplus.is_empty() || tally.is_partial {
        return;
    }
    let missing = missing.min(pace::room_for_pods(view.caches, view.job, view.now, plan));
    if view.spec.backoff_limit_per_index.is_none() && !has_passed(failure::delay_of_job(view), plan) {
        return;
    }
    let new: Vec<Pod> = if let Some(end) = view.indexes() {
        indexed_pods(view, tally, &present, end, missing, plan)
    } else {
        let mut names = names(view, view.job.name());
        (0..missing).map(|_| new_pod(view, &mut names)).collect()
    };
    for pod in new {
        plan.writes.push(Write::create(&pod).independent());
        plan.note(view.job, "SuccessfulCreate", format!("Created pod: {}", pod.name()));
    }
}

pub(super) fn delete(view: &View<'_>, pod: &Pod, plan: &mut Plan) {
    let loses_finalizer = plan.writes.iter().any(|write| write.name == pod.name() && write.resource.is::<Pod>());
    let delete = if loses_finalizer { Write::delete(pod).in_any_version() } else { Write::delete_replica(pod) };
    plan.writes.push(delete.independent());
    plan.note(view.job, "SuccessfulDelete", format!("Deleted pod: {}", pod.name()));
}

/// Returns the number of pods that should be active.
fn wanted(view: &View<'_>, tally: &Tally<'_>) -> usize {
    let parallelism = view.spec.parallelism.map_or(1, size);
    match view.spec.completions {
        _ if view.is_suspended() => 0,
        Some(completions) => parallelism.min(size(completions).saturating_sub(tally.succeeded(view))),
        // In a work queue, the first success means that the queue is empty.
        None if tally.succeeded(view) > 0 => view.active().count(),
        None => parallelism,
    }
}

/// Splits the active pods into those to keep and the surplus. The most advanced pods are kept.
fn split_active<'a>(view: &View<'a>, tally: &Tally<'_>, wanted: usize) -> (Vec<&'a Pod>, Vec<&'a Pod>) {
    let mut active: Vec<&Pod> = view.active().collect();
    let progress = |pod: &Pod| (!pod::node(pod).is_empty(), pod::phase(pod) == "Running", pod::is_ready(pod));
    active.sort_by_key(|pod| (Reverse(progress(pod)), pod.created()));
    let mut taken = BTreeSet::new();
    let (mut kept, mut surplus): (Vec<&Pod>, Vec<&Pod>) = active.into_iter().partition(|pod| {
        view.indexes().is_none()
            || view.index_of(pod).is_some_and(|index| !tally.is_closed(index) && taken.insert(index))
    });
    surplus.extend(kept.drain(wanted.min(kept.len())..));
    (kept, surplus)
}

/// Returns whether a delay is over, and otherwise requeues for its end.
fn has_passed(delay: Duration, plan: &mut Plan) -> bool {
    if !delay.is_zero() {
        mark::sometimes!("a Job backs off after a failure");
        plan.requeue(delay);
    }
    delay.is_zero()
}

/// Returns pods for the lowest open indexes that have none.
fn indexed_pods(
    view: &View<'_>,
    tally: &Tally<'_>,
    present: &[&Pod],
    end: i32,
    missing: usize,
    plan: &mut Plan,
) -> Vec<Pod> {
    let mut taken = tally.completed_indexes.union(&tally.failed_indexes);
    present.iter().filter_map(|pod| view.index_of(pod)).for_each(|index| taken.insert(index));
    let pods = taken.missing(end).take(missing).filter_map(|index| {
        let last = tally.to_replace.get(&index);
        let failures = last.map(|last| Failures::after(view, last)).unwrap_or_default();
        let is_due = last.is_none_or(|last| has_passed(failure::delay(last, failures.total(), view.now), plan));
        is_due.then(|| indexed_pod(view, index, failures))
    });
    pods.collect()
}

fn names<'a>(view: &View<'a>, base: &'a str) -> Names<'a> {
    Names::new(base, view.job.uid(), view.caches.revision(Pod::resource()))
}

fn new_pod(view: &View<'_>, names: &mut Names<'_>) -> Pod {
    let namespace = view.job.namespace();
    let mut pod = pod::from_template(&view.spec.template, namespace);
    names.assign(&mut pod.metadata, |name| view.caches.get::<Pod>(namespace, name).is_some());
    pod.metadata.owner_references = Some(vec![view.job.controller_ref()]);
    if !is_tracked(&pod) {
        pod.metadata.finalizers.get_or_insert_default().push(TRACKING.to_owned());
    }
    pod
}

fn indexed_pod(view: &View<'_>, index: i32, failures: Failures) -> Pod {
    let (job, suffix) = (view.job.name(), format!("-{index}"));
    let base = format!("{}{suffix}", &job[..job.floor_char_boundary(BASE_LENGTH - 1 - suffix.len())]);
    let mut pod = new_pod(view, &mut names(view, &base));
    annotate(&mut pod.metadata, INDEX, index);
    label(&mut pod.metadata, INDEX, index);
    if view.spec.backoff_limit_per_index.is_some() {
        failures.write_to(&mut pod.metadata);
    }
    let field = ObjectFieldSelector { field_path: format!("metadata.labels['{INDEX}']"), api_version: None };
    let value_from = Some(EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() });
    let variable = EnvVar { name: INDEX_VARIABLE.to_owned(), value: None, value_from };
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(format!("{job}{suffix}"));
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        let env = container.env.get_or_insert_default();
        if env.iter().all(|other| other.name != INDEX_VARIABLE) {
            env.push(variable.clone());
        }
    }
    pod
}
