//! Checks whether packets reach the pods of other nodes.
//!
//! A firewall between the nodes, or a network that drops packets with pod addresses, causes no error, only timeouts. So
//! each node connects to an unused address in the range of every other node. The other node rejects it as unreachable,
//! which shows that packets get through in both directions. No firewall on that node treats the packet as local, and
//! nothing has to listen there.

use crate::plan::PodPath;
use crate::view::{PodNetworkView, Trouble};
use rt::net::TcpStream;
use rt::time::{sleep, timeout};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Interval between rounds of probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout of a probe. The kernel retransmits a lost packet after one second.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of failed rounds before a node counts as unreachable. It may just be starting.
const FAILURE_THRESHOLD: u32 = 2;
/// Any port works. This is the port of the discard protocol.
const DISCARD_PORT: u16 = 9;

/// Paths to other nodes, by node name.
pub(crate) type PodPaths = Arc<Mutex<BTreeMap<String, PodPath>>>;

/// Probes all nodes in turn, forever.
pub(crate) async fn run(ways: PodPaths, port: u16, view: Arc<PodNetworkView>) {
    let mut silent = FailureCounts::default();
    loop {
        sleep(PROBE_INTERVAL).await;
        let ways = rt::lock(&ways).clone();
        let mut answered = BTreeSet::new();
        for (node, way) in &ways {
            if is_reachable(way).await {
                answered.insert(node.clone());
            }
        }
        view.set_nodes(silent.round(&ways, &answered, port));
    }
}

/// Number of consecutive failed rounds, by node name.
#[derive(Default)]
struct FailureCounts(BTreeMap<String, u32>);

impl FailureCounts {
    /// Records a round, and returns the nodes that have been unreachable for too long.
    fn round(&mut self, ways: &BTreeMap<String, PodPath>, answered: &BTreeSet<String>, port: u16) -> Vec<Trouble> {
        let silent = ways.keys().filter(|node| !answered.contains(*node));
        self.0 = silent.map(|node| (node.clone(), self.0.get(node).map_or(1, |rounds| rounds + 1))).collect();
        let lost = ways.iter().filter(|(node, _)| self.0.get(*node).is_some_and(|rounds| *rounds >= FAILURE_THRESHOLD));
        lost.map(|(node, way)| trouble(node, way, port)).collect()
    }
}

async fn is_reachable(way: &PodPath) -> bool {
    let address = SocketAddr::new(way.probe, DISCARD_PORT).to_string();
    match timeout(PROBE_TIMEOUT, TcpStream::connect(&address)).await {
        Ok(Err(error)) => error.kind() != ErrorKind::TimedOut,
        Ok(Ok(_)) => true,
        Err(_) => false,
    }
}

/// Describes a node that does not respond.
fn trouble(node: &str, way: &PodPath, port: u16) -> Trouble {
    let PodPath { interface, node: ip, .. } = way;
    let remedy = if way.by_tunnel {
        format!(
            "let UDP port {port} pass between this node and {ip}, and if it does, turn off the faulty checksums of the \
             network card with `ethtool -K {interface} tx-checksum-ip-generic off`"
        )
    } else {
        format!(
            "let the network between this node and {ip} pass packets with pods' addresses, for which clouds have a \
             setting at each machine, or set the pod network of all nodes to vxlan"
        )
    };
    Trouble { text: format!("the pods of node {node} do not answer: {remedy}"), is_fault: false }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn a_node_is_reported_when_it_stays_unreachable() {
        let way = |by_tunnel| PodPath {
            probe: [10, 42, 2, 255].into(),
            interface: "eth0".to_owned(),
            node: [192, 0, 2, 3].into(),
            by_tunnel,
        };
        let ways = BTreeMap::from([("b".to_owned(), way(false)), ("c".to_owned(), way(true))]);
        let mut silent = FailureCounts::default();
        // Each word lists the nodes that respond in a round.
        let mut output = String::new();
        for answered in ["", "b", "", "bc", ""] {
            let answered = answered.chars().map(String::from).collect();
            let lost = silent.round(&ways, &answered, 8472);
            output += &format!("{} silent\n", lost.len());
            lost.iter().for_each(|it| output += &format!("  {}\n", it.text));
        }
        silent.round(&BTreeMap::new(), &BTreeSet::new(), 8472);
        assert!(silent.0.is_empty());
        expect![[r#"
            0 silent
            1 silent
              the pods of node c do not answer: let UDP port 8472 pass between this node and 192.0.2.3, and if it does, turn off the faulty checksums of the network card with `ethtool -K eth0 tx-checksum-ip-generic off`
            1 silent
              the pods of node c do not answer: let UDP port 8472 pass between this node and 192.0.2.3, and if it does, turn off the faulty checksums of the network card with `ethtool -K eth0 tx-checksum-ip-generic off`
            0 silent
            0 silent
        "#]].assert_eq(&output);
    }
}
