//! Decides how many scheduled snapshots fit on a disk. Does no I/O.
//!
//! Snapshots may use what is left after the store has grown to its quota, and a part of the disk stays free. A disk
//! that is too small for that still gets snapshots, in a tenth of its unused space.
//!
//! **Invariant:** snapshots never take the last of a disk, and the newest intact one stays until another is verified
//! (`snapshots_never_fill_a_disk`).

/// Part of a disk that stays free, in percent. Below it, a node on the same disk removes images and evicts pods.
const FREE_PERCENT: u64 = 15;
/// Size up to which the log of a small store grows.
const LOG_BYTES: u64 = 64 << 20;

/// A file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk {
    pub(super) total: u64,
    pub(super) available: u64,
    /// Quota of the store, if that has its files here too.
    pub(super) quota: Option<u64>,
}

/// Returns how many of the `older` files to remove before a snapshot of `new` bytes is written, or `None` if it does
/// not fit even without them. Their sizes are ordered by age, oldest first. `intact` is the size of the one that stays.
pub(super) fn to_remove(disk: Disk, new: u64, intact: u64, older: &[u64]) -> Option<usize> {
    // Some network file systems report no sizes.
    if disk.total == 0 {
        return Some(0);
    }
    let mut used = intact + older.iter().sum::<u64>();
    let (unused, budget) = (disk.available + used, budget(disk, new, used));
    // The new one replaces the intact one a moment later.
    if new > budget || intact + new > budget.max(unused / 2) {
        return None;
    }
    let must_go = |bytes: &&u64| {
        let is_over = used + new > budget;
        used -= **bytes;
        is_over
    };
    Some(older.iter().take_while(must_go).count())
}

/// Returns the bytes that all snapshots together may have, if each has about `each`, and they have `used` now.
pub(super) fn budget(disk: Disk, each: u64, used: u64) -> u64 {
    if disk.total == 0 {
        return u64::MAX;
    }
    // The store writes its state again beside the old copy, which it has already.
    let store = |quota: u64| quota.saturating_mul(2).saturating_add(LOG_BYTES.max(quota / 4)).saturating_sub(each);
    let reserve = disk.quota.map_or(0, store).saturating_add(disk.total / 100 * FREE_PERCENT);
    let unused = disk.available + used;
    unused.saturating_sub(reserve).max(unused / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// Plans a snapshot of 1 GiB on a disk of 100 GiB that has `count` others.
    fn plan(available: u64, quota: Option<u64>, count: usize) -> Option<usize> {
        let disk = Disk { total: 100 * GIB, available: available * GIB, quota: quota.map(|quota| quota * GIB) };
        to_remove(disk, GIB, GIB * count.min(1) as u64, &vec![GIB; count.saturating_sub(1)])
    }

    #[test]
    fn older_snapshots_give_way_to_the_store_and_to_a_new_one() {
        assert_eq!(plan(50, Some(8), 8), Some(0));
        // The store needs 17 GiB more, and 15 stay free.
        assert_eq!(plan(30, Some(8), 8), Some(3));
        assert_eq!(plan(30, None, 8), Some(0));
        assert_eq!(plan(5, Some(8), 8), Some(7));
    }

    #[test]
    fn a_disk_too_small_for_the_quota_still_takes_small_snapshots() {
        assert_eq!(plan(10, Some(8), 0), Some(0));
        assert_eq!(plan(9, Some(8), 0), None);
        assert_eq!(plan(0, Some(8), 8), None, "none is removed in vain");
    }

    #[test]
    fn snapshots_never_fill_a_disk() {
        for (free, growth, quota) in
            (1..100).flat_map(|free| [(free, 0, None), (free, GIB / 8, Some(GIB)), (free, GIB, Some(8 * GIB))])
        {
            let (free, mut files) = (free * GIB, Vec::new());
            for new in (0..40).map(|round| GIB / 8 + round * growth) {
                let disk = Disk { total: 100 * GIB, available: free - files.iter().sum::<u64>(), quota };
                let (intact, older) = files.split_last().map_or((0, &[][..]), |(last, older)| (*last, older));
                let Some(count) = to_remove(disk, new, intact, older) else { continue };
                assert!(count <= older.len());
                files.drain(..count);
                files.push(new);
                let left = free - files.iter().sum::<u64>();
                assert!(left >= (free / 2).min(15 * GIB), "{left} of {free} bytes are left");
            }
        }
    }
}
