//! The part of etcd's API that a server uses, with the types of the embedded store. The caller sets all timeouts.

use bytes::Bytes;
use rt::task::BoxFuture;
use std::fmt::Debug;
use std::sync::Arc;
use store::{ClientError, Event, RangeRequest, RangeResponse, TxnRequest, TxnResponse};

/// Opens connections to members of etcd.
pub trait Dialer: Debug + Send + Sync {
    /// Connects to the member at `host:port`.
    fn dial<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Result<Arc<dyn Connection>, ClientError>>;
}

/// A connection to one member.
pub trait Connection: Send + Sync {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, ClientError>>;

    fn range(&self, request: RangeRequest) -> BoxFuture<'_, Result<RangeResponse, ClientError>>;

    /// Executes a transaction at most once. The response omits the results of its operations.
    fn txn(&self, request: TxnRequest) -> BoxFuture<'_, Result<TxnResponse, ClientError>>;

    /// Grants a lease and returns its ID.
    fn grant(&self, ttl_seconds: i64) -> BoxFuture<'_, Result<i64, ClientError>>;

    /// Returns the seconds that a lease has left, or -1 if it has expired.
    fn time_to_live(&self, lease: i64) -> BoxFuture<'_, Result<i64, ClientError>>;

    /// Discards the history of all keys before `revision`.
    fn compact(&self, revision: i64) -> BoxFuture<'_, Result<(), ClientError>>;

    /// Watches the keys from the first up to the second, beginning with the changes of `revision`.
    fn watch(&self, keys: (Bytes, Bytes), revision: i64) -> BoxFuture<'_, Result<OpenWatch, ClientError>>;
}

/// The two halves of a watch.
pub type OpenWatch = (Box<dyn Watch>, Progress);

/// The receiving half of a watch.
pub trait Watch: Send {
    /// Returns the next update. An error ends the watch: it is `Compacted` if the next changes are gone.
    fn next(&mut self) -> BoxFuture<'_, Result<Update, ClientError>>;
}

/// Requests [`Update::Progress`] from a watch. etcd ignores the request while the watch is catching up.
pub type Progress = Box<dyn FnMut() + Send>;

/// A message of a watch.
#[derive(Debug, PartialEq, Eq)]
pub enum Update {
    /// All changes of one or more revisions, in order.
    Events(Vec<Event>),
    /// All changes up to this revision have been sent.
    Progress(i64),
}

/// The status that a member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    pub version: String,
    /// Size of its database file.
    pub bytes: u64,
    /// Limit of that size; 0 if the version does not report it.
    pub quota_bytes: u64,
    /// True while the alarm `NOSPACE` is raised.
    pub is_full: bool,
}
