//! Files of the log: their names, and their preparation.
//!
//! ```text
//! wal-next.tmp (new, zeros) ─┐
//!                            ├─ head, sync, rename, sync of the directory ─> wal-0000000000000007.log
//! wal-spare.old (recycled)  ─┘
//! ```

use super::WalError;
use super::record::{Head, Position};
use bytes::Bytes;
use rt::disk::{Dir, File};
use std::io::{self, ErrorKind};

/// Name of a segment that is being prepared. It is discarded after a crash.
pub const UNFINISHED: &str = "wal-next.tmp";
/// Name of a segment whose records are no longer needed. One is kept, because at most one next segment is made from it.
pub const SPARE: &str = "wal-spare.old";

/// Returns the file name of the segment with this sequence number. Sorting by name sorts by sequence number.
pub fn name(sequence: u64) -> String {
    format!("wal-{sequence:016x}.log")
}

/// Returns the sequence number in a segment's file name.
pub fn sequence(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("wal-")?.strip_suffix(".log")?;
    let sequence = u64::from_str_radix(digits, 16).ok()?;
    (self::name(sequence) == name).then_some(sequence)
}

/// A segment that can be written to.
#[derive(Clone, Debug)]
pub struct Segment {
    pub(super) file: File,
    pub(super) head: Head,
    pub(super) position: Position,
}

/// Creates the segment described by `head`, from the spare one if `recycle` is set, and makes it durable under its
/// name.
///
/// # Errors
/// [`WalError::NoSpace`], with nothing changed; [`WalError::Io`] for any other error, which is fatal.
pub async fn prepare(dir: Dir, head: Head, recycle: bool) -> Result<Segment, WalError> {
    match make(&dir, head, recycle).await {
        Ok(file) => Ok(Segment { file, head, position: Position::first(head.salt()) }),
        Err(error) if error.kind() == ErrorKind::StorageFull => {
            dir.remove_if_exists(UNFINISHED).await.map_err(WalError::Io)?;
            Err(WalError::NoSpace)
        }
        Err(error) => Err(WalError::Io(error)),
    }
}

async fn make(dir: &Dir, head: Head, recycle: bool) -> io::Result<File> {
    let (from, file) = if recycle {
        // Before its content changes, no other name may lead to this file after a crash.
        dir.sync().await?;
        (SPARE, dir.open_file(SPARE).await?)
    } else {
        dir.remove_if_exists(UNFINISHED).await?;
        let file = dir.create(UNFINISHED).await?;
        file.allocate(u64::from(head.segment_bytes)).await?;
        (UNFINISHED, file)
    };
    file.write_at(0, Bytes::copy_from_slice(&head.encode())).await?;
    file.sync_data().await?;
    dir.rename(from, &name(head.sequence)).await?;
    dir.sync().await?;
    Ok(file)
}
