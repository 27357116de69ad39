//! The write-ahead log of a member, in segments of fixed size.
//!
//! ```text
//! append ─> buffer ─one write─> current segment ──sync: one fdatasync──> durable
//!                                     │ full: link, sync
//!                                     v
//! background: prepare ───────> next segment, ready before it is needed <── spare <── release of old segments
//! ```
//!
//! - [`Wal::append`] buffers, and [`Wal::sync`] writes all appends before it and makes them durable. A crash between
//!   the two may lose any part of the unsynced records, but never a synced one.
//! - An entry invalidates all earlier entries at its index and after it, so a log is truncated by appending.
//! - Segments have their full size and are zeroed or recycled before use, so appending never needs space. Preparing the
//!   next segment does, long before the current one is full. While that fails ([`Wal::is_starved`]), the log continues
//!   in the rest of the current segment.
//! - After a disk error, the log stays closed. Only opening it again shows what is on the disk. It makes the records
//!   that it finds durable before relying on them, because the page cache may still show data that a failed sync did
//!   not write.
//! - An incomplete tail after power loss is truncated. If a later record proves that a missing one was synced, opening
//!   fails with [`WalError::Corrupt`].
//!
//! **Invariant:** everything appended before a successful sync is recovered after any crash, and the recovered records
//! are a prefix of those appended (`tests/integration/wal_crash.rs`; for torn variants of a log's bytes, `wal::tests`).

mod error;
mod loss;
mod mend;
mod purge;
mod record;
mod replay;
mod segment;
#[cfg(test)]
mod tests;

use bytes::{Bytes, BytesMut};
pub use error::WalError;
use raft::{Entry, HardState, Index, SnapshotMeta};
use record::{HEAD_BYTES, Head, Kind, record_bytes};
use replay::{Log, Replayed};
use rt::disk::Dir;
use rt::task::{AbortOnDrop, JoinError};
use rt::time::sleep;
use segment::{Segment, prepare};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Interval between attempts while the disk is full.
pub const SPACE_RETRY: Duration = Duration::from_millis(500);

/// Space reserved for the link at the end of a segment: a sequence number takes at most 10 bytes in postcard.
const LINK_BYTES: u32 = record_bytes(10) as u32;
/// Space that the first records of a segment may take: hard state (three numbers) and snapshot (two, and one per
/// voter).
const STATE_BYTES: usize = record_bytes(30) + record_bytes(20 + 10 * MAX_VOTERS);
/// Maximum number of voters in a snapshot's metadata, far above the size of a cluster.
const MAX_VOTERS: usize = 100;
/// Bytes that postcard adds to an entry's data: three numbers.
const ENTRY_OVERHEAD_BYTES: usize = 30;
/// Smallest segment size. A smaller segment would contain little except its first records.
const MIN_SEGMENT_BYTES: u32 = 4096;

/// Owner of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// ID with which the cluster was founded or restored.
    pub cluster: u64,
    /// Raft id of the member.
    pub member: u64,
}

/// Configuration of a log.
#[derive(Clone, Copy, Debug)]
pub struct WalConfig {
    /// Owner of the log; a log of another owner is refused.
    pub identity: Identity,
    /// Size of new segments in bytes; a multiple of 8. Every entry must fit into one.
    pub segment_bytes: u32,
}

impl WalConfig {
    /// Default segment size: large enough that new segments are rare, small enough that releasing one frees space soon.
    pub const DEFAULT_SEGMENT_BYTES: u32 = 4 << 20;

    /// Returns a configuration with the default segment size.
    pub fn new(identity: Identity) -> WalConfig {
        WalConfig { identity, segment_bytes: Self::DEFAULT_SEGMENT_BYTES }
    }
}

/// The content of a log when it was opened. All of it is durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The newest hard state, or the default.
    pub hard_state: HardState,
    /// The entries, without gaps. They start at or before the entry after the snapshot that the log was opened with,
    /// and agree with that snapshot. They end before it only if there are none.
    pub entries: Vec<Entry>,
}

/// An open log. There must be only one per directory, which the caller has locked.
#[derive(Debug)]
pub struct Wal {
    dir: Dir,
    config: WalConfig,
    current: Segment,
    /// Highest index of an entry in the current segment.
    current_last_index: Index,
    older: VecDeque<SealedSegment>,
    next: Next,
    /// True if the last attempt to prepare a segment found no space. It stays set during the next attempt.
    lacks_space: bool,
    has_spare: bool,
    /// Sequence number of the first segment after the last [`Wal::cut`]. Earlier ones are not recycled.
    clean_from: u64,
    /// Encoded records that are not written yet. They belong directly before the current position.
    buffer: BytesMut,
    /// The last write to each segment, by its sequence number.
    last_writes: BTreeMap<u64, loss::Sample>,
    /// The last write before those that the next sync makes durable.
    earlier_write: Option<loss::Sample>,
    /// The newest hard state and snapshot, with which each segment begins.
    hard_state: HardState,
    snapshot: Option<SnapshotMeta>,
    /// Index of the last entry; without entries after the snapshot, the snapshot's index.
    last_index: Index,
    /// The kind and text of the error that closed the log. After it, the content of the disk is unknown.
    closed: Option<(io::ErrorKind, Cow<'static, str>)>,
}

/// A segment that is no longer written to.
#[derive(Clone, Copy, Debug)]
struct SealedSegment {
    sequence: u64,
    segment_bytes: u32,
    /// Highest index of an entry that was ever in it; 0 if there was none.
    last_index: Index,
}

impl SealedSegment {
    fn of(head: Head, last_index: Index) -> Self {
        SealedSegment { sequence: head.sequence, segment_bytes: head.segment_bytes, last_index }
    }
}

/// The segment after the current one.
#[derive(Debug)]
enum Next {
    Ready(Segment),
    Preparing(AbortOnDrop<Result<Segment, WalError>>),
    /// There was no space for it.
    Starved,
}

impl Wal {
    /// Creates a durable, empty log that continues `snapshot`.
    pub(crate) async fn create(dir: &Dir, config: WalConfig, snapshot: &SnapshotMeta) -> Result<(), WalError> {
        let Segment { file, mut position, .. } = prepare(dir.clone(), config.head(1), false).await?;
        let mut first = BytesMut::new();
        record::encode(&mut first, &mut position, Kind::Snapshot, snapshot);
        file.write_at(HEAD_BYTES as u64, first).await.map_err(WalError::Io)?;
        file.sync_data().await.map_err(WalError::Io)
    }

    /// Returns whether `dir` has a segment.
    pub(crate) async fn exists(dir: &Dir) -> Result<bool, WalError> {
        Ok(dir.list().await.map_err(WalError::Io)?.iter().any(|name| segment::sequence(name).is_some()))
    }

    /// Reads the log as [`Wal::open`] does, but changes nothing.
    pub(crate) async fn read(dir: &Dir, identity: Identity, snapshot: &SnapshotMeta) -> Result<Recovered, WalError> {
        let mut log = mend::read_all(dir, identity, snapshot).await?.log;
        log.continue_from(snapshot, dir.path())?;
        Ok(Recovered { hard_state: log.hard_state, entries: log.entries })
    }

    /// Opens the log in `dir`, or creates one. `snapshot` is the newest readable snapshot (index 0 if there is none).
    /// It is recorded if the log does not know it, as after a crash between saving the snapshot and recording it.
    ///
    /// # Errors
    /// [`WalError::Corrupt`], [`WalError::Version`], [`WalError::Foreign`], [`WalError::SnapshotMissing`] and
    /// [`WalError::LogMissing`]: nothing was changed; an operator has to decide. [`WalError::NoSpace`]: there is no
    /// space for a new log, or for appending to a full one. [`WalError::Unreadable`] and [`WalError::Io`]: try again.
    pub async fn open(dir: Dir, config: WalConfig, snapshot: &SnapshotMeta) -> Result<(Wal, Recovered), WalError> {
        assert!(
            config.segment_bytes >= MIN_SEGMENT_BYTES && config.segment_bytes.is_multiple_of(8),
            "segments of {} bytes",
            config.segment_bytes
        );
        let Replayed { mut log, older, tail, prepared, spoiled } =
            mend::read_all(&dir, config.identity, snapshot).await?;
        let snapshot_is_news = log.continue_from(snapshot, dir.path())?;
        // The directory is not changed before this point.
        if let Some(name) = spoiled.map(segment::name) {
            tracing::warn!(dir = dir.path(), "replacing {name}, a damaged segment of the log that was not in use yet");
            dir.remove(&name).await.map_err(WalError::Io)?;
        }
        let current_last_index = tail.map_or(0, |tail| tail.last_index);
        let mended = mend::take_over(&dir, &config, older.last(), tail, prepared).await?;
        let older = older.iter().map(|linked| SealedSegment::of(linked.head, linked.last_index));
        let mut wal = Wal {
            dir,
            config,
            current: mended.current,
            current_last_index,
            older: older.collect(),
            next: mended.next.map_or(Next::Starved, Next::Ready),
            lacks_space: false,
            has_spare: mended.has_spare,
            clean_from: 0,
            buffer: BytesMut::new(),
            last_writes: BTreeMap::new(),
            earlier_write: None,
            hard_state: log.hard_state,
            last_index: log.last_index(),
            snapshot: None,
            closed: None,
        };
        wal.prepare_next();
        let Log { hard_state, snapshot, entries } = log;
        let is_bare = wal.current.position.offset as usize == HEAD_BYTES && !wal.older.is_empty();
        match snapshot {
            Some(snapshot) if snapshot_is_news && !is_bare => wal.snapshot(&snapshot).await?,
            known => wal.snapshot = known,
        }
        if is_bare {
            // A crash came between the link to this segment and its first records.
            wal.begin_segment();
            wal.flush().await?;
        }
        wal.sync().await?;
        Ok((wal, Recovered { hard_state, entries }))
    }

    /// Appends a hard state and entries. They are buffered until the segment is full, and durable after the next
    /// [`Wal::sync`].
    ///
    /// The entries must have no gaps, and the first may be at most one after the last in the log. Earlier entries at
    /// its index and after it become invalid.
    ///
    /// # Errors
    /// [`WalError::NoSpace`]: only a part was appended; appending the same again later is safe. [`WalError::TooLarge`].
    /// [`WalError::Io`]: fatal.
    pub async fn append(&mut self, hard_state: Option<&HardState>, entries: &[Entry]) -> Result<(), WalError> {
        self.check_open()?;
        let limit = self.max_entry_bytes();
        if let Some(entry) = entries.iter().find(|entry| entry.data.len() > limit) {
            return Err(WalError::TooLarge { bytes: entry.data.len(), limit });
        }
        for entry in entries {
            assert!(
                entry.index > 0 && entry.index <= self.last_index + 1,
                "entry {} would leave a gap after entry {}",
                entry.index,
                self.last_index
            );
            self.add(Kind::Entry, entry).await?;
            self.last_index = entry.index;
            self.current_last_index = self.current_last_index.max(entry.index);
        }
        // After the entries, because a crash must not leave the commit index without them.
        if let Some(hard_state) = hard_state {
            self.add(Kind::HardState, hard_state).await?;
            self.hard_state = *hard_state;
        }
        Ok(())
    }

    /// Makes everything appended so far durable.
    ///
    /// # Errors
    /// [`WalError::Io`]: fatal. Its kind is `NotFound` if the next start would not find the segment.
    pub async fn sync(&mut self) -> Result<(), WalError> {
        self.check_open()?;
        if self.current.position.synced == self.current.position.offset {
            return Ok(());
        }
        let file = self.current.file.clone();
        let path = self.path_of(&self.current);
        let expected = u64::from(self.current.head.segment_bytes);
        let buffered = self.take_buffer();
        self.complete(async {
            let size = match buffered {
                Some((offset, data)) => {
                    write_in_place(|| file.write_and_sync(offset, data.clone(), path.clone())).await??
                }
                None => {
                    file.sync_data().await?;
                    file.size_at(path).await
                }
            };
            if size < Some(expected) { Err(io::ErrorKind::NotFound.into()) } else { Ok(()) }
        })
        .await?;
        // Only after the write, or a copy could come between the two unnoticed.
        if let Some(earlier) = self.earlier_write.take()
            && self.has_lost(&earlier).await
        {
            self.complete(async { Err(io::ErrorKind::NotFound.into()) }).await?;
        }
        self.current.position.synced = self.current.position.offset;
        Ok(())
    }

    /// Records that the snapshot `meta` is durable. If the log's entries do not lead up to it, they become invalid, and
    /// the log continues after the snapshot. Durable after the next [`Wal::sync`]. Does nothing if the log already has
    /// this snapshot or a newer one.
    ///
    /// # Errors
    /// As for [`Wal::append`].
    pub async fn snapshot(&mut self, meta: &SnapshotMeta) -> Result<(), WalError> {
        self.check_open()?;
        assert!(meta.voters.len() <= MAX_VOTERS, "a snapshot with {} voters", meta.voters.len());
        if self.snapshot.as_ref().is_some_and(|noted| noted.index >= meta.index) {
            return Ok(());
        }
        self.add(Kind::Snapshot, meta).await?;
        self.snapshot = Some(meta.clone());
        self.last_index = self.last_index.max(meta.index);
        self.flush().await
    }

    /// Removes old segments that contain no entry from `before` on. Keeps entries that the newest recorded snapshot
    /// does not cover.
    ///
    /// # Errors
    /// [`WalError::Io`]: fatal.
    pub async fn release(&mut self, before: Index) -> Result<(), WalError> {
        let before = before.min(self.snapshot_index() + 1);
        // The snapshot's record and the first records of the current segment replace what is removed, so they must be
        // durable.
        self.sync().await?;
        while self.older.front().is_some_and(|oldest| oldest.last_index < before)
            && let Some(oldest) = self.older.pop_front()
        {
            let name = segment::name(oldest.sequence);
            let spare_is_wanted = !self.has_spare
                && oldest.sequence >= self.clean_from
                && !matches!(self.next, Next::Preparing(_))
                && oldest.segment_bytes == self.config.segment_bytes;
            let dir = self.dir.clone();
            if spare_is_wanted {
                mark::sometimes!("log segment recycled");
                self.complete(dir.rename(&name, segment::SPARE)).await?;
                self.has_spare = true;
            } else {
                self.complete(dir.remove(&name)).await?;
            }
            // Otherwise a power loss could bring this segment back, but not the next, and leave a gap.
            self.complete(dir.sync()).await?;
        }
        if matches!(self.next, Next::Starved) {
            self.prepare_next();
        }
        Ok(())
    }

    /// Returns whether there was no space to prepare the next segment. Appending continues in the rest of the current
    /// one; callers should refuse requests where they can.
    pub fn is_starved(&mut self) -> bool {
        self.poll_next_segment();
        self.closed.is_none() && (self.lacks_space || matches!(self.next, Next::Starved))
    }

    /// Returns whether the next segment is ready.
    pub fn is_prepared(&mut self) -> bool {
        self.poll_next_segment();
        matches!(self.next, Next::Ready(_))
    }

    /// Starts to prepare the next segment in the background, unless it exists or is being prepared. To be called from
    /// time to time while the log is starved.
    pub fn prepare_next(&mut self) {
        self.poll_next_segment();
        if matches!(self.next, Next::Starved) && self.closed.is_none() {
            let head = self.config.head(self.current.head.sequence + 1);
            let recycle = std::mem::take(&mut self.has_spare);
            let task = rt::task::spawn("wal prepare", prepare(self.dir.clone(), head, recycle));
            self.next = Next::Preparing(task.abort_on_drop());
        }
    }

    /// Returns the largest size of an entry's data that can be appended, in bytes.
    pub fn max_entry_bytes(&self) -> usize {
        let first = HEAD_BYTES + STATE_BYTES;
        self.config.segment_bytes as usize - first - LINK_BYTES as usize - record_bytes(ENTRY_OVERHEAD_BYTES) - 8
    }

    /// Encodes a record, in the next segment if it does not fit into the current one.
    async fn add<T: Serialize>(&mut self, kind: Kind, payload: &T) -> Result<(), WalError> {
        if !self.fits(kind, payload) {
            self.roll().await?;
            assert!(self.fits(kind, payload), "a record that fits into no segment");
        }
        Ok(())
    }

    /// Encodes a record if it fits into the current segment. Returns whether it does.
    fn fits<T: Serialize>(&mut self, kind: Kind, payload: &T) -> bool {
        let (before, len) = (self.current.position, self.buffer.len());
        record::encode(&mut self.buffer, &mut self.current.position, kind, payload);
        let fits = self.current.position.offset <= self.current.head.segment_bytes - LINK_BYTES;
        if !fits {
            self.current.position = before;
            self.buffer.truncate(len);
        }
        fits
    }

    /// Ends the current segment with a link to the next one, and continues there.
    async fn roll(&mut self) -> Result<(), WalError> {
        self.flush().await?;
        let next = self.take_next().await?;
        record::encode(&mut self.buffer, &mut self.current.position, Kind::Link, &next.head.sequence);
        self.flush().await?;
        // The link must be durable before anything follows it, so that only the last segment of a log can be torn.
        self.sync().await?;
        mark::sometimes!("log segment begun");
        self.older.push_back(SealedSegment::of(self.current.head, self.current_last_index));
        self.current = next;
        self.current_last_index = 0;
        self.prepare_next();
        self.begin_segment();
        Ok(())
    }

    /// Encodes the newest hard state and snapshot, so that earlier segments can be removed.
    fn begin_segment(&mut self) {
        record::encode(&mut self.buffer, &mut self.current.position, Kind::HardState, &self.hard_state);
        if let Some(snapshot) = &self.snapshot {
            record::encode(&mut self.buffer, &mut self.current.position, Kind::Snapshot, snapshot);
        }
    }

    /// Returns the next segment, and waits until it is ready.
    async fn take_next(&mut self) -> Result<Segment, WalError> {
        if let Next::Preparing(task) = &mut self.next {
            let done = task.await;
            self.finish_preparation(done);
        }
        self.check_open()?;
        match std::mem::replace(&mut self.next, Next::Starved) {
            Next::Ready(segment) => Ok(segment),
            Next::Preparing(_) | Next::Starved => {
                mark::sometimes!("log out of space");
                Err(WalError::NoSpace)
            }
        }
    }

    /// Checks if the next segment is ready, without waiting.
    fn poll_next_segment(&mut self) {
        if let Next::Preparing(task) = &mut self.next
            && let Poll::Ready(done) = Pin::new(task).poll(&mut Context::from_waker(Waker::noop()))
        {
            self.finish_preparation(done);
        }
    }

    fn finish_preparation(&mut self, done: Result<Result<Segment, WalError>, JoinError>) {
        self.lacks_space = matches!(done, Ok(Err(WalError::NoSpace)));
        self.next = match done {
            Ok(Ok(segment)) => Next::Ready(segment),
            Ok(Err(WalError::NoSpace)) => Next::Starved,
            Ok(Err(error)) => {
                let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
                self.closed.get_or_insert((
                    io::Error::from(error).kind(),
                    format!("cannot prepare a segment: {cause}").into(),
                ));
                Next::Starved
            }
            // The process is shutting down.
            Err(_) => {
                self.closed.get_or_insert_with(interrupted);
                Next::Starved
            }
        };
    }

    /// Writes the buffered records without making them durable.
    ///
    /// # Errors
    /// [`WalError::Io`]: fatal.
    pub async fn flush(&mut self) -> Result<(), WalError> {
        self.check_open()?;
        let Some((offset, data)) = self.take_buffer() else { return Ok(()) };
        let file = self.current.file.clone();
        self.complete(write_in_place(|| file.write_at(offset, data.clone()))).await
    }

    /// Takes the encoded records, and returns them with their offset in the segment.
    fn take_buffer(&mut self) -> Option<(u64, Bytes)> {
        let offset = u64::from(self.current.position.offset) - self.buffer.len() as u64;
        let data = (!self.buffer.is_empty()).then(|| self.buffer.split().freeze())?;
        self.sample(offset, &data);
        Some((offset, data))
    }

    /// Runs a disk operation. If it fails, or the caller is dropped before it completes, the log is closed, because the
    /// content of the disk is then unknown.
    async fn complete(&mut self, operation: impl Future<Output = io::Result<()>>) -> Result<(), WalError> {
        self.closed = Some(interrupted());
        let result = operation.await;
        self.closed = result.as_ref().err().map(|error| (error.kind(), error.to_string().into()));
        result.map_err(WalError::Io)
    }

    fn check_open(&self) -> Result<(), WalError> {
        match &self.closed {
            None => Ok(()),
            Some((kind, cause)) => Err(WalError::Io(io::Error::new(*kind, cause.to_string()))),
        }
    }
}

/// Returns the cause for a disk operation whose caller was dropped. It allocates nothing, because each sync needs it.
fn interrupted() -> (io::ErrorKind, Cow<'static, str>) {
    (io::ErrorKind::Interrupted, "a disk operation was interrupted".into())
}

/// Writes to a file whose space is already allocated. Some file systems still need more space, because of copy-on-write
/// or a quota. In that case this waits: nothing is lost, and nothing can be acknowledged meanwhile.
async fn write_in_place<T, F: Future<Output = io::Result<T>>>(write: impl Fn() -> F) -> io::Result<T> {
    let mut told = false;
    loop {
        match write().await {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                if !told {
                    tracing::warn!(%error, "cannot write to the log; waiting for disk space");
                    told = true;
                }
                sleep(SPACE_RETRY).await;
            }
            other => return other,
        }
    }
}

impl WalConfig {
    fn head(&self, sequence: u64) -> Head {
        Head { sequence, segment_bytes: self.segment_bytes, identity: self.identity }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} of cluster {:016x}", self.member, self.cluster)
    }
}
