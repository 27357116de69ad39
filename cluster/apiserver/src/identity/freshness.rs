//! Tracks the age of the local tree, so that a server does not accept revoked tokens or permissions.
//!
//! Knowing a leader is not enough: after a restart or a partition, a member hears from the leader before it has applied
//! the entries that it missed.

use crate::storage::store::{Store, status};
use api::Status;
use rt::lock;
use rt::time::Instant;
use std::sync::Mutex;
use std::time::Duration;
use store::mvcc::Tree;

/// Time for which a confirmation is valid: well below the 10 s within which a revocation must take effect.
const CONFIRMATION_TTL: Duration = Duration::from_secs(2);

/// The last time at which the local tree was known to be current.
#[derive(Debug, Default)]
pub(crate) struct Freshness(Mutex<Option<Instant>>);

impl Freshness {
    /// Returns whether the local tree was recently confirmed to be current.
    pub(crate) fn holds(&self, store: &dyn Store) -> bool {
        store.is_connected() && lock(&self.0).is_some_and(|at| at.elapsed() < CONFIRMATION_TTL)
    }

    /// Waits until the local tree is current, and returns it.
    ///
    /// # Errors
    /// 503 if no leader confirms it.
    pub(crate) async fn confirm(&self, store: &dyn Store) -> Result<Tree, Status> {
        let asked = Instant::now();
        let tree = store.tree().await.map_err(status)?;
        let mut last = lock(&self.0);
        *last = (*last).max(Some(asked));
        Ok(tree)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryStore;

    #[test]
    fn a_connected_store_is_fresh_only_for_a_while_after_a_confirmation() {
        simulator::block_on(async {
            let (store, freshness) = (MemoryStore::new(), Freshness::default());
            assert!(store.is_connected() && !freshness.holds(&store));
            freshness.confirm(&store).await.unwrap();
            assert!(freshness.holds(&store));
            rt::time::sleep(CONFIRMATION_TTL).await;
            assert!(!freshness.holds(&store));
        });
    }
}
