//! Selection of the address by which others reach a machine.

use std::net::IpAddr;

/// An address of an interface that is up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub interface: String,
    pub ip: IpAddr,
}

/// A default route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub interface: String,
    /// Address of the next hop; unspecified for an on-link route.
    pub gateway: IpAddr,
    /// Priority of the route: the kernel takes the one with the lowest metric.
    pub metric: u32,
}

/// Addresses and default routes of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// Addresses in the kernel's order: an interface's first address is the one that it sends from.
    pub addresses: Vec<Address>,
    /// Default routes, best first.
    pub defaults: Vec<Route>,
}

impl Addresses {
    /// Returns the address by which other nodes reach this one: that of the interface of the default route, or else
    /// that of any interface. Prefers IPv4. Ignores loopback and link-local addresses.
    pub fn of_node(&self) -> Option<IpAddr> {
        let usable: Vec<&Address> = self.addresses.iter().filter(|it| is_global(it.ip)).collect();
        let by_route = |ipv4: bool| {
            let routes = self.defaults.iter().filter(move |route| route.gateway.is_ipv4() == ipv4);
            let mut on = routes.filter_map(|route| {
                usable.iter().find(|it| it.interface == route.interface && it.ip.is_ipv4() == ipv4)
            });
            on.next()
        };
        let first = |ipv4: bool| usable.iter().find(|it| it.ip.is_ipv4() == ipv4);
        let found = by_route(true).or_else(|| by_route(false)).or_else(|| first(true)).or_else(|| first(false));
        found.map(|it| it.ip)
    }
}

fn is_global(ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !ip.is_loopback() && !ip.is_unspecified() && !ip.is_multicast() && !is_link_local
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `addresses` and `routes` are words of the form `interface=ip`.
    fn check(addresses: &str, routes: &str, expected: Option<&str>) {
        let pairs = |text: &str| -> Vec<(String, IpAddr)> {
            let pair =
                |word: &str| word.split_once('=').map(|(name, ip)| (name.to_owned(), ip.parse().unwrap())).unwrap();
            text.split_whitespace().map(pair).collect()
        };
        let addresses = pairs(addresses).into_iter().map(|(interface, ip)| Address { interface, ip }).collect();
        let route = |(interface, gateway)| Route { interface, gateway, metric: 0 };
        let defaults = pairs(routes).into_iter().map(route).collect();
        let found = Addresses { addresses, defaults }.of_node();
        assert_eq!(found, expected.map(|ip| ip.parse().unwrap()));
    }

    #[test]
    fn the_node_address_is_on_the_interface_of_the_default_route() {
        check(
            "lo=127.0.0.1 cni0=10.42.0.1 eth1=192.0.2.9 eth0=192.0.2.7 eth0=192.0.2.8",
            "eth0=192.0.2.1",
            Some("192.0.2.7"),
        );
        check("eth0=fe80::1 eth0=2001:db8::7 cni0=10.42.0.1", "eth0=fe80::2", Some("2001:db8::7"));
        check("eth0=2001:db8::7 eth0=192.0.2.7", "eth0=fe80::2 eth0=192.0.2.1", Some("192.0.2.7"));
    }

    #[test]
    fn without_a_default_route_any_global_address_is_used() {
        check("lo=127.0.0.1 eth0=169.254.0.1 eth1=2001:db8::7 eth2=192.0.2.7", "", Some("192.0.2.7"));
        check("lo=127.0.0.1 lo=::1 eth0=fe80::1", "", None);
    }
}
