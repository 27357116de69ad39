//! Requests of clients, events that watchers received, and the harness's own observations of members.

use faults::Ns;
use serde::{Deserialize, Serialize};

/// One request of a client and its outcome.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    /// Unique in the trial, in order of invocation.
    pub id: u64,
    /// Number of the client. A client has at most one operation in flight.
    pub client: u32,
    /// Time at which the client sent the request.
    pub invoked_ns: Ns,
    /// Time at which the response arrived or the client gave up.
    pub completed_ns: Ns,
    pub request: Request,
    pub outcome: Outcome,
}

/// A request to the store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Request {
    /// Reads `range` as of `revision`.
    Read {
        range: KeyRange,
        /// 0 reads the latest revision, linearizably.
        revision: i64,
    },
    /// A transaction. A single put or delete is a transaction without compares.
    Txn {
        /// Conditions that must all hold for `success` to run.
        compares: Vec<Compare>,
        /// Changes if all compares hold.
        success: Vec<Change>,
        /// Changes if a compare fails.
        failure: Vec<Change>,
    },
    /// Grants a lease.
    LeaseGrant {
        /// Id chosen by the client.
        lease: i64,
        /// Time to live in seconds.
        ttl_s: i64,
    },
    /// Keeps a lease alive.
    LeaseKeepAlive { lease: i64 },
    /// Asks for the seconds that a lease has left.
    LeaseTimeToLive { lease: i64 },
    /// Revokes a lease and deletes every key attached to it.
    LeaseRevoke { lease: i64 },
    /// Compacts all revisions before this one.
    Compact {
        /// First revision that remains readable.
        revision: i64,
    },
}

/// A single key, or the half-open range from `from` up to `until`, in byte order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyRange {
    /// First key.
    pub from: String,
    /// Exclusive end of the range. `None` for `from` alone.
    pub until: Option<String>,
}

impl KeyRange {
    /// Returns the range of a single key.
    pub fn key(key: impl Into<String>) -> Self {
        Self { from: key.into(), until: None }
    }
    /// Returns whether `key` is in the range.
    pub fn contains(&self, key: &str) -> bool {
        match &self.until {
            None => key == self.from,
            Some(until) => self.from.as_str() <= key && key < until.as_str(),
        }
    }
}

/// A condition of a transaction on one key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Compare {
    pub key: String,
    pub expect: Expect,
}

/// The property of a key that a compare checks, and its expected value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Expect {
    /// Revision of the last change, or 0 if the key does not exist. A `resourceVersion` precondition becomes this.
    ModRevision(i64),
    /// Revision of the creation, or 0 if the key does not exist.
    CreateRevision(i64),
    Value(String),
}

/// A change that a transaction makes to one key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Sets a key. Each value is written at most once in a trial, so that a value identifies its write.
    Put {
        key: String,
        value: String,
        /// Lease that the key is attached to, or 0.
        lease: i64,
    },
    /// Deletes a key.
    Delete { key: String },
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// The request succeeded.
    Ok {
        /// Revision of the store in the response header. For a write, the revision that it created.
        revision: i64,
        /// Index of the member that responded, from 0.
        member: u32,
        reply: Reply,
    },
    /// The request was refused and certainly had no effect.
    Refused { why: Refusal },
    /// No response arrived. The request may have taken effect, may still take effect, or may never do so.
    Unknown {
        /// Error that the client saw.
        why: String,
    },
}

/// The reason for refusing a request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Refusal {
    /// The requested revision is compacted. Holds the first revision that remains.
    Compacted(i64),
    /// The lease does not exist.
    LeaseNotFound,
    /// The lease already exists.
    LeaseExists,
    /// The requested revision is in the future.
    FutureRevision,
    /// No member could process the request: no leader, no space or no connection.
    Unavailable(String),
}

/// The content of a response, without the revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// Response to a read: the keys found, in order.
    Read(Vec<KeyValue>),
    /// Response to a transaction.
    Txn {
        /// True if all compares held, so that `success` ran.
        succeeded: bool,
    },
    /// Response to a lease grant or keep-alive.
    Lease {
        /// Granted time to live in seconds.
        ttl_s: i64,
    },
    /// Response without further content.
    Done,
}

/// The state of a key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyValue {
    pub key: String,
    pub value: crate::Value,
    pub create_revision: i64,
    /// Revision of the last change.
    pub mod_revision: i64,
    /// Number of changes since the creation, including the creation.
    pub version: i64,
    /// Lease that the key is attached to, or 0.
    pub lease: i64,
}

/// One watch from its start to its end. When a client resumes a watch, that is another `Watch`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Watch {
    /// Number of the client. Each watch of a client resumes the one before it.
    pub client: u32,
    pub range: KeyRange,
    /// First revision that the client asked for.
    pub start_revision: i64,
    /// Time at which the client asked for the watch.
    pub opened_ns: Ns,
    /// Messages received, in order.
    pub messages: Vec<WatchMessage>,
    pub end: WatchEnd,
    pub ended_ns: Ns,
}

/// One message of a watch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WatchMessage {
    /// Time at which the message arrived.
    pub at_ns: Ns,
    /// All changes up to this revision have been sent, in this message or before it.
    pub revision: i64,
    /// Events in order of revision, and within a revision in the order of the commit. Empty in a bookmark.
    pub events: Vec<WatchEvent>,
}

/// One event of a watch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WatchEvent {
    /// A key was set.
    Put(KeyValue),
    /// A key was deleted.
    Delete {
        key: String,
        /// Revision of the deletion.
        mod_revision: i64,
    },
}

/// The reason why a watch ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WatchEnd {
    /// The client closed the watch, or the trial ended.
    Closed,
    /// The connection broke or went silent.
    Broken,
    /// The next revision to send is compacted. Holds the first revision that remains.
    Compacted(i64),
}

/// An event or state that the harness observed directly on a member, rather than through clients.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Observation {
    /// A revision was applied. Reported once, for the first member that was seen with it.
    Applied {
        /// Time at which the harness saw it, at most [`SAMPLE_NS`] after it happened.
        at_ns: Ns,
        member: u32,
        revision: i64,
        /// Changes of this revision, as committed.
        events: Vec<WatchEvent>,
    },
    /// The state of a member at a revision.
    State {
        at_ns: Ns,
        member: u32,
        revision: i64,
        /// Index of the last applied Raft entry.
        applied: u64,
        /// Hash of all live keys and leases.
        hash: u64,
    },
    /// A lease was granted. Reported once, for the first member that was seen with it.
    LeaseGranted {
        at_ns: Ns,
        /// First member that was seen with the lease.
        member: u32,
        lease: i64,
        /// Time to live in seconds.
        ttl_s: i64,
    },
    /// A lease was revoked or expired. Reported once, for the first member that was seen without it.
    LeaseGone {
        at_ns: Ns,
        /// First member that was seen without the lease.
        member: u32,
        lease: i64,
    },
    /// A member became leader, in its own view. The time is exact.
    Leads { at_ns: Ns, member: u32, term: u64 },
    /// A member stepped down, or died as leader. The time is exact.
    StepsDown { at_ns: Ns, member: u32, term: u64 },
    /// A leader counted replicas and advanced its commit index. The time is exact.
    Commits {
        at_ns: Ns,
        member: u32,
        /// The leader's term.
        term: u64,
        /// The new commit index.
        index: u64,
        /// Term of the entry at `index`.
        entry_term: u64,
    },
    /// A member's process started, restarted or exited.
    Process {
        at_ns: Ns,
        member: u32,
        /// True if the process is now running.
        up: bool,
    },
}

impl Observation {
    /// Returns the host that was observed.
    pub fn member(&self) -> u32 {
        match self {
            Observation::Applied { member, .. }
            | Observation::State { member, .. }
            | Observation::LeaseGranted { member, .. }
            | Observation::LeaseGone { member, .. }
            | Observation::Leads { member, .. }
            | Observation::StepsDown { member, .. }
            | Observation::Commits { member, .. }
            | Observation::Process { member, .. } => *member,
        }
    }

    /// Returns the time at which it happened or was observed.
    pub fn at_ns(&self) -> Ns {
        match self {
            Observation::Applied { at_ns, .. }
            | Observation::State { at_ns, .. }
            | Observation::LeaseGranted { at_ns, .. }
            | Observation::LeaseGone { at_ns, .. }
            | Observation::Leads { at_ns, .. }
            | Observation::StepsDown { at_ns, .. }
            | Observation::Commits { at_ns, .. }
            | Observation::Process { at_ns, .. } => *at_ns,
        }
    }
}

/// Interval at which the harness samples each member.
pub const SAMPLE_NS: Ns = 100_000_000;
