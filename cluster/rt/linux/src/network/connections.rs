//! Access to the conntrack table and to nftables chains, both over netlink.
//!
//! The format is that of `linux/netfilter/nfnetlink_conntrack.h` and `nf_tables.h`.

use super::netlink::{DUMP, Netlink, find, put, put_nested};
use nix::sys::socket::SockProtocol;
use rt::net::Protocol;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

/// A connection or datagram flow that the kernel tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    pub protocol: Protocol,
    pub client: SocketAddr,
    /// The address that the client sends to.
    pub requested: SocketAddr,
    /// The address that replies. It differs from `requested` if the connection is redirected.
    pub server: SocketAddr,
    /// Distinguishes this connection from a later one between the same addresses.
    pub id: u32,
}

// Subsystems, in the upper byte of a message's type, and their messages.
const GET_CONNECTION: u16 = 1 << 8 | 1;
const DELETE_CONNECTION: u16 = 1 << 8 | 2;
const GET_CHAIN: u16 = 10 << 8 | 4;

/// Length of the header that each payload begins with: family, version and resource.
const HEADER: usize = 4;
const FAMILY_ANY: u8 = 0;
const FAMILY_INET: u8 = 1;
const FAMILY_IPV4: u8 = 2;
const FAMILY_IPV6: u8 = 10;

// Attributes of connections.
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const ID: u16 = 12;
// Attributes of either direction.
const ADDRESSES: u16 = 1;
const PORTS: u16 = 2;
// Attributes of its addresses: source and destination.
const IPV4: [u16; 2] = [1, 2];
const IPV6: [u16; 2] = [3, 4];
// Attributes of its ports.
const PROTOCOL: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;

// Attributes of chains.
const CHAIN_TABLE: u16 = 1;
const CHAIN_NAME: u16 = 3;
const CHAIN_USE: u16 = 6;

/// Returns all connections of one protocol.
pub(super) fn list(protocol: Protocol) -> io::Result<Vec<Connection>> {
    let mut found = Vec::new();
    let mut netlink = open()?;
    netlink.request(GET_CONNECTION, DUMP, &header(FAMILY_ANY), |payload| {
        found.extend(connection(payload).filter(|connection| connection.protocol == protocol));
    })?;
    Ok(found)
}

/// Removes connections from the table, so that the next packet of each starts a new one. Returns how many still
/// existed.
pub(super) fn forget(connections: &[Connection]) -> io::Result<usize> {
    let mut netlink = open()?;
    let mut count = 0;
    for connection in connections {
        match netlink.request(DELETE_CONNECTION, 0, &identity(connection), |_| ()) {
            Ok(()) => count += 1,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(count)
}

/// Returns the number of rules in a chain of a table of family inet, or `None` if there is no such chain.
pub(super) fn count_rules(table: &str, chain: &str) -> io::Result<Option<u32>> {
    let mut payload = header(FAMILY_INET);
    put(&mut payload, CHAIN_TABLE, format!("{table}\0").as_bytes());
    put(&mut payload, CHAIN_NAME, format!("{chain}\0").as_bytes());
    let mut count = None;
    let answer = open()?.request(GET_CHAIN, 0, &payload, |chain| {
        let uses = chain.get(HEADER..).and_then(|attributes| find(attributes, CHAIN_USE));
        count = uses.and_then(|uses| uses.try_into().ok()).map(u32::from_be_bytes);
    });
    match answer {
        Ok(()) => Ok(count),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn open() -> io::Result<Netlink> {
    Netlink::open(SockProtocol::NetlinkNetFilter)
}

fn header(family: u8) -> Vec<u8> {
    vec![family, 0, 0, 0]
}

fn connection(payload: &[u8]) -> Option<Connection> {
    let attributes = payload.get(HEADER..)?;
    let (protocol, client, requested) = direction(find(attributes, ORIGINAL)?)?;
    let (_, server, _) = direction(find(attributes, REPLY)?)?;
    let id = u32::from_be_bytes(find(attributes, ID)?.try_into().ok()?);
    Some(Connection { protocol, client, requested, server, id })
}

/// Parses the protocol, source and destination of a direction. Returns `None` for a protocol without ports.
fn direction(tuple: &[u8]) -> Option<(Protocol, SocketAddr, SocketAddr)> {
    let (addresses, ports) = (find(tuple, ADDRESSES)?, find(tuple, PORTS)?);
    let address = |end: usize| {
        let ipv4 = find(addresses, IPV4[end]).and_then(|it| <[u8; 4]>::try_from(it).ok()).map(IpAddr::from);
        ipv4.or_else(|| find(addresses, IPV6[end]).and_then(|it| <[u8; 16]>::try_from(it).ok()).map(IpAddr::from))
    };
    let port = |kind| find(ports, kind).and_then(|it| it.try_into().ok()).map(u16::from_be_bytes);
    let protocol = match find(ports, PROTOCOL)? {
        [6] => Protocol::Tcp,
        [17] => Protocol::Udp,
        [132] => Protocol::Sctp,
        _ => return None,
    };
    let end = |end, kind| Some(SocketAddr::new(address(end)?, port(kind)?));
    Some((protocol, end(0, SOURCE_PORT)?, end(1, DESTINATION_PORT)?))
}

/// Builds the payload that identifies one connection.
fn identity(connection: &Connection) -> Vec<u8> {
    let number = match connection.protocol {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    };
    let ends = [connection.client, connection.requested];
    let mut payload = header(if connection.client.is_ipv4() { FAMILY_IPV4 } else { FAMILY_IPV6 });
    put_nested(&mut payload, ORIGINAL, |tuple| {
        put_nested(tuple, ADDRESSES, |addresses| {
            for (end, kinds) in ends.iter().zip([0, 1].map(|end| (IPV4[end], IPV6[end]))) {
                match end.ip() {
                    IpAddr::V4(ip) => put(addresses, kinds.0, &ip.octets()),
                    IpAddr::V6(ip) => put(addresses, kinds.1, &ip.octets()),
                }
            }
        });
        put_nested(tuple, PORTS, |ports| {
            put(ports, PROTOCOL, &[number]);
            put(ports, SOURCE_PORT, &ends[0].port().to_be_bytes());
            put(ports, DESTINATION_PORT, &ends[1].port().to_be_bytes());
        });
    });
    put(&mut payload, ID, &connection.id.to_be_bytes());
    payload
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_identity_matches_its_listing() {
        for (client, requested) in [("10.1.0.2:4000", "10.96.0.1:53"), ("[fd00::2]:4000", "[fd00::1]:53")] {
            let (client, requested) = (client.parse().unwrap(), requested.parse().unwrap());
            let connection = Connection { protocol: Protocol::Udp, client, requested, server: requested, id: 7 };
            let payload = identity(&connection);
            assert_eq!(
                direction(find(&payload[HEADER..], ORIGINAL).unwrap()),
                Some((Protocol::Udp, client, requested))
            );
            assert_eq!(find(&payload[HEADER..], ID), Some(&7_u32.to_be_bytes()[..]));
        }
        assert_eq!(super::connection(&header(FAMILY_ANY)), None);
    }
}
