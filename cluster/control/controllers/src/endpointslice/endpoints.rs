//! Endpoints: the older form of EndpointSlices, one object per Service, for clients that still read it.
//!
//! Subsets are sorted by ports and then addresses. Upstream sorts them by hash, and clients can rely on neither order.

use super::endpoint::{self, HEADLESS, TRIGGER_TIME};
use crate::{lag, pod};
use api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Pod, Service};
use api::service::is_headless;
use api::{ObjectExt, ObjectMeta};
use client::{Caches, Controller, Key, Now, Plan, Watch, Write};
use std::collections::{BTreeMap, BTreeSet};

const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";
/// Annotation that says that addresses were left out.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Limit on addresses per object, as upstream: the whole object goes to every watcher at each change.
const MAX_ADDRESSES: usize = 1000;

/// The controller.
#[derive(Default)]
pub struct EndpointsController {
    /// For Endpoints that are missing, the revision of their cache when that was first seen.
    missing: BTreeMap<Key, i64>,
}

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        MANAGER
    }

    fn watches(&self) -> Vec<Watch> {
        watches()
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        let (plan, earlier) = (reconcile(caches, key, now), self.missing.remove(key));
        let creates = !plan.writes.is_empty() && caches.get::<Endpoints>(&key.namespace, &key.name).is_none();
        let revision = earlier.unwrap_or_else(|| caches.revision(Endpoints::resource()));
        // The API server deletes Endpoints together with their Service, and either cache may see that first.
        if creates && caches.revision(Service::resource()) < revision {
            self.missing.insert(key.clone(), revision);
            return lag::wait_for([Service::resource().clone()], revision);
        }
        plan
    }

    fn restart(&mut self) {
        self.missing.clear();
    }
}

fn watches() -> Vec<Watch> {
    let ours = |endpoints: &Endpoints| {
        let manager = endpoints.labels().get(MANAGED_BY);
        manager.filter(|manager| *manager == MANAGER).map(|_| Key::of(endpoints)).into_iter().collect()
    };
    vec![
        Watch::own::<Service>(),
        super::watch_pods(),
        Watch::map::<Endpoints>(move |_, endpoints| ours(endpoints)),
        // The cache is needed only for lookups.
        super::watch_namespaces(),
    ]
}

pub(super) fn reconcile(caches: &Caches, key: &Key, _now: Now) -> Plan {
    let current = caches.get::<Endpoints>(&key.namespace, &key.name).map(|endpoints| &**endpoints);
    let Some(service) = caches.get::<Service>(&key.namespace, &key.name) else {
        return current.map_or_else(Plan::nothing, |left| without_service(left, caches.revision(Service::resource())));
    };
    if !endpoint::is_served(service) {
        return Plan::nothing();
    }
    let pods = super::pods_of(caches, service);
    plan(service, &pods, current, super::is_namespace_closing(caches, service))
}

/// Deletes the Endpoints of a deleted Service if they are managed here. `known` is the revision of the Service cache.
fn without_service(left: &Endpoints, known: i64) -> Plan {
    let ours = left.labels().get(MANAGED_BY).is_some_and(|manager| manager == MANAGER);
    if !ours || left.is_terminating() {
        return Plan::nothing();
    }
    if left.resource_version().parse::<i64>().is_ok_and(|version| version <= known) {
        return Plan::write(Write::delete(left));
    }
    lag::wait_for([Service::resource().clone()], left.resource_version().parse().unwrap_or_default())
}

/// Plans the Endpoints of a Service that selects `pods`. Creates nothing if the namespace is `closing`.
pub(super) fn plan(service: &Service, pods: &[&Pod], current: Option<&Endpoints>, closing: bool) -> Plan {
    let mut wanted = Endpoints {
        metadata: current.map_or_else(
            || ObjectMeta {
                name: Some(service.name().to_owned()),
                namespace: Some(service.namespace().to_owned()),
                ..ObjectMeta::default()
            },
            |current| current.metadata.clone(),
        ),
        subsets: None,
    };
    let mut subsets = subsets(service, pods);
    let truncated = truncate(&mut subsets);
    wanted.subsets = (!subsets.is_empty()).then_some(subsets);
    let mut labels = service.labels().clone();
    labels.remove(HEADLESS);
    if is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    wanted.metadata.labels = Some(labels);
    let annotations = wanted.metadata.annotations.get_or_insert_default();
    if truncated {
        mark::sometimes!("endpoints were truncated");
        annotations.insert(OVER_CAPACITY.to_owned(), "truncated".to_owned());
    } else {
        annotations.remove(OVER_CAPACITY);
    }
    // A new trigger time alone does not cause a write.
    let same = |current: &Endpoints| {
        current.subsets.as_deref().unwrap_or_default() == wanted.subsets.as_deref().unwrap_or_default()
            && *current.labels() == *wanted.labels()
            && current.annotations().get(OVER_CAPACITY) == wanted.annotations().get(OVER_CAPACITY)
    };
    if current.is_some_and(same) {
        return Plan::nothing();
    }
    let annotations = wanted.metadata.annotations.get_or_insert_default();
    match endpoint::trigger_time(service, pods.iter().copied()) {
        Some(time) => annotations.insert(TRIGGER_TIME.to_owned(), time),
        None => annotations.remove(TRIGGER_TIME),
    };
    match current {
        None if closing => Plan::nothing(),
        None => Plan::write(Write::create(&wanted)),
        Some(_) => Plan::write(Write::update(&wanted)),
    }
}

/// A port as a map key: name, number, protocol, application protocol. `None` if a headless Service has no ports.
type Port = Option<(String, i32, String, String)>;
/// An address as a map key: IP and pod UID, in whose order addresses are listed.
type Address = (String, String);

/// Groups the pods' addresses into subsets: each set of addresses appears once, with all ports that it serves.
/// Upstream's `RepackSubsets`.
fn subsets(service: &Service, pods: &[&Pod]) -> Vec<EndpointSubset> {
    let mut addresses: BTreeMap<Address, EndpointAddress> = BTreeMap::new();
    // For each port, the addresses that serve it and whether they are ready.
    let mut served: BTreeMap<Port, BTreeMap<Address, bool>> = BTreeMap::new();
    let unready_too = endpoint::publishes_unready(service);
    let family = endpoint::families(service).first().copied().unwrap_or("IPv4");
    for pod in pods.iter().filter(|pod| endpoint::has_endpoints(pod, unready_too)) {
        let Some(ip) = endpoint::addresses(pod, family).into_iter().next() else { continue };
        let key = (ip.clone(), pod.uid().to_owned());
        let ready = unready_too || pod::is_ready(pod);
        for port in ports(service, pod) {
            let known = served.entry(port).or_default().entry(key.clone()).or_insert(ready);
            // Two ports of the Service can be the same port of the pod.
            *known &= ready;
        }
        addresses.insert(key, address(service, pod, ip));
    }
    let mut ports_of: BTreeMap<BTreeMap<Address, bool>, BTreeSet<Port>> = BTreeMap::new();
    for (port, set) in served {
        ports_of.entry(set).or_default().insert(port);
    }
    let mut subsets: Vec<(BTreeSet<Port>, EndpointSubset)> = Vec::new();
    for (set, ports) in ports_of {
        let pick = |wanted: bool| {
            let keys = set.iter().filter(|(_, ready)| **ready == wanted).map(|(key, _)| key);
            let list: Vec<EndpointAddress> = keys.filter_map(|key| addresses.get(key).cloned()).collect();
            (!list.is_empty()).then_some(list)
        };
        let list: Vec<EndpointPort> = ports.iter().flatten().map(subset_port).collect();
        let subset = EndpointSubset {
            addresses: pick(true),
            not_ready_addresses: pick(false),
            ports: (!list.is_empty()).then_some(list),
        };
        subsets.push((ports, subset));
    }
    // Sets of addresses are distinct and each port belongs to one of them, so ports alone define an order.
    subsets.sort_by(|a, b| a.0.cmp(&b.0));
    subsets.into_iter().map(|(_, subset)| subset).collect()
}

/// Returns the ports that a pod serves for the Service. For a headless Service without ports that is a single `None`.
fn ports(service: &Service, pod: &Pod) -> Vec<Port> {
    if endpoint::ports(service).is_empty() && is_headless(service) {
        return vec![None];
    }
    let number = |port| Some((port, endpoint::find_port(pod, port)?));
    let found = endpoint::ports(service).iter().filter_map(number);
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    found
        .map(|(port, number)| {
            let protocol = endpoint::protocol(port).to_owned();
            Some((text(&port.name), number, protocol, text(&port.app_protocol)))
        })
        .collect()
}

fn subset_port(port: &(String, i32, String, String)) -> EndpointPort {
    let (name, port, protocol, app_protocol) = port.clone();
    let some = |text: String| (!text.is_empty()).then_some(text);
    EndpointPort { app_protocol: some(app_protocol), name: some(name), port, protocol: Some(protocol) }
}

fn address(service: &Service, pod: &Pod, ip: String) -> EndpointAddress {
    let node = pod::node(pod);
    EndpointAddress {
        hostname: endpoint::hostname(service, pod),
        ip,
        node_name: (!node.is_empty()).then(|| node.to_owned()),
        target_ref: Some(endpoint::target(pod)),
    }
}

/// Truncates the addresses to the limit, unready ones first, proportionally across subsets. Returns whether any were
/// dropped.
fn truncate(subsets: &mut [EndpointSubset]) -> bool {
    let count = |list: &Option<Vec<EndpointAddress>>| list.as_ref().map_or(0, Vec::len);
    let ready: usize = subsets.iter().map(|subset| count(&subset.addresses)).sum();
    let unready: usize = subsets.iter().map(|subset| count(&subset.not_ready_addresses)).sum();
    if ready + unready <= MAX_ADDRESSES {
        return false;
    }
    let cut_ready = ready > MAX_ADDRESSES;
    let (room, total) = if cut_ready { (MAX_ADDRESSES, ready) } else { (MAX_ADDRESSES - ready, unready) };
    let mut left = room;
    for subset in subsets {
        if cut_ready {
            subset.not_ready_addresses = None;
        }
        let list = if cut_ready { &mut subset.addresses } else { &mut subset.not_ready_addresses };
        // Rounded up, so the last subset may get less than its share.
        let part = (count(list) * room).div_ceil(total).min(left);
        left -= part;
        if let Some(addresses) = list {
            addresses.truncate(part);
        }
        if part == 0 {
            *list = None;
        }
    }
    true
}
