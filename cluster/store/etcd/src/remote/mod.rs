//! A real etcd, over gRPC.

mod messages;

use crate::connection::{Connection, Dialer, MemberStatus, OpenWatch, Progress, Update, Watch};
use crate::error::{FULL, unavailable};
use bytes::Bytes;
use grpc::{CallError, Channel, ChannelOptions, Responses, code};
use messages::{LeaseResponse, StatusResponse, WatchCreateRequest, WatchRequest, WatchResponse};
use prost::Message;
use rt::net::TcpStream;
use rt::task::BoxFuture;
use rt::tls::ClientTls;
use std::sync::Arc;
use store::{ClientError, MAX_REQUEST_BYTES, RangeRequest, RangeResponse, RefusedKind, TxnRequest, TxnResponse};

/// Size limit of a response, the same as in etcd's own client: a watch that catches up gets 1,000 revisions at once.
const MAX_RESPONSE_BYTES: usize = i32::MAX as usize;

/// Makes a member without a leader reject requests and cancel watches, instead of hanging.
const REQUIRE_LEADER: (&str, &str) = ("hasleader", "true");

const STATUS: &str = "etcdserverpb.Maintenance/Status";
const COMPACT: &str = "etcdserverpb.KV/Compact";

/// gRPC's status code.
const PERMISSION_DENIED: u32 = 7;

/// The dialer of a real etcd, with its TLS settings.
#[derive(Debug, Default)]
pub struct Remote(pub ClientTls);

impl Dialer for Remote {
    fn dial<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Result<Arc<dyn Connection>, ClientError>> {
        Box::pin(async move {
            let stream = TcpStream::connect_secured(endpoint, &self.0.for_http2()).await.map_err(unavailable)?;
            stream.set_nodelay(true).map_err(unavailable)?;
            let options = ChannelOptions {
                authority: endpoint.to_owned(),
                metadata: &[REQUIRE_LEADER],
                max_bytes: MAX_RESPONSE_BYTES,
            };
            let channel = Channel::open(Box::new(stream), options).await.map_err(unavailable)?;
            Ok(Arc::new(channel) as Arc<dyn Connection>)
        })
    }
}

impl Connection for Channel {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, ClientError>> {
        Box::pin(async move {
            let status: StatusResponse = call(self, STATUS, ()).await?;
            Ok(MemberStatus {
                version: status.version,
                bytes: status.db_size.try_into().unwrap_or(0),
                quota_bytes: status.db_size_quota.try_into().unwrap_or(0),
                is_full: status.errors.iter().any(|error| error.contains("NOSPACE")),
            })
        })
    }

    fn range(&self, request: RangeRequest) -> BoxFuture<'_, Result<RangeResponse, ClientError>> {
        Box::pin(async move {
            let messages::RangeResponse { header, kvs, more, count } =
                call(self, "etcdserverpb.KV/Range", messages::RangeRequest::from(request)).await?;
            Ok(RangeResponse { header: header.into(), kvs: convert(kvs), more, count })
        })
    }

    fn txn(&self, request: TxnRequest) -> BoxFuture<'_, Result<TxnResponse, ClientError>> {
        let TxnRequest { compare, success, failure } = request;
        let request =
            messages::TxnRequest { compare: convert(compare), success: convert(success), failure: convert(failure) };
        Box::pin(async move {
            let messages::TxnResponse { header, succeeded } = call(self, "etcdserverpb.KV/Txn", request).await?;
            Ok(TxnResponse { header: header.into(), succeeded, responses: Vec::new() })
        })
    }

    fn grant(&self, ttl_seconds: i64) -> BoxFuture<'_, Result<i64, ClientError>> {
        Box::pin(async move { Ok(call::<LeaseResponse>(self, "etcdserverpb.Lease/LeaseGrant", ttl_seconds).await?.id) })
    }

    fn time_to_live(&self, lease: i64) -> BoxFuture<'_, Result<i64, ClientError>> {
        Box::pin(async move { Ok(call::<LeaseResponse>(self, "etcdserverpb.Lease/LeaseTimeToLive", lease).await?.ttl) })
    }

    fn compact(&self, revision: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(call(self, COMPACT, revision))
    }

    fn watch(
        &self,
        (key, range_end): (Bytes, Bytes),
        start_revision: i64,
    ) -> BoxFuture<'_, Result<OpenWatch, ClientError>> {
        Box::pin(async move {
            let (mut requests, responses) = self.stream("etcdserverpb.Watch/Watch").await.map_err(classify)?;
            let create = Some(WatchCreateRequest { key, range_end, start_revision });
            requests.send(&WatchRequest { create, progress: None }).map_err(classify)?;
            // The receiving half reports a broken stream.
            let progress = move || drop(requests.send(&WatchRequest { create: None, progress: Some(()) }));
            Ok((Box::new(responses) as Box<dyn Watch>, Box::new(progress) as Progress))
        })
    }
}

impl Watch for Responses {
    fn next(&mut self) -> BoxFuture<'_, Result<Update, ClientError>> {
        Box::pin(async move {
            loop {
                let response = Responses::next::<WatchResponse>(self).await.map_err(classify)?;
                let response = response.ok_or_else(|| unavailable("the watch has ended"))?;
                if response.compact_revision > 0 {
                    return Err(RefusedKind::Compacted(response.compact_revision).into());
                } else if response.canceled {
                    return Err(unavailable(format!("the watch was cancelled: {}", response.cancel_reason)));
                } else if !response.events.is_empty() {
                    // The header's revision may be ahead of the events that have been sent.
                    return Ok(Update::Events(convert(response.events)));
                } else if !response.created {
                    return Ok(Update::Progress(response.header.revision));
                }
            }
        })
    }
}

async fn call<R: Message + Default>(channel: &Channel, method: &str, request: impl Message) -> Result<R, ClientError> {
    if channel.is_closed() {
        return Err(unavailable("lost the connection"));
    }
    channel.call(method, &request).await.map_err(|error| match error {
        CallError::Status { code: PERMISSION_DENIED, .. } => {
            unavailable(format!("permission denied: {}", required_permission(method)))
        }
        error => classify(error),
    })
}

/// Returns the permission that etcd's user needs for a method, as a remedy.
fn required_permission(method: &str) -> &'static str {
    match method {
        STATUS => {
            "etcd 3.6.9 to 3.6.11 give their status only to the role root; upgrade etcd, or grant its user that role"
        }
        COMPACT => {
            "only the role root may compact etcd; grant its user that role, or start etcd with \
             --auto-compaction-retention and the servers with --etcd-compaction-interval 0"
        }
        _ => "grant etcd's user the permission readwrite on the keys below --etcd-prefix",
    }
}

fn convert<A, B: From<A>>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(B::from).collect()
}

/// Distinguishes the errors after which a write certainly had no effect from all others. etcd's own client also matches
/// them by their text.
fn classify(error: CallError) -> ClientError {
    let CallError::Status { code, message } = error else { return ClientError::Unknown(error.to_string()) };
    match message.trim_start_matches("etcdserver: ") {
        "mvcc: required revision has been compacted" => RefusedKind::Compacted(0).into(),
        "mvcc: required revision is a future revision" => RefusedKind::FutureRevision.into(),
        "requested lease not found" => RefusedKind::LeaseNotFound.into(),
        // The write that crosses the quota can be applied, and still get this error.
        "mvcc: database space exceeded" => ClientError::Unknown(FULL.to_owned()),
        "no leader" | "too many requests" => unavailable(message),
        "user name is empty" | "user name not found" => unavailable(format!(
            "{message}; etcd has authentication on, so set --etcd-certfile to a certificate whose common name is one \
             of its users"
        )),
        text if text == "request is too large" || text.contains("received message larger than max") => {
            let why = format!(
                "the request is too large for etcd; start it with --max-request-bytes {MAX_REQUEST_BYTES} or more"
            );
            RefusedKind::InvalidArgument(why).into()
        }
        _ if code == code::INVALID_ARGUMENT => RefusedKind::InvalidArgument(message).into(),
        _ => ClientError::Unknown(message),
    }
}
