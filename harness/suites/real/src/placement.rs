//! The assignment of servers and nodes to machines.
//!
//! A schedule treats every server and node as a separate [`Host`], but one machine may run one of each. Machines are
//! numbered in the order of the inventory.

use faults::aim::{Host, Topology};
use hosts::{Inventory, Role};

/// Number of servers on local hosts.
pub(crate) const LOCAL_SERVERS: u32 = 3;

#[derive(Clone, Debug)]
pub(crate) struct Placement {
    /// The name of each machine.
    pub(crate) names: Vec<String>,
    /// The machine of each server.
    pub(crate) servers: Vec<usize>,
    /// The machine of each node.
    pub(crate) nodes: Vec<usize>,
}

impl Placement {
    pub(crate) fn of(inventory: &Inventory) -> Self {
        match inventory {
            Inventory::Loopback(names) | Inventory::Local(names) => {
                let (servers, nodes) = (0..names.len()).partition(|machine| *machine < LOCAL_SERVERS as usize);
                Self { names: names.clone(), servers, nodes }
            }
            Inventory::Remote(file) => {
                let with = |role| (0..file.hosts.len()).filter(|it| file.hosts[*it].roles.contains(&role)).collect();
                let names = file.hosts.iter().map(|entry| entry.name.clone()).collect();
                Self { names, servers: with(Role::Server), nodes: with(Role::Node) }
            }
        }
    }

    /// Returns the hosts that faults can target. Clients run in the testbed, so they are not among them.
    pub(crate) fn topology(&self) -> Topology {
        Topology { members: self.servers.len() as u32, client_hosts: 0, nodes: self.nodes.len() as u32 }
    }

    /// Returns the machine of a host of [`Placement::topology`].
    pub(crate) fn machine(&self, host: Host) -> usize {
        match host {
            Host::Member(member) => self.servers[member as usize],
            Host::Node(node) => self.nodes[node as usize],
            Host::Client(_) => unreachable!("the topology has no client hosts"),
        }
    }

    /// Returns the node that runs on a machine.
    pub(crate) fn node_on(&self, machine: usize) -> Option<u32> {
        (0..).zip(&self.nodes).find_map(|(node, own)| (*own == machine).then_some(node))
    }

    /// Returns whether any machine runs both a server and a node.
    pub(crate) fn is_shared(&self) -> bool {
        self.nodes.iter().any(|machine| self.servers.contains(machine))
    }
}
