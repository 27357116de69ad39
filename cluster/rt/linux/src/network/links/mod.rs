//! Reads and changes interfaces, routes and VXLAN devices with the programs `ip` and `bridge` of iproute2.
//!
//! Each changeable item is an [`Entry`], which represents one line of the kernel's tables. A caller computes the
//! desired entries, compares them with the existing ones, and passes the differences to
//! [`Network::change_links`](super::Network::change_links).

mod listing;

use super::Range;
use crate::processes::{Program, find, run};
use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

/// Timeout of a command. Thousands of entries take less than a second.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Value of `rp_filter` that accepts a packet if any interface leads back to its source.
const LOOSE: &str = "2";

/// Interfaces and entries of the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links {
    pub interfaces: Vec<Interface>,
    /// The routes of the main table, except default and multicast ones, and everything about one VXLAN device.
    pub entries: BTreeSet<Entry>,
}

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    pub is_up: bool,
    /// Size of the largest packet in bytes.
    pub mtu: u32,
    /// Addresses, each with its subnet.
    pub addresses: Vec<(IpAddr, Range)>,
}

/// An entry in one of the kernel's tables. Entries sort in the order in which they must be created.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entry {
    /// A VXLAN device. Removing it removes all its entries.
    Tunnel(Tunnel),
    /// An address of an interface, without a subnet.
    Address { interface: String, ip: IpAddr },
    /// A route.
    Route(Route),
    /// A static neighbour entry, which saves the kernel from resolving the hardware address.
    Neighbour { interface: String, ip: IpAddr, mac: Mac },
    /// The machine to which a VXLAN device sends packets for a hardware address.
    Machine { tunnel: String, mac: Mac, ip: IpAddr },
}

impl Entry {
    /// Returns the interface whose removal also removes the entry, if any.
    pub fn interface(&self) -> Option<&str> {
        match self {
            Entry::Tunnel(tunnel) => Some(&tunnel.name),
            Entry::Address { interface, .. } | Entry::Neighbour { interface, .. } => Some(interface),
            Entry::Machine { tunnel, .. } => Some(tunnel),
            Entry::Route(route) => Some(route.interface.as_str()).filter(|name| !name.is_empty()),
        }
    }

    /// Returns whether this entry takes the place of `other` when it is set.
    pub fn replaces(&self, other: &Entry) -> bool {
        match (self, other) {
            (Entry::Route(one), Entry::Route(other)) => one.to == other.to,
            (Entry::Neighbour { interface, ip, .. }, Entry::Neighbour { interface: on, ip: other, .. }) => {
                (interface, ip) == (on, other)
            }
            (Entry::Machine { tunnel, mac, .. }, Entry::Machine { tunnel: by, mac: other, .. }) => {
                (tunnel, mac) == (by, other)
            }
            (
                Entry::Tunnel(_)
                | Entry::Address { .. }
                | Entry::Route(_)
                | Entry::Neighbour { .. }
                | Entry::Machine { .. },
                _,
            ) => self == other,
        }
    }
}

/// A VXLAN device that neither learns addresses nor uses multicast.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tunnel {
    pub name: String,
    pub is_up: bool,
    /// The VXLAN network identifier.
    pub vni: u32,
    /// UDP port on all machines.
    pub port: u16,
    /// Address from which it sends.
    pub local: IpAddr,
    pub mac: Mac,
    /// Size of the largest packet inside the tunnel in bytes.
    pub mtu: u32,
}

/// A route of the main table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub to: Range,
    /// Routing protocol number of the route's owner; 0 if the system has a name for it, such as `kernel`.
    pub protocol: u8,
    /// Outgoing interface. Empty for an unreachable or multipath route.
    pub interface: String,
    /// Address of the next hop, which need not be in a range of the interface.
    pub gateway: Option<IpAddr>,
    /// Source address of this machine's own packets; the interface's first address if `None`.
    pub source: Option<IpAddr>,
}

/// A hardware address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mac(pub [u8; 6]);

/// A change of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds an entry. A route replaces one to the same range, and a neighbour one with the same address.
    Set(Entry),
    /// Removes an entry.
    Remove(Entry),
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl FromStr for Mac {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Mac> {
        let wrong = || io::Error::new(ErrorKind::InvalidInput, format!("{text:?} is not a hardware address"));
        let bytes: Option<Vec<u8>> = text.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
        bytes.and_then(|bytes| bytes.try_into().ok()).map(Mac).ok_or_else(wrong)
    }
}

/// Reads all interfaces and routes, and the entries of the VXLAN device `tunnel`.
pub(super) async fn read(tunnel: &str) -> io::Result<Links> {
    let input = "address show\nroute show table all\nneighbour show nud permanent\n";
    let mut links = listing::links(&run_tool("ip", &["-json", "-batch", "-"], input).await?, tunnel)?;
    if let Some(device) = links.interfaces.iter().find(|interface| interface.name == tunnel) {
        let details = run_tool("ip", &["-details", "link", "show", "dev", tunnel], "").await?;
        links.entries.insert(listing::tunnel(&details, device));
        let machines = run_tool("bridge", &["-json", "fdb", "show", "dev", tunnel], "").await?;
        links.entries.extend(listing::machines(&machines, tunnel)?);
    }
    Ok(links)
}

/// Applies changes. Continues after one fails.
pub(super) async fn change(changes: &[Change]) -> io::Result<()> {
    let mut failed = None;
    for batch in [Batch::OldNeighbours, Batch::Links, Batch::NewNeighbours, Batch::Machines] {
        let commands: String = changes.iter().filter(|it| Batch::of(it) == batch).map(Change::to_string).collect();
        let program = if batch == Batch::Machines { "bridge" } else { "ip" };
        if !commands.is_empty() {
            failed = failed.or(run_tool(program, &["-force", "-batch", "-"], &commands).await.err());
        }
    }
    for change in changes {
        if let Change::Set(Entry::Tunnel(Tunnel { name, .. })) = change {
            // The way back to a node may differ from the way there, as with two interfaces. If the file cannot be
            // written, the system's own value remains, which on most systems is as loose.
            let _ = fs::write(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"), LOOSE);
        }
    }
    failed.map_or(Ok(()), |error| Err(first_cause(error)))
}

/// Shortens the output of a batch to its first error, which usually causes the others.
fn first_cause(error: io::Error) -> io::Error {
    let text = error.to_string();
    if text.contains("Unknown device type") {
        let text = "the kernel has no VXLAN: load it with `modprobe vxlan`; if that fails on Ubuntu, install the \
                    package linux-modules-extra of this kernel";
        return io::Error::new(ErrorKind::Unsupported, text);
    }
    io::Error::new(error.kind(), text.lines().next().unwrap_or_default().to_owned())
}

/// A group of changes that one run of a program makes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Batch {
    /// `ip` exits at the first failed neighbour change, regardless of its options, so these have separate batches. Old
    /// ones come first, because they disappear with an interface's last address.
    OldNeighbours,
    Links,
    NewNeighbours,
    Machines,
}

impl Batch {
    fn of(change: &Change) -> Batch {
        match change {
            Change::Remove(Entry::Neighbour { .. }) => Batch::OldNeighbours,
            Change::Set(Entry::Neighbour { .. }) => Batch::NewNeighbours,
            Change::Set(entry) | Change::Remove(entry) => match entry {
                Entry::Machine { .. } => Batch::Machines,
                Entry::Tunnel(_) | Entry::Address { .. } | Entry::Route(_) | Entry::Neighbour { .. } => Batch::Links,
            },
        }
    }
}

/// Makes interfaces keep the IPv6 routes that routers advertise to them. Otherwise they lose these, often with the
/// default route, as soon as the machine forwards packets.
pub(super) fn keep_advertised_routes() -> io::Result<()> {
    let Ok(folders) = fs::read_dir("/proc/sys/net/ipv6/conf") else { return Ok(()) };
    for folder in folders {
        let file = folder?.path().join("accept_ra");
        // The interface may have been removed in the meantime.
        if fs::read_to_string(&file).is_ok_and(|value| value.trim() == "1") {
            fs::write(&file, "2")?;
        }
    }
    Ok(())
}

/// The errors that `ip` prints for an address that an interface does not have.
const NO_ADDRESS: [&str; 2] = ["Cannot assign requested address", "Address not found"];

/// Adds an address to the loopback interface, or removes it.
pub(super) async fn answer_for(address: IpAddr, wanted: bool) -> io::Result<()> {
    let range = Range::of(address).to_string();
    let told = run_tool("ip", &["address", if wanted { "replace" } else { "delete" }, &range, "dev", "lo"], "").await;
    match told {
        // The interface does not have it. The second text is that of newer kernels.
        Err(error) if !wanted && NO_ADDRESS.iter().any(|text| error.to_string().contains(text)) => Ok(()),
        told => told.map(drop),
    }
}

async fn run_tool(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    find(program).map_err(|_| {
        io::Error::new(ErrorKind::NotFound, format!("the program {program} is missing: install the package iproute2"))
    })?;
    let arguments = arguments.iter().map(|&it| it.to_owned()).collect();
    let asked = Program { name: program.to_owned(), arguments, ..Program::default() };
    let output = run(&asked, input.as_bytes(), COMMAND_TIMEOUT).await?.success(program)?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

/// The lines that make a change, for `ip -batch` or `bridge -batch`.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (entry, is_set) = match self {
            Change::Set(entry) => (entry, true),
            Change::Remove(entry) => (entry, false),
        };
        let verb = if is_set { "replace" } else { "delete" };
        match entry {
            Entry::Tunnel(Tunnel { name, .. }) if !is_set => writeln!(f, "link delete {name}"),
            Entry::Tunnel(Tunnel { name, is_up, vni, port, local, mac, mtu }) => {
                // As RFC 7348 recommends. IPv6 has no header checksum, so there the one of UDP is needed.
                let checksum = if local.is_ipv4() { " noudpcsum" } else { "" };
                writeln!(
                    f,
                    "link add {name} address {mac} mtu {mtu} type vxlan id {vni} dstport {port} local {local} \
                     nolearning{checksum}"
                )?;
                // Without an address of its own, the device sends nothing by itself.
                writeln!(f, "link set {name} addrgenmode none")?;
                writeln!(f, "link set {name} {}", if *is_up { "up" } else { "down" })
            }
            Entry::Address { interface, ip } => {
                // The address is known to be unique, and could not be a source during duplicate address detection.
                let nodad = if is_set && ip.is_ipv6() { " nodad" } else { "" };
                writeln!(f, "address {verb} {} dev {interface}{nodad}", Range::of(*ip))
            }
            Entry::Route(route) => {
                let onlink = if is_set && route.gateway.is_some() { " onlink" } else { "" };
                writeln!(f, "route {verb} {route}{onlink}")
            }
            Entry::Neighbour { interface, ip, mac } if is_set => {
                writeln!(f, "neighbour replace {ip} lladdr {mac} dev {interface} nud permanent")
            }
            Entry::Neighbour { interface, ip, .. } => writeln!(f, "neighbour delete {ip} dev {interface}"),
            Entry::Machine { tunnel, mac, ip } => writeln!(f, "fdb {verb} {mac} dev {tunnel} dst {ip}"),
        }
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Route { to, protocol, interface, gateway, source } = self;
        if interface.is_empty() {
            write!(f, "unreachable ")?;
        }
        write!(f, "{to}")?;
        if let Some(gateway) = gateway {
            write!(f, " via {gateway}")?;
        }
        if !interface.is_empty() {
            write!(f, " dev {interface}")?;
        }
        if let Some(source) = source {
            write!(f, " src {source}")?;
        }
        write!(f, " proto {protocol}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Output of iproute2 6.1, without most fields that are not read.
    const IP_OUTPUT: &str = include_str!("ip-output.txt");

    /// Returns the commands that set or remove the entries.
    fn commands(entries: &BTreeSet<Entry>, is_set: bool) -> String {
        let change = |entry: &Entry| if is_set { Change::Set(entry.clone()) } else { Change::Remove(entry.clone()) };
        entries.iter().map(|entry| change(entry).to_string()).collect()
    }

    #[test]
    fn parsed_entries_can_be_recreated() {
        let mut links = listing::links(IP_OUTPUT, "pods").unwrap();
        let details = "4: pods: <UP> mtu 1450\n    link/ether 02:00:c0:00:02:02 brd ff:ff:ff:ff:ff:ff\n    \
                       vxlan id 7 fan-map local 192.0.2.2 srcport 0 0 dstport 8472 nolearning";
        links.entries.insert(listing::tunnel(details, &links.interfaces[2]));
        let machines = r#"[{"mac":"02:00:c0:00:02:03","dst":"192.0.2.3","flags":["self"],"state":"permanent"}]"#;
        links.entries.extend(listing::machines(machines, "pods").unwrap());
        assert_eq!(
            commands(&links.entries, true),
            "link add pods address 02:00:c0:00:02:02 mtu 1450 type vxlan id 7 dstport 8472 local 192.0.2.2 nolearning \
             noudpcsum\nlink set pods addrgenmode none\nlink set pods up\naddress replace 10.42.1.0/32 dev \
             pods\nroute replace unreachable 10.42.1.0/24 proto 119\nroute replace 10.42.2.0/24 via 10.42.2.0 dev \
             pods src 10.42.1.0 proto 119 onlink\nroute replace unreachable 10.99.0.0/24 proto 0\nroute replace \
             192.0.2.0/24 dev eth0 src 192.0.2.2 proto 0\nroute replace 198.51.100.2/32 dev eth0 src 198.51.100.1 \
             proto 0\nroute replace fd11::/64 dev eth0 proto 0\nroute replace unreachable fd42:0:0:1::/64 proto \
             119\nneighbour replace 10.42.2.0 lladdr 02:00:c0:00:02:03 dev pods nud permanent\nneighbour replace \
             fd42:0:0:2:: lladdr 02:00:c0:00:02:03 dev pods nud permanent\nfdb replace 02:00:c0:00:02:03 dev pods dst \
             192.0.2.3\n"
        );
        links.entries.retain(|entry| !matches!(entry, Entry::Route(route) if route.protocol != 119));
        assert_eq!(
            commands(&links.entries, false),
            "link delete pods\n\
             address delete 10.42.1.0/32 dev pods\n\
             route delete unreachable 10.42.1.0/24 proto 119\n\
             route delete 10.42.2.0/24 via 10.42.2.0 dev pods src 10.42.1.0 proto 119\n\
             route delete unreachable fd42:0:0:1::/64 proto 119\n\
             neighbour delete 10.42.2.0 dev pods\n\
             neighbour delete fd42:0:0:2:: dev pods\n\
             fdb delete 02:00:c0:00:02:03 dev pods dst 192.0.2.3\n"
        );
    }

    #[test]
    fn interfaces_have_their_addresses_and_neighbours() {
        let links = listing::links(IP_OUTPUT, "pods").unwrap();
        let of = |it: &Interface| {
            let addresses = it.addresses.iter().map(|(ip, range)| format!(" {ip} in {range}")).collect::<String>();
            format!("{} {} {}{addresses}", it.name, it.is_up, it.mtu)
        };
        assert_eq!(
            links.interfaces.iter().map(of).collect::<Vec<_>>(),
            [
                "lo true 65536 127.0.0.1 in 127.0.0.1/8 ::1 in ::1/128",
                "eth0 true 1500 192.0.2.2 in 192.0.2.2/24 198.51.100.1 in 198.51.100.2/32 fd11::1 in fd11::1/64",
                "pods true 1450 10.42.1.0 in 10.42.1.0/32"
            ]
        );
    }
}
