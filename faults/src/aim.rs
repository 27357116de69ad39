//! Resolution of a fault's target into hosts and network links.

use crate::{Cut, Target};

/// A host of a trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    /// The host of the store member with this index.
    Member(u32),
    /// The client host with this index.
    Client(u32),
    /// The node with this index.
    Node(u32),
}

/// The numbers of hosts in a trial.
#[derive(Clone, Copy, Debug)]
pub struct Topology {
    /// Members of the store.
    pub members: u32,
    /// Hosts with clients on them.
    pub client_hosts: u32,
    /// Hosts that run pods.
    pub nodes: u32,
}

/// The state of the cluster when a fault is injected. Used to resolve the fault's target.
#[derive(Clone, Debug, Default)]
pub struct Situation {
    /// The member that most recently reported being leader.
    pub leader: Option<u32>,
    /// The members that consider themselves leader.
    pub leading: Vec<u32>,
    /// The member that runs the leading controllers.
    pub controllers: Option<u32>,
    /// The member that runs the leading scheduler.
    pub scheduler: Option<u32>,
    /// The host that emitted the event which triggered this fault.
    pub marked: Option<Host>,
}

impl Topology {
    /// Returns whether the trial has this host.
    pub fn has(self, host: Host) -> bool {
        match host {
            Host::Member(member) => member < self.members,
            Host::Client(client) => client < self.client_hosts,
            Host::Node(node) => node < self.nodes,
        }
    }

    /// Returns all hosts of the trial.
    pub fn hosts(self) -> impl Iterator<Item = Host> {
        let nodes = (0..self.nodes).map(Host::Node);
        (0..self.members).map(Host::Member).chain((0..self.client_hosts).map(Host::Client)).chain(nodes)
    }
}

impl Host {
    /// Returns the member's index if this host is a member.
    pub fn member(self) -> Option<u32> {
        match self {
            Host::Member(member) => Some(member),
            Host::Client(_) | Host::Node(_) => None,
        }
    }

    /// Returns the client host's index if this host runs clients.
    pub fn client(self) -> Option<u32> {
        match self {
            Host::Client(client) => Some(client),
            Host::Member(_) | Host::Node(_) => None,
        }
    }

    /// Returns the node's index if this host is a node.
    pub fn node(self) -> Option<u32> {
        match self {
            Host::Node(node) => Some(node),
            Host::Member(_) | Host::Client(_) => None,
        }
    }
}

/// Returns the hosts that a fault affects. Skips hosts that do not exist, which an edited schedule can name.
pub fn resolve(target: &Target, situation: &Situation, topology: Topology) -> Vec<Host> {
    let leader = situation.leader.unwrap_or(0);
    let hosts = match target {
        Target::Member(member) => vec![Host::Member(*member)],
        Target::Members(members) => members.iter().copied().map(Host::Member).collect(),
        Target::Leader => vec![Host::Member(leader)],
        Target::Leaders if !situation.leading.is_empty() => {
            situation.leading.iter().copied().map(Host::Member).collect()
        }
        Target::Leaders => vec![Host::Member(leader)],
        Target::Follower => vec![Host::Member((leader + 1) % topology.members.max(1))],
        Target::Controllers => vec![Host::Member(situation.controllers.unwrap_or(0))],
        Target::Scheduler => vec![Host::Member(situation.scheduler.unwrap_or(0))],
        Target::Marked => vec![situation.marked.unwrap_or(Host::Member(0))],
        Target::Client(client) => vec![Host::Client(*client)],
        Target::Node(node) => vec![Host::Node(*node)],
        Target::Nodes(nodes) => nodes.iter().copied().map(Host::Node).collect(),
        Target::Hosts { members, nodes } => {
            members.iter().copied().map(Host::Member).chain(nodes.iter().copied().map(Host::Node)).collect()
        }
        // Only the cluster knows where they are.
        Target::Pods(_) => Vec::new(),
    };
    hosts.into_iter().filter(|host| topology.has(*host)).collect()
}

/// Returns the directed links between these hosts and all others, in both directions.
pub fn links_of(hosts: &[Host], topology: Topology) -> impl Iterator<Item = (Host, Host)> {
    links_from(hosts, topology).flat_map(|(from, to)| [(from, to), (to, from)])
}

/// Returns the directed links from these hosts to all others.
pub fn links_from(hosts: &[Host], topology: Topology) -> impl Iterator<Item = (Host, Host)> {
    let others: Vec<Host> = topology.hosts().filter(|host| !hosts.contains(host)).collect();
    hosts.iter().flat_map(move |from| others.clone().into_iter().map(move |to| (*from, to)))
}

/// Returns the directed links from the other members to the members among `hosts`.
pub fn lagging_links(hosts: &[Host], topology: Topology) -> impl Iterator<Item = (Host, Host)> {
    links_from(hosts, topology).filter(is_between_members).map(|(from, to)| (to, from))
}

/// Returns the directed links from these hosts to one member.
pub fn clogged_links(hosts: &[Host], to: u32, topology: Topology) -> impl Iterator<Item = (Host, Host)> {
    links_from(hosts, topology).filter(move |(_, other)| *other == Host::Member(to))
}

fn is_between_members((from, to): &(Host, Host)) -> bool {
    from.member().is_some() && to.member().is_some()
}

/// Returns the directed links on which a partition drops all packets.
pub fn cut_links(side: &[Host], cut: &Cut, topology: Topology) -> Vec<(Host, Host)> {
    match cut {
        Cut::Symmetric => links_of(side, topology).collect(),
        Cut::Outbound => links_from(side, topology).collect(),
        Cut::Inbound => links_from(side, topology).map(|(from, to)| (to, from)).collect(),
        Cut::Peers => links_of(side, topology).filter(is_between_members).collect(),
        Cut::ControlPlane => {
            links_of(side, topology).filter(|(from, to)| from.member().is_some() || to.member().is_some()).collect()
        }
        Cut::Between(others) => {
            let others = resolve(others, &Situation::default(), topology);
            let own = side.iter().filter(|host| !others.contains(host));
            own.flat_map(|a| others.iter().flat_map(|b| [(*a, *b), (*b, *a)])).collect()
        }
        Cut::Thread => {
            let spared = side.last().and_then(|host| host.member()).map(|last| (last + 1) % topology.members.max(1));
            let between_members =
                links_of(side, topology).filter_map(|(from, to)| Some((from, to, from.member()?, to.member()?)));
            between_members
                .filter(|(_, _, from, to)| Some(*from) != spared && Some(*to) != spared)
                .map(|(from, to, _, _)| (from, to))
                .collect()
        }
        Cut::Bridge => {
            let others = other_members(side, topology);
            let (left, right) = others.split_at(others.len() / 2);
            left.iter().flat_map(|a| right.iter().flat_map(|b| [(*a, *b), (*b, *a)])).collect()
        }
        Cut::Ring => {
            let mut ring: Vec<Host> = side.iter().copied().filter(|host| host.member().is_some()).collect();
            ring.extend(other_members(side, topology));
            if let [first, _, _] = ring[..] {
                return cut_links(&[first], &Cut::Bridge, topology);
            }
            let near = (ring.len() / 2).div_ceil(2);
            let apart = |a: usize, b: usize| a.abs_diff(b).min(ring.len() - a.abs_diff(b));
            let places = || 0..ring.len();
            let pairs = places().flat_map(|a| places().map(move |b| (a, b)));
            pairs.filter(|(a, b)| apart(*a, *b) > near).map(|(a, b)| (ring[a], ring[b])).collect()
        }
    }
}

fn other_members(side: &[Host], topology: Topology) -> Vec<Host> {
    (0..topology.members).map(Host::Member).filter(|host| !side.contains(host)).collect()
}
