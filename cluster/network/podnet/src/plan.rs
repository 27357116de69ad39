//! Computes the desired kernel entries, and the changes that produce them. Does no I/O.

use crate::claims::claims;
use crate::member::Member;
use crate::view::Trouble;
use crate::{PROTOCOL, PodNetwork, PodNetworkConfig, TUNNEL};
use linux::network::Range;
use linux::network::links::{Change, Entry, Interface, Links, Mac, Route, Tunnel};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Bytes that VXLAN adds to a packet: headers of Ethernet, VXLAN, UDP and IP.
const OVERHEAD_IPV4: u32 = 50;
const OVERHEAD_IPV6: u32 = 70;

/// The desired state of the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) entries: BTreeSet<Entry>,
    pub(crate) troubles: Vec<Trouble>,
    /// The path to each ready node, by node name.
    pub(crate) ways: BTreeMap<String, PodPath>,
}

/// The network path to a node's pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodPath {
    /// An unused address in the node's pod range.
    pub(crate) probe: IpAddr,
    /// Interface through which packets leave.
    pub(crate) interface: String,
    /// Address of the node.
    pub(crate) node: IpAddr,
    pub(crate) by_tunnel: bool,
}

/// Returns the MTU of a tunnel between addresses of the same family as `ip`, over interfaces with `mtu`.
pub(crate) fn tunnel_mtu(ip: IpAddr, mtu: u32) -> u32 {
    mtu.saturating_sub(if ip.is_ipv4() { OVERHEAD_IPV4 } else { OVERHEAD_IPV6 })
}

/// Returns the interface with the address `ip`. The loopback interface has all of 127.0.0.0/8, though it lists only one
/// address.
pub(crate) fn interface_of(links: &Links, ip: IpAddr) -> Option<&Interface> {
    let covers = |(own, range): &(IpAddr, Range)| *own == ip || (own.is_loopback() && range.contains(ip));
    others(links).find(|interface| interface.addresses.iter().any(covers))
}

/// Returns all interfaces except our own.
pub(crate) fn others(links: &Links) -> impl Iterator<Item = &Interface> {
    links.interfaces.iter().filter(|interface| interface.name != TUNNEL)
}

/// Plans the routes from this node to the pods of all nodes.
///
/// # Errors
/// Fails if this machine has no interface with the node's address. The routes should stay as they are then: the
/// interface may come back.
pub(crate) fn plan(config: &PodNetworkConfig, members: &[Member], links: &Links) -> Result<Plan, Trouble> {
    let mut plan = Plan::default();
    let Some(home) = interface_of(links, config.ip) else {
        let text = format!(
            "no interface of this machine has the node's address {}: start the agent again with one that `ip address` \
             shows",
            config.ip
        );
        return Err(Trouble { text, is_fault: true });
    };
    let is_own = |ip: &IpAddr| interface_of(links, *ip).is_some();
    // Several nodes can run on one machine. They all compute the same plan.
    let is_here = |member: &Member| member.name == config.node || member.addresses.iter().any(is_own);
    let mut far: Vec<(&Member, Range)> = Vec::new();
    let mut sources: Vec<IpAddr> = Vec::new();
    let (claims, troubles) = claims(config, members, links, &is_here);
    plan.troubles = troubles;
    for (member, range) in claims {
        if is_here(member) {
            sources.push(range.first());
            plan.entries.insert(route(range, "", None, None));
        } else if let Some((interface, gateway)) = neighbour(config, member, range, links) {
            // The interface's first address may differ from the node's.
            let source = Some(config.ip).filter(|ip| interface == home && ip.is_ipv4() == range.is_ipv4());
            plan.entries.insert(route(range, &interface.name, Some(gateway), source));
            plan.add_path(member, range, &interface.name, gateway, false);
        } else {
            far.push((member, range));
        }
    }
    if !far.is_empty() {
        plan.add_tunnel(config, home, &sources);
    }
    for (member, range) in far {
        plan.add_tunneled(config, member, range, home, &sources);
    }
    Ok(plan)
}

impl Plan {
    fn add_path(&mut self, member: &Member, range: Range, interface: &str, node: IpAddr, by_tunnel: bool) {
        if member.is_ready {
            let way = PodPath { probe: range.last(), interface: interface.to_owned(), node, by_tunnel };
            self.ways.entry(member.name.clone()).or_insert(way);
        }
    }

    fn add_tunnel(&mut self, config: &PodNetworkConfig, home: &Interface, sources: &[IpAddr]) {
        self.entries.insert(Entry::Tunnel(Tunnel {
            name: TUNNEL.to_owned(),
            is_up: true,
            vni: config.vni,
            port: config.port,
            local: config.ip,
            mac: mac(config.ip),
            mtu: tunnel_mtu(config.ip, home.mtu),
        }));
        let address = |ip: &IpAddr| Entry::Address { interface: TUNNEL.to_owned(), ip: *ip };
        self.entries.extend(sources.iter().map(address));
    }

    /// Adds the entries for a node behind the tunnel.
    fn add_tunneled(
        &mut self,
        config: &PodNetworkConfig,
        member: &Member,
        range: Range,
        home: &Interface,
        own: &[IpAddr],
    ) {
        let is_ipv4 = config.ip.is_ipv4();
        let gateway = range.first();
        let Some(node) = member.address(is_ipv4) else {
            let family = if is_ipv4 { "IPv4" } else { "IPv6" };
            let text = format!(
                "the pods of node {} are out of reach, because it has no {family} address as this node does: start its \
                 agent with one",
                member.name
            );
            self.troubles.push(Trouble { text, is_fault: false });
            return;
        };
        let interface = TUNNEL.to_owned();
        // Replies to this machine's own packets have to return through the tunnel, or reverse path filtering would drop
        // them. So the source is an address in this node's pod range.
        let source = own.iter().copied().find(|ip| ip.is_ipv4() == range.is_ipv4());
        self.entries.insert(route(range, TUNNEL, Some(gateway), source));
        self.entries.insert(Entry::Neighbour { interface: interface.clone(), ip: gateway, mac: mac(node) });
        self.entries.insert(Entry::Machine { tunnel: interface, mac: mac(node), ip: node });
        self.add_path(member, range, &home.name, node, true);
    }
}

/// Returns the hardware address of the VXLAN device of the node with this address. Other nodes compute the same.
fn mac(ip: IpAddr) -> Mac {
    // The second bit of the first byte marks a locally administered address.
    let [a, b, c, d, e] = match ip {
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            [0, a, b, c, d]
        }
        // Among a thousand nodes, the probability of a collision is one in two million.
        IpAddr::V6(ip) => {
            let [.., a, b, c, d, e] = rt::hash::fnv64(ip.octets()).to_be_bytes();
            [a, b, c, d, e]
        }
    };
    Mac([2, a, b, c, d, e])
}

/// Returns a route with our protocol number. Without an interface, it rejects packets as unreachable.
fn route(to: Range, interface: &str, gateway: Option<IpAddr>, source: Option<IpAddr>) -> Entry {
    Entry::Route(Route { to, protocol: PROTOCOL, interface: interface.to_owned(), gateway, source })
}

/// Returns the interface that leads directly to a node, and the node's address there.
fn neighbour<'a>(
    config: &PodNetworkConfig,
    member: &Member,
    range: Range,
    links: &'a Links,
) -> Option<(&'a Interface, IpAddr)> {
    if config.network != PodNetwork::Routes {
        return None;
    }
    let ip = member.address(range.is_ipv4())?;
    let mut up = others(links).filter(|interface| interface.is_up);
    up.find(|interface| interface.addresses.iter().any(|(_, near)| near.contains(ip))).map(|interface| (interface, ip))
}

/// Returns the changes that turn our entries in the kernel into exactly the `wanted` ones.
pub(crate) fn changes(wanted: &BTreeSet<Entry>, found: &Links) -> Vec<Change> {
    let is_ours = |entry: &&Entry| match entry {
        Entry::Route(route) => route.protocol == PROTOCOL,
        Entry::Tunnel(_) | Entry::Address { .. } | Entry::Neighbour { .. } | Entry::Machine { .. } => {
            entry.interface() == Some(TUNNEL)
        }
    };
    let mut found: BTreeSet<&Entry> = found.entries.iter().filter(is_ours).collect();
    let mut changes = Vec::new();
    let tunnel = found.iter().copied().find(|entry| matches!(entry, Entry::Tunnel(_)));
    if let Some(tunnel) = tunnel.filter(|tunnel| !wanted.contains(tunnel)) {
        // Removing the tunnel removes all its entries.
        changes.push(Change::Remove(tunnel.clone()));
        found.retain(|entry| entry.interface() != Some(TUNNEL));
    }
    let missing: Vec<&Entry> = wanted.iter().filter(|entry| !found.contains(entry)).collect();
    let surplus = found.into_iter().filter(|entry| !wanted.contains(entry));
    // An entry that is replaced is not removed first, so there is no gap.
    let surplus = surplus.filter(|entry| !missing.iter().any(|it| it.replaces(entry)));
    let surplus: Vec<Change> = surplus.cloned().map(Change::Remove).collect();
    changes.extend(missing.into_iter().cloned().map(Change::Set));
    changes.extend(surplus);
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};
    use simulator::kernel::{Config, Kernel};

    /// Parses `eth0 192.0.2.2/24 ...`, and `route 10.0.0.0/8 dev tun0`, each on a line.
    fn links(text: &str) -> Links {
        let mut links = Links::default();
        for line in text.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            if let ["route", to, _, interface] = words[..] {
                let route = Route { protocol: 4, ..test_route(to, interface) };
                links.entries.insert(Entry::Route(route));
                continue;
            }
            let address = |text: &&str| (text.split('/').next().unwrap().parse().unwrap(), text.parse().unwrap());
            let (name, addresses) = (words[0].to_owned(), words[1..].iter().map(address).collect());
            links.interfaces.push(Interface { name, is_up: true, mtu: 1500, addresses });
        }
        links
    }

    fn test_route(to: &str, interface: &str) -> Route {
        let (to, interface) = (to.parse().unwrap(), interface.to_owned());
        Route { to, protocol: PROTOCOL, interface, gateway: None, source: None }
    }

    /// Parses `a 192.0.2.2 10.42.1.0/24 ...`, each on a line.
    fn members(text: &str) -> Vec<Member> {
        let member = |line: &str| {
            let mut words = line.split_whitespace();
            let name = words.next().unwrap().to_owned();
            let (addresses, ranges): (Vec<&str>, Vec<&str>) = words.partition(|word| !word.contains('/'));
            Member {
                name,
                created: None,
                addresses: addresses.iter().map(|ip| ip.parse().unwrap()).collect(),
                ranges: ranges.iter().map(|range| range.parse().unwrap()).collect(),
                is_ready: true,
            }
        };
        text.lines().map(member).collect()
    }

    fn config(ip: &str) -> PodNetworkConfig {
        let pods = ["10.42.0.0/16", "fd42::/48"].map(|range| range.parse().unwrap()).to_vec();
        PodNetworkConfig::new("a", ip.parse().unwrap(), pods, "10.43.0.0/16".parse().unwrap())
    }

    /// Checks the changes and troubles on a machine with these links, and that a second plan has no changes.
    fn check(config: &PodNetworkConfig, shown: &str, nodes: &str, expected: Expect) -> Kernel {
        let kernel = Kernel::new(Config { links: links(shown), ..Config::default() });
        check_again(&kernel, config, nodes, expected);
        kernel
    }

    fn check_again(kernel: &Kernel, config: &PodNetworkConfig, nodes: &str, expected: Expect) {
        let (nodes, linux) = (members(nodes), kernel.agent());
        rt::task::block_on(async {
            let links = linux.network.links(TUNNEL).await.unwrap();
            let planned = plan(config, &nodes, &links).unwrap();
            let needed = changes(&planned.entries, &links);
            linux.network.change_links(&needed).await.unwrap();
            let mut shown: String = needed.iter().map(Change::to_string).collect();
            planned.troubles.iter().for_each(|it| shown += &format!("{}: {}\n", it.is_fault, it.text));
            expected.assert_eq(&shown);
            let links = linux.network.links(TUNNEL).await.unwrap();
            let again = plan(config, &nodes, &links).unwrap();
            assert_eq!((changes(&again.entries, &links), again.troubles), (Vec::new(), planned.troubles));
        });
    }

    const ETH0: &str = "lo 127.0.0.1/8\neth0 192.0.2.2/24";
    const NODES: &str = "a 192.0.2.2 10.42.1.0/24\nb 192.0.2.3 10.42.2.0/24\nc 198.51.100.4 10.42.3.0/24";

    #[test]
    fn neighbours_are_routes_and_others_are_behind_the_tunnel() {
        let kernel = check(
            &config("192.0.2.2"),
            ETH0,
            NODES,
            expect![[r#"
            link add seaworthy-pods address 02:00:c0:00:02:02 mtu 1450 type vxlan id 7377 dstport 8472 local 192.0.2.2 nolearning noudpcsum
            link set seaworthy-pods addrgenmode none
            link set seaworthy-pods up
            address replace 10.42.1.0/32 dev seaworthy-pods
            route replace unreachable 10.42.1.0/24 proto 119
            route replace 10.42.2.0/24 via 192.0.2.3 dev eth0 src 192.0.2.2 proto 119 onlink
            route replace 10.42.3.0/24 via 10.42.3.0 dev seaworthy-pods src 10.42.1.0 proto 119 onlink
            neighbour replace 10.42.3.0 lladdr 02:00:c6:33:64:04 dev seaworthy-pods nud permanent
            fdb replace 02:00:c6:33:64:04 dev seaworthy-pods dst 198.51.100.4
        "#]],
        );
        let without_c = NODES.rsplit_once('\n').unwrap().0;
        check_again(
            &kernel,
            &config("192.0.2.2"),
            without_c,
            expect![[r#"
            link delete seaworthy-pods
        "#]],
        );
        check_again(
            &kernel,
            &config("192.0.2.2"),
            "a 192.0.2.2 10.42.1.0/24\nb 192.0.2.9 10.42.2.0/24",
            expect![[r#"
            route replace 10.42.2.0/24 via 192.0.2.9 dev eth0 src 192.0.2.2 proto 119 onlink
        "#]],
        );
    }

    #[test]
    fn networks_that_drop_the_addresses_of_pods_need_the_tunnel_everywhere() {
        let config = PodNetworkConfig { network: PodNetwork::Vxlan, ..config("192.0.2.2") };
        let nodes = "a 192.0.2.2 10.42.1.0/24\nb 192.0.2.3 10.42.2.0/24";
        check(
            &config,
            ETH0,
            nodes,
            expect![[r#"
            link add seaworthy-pods address 02:00:c0:00:02:02 mtu 1450 type vxlan id 7377 dstport 8472 local 192.0.2.2 nolearning noudpcsum
            link set seaworthy-pods addrgenmode none
            link set seaworthy-pods up
            address replace 10.42.1.0/32 dev seaworthy-pods
            route replace unreachable 10.42.1.0/24 proto 119
            route replace 10.42.2.0/24 via 10.42.2.0 dev seaworthy-pods src 10.42.1.0 proto 119 onlink
            neighbour replace 10.42.2.0 lladdr 02:00:c0:00:02:03 dev seaworthy-pods nud permanent
            fdb replace 02:00:c0:00:02:03 dev seaworthy-pods dst 192.0.2.3
        "#]],
        );
    }

    #[test]
    fn both_families_go_through_one_tunnel() {
        let nodes = "a 192.0.2.2 10.42.1.0/24 fd42:0:0:1::/64\nb 192.0.2.3 10.42.2.0/24 fd42:0:0:2::/64";
        check(
            &config("192.0.2.2"),
            ETH0,
            nodes,
            expect![[r#"
            link add seaworthy-pods address 02:00:c0:00:02:02 mtu 1450 type vxlan id 7377 dstport 8472 local 192.0.2.2 nolearning noudpcsum
            link set seaworthy-pods addrgenmode none
            link set seaworthy-pods up
            address replace 10.42.1.0/32 dev seaworthy-pods
            address replace fd42:0:0:1::/128 dev seaworthy-pods nodad
            route replace unreachable 10.42.1.0/24 proto 119
            route replace 10.42.2.0/24 via 192.0.2.3 dev eth0 src 192.0.2.2 proto 119 onlink
            route replace unreachable fd42:0:0:1::/64 proto 119
            route replace fd42:0:0:2::/64 via fd42:0:0:2:: dev seaworthy-pods src fd42:0:0:1:: proto 119 onlink
            neighbour replace fd42:0:0:2:: lladdr 02:00:c0:00:02:03 dev seaworthy-pods nud permanent
            fdb replace 02:00:c0:00:02:03 dev seaworthy-pods dst 192.0.2.3
        "#]],
        );
        let nodes = "a fd11::2 fd42:0:0:1::/64\nb fd11::3 fd42:0:0:2::/64\nc fd12::4 fd42:0:0:3::/64\n\
                     d 192.0.2.5 fd42:0:0:4::/64";
        check(
            &config("fd11::2"),
            "eth0 fd11::2/64",
            nodes,
            expect![[r#"
            link add seaworthy-pods address 02:9e:e3:dd:9d:29 mtu 1430 type vxlan id 7377 dstport 8472 local fd11::2 nolearning
            link set seaworthy-pods addrgenmode none
            link set seaworthy-pods up
            address replace fd42:0:0:1::/128 dev seaworthy-pods nodad
            route replace unreachable fd42:0:0:1::/64 proto 119
            route replace fd42:0:0:2::/64 via fd11::3 dev eth0 src fd11::2 proto 119 onlink
            route replace fd42:0:0:3::/64 via fd42:0:0:3:: dev seaworthy-pods src fd42:0:0:1:: proto 119 onlink
            neighbour replace fd42:0:0:3:: lladdr 02:cc:13:94:1c:ca dev seaworthy-pods nud permanent
            fdb replace 02:cc:13:94:1c:ca dev seaworthy-pods dst fd12::4
            false: the pods of node d are out of reach, because it has no IPv6 address as this node does: start its agent with one
        "#]],
        );
    }

    #[test]
    fn nodes_on_one_machine_plan_the_same() {
        let nodes = "a 192.0.2.2 10.42.1.0/24\nb 192.0.2.2 10.42.2.0/24\nc 198.51.100.4 10.42.3.0/24";
        let kernel = check(
            &config("192.0.2.2"),
            ETH0,
            nodes,
            expect![[r#"
            link add seaworthy-pods address 02:00:c0:00:02:02 mtu 1450 type vxlan id 7377 dstport 8472 local 192.0.2.2 nolearning noudpcsum
            link set seaworthy-pods addrgenmode none
            link set seaworthy-pods up
            address replace 10.42.1.0/32 dev seaworthy-pods
            address replace 10.42.2.0/32 dev seaworthy-pods
            route replace unreachable 10.42.1.0/24 proto 119
            route replace unreachable 10.42.2.0/24 proto 119
            route replace 10.42.3.0/24 via 10.42.3.0 dev seaworthy-pods src 10.42.1.0 proto 119 onlink
            neighbour replace 10.42.3.0 lladdr 02:00:c6:33:64:04 dev seaworthy-pods nud permanent
            fdb replace 02:00:c6:33:64:04 dev seaworthy-pods dst 198.51.100.4
        "#]],
        );
        let other = PodNetworkConfig { node: "b".to_owned(), ..config("192.0.2.2") };
        check_again(&kernel, &other, nodes, expect![[""]]);
    }

    #[test]
    fn conflicting_ranges_are_reported_and_the_rest_works() {
        let host = "eth0 192.0.2.2/24\ndocker0 10.42.5.1/24\nveth1 10.42.1.1/32\nroute 10.0.0.0/8 dev tun0\n\
                    route 10.42.6.0/24 dev flannel.1\nroute 10.42.1.7/32 dev veth1";
        let nodes = "a 192.0.2.2 10.42.1.0/24\nb 192.0.2.3 10.42.1.128/25\nc 192.0.2.4 10.43.1.0/24\n\
                     d 192.0.2.5 10.42.5.0/24\ne 192.0.2.6 10.42.6.0/24\nf 192.0.2.7 192.0.2.0/24\n\
                     g 192.0.2.8 10.42.7.0/24";
        check(
            &config("192.0.2.2"),
            host,
            nodes,
            expect![[r#"
            route replace unreachable 10.42.1.0/24 proto 119
            route replace 10.42.7.0/24 via 192.0.2.8 dev eth0 src 192.0.2.2 proto 119 onlink
            false: the range 10.42.1.128/25 of the pods of node b overlaps the range 10.42.1.0/24 of node a: delete the Node b, so that it gets another range when it registers again
            false: the range 10.43.1.0/24 of the pods of node c overlaps the range 10.43.0.0/16 of Services: start the servers with another range for pods, such as --pod-cidr 10.244.0.0/16
            false: the range 10.42.5.0/24 of the pods of node d overlaps the network 10.42.5.1/24 of this machine's interface docker0: start the servers with another range for pods, such as --pod-cidr 10.244.0.0/16
            false: the range 10.42.6.0/24 of the pods of node e overlaps this machine's route to 10.42.6.0/24 through flannel.1: if another pod network left it behind, remove it with `ip route delete 10.42.6.0/24`, or else start the servers with another range for pods, such as --pod-cidr 10.244.0.0/16
            false: the range 192.0.2.0/24 of the pods of node f overlaps the address 192.0.2.2 of a node: start the servers with another range for pods, such as --pod-cidr 10.244.0.0/16
        "#]],
        );
    }

    #[test]
    fn nodes_on_any_loopback_address_are_on_this_machine() {
        check(
            &config("127.128.0.1"),
            ETH0,
            "a 127.128.0.1 10.42.1.0/24\nb 127.128.0.2 10.42.2.0/24",
            expect![[r#"
            route replace unreachable 10.42.1.0/24 proto 119
            route replace unreachable 10.42.2.0/24 proto 119
        "#]],
        );
    }

    #[test]
    fn a_lost_address_is_reported_and_changes_nothing() {
        let trouble = plan(&config("192.0.2.9"), &members(NODES), &links(ETH0)).unwrap_err();
        expect![
            "no interface of this machine has the node's address 192.0.2.9: start the agent again with one that `ip address` shows"
        ]
        .assert_eq(&trouble.text);
    }

    #[test]
    fn changes_only_its_own_entries() {
        let mut found = links("route 10.42.6.0/24 dev flannel.1");
        assert_eq!(changes(&BTreeSet::new(), &found), []);
        found.entries.insert(Entry::Route(test_route("10.42.7.0/24", "eth0")));
        assert_eq!(
            changes(&BTreeSet::new(), &found),
            [Change::Remove(Entry::Route(test_route("10.42.7.0/24", "eth0")))]
        );
    }
}
