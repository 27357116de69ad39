//! Assigns pod ranges to nodes, and reports the ranges that conflict with something else.
//!
//! **Invariant:** all nodes agree which of two nodes has a range that both claim: the one that registered first.

use crate::member::Member;
use crate::plan::others;
use crate::view::Trouble;
use crate::{PROTOCOL, PodNetworkConfig, TUNNEL};
use linux::network::Range;
use linux::network::links::{Entry, Links, Route};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const OTHER_RANGE: &str = "start the servers with another range for pods, such as --pod-cidr 10.244.0.0/16";

/// Returns the pod ranges of nodes. Conflicting ranges are omitted and reported as troubles.
pub(crate) fn claims<'a>(
    config: &PodNetworkConfig,
    members: &'a [Member],
    links: &Links,
    is_here: &impl Fn(&Member) -> bool,
) -> (Vec<(&'a Member, Range)>, Vec<Trouble>) {
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by_key(|member| (member.created, &member.name));
    let machine = Machine::new(&members, links);
    // Keyed by first address. The ranges do not overlap.
    let mut claims: BTreeMap<IpAddr, (&Member, Range)> = BTreeMap::new();
    let mut troubles = Vec::new();
    for member in members {
        for range in &member.ranges {
            let (first, last) = (range.first(), range.last());
            // Of the ranges that start before this one ends, only the last needs to be checked for overlap.
            let before = claims.range(..=last).next_back().map(|(_, claim)| claim);
            let conflict = if let Some((other, taken)) = before.filter(|(_, taken)| taken.overlaps(*range)) {
                Some(format!(
                    "the range {taken} of node {}: delete the Node {}, so that it gets another range when it registers \
                     again",
                    other.name, member.name
                ))
            } else if config.services.overlaps(*range) {
                Some(format!("the range {} of Services: {OTHER_RANGE}", config.services))
            } else {
                machine.conflict(*range, first, last, is_here(member))
            };
            match conflict {
                None => drop(claims.insert(first, (member, *range))),
                Some(conflict) => troubles.push(Trouble {
                    text: format!("the range {range} of the pods of node {} overlaps {conflict}", member.name),
                    is_fault: member.name == config.node,
                }),
            }
        }
    }
    (claims.into_values().collect(), troubles)
}

/// The addresses and networks that are already in use on this machine.
struct Machine<'a> {
    /// Addresses of all nodes.
    nodes: BTreeSet<IpAddr>,
    /// Addresses of interfaces that have a subnet, each with that subnet.
    near: Vec<(&'a str, IpAddr, Range)>,
    /// Routes that other programs have created.
    routes: Vec<&'a Route>,
}

impl<'a> Machine<'a> {
    fn new(members: &[&Member], links: &'a Links) -> Machine<'a> {
        let nodes = members.iter().flat_map(|member| member.addresses.iter().copied()).collect();
        let near = others(links).flat_map(|it| it.addresses.iter().map(|(ip, near)| (it.name.as_str(), *ip, *near)));
        let routes = links.entries.iter().filter_map(|entry| match entry {
            Entry::Route(route) => Some(route).filter(|it| it.protocol != PROTOCOL && it.interface != TUNNEL),
            Entry::Tunnel(_) | Entry::Address { .. } | Entry::Neighbour { .. } | Entry::Machine { .. } => None,
        });
        // The plugin gives each pod's interface a single address from the range, without a subnet.
        Machine { nodes, near: near.filter(|(_, _, near)| !is_single(*near)).collect(), routes: routes.collect() }
    }

    /// Describes an existing use of a range's addresses, with the remedy. Larger networks that contain the range do not
    /// count: they only lose these addresses.
    fn conflict(&self, range: Range, first: IpAddr, last: IpAddr, is_here: bool) -> Option<String> {
        if let Some(ip) = self.nodes.range(first..=last).next() {
            return Some(format!("the address {ip} of a node: {OTHER_RANGE}"));
        }
        if let Some((interface, _, near)) = self.near.iter().find(|(_, ip, _)| range.contains(*ip)) {
            return Some(format!("the network {near} of this machine's interface {interface}: {OTHER_RANGE}"));
        }
        let mut inside = self.routes.iter().filter(|it| range.prefix() <= it.to.prefix() && range.overlaps(it.to));
        // Each pod of this node has a host route.
        let Route { to, interface, .. } = inside.find(|it| !(is_here && is_single(it.to)))?;
        let through = if interface.is_empty() { String::new() } else { format!(" through {interface}") };
        Some(format!(
            "this machine's route to {to}{through}: if another pod network left it behind, remove it with `ip route \
             delete {to}`, or else {OTHER_RANGE}"
        ))
    }
}

/// Returns whether a range has one address only.
pub(crate) fn is_single(range: Range) -> bool {
    range.size() == 1
}
