//! The replicated state, which every member computes in the same way from the entries of the log.
//!
//! ```text
//! entry (index, term, data) ─▶ StateMachine::apply ─▶ Applied: the waiting request, its result, changed leases
//!                                    │ pin
//!                                    ▼
//!                               Pinned: reads, snapshots
//! ```
//!
//! **Invariant:** equal logs give equal states, with or without a restored snapshot in between
//! (`restored_state_equals_the_fully_applied_state`, C3).
//! **Invariant:** restoring a snapshot changes no revision (same test, C4).
//! **Invariant:** a leader's decision about leases takes effect only in an entry of its own term
//! (`expiry_decided_in_another_term_has_no_effect`, C9).

mod snapshot;

pub(crate) use snapshot::Restorer;
pub use snapshot::{Chunks, RestoreError};

use crate::command::{Action, Command, CommandError};
use crate::format::{Format, Formats};
use crate::lease::{Lease, LeaseChange, LeaseTable};
use crate::mvcc::{Tree, mix};
use crate::roster::Roster;
use crate::txn;
use crate::types::*;
use bytes::Bytes;
use std::sync::Arc;

/// The replicated state.
#[derive(Clone, Debug, Default)]
pub struct StateMachine {
    tree: Tree,
    leases: LeaseTable,
    formats: Formats,
    roster: Option<Arc<Roster>>,
    roster_hash: u64,
    index: u64,
    term: u64,
}

/// The state after one applied entry, for as long as it is kept. Cheap to create and to clone, and independent of
/// entries applied later.
pub type Pinned = StateMachine;

/// Effects of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The member whose client waits for the response; see [`Command::origin`].
    pub origin: u64,
    /// The origin's number for the request.
    pub request: u64,
    /// The latest revision after the entry.
    pub revision: i64,
    /// The entry created that revision, so that watches have new events.
    pub changed: bool,
    /// Changes of leases, in order, for the lessor.
    pub leases: Vec<LeaseChange>,
    pub outcome: Outcome,
}

/// Result of an entry's command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The response. The member and term in its header are filled in later by [`Response::stamp`].
    Response(Response),
    /// The command was refused and had no effect.
    Refused(RefusedKind),
    /// A member's own command was applied: a leader's decision about leases, if they still exist, a roster, or an
    /// announcement.
    Noted,
    /// A leader's decision about leases was committed in a later term than its own, and had no effect.
    Stale,
}

impl StateMachine {
    /// Creates the state of an empty log.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a state from the keys of another store, for a snapshot. `ttl_s` returns the time to live of a lease.
    pub fn from_keys(
        revision: i64,
        keys: Vec<KeyValue>,
        ttl_s: impl Fn(i64) -> i64,
        roster: Roster,
        format: Format,
    ) -> Self {
        let mut leases = LeaseTable::default();
        for kv in keys.iter().filter(|kv| kv.lease != 0) {
            if leases.get(kv.lease).is_none() {
                let lease = Lease { ttl_s: ttl_s(kv.lease), granted: 1, remaining_ms: None, keys: imbl::OrdSet::new() };
                leases.load(kv.lease, lease);
            }
            leases.rebind(&kv.key, 0, kv.lease);
        }
        let formats = Formats::starting_at(format);
        Self { tree: Tree::from_keys(revision, keys), leases, formats, ..Self::default() }.founded(roster)
    }

    /// Makes this the first state of the cluster `roster`, as if by one more entry.
    pub(crate) fn founded(mut self, roster: Roster) -> Self {
        (self.index, self.term) = (self.index + 1, self.term + 1);
        self.formats.follow(&roster);
        self.set_roster(roster);
        self
    }

    /// Raises the revision by `margin`, and compacts everything before it.
    pub(crate) fn skip_revisions(mut self, margin: i64) -> Self {
        self.tree.skip_to(self.tree.revision() + margin);
        self
    }

    /// Applies the next entry. Returns `None` if the entry has no command, as the one that a new leader appends.
    ///
    /// # Errors
    /// This build cannot read the entry. Nothing was applied, and the member must stop, because other members may have
    /// applied it.
    pub fn apply(&mut self, index: u64, term: u64, data: &Bytes) -> Result<Option<Applied>, CommandError> {
        let command = if data.is_empty() { None } else { Some(Command::decode(data)?) };
        assert!(index == self.index + 1, "entries are applied in order: {index} after {}", self.index);
        self.index = index;
        self.term = term;
        Ok(command.map(|command| self.apply_command(command)))
    }

    /// Returns a copy of the state that later entries do not change.
    pub fn pin(&self) -> Pinned {
        self.clone()
    }

    /// Returns the tree with all keys.
    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    /// Returns the table of leases.
    pub fn leases(&self) -> &LeaseTable {
        &self.leases
    }

    /// Returns the formats that the members have announced and agreed on.
    pub fn formats(&self) -> &Formats {
        &self.formats
    }

    /// Returns the roster, once the log has one.
    pub fn roster(&self) -> Option<&Arc<Roster>> {
        self.roster.as_ref()
    }

    /// Returns the Raft index of the last entry applied.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the Raft term of the last entry applied.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns the latest revision.
    pub fn revision(&self) -> i64 {
        self.tree.revision()
    }

    /// Returns a hash of keys, leases, formats, roster, latest and compacted revision. Equal on members that
    /// applied the same index. (Leases and compaction do not change the revision, so equal revisions do not imply equal
    /// hashes.)
    pub fn hash(&self) -> u64 {
        let parts = self.tree.hash().wrapping_add(self.leases.hash()).wrapping_add(self.formats.hash());
        let parts = parts.wrapping_add(self.roster_hash);
        mix(mix(parts, self.tree.revision().cast_unsigned()), self.tree.compacted().cast_unsigned())
    }

    /// Checks the invariants that take a pass over the whole state.
    ///
    /// # Errors
    /// The invariant that a bug or faulty memory has broken.
    pub fn verify(&self) -> Result<(), &'static str> {
        self.tree.verify()?;
        let is_bound = |id, key: &Bytes| self.tree.get(key).is_some_and(|kv| kv.lease == id);
        let all_bound = self.leases.iter().all(|(id, lease)| lease.keys.iter().all(|key| is_bound(id, key)));
        if all_bound { Ok(()) } else { Err("a lease holds a key that is not bound to it") }
    }

    fn set_roster(&mut self, roster: Roster) {
        self.roster_hash = roster.hash();
        self.roster = Some(Arc::new(roster));
    }

    fn apply_command(&mut self, command: Command) -> Applied {
        let Command { origin, request, term, action } = command;
        let before = self.tree.revision();
        let mut leases = Vec::new();
        let outcome = match self.act(origin, term, action, &mut leases) {
            Ok(outcome) => outcome,
            Err(kind) => Outcome::Refused(kind),
        };
        let revision = self.tree.revision();
        let most = before + i64::from(!matches!(outcome, Outcome::Refused(_) | Outcome::Stale));
        assert!((before..=most).contains(&revision), "entry {} took revision {before} to {revision}", self.index);
        Applied { origin, request, revision, changed: revision > before, leases, outcome }
    }

    fn act(
        &mut self,
        origin: u64,
        decided_in: u64,
        action: Action,
        changed: &mut Vec<LeaseChange>,
    ) -> Result<Outcome, RefusedKind> {
        let (tree, leases) = (&mut self.tree, &mut self.leases);
        let response = match action {
            Action::Put(put) => Response::Put(txn::put(tree, leases, put)?),
            Action::DeleteRange(delete) => Response::DeleteRange(txn::delete_range(tree, leases, delete)?),
            Action::Txn(txn) => Response::Txn(txn::txn(tree, leases, txn)?),
            Action::Compact(compact) => {
                tree.compact(compact.revision)?;
                Response::Compact(CompactResponse { header: self.header() })
            }
            Action::LeaseGrant(LeaseGrantRequest { id, ttl_s }) => {
                let ttl_s = leases.grant(id, ttl_s, self.index)?;
                changed.push(LeaseChange::Granted { id });
                Response::LeaseGrant(LeaseGrantResponse { header: self.header(), id, ttl_s })
            }
            Action::LeaseRevoke(LeaseRevokeRequest { id }) => {
                if !self.end_lease(id, changed) {
                    return Err(RefusedKind::LeaseNotFound);
                }
                Response::LeaseRevoke(LeaseRevokeResponse { header: self.header() })
            }
            Action::LeaseExpire { .. } | Action::LeaseCheckpoint(_) if decided_in != self.term => {
                mark::sometimes!("stale lease revoke refused");
                return Ok(Outcome::Stale);
            }
            Action::LeaseExpire { id, granted } => {
                if leases.get(id).is_some_and(|lease| lease.granted == granted) {
                    mark::sometimes!("lease expired");
                    self.end_lease(id, changed);
                }
                return Ok(Outcome::Noted);
            }
            Action::LeaseCheckpoint(checkpoints) => {
                for checkpoint in checkpoints {
                    if leases.checkpoint(checkpoint.id, checkpoint.granted, checkpoint.remaining_ms) {
                        mark::sometimes!("lease checkpoint");
                        changed.push(LeaseChange::Checkpointed { id: checkpoint.id });
                    }
                }
                return Ok(Outcome::Noted);
            }
            Action::Announce { format, members } => {
                // The members may have changed since the announcement was proposed.
                let members = self.roster.as_ref().map_or(members, |roster| roster.members.keys().copied().collect());
                self.formats.announced(origin, format, &members);
                return Ok(Outcome::Noted);
            }
            Action::Roster(roster) => {
                let before = self.roster.as_ref().map_or(0, |roster| roster.version);
                assert_eq!(roster.version, before + 1, "each roster is derived from the one before it");
                self.formats.follow(&roster);
                self.set_roster(roster);
                return Ok(Outcome::Noted);
            }
            Action::Reached(index) => {
                if let Some(mut roster) = self.roster.as_deref().cloned() {
                    roster.members.entry(origin).and_modify(|entry| entry.reached = entry.reached.max(index));
                    self.set_roster(roster);
                }
                return Ok(Outcome::Noted);
            }
        };
        Ok(Outcome::Response(response))
    }

    /// Removes a lease and its keys. Returns whether it existed.
    fn end_lease(&mut self, id: i64, changed: &mut Vec<LeaseChange>) -> bool {
        let Some(lease) = self.leases.remove(id) else { return false };
        txn::delete_keys_of(&mut self.tree, &lease);
        changed.push(LeaseChange::Gone { id });
        true
    }

    fn header(&self) -> Header {
        Header { revision: self.tree.revision(), ..Header::default() }
    }
}

#[cfg(test)]
mod tests;
