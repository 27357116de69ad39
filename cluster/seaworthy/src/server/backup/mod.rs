//! Snapshots of a whole cluster, and the two kinds of disaster recovery: restore and recover.
//!
//! ```text
//! keys + pinned state ─▶ source ─▶ format ─┬─▶ endpoint ─▶ `snapshot save` ─┬─▶ file ─▶ restore ─┐
//!                                          └─▶ schedule ─▶ series, room ────┘                    ├─▶ successor
//!                                                            a survivor's directory ─▶ recover ──┘
//! ```
//!
//! `format` does no I/O and is independent of where a snapshot is stored. These snapshots are not the store's own,
//! which only shorten its log.
//!
//! **Invariant:** a snapshot has every write that was acknowledged before it began, and reveals no key or Secret
//! (`a_snapshot_under_load_restores_the_cluster_on_other_addresses`).
//! **Invariant:** no server starts from an unfinished restore or recovery
//! (`a_snapshot_of_the_first_version_is_restored_also_after_interruptions`,
//! `a_survivor_continues_and_the_old_servers_stop`).
//!
//! Restore and recover probe the old servers first, and fail if their cluster may be running: see `membership::census`.

mod bucket;
mod endpoint;
mod error;
mod file;
mod format;
mod offline;
mod recover;
mod restore;
mod room;
mod schedule;
mod series;
mod source;
mod successor;

pub(crate) use bucket::restore_from_bucket;
pub(crate) use endpoint::Snapshots;
pub use endpoint::save;
pub use error::BackupError;
pub use file::{Verified, verify};
pub use format::{FormatError, Header};
pub use offline::save_offline;
pub use recover::{OtherServer, Recovery};
pub use restore::{Restored, Target, restore};
pub use schedule::{Destination, Schedule};
pub(crate) use source::{Origin, Source};
pub use successor::Successor;
