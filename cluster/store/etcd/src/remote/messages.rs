//! The subset of etcd's `rpc.proto` and `kv.proto` that is used here. A `oneof` is written as optional fields, and a
//! request with one number as that number: both have the same encoding.

use bytes::Bytes;
use store::{CompareResult, CompareTarget, EventKind};

/// The state of the member that responds.
#[derive(prost::Message)]
pub struct ResponseHeader {
    #[prost(int64, tag = "3")]
    pub revision: i64,
}

/// The bytes are copied, because a slice would keep the whole response in memory for as long as the key lives.
#[derive(prost::Message)]
pub struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(bytes = "vec", tag = "5")]
    pub value: Vec<u8>,
    #[prost(int64, tag = "6")]
    pub lease: i64,
}

/// A read of a range of keys.
#[derive(prost::Message)]
pub struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    #[prost(int64, tag = "3")]
    pub limit: i64,
    #[prost(int64, tag = "4")]
    pub revision: i64,
    #[prost(bool, tag = "7")]
    pub serializable: bool,
    #[prost(bool, tag = "8")]
    pub keys_only: bool,
    #[prost(bool, tag = "9")]
    pub count_only: bool,
}

/// The keys of a range.
#[derive(prost::Message)]
pub struct RangeResponse {
    #[prost(message, required, tag = "1")]
    pub header: ResponseHeader,
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<KeyValue>,
    #[prost(bool, tag = "3")]
    pub more: bool,
    #[prost(int64, tag = "4")]
    pub count: i64,
}

/// A write of one key.
#[derive(prost::Message)]
pub struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
    #[prost(int64, tag = "3")]
    pub lease: i64,
}

/// A deletion of a range of keys.
#[derive(prost::Message)]
pub struct DeleteRangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
}

/// An operation of a transaction.
#[derive(prost::Message)]
pub struct RequestOp {
    #[prost(message, optional, tag = "1")]
    pub range: Option<RangeRequest>,
    #[prost(message, optional, tag = "2")]
    pub put: Option<PutRequest>,
    #[prost(message, optional, tag = "3")]
    pub delete_range: Option<DeleteRangeRequest>,
}

/// A condition of a transaction.
#[derive(prost::Message)]
pub struct Compare {
    #[prost(int32, tag = "1")]
    pub result: i32,
    #[prost(int32, tag = "2")]
    pub target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    #[prost(int64, optional, tag = "4")]
    pub version: Option<i64>,
    #[prost(int64, optional, tag = "5")]
    pub create_revision: Option<i64>,
    #[prost(int64, optional, tag = "6")]
    pub mod_revision: Option<i64>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub value: Option<Bytes>,
    #[prost(int64, optional, tag = "8")]
    pub lease: Option<i64>,
    #[prost(bytes = "bytes", tag = "64")]
    pub range_end: Bytes,
}

/// A transaction.
#[derive(prost::Message)]
pub struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    pub compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    pub success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "3")]
    pub failure: Vec<RequestOp>,
}

/// The outcome of a transaction.
#[derive(prost::Message)]
pub struct TxnResponse {
    #[prost(message, required, tag = "1")]
    pub header: ResponseHeader,
    #[prost(bool, tag = "2")]
    pub succeeded: bool,
}

/// A granted lease.
#[derive(prost::Message)]
pub struct LeaseResponse {
    #[prost(int64, tag = "2")]
    pub id: i64,
    #[prost(int64, tag = "3")]
    pub ttl: i64,
}

/// A client's message on a watch stream.
#[derive(prost::Message)]
pub struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    pub create: Option<WatchCreateRequest>,
    #[prost(message, optional, tag = "3")]
    pub progress: Option<()>,
}

/// The start of a watch.
#[derive(prost::Message)]
pub struct WatchCreateRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    #[prost(int64, tag = "3")]
    pub start_revision: i64,
}

/// The events, progress or end of a watch.
#[derive(prost::Message)]
pub struct WatchResponse {
    #[prost(message, required, tag = "1")]
    pub header: ResponseHeader,
    #[prost(bool, tag = "3")]
    pub created: bool,
    #[prost(bool, tag = "4")]
    pub canceled: bool,
    #[prost(int64, tag = "5")]
    pub compact_revision: i64,
    #[prost(string, tag = "6")]
    pub cancel_reason: String,
    #[prost(message, repeated, tag = "11")]
    pub events: Vec<Event>,
}

/// A change of one key.
#[derive(prost::Message)]
pub struct Event {
    #[prost(bool, tag = "1")]
    pub is_delete: bool,
    #[prost(message, required, tag = "2")]
    pub kv: KeyValue,
}

/// The status of a member.
#[derive(prost::Message)]
pub struct StatusResponse {
    #[prost(string, tag = "2")]
    pub version: String,
    #[prost(int64, tag = "3")]
    pub db_size: i64,
    #[prost(string, repeated, tag = "8")]
    pub errors: Vec<String>,
    #[prost(int64, tag = "12")]
    pub db_size_quota: i64,
}

impl From<store::RangeRequest> for RangeRequest {
    fn from(request: store::RangeRequest) -> Self {
        let store::RangeRequest { key, range_end, limit, revision, serializable, keys_only, count_only } = request;
        Self { key, range_end, limit, revision, serializable, keys_only, count_only }
    }
}

impl From<store::RequestOp> for RequestOp {
    fn from(operation: store::RequestOp) -> Self {
        match operation {
            store::RequestOp::Range(range) => Self { range: Some(range.into()), ..Self::default() },
            store::RequestOp::Put(store::PutRequest { key, value, lease, .. }) => {
                Self { put: Some(PutRequest { key, value, lease }), ..Self::default() }
            }
            store::RequestOp::DeleteRange(store::DeleteRangeRequest { key, range_end, .. }) => {
                Self { delete_range: Some(DeleteRangeRequest { key, range_end }), ..Self::default() }
            }
        }
    }
}

impl From<store::Compare> for Compare {
    fn from(store::Compare { key, range_end, target, result }: store::Compare) -> Self {
        let result = match result {
            CompareResult::Equal => 0,
            CompareResult::Greater => 1,
            CompareResult::Less => 2,
            CompareResult::NotEqual => 3,
        };
        let compare = Self { result, key, range_end, ..Self::default() };
        match target {
            CompareTarget::Version(given) => Self { target: 0, version: Some(given), ..compare },
            CompareTarget::CreateRevision(given) => Self { target: 1, create_revision: Some(given), ..compare },
            CompareTarget::ModRevision(given) => Self { target: 2, mod_revision: Some(given), ..compare },
            CompareTarget::Value(given) => Self { target: 3, value: Some(given), ..compare },
            CompareTarget::Lease(given) => Self { target: 4, lease: Some(given), ..compare },
        }
    }
}

impl From<ResponseHeader> for store::Header {
    fn from(header: ResponseHeader) -> Self {
        Self { revision: header.revision, ..Self::default() }
    }
}

impl From<KeyValue> for store::KeyValue {
    fn from(KeyValue { key, create_revision, mod_revision, version, value, lease }: KeyValue) -> Self {
        Self { key: key.into(), value: value.into(), create_revision, mod_revision, version, lease }
    }
}

impl From<Event> for store::Event {
    fn from(Event { is_delete, kv }: Event) -> Self {
        Self { kind: if is_delete { EventKind::Delete } else { EventKind::Put }, kv: kv.into(), prev_kv: None }
    }
}
