//! Each kind has a cache of its own, so an object that is missing from one may only be late.

use api::{Object, ObjectExt, ObjectMeta, Resource};
use client::{Caches, Plan};
use std::sync::Arc;
use std::time::Duration;

/// Delay before the next try if a cache is behind: many times what a watch usually needs.
pub(crate) const RETRY: Duration = Duration::from_secs(2);

/// Polling interval for rare changes that none of a controller's watches reports. C66 allows no longer interval.
pub(crate) const POLL: Duration = Duration::from_secs(15);

/// Returns a plan that waits for the cache of `T`, or `None` if that has everything up to this version of `object`.
pub(crate) fn catch_up<T: Object>(caches: &Caches, object: &ObjectMeta) -> Option<Plan> {
    let revision: i64 = object.resource_version.as_ref()?.parse().ok()?;
    (caches.revision(T::resource()) < revision).then(|| wait_for([Arc::clone(T::resource())], revision))
}

/// Returns a plan that waits until the caches of these kinds have reached a revision.
pub(crate) fn wait_for(kinds: impl IntoIterator<Item = Arc<Resource>>, revision: i64) -> Plan {
    let mut plan = Plan { needs: kinds.into_iter().map(|kind| (kind, revision)).collect(), ..Plan::nothing() };
    let first = plan.needs.first().map_or("an unknown kind", |(kind, _)| &kind.plural);
    let reason = format!("waiting for the cache of {first}");
    plan.wait(reason);
    plan.requeue(RETRY);
    plan
}
