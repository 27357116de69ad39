//! Encoding of the whole state as bytes, and decoding.
//!
//! ```text
//! format byte, then records, each a u32 length and postcard:
//! Head · Key … (at the compacted revision) · Revision … (each with its changes) · Lease … · Formats · Roster · End
//! ```
//!
//! The format byte is the version that the members have agreed on, so that no member receives a snapshot that it cannot
//! read.
//!
//! Records are in order of keys, revisions and leases, so that equal states have equal bytes. The file and the transfer
//! add checksums. The hash of the state at the end detects errors of the decoder itself.
//!
//! **Invariant:** a restored state has the same hash as the original, or is refused (`damaged_snapshot_is_refused`).

use super::{Pinned, StateMachine};
use crate::encoding;
use crate::format::{Format, Formats, UnreadFormat};
use crate::lease::{Lease, LeaseTable};
use crate::mvcc::Tree;
use crate::roster::Roster;
use crate::types::KeyValue;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Size at which a chunk ends, after a whole record. It keeps both the number of chunks and the memory low.
const CHUNK_BYTES: usize = 64 * 1024;
/// Size that most records do not exceed, in bytes.
const TYPICAL_RECORD_BYTES: usize = 8 * 1024;
/// Length of the format number at the beginning, in bytes.
const FORMAT_BYTES: usize = 1;
/// Length of the size field before each record, in bytes.
const RECORD_HEADER: usize = 4;
/// Size limit of a record, in bytes. The largest valid one is a revision that deleted very many keys; anything beyond
/// this is damage.
const MAX_RECORD: usize = 1024 * 1024 * 1024;

#[derive(Serialize, Deserialize)]
enum Record {
    Head {
        index: u64,
        term: u64,
        compacted: i64,
    },
    Key(KeyValue),
    /// The changes of one revision, each with a flag that is true for a removal.
    Revision {
        revision: i64,
        changes: Vec<(KeyValue, bool)>,
    },
    Lease {
        id: i64,
        ttl_s: i64,
        granted: u64,
        remaining_ms: Option<u64>,
    },
    End {
        hash: u64,
    },
    /// Omitted if no member has announced a format.
    Formats(Formats),
    /// Omitted before [`Format::ROSTER`].
    Roster(Roster),
}

/// Iterator over the encoded snapshot, in chunks of about 64 KiB.
pub struct Chunks<'a> {
    records: Box<dyn Iterator<Item = Record> + Send + 'a>,
    format: Format,
    started: bool,
}

impl std::fmt::Debug for Chunks<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chunks").field("started", &self.started).finish_non_exhaustive()
    }
}

impl StateMachine {
    /// Returns the whole state after the last applied entry, in chunks. Use a pinned state, so that others can
    /// continue.
    pub fn snapshot(&self) -> Chunks<'_> {
        Chunks { records: Box::new(self.records()), format: self.formats.agreed(), started: false }
    }

    /// Returns the total length of the chunks of [`Self::snapshot`], in bytes.
    pub fn snapshot_bytes(&self) -> usize {
        let size = |record| postcard::serialized_size(&record).expect("plain data has a size");
        FORMAT_BYTES + self.records().map(|record| RECORD_HEADER + size(record)).sum::<usize>()
    }

    fn records(&self) -> impl Iterator<Item = Record> + Send + '_ {
        let head = Record::Head { index: self.index, term: self.term, compacted: self.tree.compacted() };
        let keys = self.tree.base().map(|kv| Record::Key(kv.clone()));
        let revisions = self.tree.changes(0).map(|(revision, changes)| {
            let changes = changes.iter().map(|change| (change.version.kv.clone(), change.version.removed));
            Record::Revision { revision, changes: changes.collect() }
        });
        let leases = self.leases.iter().map(|(id, lease)| Record::Lease {
            id,
            ttl_s: lease.ttl_s,
            granted: lease.granted,
            remaining_ms: lease.remaining_ms,
        });
        let formats = (self.formats != Formats::default()).then(|| Record::Formats(self.formats.clone()));
        let end = Record::End { hash: self.hash() };
        let records = std::iter::once(head).chain(keys).chain(revisions).chain(leases).chain(formats);
        records.chain(self.roster.as_deref().cloned().map(Record::Roster)).chain(std::iter::once(end))
    }

    /// Returns the state itself, if a member that reads formats up to `reads` can read it.
    ///
    /// # Errors
    /// [`RestoreError::Format`] if the members have agreed on a newer format.
    pub fn within(self, reads: Format) -> Result<StateMachine, RestoreError> {
        self.formats.agreed().within(reads)?;
        Ok(self)
    }

    /// Returns the whole encoded state in one buffer.
    pub fn encode(&self) -> Vec<u8> {
        self.snapshot().flatten().collect()
    }

    /// Decodes the state from the output of [`Self::snapshot`], which may be split anywhere. Each chunk is dropped as
    /// soon as it is read.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub fn decode<P: AsRef<[u8]>>(chunks: impl IntoIterator<Item = P>) -> Result<StateMachine, RestoreError> {
        let mut restorer = Restorer::default();
        for chunk in chunks {
            restorer.push(chunk.as_ref())?;
        }
        restorer.finish()
    }
}

impl Iterator for Chunks<'_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES + TYPICAL_RECORD_BYTES);
        while chunk.len() < CHUNK_BYTES {
            let Some(record) = self.records.next() else { break };
            if !self.started {
                self.started = true;
                chunk.push(self.format.number());
            }
            let start = chunk.len();
            chunk.extend_from_slice(&[0; RECORD_HEADER]);
            encoding::append(&mut chunk, &record);
            let length = chunk.len() - start - RECORD_HEADER;
            let length = u32::try_from(length).expect("one revision's changes stay below 4 GiB");
            chunk[start..start + RECORD_HEADER].copy_from_slice(&length.to_le_bytes());
        }
        if chunk.is_empty() { None } else { Some(chunk.into()) }
    }
}

/// Reason why a snapshot cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A newer version of the program wrote the snapshot.
    #[error("cannot read the snapshot: {0}")]
    Format(#[from] UnreadFormat),
    /// The snapshot is damaged or incomplete.
    #[error("the snapshot is damaged: {0}")]
    Damaged(String),
}

/// Decodes a state from a snapshot's bytes, in chunks of any size.
#[derive(Default)]
pub(crate) struct Restorer {
    input: Vec<u8>,
    format: Option<Format>,
    state: Option<Pinned>,
    ended: Option<u64>,
}

impl Restorer {
    /// Reads the next bytes.
    ///
    /// # Errors
    /// See [`RestoreError`]; the restorer cannot continue.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        self.input.extend_from_slice(bytes);
        let mut at = 0;
        if self.format.is_none() {
            let Some(&number) = self.input.first() else { return Ok(()) };
            self.format = Some(Format::new(number)?);
            at = FORMAT_BYTES;
        }
        while let Some(header) = self.input[at..].first_chunk::<RECORD_HEADER>() {
            let length = u32::from_le_bytes(*header) as usize;
            if length > MAX_RECORD {
                return Err(damaged(format!("a record has the invalid length of {length} bytes")));
            }
            let content = at + RECORD_HEADER..at + RECORD_HEADER + length;
            let Some(record) = self.input.get(content.clone()) else { break };
            let record =
                encoding::decode(record).map_err(|cause| damaged(format!("cannot decode a record: {cause}")))?;
            load(&mut self.state, &mut self.ended, record).map_err(damaged)?;
            at = content.end;
        }
        self.input.drain(..at);
        Ok(())
    }

    /// Returns the state after all bytes were pushed.
    ///
    /// # Errors
    /// [`RestoreError::Damaged`] if the snapshot is incomplete, or the state's hash differs from the original's.
    pub(crate) fn finish(mut self) -> Result<StateMachine, RestoreError> {
        let (Some(format), Some(mut state), Some(hash)) = (self.format, self.state.take(), self.ended) else {
            return Err(damaged("it is truncated"));
        };
        if !self.input.is_empty() {
            return Err(damaged("there is data after its end"));
        }
        bind_keys(&state.tree, &mut state.leases).map_err(damaged)?;
        if state.hash() != hash || state.formats.agreed() != format {
            return Err(damaged("the restored state differs from the one that was written"));
        }
        Ok(state)
    }
}

fn load(state: &mut Option<StateMachine>, ended: &mut Option<u64>, record: Record) -> Result<(), String> {
    if ended.is_some() {
        return Err("there is data after its end".to_owned());
    }
    let Some(state) = state else {
        let Record::Head { index, term, compacted } = record else {
            return Err("it does not begin with a header".to_owned());
        };
        *state = Some(StateMachine { tree: Tree::compacted_at(compacted), index, term, ..StateMachine::default() });
        return Ok(());
    };
    match record {
        Record::Head { .. } => return Err("it has two headers".to_owned()),
        Record::Key(kv) => state.tree.load_base(kv),
        Record::Revision { revision, changes } => state.tree.load_changes(revision, changes)?,
        Record::Lease { id, ttl_s, granted, remaining_ms } => {
            let keys = imbl::OrdSet::new();
            state.leases.load(id, Lease { ttl_s, granted, remaining_ms, keys });
        }
        Record::Formats(formats) => state.formats = formats,
        Record::Roster(roster) => state.set_roster(roster),
        Record::End { hash } => *ended = Some(hash),
    }
    Ok(())
}

/// Attaches keys to their leases. A snapshot stores only the lease of each key, not the keys of each lease.
fn bind_keys(tree: &Tree, leases: &mut LeaseTable) -> Result<(), String> {
    let all = crate::mvcc::Span::From(Bytes::new());
    for version in tree.latest(&all).filter(|version| version.kv.lease != 0) {
        if leases.get(version.kv.lease).is_none() {
            return Err(format!("a key is bound to the lease {}, which does not exist", version.kv.lease));
        }
        leases.rebind(&version.kv.key, 0, version.kv.lease);
    }
    Ok(())
}

fn damaged(why: impl Into<String>) -> RestoreError {
    RestoreError::Damaged(why.into())
}
