//! The built-in Ingress controller as policies see it: a pod in `kube-system` on each node, at the gateway address of
//! the node's pods.

use crate::rules::{Endpoint, Namespaces, Peer};
use api::core::v1::Node;
use rt::net::{Peers, Range};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) struct Gateways {
    pod: Endpoint,
    /// The controller's addresses by node, each with the addresses of the node itself.
    nodes: BTreeMap<String, Vec<(IpAddr, Vec<IpAddr>)>>,
    all: Arc<BTreeSet<IpAddr>>,
}

impl Gateways {
    pub(crate) fn new() -> Self {
        let labels = [("app.kubernetes.io/name".to_owned(), "seaworthy-ingress".to_owned())].into();
        let pod = Endpoint { namespace: "kube-system".to_owned(), labels, ports: Vec::new(), is_local: false };
        Self { pod, nodes: BTreeMap::new(), all: Arc::default() }
    }

    /// Updates a node, which is `None` if it is gone. Returns whether any address changed.
    pub(crate) fn set(&mut self, name: &str, node: Option<&Node>) -> bool {
        let new = node.map(addresses);
        if self.nodes.get(name) == new.as_ref() {
            return false;
        }
        self.nodes.remove(name);
        self.nodes.extend(new.map(|new| (name.to_owned(), new)));
        self.all = Arc::new(self.nodes.values().flatten().map(|(gateway, _)| *gateway).collect());
        true
    }

    /// Returns the controllers that a peer selects: by labels, or by the addresses of their nodes.
    pub(crate) fn selected(&self, peer: &Peer, namespaces: &Namespaces) -> Option<Peers> {
        let addresses = match peer {
            Peer::All => return None,
            Peer::Pods(selection) => {
                selection.matches(*self.all.first()?, &self.pod, namespaces).then(|| self.all.clone())?
            }
            Peer::Block(block) => {
                let within =
                    self.nodes.values().flatten().filter(|(_, node)| node.iter().any(|ip| block.contains(*ip)));
                Arc::new(within.map(|(gateway, _)| *gateway).collect())
            }
        };
        (!addresses.is_empty()).then_some(Peers::Pods(addresses))
    }
}

fn addresses(node: &Node) -> Vec<(IpAddr, Vec<IpAddr>)> {
    let own = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let own = own.filter(|it| it.type_ == "InternalIP").filter_map(|it| it.address.parse().ok());
    let ranges = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten()).filter_map(|it| it.parse().ok());
    // The first address of the range is that of the node's tunnel.
    ranges.filter_map(|range: Range| Some((range.at(1)?, own.clone().chain([range.first()]).collect()))).collect()
}
