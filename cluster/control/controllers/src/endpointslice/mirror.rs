//! Mirrors hand-written Endpoints of a Service without a selector to EndpointSlices, because proxies watch only those.
//!
//! Endpoints with the label `endpointslice.kubernetes.io/skip-mirror: "true"` are left alone.

use super::endpoint::TRIGGER_TIME;
use super::slices::{self, MANAGED_BY, PortSet, SERVICE_NAME, port_set};
use super::{endpoint, is_closing};
use crate::name::Names;
use api::core::v1::{EndpointAddress, Endpoints, Service};
use api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use api::{ObjectExt, ObjectMeta};
use client::{Caches, Key, Now, Plan, Premise, Watch, Write};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const SKIPPED: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Annotation of Endpoints that serve as a leader-election lock, as they did before there were Leases.
const LOCK: &str = "control-plane.alpha.kubernetes.io/leader";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Limit on mirrored addresses per subset, as upstream.
const MAX_ADDRESSES: usize = 1000;

pub(super) fn watches() -> Vec<Watch> {
    let selects = |caches: &Caches, namespace: &str, name: &str| {
        caches.get::<Service>(namespace, name).is_some_and(|service| endpoint::has_selector(service))
    };
    vec![
        Watch::map::<Endpoints>(move |caches, endpoints| {
            let other = selects(caches, endpoints.namespace(), endpoints.name());
            (!other).then(|| Key::of(endpoints)).into_iter().collect()
        }),
        Watch::map::<Service>(|_, service| {
            (!endpoint::has_selector(service)).then(|| Key::of(service)).into_iter().collect()
        }),
        Watch::map::<EndpointSlice>(|_, slice| {
            let service = slice.labels().get(SERVICE_NAME).filter(|_| is_mirror(slice));
            service.map(|service| Key::new(slice.namespace(), service)).into_iter().collect()
        }),
        // The cache is needed only for lookups.
        super::watch_namespaces(),
    ]
}

fn is_mirror(slice: &EndpointSlice) -> bool {
    slice.labels().get(MANAGED_BY).is_some_and(|manager| manager == MANAGER)
}

pub(super) fn reconcile(caches: &Caches, key: &Key, _now: Now) -> Plan {
    let mut slices = super::slices_of(caches, key);
    slices.retain(|slice| is_mirror(slice) && !slice.is_terminating());
    let service = caches.get::<Service>(&key.namespace, &key.name);
    let endpoints = caches.get::<Endpoints>(&key.namespace, &key.name);
    let (Some(service), Some(endpoints)) = (service, endpoints) else {
        let known = caches.revision(Service::resource()).min(caches.revision(Endpoints::resource()));
        let missing = if service.is_none() { Service::resource() } else { Endpoints::resource() };
        return slices::plan_without_service(&slices, known).only_if(&Premise::absent(
            missing,
            &key.namespace,
            &key.name,
        ));
    };
    let skipped = endpoints.labels().get(SKIPPED).is_some_and(|skipped| skipped == "true");
    if endpoint::has_selector(service) || skipped || endpoints.annotations().contains_key(LOCK) {
        let premises = || [Premise::unchanged(&**service), Premise::unchanged(&**endpoints)];
        return Plan::writes(slices.iter().map(|slice| Write::delete(&**slice).only_if(premises())).collect());
    }
    let closing = is_closing(caches, service) || endpoints.is_terminating();
    let mut names = Names::new(endpoints.name(), endpoints.uid(), caches.revision(EndpointSlice::resource()));
    let taken = |name: &str| caches.get::<EndpointSlice>(&key.namespace, name).is_some();
    plan(endpoints, slices, closing, |metadata| names.assign(metadata, taken))
}

/// The wanted content of the slices of one address family and set of ports.
struct Wanted {
    ports: Vec<EndpointPort>,
    endpoints: BTreeMap<IpAddr, Endpoint>,
}

fn plan(
    endpoints: &Endpoints,
    slices: Vec<Arc<EndpointSlice>>,
    closing: bool,
    mut name: impl FnMut(&mut ObjectMeta),
) -> Plan {
    let (mut wanted, left_out) = wanted(endpoints);
    let (labels, annotations) = (labels(endpoints), annotations(endpoints));
    let mut plan = Plan::nothing();
    let mut free: VecDeque<Arc<EndpointSlice>> = VecDeque::new();
    let fill = |slice: &mut EndpointSlice, wanted: Wanted| {
        slice.ports = Some(wanted.ports);
        slice.endpoints = Some(wanted.endpoints.into_values().collect());
        slice.metadata.labels = Some(labels.clone());
        slice.metadata.annotations = Some(annotations.clone()).filter(|annotations| !annotations.is_empty());
    };
    let changed = |slice: &EndpointSlice, wanted: Wanted, plan: &mut Plan| {
        let mut new = slice.clone();
        fill(&mut new, wanted);
        if new != *slice {
            plan.writes.push(Write::update(&new));
        }
    };
    for slice in slices {
        let key = (slice.address_type.clone(), port_set(slice.ports.as_deref().unwrap_or_default()));
        match wanted.remove(&key) {
            Some(wanted) => changed(&slice, wanted, &mut plan),
            None => free.push_back(slice),
        }
    }
    for ((family, _), wanted) in wanted {
        if let Some(index) = free.iter().position(|slice| slice.address_type == family)
            && let Some(slice) = free.remove(index)
        {
            changed(&slice, wanted, &mut plan);
        } else if !closing {
            mark::sometimes!("endpoints written by hand were mirrored");
            let mut metadata = ObjectMeta {
                namespace: Some(endpoints.namespace().to_owned()),
                owner_references: Some(vec![endpoints.controller_ref()]),
                ..ObjectMeta::default()
            };
            name(&mut metadata);
            let mut slice = EndpointSlice { address_type: family, metadata, ..EndpointSlice::default() };
            fill(&mut slice, wanted);
            plan.writes.push(Write::create(&slice));
        }
    }
    plan.writes.extend(free.iter().map(|slice| Write::delete(&**slice)));
    if left_out > 0 && !plan.writes.is_empty() {
        let message = format!(
            "A max of {MAX_ADDRESSES} addresses can be mirrored to EndpointSlices per Endpoints subset. {left_out} \
             addresses were skipped"
        );
        plan.warn(endpoints, "TooManyAddressesToMirror", message);
    }
    plan
}

/// Returns the wanted content by family and ports, and the number of addresses that were left out.
fn wanted(endpoints: &Endpoints) -> (BTreeMap<(String, PortSet), Wanted>, usize) {
    let (mut all, mut left_out) = (BTreeMap::new(), 0);
    for subset in endpoints.subsets.iter().flatten() {
        let port = |port: &api::core::v1::EndpointPort| EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(port.port),
            protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
            app_protocol: port.app_protocol.clone(),
        };
        let ports: Vec<EndpointPort> = subset.ports.iter().flatten().map(port).collect();
        let ready = subset.addresses.iter().flatten().map(|address| (address, true));
        let others = subset.not_ready_addresses.iter().flatten().map(|address| (address, false));
        for (index, (address, ready)) in ready.chain(others).enumerate() {
            if index >= MAX_ADDRESSES {
                left_out += 1;
                continue;
            }
            // The API server has validated the address.
            let Ok(ip) = address.ip.parse::<IpAddr>() else { continue };
            let family = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
            let wanted = all
                .entry((family.to_owned(), port_set(&ports)))
                .or_insert_with(|| Wanted { ports: ports.clone(), endpoints: BTreeMap::new() });
            wanted.endpoints.insert(ip, mirrored(address, ready));
        }
    }
    (all, left_out)
}

fn mirrored(address: &EndpointAddress, ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![address.ip.clone()],
        conditions: Some(EndpointConditions { ready: Some(ready), ..EndpointConditions::default() }),
        hostname: address.hostname.clone().filter(|name| !name.is_empty()),
        node_name: address.node_name.clone(),
        target_ref: address.target_ref.clone(),
        ..Endpoint::default()
    }
}

fn labels(endpoints: &Endpoints) -> BTreeMap<String, String> {
    let mut labels = endpoints.labels().clone();
    labels.insert(SERVICE_NAME.to_owned(), endpoints.name().to_owned());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    labels
}

fn annotations(endpoints: &Endpoints) -> BTreeMap<String, String> {
    let mut annotations = endpoints.annotations().clone();
    annotations.retain(|name, _| name != TRIGGER_TIME && name != LAST_APPLIED);
    annotations
}
