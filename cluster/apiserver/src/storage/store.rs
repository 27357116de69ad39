//! The store as the API server uses it, and its implementation by a member in this process.
//!
//! All reads use pinned trees: [`Store::tree`] for current data, [`Store::latest`] if the data may lag.

use api::Status;
use std::fmt;
use store::mvcc::Tree;
use store::server::Local;
use store::{
    ClientError, CompactRequest, Format, LeaseGrantRequest, RefusedKind, Request, Response, TxnRequest, TxnResponse,
};

pub use rt::task::BoxFuture;

/// A replicated store. Each of its trees shows one revision for as long as it is kept.
pub trait Store: Send + Sync + 'static {
    /// Executes a transaction, at most once.
    ///
    /// # Errors
    /// See [`ClientError`]: `Unavailable` had no effect, `Unknown` may have had one.
    fn txn(&self, txn: TxnRequest) -> BoxFuture<'_, Result<TxnResponse, ClientError>>;

    /// Returns a tree that contains every write that any server acknowledged before this call.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if that cannot be confirmed.
    fn tree(&self) -> BoxFuture<'_, Result<Tree, ClientError>>;

    /// Returns the local tree, which may lag. Its revision never decreases.
    fn latest(&self) -> Tree;

    /// Waits until the local tree has a later revision than `seen`.
    ///
    /// # Errors
    /// The store has stopped.
    fn newer(&self, seen: i64) -> BoxFuture<'_, Result<(), ClientError>>;

    /// Returns whether this store receives others' writes. Without them, bookmarks would promise too much.
    fn is_connected(&self) -> bool;

    /// Returns the format that all members read. It never falls.
    fn format(&self) -> Format;

    /// Grants a lease. Keys that are bound to it are removed when it expires.
    ///
    /// # Errors
    /// Those of [`Self::txn`].
    fn lease(&self, ttl_seconds: i64) -> BoxFuture<'_, Result<i64, ClientError>>;

    /// Compacts the history before `revision`.
    ///
    /// # Errors
    /// Those of [`Self::txn`].
    fn compact(&self, revision: i64) -> BoxFuture<'_, Result<(), ClientError>>;
}

impl Store for Local {
    fn txn(&self, txn: TxnRequest) -> BoxFuture<'_, Result<TxnResponse, ClientError>> {
        Box::pin(async move {
            match self.request(Request::Txn(txn)).await? {
                Response::Txn(response) => Ok(response),
                other => Err(foreign(&other)),
            }
        })
    }

    fn tree(&self) -> BoxFuture<'_, Result<Tree, ClientError>> {
        Box::pin(Local::tree(self))
    }

    fn latest(&self) -> Tree {
        Local::latest(self)
    }

    fn newer(&self, seen: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move { self.follow_from(seen).changed().await.map(drop) })
    }

    fn is_connected(&self) -> bool {
        self.has_leader()
    }

    fn format(&self) -> Format {
        Local::format(self)
    }

    fn lease(&self, ttl_seconds: i64) -> BoxFuture<'_, Result<i64, ClientError>> {
        Box::pin(async move {
            match self.request(Request::LeaseGrant(LeaseGrantRequest { id: 0, ttl_s: ttl_seconds })).await? {
                Response::LeaseGrant(response) => Ok(response.id),
                other => Err(foreign(&other)),
            }
        })
    }

    fn compact(&self, revision: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            match self.request(Request::Compact(CompactRequest { revision })).await {
                // Another server was faster.
                Err(ClientError::Refused(RefusedKind::Compacted(_))) => Ok(()),
                other => other.map(drop),
            }
        })
    }
}

fn foreign(response: &impl fmt::Debug) -> ClientError {
    ClientError::Unknown(format!("the store returned the response to another request: {response:?}"))
}

/// Converts a store's error to the status for an API client.
pub fn status(error: ClientError) -> Status {
    match error {
        ClientError::Unavailable(why) => Status::unavailable(format!("the store is unavailable: {why}")),
        ClientError::Unknown(why) => Status::timeout(format!("the outcome of the request is unknown: {why}")),
        ClientError::Refused(kind) => match kind {
            RefusedKind::Compacted(_) => Status::expired("The provided resource version is no longer available."),
            RefusedKind::FutureRevision => Status::timeout("Timeout: Too large resource version"),
            RefusedKind::NoSpace => Status::internal("the store is out of space"),
            RefusedKind::LeaseNotFound | RefusedKind::LeaseExists | RefusedKind::InvalidArgument(_) => {
                Status::internal(kind)
            }
        },
    }
}
