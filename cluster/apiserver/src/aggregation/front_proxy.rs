//! The identity with which servers forward requests to aggregated API servers, and the ConfigMap from which those learn
//! which CAs to trust.
//!
//! The front proxy has its own CA, because its certificate can impersonate any user: no signing request to the
//! cluster's CA must ever yield one. Its key is in the store, which all servers share.

use crate::admission::caller::Caller;
use crate::core::{Core, Decision};
use crate::request::route::{Target, find};
use crate::storage::keys;
use crate::txn::pending::PendingTxn;
use crate::write::update::Edit;
use api::Status;
use rt::time::Timestamp;
use rt::tls::{self, CertificateRequest, Pair, Usage, Validity};
use serde_json::json;
use std::future::ready;
use std::time::Duration;
use store::mvcc::Tree;

/// Upstream's headers that name the user, and the prefix of those for extra information.
pub const USER: &str = "X-Remote-User";
pub const UID: &str = "X-Remote-Uid";
pub const GROUP: &str = "X-Remote-Group";
pub const EXTRA: &str = "X-Remote-Extra-";

/// Time after which a certificate is replaced, long before it expires.
pub fn renew_after() -> Duration {
    rt::knobs::timer("front proxy renewal", Duration::from_secs(3_600))
}

/// The name in the certificates, as in kubeadm.
const CLIENT: &str = "front-proxy-client";

/// Lifetimes in days. The CA is never renewed, so it must outlive any cluster.
const AUTHORITY_DAYS: i64 = 50 * 365;
const CERTIFICATE_DAYS: i64 = 7;

/// Issues a certificate of the front proxy.
///
/// # Errors
/// The store is unavailable, or the certificate cannot be created.
pub async fn issue(core: &Core) -> Result<Pair, Status> {
    let wanted = CertificateRequest {
        common_name: CLIENT.to_owned(),
        organization: None,
        names: Vec::new(),
        usage: Usage::Client,
    };
    tls::issue(&authority(core).await?, &wanted, validity(CERTIFICATE_DAYS)).map_err(Status::internal)
}

/// Creates or corrects the ConfigMap `extension-apiserver-authentication`, if this server has TLS.
///
/// # Errors
/// The store is unavailable, or another server has just done the same.
pub async fn publish(core: &Core) -> Result<(), Status> {
    if core.config.tls.is_plain() {
        return Ok(());
    }
    let list = |item: &str| json!([item]).to_string();
    let data = json!({
        "client-ca-file": core.config.client_authority.get(),
        "requestheader-client-ca-file": authority(core).await?.certificate,
        "requestheader-allowed-names": list(CLIENT),
        "requestheader-username-headers": list(USER),
        "requestheader-uid-headers": list(UID),
        "requestheader-group-headers": list(GROUP),
        "requestheader-extra-headers-prefix": list(EXTRA),
    });
    let target = Target::built_in("", "ConfigMap", "kube-system", "extension-apiserver-authentication");
    let Some(stored) = find(&core.store.latest(), &target) else {
        let object = json!({"metadata": {"name": target.name}, "data": data});
        return core.create(&target, object, false, &Caller::server()).await.map(drop);
    };
    let mut object = stored.decode()?;
    if object["data"] != data {
        object["data"] = data;
        core.edit(&target, Edit::Replace(object), false, &Caller::server()).await?;
    }
    Ok(())
}

/// Returns the CA, and creates it if no server has yet.
async fn authority(core: &Core) -> Result<Pair, Status> {
    let read = |tree: &Tree| {
        let (certificate, key) = serde_json::from_slice(&tree.get(keys::FRONT_PROXY.as_bytes())?.value).ok()?;
        Some(Pair { certificate, key })
    };
    if let Some(pair) = read(&core.store.latest()) {
        return Ok(pair);
    }
    let new = tls::authority("front-proxy-ca", validity(AUTHORITY_DAYS)).map_err(Status::internal)?;
    let decide = |tree: Tree| {
        let mut txn = PendingTxn::new();
        txn.from_reserve = true;
        txn.expect(keys::FRONT_PROXY.into(), 0);
        txn.put(keys::FRONT_PROXY.into(), json!([new.certificate, new.key]).to_string().into());
        ready(Ok(read(&tree).map_or_else(|| Decision::Write(txn, new.clone()), Decision::Keep)))
    };
    Ok(core.transact(Caller::server().writer(), (super::ApiService::resource(), ""), decide).await?.0)
}

/// Returns a validity that begins a day ago, because the clocks of other machines may be behind.
fn validity(days: i64) -> Validity {
    let after =
        |days: i64| Timestamp { unix_ns: Timestamp::now().unix_ns.saturating_add(days * 86_400 * 1_000_000_000) };
    Validity { from: after(-1), until: after(days) }
}
