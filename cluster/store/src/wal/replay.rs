//! Reconstruction of a log's content from the bytes of its segments. Pure.
//!
//! ```text
//! segment 7 ─link─> segment 8 ─link─> segment 9 (the tail, possibly torn)   segment 10 (prepared, without records)
//! ```
//!
//! A link is durable before anything is written to the segment that it leads to. So only the last linked segment can be
//! torn. If there are records in a segment without a link to it, a durable link has been lost. A prepared segment holds
//! nothing, so damage to it loses nothing.

use super::record::{Head, Kind, Position, Record, scan};
use super::segment;
use super::{Identity, WalError};
use crate::encoding;
use raft::{Entry, HardState, Index, SnapshotMeta};
use serde::de::DeserializeOwned;

/// Reads segments one by one, in order of their sequence numbers.
pub struct Replay {
    dir: String,
    identity: Identity,
    log: Log,
    /// The linked segments before the tail.
    older: Vec<Linked>,
    tail: Option<Linked>,
    /// Sequence number of the segment to which the tail's link leads.
    link: Option<u64>,
    /// The prepared segment after the tail, if there is one.
    prepared: Option<Head>,
    spoiled: Option<u64>,
}

/// The combined content of a log's records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// The newest term, vote and commit index.
    pub hard_state: HardState,
    /// The newest recorded snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// The entries, without gaps. The first may be before or after the snapshot.
    pub entries: Vec<Entry>,
}

/// A segment that is part of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Linked {
    pub head: Head,
    /// Highest index of an entry that was ever in it; 0 if there was none.
    pub last_index: Index,
    /// The position after its last record.
    pub position: Position,
    /// End of the stray records that a crash left after the end of the log, if there are any.
    pub stray_end: Option<usize>,
}

/// Result of a [`Replay`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    pub log: Log,
    /// The linked segments before the tail, in order.
    pub older: Vec<Linked>,
    /// The segment in which the log ends; `None` if the log has no segment.
    pub tail: Option<Linked>,
    /// A prepared segment that can follow the tail.
    pub prepared: Option<Head>,
    /// Sequence number of a prepared segment whose head or size is damaged.
    pub spoiled: Option<u64>,
}

impl Replay {
    /// Starts to read the log in `dir`, which must belong to `identity`. `dir` is only used in messages.
    pub fn new(dir: &str, identity: Identity) -> Replay {
        Replay {
            dir: dir.to_owned(),
            identity,
            log: Log::default(),
            older: Vec::new(),
            tail: None,
            link: None,
            prepared: None,
            spoiled: None,
        }
    }

    /// Reads the next segment, whose file name contains `sequence`. Returns whether it is part of the log.
    ///
    /// # Errors
    /// Any [`WalError`] except those about space and writing.
    pub fn segment(&mut self, sequence: u64, bytes: &[u8]) -> Result<bool, WalError> {
        let (head, salt) = match self.head(sequence, bytes) {
            Err(WalError::Corrupt { .. } | WalError::Version { .. }) if self.is_unused(sequence, bytes) => {
                self.spoiled = Some(sequence);
                return Ok(false);
            }
            head => head?,
        };
        let before = self.prepared.or(self.tail.as_ref().map(|tail| tail.head));
        if before.is_some_and(|before| before.sequence + 1 != sequence) {
            return Err(self.corrupt(sequence, 0, "the previous segment is missing"));
        }
        let scan = scan(bytes, salt)
            .map_err(|offset| self.corrupt(sequence, offset, "a record that was synced is damaged or missing"))?;
        match (&self.tail, self.link.take()) {
            (Some(tail), None) => {
                if !scan.records.is_empty() || scan.stray_end.is_some() {
                    let (tail, end) = (tail.head.sequence, tail.position.offset as usize);
                    return Err(self.corrupt(
                        tail,
                        end,
                        "the record that leads to the next segment is damaged or missing",
                    ));
                }
                self.prepared = Some(head);
                return Ok(false);
            }
            (Some(tail), Some(link)) if link != sequence => {
                return Err(self.corrupt(tail.head.sequence, 0, "the next segment is missing"));
            }
            (Some(tail), Some(_)) => self.older.push(*tail),
            (None, _) => {}
        }
        let mut last_index = 0;
        for record in &scan.records {
            last_index = last_index.max(self.apply(sequence, bytes, record)?);
        }
        self.tail = Some(Linked { head, last_index, position: scan.position, stray_end: scan.stray_end });
        Ok(true)
    }

    fn head(&self, sequence: u64, bytes: &[u8]) -> Result<(Head, u32), WalError> {
        let path = self.path(sequence);
        let (head, salt) = Head::decode(&path, bytes)?;
        if head.identity != self.identity {
            return Err(WalError::Foreign { segment: path, found: head.identity, expected: self.identity });
        }
        if head.sequence != sequence || bytes.len() != head.segment_bytes as usize {
            return Err(self.corrupt(sequence, 0, "its name or size does not match its header"));
        }
        Ok((head, salt))
    }

    /// Returns whether a segment with an unusable head is the prepared one. The link to it may be damaged too, so it is
    /// searched for records under each head that it can have had.
    fn is_unused(&self, sequence: u64, bytes: &[u8]) -> bool {
        let Some(tail) = self.tail.filter(|tail| self.link.is_none() && tail.head.sequence + 1 == sequence) else {
            return false;
        };
        let mut sizes = u32::try_from(bytes.len()).into_iter().chain([tail.head.segment_bytes]);
        sizes.all(|segment_bytes| {
            let salt = Head { sequence, segment_bytes, identity: self.identity }.salt();
            scan(bytes, salt).is_ok_and(|scan| scan.records.is_empty() && scan.stray_end.is_none())
        })
    }

    /// Returns the combined result after all segments were read.
    ///
    /// # Errors
    /// [`WalError::Corrupt`] if the last segment is missing.
    pub fn finish(self) -> Result<Replayed, WalError> {
        if let (Some(link), Some(tail)) = (self.link, &self.tail) {
            let what = format!("the next segment, {}, is missing", segment::name(link));
            return Err(self.corrupt(tail.head.sequence, tail.position.offset as usize, &what));
        }
        Ok(Replayed {
            log: self.log,
            older: self.older,
            tail: self.tail,
            prepared: self.prepared,
            spoiled: self.spoiled,
        })
    }

    /// Applies one record. Returns the index of its entry, or 0.
    fn apply(&mut self, sequence: u64, bytes: &[u8], record: &Record) -> Result<Index, WalError> {
        let payload = &bytes[record.payload.clone()];
        let at = (sequence, record.offset);
        match record.kind {
            Kind::HardState => self.log.hard_state = self.decode_payload(at, payload)?,
            Kind::Snapshot => {
                let snapshot = self.decode_payload(at, payload)?;
                self.log.note_snapshot(snapshot);
            }
            Kind::Link => self.link = Some(self.decode_payload(at, payload)?),
            Kind::Entry => {
                let entry: Entry = self.decode_payload(at, payload)?;
                let index = entry.index;
                self.log.put(entry).map_err(|what| self.corrupt(at.0, at.1, &what))?;
                return Ok(index);
            }
        }
        Ok(0)
    }

    fn decode_payload<T: DeserializeOwned>(&self, at: (u64, usize), payload: &[u8]) -> Result<T, WalError> {
        encoding::take(payload)
            .map(|(value, _)| value)
            .map_err(|error| self.corrupt(at.0, at.1, &format!("a record with a valid checksum is invalid ({error})")))
    }

    fn corrupt(&self, sequence: u64, offset: usize, what: &str) -> WalError {
        WalError::Corrupt { segment: self.path(sequence), offset: offset as u64, what: what.to_owned() }
    }

    fn path(&self, sequence: u64) -> String {
        format!("{}/{}", self.dir, segment::name(sequence))
    }
}

impl Log {
    /// Returns the index of the last entry; without entries, that of the snapshot, or 0.
    pub fn last_index(&self) -> Index {
        let snapshot = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
        self.entries.last().map_or(snapshot, |entry| entry.index)
    }

    /// Records a snapshot if it is newer than the current one. If the entries do not lead up to it, it replaces them
    /// all.
    pub fn note_snapshot(&mut self, snapshot: SnapshotMeta) {
        if self.snapshot.as_ref().is_some_and(|noted| noted.index >= snapshot.index) {
            return;
        }
        if snapshot.supersedes(&self.entries) {
            self.entries.clear();
        }
        self.snapshot = Some(snapshot);
    }

    /// Adds an entry, and drops earlier ones at its index and after it.
    fn put(&mut self, entry: Entry) -> Result<(), String> {
        if let (Some(first), Some(last)) = (self.entries.first(), self.entries.last()) {
            if entry.index > last.index + 1 {
                return Err(format!("entry {} follows entry {}", entry.index, last.index));
            }
            self.entries.truncate(entry.index.saturating_sub(first.index) as usize);
        }
        self.entries.push(entry);
        Ok(())
    }

    /// Checks that the log continues `newest`, the newest readable snapshot (index 0 if there is none), and records it.
    /// Returns whether it was new to the log.
    ///
    /// # Errors
    /// [`WalError::SnapshotMissing`]; [`WalError::Corrupt`] if the log has lost committed entries. `dir` is only used
    /// in messages.
    pub fn continue_from(&mut self, newest: &SnapshotMeta, dir: &str) -> Result<bool, WalError> {
        let noted = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
        let is_news = newest.index > noted;
        if is_news {
            self.note_snapshot(newest.clone());
        }
        let wanted = self.entries.first().map_or(noted, |first| first.index - 1);
        if newest.index < wanted {
            return Err(WalError::SnapshotMissing { dir: dir.to_owned(), wanted, found: newest.index });
        }
        let (last, commit) = (self.last_index(), self.hard_state.commit);
        if last < commit {
            return Err(WalError::Corrupt {
                segment: dir.to_owned(),
                offset: 0,
                what: format!("the log ends at entry {last}, but entries up to {commit} were committed"),
            });
        }
        Ok(is_news)
    }
}
