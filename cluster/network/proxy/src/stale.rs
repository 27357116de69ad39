//! Stale UDP flows, which the kernel still sends to a destination that is not an endpoint of their Service.
//!
//! Rules apply only to the first packet of a flow. A TCP connection to a removed endpoint fails by itself, but a UDP
//! client that keeps sending would be black-holed forever. Such flows are found by comparing the whole conntrack table
//! with the Services, because following events would miss those that began in between.

use crate::service::Port;
use crate::tables::Tables;
use linux::network::Connection;
use rt::net::Protocol;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The endpoints that may keep their existing flows, by requested address and by node port.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Flows {
    addresses: BTreeMap<SocketAddr, Vec<SocketAddr>>,
    /// Keyed by whether the address is IPv4, and by port.
    node_ports: BTreeMap<(bool, u16), Vec<SocketAddr>>,
}

impl Flows {
    pub(crate) fn new(tables: &Tables) -> Flows {
        let mut flows = Flows::default();
        for service in tables.services().values().map(|service| &service.exposure) {
            let is_udp = |port: &&Port| port.protocol == Protocol::Udp;
            for port in service.ports.iter().filter(is_udp) {
                let external = service.external_ips.iter().chain(&service.balancer_ips);
                for ip in service.cluster_ips.iter().chain(external.filter(|ip| !port.withheld.contains(ip))) {
                    // The first Service that claims an address has it, as in the rules.
                    let at = SocketAddr::new(*ip, port.number);
                    flows.addresses.entry(at).or_insert_with(|| port.serving.clone());
                    if let Some(node_port) = port.node_port {
                        let at = (ip.is_ipv4(), node_port);
                        flows.node_ports.entry(at).or_insert_with(|| port.serving.clone());
                    }
                }
            }
        }
        flows
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// Returns whether a flow has to be deleted: its server is not an endpoint of the requested Service, or it bypassed
    /// a Service that did not exist when it began. `node` has the addresses of the node.
    pub(crate) fn is_stale(&self, flow: &Connection, node: &[IpAddr]) -> bool {
        let at = flow.requested;
        let by_port = || {
            let is_here = !at.ip().is_loopback() && node.contains(&at.ip());
            self.node_ports.get(&(at.is_ipv4(), at.port())).filter(|_| is_here)
        };
        let serving = self.addresses.get(&at).or_else(by_port);
        serving.is_some_and(|serving| !serving.contains(&flow.server))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn only_flows_to_serving_endpoints_are_kept() {
        let mut tables = Tables::new("node", "cluster.local");
        let (key, service, mut slice) = testing::parse("web 10.96.0.1 port=30080 external=203.0.113.1 to=a,b");
        let leaving = slice.endpoints.as_mut().unwrap()[0].conditions.as_mut().unwrap();
        (leaving.ready, leaving.terminating) = (Some(false), Some(true));
        tables.update(&key, Some(&service), [&slice].into_iter());
        let flows = Flows::new(&tables);
        let is_stale = |requested: &str, server: &str| {
            let [client, requested, server] = ["10.42.0.9:4000", requested, server].map(|it| it.parse().unwrap());
            let flow = Connection { protocol: Protocol::Udp, client, requested, server, id: 1 };
            flows.is_stale(&flow, &["10.9.0.1".parse().unwrap(), "127.0.0.1".parse().unwrap()])
        };
        for requested in ["10.96.0.1:80", "203.0.113.1:80", "10.9.0.1:30080"] {
            assert!(!is_stale(requested, "10.42.0.2:8080"), "an endpoint that leaves keeps what it has");
            assert!(!is_stale(requested, "10.42.0.3:8080"));
            assert!(is_stale(requested, "10.42.0.4:8080") && is_stale(requested, "10.42.0.3:8081"));
            assert!(is_stale(requested, requested), "it went past the Service");
        }
        for others in ["10.96.0.1:81", "8.8.8.8:30080", "127.0.0.1:30080"] {
            assert!(!is_stale(others, others), "{others}");
        }
    }
}
