//! Cleans up after Jobs: releases pods that no Job will count, and deletes finished Jobs whose time to live is over.

use super::{TRACKING, finished, is_managed_elsewhere, is_tracked};
use crate::fields::set_finalizer;
use crate::{lag, owner, wall};
use api::ObjectExt;
use api::batch::v1::Job;
use api::core::v1::Pod;
use client::{Caches, Key, Now, Plan, Propagation, Row, Watch, Write};

/// The controller that removes the finalizer from pods whose Job is gone or finished. Its keys are pods.
pub const ORPHANS: Row = Row { name: "job-orphan-controller", watches: orphan_watches, reconcile: release };

/// The controller of `ttlSecondsAfterFinished`.
pub const TTL: Row =
    Row { name: "ttl-after-finished-controller", watches: || vec![Watch::own::<Job>()], reconcile: expire };

fn orphan_watches() -> Vec<Watch> {
    let key = |caches: &Caches, pod: &Pod| is_orphan(caches, pod).then(|| Key::of(pod));
    vec![
        Watch::map::<Pod>(move |caches, pod| key(caches, pod).into_iter().collect()),
        Watch::map::<Job>(move |caches, job| {
            caches.controlled::<Pod>(job.uid()).filter_map(|pod| key(caches, pod)).collect()
        }),
    ]
}

fn is_orphan(caches: &Caches, pod: &Pod) -> bool {
    let is_over = |job: &Job| !is_managed_elsewhere(job) && (job.is_terminating() || finished(job).is_some());
    is_tracked(pod)
        && pod.controller().is_none_or(|owner| owner.kind == "Job" && owner.api_version == "batch/v1")
        && owner::of::<Job, Pod>(caches, pod).is_none_or(|job| is_over(job))
}

fn release(caches: &Caches, key: &Key, _: Now) -> Plan {
    match caches.get::<Pod>(&key.namespace, &key.name).map(|pod| &**pod).filter(|pod| is_orphan(caches, pod)) {
        Some(pod) => lag::catch_up::<Job>(caches, &pod.metadata)
            .unwrap_or_else(|| Plan::write(set_finalizer(pod, TRACKING, false))),
        None => Plan::nothing(),
    }
}

fn expire(caches: &Caches, key: &Key, now: Now) -> Plan {
    let mut plan = Plan::nothing();
    if let Some(job) = caches.get::<Job>(&key.namespace, &key.name).filter(|job| !job.is_terminating())
        && let Some(ttl_s) = job.spec.as_ref().and_then(|spec| spec.ttl_seconds_after_finished)
        && let Some(since) = finished(job).and_then(|condition| condition.last_transition_time.as_ref())
    {
        let wait = wall::wait(since.0, ttl_s.into(), now.wall);
        if wait.is_zero() {
            plan.writes.push(Write::delete(&**job).with_propagation(Propagation::Foreground));
        } else {
            plan.requeue(wait);
        }
    }
    plan
}
