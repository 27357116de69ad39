//! A cluster's part of etcd, through one connection. Keys here lack the prefix, and revisions include the offset.

use crate::connection::{Connection, MemberStatus, OpenWatch, Update, Watch};
use crate::error::unavailable;
use crate::records::{self, ABSENT, ALL, MARKER, Marker};
use crate::{Config, Error, version};
use bytes::Bytes;
use rt::time::timeout;
use std::sync::Arc;
use std::time::Duration;
use store::mvcc::FIRST_REVISION;
use store::{
    ClientError, CompareTarget, Format, KeyValue, MAX_TXN_OPS, RangeRequest, RangeResponse, RefusedKind, RequestOp,
    TxnRequest, TxnResponse,
};

/// Time after which an unresponsive member is abandoned. It exceeds an etcd election, and leaves time to renew a Lease
/// through another member.
pub(crate) const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

/// Time limit of a write, as in the embedded store's client.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Size and time limit of a page of a listing. The size is kubectl's.
const PAGE_KEYS: i64 = 500;
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Keyspace {
    pub(crate) endpoint: String,
    connection: Arc<dyn Connection>,
    prefix: String,
    offset: i64,
    /// etcd's revision of the marker, or 0 if there is none. Transactions fail once it has changed.
    marked_at: i64,
}

impl Keyspace {
    /// Connects to a member, and checks its version and limits.
    pub(crate) async fn open(config: &Config, endpoint: &str) -> Result<Self, Error> {
        let connection = within(MEMBER_TIMEOUT, config.dialer.dial(endpoint)).await?;
        let keyspace =
            Self { endpoint: endpoint.to_owned(), connection, prefix: config.prefix.clone(), offset: 0, marked_at: 0 };
        let MemberStatus { version, .. } = keyspace.status().await?;
        if !version::is_safe(&version) {
            return Err(Error::Version(format!("{version} at {endpoint}")));
        }
        let longest = records::txn(vec![records::changed_at((MARKER, Bytes::new()), 0); MAX_TXN_OPS], Vec::new());
        match within(MEMBER_TIMEOUT, keyspace.txn(longest)).await {
            Err(ClientError::Refused(RefusedKind::InvalidArgument(why))) if why.contains("operations") => {
                Err(Error::TooFewOperations)
            }
            Err(error) => Err(error.into()),
            Ok(_) => Ok(keyspace),
        }
    }

    /// Reads the marker, which applies to all later requests. Returns `None` if the prefix is empty.
    pub(crate) async fn read_marker(&mut self) -> Result<Option<Marker>, Error> {
        (self.offset, self.marked_at) = (0, 0);
        let found = self.get(MARKER, 0).await?;
        let Some(kv) = found.kvs.first() else {
            let any = RangeRequest { limit: 1, keys_only: true, ..all(found.header.revision) };
            return self.range(any, PAGE_TIMEOUT).await?.kvs.first().map_or(Ok(None), |kv| Err(self.foreign(&kv.key)));
        };
        let marker: Marker = records::parse(kv).map_err(|_| self.foreign(&MARKER))?;
        marker.check_format(Format::LATEST)?;
        (self.offset, self.marked_at) = (marker.offset, kv.mod_revision);
        Ok(Some(marker))
    }

    /// Checks that no cluster has a prefix around this one.
    pub(crate) async fn check_not_nested(&self) -> Result<(), Error> {
        for outer in self.prefix.match_indices('/').skip(1).map(|(end, _)| &self.prefix[..end]) {
            let request = RangeRequest { key: [outer.as_bytes(), &MARKER].concat().into(), ..RangeRequest::default() };
            match within(MEMBER_TIMEOUT, self.connection.range(request)).await {
                Ok(found) if !found.kvs.is_empty() => return Err(Error::Nested(outer.to_owned())),
                // etcd's user may have no permission there.
                Ok(_) | Err(ClientError::Unavailable(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    pub(crate) fn foreign(&self, key: &[u8]) -> Error {
        Error::ForeignKey(format!("{}{}", self.prefix, String::from_utf8_lossy(key)))
    }

    pub(crate) async fn status(&self) -> Result<MemberStatus, ClientError> {
        within(MEMBER_TIMEOUT, self.connection.status()).await
    }

    /// Waits until the member has applied every write acknowledged before this call, without relying on a read.
    pub(crate) async fn catch_up(&self) -> Result<(), ClientError> {
        // A deletion goes through etcd's log. Deleting an absent key changes nothing, and works while etcd is full.
        self.txn(records::txn(Vec::new(), vec![records::delete((ABSENT, Bytes::new()))])).await.map(drop)
    }

    /// Returns the current revision, by a linearizable read.
    pub(crate) async fn revision(&self) -> Result<i64, ClientError> {
        let request = RangeRequest { key: MARKER, count_only: true, ..RangeRequest::default() };
        Ok(self.range(request, MEMBER_TIMEOUT).await?.header.revision)
    }

    /// Reads one key at `revision`, or now if that is 0.
    pub(crate) async fn get(&self, key: Bytes, revision: i64) -> Result<RangeResponse, ClientError> {
        self.range(RangeRequest { key, revision, ..RangeRequest::default() }, MEMBER_TIMEOUT).await
    }

    /// Returns the number of keys at `revision`.
    pub(crate) async fn count(&self, revision: i64) -> Result<u64, ClientError> {
        Ok(self.range(RangeRequest { count_only: true, ..all(revision) }, MEMBER_TIMEOUT).await?.count.unsigned_abs())
    }

    /// Returns all keys at `revision`.
    pub(crate) async fn list(&self, revision: i64) -> Result<Vec<KeyValue>, ClientError> {
        let (mut keys, limit) = (Vec::<KeyValue>::new(), rt::knob("keys in a page from etcd", PAGE_KEYS, 40));
        loop {
            let key = keys.last().map_or(ALL.0, |last| [&last.key[..], b"\0"].concat().into());
            let page = self.range(RangeRequest { key, limit, ..all(revision) }, PAGE_TIMEOUT);
            // A large page may take long, but a dead member must be detected quickly.
            let page = tokio::select! {
                biased;
                page = page => page?,
                error = self.until_unresponsive() => return Err(error),
            };
            keys.extend(page.kvs);
            if !page.more {
                return Ok(keys);
            }
        }
    }

    async fn until_unresponsive(&self) -> ClientError {
        loop {
            rt::time::sleep(MEMBER_TIMEOUT).await;
            if let Err(error) = self.status().await {
                return error;
            }
        }
    }

    async fn range(&self, mut request: RangeRequest, limit: Duration) -> Result<RangeResponse, ClientError> {
        self.add_prefix([&mut request.key, &mut request.range_end]);
        request.revision = self.etcd_revision(request.revision);
        let mut response = within(limit, self.connection.range(request)).await?;
        response.header.revision += self.offset;
        response.kvs.iter_mut().for_each(|kv| self.localize(kv));
        Ok(response)
    }

    pub(crate) async fn txn(&self, mut txn: TxnRequest) -> Result<TxnResponse, ClientError> {
        if !txn.success.iter().chain(&txn.failure).all(stays_inside) {
            return Err(RefusedKind::InvalidArgument("a key must begin with a slash".to_owned()).into());
        }
        // Without room for the marker, the transaction's own comparisons distinguish this cluster from any other.
        if txn.compare.len() < MAX_TXN_OPS {
            txn.compare.push(records::changed_at((MARKER, Bytes::new()), self.marked_at + self.offset));
        }
        for compare in &mut txn.compare {
            self.add_prefix([&mut compare.key, &mut compare.range_end]);
            if let CompareTarget::CreateRevision(revision) | CompareTarget::ModRevision(revision) = &mut compare.target
            {
                *revision = self.etcd_revision(*revision);
            }
        }
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match operation {
                RequestOp::Range(range) => self.add_prefix([&mut range.key, &mut range.range_end]),
                RequestOp::Put(put) => self.add_prefix([&mut put.key]),
                RequestOp::DeleteRange(delete) => self.add_prefix([&mut delete.key, &mut delete.range_end]),
            }
        }
        let mut response = within(WRITE_TIMEOUT, self.connection.txn(txn)).await?;
        response.header.revision += self.offset;
        Ok(response)
    }

    pub(crate) async fn grant(&self, ttl_seconds: i64) -> Result<i64, ClientError> {
        within(WRITE_TIMEOUT, self.connection.grant(ttl_seconds)).await
    }

    pub(crate) async fn time_to_live(&self, lease: i64) -> Result<i64, ClientError> {
        within(MEMBER_TIMEOUT, self.connection.time_to_live(lease)).await
    }

    /// Returns the connection, for requests about all of etcd.
    pub(crate) fn unprefixed(&self) -> &dyn Connection {
        &*self.connection
    }

    pub(crate) async fn watch(&self, revision: i64) -> Result<OpenWatch, ClientError> {
        let (mut first, mut end) = ALL;
        self.add_prefix([&mut first, &mut end]);
        within(MEMBER_TIMEOUT, self.connection.watch((first, end), self.etcd_revision(revision))).await
    }

    /// Returns the next update of a watch of this keyspace.
    pub(crate) async fn next(&self, watch: &mut dyn Watch) -> Result<Update, ClientError> {
        let mut update = watch.next().await?;
        match &mut update {
            Update::Events(events) => events.iter_mut().for_each(|event| self.localize(&mut event.kv)),
            Update::Progress(revision) => *revision += self.offset,
        }
        Ok(update)
    }

    /// Removes the offset. 0 stands for an absent key, so a revision from before a restore becomes one that no key has.
    pub(crate) fn etcd_revision(&self, revision: i64) -> i64 {
        if revision == 0 { 0 } else { revision.saturating_sub(self.offset).max(FIRST_REVISION) }
    }

    fn add_prefix<const N: usize>(&self, keys: [&mut Bytes; N]) {
        for key in keys.into_iter().filter(|key| !key.is_empty()) {
            *key = [self.prefix.as_bytes(), &key[..]].concat().into();
        }
    }

    fn localize(&self, kv: &mut KeyValue) {
        kv.key = kv.key.slice(self.prefix.len().min(kv.key.len())..);
        kv.mod_revision += self.offset;
        if kv.create_revision != 0 {
            kv.create_revision += self.offset;
        }
    }
}

/// Adds the member and the remedy to the error of a request.
pub(crate) fn failure_at(endpoint: &str, error: &Error) -> ClientError {
    unavailable(format!("cannot use etcd at {endpoint}: {error}; check etcd's health and the --etcd flags"))
}

/// Returns whether an operation changes only keys of [`ALL`]. Other keys would belong to another user's longer prefix.
fn stays_inside(operation: &RequestOp) -> bool {
    match operation {
        RequestOp::Range(_) => true,
        RequestOp::Put(put) => put.key.starts_with(b"/"),
        RequestOp::DeleteRange(delete) => delete.key.starts_with(b"/") && delete.range_end <= ALL.1,
    }
}

fn all(revision: i64) -> RangeRequest {
    RangeRequest { key: ALL.0, range_end: ALL.1, revision, ..RangeRequest::default() }
}

pub(crate) async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let late = |_| Err(ClientError::Unknown(format!("etcd did not answer within {} s", limit.as_secs())));
    timeout(limit, request).await.unwrap_or_else(late)
}
