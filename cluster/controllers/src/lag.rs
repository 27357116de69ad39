//! Each kind has a cache of its own, so an object that is missing from one may only be late.

use api::{Object, ObjectExt, ObjectMeta};
use client::{Caches, Plan};
use std::sync::Arc;
use std::time::Duration;

/// Delay before the next try if a cache did not catch up when it was asked to.
const RETRY: Duration = Duration::from_secs(2);

/// Returns a plan that waits for the cache of `T`, or `None` if that has everything up to this version of `object`.
pub(crate) fn catch_up<T: Object>(caches: &Caches, object: &ObjectMeta) -> Option<Plan> {
    let revision: i64 = object.resource_version.as_ref()?.parse().ok()?;
    (caches.revision(T::resource()) < revision).then(|| {
        let mut plan = Plan { needs: vec![(Arc::clone(T::resource()), revision)], ..Plan::nothing() };
        plan.wait(format!("waiting for the cache of {}", T::resource().plural));
        plan.requeue(RETRY);
        plan
    })
}
