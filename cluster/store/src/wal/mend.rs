//! Reading and repairing the files of a log when it is opened.

use super::record::{HEAD_BYTES, Head, Position};
use super::replay::{Linked, Replay, Replayed};
use super::segment::{self, Segment, prepare};
use super::{Identity, WalConfig, WalError};
use crate::bad_sector::{self, ReadError};
use raft::SnapshotMeta;
use rt::disk::Dir;
use std::io;

/// The files of a log, ready for writing.
pub struct Repaired {
    /// The segment in which the log continues. All of its content is durable.
    pub current: Segment,
    /// The segment after it, if it is already prepared.
    pub next: Option<Segment>,
    /// A spare segment exists.
    pub has_spare: bool,
}

/// Reads all segments of a log that continues `snapshot`.
pub async fn read_all(dir: &Dir, identity: Identity, snapshot: &SnapshotMeta) -> Result<Replayed, WalError> {
    let mut replay = Replay::new(dir.path(), identity);
    for name in dir.list().await.map_err(WalError::Io)? {
        if let Some(sequence) = segment::sequence(&name) {
            replay.segment(sequence, &read(dir, &name).await?)?;
        }
    }
    let replayed = replay.finish()?;
    // A segment is released only when its successor has records, so a prepared segment is never all that is left.
    let is_only_prepared = |tail: Linked| tail.head.sequence > 1 && tail.position.offset as usize == HEAD_BYTES;
    if replayed.older.is_empty() && replayed.tail.map_or(snapshot.index > 0, is_only_prepared) {
        return Err(WalError::LogMissing { dir: dir.path().to_owned() });
    }
    Ok(replayed)
}

async fn read(dir: &Dir, name: &str) -> Result<Vec<u8>, WalError> {
    let segment = format!("{}/{name}", dir.path());
    let unreadable = |source| WalError::Unreadable { segment: segment.clone(), source };
    let file = dir.open_file(name).await.map_err(unreadable)?;
    let len = file.len().await.and_then(|len| usize::try_from(len).map_err(io::Error::other)).map_err(unreadable)?;
    bad_sector::read(dir, &file, 0, len).await.map_err(|error| match error {
        ReadError::BadSector(what) => WalError::Corrupt { segment: segment.clone(), offset: 0, what },
        ReadError::Io(source) => unreadable(source),
    })
}

/// Prepares the files for writing. The log continues in `tail`, whose predecessor is `before`, or in a new segment if
/// there is no `tail`.
///
/// # Errors
/// [`WalError::NoSpace`] if a new segment is needed and the disk is full; [`WalError::Io`].
pub async fn take_over(
    dir: &Dir,
    config: &WalConfig,
    before: Option<&Linked>,
    tail: Option<Linked>,
    prepared: Option<Head>,
) -> Result<Repaired, WalError> {
    dir.remove_if_exists(segment::UNFINISHED).await.map_err(WalError::Io)?;
    let has_spare = keep_spare(dir, config.segment_bytes).await.map_err(WalError::Io)?;
    let next = match prepared {
        // Entries that fit into a segment of the configured size may not fit into this one.
        Some(head) if head.segment_bytes != config.segment_bytes => {
            dir.remove(&segment::name(head.sequence)).await.map_err(WalError::Io)?;
            None
        }
        Some(head) => Some(reopen(dir, head).await.map_err(WalError::Io)?),
        None => None,
    };
    match tail {
        Some(tail) => {
            let current = repair(dir, before, tail).await.map_err(WalError::Io)?;
            Ok(Repaired { current, next, has_spare })
        }
        None => {
            let current = prepare(dir.clone(), config.head(1), has_spare).await?;
            Ok(Repaired { current, next, has_spare: false })
        }
    }
}

/// Makes the end of the log durable, clears everything after it, and opens the segment.
async fn repair(dir: &Dir, before: Option<&Linked>, tail: Linked) -> io::Result<Segment> {
    let is_empty = tail.position.offset as usize == HEAD_BYTES;
    if let Some(before) = before
        && is_empty
    {
        // The tail has no record that proves the link to it was synced.
        repair_segment(dir, before).await?;
    }
    let mut segment = repair_segment(dir, &tail).await?;
    // For the same reason, the file names are synced too.
    dir.sync().await?;
    segment.position.synced = segment.position.offset;
    Ok(segment)
}

async fn repair_segment(dir: &Dir, linked: &Linked) -> io::Result<Segment> {
    let file = dir.open_file(&segment::name(linked.head.sequence)).await?;
    let (synced, end) = (linked.position.synced as usize, linked.position.offset as usize);
    let stray_end = linked.stray_end.unwrap_or(end);
    if stray_end > end {
        mark::sometimes!("torn tail cut");
    }
    if stray_end > synced {
        // Written again, not only synced: after a failed sync, the cache may consider the data to be on disk already.
        let mut again = file.read_at(synced as u64, end - synced).await?;
        again.resize(stray_end - synced, 0);
        file.write_at(synced as u64, again).await?;
        file.sync_data().await?;
    }
    Ok(Segment { file, head: linked.head, position: linked.position })
}

async fn reopen(dir: &Dir, head: Head) -> io::Result<Segment> {
    let file = dir.open_file(&segment::name(head.sequence)).await?;
    Ok(Segment { file, head, position: Position::first(head.salt()) })
}

/// Returns whether there is a spare segment of the right size. Removes one of another size.
async fn keep_spare(dir: &Dir, segment_bytes: u32) -> io::Result<bool> {
    if !dir.exists(segment::SPARE).await? {
        return Ok(false);
    }
    let fits = dir.open_file(segment::SPARE).await?.len().await? == u64::from(segment_bytes);
    if !fits {
        dir.remove(segment::SPARE).await?;
    }
    Ok(fits)
}
