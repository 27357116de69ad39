//! Compacts the store's history: by age, by size, and early when the quota is nearly used. Every server does all three;
//! only the first has any work to do.
//!
//! **Invariant:** history is bounded in bytes, whatever clients do
//! (`a_large_history_is_freed_although_clients_do_not_read`).

use crate::storage::store::Store;
use rt::time::Instant;
use std::time::Duration;
use store::mvcc::Tree;
use telemetry::Jobs;

/// Interval between checks of the store's size. History of this age is always kept, so that open watches continue.
const QUOTA_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum interval between identical warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(300);

/// Maximum size of the history, unless the existing objects take more: about 15,000 updates of pods. It grows with them
/// because the lists of a larger cluster take longer, and need their revision until the last page.
const MAX_HISTORY_BYTES: u64 = 64 << 20;

/// Interval between checks of that limit. History of this age is always kept; a server can write 50 MB in this time.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Compacts history that is older than `age`, forever.
pub async fn compact_by_age(store: &dyn Store, age: Option<Duration>, jobs: &Jobs) {
    let Some(age) = age else { return };
    loop {
        let revision = store.latest().revision();
        jobs.pause("compact history by age", age).await;
        compact(store, revision).await;
    }
}

/// Compacts the oldest history whenever it exceeds its limit, forever.
pub async fn compact_by_size(store: &dyn Store, jobs: &Jobs) {
    loop {
        let newest = store.latest().revision();
        jobs.pause("compact history by size", SIZE_CHECK_INTERVAL).await;
        let revision = excess_ends_at(&store.latest(), newest);
        if let Some(revision) = revision {
            mark::sometimes!("history compacted for its size");
            compact(store, revision).await;
        }
    }
}

/// Returns the revision to compact at, up to `newest`, if the history is over its limit. Three quarters of the limit
/// remain, so that the next write does not cause another compaction.
fn excess_ends_at(tree: &Tree, newest: i64) -> Option<i64> {
    let history = tree.history_bytes();
    let limit = rt::knob("history size", MAX_HISTORY_BYTES.max(tree.bytes() - history), 128 << 10);
    (history > limit && newest > tree.compacted())
        .then(|| first_to_free(tree, history - limit / 4 * 3, newest).unwrap_or(newest))
}

/// Warns when the quota is nearly used, and compacts whenever that frees space, forever.
pub async fn compact_for_room(store: &dyn Store, jobs: &Jobs) {
    let (mut warned_near, mut warned_full) = (None, None);
    loop {
        let revision = store.latest().revision();
        jobs.pause("check the quota", QUOTA_CHECK_INTERVAL).await;
        let (bytes, quota) = (store.latest().bytes(), store.quota_bytes());
        let remedy = "delete objects (`seaworthy status` names the largest), or raise the memory and --quota-bytes";
        if bytes >= quota && is_due(&mut warned_full) {
            tracing::error!(bytes, quota, "the store has reached its quota and refuses new data; {remedy}");
        } else if bytes < quota && is_nearly_full(bytes, quota) && is_due(&mut warned_near) {
            tracing::warn!(bytes, quota, "the store has used more than 80% of its quota; {remedy}");
        }
        if makes_room(&store.latest(), revision, quota) {
            compact(store, revision).await;
        }
    }
}

/// Returns whether 80% of the quota are used.
pub fn is_nearly_full(bytes: u64, quota: u64) -> bool {
    bytes >= quota / 5 * 4
}

fn is_due(last: &mut Option<Instant>) -> bool {
    let is_due = last.is_none_or(|at| at.elapsed() >= rt::knobs::timer("quota warning", WARN_INTERVAL));
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}

/// Returns whether a compaction at `revision` brings the store back under its quota, or frees 5% of a quota that is
/// nearly used. Less is not worth it, because paginated lists and interrupted watches have to restart.
fn makes_room(tree: &Tree, revision: i64, quota: u64) -> bool {
    if !is_nearly_full(tree.bytes(), quota) {
        return false;
    }
    let wanted = tree.bytes().checked_sub(quota).unwrap_or(u64::MAX).min(quota / 20);
    first_to_free(tree, wanted, revision).is_some()
}

/// Returns the first revision up to `newest` at which a compaction frees more than `wanted` bytes.
fn first_to_free(tree: &Tree, wanted: u64, newest: i64) -> Option<i64> {
    let mut freed = 0;
    tree.changes(tree.compacted() + 1).take_while(|(at, _)| *at <= newest).find_map(|(at, changes)| {
        for change in changes {
            let superseded = change.before.iter().filter(|before| !before.removed);
            let tombstone = Some(&change.version).filter(|version| version.removed);
            freed += superseded.chain(tombstone).map(|version| version.bytes()).sum::<u64>();
        }
        (freed > wanted).then_some(at)
    })
}

async fn compact(store: &dyn Store, revision: i64) {
    if let Err(error) = store.compact(revision).await {
        tracing::debug!(%error, revision, "cannot compact history");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(puts: &[(&'static str, usize)]) -> Tree {
        let mut tree = Tree::new();
        for (key, bytes) in puts {
            let mut writer = tree.write();
            writer.put((*key).into(), vec![0; *bytes].into(), 0);
            writer.finish();
        }
        tree
    }

    #[test]
    fn history_is_limited_by_a_constant_or_by_the_existing_objects() {
        let updates = [("a", 10 << 20); 8];
        assert_eq!(excess_ends_at(&tree(&updates[..7]), 8), None, "60 MiB");
        let mut over = tree(&updates);
        assert_eq!([9, 4].map(|newest| excess_ends_at(&over, newest)), [Some(5), Some(4)]);
        over.compact(5).unwrap();
        assert_eq!(over.history_bytes() >> 20, 40);
        assert_eq!(excess_ends_at(&tree(&[&updates[..], &[("b", 61 << 20)]].concat()), 10), None);
    }

    #[test]
    fn history_is_compacted_early_only_if_that_makes_room() {
        let compacts = |live, history| makes_room(&tree(&[("a", live), ("b", history), ("b", 0)]), 4, 100_000);
        assert!(!compacts(10_000, 50_000), "far from the quota");
        assert!(!compacts(90_000, 2_000) && compacts(80_000, 6_000), "near it");
        assert!(compacts(99_000, 2_000), "over it because of history");
        assert!(!compacts(150_000, 2_000) && compacts(150_000, 6_000), "over it anyway");
        assert!(!makes_room(&tree(&[("a", 100_000), ("a", 0)]), 2, 100_000), "too recent");
    }
}
