//! Plans the EndpointSlices of a Service.

use super::endpoint::{self, HEADLESS, TRIGGER_TIME};
use super::hints::{self, Zones};
use super::pack::{self, EndpointKey, Packed};
use crate::name::Names;
use crate::{lag, pod};
use api::core::v1::{Node, Pod, Service};
use api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use api::service::is_headless;
use api::{ObjectExt, ObjectMeta};
use client::{Plan, Write};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Label of a slice that names its Service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Label of a slice that names the controller that made it.
pub(super) const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslice-controller.k8s.io";

/// The inputs of a plan.
pub(super) struct ServiceView<'a> {
    /// A Service that selects pods.
    pub service: &'a Service,
    /// True if nothing new can be created for it.
    pub closing: bool,
    /// The pods that it selects, sorted by name.
    pub pods: &'a [&'a Pod],
    /// Its slices that this controller made, sorted by name, without those that are being deleted.
    pub slices: &'a [Arc<EndpointSlice>],
    /// Looks up a node.
    pub node: &'a dyn Fn(&str) -> Option<&'a Node>,
    /// Returns the zones of the cluster, or why they cannot be used.
    pub zones: &'a dyn Fn() -> Result<Zones, String>,
    /// Returns whether a slice of this name exists.
    pub taken: &'a dyn Fn(&str) -> bool,
    /// The revision of the cache of slices.
    pub revision: i64,
    /// Limit on endpoints per slice.
    pub max_endpoints: usize,
}

/// Returns whether this controller made the slice.
pub(super) fn is_ours(slice: &EndpointSlice) -> bool {
    slice.labels().get(MANAGED_BY).is_some_and(|manager| manager == MANAGER)
}

/// The ports of a slice, sorted so that equal sets compare as equal.
pub(super) type PortSet = Vec<(String, i32, String, String)>;

pub(super) fn port_set(ports: &[EndpointPort]) -> PortSet {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let port = |port: &EndpointPort| {
        (text(&port.name), port.port.unwrap_or_default(), text(&port.protocol), text(&port.app_protocol))
    };
    let mut set: PortSet = ports.iter().map(port).collect();
    set.sort();
    set
}

/// Pods that serve the same ports.
#[derive(Default)]
struct Group {
    ports: Vec<EndpointPort>,
    endpoints: BTreeMap<EndpointKey, Endpoint>,
}

/// Changes to all slices of a Service.
#[derive(Default)]
struct Changes {
    /// Family, ports and endpoints of each new slice.
    create: Vec<(String, Vec<EndpointPort>, Vec<Endpoint>)>,
    update: Vec<EndpointSlice>,
    delete: Vec<Arc<EndpointSlice>>,
}

/// Deletes the slices of a deleted Service. `known` is the revision of the Service cache.
pub(super) fn plan_without_service(slices: &[Arc<EndpointSlice>], known: i64) -> Plan {
    let mut plan = Plan::nothing();
    for slice in slices {
        // A slice is newer than its Service, so only a cache newer than the slice proves that the Service is gone.
        if slice.resource_version().parse::<i64>().is_ok_and(|version| version <= known) {
            plan.writes.push(Write::delete(&**slice));
        } else {
            mark::sometimes!("a slice was seen before its service");
            plan.needs.push((Arc::clone(Service::resource()), slice.resource_version().parse().unwrap_or_default()));
            plan.requeue(lag::RETRY);
        }
    }
    plan
}

/// Plans the slices of a Service that selects pods.
pub(super) fn plan(view: &ServiceView<'_>) -> Plan {
    let mut plan = Plan::nothing();
    let mut changes = Changes::default();
    let families = endpoint::families(view.service);
    let foreign = view.slices.iter().filter(|slice| !families.contains(&slice.address_type.as_str()));
    changes.delete.extend(foreign.cloned());
    for family in families {
        let groups = desired(view, family, &mut plan);
        reconcile_family(view, family, groups, &mut changes);
    }
    reuse(view.service, &mut changes);
    write(view, changes, &mut plan);
    plan
}

/// Returns the desired endpoints of one family, grouped by the ports that they serve.
fn desired(view: &ServiceView<'_>, family: &str, plan: &mut Plan) -> BTreeMap<PortSet, Group> {
    let mut groups: BTreeMap<PortSet, Group> = BTreeMap::new();
    for pod in view.pods.iter().filter(|pod| endpoint::has_endpoints(pod, true)) {
        let node = (view.node)(pod::node(pod));
        if node.is_none() && !endpoint::publishes_unready(view.service) {
            // Without the node, the zone is unknown. Either the node is not cached yet, or the pod will be deleted
            // soon.
            mark::sometimes!("a pod's node is unknown to the slice controller");
            plan.wait(format!("node {} of pod {} is not in the cache yet", pod::node(pod), pod.name()));
            plan.requeue(lag::RETRY);
            continue;
        }
        let ports = endpoint::endpoint_ports(view.service, pod);
        let Some(endpoint) = endpoint::endpoint(view.service, pod, node, family) else { continue };
        let group = groups.entry(port_set(&ports)).or_default();
        group.ports = ports;
        group.endpoints.insert(pack::key(&endpoint), endpoint);
    }
    if hints::is_proportional(view.service) {
        distribute(view, family, &mut groups, plan);
    }
    groups
}

/// Gives endpoints hints in proportion to the zones of the cluster.
fn distribute(view: &ServiceView<'_>, family: &str, groups: &mut BTreeMap<PortSet, Group>, plan: &mut Plan) {
    let slices = view.slices.iter().filter(|slice| slice.address_type == family);
    let hint = |endpoint: &Endpoint| Some(endpoint.hints.as_ref()?.for_zones.as_ref()?.first()?.name.clone());
    let of_slice = |slice: &Arc<EndpointSlice>| {
        slice.endpoints.iter().flatten().filter_map(|it| Some((pack::key(it), hint(it)?))).collect::<Vec<_>>()
    };
    let known: BTreeMap<EndpointKey, String> = slices.flat_map(of_slice).collect();
    let mut endpoints: Vec<&mut Endpoint> =
        groups.values_mut().flat_map(|group| group.endpoints.values_mut()).collect();
    let known_zone = |endpoint: &Endpoint| known.get(&pack::key(endpoint)).cloned();
    let distributed = (view.zones)().and_then(|zones| hints::distribute(&mut endpoints, &zones, known_zone));
    match distributed {
        Ok(()) if known.is_empty() => {
            plan.note(
                view.service,
                "TopologyAwareHintsEnabled",
                format!("Topology Aware Hints has been enabled, addressType: {family}"),
            );
        }
        Err(why) if !known.is_empty() => {
            mark::sometimes!("endpoints are meant for no zone any more");
            plan.warn(view.service, "TopologyAwareHintsDisabled", format!("{why}, addressType: {family}"));
        }
        Ok(()) | Err(_) => {}
    }
}

fn reconcile_family(view: &ServiceView<'_>, family: &str, groups: BTreeMap<PortSet, Group>, changes: &mut Changes) {
    let (mut kept, mut deleted) = (0, Vec::new());
    let mut existing: BTreeMap<PortSet, Vec<Arc<EndpointSlice>>> = BTreeMap::new();
    for slice in view.slices.iter().filter(|slice| slice.address_type == family) {
        if is_owned(slice, view.service) {
            existing.entry(port_set(slice.ports.as_deref().unwrap_or_default())).or_default().push(slice.clone());
        } else {
            mark::sometimes!("a slice belongs to a former service of the same name");
            deleted.push(slice.clone());
        }
    }
    let labels = labels(view.service);
    let mut created = 0;
    for (set, group) in groups {
        let slices = existing.remove(&set).unwrap_or_default();
        let Packed { create, update, delete } =
            pack::pack(&slices, group.endpoints, |slice| *slice.labels() != labels, view.max_endpoints);
        kept += slices.len() - delete.len();
        created += create.len();
        deleted.extend(delete);
        changes.create.extend(create.into_iter().map(|endpoints| (family.to_owned(), group.ports.clone(), endpoints)));
        changes.update.extend(update.into_iter().map(|(slice, endpoints)| {
            let mut slice = EndpointSlice::clone(&slice);
            slice.endpoints = Some(endpoints);
            slice.metadata.labels = Some(labels.clone());
            slice
        }));
    }
    deleted.extend(existing.into_values().flatten());
    if kept == 0 && created == 0 {
        // A Service without pods still gets a slice, so that watchers of slices learn of it.
        let is_placeholder = |slice: &EndpointSlice| {
            let no_ports = slice.ports.as_ref().is_none_or(Vec::is_empty);
            api::service::endpoints(slice).is_empty()
                && no_ports
                && is_owned(slice, view.service)
                && *slice.labels() == labels
        };
        match deleted.iter().position(|slice| is_placeholder(slice)) {
            Some(index) => drop(deleted.remove(index)),
            None => changes.create.push((family.to_owned(), Vec::new(), Vec::new())),
        }
    }
    changes.delete.extend(deleted);
}

/// Turns pairs of a delete and a create into updates. An update is cheaper, and leaves no gap.
fn reuse(service: &Service, changes: &mut Changes) {
    let candidates = std::mem::take(&mut changes.delete);
    for old in candidates {
        let fits = |family: &str| is_owned(&old, service) && old.address_type == family;
        match changes.create.iter().position(|(family, ..)| fits(family)) {
            Some(index) => {
                mark::sometimes!("a slice was reused for other endpoints");
                let (_, ports, endpoints) = changes.create.remove(index);
                let mut slice = EndpointSlice::clone(&old);
                slice.ports = Some(ports);
                slice.endpoints = Some(endpoints);
                slice.metadata.labels = Some(labels(service));
                changes.update.push(slice);
            }
            None => changes.delete.push(old),
        }
    }
}

/// Adds the writes to the plan. Creates come first and deletes last, so that no endpoint is missing in between.
fn write(view: &ServiceView<'_>, changes: Changes, plan: &mut Plan) {
    let trigger_time = endpoint::trigger_time(view.service, view.pods.iter().copied());
    let annotate = |metadata: &mut ObjectMeta| match &trigger_time {
        Some(time) => {
            metadata.annotations.get_or_insert_default().insert(TRIGGER_TIME.to_owned(), time.clone());
        }
        None => {
            metadata.annotations.as_mut().map(|annotations| annotations.remove(TRIGGER_TIME));
        }
    };
    let mut names = Names::new(view.service.name(), view.service.uid(), view.revision);
    // A Service that is being deleted gets no new slices: they would have to be deleted again.
    let creates = changes.create.into_iter().filter(|_| !view.closing);
    for (address_type, ports, endpoints) in creates {
        let mut metadata = ObjectMeta {
            namespace: Some(view.service.namespace().to_owned()),
            labels: Some(labels(view.service)),
            owner_references: Some(vec![view.service.controller_ref()]),
            ..ObjectMeta::default()
        };
        names.assign(&mut metadata, view.taken);
        annotate(&mut metadata);
        plan.writes.push(Write::create(&EndpointSlice {
            address_type,
            endpoints: Some(endpoints),
            metadata,
            ports: Some(ports),
        }));
    }
    for mut slice in changes.update {
        annotate(&mut slice.metadata);
        plan.writes.push(Write::update(&slice));
    }
    plan.writes.extend(changes.delete.iter().map(|slice| Write::delete(&**slice)));
}

fn is_owned(object: &EndpointSlice, service: &Service) -> bool {
    object.owners().iter().any(|owner| owner.uid == service.uid() && owner.kind == "Service")
}

/// Returns the labels for a Service's slices: those of the Service and those that identify the slices.
fn labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.labels().clone();
    labels.remove(HEADLESS);
    if is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels.insert(SERVICE_NAME.to_owned(), service.name().to_owned());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    labels
}
