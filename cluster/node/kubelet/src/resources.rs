//! The resources of a machine, a pod's resources in the units of the node, and its host ports.

use api::core::v1::{Pod, ResourceRequirements};
use api::quantity::Quantity;
use std::collections::{BTreeMap, BTreeSet};

/// Amounts by resource: thousandths of a core for `cpu`, whole units for all others.
pub type Amounts = BTreeMap<String, i64>;

/// The resources of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// In thousandths of a core.
    pub cpu_milli: i64,
    pub memory_bytes: i64,
    pub storage_bytes: i64,
    /// Maximum number of pods.
    pub pods: i64,
}

impl Default for Capacity {
    /// Returns a machine with 4 cores, 16 GiB of memory, 100 GiB of storage and Kubernetes' limit of 110 pods.
    fn default() -> Self {
        Capacity { cpu_milli: 4000, memory_bytes: 16 << 30, storage_bytes: 100 << 30, pods: 110 }
    }
}

/// Returns the requests in a pod's spec. The status does not count: the agent keeps its own record of resizes.
pub fn requests(pod: &Pod) -> Amounts {
    pod.spec.as_ref().map(|spec| rounded(api::pod::requests(spec, None))).unwrap_or_default()
}

/// Returns the maximum that a pod may use, as far as its containers have limits.
pub fn limits(pod: &Pod) -> Amounts {
    pod.spec.as_ref().map(|spec| rounded(api::pod::limits(spec, None))).unwrap_or_default()
}

fn rounded(quantities: api::amounts::Amounts) -> Amounts {
    quantities.iter().map(|(resource, quantity)| (resource.clone(), in_units(resource, *quantity))).collect()
}

/// Returns whether the pod itself, or every container of it, has a limit of this resource.
pub fn limits_all(pod: &Pod, resource: &str) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let limited = |resources: Option<&ResourceRequirements>| {
        let limit = resources.and_then(|it| it.limits.as_ref()).and_then(|limits| limits.get(resource));
        limit.is_some_and(|limit| amount(resource, &limit.0) > 0)
    };
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    limited(spec.resources.as_ref()) || containers.all(|container| limited(container.resources.as_ref()))
}

/// Returns an amount in the unit of [`Amounts`]. Invalid quantities count as 0; the API server refuses them.
pub fn amount(resource: &str, text: &str) -> i64 {
    in_units(resource, Quantity::parse(text).unwrap_or_default())
}

fn in_units(resource: &str, quantity: Quantity) -> i64 {
    if resource == "cpu" { quantity.milli_value() } else { quantity.value() }
}

/// Returns the host ports that a pod takes: address (empty for all), protocol, port.
pub fn host_ports(pod: &Pod) -> BTreeSet<(String, String, i32)> {
    let Some(spec) = &pod.spec else { return BTreeSet::new() };
    let ports = api::pod::long_running_containers(spec).flat_map(|container| container.ports.iter().flatten());
    let taken = ports.filter_map(|port| {
        let number = port.host_port.filter(|number| *number > 0)?;
        let address = port.host_ip.clone().filter(|ip| ip != "0.0.0.0").unwrap_or_default();
        Some((address, port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()), number))
    });
    taken.collect()
}

/// Returns whether two host ports conflict.
pub fn collide(a: &(String, String, i32), b: &(String, String, i32)) -> bool {
    a.1 == b.1 && a.2 == b.2 && (a.0.is_empty() || b.0.is_empty() || a.0 == b.0)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use api::QuantityText;
    use api::core::v1::{Container, PodSpec};

    /// Builds a pod from words `[i.|s.]REQUEST/LIMIT`: whole cores, and as many bytes of memory; `-` stands for none.
    /// `i.` marks an init container, `s.` a sidecar.
    pub(crate) fn pod(text: &str) -> Pod {
        let mut spec = PodSpec::default();
        for word in text.split_whitespace() {
            let (kind, word) = word.split_once('.').unwrap_or(("", word));
            let (request, limit) = word.split_once('/').unwrap();
            let amounts = |text: &str| {
                let both = ["cpu", "memory"].map(|it| (it.to_owned(), QuantityText(text.to_owned())));
                (text != "-").then(|| BTreeMap::from(both))
            };
            let resources =
                ResourceRequirements { requests: amounts(request), limits: amounts(limit), ..Default::default() };
            let restart_policy = (kind == "s").then(|| "Always".to_owned());
            let container = Container { resources: Some(resources), restart_policy, ..Container::default() };
            if kind.is_empty() {
                spec.containers.push(container);
            } else {
                spec.init_containers.get_or_insert_default().push(container);
            }
        }
        Pod { spec: Some(spec), ..Pod::default() }
    }
}
