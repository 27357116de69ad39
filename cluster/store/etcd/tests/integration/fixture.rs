//! An etcd with a fresh prefix, and servers on it.

use bytes::Bytes;
use etcd::{Config, Connection, Dialer, Identity, Mirror, Remote, ServerConfig};
use rt::Live;
use rt::net::{TcpListener, TcpStream};
use rt::task::spawn;
use rt::time::{sleep, timeout};
use std::sync::Arc;
use std::time::Duration;
use store::roster::{MemberAddress, random_id};
use store::server::{Member, MemberConfig};
use store::{ClientError, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, Store, TxnRequest};

pub struct Etcd {
    pub config: Config,
    /// The connection of another user.
    pub other: Arc<dyn Connection>,
}

/// Runs a test on the etcd that `SEAWORTHY_TEST_ETCD` names, or else on the model.
pub fn run(test: impl AsyncFnOnce(Etcd)) {
    run_on(std::env::var("SEAWORTHY_TEST_ETCD").ok(), test);
}

/// Runs a test on the real etcd at an endpoint, or else on the model.
pub fn run_on(real: Option<String>, test: impl AsyncFnOnce(Etcd)) {
    let prefix = format!("/test-{}", random_id());
    let temp = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    let dir = format!("{}/data", temp.path().display());
    let is_real = real.is_some();
    let whole = async {
        let (dialer, endpoint, _member): (Arc<dyn Dialer>, _, _) = match real {
            Some(endpoint) => (Arc::new(Remote::default()), endpoint, None),
            None => {
                let config = MemberConfig::new(1, [(1, MemberAddress::new("e", "e:1", "e:2"))].into(), &dir);
                let config =
                    MemberConfig { listen_peer: None, listen_client: Some("127.0.0.1:0".to_owned()), ..config };
                let member = Member::start(config).await.unwrap();
                (Arc::new(simetcd::Model::default()), member.client_address().unwrap().to_string(), Some(member))
            }
        };
        let other = dialer.dial(&endpoint).await.unwrap();
        until(async || other.txn(put("other", "")).await.is_ok()).await;
        test(Etcd { config: Config { dialer, endpoints: vec![endpoint], prefix, compaction_interval: None }, other })
            .await;
    };
    let limited = async { timeout(Duration::from_secs(60), whole).await.unwrap() };
    if is_real { rt::task::block_on(limited) } else { simulator::block_on(limited) }
}

pub async fn until(holds: impl AsyncFn() -> bool) {
    while !holds().await {
        sleep(Duration::from_millis(10)).await;
    }
}

impl Etcd {
    pub fn key(&self, key: &str) -> Bytes {
        format!("{}{key}", self.config.prefix).into()
    }

    /// Writes as another user, and returns the revision.
    pub async fn write(&self, txn: TxnRequest) -> i64 {
        self.other.txn(txn).await.unwrap().header.revision
    }

    /// Returns all keys under the prefix.
    pub async fn keys(&self, revision: i64) -> Result<Vec<KeyValue>, ClientError> {
        let request =
            RangeRequest { key: self.key("/"), range_end: self.key("0"), revision, ..RangeRequest::default() };
        Ok(self.other.range(request).await?.kvs)
    }

    /// Returns settings that connect through a proxy, and the proxy's target. Setting it closes all connections.
    pub async fn proxied(&self) -> (Config, Live<Option<String>>) {
        let (listener, target) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), Live::new(Some(self.config.endpoints[0].clone())));
        let endpoints = vec![listener.local_addr().unwrap().to_string()];
        let shared = target.clone();
        spawn("proxy", async move {
            while let Ok((near, _)) = listener.accept().await {
                spawn("relay", relay(near, shared.clone()));
            }
        });
        (Config { endpoints, ..self.config.clone() }, target)
    }
}

async fn relay(mut near: TcpStream, target: Live<Option<String>>) {
    let changed = target.changed();
    let Some(address) = target.get() else { return };
    let Ok(mut far) = TcpStream::connect(&address).await else { return };
    tokio::select! {
        biased;
        () = changed => {}
        _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
    }
}

pub fn server(name: &str) -> ServerConfig {
    ServerConfig {
        address: MemberAddress::new(name, "", name),
        identity: Identity::default(),
        remember: Box::new(|_| Box::pin(async { Ok(()) })),
        authorities: vec!["ca".to_owned()],
        may_found: true,
        format: store::Format::LATEST,
    }
}

/// Starts a server, and waits for its first heartbeat.
pub async fn join(config: &Config, name: &str) -> Mirror {
    let mirror = Mirror::start(config.clone(), server(name));
    let store = mirror.store();
    until(async || store.is_connected() && store.running().contains(&store.member())).await;
    mirror
}

pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> TxnRequest {
    put_until(key, value, 0)
}

pub fn put_until(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: i64) -> TxnRequest {
    let put = PutRequest { key: key.into(), value: value.into(), lease, prev_kv: false };
    TxnRequest { success: vec![RequestOp::Put(put)], ..TxnRequest::default() }
}

pub fn delete(key: Bytes, range_end: Bytes) -> TxnRequest {
    let delete = DeleteRangeRequest { key, range_end, prev_kv: false };
    TxnRequest { success: vec![RequestOp::DeleteRange(delete)], ..TxnRequest::default() }
}
