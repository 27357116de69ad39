//! Expiry of Events. They are bound to leases of the store, each shared by the Events of about a minute.

use crate::storage::store::{Store, status};
use api::{Resource, Status};
use rt::lock;
use rt::time::Instant;
use std::sync::Mutex;
use std::time::Duration;

/// Time for which new Events are bound to the same lease, the same as upstream's.
const LEASE_REUSE_PERIOD: Duration = Duration::from_secs(60);

/// Maximum number of Events on one lease, which all expire at once; the same as upstream's.
const MAX_EVENTS_PER_LEASE: usize = 1_000;

/// The lease for new Events.
#[derive(Debug, Default)]
pub struct EventLease(Mutex<Option<InUse>>);

#[derive(Clone, Copy, Debug)]
struct InUse {
    id: i64,
    since: Instant,
    bound: usize,
}

impl EventLease {
    fn take(&self) -> Option<i64> {
        let mut lease = lock(&self.0);
        let usable = lease
            .as_mut()
            .filter(|lease| lease.since.elapsed() < LEASE_REUSE_PERIOD && lease.bound < MAX_EVENTS_PER_LEASE)?;
        usable.bound += 1;
        Some(usable.id)
    }

    /// Stops using the lease, because it may have expired.
    pub fn forget(&self) {
        *lock(&self.0) = None;
    }

    /// Returns the lease to bind an object to, or 0 if objects of its kind do not expire.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn lease_of(&self, store: &dyn Store, ttl: Duration, resource: &Resource) -> Result<i64, Status> {
        if !expires(resource) {
            return Ok(0);
        }
        if let Some(id) = self.take() {
            return Ok(id);
        }
        let ttl = ttl + LEASE_REUSE_PERIOD;
        let id = store.lease(i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX)).await.map_err(status)?;
        let lease = InUse { id, since: Instant::now(), bound: 1 };
        *lock(&self.0) = Some(lease);
        Ok(id)
    }
}

/// Returns whether objects of this kind expire.
pub fn expires(resource: &Resource) -> bool {
    resource.group.is_empty() && resource.kind == "Event"
}
