//! A member of the store: connects Raft, the log, the state and the network.
//!
//! ```text
//!            ┌────────── peer-inbound (per member) ◀── other members
//!  clients ─▶│ client-connection (per client)
//!            ▼                                  ┌─▶ peer-link (per member) ──▶ other members
//!          inbox ─▶ loop (owns Raft, state) ────┼─▶ log (owns the WAL) ─▶ disk
//!                      │  ▲                     └─▶ snapshots: save, send (while there is one)
//!                      ▼  └── Persisted, Saved, Received, ...
//!                   MemberState ─▶ watches, reads, views, handles in this process ([`Local`])
//! ```
//!
//! Decisions are made by pure code, separate from the tasks that carry them out: [`flow`] (the route of a request),
//! [`pending`] and [`read_queue`] (the requests that wait), [`crate::lease`], [`crate::watch`], and Raft itself.
//! Before the loop starts, an empty directory gets its ID in [`joining`].
//!
//! **Invariant:** a member that fails to write stops and never writes again (`tests/integration/member.rs`:
//! `member_stops_and_reports_a_disk_failure`).

mod config;
mod connection;
mod contacts;
mod flow;
mod health;
mod input;
mod joining;
mod local;
mod log_task;
mod lost_files;
mod member_loop;
mod membership;
mod pace;
mod peer;
mod pending;
mod proposals;
mod purge;
mod read_queue;
mod requests;
mod shared;
mod snapshot_transfer;
mod snapshots;
mod start;
pub(crate) mod storage;
mod supervisor;
mod survey;
mod watches;

pub use self::health::{Health, MemberHealth, SyncTimes};
pub use crate::refusal::Refusal;
pub use crate::roster::plan::MembershipError;
pub use crate::roster::{MAX_MEMBERS, MemberAddress};
pub use config::{MemberConfig, PeerTls};
pub use local::{Following, Local};
pub use pace::Delays;
pub use peer::callers;
pub use start::StartError;

use crate::format::Format;
use crate::types::Event;
use input::Input;
use raft::{Index, NodeId, Role, Term};
use rt::cpu::Pool;
use rt::task::{AbortOnDrop, BoxFuture};
use shared::MemberState;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};

/// A running member. Dropping it stops it immediately, like a kill.
pub struct Member {
    shared: Arc<MemberState>,
    inbox: mpsc::Sender<Input>,
    end: Arc<End>,
    client_address: Option<SocketAddr>,
    /// Waits for the loop and then for the log, and aborts all other tasks.
    _supervisor: AbortOnDrop<()>,
}

/// Reason why a member stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// The member was asked to stop.
    #[error("it was shut down")]
    Shutdown,
    /// The disk failed. Its actual content is only known after a restart.
    #[error("the disk failed: {0}; check the disk, then restart this member")]
    Disk(String),
    /// The log has an entry that this build cannot read.
    #[error("entry {index} of the log: {why}; {}", remedy::Remedy::RunNewestVersion)]
    ForeignEntry { index: Index, why: String },
    /// The member must not continue with its directory.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Founding or joining a cluster failed.
    #[error("{0}")]
    Start(String),
    /// A bug: an invariant is broken, or a task that should run forever has exited.
    #[error("{0}; this is a bug, please report it")]
    Bug(String),
}

/// Status of a member at one point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// Raft id of the member; 0 until it has one.
    pub member: NodeId,
    /// [`crate::roster::Roster::cluster`].
    pub cluster: u64,
    /// ID with which the cluster was founded or restored. It differs from `cluster` if that was before
    /// [`Format::ROSTER`].
    pub founding_id: u64,
    pub term: Term,
    pub role: Role,
    /// The leader that the member knows; 0 for none.
    pub leader: NodeId,
    /// The last Raft index that the member knows to be committed.
    pub commit: Index,
    /// The last Raft index applied. The fields below describe the state at this index.
    pub applied: Index,
    /// The format that the members have agreed to write.
    pub format: Format,
    pub revision: i64,
    /// The oldest readable revision; 0 before the first compaction.
    pub compacted_revision: i64,
    /// Hash of all keys and leases. Equal on all members at the same applied index.
    pub state_hash: u64,
    /// Number of keys that exist.
    pub keys: u64,
    /// Size of keys and values in bytes, including history.
    pub bytes: u64,
    /// All leases by id, each with the time to live that was granted, in seconds.
    pub leases: Vec<(i64, i64)>,
}

/// The work that a member has not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Applied entries that no snapshot covers.
    pub entries: u64,
    /// The number of such entries at which a snapshot is due at the latest.
    pub max_entries: u64,
    /// Proposals that wait for their result.
    pub proposals: u64,
}

impl Member {
    /// Starts a member. On return, its directory is locked and read, and its ports are open. A leader may not be
    /// elected yet, and an empty or damaged directory may still be [joining](Local::joining).
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left running.
    pub fn start(config: MemberConfig) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let starting = Pool::Consensus.enter(|| rt::task::spawn("member-start", start::start(config)));
            starting.abort_on_drop().await.expect("only a panic ends the start without a result")
        })
    }

    /// Returns the member's current status. Cheap, except for the list of leases.
    pub fn view(&self) -> MemberView {
        self.shared.view()
    }

    /// Returns the changes of up to `max` revisions from `from` on, without those that are compacted. Reads the tree
    /// directly.
    pub fn changes(&self, from: i64, max: usize) -> Vec<(i64, Vec<Event>)> {
        self.local().changes(from, max)
    }

    /// Returns the address on which the member listens for clients, if it does.
    pub fn client_address(&self) -> Option<SocketAddr> {
        self.client_address
    }

    /// Waits until the member has stopped, and returns the reason. Cancel-safe.
    pub async fn stopped(&self) -> StopReason {
        loop {
            // Created before the check, so that no notification between the two is missed.
            let stopped = self.end.stopped.notified();
            if let Some(reason) = self.end.reason().clone() {
                return reason;
            }
            stopped.await;
        }
    }

    /// Stops gracefully: transfers leadership, refuses new requests, and waits a few seconds at most for those in
    /// progress. On return, everything is durable, the directory is unlocked and the ports are free.
    pub async fn shutdown(&self) -> StopReason {
        // If sending fails, the loop has already stopped.
        drop(self.inbox.send(Input::Shutdown).await);
        self.stopped().await
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member").field("client_address", &self.client_address).finish_non_exhaustive()
    }
}

/// The reason why a member stopped, once it has.
#[derive(Default)]
struct End {
    reason: Mutex<Option<StopReason>>,
    stopped: Notify,
}

impl End {
    fn reason(&self) -> MutexGuard<'_, Option<StopReason>> {
        rt::lock(&self.reason)
    }
}
