//! Default routes from `/proc/net/route` and `/proc/net/ipv6_route`.

use super::Route;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Flag of a route that is in use.
const UP: u32 = 1;
/// Flag of a route that refuses packets.
const REJECT: u32 = 0x200;

/// Returns the default routes: first those of IPv4, then those of IPv6, each by ascending metric.
pub(super) fn defaults(ipv4: &str, ipv6: &str) -> Vec<Route> {
    let mut ipv4: Vec<Route> = ipv4.lines().skip(1).filter_map(parse_ipv4).collect();
    let mut ipv6: Vec<Route> = ipv6.lines().filter_map(parse_ipv6).collect();
    ipv4.sort_by_key(|route| route.metric);
    ipv6.sort_by_key(|route| route.metric);
    ipv4.append(&mut ipv6);
    ipv4
}

fn hex(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 16).ok()
}

/// Parses `Iface Destination Gateway Flags RefCnt Use Metric Mask ...`. Addresses are in the processor's byte order.
fn parse_ipv4(line: &str) -> Option<Route> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [interface, destination, gateway, flags, _, _, metric, mask, ..] = fields.as_slice() else {
        return None;
    };
    let is_default = hex(destination)? == 0 && hex(mask)? == 0 && hex(flags)? & (UP | REJECT) == UP;
    let gateway = IpAddr::V4(Ipv4Addr::from(hex(gateway)?.to_ne_bytes()));
    is_default.then(|| Some(Route { interface: (*interface).to_owned(), gateway, metric: metric.parse().ok()? }))?
}

/// Parses `destination prefix source prefix gateway metric references uses flags interface`.
fn parse_ipv6(line: &str) -> Option<Route> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, prefix, _, _, gateway, metric, _, _, flags, interface] = fields.as_slice() else {
        return None;
    };
    // Each namespace has a default route on its loopback interface that leads nowhere.
    let is_default = *prefix == "00" && *interface != "lo" && hex(flags)? & (UP | REJECT) == UP;
    let gateway = IpAddr::V6(Ipv6Addr::from(u128::from_str_radix(gateway, 16).ok()?));
    is_default.then(|| Some(Route { interface: (*interface).to_owned(), gateway, metric: hex(metric)? }))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_routes_are_found_and_the_best_comes_first() {
        let ipv4 = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                    eth1 00000000 010200C0 0003 0 0 600 00000000 0 0 0\n\
                    eth0 00000000 020200C0 0003 0 0 100 00000000 0 0 0\n\
                    eth0 000200C0 00000000 0001 0 0 0 00FFFFFF 0 0 0\n";
        let (any, gateway) = ("00000000000000000000000000000000", "fe800000000000000000000000000001");
        let ipv6 = format!(
            "{any} 00 {any} 00 {gateway} 00000400 00000002 00000000 00000003 eth0\n\
             {any} 00 {any} 00 {any} ffffffff 00000001 00000000 00200200 lo\n\
             fd000000000000000000000000000000 40 {any} 00 {any} 00000100 00000001 00000000 00000001 eth0\n"
        );
        let found: Vec<String> =
            defaults(ipv4, &ipv6).iter().map(|it| format!("{} {} {}", it.interface, it.gateway, it.metric)).collect();
        let expected = if cfg!(target_endian = "little") {
            ["eth0 192.0.2.2 100", "eth1 192.0.2.1 600", "eth0 fe80::1 1024"]
        } else {
            ["eth0 2.2.0.192 100", "eth1 1.2.0.192 600", "eth0 fe80::1 1024"]
        };
        assert_eq!(found, expected);
    }
}
