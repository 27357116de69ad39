//! A model of etcd. Its members are those of the embedded store, which has etcd's data model, so every fault of a store
//! trial affects it too. This crate adds etcd's watch progress notifications.
//!
//! It has no wire format, TLS, users or alarms, and accepts requests that are up to 64 KiB larger than etcd's limit.
//!
//! **Invariant:** the model and a real etcd pass the same tests (`requests_have_etcds_results`,
//! `a_watch_reports_progress_only_after_its_events`); `real.sh` runs them on the real one.

use bytes::Bytes;
use etcd::{Connection, Dialer, MemberStatus, OpenWatch, Progress, Update, Watch};
use rt::task::BoxFuture;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;
use store::mvcc::TO_THE_END;
use store::{
    Client, ClientConfig, ClientError, CompactRequest, LeaseGrantRequest, LeaseTimeToLiveRequest, RangeRequest,
    RangeResponse, RefusedKind, TxnRequest, TxnResponse, WatchRequest, WatchResponse, Watcher,
};
use tokio::sync::Notify;

/// Longer than any timeout of the caller, which must detect an unresponsive member itself.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The dialer of the model. Endpoints are the client addresses of members.
#[derive(Debug, Default)]
pub struct Model {
    /// If true, every second connection reports an old revision until its first write or watch, as a member of an old
    /// release can after a pause (etcd#20418).
    stale_reads: bool,
    connections: AtomicU32,
}

impl Model {
    /// Returns a model whose connections can begin with stale reads.
    pub fn with_stale_reads() -> Self {
        Self { stale_reads: true, ..Self::default() }
    }
}

impl Dialer for Model {
    fn dial<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Result<Arc<dyn Connection>, ClientError>> {
        let config = ClientConfig {
            request_timeout: REQUEST_TIMEOUT,
            attempt_timeout: REQUEST_TIMEOUT,
            watch_idle: REQUEST_TIMEOUT,
            // A backoff longer than the request timeout disables the client's retries.
            backoff: 2 * REQUEST_TIMEOUT,
            backoff_max: 2 * REQUEST_TIMEOUT,
            ..ClientConfig::default()
        };
        let is_stale = self.stale_reads && self.connections.fetch_add(1, Relaxed) % 2 == 1;
        let member = Member {
            client: Client::new(vec![endpoint.to_owned()], config),
            endpoint: endpoint.to_owned(),
            is_stale: is_stale.into(),
        };
        Box::pin(async { Ok(Arc::new(member) as Arc<dyn Connection>) })
    }
}

struct Member {
    client: Client,
    endpoint: String,
    is_stale: AtomicBool,
}

impl Connection for Member {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, ClientError>> {
        Box::pin(async move {
            let status = self.client.status(&self.endpoint).await?;
            if status.leader == 0 {
                return Err(ClientError::Unavailable("etcdserver: no leader".to_owned()));
            }
            Ok(MemberStatus { version: "3.6.16".to_owned(), bytes: status.bytes, ..MemberStatus::default() })
        })
    }

    fn range(&self, request: RangeRequest) -> BoxFuture<'_, Result<RangeResponse, ClientError>> {
        Box::pin(async move {
            let mut response = self.client.range(request).await?;
            if self.is_stale.load(Relaxed) {
                response.header.revision -= response.header.revision / 2;
            }
            Ok(response)
        })
    }

    fn txn(&self, request: TxnRequest) -> BoxFuture<'_, Result<TxnResponse, ClientError>> {
        Box::pin(async move {
            let is_write = !request.success.is_empty();
            let response = self.client.txn(request).await?;
            self.is_stale.fetch_and(!is_write, Relaxed);
            Ok(TxnResponse { responses: Vec::new(), ..response })
        })
    }

    fn grant(&self, ttl_s: i64) -> BoxFuture<'_, Result<i64, ClientError>> {
        Box::pin(async move { Ok(self.client.lease_grant(LeaseGrantRequest { id: 0, ttl_s }).await?.id) })
    }

    fn time_to_live(&self, id: i64) -> BoxFuture<'_, Result<i64, ClientError>> {
        Box::pin(async move {
            match self.client.lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await {
                Err(ClientError::Refused(RefusedKind::LeaseNotFound)) => Ok(-1),
                response => Ok(response?.ttl_s),
            }
        })
    }

    fn compact(&self, revision: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move { self.client.compact(CompactRequest { revision }).await.map(drop) })
    }

    fn watch(
        &self,
        (first, end): (Bytes, Bytes),
        start_revision: i64,
    ) -> BoxFuture<'_, Result<OpenWatch, ClientError>> {
        self.is_stale.store(false, Relaxed);
        let (key, range_end) = (Bytes::from_static(b"\0"), TO_THE_END.into());
        let all = self.client.watch(WatchRequest { key, range_end, start_revision, ..WatchRequest::default() });
        let asked = Arc::new(Notify::new());
        let watch = Filtered { all, keys: first..end, reached: None, asked: Arc::clone(&asked) };
        Box::pin(async { Ok((Box::new(watch) as Box<dyn Watch>, Box::new(move || asked.notify_one()) as Progress)) })
    }
}

/// A watch of all keys that forwards only the matching events, and can therefore report progress.
struct Filtered {
    all: Watcher,
    keys: Range<Bytes>,
    reached: Option<i64>,
    asked: Arc<Notify>,
}

impl Watch for Filtered {
    fn next(&mut self) -> BoxFuture<'_, Result<Update, ClientError>> {
        Box::pin(async move {
            loop {
                let response = tokio::select! {
                    biased;
                    response = self.all.next() => response?,
                    () = self.asked.notified() => match self.reached {
                        Some(revision) => return Ok(Update::Progress(revision)),
                        None => continue,
                    },
                };
                match response {
                    WatchResponse::Events { revision, mut events, .. } => {
                        self.reached = Some(revision);
                        events.retain(|event| self.keys.contains(&event.kv.key));
                        if !events.is_empty() {
                            return Ok(Update::Events(events));
                        }
                    }
                    WatchResponse::Progress { revision } => self.reached = Some(revision),
                    WatchResponse::Canceled { compact_revision: 0, reason } => {
                        return Err(ClientError::Unavailable(reason));
                    }
                    WatchResponse::Canceled { compact_revision, .. } => {
                        return Err(RefusedKind::Compacted(compact_revision).into());
                    }
                }
            }
        })
    }
}
