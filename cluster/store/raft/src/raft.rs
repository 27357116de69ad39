//! The state machine itself: its state, the dispatch of messages to the rules, and the creation of each [`Ready`]. The
//! rules are in `election.rs`, `replication.rs`, `read.rs` and `membership.rs`.

use bytes::Bytes;

use crate::log::Log;
use crate::progress::Peer;
use crate::quorum::Voters;
use crate::read::Reads;
use crate::{
    Body, CommitAdvance, Config, Contradiction, HardState, Index, Message, NONE, NodeId, PeerStatus, ProposeError,
    ReadState, Ready, Restored, Role, SnapshotMeta, Status, Stretch, Term,
};

/// A member of a Raft cluster. The crate's documentation describes how to drive it.
#[derive(Debug)]
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) voters: Voters,
    pub(crate) learners: Vec<NodeId>,
    /// All voters and learners in the order of their ids, including this member.
    pub(crate) peers: Vec<Peer>,
    pub(crate) term: Term,
    pub(crate) vote: NodeId,
    pub(crate) role: Role,
    pub(crate) leader: NodeId,
    pub(crate) log: Log,
    /// Ticks since this member heard from a leader or granted a vote. For a leader, ticks since its last quorum check.
    pub(crate) election_elapsed: u32,
    /// Ticks without a leader after which to campaign. Drawn at random at the next tick if `None`.
    pub(crate) election_timeout: Option<u32>,
    pub(crate) stretch: Stretch,
    /// True from the start of a term, or from a vote in it, until a leader is known or the election has timed out.
    pub(crate) awaits_votes: bool,
    pub(crate) heartbeat_elapsed: u32,
    /// Member to which this leader transfers leadership, and the number of ticks since the transfer began.
    pub(crate) transferee: NodeId,
    pub(crate) transfer_elapsed: u32,
    /// Total size of this leader's entries above the commit index.
    pub(crate) uncommitted_bytes: usize,
    pub(crate) reads: Reads,
    pub(crate) messages: Vec<Message>,
    pub(crate) messages_after_persist: Vec<Message>,
    pub(crate) read_states: Vec<ReadState>,
    pub(crate) commit_advance: Option<CommitAdvance>,
    pub(crate) contradiction: Option<Contradiction>,
    number: u64,
    told_hard_state: HardState,
    told_lead: (Role, Term, NodeId),
}

impl Raft {
    /// Creates a follower with the state restored from disk.
    ///
    /// # Panics
    /// If `config` is invalid, or if the restored state contradicts itself, because durable, committed entries are
    /// missing. Such a member must not take part.
    pub fn new(config: Config, restored: Restored) -> Raft {
        assert!(config.id != NONE, "id 0 stands for nobody");
        assert!(config.heartbeat_ticks >= 1, "a leader without heartbeats loses its followers");
        assert!(config.election_ticks > config.heartbeat_ticks, "an election timeout leaves time for a heartbeat");
        assert!(config.max_inflight_appends >= 1, "without appends nothing is replicated");
        let Restored { hard_state, ref snapshot, .. } = restored;
        // After a crash, an installed snapshot may be durable although the hard state that came with it is not.
        let behind = snapshot.term > hard_state.term;
        let (term, vote) = if behind { (snapshot.term, NONE) } else { (hard_state.term, hard_state.vote) };
        let log = Log::new(&config, restored);
        let last_term = log.last_term();
        assert!(term >= last_term, "the log has entries of term {last_term}, the hard state is of {term}");
        let mut raft = Raft {
            peers: Vec::new(),
            voters: Voters::new(&[]),
            learners: Vec::new(),
            term,
            vote,
            role: Role::Follower,
            leader: NONE,
            log,
            election_elapsed: 0,
            election_timeout: None,
            stretch: Stretch::default(),
            awaits_votes: false,
            heartbeat_elapsed: 0,
            transferee: NONE,
            transfer_elapsed: 0,
            uncommitted_bytes: 0,
            reads: Reads::default(),
            messages: Vec::new(),
            messages_after_persist: Vec::new(),
            read_states: Vec::new(),
            commit_advance: None,
            contradiction: None,
            number: 0,
            told_hard_state: hard_state,
            told_lead: (Role::Follower, term, NONE),
            config,
        };
        raft.update_members();
        raft
    }

    /// Advances the clock by one tick. `random` is a new random number at every call, for drawing election timeouts.
    pub fn tick(&mut self, random: u64) {
        if self.election_timeout.is_none() {
            let ticks = self.config.election_ticks;
            self.election_timeout = Some(ticks + (random % u64::from(ticks)) as u32);
        }
        match self.role {
            Role::Leader => self.tick_leader(),
            Role::Follower | Role::PreCandidate | Role::Candidate => self.tick_election(),
        }
    }

    /// Lengthens or shortens the timeouts, also those that are running.
    pub fn set_stretch(&mut self, stretch: Stretch) {
        self.stretch = stretch;
    }

    /// Processes a message from another member. The sender may be unknown: it can have joined in an entry that has not
    /// arrived here. Pass a [`Body::Snapshot`] only once its bytes have arrived.
    pub fn step(&mut self, message: Message) {
        let Message { from, to, term, body } = message;
        if to != self.config.id || from == self.config.id || from == NONE || self.contradiction.is_some() {
            return;
        }
        match body {
            Body::Propose { data } => self.step_propose(from, term, data),
            Body::ReadIndex { context } => self.step_read_index(from, context),
            body if term < self.term => self.handle_older_term(from, &body),
            body => {
                if term == self.term || self.handle_newer_term(from, term, &body) {
                    self.step_in_term(from, term, body);
                }
            }
        }
    }

    /// Dispatches a message. `term` is this member's term, except in pre-votes and granted replies to them, which carry
    /// the next term.
    fn step_in_term(&mut self, from: NodeId, term: Term, body: Body) {
        match body {
            Body::PreVote { last_index, last_term } => self.step_pre_vote(from, term, last_index, last_term),
            Body::PreVoteReply { granted } => self.step_pre_vote_reply(from, term, granted),
            Body::Vote { last_index, last_term, .. } => self.step_vote(from, last_index, last_term),
            Body::VoteReply { granted } => self.step_vote_reply(from, granted),
            Body::Append { prev_index, prev_term, commit, entries } => {
                if self.follow(from) {
                    self.step_append(from, prev_index, prev_term, commit, entries);
                }
            }
            Body::Heartbeat { commit, .. } | Body::Commit { commit } if commit > self.log.last_index() => {
                self.contradiction = Some(Contradiction::LostEntries);
            }
            Body::Heartbeat { commit, round } => {
                if self.follow(from) {
                    self.log.commit_to(commit);
                    self.send(from, Body::HeartbeatReply { round });
                }
            }
            Body::Commit { commit } => {
                if self.follow(from) {
                    self.log.commit_to(commit);
                }
            }
            Body::Snapshot { meta } => {
                if self.follow(from) {
                    self.step_snapshot(from, meta);
                }
            }
            Body::TimeoutNow => {
                if self.follow(from) {
                    self.step_timeout_now();
                }
            }
            Body::ReadIndexReply { context, index } => self.read_states.push(ReadState { context, index }),
            Body::AppendAccepted { index } => self.step_append_accepted(from, index),
            Body::AppendRejected { rejected, hint_index, hint_term } => {
                self.step_append_rejected(from, rejected, hint_index, hint_term);
            }
            Body::HeartbeatReply { round } => self.step_heartbeat_reply(from, round),
            Body::Propose { .. } | Body::ReadIndex { .. } => {
                unreachable!("belong to no term and were dealt with")
            }
        }
    }

    /// Appends `data`, which must not be empty, if this member leads, or forwards it to the known leader. `Ok` is not a
    /// guarantee: only [`Ready::committed`] shows that a proposal is committed. Its entry can only have the current
    /// term, so it is certainly lost if an entry of a later term is committed first.
    ///
    /// # Errors
    /// See [`ProposeError`]. The proposal certainly has no effect.
    pub fn propose(&mut self, data: Bytes) -> Result<(), ProposeError> {
        assert!(!data.is_empty(), "an empty entry is a new leader's");
        if self.role == Role::Leader {
            return self.append_proposal(data);
        }
        if self.leader == NONE {
            return Err(ProposeError::NoLeader);
        }
        mark::sometimes!("proposal forwarded");
        self.send(self.leader, Body::Propose { data });
        Ok(())
    }

    /// Returns the next work for the caller. Call it until it returns `None`.
    pub fn ready(&mut self) -> Option<Ready> {
        self.replicate();
        let hard_state = HardState { term: self.term, vote: self.vote, commit: self.log.durable_commit() };
        let lead = (self.role, self.term, self.leader);
        let nothing = hard_state == self.told_hard_state
            && lead == self.told_lead
            && self.messages.is_empty()
            && self.messages_after_persist.is_empty()
            && self.read_states.is_empty()
            && self.commit_advance.is_none()
            && !self.log.has_unwritten()
            && !self.log.has_undelivered();
        if nothing {
            return None;
        }
        let previous = std::mem::replace(&mut self.told_hard_state, hard_state);
        assert!(hard_state.commit >= previous.commit, "commit never falls: {previous:?} to {hard_state:?}");
        assert!(hard_state.term >= previous.term, "terms never fall: {previous:?} to {hard_state:?}");
        let must_persist = (previous.term, previous.vote) != (self.term, self.vote) || self.log.has_unwritten();
        self.number += 1;
        let mut ready = Ready {
            number: self.number,
            hard_state: (hard_state != previous).then_some(hard_state),
            snapshot: self.log.take_install(),
            entries: self.log.take_unwritten(),
            messages: std::mem::take(&mut self.messages),
            messages_after_persist: std::mem::take(&mut self.messages_after_persist),
            committed: self.log.take_committed(self.config.max_committed_bytes),
            read_states: std::mem::take(&mut self.read_states),
            lead_change: (lead != self.told_lead).then_some(lead),
            commit_advance: self.commit_advance.take(),
            must_persist,
        };
        self.told_lead = lead;
        if must_persist {
            self.log.begin_write(self.number, &hard_state);
        } else if !self.log.has_writes() {
            // Everything that these messages acknowledge is already durable.
            ready.messages.append(&mut ready.messages_after_persist);
        }
        Some(ready)
    }

    /// Returns the messages that wait for no disk. Call it instead of [`Raft::ready`] while the disk takes no more
    /// work, so that a slow disk does not silence its member.
    pub fn take_messages(&mut self) -> Vec<Message> {
        self.replicate();
        std::mem::take(&mut self.messages)
    }

    fn replicate(&mut self) {
        if self.role == Role::Leader {
            self.begin_read_round();
            self.send_appends();
        }
    }

    /// Records that Ready `number` and all before it are durable.
    pub fn persisted(&mut self, number: u64) {
        assert!(number <= self.number, "Ready {number} was never handed out");
        if let Some((term, vote)) = self.log.persisted(number) {
            match self.role {
                // A leader's own log counts toward the quorum only once it is durable, like a follower's.
                Role::Leader => self.count_own_log(),
                Role::Candidate if (term, vote) == (self.term, self.config.id) => self.count_own_vote(),
                Role::Candidate | Role::PreCandidate | Role::Follower => {}
            }
        }
    }

    /// Records that the state machine has applied entries up to `index`.
    pub fn applied(&mut self, index: Index) {
        self.log.applied_to(index);
    }

    /// Compacts the log after the store has made a snapshot of its state at `snapshot.index` durable. From now on
    /// followers that need a snapshot receive this one. Drops the entries that it covers, except the last `tail`, which
    /// spare slow followers the snapshot. Ignores a snapshot that is not newer than the last one.
    pub fn compact(&mut self, snapshot: SnapshotMeta, tail: u64) {
        self.log.compact(snapshot, tail);
    }

    /// Returns how many entries up to and including `last` have a total size of at most `max_bytes`. Use it as the tail
    /// for [`Raft::compact`].
    pub fn entries_within(&self, last: Index, max_bytes: usize) -> u64 {
        self.log.count_within(last, max_bytes)
    }

    /// Returns the state of this member. Allocates memory for a leader's peers; the getters below do not.
    pub fn status(&self) -> Status {
        let as_seen = |peer: &Peer| PeerStatus {
            id: peer.id,
            match_index: peer.match_index,
            next_index: peer.next_index,
            state: peer.state,
            active: peer.active,
        };
        let others = self.peers.iter().filter(|p| p.id != self.config.id && self.role == Role::Leader);
        Status {
            id: self.config.id,
            term: self.term,
            vote: self.vote,
            role: self.role,
            leader: self.leader,
            commit: self.log.commit(),
            applied: self.log.applied(),
            first_index: self.log.base_index() + 1,
            last_index: self.log.last_index(),
            durable_index: self.log.durable(),
            transferee: self.transferee,
            peers: others.map(as_seen).collect(),
        }
    }

    /// Returns the id of this member.
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// Returns the current term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Returns the current role.
    pub fn role(&self) -> Role {
        self.role
    }

    /// Returns the known leader, or [`NONE`].
    pub fn leader(&self) -> NodeId {
        self.leader
    }

    /// Returns the last index known to be committed.
    pub fn commit(&self) -> Index {
        self.log.commit()
    }

    /// Returns the last index of the log.
    pub fn last_index(&self) -> Index {
        self.log.last_index()
    }

    /// Returns the reason why this member must stop, if a message has revealed one.
    pub fn contradiction(&self) -> Option<Contradiction> {
        self.contradiction
    }

    /// Returns the ids of the voters in ascending order.
    pub fn voters(&self) -> &[NodeId] {
        self.voters.ids()
    }

    /// Returns the term of the entry at `index`, if the log still has it.
    pub fn entry_term(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    pub(crate) fn peer(&mut self, id: NodeId) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|p| p.id == id)
    }

    /// Sends a message at once, in the current term.
    pub(crate) fn send(&mut self, to: NodeId, body: Body) {
        self.messages.push(Message { from: self.config.id, to, term: self.term, body });
    }

    /// Sends a message in the current term once everything before it is durable.
    pub(crate) fn send_after_persist(&mut self, to: NodeId, body: Body) {
        self.messages_after_persist.push(Message { from: self.config.id, to, term: self.term, body });
    }

    /// Forwards to the leader a message that belongs to no term.
    pub(crate) fn forward(&mut self, body: Body) {
        self.messages.push(Message { from: self.config.id, to: self.leader, term: 0, body });
    }

    /// Sends `body` to all other voters at once, with the term `term`.
    pub(crate) fn broadcast(&mut self, term: Term, body: &Body) {
        let (from, messages) = (self.config.id, &mut self.messages);
        for to in self.voters.ids().iter().filter(|to| **to != from) {
            messages.push(Message { from, to: *to, term, body: body.clone() });
        }
    }
}
