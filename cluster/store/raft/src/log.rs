//! The log in memory: its entries, and how far they are handed out, durable, committed and delivered.
//!
//! ```text
//!        base            delivered      commit         durable      handed        last
//!  ───────┼───────────────────┼────────────┼──────────────┼────────────┼────────────┤
//!   gone  │ kept for laggards, to be applied             │ being      │ to be      │
//!         │                                              │ written    │ written    │
//! ```
//! `durable` and `commit` advance independently of each other. Delivered entries are both.
//!
//! **Invariant:** entries are contiguous and their terms never decrease; entries at or below `commit` are never
//! replaced; `commit` never decreases and never passes the end. Assertions here check this;
//! `tests/integration/adversary` exercises them.

use std::collections::VecDeque;

use crate::membership::VoterHistory;
use crate::{Config, Entry, HardState, Index, NodeId, Restored, SnapshotMeta, Term};

/// Overhead of an entry in addition to its data, so that limits in bytes also limit the number of empty entries.
const ENTRY_OVERHEAD: usize = 32;

/// Returns the size of an entry that counts towards all limits.
pub(crate) fn size(entry: &Entry) -> usize {
    entry.data.len() + ENTRY_OVERHEAD
}

#[derive(Debug)]
pub(crate) struct Log {
    /// Index and term of the entry before the first of `entries`.
    base_index: Index,
    base_term: Term,
    entries: VecDeque<Entry>,
    /// The newest snapshot, which followers can receive; its index is `base_index` or higher.
    snapshot: SnapshotMeta,
    /// True if `snapshot` came from the leader and was not handed out for installation yet.
    install: bool,
    handed: Index,
    durable: Index,
    commit: Index,
    delivered: Index,
    applied: Index,
    writes: VecDeque<Write>,
    pub(crate) voters: VoterHistory,
}

/// A Ready whose contents are being made durable.
#[derive(Debug)]
struct Write {
    number: u64,
    /// Index up to which the log is durable once this write is. Lowered if entries that it wrote are replaced in the
    /// meantime.
    covers: Index,
    term: Term,
    vote: NodeId,
}

impl Log {
    pub(crate) fn new(config: &Config, restored: Restored) -> Log {
        let Restored { hard_state, snapshot, entries, applied } = restored;
        assert!(applied >= snapshot.index, "state applied up to {applied} lacks its snapshot at {}", snapshot.index);
        let mut log = Log {
            base_index: snapshot.index,
            base_term: snapshot.term,
            entries: VecDeque::new(),
            install: false,
            handed: snapshot.index,
            durable: snapshot.index,
            commit: hard_state.commit.max(applied),
            delivered: applied,
            applied,
            writes: VecDeque::new(),
            voters: VoterHistory::new(config),
            snapshot,
        };
        log.restore_entries(entries);
        log.voters.compact(&log.snapshot);
        log.handed = log.last_index();
        log.durable = log.last_index();
        assert!(
            log.commit <= log.durable,
            "the log ends at {} and lost committed entries up to {}",
            log.durable,
            log.commit
        );
        log
    }

    fn restore_entries(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        let at_snapshot = self.snapshot.index;
        assert!(first.index <= at_snapshot + 1, "entries {}..={} are missing", at_snapshot + 1, first.index - 1);
        if first.index <= at_snapshot {
            let agrees =
                entries.get((at_snapshot - first.index) as usize).is_some_and(|e| e.term == self.snapshot.term);
            assert!(agrees, "the log has no entry that agrees with its snapshot at {at_snapshot}");
            // The first entry becomes the base, because the term of the one before it is unknown.
            (self.base_index, self.base_term) = (first.index, first.term);
        }
        for entry in entries {
            if entry.index > self.base_index {
                self.push(entry);
            }
        }
    }

    pub(crate) fn base_index(&self) -> Index {
        self.base_index
    }

    pub(crate) fn last_index(&self) -> Index {
        self.base_index + self.entries.len() as u64
    }

    pub(crate) fn last_term(&self) -> Term {
        self.entries.back().map_or(self.base_term, |e| e.term)
    }

    pub(crate) fn commit(&self) -> Index {
        self.commit
    }

    pub(crate) fn durable(&self) -> Index {
        self.durable
    }

    pub(crate) fn applied(&self) -> Index {
        self.applied
    }

    pub(crate) fn snapshot(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// Returns whether a snapshot from the leader is not durable here yet: until then the log has no durable beginning.
    pub(crate) fn is_installing(&self) -> bool {
        self.durable < self.base_index
    }

    /// Returns the term of the entry at `index`, or `None` if it is before the base or after the end.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        if index == self.base_index {
            return Some(self.base_term);
        }
        self.entry(index).map(|e| e.term)
    }

    fn entry(&self, index: Index) -> Option<&Entry> {
        let offset = index.checked_sub(self.base_index + 1)?;
        self.entries.get(offset as usize)
    }

    /// Returns whether a log that ends with this entry contains everything that may be committed here (§5.4.1).
    pub(crate) fn is_up_to_date(&self, last_index: Index, last_term: Term) -> bool {
        (last_term, last_index) >= (self.last_term(), self.last_index())
    }

    /// Returns whether an entry of another term than `term` is known to be committed at `index`.
    pub(crate) fn contradicts(&self, index: Index, term: Term) -> bool {
        index <= self.commit && self.term(index).is_some_and(|own| own != term)
    }

    /// Returns entries from `from` to `to` with a total size of at most `max_bytes`, but at least one if there is one.
    pub(crate) fn slice(&self, from: Index, to: Index, max_bytes: usize) -> Vec<Entry> {
        assert!(from > self.base_index, "entry {from} is compacted up to {}", self.base_index);
        if to < from {
            return Vec::new();
        }
        let range = (from - self.base_index - 1) as usize..(to - self.base_index) as usize;
        let mut bytes = 0;
        let count = self
            .entries
            .range(range.clone())
            .take_while(|e| {
                bytes += size(e);
                bytes <= max_bytes
            })
            .count()
            .max(1);
        self.entries.range(range.start..range.start + count).cloned().collect()
    }

    /// Returns the total size of entries `from..=to`.
    pub(crate) fn bytes(&self, from: Index, to: Index) -> usize {
        (from..=to).filter_map(|index| self.entry(index)).map(size).sum()
    }

    /// Returns how many entries up to and including `last` have a total size of at most `max_bytes`.
    pub(crate) fn count_within(&self, last: Index, max_bytes: usize) -> u64 {
        let mut bytes = 0;
        let entries = (self.base_index + 1..=last).rev().filter_map(|index| self.entry(index));
        let within = entries.take_while(|entry| {
            bytes += size(entry);
            bytes <= max_bytes
        });
        within.count() as u64
    }

    /// Returns the last index up to `index` whose term is at most `term`, with its term. No entry above it can agree
    /// with a log whose entry at `index` has `term`.
    pub(crate) fn last_at_most(&self, index: Index, term: Term) -> (Index, Term) {
        let index = index.min(self.last_index());
        let Some(within) = index.checked_sub(self.base_index) else {
            return (index, 0);
        };
        // Terms never decrease along the log, so entries above `term` are at its end.
        let count = self.entries.partition_point(|e| e.term <= term).min(within as usize);
        let found = self.base_index + count as u64;
        (found, self.term(found).unwrap_or(0))
    }

    /// Appends an entry.
    pub(crate) fn push(&mut self, entry: Entry) {
        assert_eq!(entry.index, self.last_index() + 1, "the log is contiguous");
        assert!(entry.term >= self.last_term(), "terms never fall: {} after {}", entry.term, self.last_term());
        self.voters.push(&entry);
        self.entries.push_back(entry);
    }

    /// Appends entries from the leader, whose predecessor is in this log. Skips entries that are already here, and
    /// replaces conflicting ones. Returns whether any were replaced.
    pub(crate) fn merge(&mut self, entries: Vec<Entry>) -> bool {
        let mut replaced = false;
        for entry in entries {
            if entry.index <= self.last_index() {
                if self.term(entry.index) == Some(entry.term) {
                    continue;
                }
                self.truncate(entry.index);
                replaced = true;
            }
            self.push(entry);
        }
        replaced
    }

    /// Removes the entries from `from` on, and adjusts the indexes that covered them.
    fn truncate(&mut self, from: Index) {
        assert!(from > self.commit, "entry {from} is committed (up to {}) and never replaced", self.commit);
        self.entries.truncate((from - self.base_index - 1) as usize);
        self.voters.truncate(from);
        self.handed = self.handed.min(from - 1);
        self.forget_durable(from - 1);
    }

    /// Stops counting entries above `index` as durable, even when pending writes complete.
    fn forget_durable(&mut self, index: Index) {
        self.durable = self.durable.min(index);
        for write in &mut self.writes {
            write.covers = write.covers.min(index);
        }
    }

    /// Raises the commit index.
    pub(crate) fn commit_to(&mut self, index: Index) {
        if index > self.commit {
            assert!(
                index <= self.last_index(),
                "asked to commit {index}, but the log ends at {}: entries that were \
                acknowledged as durable are lost",
                self.last_index()
            );
            self.commit = index;
        }
    }

    /// Replaces the whole log by a snapshot from the leader, above the commit index.
    pub(crate) fn install(&mut self, meta: SnapshotMeta) {
        assert!(meta.index > self.commit, "a snapshot never takes back what is committed");
        self.forget_durable(self.commit);
        self.entries.clear();
        self.voters.truncate(meta.index + 1);
        self.voters.compact(&meta);
        (self.base_index, self.base_term) = (meta.index, meta.term);
        self.commit = meta.index;
        self.handed = meta.index;
        self.delivered = meta.index;
        self.snapshot = meta;
        self.install = true;
    }

    /// Sets `snapshot` as the one to send from now on, and drops the entries that it covers except the last `tail`.
    pub(crate) fn compact(&mut self, snapshot: SnapshotMeta, tail: u64) {
        if snapshot.index <= self.snapshot.index {
            return;
        }
        assert!(
            snapshot.index <= self.applied,
            "a snapshot at {} of state applied up to {}",
            snapshot.index,
            self.applied
        );
        assert_eq!(self.term(snapshot.index), Some(snapshot.term), "the snapshot at {} is of this log", snapshot.index);
        // The log needs its entries until they are written.
        let base = (snapshot.index - tail.min(snapshot.index)).min(self.durable);
        self.voters.compact(&snapshot);
        self.snapshot = snapshot;
        if let Some(term) = self.term(base).filter(|_| base > self.base_index) {
            self.entries.drain(..(base - self.base_index) as usize);
            (self.base_index, self.base_term) = (base, term);
        }
    }

    /// Records that the state machine has applied entries up to `index`.
    pub(crate) fn applied_to(&mut self, index: Index) {
        assert!(index <= self.delivered, "applied {index}, but only up to {} was delivered", self.delivered);
        self.applied = self.applied.max(index);
    }

    /// Returns the commit index for the hard state. It never exceeds the durable index, so that hard state and entries
    /// can be written in any order.
    pub(crate) fn durable_commit(&self) -> Index {
        self.commit.min(self.durable)
    }

    pub(crate) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        self.install || self.handed < self.last_index()
    }

    pub(crate) fn has_undelivered(&self) -> bool {
        self.delivered < self.durable_commit()
    }

    /// Returns the snapshot to install, once.
    pub(crate) fn take_install(&mut self) -> Option<SnapshotMeta> {
        std::mem::take(&mut self.install).then(|| self.snapshot.clone())
    }

    /// Returns the entries to write, once.
    pub(crate) fn take_unwritten(&mut self) -> Vec<Entry> {
        let entries = self.slice(self.handed + 1, self.last_index(), usize::MAX);
        self.handed = self.last_index();
        entries
    }

    /// Returns the next committed entries to apply, each once.
    pub(crate) fn take_committed(&mut self, max_bytes: usize) -> Vec<Entry> {
        if !self.has_undelivered() {
            return Vec::new();
        }
        let entries = self.slice(self.delivered + 1, self.durable_commit(), max_bytes);
        self.delivered += entries.len() as u64;
        entries
    }

    /// Records that Ready `number` writes everything handed out so far.
    pub(crate) fn begin_write(&mut self, number: u64, hard_state: &HardState) {
        let (term, vote) = (hard_state.term, hard_state.vote);
        self.writes.push_back(Write { number, covers: self.handed, term, vote });
    }

    /// Records that Ready `number` and all before it are durable. Returns the term and vote that are durable now, if
    /// any write completed.
    pub(crate) fn persisted(&mut self, number: u64) -> Option<(Term, NodeId)> {
        let mut news = None;
        while let Some(write) = self.writes.pop_front_if(|w| w.number <= number) {
            self.durable = self.durable.max(write.covers);
            news = Some((write.term, write.vote));
        }
        news
    }
}
