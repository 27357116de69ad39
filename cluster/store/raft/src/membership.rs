//! Changes of the voters, one at a time (§4.1 of the Raft dissertation), and learners.
//!
//! A member computes quorums from the newest voter set in its log, committed or not. Any two majorities that can be in
//! use overlap, because consecutive sets differ by one voter, and a leader appends a change only when the previous one
//! and an entry of its own term are committed. Learners receive the log but are not part of any quorum, so the log need
//! not record them.
//!
//! A leader never removes itself: it transfers leadership first.

use bytes::Bytes;

use crate::progress::Peer;
use crate::quorum::Voters;
use crate::{Config, Entry, Index, NONE, NodeId, Raft, Role, SnapshotMeta};

/// The voters at each index of a log, from its snapshot on.
#[derive(Debug)]
pub(crate) struct VoterHistory {
    voters_in: fn(&[u8]) -> Option<Vec<NodeId>>,
    base: Voters,
    changes: Vec<(Index, Voters)>,
}

impl VoterHistory {
    pub(crate) fn new(config: &Config) -> Self {
        Self { voters_in: config.voters_in, base: Voters::new(&config.voters), changes: Vec::new() }
    }

    fn at(&self, index: Index) -> &Voters {
        self.changes.iter().rfind(|(since, _)| *since <= index).map_or(&self.base, |(_, voters)| voters)
    }

    pub(crate) fn push(&mut self, entry: &Entry) {
        if let Some(voters) = (self.voters_in)(&entry.data) {
            self.changes.push((entry.index, Voters::new(&voters)));
        }
    }

    /// Discards the changes at index `from` and later.
    pub(crate) fn truncate(&mut self, from: Index) {
        while self.changes.pop_if(|(since, _)| *since >= from).is_some() {
            mark::sometimes!("change of voters truncated");
        }
    }

    /// Replaces the changes that `snapshot` covers by its voters.
    pub(crate) fn compact(&mut self, snapshot: &SnapshotMeta) {
        self.changes.retain(|(since, _)| *since > snapshot.index);
        if !snapshot.voters.is_empty() {
            self.base = Voters::new(&snapshot.voters);
        }
    }
}

impl Raft {
    /// Returns whether this member leads and may call [`Raft::change_voters`]. All earlier changes are then applied.
    pub fn can_change_voters(&self) -> bool {
        let is_pending = self.log.voters.changes.last().is_some_and(|(since, _)| *since > self.log.applied());
        self.role == Role::Leader && self.transferee == NONE && self.has_committed_in_term() && !is_pending
    }

    /// Appends an entry that changes the voters, as decoded by [`Config::voters_in`]. It takes effect immediately.
    ///
    /// # Panics
    /// Unless [`Raft::can_change_voters`], at most one voter is added or removed, and this member stays one.
    pub fn change_voters(&mut self, data: Bytes) {
        assert!(self.can_change_voters(), "only a leader changes voters, and after the previous change");
        let before = self.voters.clone();
        self.append_own(data);
        self.update_members();
        assert!(before.distance(&self.voters) <= 1, "voters change one at a time: {before:?} to {:?}", self.voters);
        assert!(self.voters.contains(self.config.id), "a leader does not remove itself");
    }

    /// Sets the members to which a leader sends its log although they are not voters.
    pub fn set_learners(&mut self, learners: Vec<NodeId>) {
        self.learners = learners;
        self.update_peers();
    }

    /// Returns the voters as of `index`, which is not before the newest snapshot.
    pub fn voters_at(&self, index: Index) -> &[NodeId] {
        self.log.voters.at(index).ids()
    }

    /// Activates the newest voter set in the log.
    pub(crate) fn update_members(&mut self) {
        let newest = self.log.voters.at(Index::MAX);
        if *newest != self.voters {
            self.voters = newest.clone();
            self.update_peers();
        }
    }

    fn update_peers(&mut self) {
        let Raft { peers, voters, learners, log, .. } = self;
        peers.retain(|peer| voters.contains(peer.id) || learners.contains(&peer.id));
        for id in voters.ids().iter().chain(&*learners) {
            if let Err(at) = peers.binary_search_by_key(id, |peer| peer.id) {
                peers.insert(at, Peer::new(*id));
                peers[at].reset(log.last_index());
            }
        }
    }
}
