//! Chooses an endpoint of a service.

use super::Backend;
use super::node::in_pod;
use super::place::{self, Named};
use crate::core::Core;
use crate::storage::lookup;
use api::core::v1::{Pod, Service};
use api::discovery::v1::{Endpoint, EndpointSlice};
use api::service::is_ready;
use api::{ObjectExt, Status, resource};
use std::net::{IpAddr, SocketAddr};
use store::mvcc::Tree;

const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// The reason why a service has no usable endpoint.
#[derive(Debug)]
pub enum EndpointError {
    /// The service has no port of this number.
    NoPort(Status),
    Other(Status),
}

impl From<Status> for EndpointError {
    fn from(status: Status) -> Self {
        Self::Other(status)
    }
}

impl From<EndpointError> for Status {
    fn from(error: EndpointError) -> Self {
        match error {
            EndpointError::NoPort(status) | EndpointError::Other(status) => status,
        }
    }
}

/// Returns a random ready pod of a service. Any user of the proxy can call this, so manually created endpoints are
/// ignored: they could point this server to arbitrary addresses.
///
/// # Errors
/// 404 if the service does not exist, 503 if it has no such pod.
pub fn pod_behind(core: &Core, tree: &Tree, namespace: &str, named: Named<'_>) -> Result<Backend, Status> {
    let service = lookup::typed(tree, namespace, named.name)?;
    choose(core, tree, &service, named.port, false).map_err(Status::from)
}

/// Returns any ready endpoint, or the external name, of a service that an administrator has configured in a webhook or
/// APIService.
///
/// # Errors
/// 404 if the service does not exist, 503 if it has no endpoint.
pub fn endpoint_of(core: &Core, namespace: &str, name: &str, port: u16) -> Result<Backend, EndpointError> {
    let tree = core.store.latest();
    let missing = |_| Status::new(404, "NotFound", format!("service {name:?} not found"));
    let service: Service = lookup::typed(&tree, namespace, name).map_err(missing)?;
    let external = service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("ExternalName"));
    match external.and_then(|spec| spec.external_name.as_ref()) {
        Some(host) => Ok(Backend::new(format!("{host}:{port}"))),
        None => choose(core, &tree, &service, &port.to_string(), true),
    }
}

fn choose(
    core: &Core,
    tree: &Tree,
    service: &Service,
    port: &str,
    without_pod: bool,
) -> Result<Backend, EndpointError> {
    let (namespace, name) = (service.namespace(), service.name());
    let mut port = port.to_owned();
    if let Ok(number) = port.parse::<i32>() {
        let ports = service.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default();
        let found = ports.iter().find(|port| port.port == number);
        let missing = || Status::unavailable(format!("no service port {number} found for service {name:?}"));
        let found = found.ok_or_else(|| EndpointError::NoPort(missing()))?;
        port = found.name.clone().unwrap_or_default();
    }
    let mut addresses = Vec::new();
    for slice in slices(tree, namespace, name)? {
        let ports = slice.ports.iter().flatten();
        let number = ports.filter(|its| its.name.as_deref().unwrap_or_default() == port).find_map(|its| its.port);
        let Some(number) = number.and_then(|number| u16::try_from(number).ok()) else { continue };
        let ready = slice.endpoints.iter().flatten().filter(|endpoint| is_ready(endpoint));
        addresses.extend(ready.filter_map(|endpoint| {
            let (pod, ip) = match pod(tree, namespace, endpoint) {
                Some((pod, ip)) => (Some(pod), ip),
                None => (None, endpoint.addresses.first().filter(|_| without_pod)?.parse().ok()?),
            };
            place::is_allowed(ip, core.config.loopback_pods).then_some((pod, SocketAddr::new(ip, number)))
        }));
    }
    if addresses.is_empty() {
        return Err(Status::unavailable(format!("no endpoints available for service {name:?}")).into());
    }
    let place = core.random().below(addresses.len() as u64);
    let (pod, address) = addresses.swap_remove(usize::try_from(place).unwrap_or_default());
    Ok(pod.map_or_else(|| Backend::new(address), |pod| in_pod(core, tree, &pod, address)))
}

fn slices(tree: &Tree, namespace: &str, service: &str) -> Result<Vec<EndpointSlice>, Status> {
    let mut slices = Vec::new();
    for stored in lookup::objects(tree, resource::of::<EndpointSlice>(), namespace) {
        let slice: EndpointSlice = stored.typed()?;
        if slice.labels().get(SERVICE_NAME).is_some_and(|its| its == service) {
            slices.push(slice);
        }
    }
    Ok(slices)
}

/// Returns an endpoint's pod and address if it has a pod that still has that address.
fn pod(tree: &Tree, namespace: &str, endpoint: &Endpoint) -> Option<(Pod, IpAddr)> {
    let of = endpoint.target_ref.as_ref().filter(|of| of.kind.as_deref() == Some("Pod"))?;
    let pod: Pod = lookup::typed(tree, namespace, of.name.as_deref()?).ok()?;
    let ip = pod.status.as_ref()?.pod_ip.as_ref().filter(|_| !api::pod::is_terminal(&pod))?;
    let ip = endpoint.addresses.contains(ip).then(|| ip.parse().ok())??;
    Some((pod, ip))
}
