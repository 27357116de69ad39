//! Detects listed servers that have another certificate authority. The store only sees its handshakes with them fail.
//!
//! The probes send no credentials. Their responses are not authenticated, so they can stop a process that has not found
//! its cluster, but never change its directory.

use super::{ClusterError, Named};
use client::{Client, ClientConfig, JSON, Method};
use roles::StoreHandle;
use rt::net::TcpStream;
use rt::time::{sleep, timeout};
use rt::tls::ClientTls;
use std::io::ErrorKind;
use std::time::Duration;

/// Timeout of a probe. A first start waits this long for servers whose machines are off.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Delay between rounds of probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A running server whose certificate cannot be verified.
struct ForeignServer {
    /// Its name and address.
    description: String,
    is_ready: bool,
}

/// Checks that none of `others` is running, before a server without a token creates an authority.
pub(super) async fn check_none_runs(others: &[Named]) -> Result<(), ClusterError> {
    check_foreign_servers(&find(others, None).await, others.len(), true)
}

/// Probes `others` until the store has a leader. `is_unconfirmed` is true if the authority is provisional and no token
/// confirms it.
pub(crate) async fn watch(
    others: Vec<Named>,
    tls: ClientTls,
    store: StoreHandle,
    is_unconfirmed: bool,
) -> Result<(), ClusterError> {
    let mut strangers = Vec::new();
    while !store.has_leader() {
        check_foreign_servers(&strangers, others.len(), is_unconfirmed && store.member() == 0)?;
        sleep(PROBE_INTERVAL).await;
        strangers = find(&others, Some(&tls)).await;
    }
    Ok(())
}

fn check_foreign_servers(strangers: &[ForeignServer], others: usize, is_unconfirmed: bool) -> Result<(), ClusterError> {
    // Servers that are not ready may be empty, while this one holds the last copy of the cluster.
    let ready: Vec<&str> =
        strangers.iter().filter(|server| server.is_ready).map(|server| &*server.description).collect();
    match strangers.first() {
        Some(first) if is_unconfirmed => Err(ClusterError::Exists(first.description.clone())),
        Some(_) if 2 * ready.len() > others + 1 => Err(ClusterError::ForeignAuthority(ready.join(" and "))),
        Some(_) | None => Ok(()),
    }
}

async fn find(servers: &[Named], trusted: Option<&ClientTls>) -> Vec<ForeignServer> {
    let spawn = |server: &Named| rt::task::spawn("probe", probe(server.clone(), trusted.cloned())).abort_on_drop();
    let mut strangers = Vec::new();
    for probe in servers.iter().map(spawn).collect::<Vec<_>>() {
        strangers.extend(probe.await.ok().flatten());
    }
    strangers
}

async fn probe(server: Named, trusted: Option<ClientTls>) -> Option<ForeignServer> {
    if let Some(tls) = trusted {
        let connected = timeout(TIMEOUT, TcpStream::connect_secured(&server.api, &tls)).await.ok()?;
        connected
            .err()
            .filter(|error| error.kind() == ErrorKind::InvalidData && !rt::tls::is_outside_validity(error))?;
    }
    let description = format!("{} at {}", server.name, server.api);
    let tls = ClientTls::without_verification().ok()?;
    let client = Client::new(ClientConfig { tls, ..ClientConfig::new(vec![server.api], "seaworthy-probe") });
    let response =
        client.with_limits(TIMEOUT, 1).request(Method::GET, "/readyz", JSON, Vec::new().into()).await.ok()?;
    Some(ForeignServer { description, is_ready: response.code == 200 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_serving_majority_stops_a_server_whose_authority_is_confirmed() {
        let stops = |ready: &[bool], others, is_unconfirmed| {
            let stranger = |&is_ready| ForeignServer { description: String::new(), is_ready };
            check_foreign_servers(&ready.iter().map(stranger).collect::<Vec<_>>(), others, is_unconfirmed).is_err()
        };
        assert!(stops(&[false], 2, true) && !stops(&[], 2, true));
        assert!(stops(&[true, true], 2, false));
        assert!(!stops(&[true, false], 2, false) && !stops(&[true], 1, false) && !stops(&[true, true], 4, false));
    }
}
