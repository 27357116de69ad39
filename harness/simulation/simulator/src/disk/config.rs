//! Configuration and faults of a simulated disk, and the deliberate misbehavior that tests use to validate checks.

use crate::lies::lies;
use std::time::Duration;

/// Properties of a healthy disk.
#[derive(Clone, Debug)]
pub struct DiskConfig {
    pub sync_min: Duration,
    pub sync_max: Duration,
    /// Capacity in bytes. A file uses as much as its size.
    pub capacity_bytes: u64,
    /// Deliberate misbehavior to enable, for testing checks.
    pub lies: Lies,
}

impl Default for DiskConfig {
    /// A fast SSD with unlimited capacity.
    fn default() -> Self {
        DiskConfig {
            sync_min: Duration::from_micros(500),
            sync_max: Duration::from_millis(2),
            capacity_bytes: u64::MAX,
            lies: Lies::NONE,
        }
    }
}

/// Current faults of a disk. There are none by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskFaults {
    /// Probability that a write or a directory change fails with EIO, in thousandths.
    pub write_error_permille: u32,
    /// Probability that a sync fails with EIO, in thousandths.
    pub sync_error_permille: u32,
    /// Probability that a read fails with EIO, in thousandths.
    pub read_error_permille: u32,
    /// True if no operation completes.
    pub stalled: bool,
    /// True if no sync completes, while the page cache still serves all other operations.
    pub syncs_hang: bool,
    /// Slowdown factor for every operation. 0 and 1 both mean normal speed.
    pub slow: u32,
    /// True if all operations that need new space fail.
    pub full: bool,
}

lies! {
    /// Switches that each break one property of the disk model on purpose, to show that a check detects it.
    pub struct Lies {
        /// Reads return different bytes than were written.
        reads_are_wrong,
        /// Data that was not synced survives power loss.
        unsynced_survives,
        /// A successful sync makes nothing durable.
        synced_is_lost,
        /// A sync makes the content durable but not the size.
        size_is_not_synced,
        /// A write survives power loss either completely or not at all.
        writes_never_tear,
        /// Earlier writes survive power loss before later ones.
        writes_keep_their_order,
        /// A part of a sector may survive.
        sectors_tear,
        /// Killing the process loses data that was not synced.
        kill_loses_page_cache,
        /// Operations that a killed process began still take effect.
        dead_processes_go_on,
        /// Directory entries survive power loss even if the directory was not synced.
        unsynced_names_survive,
        /// No change of a directory survives power loss, even after a successful sync.
        synced_names_are_lost,
        /// A change of a directory survives only together with all earlier ones.
        names_keep_their_order,
        /// A later successful sync also covers the data of a failed one.
        failed_sync_is_made_up_for,
        /// Data that a failed sync covered disappears from the cache at once.
        failed_sync_is_hidden,
        /// Faults that should make operations fail are ignored.
        errors_are_swallowed,
        /// A failed write never changes anything.
        failed_writes_change_nothing,
        /// A full disk accepts all writes.
        full_accepts,
        /// A full disk also refuses operations that need no space.
        full_refuses_overwriting,
        /// Operations complete while the disk is stalled.
        stall_completes,
        /// Operations that wait for a stalled disk keep waiting after it is healed.
        stall_never_ends,
        /// A sync takes no time.
        sync_is_instant,
        /// A slow disk is as fast as a healthy one.
        slow_is_fast,
        /// Two processes may hold the same lock.
        locks_are_shared,
        /// A lock outlives the process that held it.
        locks_outlive_processes,
    }
}
