//! The status of ResourceQuotas: the actual usage of a namespace. Upstream's `resourcequota-controller`.
//!
//! ```text
//! created ──────▶ charged by admission, in the object's own transaction
//! new resource ─▶ status.hard ─┐ admission holds writes back until the resource is counted
//! deleted, ended ──────────────┤
//! limits changed ──────────────┼─▶ recount ──▶ status.hard, status.used
//! charged, 2 s later ──────────┤
//! five minutes ────────────────┘
//! ```
//!
//! **Invariant:** a recount never loses a charge. It counts objects from caches that are at least as new as the quota,
//! so that they hold everything that the quota had been charged for, and it is written only if the quota has not been
//! charged since (`a_recount_waits_for_charged_objects`). A resource is counted only after its limit is in the status,
//! because until then admission lets objects pass without a charge (`a_new_resource_is_limited_before_it_is_counted`).
//!
//! **Invariant:** every change of a quota is followed by a recount. The cached quota may lack charges, so a recount
//! that confirms it proves nothing about its next version (the mutant `charge-leads-to-no-recount`).

#[cfg(test)]
mod tests;

use crate::lag;
use api::amounts::{self, Amounts};
use api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, ResourceQuotaStatus, Service};
use api::k8s_openapi::api::resource::v1::ResourceClaim;
use api::quota::{self, Footprint, pods};
use api::{Object, ObjectExt, ObjectMeta, Resource, Timestamp};
use client::{Caches, Key, Now, Plan, Row, Watch, Write};
use std::sync::Arc;
use std::time::Duration;

/// The controller. Its keys are quotas.
pub const ROW: Row = Row { name: "resourcequota-controller", watches, reconcile };

/// Time between full recounts; upstream's `--resource-quota-sync-period`.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(300);

/// Delay between a charge and its recount. With a recount for each charge, a burst of new objects would take quadratic
/// time.
const RECOUNT_DELAY: Duration = Duration::from_secs(2);

fn watches() -> Vec<Watch> {
    vec![
        Watch::own::<ResourceQuota>().if_changed::<ResourceQuota>(|_, quota| !is_enforced(quota)),
        Watch::own::<ResourceQuota>().after(RECOUNT_DELAY),
        Watch::map::<Pod>(freed_by_pod),
        on_any_change::<Service>(),
        on_any_change::<PersistentVolumeClaim>(),
        on_any_change::<ResourceClaim>(),
        Watch::every(is_only_counted, freed_by_deletion),
    ]
}

fn on_any_change<T: Object>() -> Watch {
    Watch::map::<T>(|caches, object| limiting(caches, T::resource(), object.namespace()))
}

/// Returns whether quotas limit only the number of objects of a kind.
fn is_only_counted(resource: &Resource) -> bool {
    let is_measured = matches!(
        resource.names(),
        ("", "PersistentVolumeClaim" | "Pod" | "Service") | ("resource.k8s.io", "ResourceClaim")
    );
    quota::can_limit(resource) && !is_measured
}

/// Returns whether the limits of a quota's spec are those that admission enforces.
fn is_enforced(quota: &ResourceQuota) -> bool {
    quota.status.as_ref().is_some_and(|status| status.used.is_some()) && has_current_limits(quota)
}

/// Returns whether the status has the limits of the spec. It may lack a usage, because an empty one is not stored.
fn has_current_limits(quota: &ResourceQuota) -> bool {
    quota::enforced(quota) == amounts::parse(quota.spec.as_ref().and_then(|spec| spec.hard.as_ref()))
}

/// Returns whether admission knows a limit for a resource.
fn is_in_status(quota: &ResourceQuota, name: &str) -> bool {
    quota.status.as_ref().and_then(|status| status.hard.as_ref()).is_some_and(|hard| hard.contains_key(name))
}

/// Returns the quotas of a namespace that limit a kind.
fn limiting(caches: &Caches, resource: &Resource, namespace: &str) -> Vec<Key> {
    let quotas = caches.list::<ResourceQuota>(namespace);
    quotas
        .filter(|quota| limited(quota).any(|name| quota::tracks(resource, name)))
        .map(|quota| Key::of(&**quota))
        .collect()
}

fn limited(quota: &ResourceQuota) -> impl Iterator<Item = &String> {
    quota.spec.iter().flat_map(|spec| spec.hard.iter().flatten()).map(|(name, _)| name)
}

/// Returns the quotas whose usage a pod may have reduced: it is gone, has terminated or will, is being resized, or may
/// have moved from one scope to another.
fn freed_by_pod(caches: &Caches, pod: &Pod) -> Vec<Key> {
    let quotas = limiting(caches, Pod::resource(), pod.namespace());
    if quotas.is_empty()
        || is_gone(caches, Pod::resource(), &pod.metadata)
        || pods::ends(pod).is_some()
        || api::pod::is_resizing(pod)
    {
        return quotas;
    }
    let has_deadline = pod.spec.as_ref().is_some_and(|spec| spec.active_deadline_seconds.is_some());
    let is_scoped = |key: &Key| {
        let quota = caches.get::<ResourceQuota>(&key.namespace, &key.name);
        let spec = quota.and_then(|quota| quota.spec.as_ref());
        spec.is_some_and(|spec| spec.scopes.is_some() || spec.scope_selector.is_some())
    };
    quotas.into_iter().filter(|key| has_deadline && is_scoped(key)).collect()
}

/// Returns the quotas that count an object, if it is gone.
fn freed_by_deletion(caches: &Caches, resource: &Arc<Resource>, metadata: &ObjectMeta) -> Vec<Key> {
    if !is_gone(caches, resource, metadata) {
        return Vec::new();
    }
    limiting(caches, resource, metadata.namespace.as_deref().unwrap_or_default())
}

fn is_gone(caches: &Caches, resource: &Resource, metadata: &ObjectMeta) -> bool {
    let name = |name: &'_ Option<String>| name.clone().unwrap_or_default();
    let now = caches.metadata_of(resource, &name(&metadata.namespace), &name(&metadata.name));
    now.is_none_or(|now| now.uid != metadata.uid)
}

fn reconcile(caches: &Caches, key: &Key, now: Now) -> Plan {
    let Some(quota) = caches.get::<ResourceQuota>(&key.namespace, &key.name) else { return Plan::nothing() };
    if limited(quota).any(|name| !is_in_status(quota, name)) {
        let mut plan = plan(quota, &Amounts::new());
        plan.requeue(Duration::ZERO);
        return plan;
    }
    let kinds: Vec<&Arc<Resource>> =
        caches.resources().filter(|kind| limited(quota).any(|name| quota::tracks(kind, name))).collect();
    let version = quota.resource_version().parse().unwrap_or(i64::MAX);
    let behind: Vec<&Arc<Resource>> = kinds.iter().copied().filter(|kind| caches.revision(kind) < version).collect();
    if !behind.is_empty() {
        mark::sometimes!("recount of a quota waits for caches to catch up");
        return lag::wait_for(behind.into_iter().cloned(), version);
    }
    let mut plan = plan(quota, &count(caches, quota, &kinds, now.wall));
    plan.requeue(rt::knobs::timer("quota recount", RECOUNT_INTERVAL));
    if limited(quota).any(|name| name.starts_with("count/") && !kinds.iter().any(|kind| quota::tracks(kind, name))) {
        plan.requeue(lag::POLL);
    }
    if let Some(end) =
        caches.list::<Pod>(&key.namespace).filter_map(|pod| pods::ends(pod)).filter(|end| *end >= now.wall).min()
    {
        // One more second, because a deadline at this very moment has not passed yet.
        plan.requeue(Duration::try_from(end.duration_since(now.wall)).unwrap_or_default() + Duration::from_secs(1));
    }
    plan
}

/// Returns the usage of a quota's resources by the objects of some kinds.
fn count(caches: &Caches, quota: &ResourceQuota, kinds: &[&Arc<Resource>], now: Timestamp) -> Amounts {
    let spec = quota.spec.clone().unwrap_or_default();
    let namespace = quota.namespace();
    let is_tracked = |name: &&String| kinds.iter().any(|kind| quota::tracks(kind, name));
    let mut used: Amounts = limited(quota).filter(is_tracked).map(|name| (name.clone(), api::Quantity::ZERO)).collect();
    let mut add = |footprint: Footprint| {
        if footprint.is_selected(&spec) {
            amounts::add(&mut used, &footprint.usage);
        }
    };
    for kind in kinds {
        match kind.names() {
            ("", "Pod") => caches.list::<Pod>(namespace).for_each(|pod| add(Footprint::of_pod(pod, now))),
            ("", "Service") => caches.list::<Service>(namespace).for_each(|it| add(Footprint::of_service(it))),
            ("", "PersistentVolumeClaim") => {
                caches.list::<PersistentVolumeClaim>(namespace).for_each(|it| add(Footprint::of_volume_claim(it)));
            }
            ("resource.k8s.io", "ResourceClaim") => {
                caches.list::<ResourceClaim>(namespace).for_each(|it| add(Footprint::of_device_claim(it)));
            }
            _ => add(Footprint::of_others(kind, caches.metadata_in(kind, namespace).count())),
        }
    }
    used
}

/// Plans the status of a quota. The usage of a resource that was not counted stays as it is, unless it has never been
/// enforced and so cannot be trusted.
fn plan(quota: &ResourceQuota, counted: &Amounts) -> Plan {
    let hard = quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default();
    let before = amounts::parse(quota.status.as_ref().and_then(|status| status.used.as_ref()));
    let mut used = before.clone();
    used.extend(counted.clone());
    used.retain(|name, _| hard.contains_key(name) && is_in_status(quota, name));
    if has_current_limits(quota) && used == before {
        return Plan::nothing();
    }
    let status = ResourceQuotaStatus { hard: Some(hard), used: Some(amounts::texts(&used)) };
    Plan::write(Write::update_status(&ResourceQuota { status: Some(status), ..quota.clone() }))
}
