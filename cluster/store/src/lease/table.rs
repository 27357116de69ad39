//! The table of existing leases: replicated, and without a clock.

use crate::mvcc::mix;
use crate::types::{MAX_LEASE_TTL_S, MIN_LEASE_TTL_S, RefusedKind};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

/// The replicated state of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Time to live in seconds, which a keep-alive renews.
    pub ttl_s: i64,
    /// Raft index of the grant, which distinguishes this lease from an earlier one with the same id.
    pub granted: u64,
    /// Remaining milliseconds that a leader recorded; `None` if the lease was renewed since, or none were recorded.
    pub remaining_ms: Option<u64>,
    /// The keys attached to the lease.
    pub keys: OrdSet<Bytes>,
}

/// All leases. A clone is a cheap, immutable snapshot.
#[derive(Clone, Debug, Default)]
pub struct LeaseTable {
    leases: OrdMap<i64, Lease>,
    hash: u64,
}

impl LeaseTable {
    /// Returns a lease, if it exists.
    pub fn get(&self, id: i64) -> Option<&Lease> {
        self.leases.get(&id)
    }

    /// Returns all leases, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.leases.iter().map(|(id, lease)| (*id, lease))
    }

    /// Returns the number of leases.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Returns whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Returns a hash of all leases without their keys. Keys name their lease, so [`crate::mvcc::Tree::hash`] covers
    /// them.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Grants a lease in the entry at index `granted`. Returns the effective time to live, in seconds.
    ///
    /// # Errors
    /// [`RefusedKind::LeaseExists`]; [`RefusedKind::InvalidArgument`] if the id is 0 or the time is out of bounds.
    pub(crate) fn grant(&mut self, id: i64, ttl_s: i64, granted: u64) -> Result<i64, RefusedKind> {
        check_grant(ttl_s)?;
        if id == 0 {
            return Err(RefusedKind::InvalidArgument("a lease ID must not be 0".to_owned()));
        }
        if self.leases.contains_key(&id) {
            return Err(RefusedKind::LeaseExists);
        }
        let ttl_s = ttl_s.max(MIN_LEASE_TTL_S);
        self.load(id, Lease { ttl_s, granted, remaining_ms: None, keys: OrdSet::new() });
        Ok(ttl_s)
    }

    /// Inserts a lease unchanged, as from a snapshot.
    pub(crate) fn load(&mut self, id: i64, lease: Lease) {
        self.hash = self.hash.wrapping_add(hash(id, &lease));
        self.leases.insert(id, lease);
    }

    /// Removes a lease. The caller has to delete its keys.
    pub(crate) fn remove(&mut self, id: i64) -> Option<Lease> {
        let lease = self.leases.remove(&id)?;
        self.hash = self.hash.wrapping_sub(hash(id, &lease));
        Some(lease)
    }

    /// Records or clears the remaining time of a lease, if it still exists with the same grant. Returns whether it
    /// does.
    pub(crate) fn checkpoint(&mut self, id: i64, granted: u64, remaining_ms: Option<u64>) -> bool {
        let Some(lease) = self.leases.get_mut(&id).filter(|lease| lease.granted == granted) else { return false };
        self.hash = self.hash.wrapping_sub(hash(id, lease));
        lease.remaining_ms = remaining_ms;
        self.hash = self.hash.wrapping_add(hash(id, lease));
        true
    }

    /// Moves `key` from the lease `before` to the lease `now`; 0 means none.
    pub(crate) fn rebind(&mut self, key: &Bytes, before: i64, now: i64) {
        if before == now {
            return;
        }
        if before != 0
            && let Some(lease) = self.leases.get_mut(&before)
        {
            lease.keys.remove(key);
        }
        if now != 0
            && let Some(lease) = self.leases.get_mut(&now)
        {
            lease.keys.insert(key.clone());
        }
    }
}

/// Checks a requested time to live, before the request is proposed.
///
/// # Errors
/// [`RefusedKind::InvalidArgument`] if the time is not positive or longer than [`MAX_LEASE_TTL_S`].
pub(crate) fn check_grant(ttl_s: i64) -> Result<(), RefusedKind> {
    if (1..=MAX_LEASE_TTL_S).contains(&ttl_s) {
        return Ok(());
    }
    Err(RefusedKind::InvalidArgument(format!("the TTL of a lease must be from 1 to {MAX_LEASE_TTL_S} seconds")))
}

fn hash(id: i64, lease: &Lease) -> u64 {
    let remaining = lease.remaining_ms.map_or(0, |ms| ms + 1);
    let hash = mix(mix(id.cast_unsigned(), lease.ttl_s.cast_unsigned()), lease.granted);
    mix(hash, remaining)
}
