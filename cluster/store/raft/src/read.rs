//! Linearizable reads without writing to the log (§6.4 of the Raft dissertation).
//!
//! The leader records its commit index for each read that arrives. It responds only after a later round of heartbeats
//! has confirmed its leadership. Rounds are numbered, and all reads that arrive before a Ready is taken share one. A
//! majority that confirms round n confirms all earlier ones too.
//!
//! **Invariant:** a read's index covers every write acknowledged before the read was requested
//! (`tests/integration/adversary`).

use std::collections::VecDeque;

use crate::{Body, Index, NONE, NodeId, Raft, ReadIndexError, ReadState, Role};

/// Maximum number of pending reads at a leader. Each takes 32 bytes. If a member's clients request more within an
/// election timeout, rounds are not being confirmed.
const MAX_WAITING: usize = 64 * 1024;

/// Reads that wait at a leader.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Newest round begun in this leadership.
    round: u64,
    /// Reads in the order of their rounds. Those with round `round + 1` wait for it to begin.
    waiting: VecDeque<Waiting>,
    /// Reads requested before the leader committed an entry of its own term.
    deferred: Vec<(NodeId, u64)>,
}

#[derive(Debug)]
struct Waiting {
    origin: NodeId,
    context: u64,
    index: Index,
    round: u64,
}

impl Reads {
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// Drops all reads. Round numbers can start again, because acknowledgements of an earlier leadership carry its
    /// term.
    pub(crate) fn clear(&mut self) {
        *self = Reads::default();
    }

    fn is_full(&self) -> bool {
        self.waiting.len() + self.deferred.len() >= MAX_WAITING
    }
}

impl Raft {
    /// Requests an index that covers everything committed anywhere so far. The response arrives in
    /// [`crate::Ready::read_states`] with the same `context`. It never arrives if leadership or messages are lost, so
    /// the caller must retry. `context` must be unique among the reads of this member, *even across restarts*, because
    /// the response to an earlier read may still arrive.
    ///
    /// # Errors
    /// See [`ReadIndexError`]. No index was requested.
    pub fn read_index(&mut self, context: u64) -> Result<(), ReadIndexError> {
        if self.role == Role::Leader {
            if self.reads.is_full() {
                return Err(ReadIndexError::TooManyReads);
            }
            self.add_read(self.config.id, context);
            return Ok(());
        }
        if self.leader == NONE {
            return Err(ReadIndexError::NoLeader);
        }
        mark::sometimes!("read index forwarded");
        self.forward(Body::ReadIndex { context });
        Ok(())
    }

    /// Handles a follower's request. Ignores it if this member does not lead, because the follower retries.
    pub(crate) fn step_read_index(&mut self, from: NodeId, context: u64) {
        if self.role == Role::Leader && !self.reads.is_full() {
            self.add_read(from, context);
        }
    }

    fn add_read(&mut self, origin: NodeId, context: u64) {
        // Until then, the commit index may be behind entries that an earlier leader committed and acknowledged.
        if !self.has_committed_in_term() {
            mark::sometimes!("read index deferred to own term");
            self.reads.deferred.push((origin, context));
            return;
        }
        let (index, round) = (self.log.commit(), self.reads.round + 1);
        self.reads.waiting.push_back(Waiting { origin, context, index, round });
    }

    /// Adds the deferred reads to the next round once the leader has committed an entry of its own term.
    pub(crate) fn register_deferred_reads(&mut self) {
        if self.reads.deferred.is_empty() || !self.has_committed_in_term() {
            return;
        }
        for (origin, context) in std::mem::take(&mut self.reads.deferred) {
            self.add_read(origin, context);
        }
    }

    /// Begins a round if any reads wait for one.
    pub(crate) fn begin_read_round(&mut self) {
        let next = self.reads.round + 1;
        if self.reads.waiting.back().is_some_and(|read| read.round == next) {
            self.reads.round = next;
            self.send_heartbeats();
            self.confirm_reads();
        }
    }

    /// Completes the reads whose round a majority has confirmed.
    pub(crate) fn confirm_reads(&mut self) {
        let (id, own, peers) = (self.config.id, self.reads.round, &self.peers);
        let round_of = |of| {
            if of == id { own } else { peers.iter().find(|p| p.id == of).map_or(0, |p| p.round) }
        };
        let confirmed = self.voters.reached(round_of);
        while let Some(read) = self.reads.waiting.pop_front_if(|read| read.round <= confirmed) {
            self.complete_read(read);
        }
    }

    fn complete_read(&mut self, read: Waiting) {
        let Waiting { origin, context, index, .. } = read;
        if origin == self.config.id {
            self.read_states.push(ReadState { context, index });
        } else {
            self.send(origin, Body::ReadIndexReply { context, index });
        }
    }
}
