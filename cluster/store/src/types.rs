//! Requests and responses of the store: etcd v3's KV, Watch and Lease API as plain data.
//!
//! Revisions begin at 1 (an empty store) and increase by one with each transaction that changes something. Key ranges
//! are `[key, range_end)`: an empty `range_end` means `key` alone, the single byte 0 means every key from `key` on.
//!
//! Differences from etcd: there are no nested transactions, no sort orders other than by key, no `ignore_value`, no
//! `ignore_lease`, and no filters by revision.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum number of operations per branch of a transaction, and of comparisons: etcd's default `--max-txn-ops`.
pub const MAX_TXN_OPS: usize = 128;
/// Size limit of an encoded request, in bytes: etcd's default `--max-request-bytes`. A Kubernetes object may have 1
/// MiB.
pub const MAX_REQUEST_BYTES: usize = 1536 * 1024;
/// Maximum time to live of a lease in seconds, as in etcd: twice as much in nanoseconds still fits into 64 bits.
pub const MAX_LEASE_TTL_S: i64 = 4_500_000_000;
/// Minimum time to live of a lease in seconds; shorter ones are raised to it. One and a half times the shortest
/// election timeout, rounded up, as in etcd: a lease must be able to outlive a change of leaders.
pub const MIN_LEASE_TTL_S: i64 = 2;

/// The member that responded, and the revision and term at that time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Raft id of the member that responded, from 1.
    pub member: u64,
    /// The store's revision when the request was served. For a write that changed something, the revision that it
    /// created.
    pub revision: i64,
    pub term: u64,
}

/// State of a key at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    pub key: Bytes,
    /// The value. Empty in the event of a delete and with `keys_only`.
    pub value: Bytes,
    /// Revision at which the key was created. A put after a delete recreates it.
    pub create_revision: i64,
    /// Revision of the last change.
    pub mod_revision: i64,
    /// Number of puts since the key was created, including the first.
    pub version: i64,
    /// The lease that the key is attached to; 0 for none.
    pub lease: i64,
}

/// A request to read keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    /// First key of the range. Must not be empty.
    pub key: Bytes,
    /// End of the range (exclusive); see the module documentation.
    pub range_end: Bytes,
    /// Maximum number of keys to return; 0 for no limit.
    pub limit: i64,
    /// Revision to read at; 0 for the latest.
    pub revision: i64,
    /// Read the member's local state, which may be stale, instead of performing a linearizable read.
    pub serializable: bool,
    /// Return keys without values.
    pub keys_only: bool,
    /// Return only the number of keys.
    pub count_only: bool,
}

/// Response to a [`RangeRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeResponse {
    pub header: Header,
    /// The keys, in order.
    pub kvs: Vec<KeyValue>,
    /// True if `limit` truncated the result.
    pub more: bool,
    /// Number of keys in the range, including those cut off by `limit`.
    pub count: i64,
}

/// A request to set a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutRequest {
    /// The key. Must not be empty.
    pub key: Bytes,
    pub value: Bytes,
    /// The lease to attach the key to, which must exist; 0 detaches the key from its lease.
    pub lease: i64,
    /// Return the previous state.
    pub prev_kv: bool,
}

/// Response to a [`PutRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutResponse {
    /// The revision is the one that the put created.
    pub header: Header,
    /// The previous state, if it was requested and existed.
    pub prev_kv: Option<KeyValue>,
}

/// A request to delete keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRangeRequest {
    /// First key of the range. Must not be empty.
    pub key: Bytes,
    /// End of the range (exclusive); see the module documentation.
    pub range_end: Bytes,
    /// Return the deleted keys and values.
    pub prev_kv: bool,
}

/// Response to a [`DeleteRangeRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRangeResponse {
    /// The revision is unchanged if nothing was deleted.
    pub header: Header,
    /// Number of deleted keys.
    pub deleted: i64,
    /// The deleted keys and values, if requested, in order of keys.
    pub prev_kvs: Vec<KeyValue>,
}

/// A condition of a transaction, for one key or every key of a range. If there is no such key, numbers are compared as
/// 0, and a comparison of values fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// First key of the range. Must not be empty.
    pub key: Bytes,
    /// End of the range (exclusive); see the module documentation.
    pub range_end: Bytes,
    /// The field to compare, and the given value.
    pub target: CompareTarget,
    /// The required relation between the stored and the given value.
    pub result: CompareResult,
}

/// The field of a key to compare, with the given value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareTarget {
    /// Number of puts since the key was created.
    Version(i64),
    /// Revision at which the key was created.
    CreateRevision(i64),
    /// Revision of the last change.
    ModRevision(i64),
    Lease(i64),
    /// The value, compared bytewise.
    Value(Bytes),
}

/// Comparison operator, as in `stored <operator> given`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareResult {
    Equal,
    NotEqual,
    /// The stored value is greater.
    Greater,
    /// The stored value is less.
    Less,
}

/// A transaction: runs `success` if all comparisons hold, otherwise `failure`. The branch is applied atomically, in one
/// revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnRequest {
    /// Conditions, all of which must hold for `success` to run.
    pub compare: Vec<Compare>,
    pub success: Vec<RequestOp>,
    pub failure: Vec<RequestOp>,
}

/// An operation in a transaction. It sees the effects of the operations before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestOp {
    Range(RangeRequest),
    /// A key that is put cannot be put or deleted by another operation of the same branch.
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
}

/// Response to a [`TxnRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnResponse {
    pub header: Header,
    /// All comparisons held, and the `success` branch ran.
    pub succeeded: bool,
    /// One response per operation of the branch that ran, each with the transaction's header.
    pub responses: Vec<ResponseOp>,
}

/// Response to a [`RequestOp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResponseOp {
    Range(RangeResponse),
    Put(PutResponse),
    DeleteRange(DeleteRangeResponse),
}

/// A request to discard all versions that were overwritten before a revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactRequest {
    /// The oldest revision that stays readable: greater than the last compacted one, and at most the current one.
    pub revision: i64,
}

/// Response to a [`CompactRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactResponse {
    /// Compaction does not change the revision.
    pub header: Header,
}

/// A request to grant a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrantRequest {
    /// Id of the lease; 0 lets the member choose one.
    pub id: i64,
    /// Time to live in seconds. Raised to [`MIN_LEASE_TTL_S`] if it is shorter.
    pub ttl_s: i64,
}

/// Response to a [`LeaseGrantRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrantResponse {
    /// A grant does not change the revision.
    pub header: Header,
    pub id: i64,
    /// The time to live that was granted, in seconds.
    pub ttl_s: i64,
}

/// A request to revoke a lease and delete all keys attached to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRevokeRequest {
    pub id: i64,
}

/// Response to a [`LeaseRevokeRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRevokeResponse {
    /// The revision has increased by one if keys were attached to the lease.
    pub header: Header,
}

/// A request to renew a lease for its whole time to live.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseKeepAliveRequest {
    pub id: i64,
}

/// Response to a [`LeaseKeepAliveRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseKeepAliveResponse {
    pub header: Header,
    pub id: i64,
    /// Minimum number of seconds that the lease lives, counted from the time of the request.
    pub ttl_s: i64,
}

/// A request for the remaining time of a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTimeToLiveRequest {
    pub id: i64,
    /// Also return the keys attached to the lease.
    pub keys: bool,
}

/// Response to a [`LeaseTimeToLiveRequest`]. (etcd returns −1 if the lease does not exist; this store refuses the
/// request with [`RefusedKind::LeaseNotFound`].)
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTimeToLiveResponse {
    pub header: Header,
    pub id: i64,
    /// Seconds left, rounded down.
    pub ttl_s: i64,
    /// Time to live in seconds, which a keep-alive renews.
    pub granted_ttl_s: i64,
    /// The keys attached to the lease, in order, if requested.
    pub keys: Vec<Bytes>,
}

/// A request for a member's status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusRequest {}

/// Status of a member, as far as it knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusResponse {
    pub header: Header,
    /// Raft id of the leader, which may be the member itself; 0 for none.
    pub leader: u64,
    /// The last Raft index applied.
    pub applied: u64,
    /// The oldest readable revision.
    pub compacted_revision: i64,
    /// Size of keys and values in bytes, including history.
    pub bytes: u64,
}

/// A request to open a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRequest {
    /// First key of the range. Must not be empty.
    pub key: Bytes,
    /// End of the range (exclusive); see the module documentation.
    pub range_end: Bytes,
    /// First revision to send; 0 starts after the serving member's current revision.
    pub start_revision: i64,
    /// Send bookmarks when there is nothing else to send.
    pub progress_notify: bool,
    /// Include each key's previous state, if it is not compacted.
    pub prev_kv: bool,
}

/// A message to a watch. Events come in order of revision and once each; all events of a revision are in one message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchResponse {
    Events {
        header: Header,
        /// All changes up to this revision have been sent, in this message or before.
        revision: i64,
        /// The events, in order of revision, and within a revision in the transaction's order. Never empty.
        events: Vec<Event>,
    },
    /// A bookmark.
    Progress {
        /// All changes up to this revision have been sent.
        revision: i64,
    },
    /// The watch has ended; this is its last message.
    Canceled {
        /// The oldest readable revision, if history that the watch still needed is compacted. Otherwise 0.
        compact_revision: i64,
        /// The reason, for human readers.
        reason: String,
    },
}

/// Kind of a change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    Put,
    Delete,
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub kind: EventKind,
    /// The state after the change. For a delete, only `key` and `mod_revision` are set.
    pub kv: KeyValue,
    /// The previous state, if the watch requested it, it existed, and it is not compacted.
    pub prev_kv: Option<KeyValue>,
}

/// Any request that has exactly one response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Range(RangeRequest),
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactRequest),
    LeaseGrant(LeaseGrantRequest),
    LeaseRevoke(LeaseRevokeRequest),
    LeaseKeepAlive(LeaseKeepAliveRequest),
    LeaseTimeToLive(LeaseTimeToLiveRequest),
    Status(StatusRequest),
}

/// Any response to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Range(RangeResponse),
    Put(PutResponse),
    DeleteRange(DeleteRangeResponse),
    Txn(TxnResponse),
    Compact(CompactResponse),
    LeaseGrant(LeaseGrantResponse),
    LeaseRevoke(LeaseRevokeResponse),
    LeaseKeepAlive(LeaseKeepAliveResponse),
    LeaseTimeToLive(LeaseTimeToLiveResponse),
    Status(StatusResponse),
}

impl Response {
    /// Sets the responding member and its term in the header, and keeps the revision that the state machine has set.
    pub fn stamp(&mut self, member: u64, term: u64) {
        let stamp = |header: &mut Header| {
            header.member = member;
            header.term = term;
        };
        match self {
            Response::Range(r) => stamp(&mut r.header),
            Response::Put(r) => stamp(&mut r.header),
            Response::DeleteRange(r) => stamp(&mut r.header),
            Response::Txn(r) => {
                stamp(&mut r.header);
                for op in &mut r.responses {
                    match op {
                        ResponseOp::Range(r) => stamp(&mut r.header),
                        ResponseOp::Put(r) => stamp(&mut r.header),
                        ResponseOp::DeleteRange(r) => stamp(&mut r.header),
                    }
                }
            }
            Response::Compact(r) => stamp(&mut r.header),
            Response::LeaseGrant(r) => stamp(&mut r.header),
            Response::LeaseRevoke(r) => stamp(&mut r.header),
            Response::LeaseKeepAlive(r) => stamp(&mut r.header),
            Response::LeaseTimeToLive(r) => stamp(&mut r.header),
            Response::Status(r) => stamp(&mut r.header),
        }
    }
}

/// Reason why a request was refused. A refused request certainly had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RefusedKind {
    /// The revision is compacted. The value is the oldest readable revision. Start over from the latest state.
    #[error("the revision is compacted; the oldest readable one is {0}")]
    Compacted(i64),
    /// The store has not reached this revision yet. A client that learned it from another member can wait and retry.
    #[error("the revision is in the future")]
    FutureRevision,
    /// The lease does not exist: it was never granted, has expired, or was revoked.
    #[error("no such lease")]
    LeaseNotFound,
    /// A lease with this id already exists.
    #[error("the lease exists")]
    LeaseExists,
    /// The request is invalid, and always will be.
    #[error("invalid argument: {0}")]
    InvalidArgument(String),
    /// The quota or the disk is full. Reads, deletes and compaction still work.
    #[error("the store is out of space")]
    NoSpace,
}

/// Reason why a request failed. The variant states what is known about its effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ClientError {
    /// The request was refused and certainly had no effect. Repeating it unchanged is useless.
    #[error("refused: {0}")]
    Refused(RefusedKind),
    /// No member could accept the request, so it certainly had no effect. Repeating it may help.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// No response was received: the request may have taken effect, may do so later, or never. Read before retrying.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

impl From<RefusedKind> for ClientError {
    fn from(kind: RefusedKind) -> Self {
        ClientError::Refused(kind)
    }
}
