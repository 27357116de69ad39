//! Compiles the NetworkPolicies of a cluster to the filter of one node.
//!
//! ```text
//! Pods ──▶ endpoints by address ──▶ groups: addresses by selector ─┐
//! Namespaces ───────────────────────▲                              ├──▶ Filter: rules of each selected pod of the node
//! NetworkPolicies ─────────────────────────────────────────────────┘
//! ```
//!
//! A changed pod is compared with the selectors in use on this node, not with other pods. Only the rules of the node's
//! own pods are rebuilt.
//!
//! **Invariant:** a pod that leaves the API keeps its rules until its address is released
//! (`a_pod_that_is_deleted_by_force_keeps_its_rules_but_not_its_access`).
//! **Invariant:** apart from that, the filter depends only on the current objects, not on the order in which they
//! arrived (`changes_give_the_same_filter_as_a_fresh_start`).

use crate::gateways::Gateways;
use crate::groups::{ANY_PORT, Endpoints, Groups};
use crate::rules::{AllowedPorts, Endpoint, NamedPort, Namespaces, Peer, Policy, Rule, Selection};
use api::ObjectExt;
use api::core::v1::{Namespace, Node, Pod};
use api::networking::v1::NetworkPolicy;
use mark::sometimes;
use rt::net::{Allowed, Filter, Peers, PodFilter, Ports, Protocol};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The port of cluster DNS.
const DNS_PORT: u16 = 53;

/// Namespace and name.
type Key = (String, String);

/// The objects that are relevant to a node's filter, and the filter compiled from them.
pub struct Compiler {
    node: String,
    dns: Dns,
    gateways: Gateways,
    policies: BTreeMap<Key, Policy>,
    namespaces: Namespaces,
    pods: BTreeMap<Key, PodEntry>,
    /// The pods that report an address. There are several while a terminated pod still has the address in its status.
    claims: BTreeMap<IpAddr, BTreeSet<Key>>,
    endpoints: Endpoints,
    groups: Groups,
    /// Pods of this node whose addresses the API may not know yet.
    started: BTreeMap<Key, Started>,
    /// The pod that this node last assigned each address to. After a reboot, another pod's status may still have it.
    assigned: BTreeMap<IpAddr, Key>,
    /// Pods of this node that are terminated or deleted in the API, but may still run. `None` if their labels are
    /// unknown.
    departed: BTreeMap<IpAddr, Option<Arc<Endpoint>>>,
    changed: bool,
}

/// Cluster DNS, which the node serves itself, as policies see it: a pod with the labels of the usual DNS server.
struct Dns {
    addresses: Arc<BTreeSet<IpAddr>>,
    pod: Endpoint,
}

/// A pod that policies apply to.
struct PodEntry {
    /// Its resource version, which shows which pod reported an address last.
    version: i64,
    addresses: BTreeSet<IpAddr>,
    endpoint: Arc<Endpoint>,
}

/// A pod that is about to start on this node.
struct Started {
    uid: String,
    version: i64,
    addresses: BTreeSet<IpAddr>,
}

impl Compiler {
    /// Creates a compiler for the pods of `node`, in a cluster without objects. Cluster DNS is served at the addresses
    /// `dns`.
    pub fn new(node: &str, dns: &[IpAddr]) -> Compiler {
        Compiler {
            node: node.to_owned(),
            dns: Dns::new(dns),
            gateways: Gateways::new(),
            policies: BTreeMap::new(),
            namespaces: BTreeMap::new(),
            pods: BTreeMap::new(),
            claims: BTreeMap::new(),
            endpoints: BTreeMap::new(),
            groups: Groups::default(),
            started: BTreeMap::new(),
            assigned: BTreeMap::new(),
            departed: BTreeMap::new(),
            changed: true,
        }
    }

    /// Returns whether there are policies. Without any, pods and namespaces do not matter.
    pub fn has_policies(&self) -> bool {
        !self.policies.is_empty()
    }

    /// Adds or updates a policy. Returns whether it currently selects a pod of the cluster.
    pub fn set_policy(&mut self, policy: &NetworkPolicy) -> bool {
        let parsed = Policy::parse(policy);
        let selects = |pod: &PodEntry| parsed.selects(&pod.endpoint.labels);
        let selects_any = in_namespace(&self.pods, policy.namespace()).any(selects);
        self.policies.insert(key(policy), parsed);
        self.changed = true;
        selects_any
    }

    /// Removes a policy.
    pub fn remove_policy(&mut self, policy: &NetworkPolicy) {
        self.changed |= self.policies.remove(&key(policy)).is_some();
    }

    /// Adds or updates a node with an Ingress controller, or removes it if `node` is `None`.
    pub fn set_node(&mut self, name: &str, node: Option<&Node>) {
        self.changed |= self.gateways.set(name, node);
    }

    /// Adds or updates a namespace.
    pub fn set_namespace(&mut self, namespace: &Namespace) {
        self.change_namespace(namespace.name(), Some(namespace.labels().clone()));
    }

    /// Removes a namespace.
    pub fn remove_namespace(&mut self, namespace: &Namespace) {
        self.change_namespace(namespace.name(), None);
    }

    fn change_namespace(&mut self, name: &str, labels: Option<BTreeMap<String, String>>) {
        let old: Namespaces = self.namespaces.remove_entry(name).into_iter().collect();
        let new: Namespaces = labels.map(|labels| (name.to_owned(), labels)).into_iter().collect();
        // Cluster DNS is in no group, but belongs to a namespace as well.
        self.changed |= self.groups.change_namespace(name, &old, &new) || name == self.dns.pod.namespace;
        self.namespaces.extend(new);
    }

    /// Adds or updates a pod.
    pub fn set_pod(&mut self, pod: &Pod) {
        let key = key(pod);
        let mut addresses = reported(pod);
        if let Some(started) = self.started.get(&key) {
            if version(pod) < started.version {
                return;
            }
            if pod.uid() == started.uid && addresses != started.addresses {
                addresses.clone_from(&started.addresses);
            } else {
                self.started.remove(&key);
            }
        }
        self.change_pod(key, pod, addresses);
    }

    /// Removes a pod.
    pub fn remove_pod(&mut self, pod: &Pod) {
        let key = key(pod);
        if self.started.get(&key).is_none_or(|started| started.uid == pod.uid()) {
            self.started.remove(&key);
            self.replace(key, None);
        }
    }

    /// Records the addresses of a pod on this node before the API has them.
    pub fn start_pod(&mut self, pod: &Pod, addresses: &[IpAddr]) {
        let key = key(pod);
        // Any previous holder of these addresses has lost them.
        let lost = self.started.extract_if(.., |_, other| other.addresses.iter().any(|it| addresses.contains(it)));
        let lost: Vec<Key> = lost.map(|(key, _)| key).filter(|other| *other != key).collect();
        for other in lost {
            self.replace(other, None);
        }
        let addresses: BTreeSet<IpAddr> = addresses.iter().copied().collect();
        let started = Started { uid: pod.uid().to_owned(), version: version(pod), addresses: addresses.clone() };
        self.started.insert(key.clone(), started);
        self.assigned.extend(addresses.iter().map(|address| (*address, key.clone())));
        self.change_pod(key, pod, addresses);
    }

    /// Drops started pods that were deleted before an informer reported them. `exists` returns whether there is a pod
    /// with this namespace, name and UID at `revision`.
    pub fn forget_lost(&mut self, revision: i64, exists: impl Fn(&str, &str, &str) -> bool) {
        let is_lost = |key: &Key, pod: &mut Started| pod.version < revision && !exists(&key.0, &key.1, &pod.uid);
        let lost: Vec<Key> = self.started.extract_if(.., is_lost).map(|(key, _)| key).collect();
        for key in lost {
            self.replace(key, None);
        }
    }

    /// Blocks all connections of the sandbox addresses that no known pod has, until they are released.
    pub fn isolate_unknown(&mut self, addresses: &[IpAddr]) {
        for address in addresses.iter().filter(|address| !self.endpoints.contains_key(address)) {
            self.departed.entry(*address).or_default();
            self.changed = true;
        }
    }

    /// Returns the addresses that keep their rules only because their sandboxes may still run.
    pub fn departed(&self) -> Vec<IpAddr> {
        self.departed.keys().copied().collect()
    }

    /// Drops the rules of [departed](Self::departed) addresses whose sandboxes have stopped.
    pub fn release(&mut self, addresses: &[IpAddr]) {
        for address in addresses {
            if self.departed.remove(address).is_some() {
                self.changed = true;
                self.assigned.remove(address);
                self.resolve_owner(*address);
            }
        }
    }

    fn change_pod(&mut self, key: Key, pod: &Pod, addresses: BTreeSet<IpAddr>) {
        let new = Endpoint::of(pod, &self.node);
        let version = version(pod);
        self.replace(key, new.map(|endpoint| PodEntry { version, addresses, endpoint: Arc::new(endpoint) }));
    }

    fn replace(&mut self, key: Key, new: Option<PodEntry>) {
        let of = |pod: Option<&PodEntry>| pod.map(|pod| pod.addresses.clone()).unwrap_or_default();
        let (old, now) = (of(self.pods.get(&key)), of(new.as_ref()));
        for address in &old {
            let Some(claims) = self.claims.get_mut(address) else { continue };
            claims.remove(&key);
            if claims.is_empty() {
                self.claims.remove(address);
            }
        }
        for address in &now {
            self.claims.entry(*address).or_default().insert(key.clone());
        }
        match new {
            Some(new) => drop(self.pods.insert(key, new)),
            None => drop(self.pods.remove(&key)),
        }
        for address in old.union(&now) {
            self.resolve_owner(*address);
        }
    }

    /// Resolves which pod has an address: the one that this node assigned it to, or else the last to report it.
    fn resolve_owner(&mut self, address: IpAddr) {
        let claims = self.claims.get(&address);
        if claims.is_some_and(|claims| claims.len() > 1) {
            sometimes!("two pods report the same address");
        }
        let known = claims.into_iter().flatten().filter_map(|key| Some((key, self.pods.get(key)?)));
        let known = known
            .filter(|(key, pod)| !pod.endpoint.is_local || self.assigned.get(&address).is_none_or(|it| it == *key));
        let latest = known.max_by_key(|(key, pod)| (self.started.contains_key(*key), pod.version));
        let new = latest.map(|(_, pod)| pod.endpoint.clone());
        let old = match new.clone() {
            Some(new) => self.endpoints.insert(address, new),
            None => self.endpoints.remove(&address),
        };
        if old == new {
            return;
        }
        if new.is_some() {
            self.changed |= self.departed.remove(&address).is_some();
        } else if old.as_ref().is_some_and(|pod| pod.is_local) {
            self.departed.insert(address, old.clone());
        }
        let (old, new) = (old.as_deref(), new.as_deref());
        self.changed |= [old, new].into_iter().flatten().any(|pod| pod.is_local);
        self.changed |= self.groups.change(address, (old, new), &self.namespaces);
    }

    /// Returns whether [`Self::filter`] would return a filter.
    pub(crate) fn has_changed(&self) -> bool {
        self.changed
    }

    /// Returns the filter if it may have changed since the last call.
    pub fn filter(&mut self) -> Option<Filter> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }
        self.groups.begin();
        let Compiler { policies, groups, endpoints, namespaces, dns, gateways, departed, .. } = self;
        let (endpoints, policies) = (&*endpoints, &*policies);
        let mut tables = Tables { groups, endpoints, namespaces, dns, gateways };
        let mut filter = Filter::default();
        let local = endpoints.iter().filter(|(_, pod)| pod.is_local).map(|(address, pod)| (address, Some(pod)));
        for (address, pod) in local.chain(departed.iter().map(|(address, pod)| (address, pod.as_ref()))) {
            let Some(pod) = pod else {
                filter.0.insert(*address, Arc::new(PodFilter { ingress: Some(Vec::new()), egress: Some(Vec::new()) }));
                continue;
            };
            let mut rules = PodFilter::default();
            for policy in in_namespace(policies, &pod.namespace).filter(|policy| policy.selects(&pod.labels)) {
                if let Some(ingress) = &policy.ingress {
                    let allowed = ingress.iter().flat_map(|rule| tables.allowed_or_gateways(rule, pod));
                    rules.ingress.get_or_insert_default().extend(allowed);
                }
                if let Some(egress) = &policy.egress {
                    let allowed = egress.iter().flat_map(|rule| tables.allowed_or_dns(rule, pod));
                    rules.egress.get_or_insert_default().extend(allowed);
                }
            }
            if rules != PodFilter::default() {
                filter.0.insert(*address, Arc::new(rules));
            }
        }
        self.groups.end();
        Some(filter)
    }
}

/// The lookup tables for compiling rules.
struct Tables<'a> {
    groups: &'a mut Groups,
    endpoints: &'a Endpoints,
    namespaces: &'a Namespaces,
    dns: &'a Dns,
    gateways: &'a Gateways,
}

impl Tables<'_> {
    /// Returns the traffic that a rule allows for `pod`.
    fn allowed(&mut self, rule: &Rule, pod: &Endpoint) -> Vec<Allowed> {
        let Some(ports) = rule.ports.of(pod) else { return Vec::new() };
        match &rule.peer {
            Peer::All => vec![Allowed { peers: Peers::All, ports }],
            Peer::Block(block) => {
                vec![Allowed { peers: Peers::Block { range: block.range, except: block.except.clone() }, ports }]
            }
            Peer::Pods(selection) => self.pods(selection, &ports),
        }
    }

    /// Returns the traffic that an ingress rule of `pod` allows.
    fn allowed_or_gateways(&mut self, rule: &Rule, pod: &Endpoint) -> Vec<Allowed> {
        let mut allowed = self.allowed(rule, pod);
        if let Some(peers) = self.gateways.selected(&rule.peer, self.namespaces) {
            allowed.extend(rule.ports.of(pod).map(|ports| Allowed { peers, ports }));
        }
        allowed
    }

    /// Returns the traffic that an egress rule of `pod` allows.
    fn allowed_or_dns(&mut self, rule: &Rule, pod: &Endpoint) -> Vec<Allowed> {
        let mut allowed = self.allowed(rule, pod);
        if let Peer::Pods(selection) = &rule.peer {
            allowed.extend(self.dns.allowed(selection, &rule.ports, self.namespaces));
        }
        allowed
    }

    fn pods(&mut self, selection: &Selection, ports: &[Ports]) -> Vec<Allowed> {
        let group = self.groups.of(selection, self.endpoints, self.namespaces);
        let allowed = group.members.iter().map(|(number, addresses)| {
            let own = selection.port.as_ref().filter(|_| *number != ANY_PORT);
            let own = own.map(|port| vec![Ports { protocol: port.protocol, first: *number, last: *number }]);
            Allowed { peers: Peers::Pods(addresses.clone()), ports: own.unwrap_or_else(|| ports.to_vec()) }
        });
        allowed.collect()
    }
}

impl Dns {
    fn new(addresses: &[IpAddr]) -> Dns {
        let port = |protocol, name: &str| (NamedPort { protocol, name: name.to_owned() }, DNS_PORT);
        let pod = Endpoint {
            namespace: "kube-system".to_owned(),
            labels: BTreeMap::from([("k8s-app".to_owned(), "kube-dns".to_owned())]),
            ports: vec![port(Protocol::Udp, "dns"), port(Protocol::Tcp, "dns-tcp")],
            is_local: false,
        };
        Dns { addresses: Arc::new(addresses.iter().copied().collect()), pod }
    }

    /// Returns the traffic to cluster DNS that a rule with a pod selector allows. The address belongs to the node, so
    /// only the DNS port is ever allowed.
    fn allowed(&self, selection: &Selection, ports: &AllowedPorts, namespaces: &Namespaces) -> Option<Allowed> {
        let is_selected = |address: &IpAddr| selection.matches(*address, &self.pod, namespaces);
        if !self.addresses.iter().any(is_selected) {
            return None;
        }
        let wanted = ports.of(&self.pod)?;
        let own = self.pod.ports.iter().filter(|(port, number)| {
            let allows = |ports: &Ports| ports.protocol == port.protocol && (ports.first..=ports.last).contains(number);
            selection.port.as_ref().is_none_or(|named| named == port)
                && (wanted.is_empty() || wanted.iter().any(allows))
        });
        let ports: Vec<Ports> =
            own.map(|(port, number)| Ports { protocol: port.protocol, first: *number, last: *number }).collect();
        (!ports.is_empty()).then(|| Allowed { peers: Peers::Pods(self.addresses.clone()), ports })
    }
}

fn key(object: &impl ObjectExt) -> Key {
    (object.namespace().to_owned(), object.name().to_owned())
}

/// Returns the resource version of an object as a number.
pub(crate) fn version(object: &impl ObjectExt) -> i64 {
    object.resource_version().parse().unwrap_or_default()
}

/// Returns the addresses in a pod's status.
fn reported(pod: &Pod) -> BTreeSet<IpAddr> {
    let Some(status) = &pod.status else { return BTreeSet::new() };
    let all = status.pod_ips.iter().flatten().map(|it| &it.ip).chain(&status.pod_ip);
    all.filter_map(|ip| ip.parse().ok()).collect()
}

/// Returns the entries of a namespace, in order of name.
fn in_namespace<'a, T>(all: &'a BTreeMap<Key, T>, namespace: &'a str) -> impl Iterator<Item = &'a T> {
    let from = (namespace.to_owned(), String::new());
    all.range(from..).take_while(move |(key, _)| key.0 == namespace).map(|(_, entry)| entry)
}
