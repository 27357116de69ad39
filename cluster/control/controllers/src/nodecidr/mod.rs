//! Pod CIDRs: each node gets a block of the cluster's IP range, and no two nodes have the same one.
//!
//! ```text
//! Node without podCIDR ─▶ lowest free block ─▶ patch, only for the version that was read
//! ```
//!
//! A node holds the block in its spec. It also holds a block that this process has just assigned to it, as long as a
//! node of that name exists. After that its pods hold the block while any of them exists in the store, because the
//! machine may still use their addresses. A new leader reads the blocks of nodes and pods from the caches. Only blocks
//! whose writes are not in the caches yet are kept in memory, for several new nodes in a row.
//!
//! A new leader cannot know the block of a deleted node whose pods have not reported an address yet. While there are
//! such pods, it takes the highest free block, which is the least likely to have been used. It does not wait for them,
//! because any user can bind a pod to a node that does not exist.
//!
//! **Invariant:** no two nodes hold the same block (`blocks_are_unique_across_deletions_and_new_leaders`).

use crate::{Config, lag};
use api::core::v1::{Node, NodeSpec, Pod};
use api::{ObjectExt, ObjectMeta};
use client::{By, Caches, Controller, Key, Now, Plan, Watch, Write};
use ipnet::{IpNet, Ipv4Net};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// A range of IPv4 addresses, divided into blocks of equal size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    network: Ipv4Net,
    block_bits: u8,
}

/// Number of a block in the range, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Block(u32);

/// Reason why a range cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    /// The string is not an IPv4 range.
    #[error("{0:?} is not an IPv4 CIDR range such as 10.244.0.0/16")]
    NotARange(String),
    /// Blocks of this size do not fit into the range, or there would be too many.
    #[error(
        "blocks of /{1} do not fit into {0}: choose a prefix that is 1 to 16 bits longer than the range's, and at \
         most /30"
    )]
    Blocks(String, u8),
}

impl Range {
    /// Parses a range in CIDR notation. `block_bits` is the prefix length of a block.
    ///
    /// # Errors
    /// The string is not a range, or the range cannot be divided into such blocks.
    pub fn parse(text: &str, block_bits: u8) -> Result<Self, RangeError> {
        let network = ipv4_network(text).ok_or_else(|| RangeError::NotARange(text.to_owned()))?;
        let bits = network.prefix_len();
        // No cluster has more than 65,536 nodes, and a /30 has no address left for a pod.
        if block_bits < bits || block_bits - bits > 16 || block_bits > 30 {
            return Err(RangeError::Blocks(text.to_owned(), block_bits));
        }
        Ok(Self { network, block_bits })
    }

    fn blocks(self) -> u32 {
        1 << (self.block_bits - self.network.prefix_len())
    }

    /// Returns the block that contains an address.
    fn block_of(self, address: Ipv4Addr) -> Option<Block> {
        let offset = u32::from(address).checked_sub(self.network.addr().to_bits())?;
        let block = offset >> (32 - u32::from(self.block_bits));
        (block < self.blocks()).then_some(Block(block))
    }

    /// Returns the blocks that overlap a CIDR. Empty if it is outside of this range.
    fn blocks_of(self, cidr: &str) -> Vec<Block> {
        let Some(cidr) = ipv4_network(cidr) else { return Vec::new() };
        let first = self.block_of(cidr.network().max(self.network.network()));
        let last = self.block_of(cidr.broadcast().min(self.network.broadcast()));
        first.zip(last).map(|(first, last)| (first.0..=last.0).map(Block).collect()).unwrap_or_default()
    }

    fn show(self, block: Block) -> Ipv4Net {
        let base = self.network.addr().to_bits() + (block.0 << (32 - u32::from(self.block_bits)));
        Ipv4Net::new_assert(base.into(), self.block_bits)
    }
}

/// Parses an IPv4 CIDR whose prefix is not empty.
fn ipv4_network(text: &str) -> Option<Ipv4Net> {
    match api::names::cidr(text)? {
        IpNet::V4(network) if network.prefix_len() > 0 => Some(network.trunc()),
        _ => None,
    }
}

/// The controller. Its keys are nodes.
pub struct NodeCidr {
    range: Result<Range, RangeError>,
    /// Blocks that this process gave to nodes or has seen on them, by name of the node.
    held: BTreeMap<String, BTreeSet<Block>>,
    /// The revisions of nodes and pods at which no block was free. Each waiting node would read all others again.
    exhausted_at: Option<[i64; 2]>,
}

impl NodeCidr {
    /// Creates the controller for the range in `config`. If that is invalid, nodes get a warning instead of a block.
    pub fn new(config: &Config) -> Self {
        Self {
            range: Range::parse(&config.cluster_cidr, config.node_cidr_mask_size),
            held: BTreeMap::new(),
            exhausted_at: None,
        }
    }
}

impl Controller for NodeCidr {
    fn name(&self) -> &'static str {
        "node-ipam-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        // The cache of pods is needed only for lookups: pods of deleted nodes hold their blocks.
        vec![Watch::own::<Node>(), Watch::lookup::<Pod>()]
    }

    fn restart(&mut self) {
        self.held.clear();
        self.exhausted_at = None;
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, _now: Now) -> Plan {
        let Some(node) = caches.get::<Node>("", &key.name) else { return Plan::nothing() };
        let range = match &self.range {
            Ok(range) => *range,
            Err(error) if cidrs(node).is_empty() => {
                let mut plan = Plan::nothing();
                plan.warn(&**node, "CIDRNotAvailable", error.to_string());
                return plan;
            }
            Err(_) => return Plan::nothing(),
        };
        let has: BTreeSet<Block> = cidrs(node).iter().flat_map(|cidr| range.blocks_of(cidr)).collect();
        if !cidrs(node).is_empty() {
            self.held.insert(key.name.clone(), has);
            return Plan::nothing();
        }
        if node.is_terminating() {
            return Plan::nothing();
        }
        // A pod that holds the block of a deleted node may be too new for the cache.
        if let Some(plan) = lag::catch_up::<Pod>(caches, &node.metadata) {
            return plan;
        }
        let revisions = Some([Node::resource(), Pod::resource()].map(|kind| caches.revision(kind)));
        let may_find = self.exhausted_at != revisions || self.held.contains_key(&key.name);
        let Some(block) = may_find.then(|| self.choose(range, caches, &key.name)).flatten() else {
            self.exhausted_at = revisions;
            mark::sometimes!("no pod CIDR is left");
            let mut plan = Plan::nothing();
            plan.note(&**node, "CIDRNotAvailable", format!("Node {} status is now: CIDRNotAvailable", key.name));
            plan.wait("no pod CIDR is available");
            plan.requeue(lag::POLL);
            return plan;
        };
        self.held.insert(key.name.clone(), BTreeSet::from([block]));
        Plan::write(assign_block(node, range.show(block)))
    }
}

impl NodeCidr {
    fn choose(&mut self, range: Range, caches: &Caches, node: &str) -> Option<Block> {
        self.release(caches);
        let given = self.held.get(node).and_then(|blocks| blocks.first().copied());
        let taken = taken(range, caches, node, &self.held);
        let is_free = |block: &Block| !taken.contains(block) && !has_pods(caches, range.show(*block));
        let mut free = (0..range.blocks()).map(Block).filter(is_free);
        given.filter(is_free).or_else(|| if self.has_unknown_block(caches) { free.next_back() } else { free.next() })
    }

    /// Forgets the blocks of deleted nodes that have no pods left.
    fn release(&mut self, caches: &Caches) {
        self.held.retain(|name, _| caches.get::<Node>("", name).is_some() || caches.pods_on(name).next().is_some());
    }

    /// Returns whether a pod may still report an address from the block of a node that was deleted before this process
    /// saw it.
    fn has_unknown_block(&self, caches: &Caches) -> bool {
        let is_unknown = |name: &&str| !self.held.contains_key(*name) && caches.get::<Node>("", name).is_none();
        let mut pods = caches.nodes_of_pods().filter(is_unknown).flat_map(|name| caches.pods_on(name));
        pods.any(|pod| pod.status.as_ref().is_none_or(|status| status.pod_ip.is_none()))
    }
}

/// Returns the blocks that nodes hold, except the node with this name.
fn taken(range: Range, caches: &Caches, name: &str, held: &BTreeMap<String, BTreeSet<Block>>) -> BTreeSet<Block> {
    let others = held.iter().filter(|(other, _)| *other != name);
    let mut taken: BTreeSet<Block> = others.flat_map(|(_, blocks)| blocks.iter().copied()).collect();
    for node in caches.all::<Node>() {
        taken.extend(cidrs(node).iter().flat_map(|cidr| range.blocks_of(cidr)));
    }
    taken
}

/// Returns whether a pod has an address in a block. After a change of leader, that is all that is known of a deleted
/// node's block.
fn has_pods(caches: &Caches, block: Ipv4Net) -> bool {
    let subnets = (block.network()..=block.broadcast()).step_by(256);
    let pods = subnets.flat_map(|subnet| caches.related::<Pod>(By::Subnet(subnet)));
    pods.filter_map(|pod| pod.status.as_ref()?.pod_ip.as_ref()?.parse::<Ipv4Addr>().ok()).any(|ip| block.contains(&ip))
}

/// Returns all CIDRs in a node's spec.
fn cidrs(node: &Node) -> BTreeSet<&str> {
    let Some(spec) = &node.spec else { return BTreeSet::new() };
    let one = spec.pod_cidr.as_deref().filter(|cidr| !cidr.is_empty());
    one.into_iter().chain(spec.pod_cidrs.iter().flatten().map(String::as_str)).collect()
}

/// Creates the write that gives a node its block, if the node has not changed since it was read without one.
fn assign_block(node: &Node, cidr: Ipv4Net) -> Write {
    let cidr = cidr.to_string();
    let patch = Node {
        metadata: ObjectMeta {
            uid: Some(node.uid().to_owned()),
            resource_version: Some(node.resource_version().to_owned()),
            ..ObjectMeta::default()
        },
        spec: Some(NodeSpec { pod_cidr: Some(cidr.clone()), pod_cidrs: Some(vec![cidr]), ..NodeSpec::default() }),
        status: None,
    };
    Write::patch(node, &patch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Fake;
    use api::Timestamp;
    use api::core::v1::{PodSpec, PodStatus};
    use expect_test::expect;
    use std::time::Duration;

    fn now() -> Now {
        Now { wall: Timestamp::UNIX_EPOCH, monotonic: Duration::ZERO }
    }

    fn a_node(name: &str, cidr: Option<&str>) -> Node {
        Node {
            metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
            spec: Some(NodeSpec { pod_cidr: cidr.map(str::to_owned), ..NodeSpec::default() }),
            status: None,
        }
    }

    fn a_pod(name: &str, node: &str, ip: Option<&str>) -> Pod {
        Pod {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                namespace: Some("default".to_owned()),
                ..ObjectMeta::default()
            },
            spec: Some(PodSpec { node_name: Some(node.to_owned()), ..PodSpec::default() }),
            status: Some(PodStatus { pod_ip: ip.map(str::to_owned), ..PodStatus::default() }),
        }
    }

    fn controller(range: &str, bits: u8) -> NodeCidr {
        let config = Config { cluster_cidr: range.to_owned(), node_cidr_mask_size: bits, ..Config::default() };
        NodeCidr::new(&config)
    }

    fn settle(fake: &mut Fake, controller: &mut NodeCidr) {
        let names: Vec<String> = fake.caches.all::<Node>().map(|node| node.name().to_owned()).collect();
        // All plans see the same caches, without the writes of the others.
        let caches = fake.caches.clone();
        let plans: Vec<Plan> =
            names.iter().map(|name| controller.reconcile(&caches, &Key::new("", name), now())).collect();
        plans.iter().for_each(|plan| fake.perform(plan).unwrap());
        for name in names {
            assert!(controller.reconcile(&fake.caches, &Key::new("", &name), now()).is_empty());
        }
    }

    fn show(fake: &Fake) -> String {
        let nodes = fake.caches.all::<Node>();
        let show = |node: &std::sync::Arc<Node>| {
            format!("{}={}", node.name(), node.spec.as_ref().unwrap().pod_cidr.as_deref().unwrap_or("-"))
        };
        nodes.map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn nodes_get_the_lowest_free_blocks_all_different() {
        let (mut fake, mut controller) = (Fake::new(), controller("10.244.0.0/16", 24));
        fake.put(a_node("a", None));
        fake.put(a_node("b", Some("10.244.1.0/24")));
        fake.put(a_node("c", None));
        fake.put(a_node("d", None));
        settle(&mut fake, &mut controller);
        expect!["a=10.244.0.0/24 b=10.244.1.0/24 c=10.244.2.0/24 d=10.244.3.0/24"].assert_eq(&show(&fake));
    }

    #[test]
    fn a_block_is_free_again_when_its_node_is_gone_with_all_pods() {
        let (mut fake, mut first) = (Fake::new(), controller("10.244.0.0/16", 24));
        fake.put(a_node("a", None));
        settle(&mut fake, &mut first);
        fake.put(a_pod("p", "a", None));
        fake.remove::<Node>("", "a");
        fake.put(a_node("b", None));
        settle(&mut fake, &mut first);
        expect!["b=10.244.1.0/24"].assert_eq(&show(&fake));
        // A new leader learns the block from the pod's address.
        fake.put(a_pod("p", "a", Some("10.244.0.9")));
        fake.put(a_node("c", None));
        let mut second = controller("10.244.0.0/16", 24);
        settle(&mut fake, &mut second);
        expect!["b=10.244.1.0/24 c=10.244.2.0/24"].assert_eq(&show(&fake));
        fake.remove::<Pod>("default", "p");
        fake.put(a_node("d", None));
        settle(&mut fake, &mut second);
        expect!["b=10.244.1.0/24 c=10.244.2.0/24 d=10.244.0.0/24"].assert_eq(&show(&fake));
    }

    #[test]
    fn a_new_leader_avoids_the_block_of_a_deleted_node_whose_pod_has_no_address_yet() {
        let mut fake = Fake::new();
        fake.put(a_pod("p", "deleted", None));
        fake.put(a_node("b", None));
        settle(&mut fake, &mut controller("10.244.0.0/16", 24));
        expect!["b=10.244.255.0/24"].assert_eq(&show(&fake));
    }

    #[test]
    fn a_new_node_costs_no_read_of_the_starting_pods_of_others() {
        let mut fake = Fake::new();
        fake.put(a_node("a", Some("10.244.0.0/24")));
        for number in 0..100 {
            fake.put(a_pod(&format!("p{number}"), "a", None));
        }
        fake.put(a_node("b", None));
        let caches = fake.caches.clone().counting();
        let plan = controller("10.244.0.0/16", 24).reconcile(&caches, &Key::new("", "b"), now());
        assert_eq!((plan.writes.len(), caches.reads()), (1, 2));
    }

    #[test]
    fn a_node_gets_no_block_while_the_cache_of_pods_is_older() {
        let mut caches = Caches::new();
        let mut node = a_node("b", None);
        node.metadata.resource_version = Some("7".to_owned());
        caches.store_mut::<Node>().put(std::sync::Arc::new(node));
        let plan = |caches: &Caches| controller("10.244.0.0/16", 24).reconcile(caches, &Key::new("", "b"), now());
        caches.store_mut::<Pod>().seen(6);
        assert!(plan(&caches).is_empty() && !plan(&caches).needs.is_empty());
        caches.store_mut::<Pod>().seen(7);
        assert!(!plan(&caches).is_empty());
    }

    #[test]
    fn blocks_are_unique_across_deletions_and_new_leaders() {
        let mut fake = Fake::new();
        let mut current = controller("10.244.0.0/20", 24);
        for step in 0u32..200 {
            let name = format!("n{}", step * 7 % 13);
            match step % 5 {
                0 => current = controller("10.244.0.0/20", 24),
                1 if fake.caches.get::<Node>("", &name).is_some() => fake.remove::<Node>("", &name),
                1..5 if fake.caches.get::<Node>("", &name).is_none() => drop(fake.put(a_node(&name, None))),
                _ => {}
            }
            settle(&mut fake, &mut current);
            let all: Vec<String> = fake.caches.all::<Node>().flat_map(|node| node.spec.clone()?.pod_cidr).collect();
            assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len(), "{all:?}");
            assert_eq!(all.len(), fake.caches.all::<Node>().count());
        }
    }

    #[test]
    fn a_node_waits_when_there_is_no_block() {
        let (mut fake, mut controller) = (Fake::new(), controller("10.244.0.0/24", 24));
        fake.put(a_node("a", None));
        fake.put(a_node("b", None));
        settle(&mut fake, &mut controller);
        expect!["a=10.244.0.0/24 b=-"].assert_eq(&show(&fake));
        let plan = controller.reconcile(&fake.caches, &Key::new("", "b"), now());
        assert_eq!(plan.requeue_after, Some(lag::POLL));
        assert_eq!(plan.notes[0].reason, "CIDRNotAvailable");
    }

    #[test]
    fn a_cidr_of_another_size_holds_every_block_that_it_overlaps() {
        let range = Range::parse("10.244.0.0/20", 24).unwrap();
        let blocks = |cidr| range.blocks_of(cidr).iter().map(|block| block.0.to_string()).collect::<Vec<_>>().join(" ");
        expect!["3"].assert_eq(&blocks("10.244.3.0/24"));
        expect!["4 5 6 7"].assert_eq(&blocks("10.244.4.0/22"));
        expect!["5"].assert_eq(&blocks("10.244.5.128/25"));
        expect!["0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15"].assert_eq(&blocks("10.0.0.0/8"));
        expect![""].assert_eq(&blocks("10.244.16.0/24"));
        expect![""].assert_eq(&blocks("fd00::/64"));
    }

    #[test]
    fn invalid_ranges_are_rejected() {
        assert!(Range::parse("10.244.0.0", 24).is_err());
        assert!(Range::parse("fd00::/64", 24).is_err());
        assert!(Range::parse("10.244.0.0/16", 12).is_err());
        assert!(Range::parse("10.0.0.0/8", 30).is_err());
        assert!(Range::parse("10.244.0.0/0", 8).is_err());
    }
}
