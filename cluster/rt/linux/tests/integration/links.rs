//! Routes and VXLAN devices of the real kernel, as root, in a namespace that disappears with them.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use crate::namespaces::isolated;
use linux::Linux;
use linux::network::links::{Change, Entry, Mac, Route, Tunnel};
use std::collections::BTreeSet;
use std::process::Command;

fn entries() -> BTreeSet<Entry> {
    let (name, mac) = ("pods".to_owned(), Mac([2, 0, 192, 0, 2, 3]));
    let [local, peer] = ["192.0.2.2", "198.51.100.4"].map(|ip| ip.parse().unwrap());
    let tunnel = Tunnel { name: name.clone(), is_up: true, vni: 7, port: 8472, local, mac, mtu: 1450 };
    let route = |to: &str, interface: &str, gateway: Option<&str>, source: Option<&str>| {
        let ip = |text: &str| text.parse().unwrap();
        let (to, interface) = (to.parse().unwrap(), interface.to_owned());
        Entry::Route(Route { to, protocol: 119, interface, gateway: gateway.map(ip), source: source.map(ip) })
    };
    let mut entries = BTreeSet::from([
        Entry::Tunnel(tunnel),
        Entry::Machine { tunnel: name.clone(), mac, ip: peer },
        route("10.42.1.0/24", "", None, None),
        route("fd42:0:0:1::/64", "", None, None),
        route("10.42.3.0/24", "eth0", Some("192.0.2.3"), Some("192.0.2.2")),
    ]);
    for (own, range, first) in
        [("10.42.1.0", "10.42.2.0/24", "10.42.2.0"), ("fd42:0:0:1::", "fd42:0:0:2::/64", "fd42:0:0:2::")]
    {
        entries.insert(Entry::Address { interface: name.clone(), ip: own.parse().unwrap() });
        entries.insert(Entry::Neighbour { interface: name.clone(), ip: first.parse().unwrap(), mac });
        entries.insert(route(range, &name, Some(first), Some(own)));
    }
    entries
}

#[test]
#[ignore = "needs root and iproute2"]
fn link_entries_are_set_read_and_removed() {
    needs::programs(&["ip", "bridge"]);
    isolated(|| {
        let setup = "ip link set lo up; ip link add eth0 type veth peer name eth1; ip address add 192.0.2.2/24 dev eth0
                 ip link set eth0 up; ip link set eth1 up";
        assert!(Command::new("sh").args(["-ec", setup]).status().unwrap().success());
        let network = Linux::real().network;
        let wanted = entries();
        rt::task::block_on(async {
            let ours = async || {
                let is_ours = |entry: &Entry| !matches!(entry, Entry::Route(route) if route.protocol != 119);
                network.links("pods").await.unwrap().entries.into_iter().filter(is_ours).collect::<BTreeSet<Entry>>()
            };
            assert_eq!(ours().await, BTreeSet::new());
            let set: Vec<Change> = wanted.iter().cloned().map(Change::Set).collect();
            network.change_links(&set).await.unwrap();
            assert_eq!(ours().await, wanted);

            // Remove everything but the tunnel, whose removal would implicitly remove most entries.
            let (tunnel, others): (Vec<Entry>, Vec<Entry>) =
                wanted.iter().cloned().partition(|it| matches!(it, Entry::Tunnel(_)));
            let remove: Vec<Change> = others.into_iter().rev().map(Change::Remove).collect();
            network.change_links(&remove).await.unwrap();
            assert_eq!(Vec::from_iter(ours().await), tunnel);
            // A failed change does not prevent the others.
            let error =
                network.change_links(&[remove[0].clone(), Change::Remove(tunnel[0].clone())]).await.unwrap_err();
            assert!(!error.to_string().contains('\n'), "{error}");
            assert_eq!(ours().await, BTreeSet::new());
        });
    });
}
