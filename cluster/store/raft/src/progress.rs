//! Progress of one voter, as its leader sees it.

use std::collections::VecDeque;

use crate::{Index, NodeId, ReplicationState};

/// State of a voter: as an elector (`vote`), and as a replica (all other fields, which only a leader maintains).
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    /// Its vote in the current campaign.
    pub(crate) vote: Option<bool>,
    /// Index up to which its log agrees and is durable.
    pub(crate) match_index: Index,
    /// Index of the next entry to send.
    pub(crate) next_index: Index,
    pub(crate) state: ReplicationState,
    /// True while a probe is outstanding: the next one is sent after its response or a heartbeat reply.
    pub(crate) paused: bool,
    /// True if, while replicating, the leader must check whether the last append arrived.
    pub(crate) check_delivery: bool,
    /// True if the leader heard from it since the last quorum check.
    pub(crate) active: bool,
    /// Newest read round that it has confirmed.
    pub(crate) round: u64,
    /// Highest commit index sent to it since replication to it began.
    sent_commit: Index,
    /// Last index of each unacknowledged append while replicating.
    inflight: VecDeque<Index>,
}

impl Peer {
    pub(crate) fn new(id: NodeId) -> Peer {
        Peer {
            id,
            vote: None,
            match_index: 0,
            next_index: 1,
            state: ReplicationState::Probe,
            paused: false,
            check_delivery: false,
            active: false,
            round: 0,
            sent_commit: 0,
            inflight: VecDeque::new(),
        }
    }

    /// Resets the state for a new leader whose log ends at `last_index`.
    pub(crate) fn reset(&mut self, last_index: Index) {
        self.match_index = 0;
        self.active = false;
        self.round = 0;
        self.probe(last_index + 1);
    }

    /// Starts probing for the last matching entry before `next`, which is above the match index.
    pub(crate) fn probe(&mut self, next: Index) {
        self.state = ReplicationState::Probe;
        self.next_index = next.max(self.match_index + 1);
        self.paused = false;
        self.check_delivery = false;
        self.sent_commit = 0;
        self.inflight.clear();
    }

    fn replicate(&mut self) {
        self.state = ReplicationState::Replicate;
        self.next_index = self.match_index + 1;
    }

    /// Waits until the follower has the snapshot at `index`.
    pub(crate) fn await_snapshot(&mut self, index: Index) {
        self.probe(index + 1);
        self.state = ReplicationState::Snapshot(index);
    }

    /// Records that an append up to `last` was sent.
    pub(crate) fn sent(&mut self, last: Index, commit: Index) {
        self.next_index = last + 1;
        self.inflight.push_back(last);
        // The response to this append shows whether all earlier ones arrived.
        self.check_delivery = false;
        self.mark_commit_sent(commit.min(last));
    }

    /// Returns whether the limit of in-flight appends is reached.
    pub(crate) fn is_full(&self, max_inflight: usize) -> bool {
        self.inflight.len() >= max_inflight
    }

    /// Returns the commit index to send to the follower, given the leader's, or `None` if it already knows it.
    pub(crate) fn unsent_commit(&self, commit: Index) -> Option<Index> {
        let commit = commit.min(self.match_index);
        (commit > self.sent_commit).then_some(commit)
    }

    /// Records that the commit index `commit` was sent.
    pub(crate) fn mark_commit_sent(&mut self, commit: Index) {
        self.sent_commit = self.sent_commit.max(commit);
    }

    /// Records that the follower has everything up to `index`. `base` is the index before the leader's first entry.
    pub(crate) fn accepted(&mut self, index: Index, base: Index) {
        while self.inflight.pop_front_if(|last| *last <= index).is_some() {}
        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(index + 1);
        match self.state {
            ReplicationState::Probe => self.replicate(),
            // The log can continue from here, whether or not the snapshot arrived.
            ReplicationState::Snapshot(_) if self.match_index >= base => self.replicate(),
            ReplicationState::Snapshot(_) | ReplicationState::Replicate => {}
        }
    }

    /// Handles a rejection: the follower's entry at `rejected` differs, and none above `hint` can agree. Returns false
    /// if the rejection is outdated.
    pub(crate) fn rejected(&mut self, rejected: Index, hint: Index) -> bool {
        match self.state {
            ReplicationState::Replicate if rejected > self.match_index => {
                self.probe(self.match_index + 1);
                true
            }
            ReplicationState::Probe if rejected + 1 == self.next_index => {
                self.probe(rejected.min(hint + 1));
                true
            }
            ReplicationState::Replicate | ReplicationState::Probe | ReplicationState::Snapshot(_) => false,
        }
    }
}
