//! Deletion of namespaces: deletes everything in a namespace before the namespace itself.
//!
//! ```text
//! Namespace terminating ─▶ delete its pods ─▶ all gone: delete the rest ─▶ nothing left: finalize
//!                             └──────────────────┴─ conditions say what remains
//! ```
//!
//! Pods are deleted first, as upstream, so that everything that they may need to shut down still exists (Secrets,
//! Services, policies).
//!
//! **Invariant:** a namespace is finalized only if the caches of all kinds are at least as new as the namespace and
//! hold none of its objects (`finalization_waits_for_fresh_caches`). Nothing can be created in it once it is being
//! deleted.

mod conditions;

use crate::garbage::{FOREGROUND, ORPHAN};
use crate::lag;
use api::core::v1::{Namespace, Pod};
use api::resource::Resource;
use api::{ObjectExt, ObjectMeta, Timestamp};
use client::{Caches, Key, Now, Plan, Propagation, Row, Watch, Write};
use conditions::Remaining;
use std::sync::Arc;
use std::time::Duration;

/// The controller. Its keys are namespaces.
pub const ROW: Row = Row { name: "namespace-controller", watches, reconcile };

/// This controller's finalizer in the spec of a namespace.
const FINALIZER: &str = "kubernetes";
/// Limit on deletes per plan: a plan is a list in memory, and the next one follows at once.
const MAX_DELETES_PER_PLAN: usize = 500;
/// Requeue delay for objects that other finalizers hold. Upstream's estimate.
const FINALIZER_POLL_INTERVAL: Duration = Duration::from_secs(15);

fn watches() -> Vec<Watch> {
    let contents = Watch::every(
        |resource| resource.namespaced,
        |caches, _, metadata| {
            let namespace = caches.get::<Namespace>("", metadata.namespace.as_deref().unwrap_or_default());
            let terminating = namespace.filter(|namespace| namespace.is_terminating());
            terminating.map(|namespace| Key::of(&**namespace)).into_iter().collect()
        },
    );
    vec![contents, Watch::own::<Namespace>()]
}

fn reconcile(caches: &Caches, key: &Key, now: Now) -> Plan {
    let namespace = caches.get::<Namespace>("", &key.name);
    namespace.map_or_else(Plan::nothing, |namespace| plan(caches, namespace, now.wall))
}

/// Plans the next step in the deletion of a namespace.
pub fn plan(caches: &Caches, namespace: &Namespace, now: Timestamp) -> Plan {
    let finalizers = namespace.spec.as_ref().and_then(|spec| spec.finalizers.as_deref()).unwrap_or_default();
    if !namespace.is_terminating() || !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        return Plan::nothing();
    }
    let phase = namespace.status.as_ref().and_then(|status| status.phase.as_deref());
    if phase != Some("Terminating") {
        let mut terminating = namespace.clone();
        terminating.status.get_or_insert_default().phase = Some("Terminating".to_owned());
        return Plan::write(Write::update_status(&terminating));
    }
    let mut plan = Plan::nothing();
    let mut remaining = Remaining::default();
    let pods = Pod::resource();
    let has_pods = empty(caches, pods, namespace.name(), &mut plan, &mut remaining);
    if has_pods {
        plan.requeue(grace_left(caches, namespace.name(), now));
    } else if let Some(waiting) = lag::catch_up::<Pod>(caches, &namespace.metadata) {
        return waiting;
    } else {
        for resource in contents(caches).filter(|resource| !resource.is::<Pod>()) {
            empty(caches, resource, namespace.name(), &mut plan, &mut remaining);
        }
    }
    if !remaining.is_empty() {
        plan.wait(remaining.text());
        plan.requeue(FINALIZER_POLL_INTERVAL);
    }
    if !plan.is_empty() {
        return plan;
    }
    if !remaining.is_empty() {
        plan.writes.extend(conditions::update(namespace, &remaining, now).as_ref().map(Write::update_status));
        return plan;
    }
    finish(caches, namespace)
}

/// Returns the namespaced kinds, in order.
fn contents(caches: &Caches) -> impl Iterator<Item = &Arc<Resource>> {
    caches.resources().filter(|resource| resource.namespaced)
}

/// Deletes all objects of a kind, and records those that are being deleted already. Returns whether there were any.
fn empty(
    caches: &Caches,
    resource: &Arc<Resource>,
    namespace: &str,
    plan: &mut Plan,
    remaining: &mut Remaining,
) -> bool {
    let mut any = false;
    for metadata in caches.metadata_in(resource, namespace) {
        any = true;
        if metadata.deletion_timestamp.is_some() && !waits_for_dependents(resource, metadata) {
            remaining.note(resource, metadata);
        } else if plan.writes.len() < rt::knob("deletes per plan", MAX_DELETES_PER_PLAN, 1) {
            let delete = Write::delete_metadata(resource, metadata).with_propagation(Propagation::Background);
            plan.writes.push(delete.in_any_version().independent());
        }
    }
    any
}

/// Returns whether a deletion in the background would release an object. Objects that block each other's deletion in
/// the foreground would otherwise keep their namespace forever. It has no effect during a grace period, or on an
/// Event.
fn waits_for_dependents(resource: &Resource, metadata: &ObjectMeta) -> bool {
    resource.kind != "Event"
        && metadata.deletion_grace_period_seconds.unwrap_or(0) == 0
        && metadata.finalizers.iter().flatten().any(|it| it == FOREGROUND || it == ORPHAN)
}

/// Returns the time until the pods' grace periods end, plus a little so that the pods are gone by then.
fn grace_left(caches: &Caches, namespace: &str, now: Timestamp) -> Duration {
    let left = |metadata: &ObjectMeta| {
        // The deletion timestamp includes the grace period.
        let end = metadata.deletion_timestamp.as_ref().map_or(now, |time| time.0);
        Duration::try_from(end.duration_since(now)).unwrap_or_default()
    };
    let longest = caches.metadata_in(Pod::resource(), namespace).map(left).max().unwrap_or_default();
    longest.min(FINALIZER_POLL_INTERVAL) + lag::RETRY
}

/// Finalizes the namespace if it is known to be empty.
fn finish(caches: &Caches, namespace: &Namespace) -> Plan {
    let version = namespace.resource_version().parse().unwrap_or(i64::MAX);
    let behind = caches.behind(version, |resource| resource.namespaced);
    if !behind.is_empty() {
        mark::sometimes!("an empty namespace waits for caches to catch up");
        return lag::wait_for(behind, version);
    }
    let mut finalized = namespace.clone();
    let finalizers = finalized.spec.get_or_insert_default().finalizers.get_or_insert_default();
    finalizers.retain(|finalizer| finalizer != FINALIZER);
    Plan::write(Write::finalize(&finalized))
}

#[cfg(test)]
mod tests;
