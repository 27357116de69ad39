//! Decides which container of a pod listens on which port, since the application's code does not run.
//!
//! A container listens on the ports that it declares or probes. Declarations are optional in Kubernetes, so a pod also
//! listens on an undeclared target port of its Service, unless another pod of that Service declares it.

use super::{Kind, Service, Workload};
use api::IntOrString;
use api::core::v1::{Container, ContainerPort, Probe};
use api::pod::long_running_containers;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use why::evidence::probe_port;

/// The fields of a [`Workload`] that depend on its Services.
pub(super) struct Assignment {
    pub main: String,
    pub listeners: BTreeMap<u16, String>,
    pub doubted: BTreeSet<u16>,
}

pub(super) fn assign(index: usize, workloads: &[Workload], services: &[Service]) -> Assignment {
    let workload = &workloads[index];
    let containers = || workload.pod.containers.iter().chain(api::pod::sidecars(&workload.pod));
    let probed = workload.pod.containers.iter().find(|it| it.readiness_probe.is_some());
    let fallback = probed.or(workload.pod.containers.first()).map(|it| it.name.clone()).unwrap_or_default();
    let own = services.iter().filter(|it| it.workloads.contains(&index));
    let targets: Vec<_> = own
        .flat_map(|service| service_ports(service).map(move |port| (service, port)))
        .filter_map(|(service, port)| Some((service, port, resolve(target_of(port), workload)?)))
        .collect();
    // The Job of a hook often has a copy of the application's container, but runs another command.
    let mut listeners =
        if workload.is_passing() && workload.kind == Kind::Job { BTreeMap::new() } else { known(workload) };
    let mut doubted = BTreeSet::new();
    let declared: Vec<_> = declared(workload).collect();
    let is_plausible = declared.is_empty() || targets.iter().any(|(.., target)| declared.contains(target));
    for (service, _, target) in targets.iter().filter(|_| workload.kind != Kind::Job) {
        if service.workloads.iter().all(|it| !known(&workloads[*it]).contains_key(target)) {
            listeners.entry(*target).or_insert_with(|| fallback.clone());
            doubted.extend((!is_plausible).then_some(*target));
        }
    }
    let serves = |container: &&Container| {
        let mut served = targets.iter().filter(|(.., target)| listeners.get(target) == Some(&container.name));
        served.any(|(service, port, _)| !is_for_metrics(service, port, container))
    };
    let main = containers().find(serves).map_or(fallback, |it| it.name.clone());
    Assignment { main, listeners, doubted }
}

/// Returns the entries of a Service's `ports`.
pub(crate) fn service_ports(service: &Service) -> impl Iterator<Item = &Value> {
    service.spec()["ports"].as_array().into_iter().flatten()
}

/// Returns the name or number of the pods' port for an entry of a Service's `ports`.
pub(crate) fn target_of(port: &Value) -> &Value {
    let target = &port["targetPort"];
    if target.is_null() || *target == 0 || *target == "" { &port["port"] } else { target }
}

/// Returns the numbers of the ports that a workload's containers declare.
pub(crate) fn declared(workload: &Workload) -> impl Iterator<Item = u16> {
    long_running_containers(&workload.pod).flat_map(|it| it.ports.iter().flatten()).filter_map(number)
}

/// Returns the ports that a container's startup and readiness probes name by number.
pub(crate) fn probed(container: &Container) -> impl Iterator<Item = u16> {
    container.startup_probe.iter().chain(&container.readiness_probe).filter_map(probe_number)
}

/// Returns the ports that any probe of a workload names by number.
pub(crate) fn all_probed(workload: &Workload) -> impl Iterator<Item = u16> {
    long_running_containers(&workload.pod)
        .flat_map(|it| probed(it).chain(it.liveness_probe.iter().filter_map(probe_number)))
}

fn probe_number(probe: &Probe) -> Option<u16> {
    match probe_port(probe)? {
        IntOrString::Int(port) => u16::try_from(port).ok(),
        IntOrString::String(_) => None,
    }
}

/// Finds a target port that a workload declares only with another protocol than the Service uses for it. Returns its
/// number, the Service's protocol and the declared one.
pub(crate) fn wrong_protocol<'a>(service: &'a Service, workload: &'a Workload) -> Option<(u16, &'a str, &'a str)> {
    let protocol = |port: &'a Value| port["protocol"].as_str().unwrap_or("TCP");
    let containers = || long_running_containers(&workload.pod);
    service_ports(service).find_map(|port| {
        let target = resolve(target_of(port), workload)?;
        let declared = containers().flat_map(|it| it.ports.iter().flatten()).filter(|it| number(it) == Some(target));
        let mut spoken: Vec<_> = declared.map(|it| it.protocol.as_deref().unwrap_or("TCP")).collect();
        let first = *spoken.first()?;
        spoken.extend(containers().flat_map(probed).any(|it| it == target).then_some("TCP"));
        // A server of both protocols, such as one for DNS, often declares only one.
        let mut alike = service_ports(service).filter(|it| resolve(target_of(it), workload) == Some(target));
        alike.all(|it| !spoken.contains(&protocol(it))).then(|| (target, protocol(port), first))
    })
}

/// Returns the container of each port that a workload declares or probes. A declaration takes precedence.
fn known(workload: &Workload) -> BTreeMap<u16, String> {
    let mut listeners = BTreeMap::new();
    for container in long_running_containers(&workload.pod) {
        for port in probed(container) {
            listeners.entry(port).or_insert_with(|| container.name.clone());
        }
        listeners.extend(container.ports.iter().flatten().filter_map(number).map(|it| (it, container.name.clone())));
    }
    listeners
}

fn resolve(target: &Value, workload: &Workload) -> Option<u16> {
    let Some(name) = target.as_str() else { return u16::try_from(target.as_u64()?).ok() };
    let mut ports = long_running_containers(&workload.pod).flat_map(|it| it.ports.iter().flatten());
    ports.find(|it| it.name.as_deref() == Some(name)).and_then(number)
}

fn number(port: &ContainerPort) -> Option<u16> {
    u16::try_from(port.container_port).ok()
}

/// Returns whether the names suggest an exporter of metrics, which is not the application.
fn is_for_metrics(service: &Service, port: &Value, container: &Container) -> bool {
    let names = [service.subject.name.as_str(), port["name"].as_str().unwrap_or_default(), container.name.as_str()];
    names.iter().any(|name| name.contains("metrics") || name.contains("exporter"))
}
