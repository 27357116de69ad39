//! A node's filter as an nftables table, and the nft(8) scripts that load it.
//!
//! ```text
//! packet ──▶ hook forward, input ──▶ is it a reply? ──▶ map: address ──▶ chain with the rules of its pod ──▶ drop
//!                                        └ accept                              └ return: the next map decides
//! ```
//!
//! Pods with the same rules share a chain, whose content never changes: different rules get a new chain. The addresses
//! of selected pods are in named sets, so that adding or removing a pod needs only a short script.
//!
//! Every packet in a connection's original direction is filtered, so that an open connection breaks when a policy
//! forbids it. Packets from the node itself to its pods pass through neither hook. The output hook filters those of its
//! Ingress controller.

use api::ingress::PACKET_MARK;
use rt::net::{Allowed, Filter, Peers, PodFilter, Ports, Protocol, Range};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;

/// The chains that packets pass through first.
///
/// Replies are recognized by conntrack, which is active only while a rule uses it. So the table is loaded even if it
/// restricts nothing, or earlier connections would be treated as new ones in either direction. ICMP errors and
/// neighbour discovery, which routing depends on, belong to no port. A pod always reaches itself, for example through
/// its own Service.
const HOOKS: &str = "\
chain forward {
type filter hook forward priority filter; policy accept;
ct direction reply accept
meta l4proto { icmp, icmpv6 } ct state related accept
ip saddr . ip daddr @self4 accept
ip6 saddr . ip6 daddr @self6 accept
ip saddr vmap @egress4
ip6 saddr vmap @egress6
ip daddr vmap @ingress4
ip6 daddr vmap @ingress6
}
chain input {
type filter hook input priority filter; policy accept;
ct direction reply accept
meta l4proto { icmp, icmpv6 } ct state related accept
icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
ip saddr vmap @egress4
ip6 saddr vmap @egress6
}
";
/// The first of these chains, and the number of its rules. Fewer rules mean that the table was flushed.
pub(crate) const FIRST_CHAIN: (&str, u32) = ("forward", 8);

/// The direction of a connection, relative to the pod whose rules apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Direction {
    Ingress,
    Egress,
}

type Addresses = Arc<BTreeSet<IpAddr>>;

/// The content of the table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    /// The filter that it was built from.
    filter: Filter,
    /// Selected pods, by the number in the name of their sets.
    sets: BTreeMap<u32, Addresses>,
    /// Numbers of chains by their rules.
    chains: BTreeMap<String, u32>,
    /// The chain of each pod.
    pods: BTreeMap<(Direction, IpAddr), u32>,
    /// The last number that was assigned to a set or chain.
    last: u32,
}

impl Table {
    /// Returns the table for `filter`, reusing the names of unchanged sets and chains.
    pub(crate) fn next(&self, filter: &Filter) -> Table {
        let mut next = Table { filter: filter.clone(), last: self.last, ..Table::default() };
        let numbers = next.name_sets(self);
        for (address, rules) in &filter.0 {
            for (direction, allowed) in directions(rules) {
                let text = chain(direction, *address, allowed, &numbers);
                let number = match (next.chains.get(&text), self.chains.get(&text)) {
                    (Some(number), _) | (None, Some(number)) => *number,
                    (None, None) => next.new_number(),
                };
                next.chains.insert(text, number);
                next.pods.insert((direction, *address), number);
            }
        }
        next
    }

    fn new_number(&mut self) -> u32 {
        self.last += 1;
        self.last
    }

    /// Gives every set of the filter a number. A set that changed keeps the one that the same rule had before.
    fn name_sets(&mut self, before: &Table) -> BTreeMap<usize, u32> {
        let known: BTreeMap<usize, u32> = before.sets.iter().map(|(number, set)| (identity(set), *number)).collect();
        let filter = self.filter.clone();
        let (old, new): (Vec<_>, Vec<_>) = sets(&filter).partition(|(_, set)| known.contains_key(&identity(set)));
        let mut numbers = BTreeMap::new();
        for (_, set) in old {
            let number = known[&identity(set)];
            numbers.insert(identity(set), number);
            self.sets.insert(number, set.clone());
        }
        let places: BTreeMap<RulePosition, u32> =
            sets(&before.filter).map(|(place, set)| (place, known[&identity(set)])).collect();
        for (place, set) in new {
            if numbers.contains_key(&identity(set)) {
                continue;
            }
            let same_rule = places.get(&place).copied().filter(|number| !self.sets.contains_key(number));
            let number = same_rule.unwrap_or_else(|| self.new_number());
            numbers.insert(identity(set), number);
            self.sets.insert(number, set.clone());
        }
        numbers
    }

    /// Returns the whole table body in the syntax of nft(8).
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        let mut set = |kind: &str, name: &str, of: &str, elements: Vec<String>| {
            let elements =
                if elements.is_empty() { String::new() } else { format!(" elements = {{ {} }}", list(elements)) };
            let _ = writeln!(text, "{kind} {name} {{ type {of};{elements} }}");
        };
        for (family, address) in FAMILIES {
            let is_of = |it: &&IpAddr| self::family(**it) == family;
            for (number, addresses) in &self.sets {
                let elements = addresses.iter().filter(is_of).map(IpAddr::to_string).collect();
                set("set", &format!("pods{number}v{family}"), address, elements);
            }
            let own = self.filter.0.keys().filter(is_of).map(|pod| format!("{pod} . {pod}")).collect();
            set("set", &format!("self{family}"), &format!("{address} . {address}"), own);
            for direction in [Direction::Ingress, Direction::Egress] {
                let pods = self.pods.iter().filter(|((of, pod), _)| *of == direction && is_of(&pod));
                let jumps = pods.map(|((_, pod), number)| format!("{pod} : jump rules{number}")).collect();
                set("map", &format!("{}{family}", direction.name()), &format!("{address} : verdict"), jumps);
            }
        }
        for (rules, number) in &self.chains {
            let _ = writeln!(text, "chain rules{number} {{\n{rules}}}");
        }
        text += HOOKS;
        let _ = writeln!(
            text,
            "chain output {{\ntype filter hook output priority filter; policy accept;\n\
             meta mark != {PACKET_MARK:#x} accept\nip daddr vmap @ingress4\nip6 daddr vmap @ingress6\n}}"
        );
        text
    }

    /// Returns the script that turns this table into `new`. It is empty if they are equal.
    pub(crate) fn change(&self, new: &Table, name: &str) -> String {
        let mut script = Script { table: name, text: String::new() };
        let none = Addresses::default();
        for (number, set) in &new.sets {
            let old = self.sets.get(number);
            for (family, address) in FAMILIES.iter().filter(|_| old.is_none()) {
                script.push_line(&format!("add set inet {name} pods{number}v{family} {{ type {address}; }}"));
            }
            let old = old.unwrap_or(&none);
            if !Arc::ptr_eq(old, set) {
                script.elements("delete", *number, old.difference(set));
                script.elements("add", *number, set.difference(old));
            }
        }
        for (rules, number) in new.chains.iter().filter(|(rules, _)| !self.chains.contains_key(*rules)) {
            script.push_line(&format!("table inet {name} {{ chain rules{number} {{\n{rules}}}\n}}"));
        }
        let are_same = |key, number| self.pods.get(key) == Some(number);
        for ((direction, pod), _) in self.pods.iter().filter(|(key, number)| new.pods.get(key) != Some(number)) {
            script.push_line(&format!("delete element inet {name} {} {{ {pod} }}", direction.map(*pod)));
        }
        for ((direction, pod), number) in new.pods.iter().filter(|(key, number)| !are_same(key, number)) {
            script.push_line(&format!(
                "add element inet {name} {} {{ {pod} : jump rules{number} }}",
                direction.map(*pod)
            ));
        }
        let own = |action, pods: &Filter, others: &Filter, script: &mut Script<'_>| {
            for pod in pods.0.keys().filter(|pod| !others.0.contains_key(*pod)) {
                script.push_line(&format!("{action} element inet {name} self{} {{ {pod} . {pod} }}", family(*pod)));
            }
        };
        own("delete", &self.filter, &new.filter, &mut script);
        own("add", &new.filter, &self.filter, &mut script);
        for (_, number) in self.chains.iter().filter(|(rules, _)| !new.chains.contains_key(*rules)) {
            script.push_line(&format!("flush chain inet {name} rules{number}\ndelete chain inet {name} rules{number}"));
        }
        for number in self.sets.keys().filter(|number| !new.sets.contains_key(number)) {
            script.push_line(&format!("delete set inet {name} pods{number}v4\ndelete set inet {name} pods{number}v6"));
        }
        script.text
    }
}

/// A builder of an nft script.
struct Script<'a> {
    table: &'a str,
    text: String,
}

impl Script<'_> {
    fn push_line(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
    }

    fn elements<'a>(&mut self, action: &str, set: u32, addresses: impl Iterator<Item = &'a IpAddr>) {
        let (four, six): (Vec<&IpAddr>, Vec<&IpAddr>) = addresses.partition(|address| address.is_ipv4());
        for (family, addresses) in [(4, four), (6, six)].into_iter().filter(|(_, addresses)| !addresses.is_empty()) {
            let table = self.table;
            self.push_line(&format!("{action} element inet {table} pods{set}v{family} {{ {} }}", list(addresses)));
        }
    }
}

impl Direction {
    fn name(self) -> &'static str {
        match self {
            Direction::Ingress => "ingress",
            Direction::Egress => "egress",
        }
    }

    /// Returns the name of the map from pods to their chains.
    fn map(self, pod: IpAddr) -> String {
        format!("{}{}", self.name(), family(pod))
    }
}

/// Versions of the Internet Protocol, with the types of their addresses in nft.
const FAMILIES: [(u8, &str); 2] = [(4, "ipv4_addr"), (6, "ipv6_addr")];

fn family(address: IpAddr) -> u8 {
    if address.is_ipv4() { 4 } else { 6 }
}

fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

fn directions(rules: &PodFilter) -> impl Iterator<Item = (Direction, &[Allowed])> {
    let all = [(Direction::Ingress, &rules.ingress), (Direction::Egress, &rules.egress)];
    all.into_iter().filter_map(|(direction, allowed)| Some((direction, allowed.as_deref()?)))
}

/// The position of a rule in a filter: pod, direction and index.
type RulePosition = (IpAddr, Direction, usize);

/// Returns the sets of pods in a filter, with the rules that have them.
fn sets(filter: &Filter) -> impl Iterator<Item = (RulePosition, &Addresses)> {
    let all = filter.0.iter().flat_map(|(pod, rules)| directions(rules).map(move |of| (*pod, of)));
    all.flat_map(|(pod, (direction, allowed))| {
        allowed.iter().enumerate().filter_map(move |(index, allowed)| match &allowed.peers {
            Peers::Pods(set) => Some(((pod, direction, index), set)),
            Peers::All | Peers::Block { .. } => None,
        })
    })
}

/// Returns an ID that is equal for shared sets. It is valid as long as the set exists.
fn identity(set: &Addresses) -> usize {
    Arc::as_ptr(set).addr()
}

/// Returns the rules of a pod's chain.
fn chain(direction: Direction, pod: IpAddr, allowed: &[Allowed], sets: &BTreeMap<usize, u32>) -> String {
    let mut text = String::new();
    for allowed in allowed {
        let Some(peers) = peers(direction, pod, &allowed.peers, sets) else { continue };
        for ports in ports(&allowed.ports) {
            let _ = writeln!(text, "{peers}{ports}return");
        }
    }
    text + "drop\n"
}

/// Returns the part of a rule that matches the peer; `None` if the peer has no address of the pod's family.
fn peers(direction: Direction, pod: IpAddr, peers: &Peers, sets: &BTreeMap<usize, u32>) -> Option<String> {
    let protocol = if pod.is_ipv4() { "ip" } else { "ip6" };
    let end = match direction {
        Direction::Ingress => "saddr",
        Direction::Egress => "daddr",
    };
    match peers {
        Peers::All => Some(String::new()),
        Peers::Pods(set) => Some(format!("{protocol} {end} @pods{}v{} ", sets[&identity(set)], family(pod))),
        Peers::Block { range, except } => {
            if range.is_ipv4() != pod.is_ipv4() {
                return None;
            }
            let mut text = String::new();
            if range.prefix() > 0 {
                let _ = write!(text, "{protocol} {end} {} ", aligned(*range));
            }
            let except = outermost(except.iter().filter(|it| it.is_ipv4() == pod.is_ipv4()));
            if !except.is_empty() {
                let _ = write!(text, "{protocol} {end} != {{ {} }} ", list(except.into_iter().map(aligned)));
            }
            Some(text)
        }
    }
}

/// Formats a range with its network address, as nft requires in sets.
fn aligned(range: Range) -> String {
    range.canonical().to_string()
}

/// Returns the ranges that no other one contains: nft refuses sets whose elements overlap.
fn outermost<'a>(ranges: impl Iterator<Item = &'a Range>) -> Vec<Range> {
    let mut all: Vec<Range> = ranges.copied().collect();
    all.sort_by_key(|range| (range.prefix(), *range));
    let mut outermost: Vec<Range> = Vec::new();
    for range in all {
        if !outermost.iter().any(|outer| outer.overlaps(range)) {
            outermost.push(range);
        }
    }
    outermost
}

/// Returns the parts of rules that match ports, one for each protocol.
fn ports(ports: &[Ports]) -> Vec<String> {
    if ports.is_empty() {
        return vec![String::new()];
    }
    let of = |protocol: Protocol| {
        let merged = merged(ports.iter().filter(|ports| ports.protocol == protocol));
        match merged.first()? {
            (0, u16::MAX) => Some(format!("meta l4proto {} ", protocol.name())),
            _ => {
                let text = merged.iter().map(|(first, last)| match first == last {
                    true => first.to_string(),
                    false => format!("{first}-{last}"),
                });
                Some(format!("{} dport {{ {} }} ", protocol.name(), list(text)))
            }
        }
    };
    [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter().filter_map(of).collect()
}

/// Merges overlapping and adjacent port ranges, and returns the first and last port of each.
fn merged<'a>(ports: impl Iterator<Item = &'a Ports>) -> Vec<(u16, u16)> {
    let mut all: Vec<(u16, u16)> = ports.map(|ports| (ports.first, ports.last)).collect();
    all.sort_unstable();
    let mut merged: Vec<(u16, u16)> = Vec::new();
    for (first, last) in all {
        match merged.last_mut() {
            Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
            _ => merged.push((first, last)),
        }
    }
    merged
}

#[cfg(test)]
impl Table {
    /// Returns the rules of each pod, with the sets' content instead of their names.
    pub(crate) fn resolved(&self) -> Vec<String> {
        let rules: BTreeMap<u32, &String> = self.chains.iter().map(|(rules, number)| (*number, rules)).collect();
        let resolve = |text: &str| {
            let named = |word: &str| {
                let number = word.strip_prefix("@pods")?.split_once('v')?.0.parse::<u32>().ok()?;
                Some(format!("{:?}", self.sets[&number]))
            };
            text.split(' ').map(|word| named(word).unwrap_or_else(|| word.to_owned())).collect::<Vec<_>>().join(" ")
        };
        self.pods.iter().map(|(pod, number)| format!("{pod:?} {}", resolve(rules[number]))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    fn pods(addresses: &[&str]) -> Addresses {
        Arc::new(addresses.iter().map(|address| address.parse().unwrap()).collect())
    }

    fn filter(pods: &[&str], ingress: &[Allowed]) -> Filter {
        let rules = Arc::new(PodFilter { ingress: Some(ingress.to_vec()), egress: None });
        Filter(pods.iter().map(|pod| (pod.parse::<IpAddr>().unwrap(), rules.clone())).collect())
    }

    #[test]
    fn a_script_contains_only_the_changes() {
        let port = |first, last| Ports { protocol: Protocol::Tcp, first, last };
        let peers = pods(&["10.1.0.1", "10.1.0.2", "fd00::1"]);
        let rule =
            |peers: &Addresses| Allowed { peers: Peers::Pods(peers.clone()), ports: vec![port(80, 80), port(81, 90)] };
        let first = Table::default().next(&filter(&["10.0.0.1", "10.0.0.2", "fd00::2"], &[rule(&peers)]));
        expect![[r#"
            set pods1v4 { type ipv4_addr; elements = { 10.1.0.1, 10.1.0.2 } }
            set self4 { type ipv4_addr . ipv4_addr; elements = { 10.0.0.1 . 10.0.0.1, 10.0.0.2 . 10.0.0.2 } }
            map ingress4 { type ipv4_addr : verdict; elements = { 10.0.0.1 : jump rules2, 10.0.0.2 : jump rules2 } }
            map egress4 { type ipv4_addr : verdict; }
            set pods1v6 { type ipv6_addr; elements = { fd00::1 } }
            set self6 { type ipv6_addr . ipv6_addr; elements = { fd00::2 . fd00::2 } }
            map ingress6 { type ipv6_addr : verdict; elements = { fd00::2 : jump rules3 } }
            map egress6 { type ipv6_addr : verdict; }
            chain rules2 {
            ip saddr @pods1v4 tcp dport { 80-90 } return
            drop
            }
            chain rules3 {
            ip6 saddr @pods1v6 tcp dport { 80-90 } return
            drop
            }
        "#]]
        .assert_eq(first.text().split_once(HOOKS).unwrap().0);
        let changed = pods(&["10.1.0.1", "10.1.0.3", "fd00::1"]);
        let second = first.next(&filter(&["10.0.0.1", "10.0.0.3", "fd00::2"], &[rule(&changed)]));
        expect![[r#"
            delete element inet t pods1v4 { 10.1.0.2 }
            add element inet t pods1v4 { 10.1.0.3 }
            delete element inet t ingress4 { 10.0.0.2 }
            add element inet t ingress4 { 10.0.0.3 : jump rules2 }
            delete element inet t self4 { 10.0.0.2 . 10.0.0.2 }
            add element inet t self4 { 10.0.0.3 . 10.0.0.3 }
        "#]]
        .assert_eq(&first.change(&second, "t"));
        let except = ["10.2.0.0/16", "10.2.3.0/24", "10.3.0.0/16"].map(|it| it.parse().unwrap()).to_vec();
        let block = Allowed { peers: Peers::Block { range: "10.0.0.0/8".parse().unwrap(), except }, ports: Vec::new() };
        let third = second.next(&filter(&["10.0.0.1"], &[block]));
        expect![[r#"
            table inet t { chain rules4 {
            ip saddr 10.0.0.0/8 ip saddr != { 10.2.0.0/16, 10.3.0.0/16 } return
            drop
            }
            }
            delete element inet t ingress4 { 10.0.0.1 }
            delete element inet t ingress4 { 10.0.0.3 }
            delete element inet t ingress6 { fd00::2 }
            add element inet t ingress4 { 10.0.0.1 : jump rules4 }
            delete element inet t self4 { 10.0.0.3 . 10.0.0.3 }
            delete element inet t self6 { fd00::2 . fd00::2 }
            flush chain inet t rules2
            delete chain inet t rules2
            flush chain inet t rules3
            delete chain inet t rules3
            delete set inet t pods1v4
            delete set inet t pods1v6
        "#]]
        .assert_eq(&second.change(&third, "t"));
        assert_eq!(third.change(&third.next(&third.filter), "t"), "");
    }
}
