//! The network between the pods of different nodes.
//!
//! ```text
//! Nodes ──informer──▶ members ──┐
//!                               ├─▶ plan (pure) ──▶ changes ──▶ the kernel's routes, VXLAN device
//! interfaces, routes ───────────┘        └──▶ troubles ──▶ PodNetworkView ──▶ the node's Ready condition
//! ```
//!
//! Each node has a range of addresses for its pods, `spec.podCIDRs`. A node on the same network segment is the next hop
//! to its pods. Packets to the pods of other nodes go through a VXLAN device, whose entries are derived from the Nodes:
//! the nodes exchange nothing. Packets keep the pod's address as their source.
//!
//! Packets that leave the cluster get the node's address as their source, including those to other nodes' own
//! addresses: an outside machine has no route back to a pod, and a node's firewall may allow only node addresses.
//!
//! An unused address in the node's own range is rejected as unreachable. So connections to a deleted pod fail
//! immediately, and any node can check whether packets reach this one; see `reach`.
//!
//! Limits: nodes must reach each other at their first `InternalIP` of a family, without address translation. Packets in
//! the tunnel are not encrypted. A machine can have nodes of one cluster only.
//!
//! **Invariant:** of the kernel's routes and links, only routes with the protocol number [`PROTOCOL`] and what belongs
//! to the device [`TUNNEL`] are ever changed (`changes_only_its_own_entries`).

mod apply;
pub mod check;
mod claims;
mod forwarding;
mod member;
mod plan;
mod reach;
mod view;

pub use apply::{pod_mtu, remove, run};
pub use view::PodNetworkView;

use linux::network::Range;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

/// Name of the VXLAN device. The kernel allows 15 characters.
pub const TUNNEL: &str = "seaworthy-pods";
/// Number that marks our routes as `proto` in the output of `ip route`. No other program is known to use it.
pub const PROTOCOL: u8 = 119;
/// Default VXLAN network identifier. It differs from that of other pod networks, such as flannel's 1, because two
/// devices of a machine cannot share one.
const DEFAULT_VNI: u32 = 7377;
/// Default UDP port of the tunnel. It is the Linux default, which cluster firewalls often allow already.
const DEFAULT_PORT: u16 = 8472;

/// Configuration of a node's pod network.
#[derive(Clone, Debug)]
pub struct PodNetworkConfig {
    pub network: PodNetwork,
    /// Name of this node.
    pub node: String,
    /// Address at which other nodes reach this one.
    pub ip: IpAddr,
    /// Ranges of all pods of the cluster.
    pub pods: Vec<Range>,
    /// Range of Services.
    pub services: Range,
    /// The VXLAN network identifier, the same on all nodes.
    pub vni: u32,
    /// UDP port of the tunnel, the same on all nodes.
    pub port: u16,
    /// The view in which problems are published.
    pub view: Arc<PodNetworkView>,
}

impl PodNetworkConfig {
    /// Returns a configuration with default settings.
    pub fn new(node: &str, ip: IpAddr, pods: Vec<Range>, services: Range) -> Self {
        let (network, view) = (PodNetwork::default(), Arc::default());
        Self { network, node: node.to_owned(), ip, pods, services, vni: DEFAULT_VNI, port: DEFAULT_PORT, view }
    }
}

/// How packets reach the pods of other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PodNetwork {
    /// By routes to nodes on the same network segment, and by VXLAN to others.
    #[default]
    Routes,
    /// By VXLAN to all nodes: for networks that drop packets with pods' addresses, such as those of clouds that check
    /// sources.
    Vxlan,
    /// By a plug-in that the user has installed.
    None,
}

impl PodNetwork {
    const ALL: [(PodNetwork, &'static str); 3] =
        [(PodNetwork::Routes, "routes"), (PodNetwork::Vxlan, "vxlan"), (PodNetwork::None, "none")];
}

impl fmt::Display for PodNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::ALL.iter().find(|(it, _)| it == self).map_or("", |(_, name)| name))
    }
}

impl FromStr for PodNetwork {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().find(|(_, name)| *name == text).map(|(it, _)| *it);
        found.ok_or_else(|| format!("{text:?} is not a pod network: choose routes, vxlan or none"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_network_names_round_trip() {
        for (network, name) in PodNetwork::ALL {
            assert_eq!((network.to_string().as_str(), name.parse()), (name, Ok(network)));
        }
        assert!("flannel".parse::<PodNetwork>().is_err());
    }
}
