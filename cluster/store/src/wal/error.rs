//! Errors of the log, distinguished by what the caller can do about them.

use super::Identity;
use crate::refusal::REMEDY;
use std::io;

/// Reason why the log cannot be opened or written.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// Records that were reported as durable cannot be read or are invalid. Nothing was changed. The member must not
    /// continue without them: it may have voted or acknowledged entries that are in them.
    #[error("{segment}, byte {offset}: {what}. The log is damaged. {REMEDY}")]
    Corrupt {
        /// Path of the segment's file.
        segment: String,
        /// Byte offset in the file.
        offset: u64,
        /// The problem at this offset.
        what: String,
    },
    /// The log was written in another format. Nothing was changed.
    #[error("{segment}: its format is {found}, but this version only supports {known}. Run the version that wrote it")]
    Version {
        /// Path of the segment's file.
        segment: String,
        found: u32,
        /// The version that this build writes.
        known: u32,
    },
    /// The log belongs to another member. Nothing was changed.
    #[error("{segment}: belongs to {found}, not to {expected}. {REMEDY}")]
    Foreign {
        /// Path of the segment's file.
        segment: String,
        /// The owner of the log.
        found: Identity,
        /// The member that tried to open it.
        expected: Identity,
    },
    /// The log begins after the newest existing snapshot. Nothing was changed.
    #[error(
        "{dir}: the log continues a snapshot of index {wanted}, but the newest one that can be read is of index \
         {found}. {REMEDY}"
    )]
    SnapshotMissing {
        /// Path of the log's directory.
        dir: String,
        /// Lowest snapshot index that the log can continue.
        wanted: u64,
        /// Index of the newest snapshot.
        found: u64,
    },
    /// The log is gone, although every member has one from its first start on. Nothing was changed.
    #[error("{dir}: files of the log (wal-*.log) are missing, and acknowledged entries with them. {REMEDY}")]
    LogMissing {
        /// Path of the log's directory.
        dir: String,
    },
    /// The disk has no space for the next segment. The log is intact: refuse requests where possible, and try again.
    #[error("not enough disk space for another log segment")]
    NoSpace,
    /// An entry does not fit into a segment. Nothing was written.
    #[error("an entry of {bytes} bytes exceeds the limit of {limit} bytes for a log segment")]
    TooLarge {
        /// Size of the entry's data, in bytes.
        bytes: usize,
        /// Largest size that fits, in bytes.
        limit: usize,
    },
    /// The disk refuses to read a segment, perhaps only for now. Nothing was changed.
    #[error("cannot read {segment}: {source}")]
    Unreadable {
        /// Path of the segment's file.
        segment: String,
        source: io::Error,
    },
    /// Writing or syncing failed, now or earlier. The content of the disk is unknown, so the log stays closed: stop the
    /// process. A later success would prove nothing.
    #[error("the log can no longer be written: {0}")]
    Io(#[source] io::Error),
}

impl From<WalError> for io::Error {
    fn from(error: WalError) -> io::Error {
        let kind = match &error {
            WalError::Corrupt { .. } | WalError::Version { .. } | WalError::Foreign { .. } => {
                io::ErrorKind::InvalidData
            }
            WalError::SnapshotMissing { .. } | WalError::LogMissing { .. } => io::ErrorKind::NotFound,
            WalError::NoSpace => io::ErrorKind::StorageFull,
            WalError::TooLarge { .. } => io::ErrorKind::InvalidInput,
            WalError::Unreadable { source, .. } | WalError::Io(source) => source.kind(),
        };
        io::Error::new(kind, error)
    }
}
