//! The order in which the pods of a StatefulSet are created, removed and updated.

use super::{View, claims};
use crate::fields::{count, patch_metadata};
use crate::history::revision_of;
use crate::percent::scaled;
use crate::pod::{self, BURST};
use api::core::v1::Pod;
use api::{ObjectExt, ObjectMeta};
use client::{Plan, Write};

/// Plans the creates and deletes of pods.
pub(super) fn plan(view: &View<'_>, plan: &mut Plan) {
    let is_ordered = view.spec.pod_management_policy.as_deref() != Some("Parallel");
    for ordinal in view.ordinals() {
        let is_available = fill(view, ordinal, plan);
        if (is_ordered && !is_available) || plan.writes.len() >= BURST {
            return;
        }
    }
    let surplus = view.pods.iter().rev().filter(|(ordinal, _)| !view.ordinals().contains(ordinal));
    let surplus: Vec<&Pod> = surplus.map(|(_, pod)| *pod).collect();
    match surplus.split_first() {
        Some((last, lower)) if is_ordered => remove_in_order(view, last, lower, plan),
        Some(_) | None => {
            surplus.iter().filter(|pod| !pod.is_terminating()).take(BURST).for_each(|pod| delete(view, pod, plan));
            roll(view, plan);
        }
    }
}

/// Takes the next step towards a pod for an ordinal. Returns whether it has an available one.
fn fill(view: &View<'_>, ordinal: i64, plan: &mut Plan) -> bool {
    let Some(pod) = view.pods.get(&ordinal) else {
        create(view, ordinal, plan);
        return false;
    };
    if view.is_available(pod) {
        restore_identity(view, ordinal, pod, plan);
        return true;
    }
    if pod.is_terminating() {
        plan.wait(format!("pod {} is terminating", pod.name()));
    } else if pod::is_terminal(pod) {
        let (namespace, set) = (view.set.namespace(), view.set.name());
        let message = format!("StatefulSet {namespace}/{set} is recreating terminated Pod {}", pod.name());
        plan.warn(view.set, "RecreatingTerminatedPod", message);
        delete(view, pod, plan);
    } else if is_outdated(view, ordinal, pod) && is_stuck(view, pod) {
        mark::sometimes!("a stateful pod of a broken template is replaced");
        delete(view, pod, plan);
    } else {
        if pod::phase(pod) == "Pending" {
            claims::create_missing(view, ordinal, plan);
        }
        plan.wait(format!("pod {} is not available", pod.name()));
    }
    false
}

fn create(view: &View<'_>, ordinal: i64, plan: &mut Plan) {
    let (name, set) = (view.pod_name(ordinal), view.set.name());
    if view.caches.get::<Pod>(view.set.namespace(), &name).is_some() {
        plan.warn(view.set, "FailedCreate", format!("Error creating: pods {name:?} already exists"));
    } else if let Some(claim) = claims::leaving(view, ordinal) {
        mark::sometimes!("a stateful pod waits until its old claim is gone");
        plan.wait(format!("claim {claim} is being deleted"));
    } else {
        claims::create_missing(view, ordinal, plan);
        plan.writes.push(Write::create(&view.new_pod(ordinal)));
        plan.note(view.set, "SuccessfulCreate", format!("Create Pod {name} in StatefulSet {set} successful"));
    }
}

fn restore_identity(view: &View<'_>, ordinal: i64, pod: &Pod, plan: &mut Plan) {
    let mut identity = ObjectMeta::default();
    view.label_identity(&mut identity, ordinal);
    if identity.labels.iter().flatten().any(|(key, value)| pod.labels().get(key) != Some(value)) {
        plan.writes.push(patch_metadata(pod, identity));
    }
}

/// Deletes the highest surplus pod. As upstream, one that is unavailable waits for the lower ones to be available.
fn remove_in_order(view: &View<'_>, last: &Pod, lower: &[&Pod], plan: &mut Plan) {
    // Nothing replaces a surplus pod that has ended, or whose broken template has been replaced.
    let is_lost = |pod: &Pod| pod::is_terminal(pod) || (revision_of(pod) != view.update.name() && is_stuck(view, pod));
    let may_recover = |pod: &Pod| !is_lost(pod) && !view.is_available(pod);
    if last.is_terminating() || (may_recover(last) && lower.iter().any(|pod| may_recover(pod))) {
        plan.wait(format!("scaling down waits for pod {}", last.name()));
    } else {
        delete(view, last, plan);
    }
}

/// Deletes outdated pods from the highest ordinal down, as far as `maxUnavailable` allows.
fn roll(view: &View<'_>, plan: &mut Plan) {
    let replicas = view.spec.replicas.unwrap_or(1);
    let rolling = view.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let limit = rolling.and_then(|rolling| scaled(rolling.max_unavailable.as_ref()?, replicas, false).ok());
    let members = || view.pods.range(view.ordinals());
    let unavailable = replicas - count(members().filter(|(_, pod)| view.is_available(pod)).count());
    let mut allowed = limit.unwrap_or(1).max(1) - unavailable;
    let is_left = |pod: &Pod| pod::is_active(pod) && !is_stuck(view, pod);
    for (_, pod) in members().rev().filter(|(ordinal, pod)| is_outdated(view, **ordinal, pod) && is_left(pod)) {
        if view.is_available(pod) {
            if allowed <= 0 {
                return;
            }
            allowed -= 1;
        }
        delete(view, pod, plan);
    }
}

/// Returns whether a rolling update has to replace a pod.
fn is_outdated(view: &View<'_>, ordinal: i64, pod: &Pod) -> bool {
    let strategy = view.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
    strategy != Some("OnDelete") && ordinal >= view.partition() && revision_of(pod) != view.update.name()
}

/// Returns whether waiting for a pod may be in vain: it cannot start, or its template was never rolled out.
fn is_stuck(view: &View<'_>, pod: &Pod) -> bool {
    let mut reasons =
        pod::container_statuses(pod).filter_map(|it| it.state.as_ref()?.waiting.as_ref()?.reason.as_ref());
    let cannot_start = pod::phase(pod) == "Pending" || reasons.any(|reason| reason == "CrashLoopBackOff");
    !pod::is_ready(pod) && (cannot_start || revision_of(pod) != view.current.name())
}

fn delete(view: &View<'_>, pod: &Pod, plan: &mut Plan) {
    plan.writes.push(Write::delete(pod));
    let message = format!("Delete Pod {} in StatefulSet {} successful", pod.name(), view.set.name());
    plan.note(view.set, "SuccessfulDelete", message);
}
