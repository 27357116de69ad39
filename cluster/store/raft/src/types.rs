//! The plain data types that go into the core and come out of it.
//!
//! [`Entry`], [`HardState`], [`SnapshotMeta`] and [`Message`] are sent over the network or stored on disk. They are
//! versioned by the stream or file that contains them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Id of a member, never reused within its cluster. [`NONE`] means no member.
pub type NodeId = u64;
/// A period with at most one leader. Terms never decrease; 0 is before the first election.
pub type Term = u64;
/// Position in the log. The first entry has index 1; 0 is before it.
pub type Index = u64;

/// No member: no leader is known, or no vote was given.
pub const NONE: NodeId = 0;

/// An entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Term of the leader that appended it.
    pub term: Term,
    pub index: Index,
    /// The proposed data. Empty in the entry with which a leader begins its term, and which has no effect on the state
    /// machine.
    pub data: Bytes,
}

/// State that has to survive a crash, in addition to the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// Newest term that this member has seen.
    pub term: Term,
    /// Candidate that this member voted for in `term`, or [`NONE`].
    pub vote: NodeId,
    /// Index up to which all entries were committed, and durable here, when this was handed out. The true commit index
    /// may be higher.
    pub commit: Index,
}

/// The prefix of the log that a snapshot replaces. The store keeps and sends the bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// Index of the last entry in the snapshot; 0 is the empty state before the first entry.
    pub index: Index,
    /// Term of that entry.
    pub term: Term,
    /// Voters as of `index`. If empty, as at index 0, [`Config::voters`] applies.
    pub voters: Vec<NodeId>,
}

impl SnapshotMeta {
    /// Returns whether a contiguous log ends before this snapshot or contradicts it, which happens if a crash came
    /// between installing the snapshot and recording it in the log. Such a log has to be dropped, also on disk, before
    /// anything is appended.
    pub fn supersedes(&self, log: &[Entry]) -> bool {
        // A log that begins after the snapshot lacks the only entry that could contradict it.
        let offset = log.first().and_then(|first| self.index.checked_sub(first.index));
        offset.is_some_and(|offset| log.get(offset as usize).is_none_or(|entry| entry.term != self.term))
    }
}

/// A message between two members. Messages may be lost, duplicated, delayed and reordered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Id of the sender.
    pub from: NodeId,
    /// Id of the receiver.
    pub to: NodeId,
    /// The sender's term. For [`Body::PreVote`] and a granted [`Body::PreVoteReply`], the term in which the sender of
    /// the pre-vote would campaign. 0 for [`Body::ReadIndex`], which belongs to no term. A [`Body::Propose`] is
    /// appended only in its term, or in any if that is 0, as release 3029a798 sends it.
    pub term: Term,
    pub body: Body,
}

/// Type and contents of a [`Message`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// Asks whether the receiver would vote for the sender. The response is not binding.
    PreVote {
        /// Last index of the sender's log.
        last_index: Index,
        /// Term of that entry.
        last_term: Term,
    },
    /// Response to [`Body::PreVote`].
    PreVoteReply {
        /// True if the receiver would give its vote.
        granted: bool,
    },
    /// Requests a vote in this message's term.
    Vote {
        /// Last index of the candidate's log.
        last_index: Index,
        /// Term of that entry.
        last_term: Term,
        /// True if the leader itself requested this campaign, so that its lease does not prevent it.
        transfer: bool,
    },
    /// Response to [`Body::Vote`]. Sent only once term and vote are durable.
    VoteReply {
        /// True if the vote was given.
        granted: bool,
    },
    /// Entries to append after (`prev_index`, `prev_term`). Without entries, asks whether the logs agree up to there.
    Append {
        /// Index of the entry before the first of `entries`.
        prev_index: Index,
        /// Term of that entry.
        prev_term: Term,
        /// The leader's commit index.
        commit: Index,
        /// Contiguous entries from `prev_index + 1` on.
        entries: Vec<Entry>,
    },
    /// Reports that the log agrees with the leader's up to `index`, and is durable up to there.
    AppendAccepted {
        /// Last index up to which both agree.
        index: Index,
    },
    /// Rejects an append because the log has no entry (`prev_index`, `prev_term`).
    AppendRejected {
        /// `prev_index` of that append.
        rejected: Index,
        /// Index above which the logs cannot agree.
        hint_index: Index,
        /// Term of the rejecting log at `hint_index`.
        hint_term: Term,
    },
    /// Asserts the sender's leadership, and requests a [`Body::HeartbeatReply`].
    Heartbeat {
        /// Commit index, as far as the receiver is known to have the entries.
        commit: Index,
        /// Newest round of read-index confirmation; 0 if there was none yet.
        round: u64,
    },
    /// Acknowledges the sender as leader. Notifies a leader of an older term of the newer one.
    HeartbeatReply {
        /// The round of the acknowledged heartbeat.
        round: u64,
    },
    /// Carries a new commit index. Needs no response, because the next heartbeat repeats it.
    Commit {
        /// Commit index, as far as the receiver is known to have the entries.
        commit: Index,
    },
    /// Replaces the receiver's log and state by a snapshot. The transport sends the bytes alongside, and passes the
    /// message to [`crate::Raft::step`] only after all of them have arrived and been verified.
    Snapshot {
        /// Metadata of the snapshot.
        meta: SnapshotMeta,
    },
    /// Forwards a proposal from a follower to the leader.
    Propose {
        /// Data to append.
        data: Bytes,
    },
    /// Requests a read index for a follower.
    ReadIndex {
        /// Id of the request, echoed in the response.
        context: u64,
    },
    /// Response to [`Body::ReadIndex`].
    ReadIndexReply {
        /// Id from the request.
        context: u64,
        /// See [`ReadState::index`].
        index: Index,
    },
    /// Tells the receiver to campaign at once, because the leader transfers leadership to it.
    TimeoutNow,
}

/// Configuration of a member. All members of a cluster should use the same numbers of ticks.
#[derive(Clone, Debug)]
pub struct Config {
    /// Id of this member; not [`NONE`].
    pub id: NodeId,
    /// The initial voters of the cluster, overridden by a snapshot or an entry. Empty for a member that joins.
    pub voters: Vec<NodeId>,
    /// Returns the voters that an entry's data sets, if it does. Called for every entry, so it must be cheap.
    pub voters_in: fn(&[u8]) -> Option<Vec<NodeId>>,
    /// Ticks without a leader, plus a random number below this, after which a follower campaigns. Also the number of
    /// ticks after which a leader steps down if it does not hear from a majority.
    pub election_ticks: u32,
    /// Number of ticks between a leader's heartbeats. Well below `election_ticks`.
    pub heartbeat_ticks: u32,
    /// Maximum total entry size in one append. A larger entry is sent alone.
    pub max_append_bytes: usize,
    /// Maximum number of unacknowledged appends to one follower.
    pub max_inflight_appends: usize,
    /// Total size of uncommitted entries above which a leader refuses proposals.
    pub max_uncommitted_bytes: usize,
    /// Maximum total entry size in one [`Ready::committed`], so that applying entries does not delay heartbeats.
    pub max_committed_bytes: usize,
}

impl Config {
    /// Returns the default settings for member `id` of `voters`.
    pub fn new(id: NodeId, voters: Vec<NodeId>) -> Config {
        Config {
            id,
            voters,
            voters_in: |_| None,
            // With ticks of 100 ms, a follower campaigns after 1 to 2 s without a leader.
            election_ticks: 10,
            // Four heartbeats may be lost before the shortest election timeout.
            heartbeat_ticks: 2,
            // Large enough to fill a batch of log writes, small enough not to delay heartbeats on a slow link.
            max_append_bytes: 512 * 1024,
            // Allows 64 appends per round trip, a window that small entries seldom fill.
            max_inflight_appends: 64,
            // A few seconds of writing on the fastest disk, and far below the memory of any member.
            max_uncommitted_bytes: 64 * 1024 * 1024,
            // Takes about a millisecond to apply.
            max_committed_bytes: 1024 * 1024,
        }
    }
}

/// State restored from disk at start. [`Restored::default`] is a new member of a new cluster.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// Newest durable hard state.
    pub hard_state: HardState,
    /// Newest durable snapshot.
    pub snapshot: SnapshotMeta,
    /// The durable log, contiguous, beginning at any index up to `snapshot.index + 1`; see
    /// [`SnapshotMeta::supersedes`]. It should include entries up to the snapshot's index, because they spare slow
    /// followers a snapshot. When replaying the log, the record of an *installed* snapshot ([`Ready::snapshot`])
    /// discards all entries recorded before it.
    pub entries: Vec<Entry>,
    /// Index of the last entry applied to the restored state; at least `snapshot.index`.
    pub applied: Index,
}

/// Work for the caller. [`crate::Raft::ready`] considers it accepted as soon as it returns it. The caller has to carry
/// it out in order of `number`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ready {
    /// Consecutive number, beginning with 1.
    pub number: u64,
    /// Hard state to write to the log, if it changed.
    pub hard_state: Option<HardState>,
    /// Snapshot to install before writing `entries` and before applying anything further. Its bytes came with the last
    /// [`Body::Snapshot`] message with this metadata. It invalidates the log before it: make the bytes durable first,
    /// and then the log's record of the snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// Entries to write to the log. The first one truncates the log at its index.
    pub entries: Vec<Entry>,
    /// Messages to send at once.
    pub messages: Vec<Message>,
    /// Messages to send once this Ready and all before it are durable. Empty if nothing is being written.
    pub messages_after_persist: Vec<Message>,
    /// Entries to apply in order, which are committed and durable here. Each index appears exactly once, beginning
    /// after [`Restored::applied`].
    pub committed: Vec<Entry>,
    /// Reads that may be served once their index is applied.
    pub read_states: Vec<ReadState>,
    /// Role, term and known leader, if any of them changed.
    pub lead_change: Option<(Role, Term, NodeId)>,
    /// Set if this member leads and has advanced the commit index.
    pub commit_advance: Option<CommitAdvance>,
    /// True if this Ready has to become durable and be reported with [`crate::Raft::persisted`]. False if there is
    /// nothing to write, or only a hard state in which just `commit` changed and which may be written with the next
    /// Ready.
    pub must_persist: bool,
}

/// A read requested with [`crate::Raft::read_index`] on this member. It may be served once `index` is applied here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadState {
    /// The context passed to [`crate::Raft::read_index`].
    pub context: u64,
    /// Index that covers everything committed anywhere when the read was requested.
    pub index: Index,
}

/// An advance of the commit index: the leader of `term` found the entry at `index` on a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitAdvance {
    pub term: Term,
    pub index: Index,
    /// Term of the entry at `index`.
    pub entry_term: Term,
}

/// Role of a member in its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks in a pre-vote whether it would be elected.
    PreCandidate,
    /// Requests votes.
    Candidate,
    Leader,
}

/// State of a member, for status views and tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub id: NodeId,
    pub term: Term,
    /// Candidate that it voted for in that term, or [`NONE`].
    pub vote: NodeId,
    pub role: Role,
    /// The leader it knows, or [`NONE`].
    pub leader: NodeId,
    /// Last index known to be committed.
    pub commit: Index,
    /// Last index reported with [`crate::Raft::applied`].
    pub applied: Index,
    /// First index still in the log; `last_index + 1` if the log is empty.
    pub first_index: Index,
    pub last_index: Index,
    /// Last index known to be durable here.
    pub durable_index: Index,
    /// Member to which this leader transfers leadership, or [`NONE`].
    pub transferee: NodeId,
    /// The other voters and the learners, as seen by a leader; empty for other roles.
    pub peers: Vec<PeerStatus>,
}

/// State of a follower, as seen by its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: NodeId,
    /// Index up to which its log is known to agree and to be durable.
    pub match_index: Index,
    /// Index of the next entry to send.
    pub next_index: Index,
    pub state: ReplicationState,
    /// True if the leader heard from it since the last quorum check.
    pub active: bool,
}

/// Mode in which a leader sends entries to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationState {
    /// Searches for the index at which the logs agree, with one outstanding probe at a time.
    Probe,
    /// Streams entries.
    Replicate,
    /// Waits until the snapshot with this index has arrived.
    Snapshot(Index),
}

/// Evidence that a disk has lost durable data, for example because it was replaced by an older copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contradiction {
    /// This member lacks entries that it has acknowledged.
    LostEntries,
    /// The leader lacks an entry that is committed here.
    OtherHistory,
}

/// The measured times, in ticks, by which timeouts are longer than [`Config::election_ticks`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stretch {
    /// For timeouts that wait only for messages: the time in which a majority responds.
    pub message_ticks: u32,
    /// For those of votes and transfers, which also wait for the disks of two members in turn.
    pub disk_ticks: u32,
}

/// Reason for refusing a proposal. The proposal certainly has no effect; try again later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("no leader is known")]
    NoLeader,
    /// The leader is transferring leadership.
    #[error("the leader is handing over to another member")]
    Transferring,
    /// Too many bytes wait to be committed ([`Config::max_uncommitted_bytes`]).
    #[error("too much is waiting to be committed")]
    TooMuchUncommitted,
}

/// Reason for refusing a read index. Try again later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadIndexError {
    #[error("no leader is known")]
    NoLeader,
    #[error("too many reads are waiting")]
    TooManyReads,
}
