//! The names of a Service as a table, for the resolver of a simulated network.
//! On real nodes, the crate `dns` serves the same names.

use api::ObjectExt;
use api::core::v1::Service;
use api::discovery::v1::EndpointSlice;
use api::service::{cluster_ips, endpoint_ips, is_headless, ready_endpoints};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Returns the domain in which every pod has a name: `10-1-2-3.namespace.pod.cluster.local`.
pub(crate) fn pods_domain(domain: &str) -> String {
    format!("pod.{domain}")
}

/// Returns the names of a Service with their addresses, including the short forms that a search list would resolve.
///
/// A headless Service's name resolves to its ready endpoints. Each ready endpoint with a hostname also has its own name
/// below it.
pub(crate) fn names<'a>(
    service: &Service,
    slices: impl Iterator<Item = &'a EndpointSlice> + Clone,
    domain: &str,
) -> BTreeMap<String, Arc<[IpAddr]>> {
    let (name, namespace) = (service.name(), service.namespace());
    let full = format!("{name}.{namespace}.svc.{domain}");
    let (mut names, mut named) = (BTreeMap::new(), BTreeMap::<String, Vec<IpAddr>>::new());
    let addresses: Arc<[IpAddr]> = if is_headless(service) {
        let all: BTreeSet<IpAddr> = slices.clone().flat_map(ready_endpoints).flat_map(endpoint_ips).collect();
        all.into_iter().collect()
    } else {
        cluster_ips(service).into()
    };
    if !addresses.is_empty() {
        for searched in [full.clone(), format!("{name}.{namespace}.svc"), format!("{name}.{namespace}")] {
            names.insert(searched, addresses.clone());
        }
    }
    for endpoint in slices.flat_map(ready_endpoints).filter(|_| is_headless(service)) {
        let Some(hostname) = &endpoint.hostname else { continue };
        named.entry(format!("{hostname}.{full}")).or_default().extend(endpoint_ips(endpoint));
    }
    names.extend(named.into_iter().map(|(name, addresses)| (name, addresses.into())));
    names
}
