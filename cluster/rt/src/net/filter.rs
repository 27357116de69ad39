//! Ingress and egress rules for the pods of a host: NetworkPolicies, as data.
//!
//! ```text
//! 10.1.2.3:40000 -> 10.1.4.5:80: the source host checks egress of 10.1.2.3, the destination host ingress of 10.1.4.5
//! ```
//!
//! The filter belongs to the host's kernel: it outlives the process that set it, and a reboot clears it. It is
//! evaluated once per connection. Denied connections are silently dropped.

use super::Range;
use crate::backend::{self, KernelChange};
use imbl::OrdMap;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

/// Rules for the pods of a host, by pod address. Pods without rules accept and make all connections. Cloning is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter(pub OrdMap<IpAddr, Arc<PodFilter>>);

/// Rules for one pod. `None` allows everything, and an empty list nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodFilter {
    /// Allowed connections to the pod.
    pub ingress: Option<Vec<Allowed>>,
    /// Allowed connections from the pod.
    pub egress: Option<Vec<Allowed>>,
}

/// Connections that a rule allows: those with any of the peers and to any of the ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowed {
    pub peers: Peers,
    /// Destination ports. An empty list matches all ports of all protocols.
    pub ports: Vec<Ports>,
}

/// The remote addresses that a rule matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peers {
    All,
    /// Addresses of pods.
    Pods(Arc<BTreeSet<IpAddr>>),
    /// An address range, minus excluded ranges.
    Block {
        range: Range,
        except: Vec<Range>,
    },
}

/// Consecutive ports of a protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ports {
    pub protocol: Protocol,
    pub first: u16,
    /// The last port, inclusive.
    pub last: u16,
}

/// A transport protocol that Services and NetworkPolicies support.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// Parses a protocol as the API writes it; a missing one is TCP.
    pub fn parse(text: Option<&str>) -> Option<Protocol> {
        match text {
            None | Some("TCP") => Some(Protocol::Tcp),
            Some("UDP") => Some(Protocol::Udp),
            Some("SCTP") => Some(Protocol::Sctp),
            Some(_) => None,
        }
    }

    /// Returns the name that nft(8) and other tools of Linux use.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
        }
    }
}

impl Filter {
    /// Returns whether this host's rules allow a connection from `peer` to `port` of `pod`.
    pub fn accepts(&self, pod: IpAddr, peer: IpAddr, protocol: Protocol, port: u16) -> bool {
        self.0.get(&pod).is_none_or(|rules| allow(rules.ingress.as_deref(), peer, protocol, port))
    }

    /// Returns whether this host's rules allow a connection from `pod` to `port` of `peer`.
    pub fn may_connect(&self, pod: IpAddr, peer: IpAddr, protocol: Protocol, port: u16) -> bool {
        self.0.get(&pod).is_none_or(|rules| allow(rules.egress.as_deref(), peer, protocol, port))
    }
}

fn allow(rules: Option<&[Allowed]>, peer: IpAddr, protocol: Protocol, port: u16) -> bool {
    let is_port = |ports: &Ports| ports.protocol == protocol && (ports.first..=ports.last).contains(&port);
    rules.is_none_or(|rules| {
        rules.iter().any(|rule| rule.peers.matches(peer) && (rule.ports.is_empty() || rule.ports.iter().any(is_port)))
    })
}

impl Peers {
    fn matches(&self, address: IpAddr) -> bool {
        match self {
            Peers::All => true,
            Peers::Pods(addresses) => addresses.contains(&address),
            Peers::Block { range, except } => {
                range.contains(address) && !except.iter().any(|except| except.contains(address))
            }
        }
    }
}

/// Sets the filter for new connections of this host's pods. The host itself can always reach its pods, as in
/// Kubernetes, where probes depend on it. Existing connections are not affected.
///
/// # Errors
/// `Unsupported` on a real machine.
pub fn set_filter(filter: Filter) -> io::Result<()> {
    backend::current().configure(KernelChange::Filter(filter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_needs_a_rule_with_its_peer_and_port() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let ports = vec![Ports { protocol: Protocol::Tcp, first: 80, last: 81 }];
        let block = Peers::Block { range: "10.0.0.0/8".parse().unwrap(), except: vec!["10.9.0.0/16".parse().unwrap()] };
        let pods = Peers::Pods(Arc::new([ip("192.0.2.1")].into()));
        let ingress = vec![Allowed { peers: block, ports: ports.clone() }, Allowed { peers: pods, ports: Vec::new() }];
        let rules = PodFilter { ingress: Some(ingress), egress: Some(Vec::new()) };
        let filter = Filter([(ip("10.1.1.1"), Arc::new(rules))].into_iter().collect());
        let accepts = |peer: &str, protocol, port| filter.accepts(ip("10.1.1.1"), ip(peer), protocol, port);
        assert!(accepts("10.2.0.1", Protocol::Tcp, 80) && accepts("10.2.0.1", Protocol::Tcp, 81));
        assert!(!accepts("10.2.0.1", Protocol::Tcp, 82) && !accepts("10.2.0.1", Protocol::Udp, 80));
        assert!(!accepts("10.9.0.1", Protocol::Tcp, 80) && !accepts("192.0.2.2", Protocol::Tcp, 80));
        assert!(accepts("192.0.2.1", Protocol::Sctp, 9), "without ports, all are allowed");
        assert!(!filter.may_connect(ip("10.1.1.1"), ip("10.2.0.1"), Protocol::Tcp, 80), "an empty list allows nothing");
        assert!(filter.accepts(ip("10.1.1.2"), ip("10.9.0.1"), Protocol::Tcp, 80), "a pod without rules accepts all");
    }
}
