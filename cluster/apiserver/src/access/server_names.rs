//! The names and addresses of API servers, which no node's certificate may have.
//!
//! One CA signs for servers and nodes, so that pods can verify both. Each server stores the names in its certificate.
//! They remain after the server is removed, because kubeconfigs may still contain them.

use crate::config::Config;
use crate::storage::store::Store;
use crate::txn::pending::PendingTxn;
use std::net::IpAddr;
use std::time::Duration;
use store::mvcc::{Span, Tree};

/// Prefix of the keys, each of which ends in a name, and the first key after them.
const KEYS: [&str; 2] = ["/seaworthy/server-names/", "/seaworthy/server-names0"];

/// Domain of [`node_alias`].
const ALIASES: &str = ".node.seaworthy.invalid";

/// Delay between attempts to store the names, while the store has no leader or is full.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The names by which clients reach the API servers of a cluster.
#[derive(Clone, Debug)]
pub struct ServerNames(Vec<String>);

impl ServerNames {
    /// Collects the names of this server, the addresses of the others, and the names that any server has stored.
    pub fn read(config: &Config, tree: &Tree) -> Self {
        let (span, servers) = (Span::new(KEYS[0].into(), KEYS[1].into()), config.servers.get());
        let stored = tree.latest(&span).filter_map(|it| str::from_utf8(&it.kv.key).ok()?.strip_prefix(KEYS[0]));
        let hosts = servers.addresses.iter().filter_map(|it| Some(it.rsplit_once(':')?.0.trim_matches(['[', ']'])));
        Self(config.names.iter().map(String::as_str).chain(stored).chain(hosts).map(canonical).collect())
    }

    /// Returns whether a certificate for `name` could impersonate a server, or another node on a server's machine.
    pub fn reserves(&self, name: &str) -> bool {
        let name = canonical(name);
        name.ends_with(ALIASES) || self.0.iter().any(|own| covers(own, &name) || covers(&name, own))
    }
}

/// Returns the alias that replaces the IP address in the certificate of a node that shares it with a server.
pub fn node_alias(ip: IpAddr) -> String {
    format!("ip-{}-0{ALIASES}", ip.to_string().replace(['.', ':'], "-"))
}

/// Stores the names of this server for the others.
pub(crate) async fn publish(store: &dyn Store, names: &[String]) {
    loop {
        if let Ok(tree) = store.tree().await {
            let keys: std::collections::BTreeSet<_> = names.iter().map(|name| format!("{}{name}", KEYS[0])).collect();
            let mut change = PendingTxn::new();
            for key in keys.into_iter().filter(|key| tree.get(key.as_bytes()).is_none()) {
                change.put(key.into(), "{}".into());
            }
            if change.bytes() == 0 || store.txn_from_reserve(change.into_txn()).await.is_ok() {
                return;
            }
        }
        rt::time::sleep(RETRY_DELAY).await;
    }
}

fn canonical(name: &str) -> String {
    match name.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().to_string(),
        Err(_) => name.trim_end_matches('.').to_ascii_lowercase(),
    }
}

/// Treats any first label that contains `*` as a wildcard, because OpenSSL accepts partial wildcards.
fn covers(pattern: &str, name: &str) -> bool {
    let [(label, domain), (_, other)] = [pattern, name].map(|it| it.split_once('.').unwrap_or((it, "")));
    pattern == name || (label.contains('*') && domain == other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_name_is_reserved_in_every_spelling() {
        let names = ServerNames(["10.96.0.1", "kubernetes.default.svc", "*.API.example"].map(canonical).into());
        let alias = node_alias([10, 0, 0, 1].into());
        for name in
            ["::ffff:10.96.0.1", "Kubernetes.default.svc.", "*.default.svc", "k*.default.svc", "a.api.example", &alias]
        {
            assert!(names.reserves(name), "{name}");
        }
        for name in ["10.96.0.2", "n1", "api.example", "a.b.api.example", "*.svc"] {
            assert!(!names.reserves(name), "{name}");
        }
    }
}
