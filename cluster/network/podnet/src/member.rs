//! The fields of a Node that the pod network uses.

use api::core::v1::Node;
use api::{ObjectExt, Timestamp, is_node_ready};
use linux::network::Range;
use std::net::IpAddr;

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// Time of its registration. Of two nodes with the same addresses, the older one keeps them.
    pub(crate) created: Option<Timestamp>,
    /// Addresses at which other nodes reach it.
    pub(crate) addresses: Vec<IpAddr>,
    /// Ranges of its pods.
    pub(crate) ranges: Vec<Range>,
    pub(crate) is_ready: bool,
}

impl Member {
    /// Extracts the fields from a Node. Skips invalid addresses and ranges.
    pub(crate) fn of(node: &Node) -> Member {
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let addresses = addresses.filter(|it| it.type_ == "InternalIP").filter_map(|it| it.address.parse().ok());
        let ranges = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
        // Hollow pods have loopback addresses, which no other machine can reach.
        let ranges =
            ranges.filter_map(|range| range.parse().ok()).map(Range::canonical).filter(|it| !it.first().is_loopback());
        Member {
            name: node.name().to_owned(),
            created: node.metadata.creation_timestamp.as_ref().map(|time| time.0),
            addresses: addresses.collect(),
            ranges: ranges.collect(),
            is_ready: is_node_ready(node),
        }
    }

    /// Returns its first address of a family.
    pub(crate) fn address(&self, is_ipv4: bool) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|ip| ip.is_ipv4() == is_ipv4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::{NodeAddress, NodeSpec, NodeStatus};

    #[test]
    fn a_member_has_the_pod_ranges_of_its_node() {
        let address = |type_: &str, address: &str| NodeAddress { type_: type_.to_owned(), address: address.to_owned() };
        let mut node = Node::default();
        node.metadata.name = Some("a".to_owned());
        let cidrs = ["10.42.1.7/24", "fd42:0:0:1::/64", "127.1.0.0/16", "nonsense"].map(str::to_owned).to_vec();
        node.spec = Some(NodeSpec { pod_cidrs: Some(cidrs), ..NodeSpec::default() });
        let addresses = vec![address("Hostname", "a"), address("InternalIP", "192.0.2.2")];
        node.status = Some(NodeStatus { addresses: Some(addresses), ..NodeStatus::default() });
        let member = Member::of(&node);
        assert_eq!(member.ranges.iter().map(Range::to_string).collect::<Vec<_>>(), ["10.42.1.0/24", "fd42:0:0:1::/64"]);
        assert_eq!((member.address(true), member.address(false)), (Some([192, 0, 2, 2].into()), None));
        let ends: Vec<_> = member.ranges.iter().map(|it| it.last().to_string()).collect();
        assert_eq!(ends, ["10.42.1.255", "fd42::1:ffff:ffff:ffff:ffff"]);
    }
}
