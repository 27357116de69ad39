//! Raft consensus as a pure state machine, similar to etcd/raft: events go in, [`Ready`] comes out. It does no I/O and
//! has neither a clock nor a source of randomness.
//!
//! ```text
//!  tick(random) ─┐                         ┌─> hard_state, snapshot, entries ──> log on disk ──┐
//!  step(message) ┤                         ├─> messages ──────────────> peers                  │ durable
//!  propose       ┼──> Raft ──> ready() ────┤   messages_after_persist ──> peers <──────────────┤
//!  read_index    ┤                         ├─> committed ──> state machine ──> applied(index)  │
//!  persisted(n) ─┘<────────────────────────┼── read_states, lead_change, commit_advance        │
//!        ^─────────────────────────────────┴──────────────────────────────────────────────────┘
//! ```
//!
//! The caller has to do the following, in this order:
//! - at start, drop the log if the snapshot [supersedes](SnapshotMeta::supersedes) it, then call [`Raft::new`];
//! - call [`Raft::tick`] once per unit of time, and any other methods; then call [`Raft::ready`] until it returns
//!   `None`;
//! - write the contents of each [`Ready`] in order of its number, and call [`Raft::persisted`] once they are durable
//!   (one call for the last of a batch is enough); only then send [`Ready::messages_after_persist`];
//! - apply [`Ready::committed`] in order and call [`Raft::applied`];
//! - always report the result of sending a [`Body::Snapshot`] with [`Raft::report_snapshot`], or the follower receives
//!   nothing more;
//! - stop the member once there is a [`Raft::contradiction`].
//!
//! Because it is pure, its properties can be tested alone, and it brings no runtime or random number generator into the
//! simulator. A leader sends appends while its own sync is in progress, and counts itself once its log is durable.
//!
//! **Invariant:** there is at most one leader per term; logs that agree at an index agree before it; a committed entry
//! is in the log of every later leader; all members commit the same entries; a leader only appends; a read's index
//! covers every write acknowledged before the read was requested; durable data survives restarts; once faults end,
//! proposals are committed. `tests/integration/adversary` checks all of these.
//!
//! `quorum.rs` does all counting of votes and acknowledgements, and `membership.rs` changes the voters.
//!
//! Deliberate differences from etcd/raft: a candidate requests votes only once its own term and log are durable, so
//! that an old vote can never support a shorter log after a crash; a probe carries no entries; a one-way message
//! carries the commit index; appends are created when a Ready is taken, so that one append carries everything proposed
//! before; a member whose disk has unfinished writes does not campaign; a change of the voters takes effect when it is
//! appended, not when it is applied.

mod election;
mod log;
mod membership;
mod progress;
mod quorum;
mod raft;
mod read;
mod replication;
mod types;

pub use raft::Raft;
pub use types::*;
