//! Reads the output of `ip` and `bridge`.
//!
//! It is JSON, except for the details of a device. Those have fields that some builds of iproute2 print as plain text
//! in the middle of the JSON, such as Ubuntu's `fan-map`.

use super::{Entry, Interface, Links, Route, Tunnel};
use crate::network::Range;
use serde_json::Value;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::str::FromStr;

/// Parses the addresses, routes and neighbours that `ip -json` prints, in this order.
pub(super) fn links(output: &str, tunnel: &str) -> io::Result<Links> {
    let [devices, routes, neighbours] = lists("ip", output)?;
    let interfaces: Vec<Interface> = devices.iter().filter_map(interface).collect();
    let mut entries: Vec<Entry> = routes.iter().filter_map(route).map(Entry::Route).collect();
    let addresses = interfaces.iter().filter(|it| it.name == tunnel).flat_map(|it| &it.addresses);
    entries.extend(addresses.map(|(ip, _)| Entry::Address { interface: tunnel.to_owned(), ip: *ip }));
    entries.extend(neighbours.iter().filter(|it| it["dev"] == tunnel).filter_map(|it| {
        Some(Entry::Neighbour { interface: tunnel.to_owned(), ip: parse(&it["dst"])?, mac: parse(&it["lladdr"])? })
    }));
    Ok(Links { interfaces, entries: entries.into_iter().collect() })
}

/// Parses the output of `ip -details link show` for a VXLAN device.
pub(super) fn tunnel(details: &str, device: &Interface) -> Entry {
    fn value<T: FromStr>(details: &str, key: &str) -> Option<T> {
        details.split_whitespace().skip_while(|word| *word != key).nth(1)?.parse().ok()
    }
    let settings = value(details, "id").zip(value(details, "dstport")).zip(value(details, "local"));
    // A device of another kind with this name has to be replaced, too.
    let ((vni, port), local) = settings.unwrap_or(((0, 0), IpAddr::from([0; 4])));
    let mac = value(details, "link/ether").unwrap_or_default();
    Entry::Tunnel(Tunnel { name: device.name.clone(), is_up: device.is_up, vni, port, local, mac, mtu: device.mtu })
}

/// Parses the output of `bridge -json fdb show` for a VXLAN device.
pub(super) fn machines(output: &str, tunnel: &str) -> io::Result<Vec<Entry>> {
    let [entries] = lists("bridge", output)?;
    let machine = |it: &Value| {
        Some(Entry::Machine { tunnel: tunnel.to_owned(), mac: parse(&it["mac"])?, ip: parse(&it["dst"])? })
    };
    Ok(entries.iter().filter_map(machine).collect())
}

/// Parses one list for each command.
fn lists<const COMMANDS: usize>(program: &str, output: &str) -> io::Result<[Vec<Value>; COMMANDS]> {
    let invalid = |why: String| {
        io::Error::new(ErrorKind::InvalidData, format!("cannot read `{program} -json`: {why}; upgrade iproute2"))
    };
    let lists: Result<Vec<Vec<Value>>, _> = serde_json::Deserializer::from_str(output).into_iter().collect();
    let lists = lists.map_err(|error| invalid(error.to_string()))?;
    lists.try_into().map_err(|_| invalid(format!("expected {COMMANDS} lists")))
}

fn interface(device: &Value) -> Option<Interface> {
    Some(Interface {
        name: parse(&device["ifname"])?,
        is_up: items(&device["flags"]).any(|flag| flag == "UP"),
        mtu: device["mtu"].as_u64()?.try_into().ok()?,
        addresses: items(&device["addr_info"]).filter_map(address).collect(),
    })
}

fn address(info: &Value) -> Option<(IpAddr, Range)> {
    let ip: IpAddr = parse(&info["local"])?;
    // The range of a point-to-point address is that of the other end.
    let within = parse(&info["address"]).unwrap_or(ip);
    Some((ip, format!("{within}/{}", info["prefixlen"]).parse().unwrap_or_else(|_| Range::of(ip))))
}

/// Returns a route of the main table, unless it is a default, local or multicast one.
fn route(route: &Value) -> Option<Route> {
    let kind = route["type"].as_str().unwrap_or("unicast");
    let refuses = ["unreachable", "blackhole", "prohibit"].contains(&kind);
    if !(refuses || kind == "unicast") || route["table"].as_str().is_some_and(|table| table != "main") {
        return None;
    }
    Some(Route {
        to: parse(&route["dst"]).or_else(|| parse(&route["dst"]).map(Range::of))?,
        protocol: parse(&route["protocol"]).unwrap_or_default(),
        interface: parse(&route["dev"]).filter(|_| !refuses).unwrap_or_default(),
        gateway: parse(&route["gateway"]),
        source: parse(&route["prefsrc"]),
    })
}

fn parse<T: FromStr>(text: &Value) -> Option<T> {
    text.as_str()?.parse().ok()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
