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
//!
//! **Invariant:** a member that fails to write stops and never writes again (`tests/integration/member.rs`:
//! `a_member_whose_disk_fails_stops_and_says_so`).

mod config;
mod connection;
mod flow;
mod input;
mod local;
mod log_task;
mod member_loop;
mod peer;
mod pending;
mod read_queue;
mod requests;
mod shared;
mod snapshot_transfer;
mod snapshots;
mod start;
mod watches;

pub use config::{MAX_MEMBERS, MemberAddress, MemberConfig, PeerTls};
pub use local::{Following, Local};
pub use start::StartError;

use crate::format::Format;
use crate::types::Event;
use input::Input;
use raft::{Index, NodeId, Role, Term};
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::timeout;
use shared::MemberState;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// Time limit for making queued work durable when a member stops.
const LOG_TIMEOUT: Duration = Duration::from_secs(10);

/// A running member. Dropping it ends it at once, like a kill.
pub struct Member {
    shared: Arc<MemberState>,
    inbox: mpsc::Sender<Input>,
    end: Arc<End>,
    client_address: Option<SocketAddr>,
    /// Waits for the loop and then for the log, and ends all other tasks.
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
    #[error("entry {index} of the log: {why}; run the same version as the other members")]
    ForeignEntry { index: Index, why: String },
    /// A bug: a part of the member ended that should run forever.
    #[error("{0}; this is a bug, please report it")]
    Bug(String),
}

/// Status of a member at one point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// Raft id of the member.
    pub member: NodeId,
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

impl Member {
    /// Starts a member. On return, its directory is locked and read, and its ports are open; a leader may not be
    /// elected yet.
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left running.
    pub fn start(config: MemberConfig) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(start::start(config))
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
            let news = self.end.news.notified();
            if let Some(reason) = self.end.reason().clone() {
                return reason;
            }
            news.await;
        }
    }

    /// Stops gracefully: hands over leadership, refuses new requests, and answers those in progress for a few seconds
    /// at most. On return, everything is durable, the directory is unlocked and the ports are free.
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

/// The member's tasks and the lock on its directory, held by its supervisor.
struct Supervised {
    main: AbortOnDrop<StopReason>,
    log: AbortOnDrop<()>,
    /// Aborted when the loop has ended.
    others: Vec<AbortOnDrop<()>>,
    /// Released last.
    lock: start::Lock,
    end: Arc<End>,
}

/// The reason why a member stopped, once it has.
#[derive(Default)]
struct End {
    reason: Mutex<Option<StopReason>>,
    news: Notify,
}

impl End {
    fn reason(&self) -> MutexGuard<'_, Option<StopReason>> {
        rt::lock(&self.reason)
    }
}

impl Supervised {
    /// Waits for the loop to end, then for the log to be durable.
    async fn run(self) {
        let Supervised { main, log, others, lock, end } = self;
        let reason = main.await.unwrap_or_else(|error| StopReason::Bug(format!("the member's loop ended: {error}")));
        // From here on, no client is answered and no peer is sent anything. An aborted task releases its resources only
        // when it is dropped; after that, the ports are free.
        others.iter().for_each(AbortOnDrop::abort);
        for other in others {
            let _ = other.await;
        }
        // The loop's end of the queue is gone, so the log task writes what is queued and ends. Whatever it cannot write
        // for lack of space was never acknowledged.
        let _ = timeout(LOG_TIMEOUT, log).await;
        drop(lock);
        match &reason {
            StopReason::Shutdown => tracing::info!("stopped"),
            StopReason::Disk(_) | StopReason::ForeignEntry { .. } | StopReason::Bug(_) => {
                tracing::error!(%reason, "stopped");
            }
        }
        *end.reason() = Some(reason);
        end.news.notify_waiters();
    }
}
