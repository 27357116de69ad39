//! A server's own name and addresses, and its store's initial member list. Flags take precedence over `cluster.json`.

use super::{KnownCluster, Named};
use crate::server::ServerProcessError;
use crate::server::process::{ServerAddress, ServerProcessConfig};
use roles::node_name;
use rt::net::{UdpSocket, lookup_host};
use std::io;
use std::net::IpAddr;

/// Returns the name and addresses of this server.
pub(crate) async fn own(
    config: &ServerProcessConfig,
    last: Option<&KnownCluster>,
) -> Result<Named, ServerProcessError> {
    let last = last.map(|last| &last.own).filter(|own| own.peer != roles::up_address().peer);
    let name = config.name.clone().or_else(|| last.map(|last| last.name.clone()));
    let nameless = || config_error("the server's name is missing: set --name, or name in the configuration file");
    if !config.servers.is_empty() {
        return listed(&config.servers, &name.ok_or_else(nameless)?);
    }
    let ServerAddress { peer, api } = match (&config.address, last, config.join.first()) {
        (Some(address), _, _) => address.clone(),
        (None, Some(last), _) => ServerAddress { peer: last.peer.clone(), api: last.api.clone() },
        (None, None, Some(server)) => match source_address(server).await {
            Ok(ip) => ServerAddress::of_host(&ip.to_string()),
            Err(error) => return Err(ServerProcessError::Io { file: format!("--join {server}"), error }),
        },
        (None, None, None) => {
            return Err(config_error(
                "no servers are given: set --address HOST for a single server, --join URL to join a cluster, or \
                 --server NAME=HOST:PORT,HOST:PORT once for each server",
            ));
        }
    };
    let name = match name {
        Some(name) => name,
        None => node_name(&rt::process::host_name().map_err(|_| nameless())?),
    };
    Ok(Named { name, peer, api })
}

fn listed(servers: &[Named], name: &str) -> Result<Named, ServerProcessError> {
    servers.iter().find(|server| server.name == name).cloned().ok_or_else(|| {
        let names: Vec<&str> = servers.iter().map(|server| server.name.as_str()).collect();
        config_error(&format!("the name {name} does not match any --server: {}", names.join(", ")))
    })
}

/// Returns the address from which this machine reaches `server`. Connecting a UDP socket sends nothing.
async fn source_address(server: &str) -> io::Result<IpAddr> {
    let addresses = lookup_host(server).await?;
    let target = addresses.iter().min_by_key(|address| address.is_ipv6()).ok_or(io::ErrorKind::AddrNotAvailable)?;
    let socket = UdpSocket::bind(if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(&target.to_string()).await?;
    Ok(socket.local_addr()?.ip())
}

/// Appends the servers whose addresses are not in `list` yet. Preserves the order, from which founders take their IDs.
pub(crate) fn extend(list: &mut Vec<Named>, servers: impl IntoIterator<Item = Named>) {
    for server in servers {
        let is_taken = |address: &String| list.iter().any(|listed| listed.peer == *address || listed.api == *address);
        if !is_taken(&server.peer) && !is_taken(&server.api) {
            list.push(server);
        }
    }
}

/// Returns the host of an address, without port and brackets.
pub(crate) fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

fn config_error(message: &str) -> ServerProcessError {
    ServerProcessError::Config(message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::membership::Ranges;

    fn server(name: &str, host: &str) -> Named {
        let ServerAddress { peer, api } = ServerAddress::of_host(host);
        Named { name: name.to_owned(), peer, api }
    }

    #[test]
    fn precedence_is_flags_then_last_run_then_source_address() {
        let own = |config: &_, last| rt::task::block_on(own(config, last)).map_err(|error| error.to_string());
        let last = KnownCluster::new(server("a", "old"), Vec::new(), Ranges::default(), None);
        let mut config = ServerProcessConfig::new("a", "dir", Vec::new());
        assert!(own(&config, None).unwrap_err().starts_with("no servers are given"));
        config.join = vec!["127.0.0.1:9".to_owned()];
        assert_eq!(own(&config, None), Ok(server("a", "127.0.0.1")));
        config.name = None;
        assert_eq!(own(&config, Some(&last)), Ok(server("a", "old")));
        config.address = Some(ServerAddress::of_host("new"));
        assert_eq!(own(&config, Some(&last)), Ok(server("a", "new")));
        config.servers = vec![server("b", "b"), server("c", "c")];
        assert_eq!(own(&config, Some(&last)).unwrap_err(), "the name a does not match any --server: b, c");
        assert!(own(&config, None).unwrap_err().starts_with("the server's name is missing"));
    }

    #[test]
    fn a_moved_server_keeps_both_addresses_without_duplicates() {
        let mut list = vec![server("a", "x"), server("b", "y")];
        extend(&mut list, [server("c", "x"), server("b", "z")]);
        assert_eq!(list, [server("a", "x"), server("b", "y"), server("b", "z")]);
    }

    #[test]
    fn host_strips_the_port() {
        assert_eq!([host("a.example:1"), host("[::1]:1"), host("10.0.0.1:6443")], ["a.example", "::1", "10.0.0.1"]);
    }
}
