//! Services.
//!
//! The API server allocates cluster IPs and node ports. This module checks the ones that a user asks for, and keeps
//! those of an earlier allocation in an update.

mod validation;

pub(super) use validation::validate_reachable_ip;

use super::fields::Field;
use super::meta::NameCheck;
use super::{Kind, pod};
use crate::core::v1::{
    ClientIPConfig, LoadBalancerStatus, Service, ServicePort, ServiceSpec, ServiceStatus, SessionAffinityConfig,
};
use crate::field::{Errors, STATUS, list, text};
use crate::table::Column;
use crate::{IntOrString, ObjectExt, Timestamp, names};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Default session affinity timeout, in seconds: three hours.
const AFFINITY_SECONDS: i32 = 10_800;
/// Value of `clusterIP` for a headless Service.
const NONE: &str = "None";

impl Kind for Service {
    const NAME: NameCheck = names::dns1123_label;
    const COLUMNS: &'static [Column] = &[
        Column::names(),
        Column::new("Type", "string", "Type of the service."),
        Column::new("Cluster-IP", "string", "IP address of the service in the cluster."),
        Column::new("External-IP", "string", "External IP addresses of the service."),
        Column::new("Port(s)", "string", "Ports of the service, with their node ports."),
        super::AGE,
        Column::wide("Selector", "string", "Label selector for the service's pods."),
    ];
    const FIELDS: &'static [Field] = &[Field::text("spec.clusterIP"), Field::text("spec.type")];

    fn fill(&mut self) {
        fill_spec(self.spec.get_or_insert_default());
        let status = self.status.get_or_insert_default();
        status.load_balancer.get_or_insert_default();
        if self.spec.as_ref().is_some_and(|spec| text(&spec.type_) == "LoadBalancer") {
            let ingress = status.load_balancer.iter_mut().flat_map(|status| status.ingress.iter_mut().flatten());
            for ingress in ingress.filter(|ingress| !text(&ingress.ip).is_empty()) {
                ingress.ip_mode.get_or_insert_with(|| "VIP".to_owned());
            }
        }
    }

    fn on_create(&mut self) {
        let load_balancer = Some(LoadBalancerStatus::default());
        self.status = Some(ServiceStatus { conditions: None, load_balancer });
        let spec = self.spec.get_or_insert_default();
        if list(&spec.cluster_ips).is_empty()
            && let Some(ip) = &spec.cluster_ip
        {
            spec.cluster_ips = Some(vec![ip.clone()]);
        }
        fill_families(spec);
    }

    fn on_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
        let before = old.spec.clone().unwrap_or_default();
        let spec = self.spec.get_or_insert_default();
        normalize_cluster_ips(spec, &before);
        drop_dependent(spec, &before);
        keep_allocated(spec, &before);
        fill_families(spec);
        if text(&spec.type_) != "LoadBalancer" {
            self.status.get_or_insert_default().load_balancer = Some(LoadBalancerStatus::default());
        }
    }

    fn on_status(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut Errors) {
        let Some(spec) = &self.spec else { return };
        validation::validate_annotations(self, errors);
        validation::validate_spec(spec, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if let (Some(spec), Some(before)) = (&self.spec, &old.spec) {
            validation::validate_immutable_fields(spec, before, errors);
        }
        self.validate(errors);
    }

    fn validate_status(&self, _old: &Self, errors: &mut Errors) {
        let status = self.status.clone().unwrap_or_default();
        let ingress = status.load_balancer.unwrap_or_default().ingress.unwrap_or_default();
        let path = STATUS.child("loadBalancer.ingress");
        if !ingress.is_empty() && self.spec.as_ref().is_none_or(|spec| text(&spec.type_) != "LoadBalancer") {
            errors.forbidden(&path, "may only be used when `spec.type` is 'LoadBalancer'");
            return;
        }
        for (i, ingress) in ingress.iter().enumerate() {
            let (ip, host) = (text(&ingress.ip), text(&ingress.hostname));
            if !ip.is_empty() {
                errors.each(&path.index(i).child("ip"), ip, names::ip(ip));
            }
            match &ingress.ip_mode {
                Some(_) if ip.is_empty() => {
                    errors.forbidden(&path.index(i).child("ipMode"), "may not be specified when `ip` is not set")
                }
                Some(mode) => errors.supported(&path.index(i).child("ipMode"), mode, &["Proxy", "VIP"]),
                None => {}
            }
            if !host.is_empty() {
                errors.each(&path.index(i).child("hostname"), host, names::dns1123_subdomain(host));
                if host.parse::<IpAddr>().is_ok() {
                    errors.invalid_text(
                        &path.index(i).child("hostname"),
                        host,
                        "must be a DNS name, not an IP address",
                    );
                }
            }
        }
    }

    fn cells(&self, now: Timestamp) -> Vec<Value> {
        let spec = self.spec.clone().unwrap_or_default();
        let ip = list(&spec.cluster_ips).first().map_or(text(&spec.cluster_ip), String::as_str);
        let ports: Vec<String> = list(&spec.ports).iter().map(port_text).collect();
        let labels: Vec<String> = spec.selector.iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
        vec![
            self.name().into(),
            text(&spec.type_).into(),
            or_none(ip.to_owned()),
            external_ip(self, &spec).into(),
            or_none(ports.join(",")),
            self.age(now),
            or_none(labels.join(",")),
        ]
    }
}

pub(super) fn or_none(text: String) -> Value {
    if text.is_empty() { "<none>".into() } else { text.into() }
}

fn port_text(port: &ServicePort) -> String {
    let protocol = text(&port.protocol);
    match port.node_port.filter(|port| *port > 0) {
        Some(node_port) => format!("{}:{node_port}/{protocol}", port.port),
        None => format!("{}/{protocol}", port.port),
    }
}

fn external_ip(service: &Service, spec: &ServiceSpec) -> String {
    let own = list(&spec.external_ips).join(",");
    match text(&spec.type_) {
        "ClusterIP" | "NodePort" => {
            if own.is_empty() {
                "<none>".to_owned()
            } else {
                own
            }
        }
        "LoadBalancer" => {
            let status = service.status.clone().unwrap_or_default().load_balancer.unwrap_or_default();
            let ingress = status.ingress.unwrap_or_default();
            let given: BTreeSet<String> = ingress
                .iter()
                .map(|ingress| if text(&ingress.ip).is_empty() { text(&ingress.hostname) } else { text(&ingress.ip) })
                .filter(|address| !address.is_empty())
                .map(str::to_owned)
                .collect();
            let all: Vec<String> = given.into_iter().chain(list(&spec.external_ips).iter().cloned()).collect();
            if all.is_empty() { "<pending>".to_owned() } else { all.join(",") }
        }
        "ExternalName" => text(&spec.external_name).to_owned(),
        _ => "<unknown>".to_owned(),
    }
}

fn fill_spec(spec: &mut ServiceSpec) {
    for value in [&mut spec.cluster_ip, &mut spec.external_traffic_policy, &mut spec.load_balancer_ip] {
        if text(value).is_empty() {
            *value = None;
        }
    }
    if text(&spec.session_affinity).is_empty() {
        spec.session_affinity = Some(NONE.to_owned());
    }
    match text(&spec.session_affinity) {
        NONE => spec.session_affinity_config = None,
        "ClientIP" => {
            let config = spec.session_affinity_config.get_or_insert_with(SessionAffinityConfig::default);
            let client = config.client_ip.get_or_insert_with(ClientIPConfig::default);
            client.timeout_seconds.get_or_insert(AFFINITY_SECONDS);
        }
        _ => {}
    }
    if text(&spec.type_).is_empty() {
        spec.type_ = Some("ClusterIP".to_owned());
    }
    for port in spec.ports.iter_mut().flatten() {
        if text(&port.protocol).is_empty() {
            port.protocol = Some("TCP".to_owned());
        }
        if pod::is_unset(port.target_port.as_ref()) {
            port.target_port = Some(IntOrString::Int(port.port));
        }
        if port.node_port == Some(0) {
            port.node_port = None;
        }
    }
    if externally_accessible(spec) && spec.external_traffic_policy.is_none() {
        spec.external_traffic_policy = Some("Cluster".to_owned());
    }
    if spec.internal_traffic_policy.is_none() && needs_cluster_ip(spec) {
        spec.internal_traffic_policy = Some("Cluster".to_owned());
    }
    if text(&spec.type_) == "ExternalName" {
        spec.internal_traffic_policy.take_if(|policy| matches!(policy.as_str(), "Cluster" | "Local"));
    }
    if text(&spec.type_) == "LoadBalancer" {
        spec.allocate_load_balancer_node_ports.get_or_insert(true);
    }
}

/// Sets the address family of the requested cluster IP, else IPv4. A headless Service without a selector gets both
/// families, because its endpoints need not be in the cluster.
fn fill_families(spec: &mut ServiceSpec) {
    if text(&spec.type_) == "ExternalName" {
        return;
    }
    let is_manual = is_headless(spec) && spec.selector.iter().flatten().next().is_none();
    spec.ip_family_policy.get_or_insert_with(|| if is_manual { "RequireDualStack" } else { "SingleStack" }.to_owned());
    if list(&spec.ip_families).is_empty() {
        let six = spec.cluster_ip.as_deref().is_some_and(|ip| ip.contains(':'));
        spec.ip_families = Some(vec![if six { "IPv6" } else { "IPv4" }.to_owned()]);
    }
    if let Some(families) = &mut spec.ip_families
        && families.len() == 1
        && is_manual
        && text(&spec.ip_family_policy) != "SingleStack"
    {
        families.push(if families[0] == "IPv4" { "IPv6" } else { "IPv4" }.to_owned());
    }
}

fn needs_cluster_ip(spec: &ServiceSpec) -> bool {
    matches!(text(&spec.type_), "ClusterIP" | "NodePort" | "LoadBalancer")
}

fn needs_node_port(spec: &ServiceSpec) -> bool {
    match text(&spec.type_) {
        "NodePort" => true,
        "LoadBalancer" => spec.allocate_load_balancer_node_ports != Some(false),
        _ => false,
    }
}

fn needs_health_check(spec: &ServiceSpec) -> bool {
    text(&spec.type_) == "LoadBalancer" && text(&spec.external_traffic_policy) == "Local"
}

fn externally_accessible(spec: &ServiceSpec) -> bool {
    match text(&spec.type_) {
        "LoadBalancer" | "NodePort" => true,
        "ClusterIP" => !list(&spec.external_ips).is_empty(),
        _ => false,
    }
}

fn is_headless(spec: &ServiceSpec) -> bool {
    text(&spec.cluster_ip) == NONE
}

/// Makes the list of cluster IPs follow `clusterIP`, for clients that only know the latter.
fn normalize_cluster_ips(new: &mut ServiceSpec, old: &ServiceSpec) {
    let same_list = list(&new.cluster_ips) == list(&old.cluster_ips);
    match (text(&old.cluster_ip), text(&new.cluster_ip)) {
        ("", ip) if !ip.is_empty() && list(&new.cluster_ips).is_empty() => new.cluster_ips = Some(vec![ip.to_owned()]),
        (old_ip, "") if !old_ip.is_empty() && same_list => new.cluster_ips = None,
        (old_ip, ip) if !ip.is_empty() && old_ip != ip && same_list => new.cluster_ips = Some(vec![ip.to_owned()]),
        _ => {}
    }
}

/// Removes fields that the new type does not need, unless the user changed them, too.
fn drop_dependent(new: &mut ServiceSpec, old: &ServiceSpec) {
    if needs_cluster_ip(old) && !needs_cluster_ip(new) {
        if new.cluster_ip == old.cluster_ip && list(&new.cluster_ips) == list(&old.cluster_ips) {
            new.cluster_ip = None;
            new.cluster_ips = None;
        }
        if list(&new.ip_families) == list(&old.ip_families) {
            new.ip_families = None;
        }
        if new.ip_family_policy == old.ip_family_policy {
            new.ip_family_policy = None;
        }
        if new.internal_traffic_policy == old.internal_traffic_policy {
            new.internal_traffic_policy = None;
        }
    }
    let may_have_node_ports = |spec: &ServiceSpec| matches!(text(&spec.type_), "NodePort" | "LoadBalancer");
    if may_have_node_ports(old) && !may_have_node_ports(new) {
        let node_ports = |spec: &ServiceSpec| -> BTreeSet<i32> {
            list(&spec.ports).iter().filter_map(|port| port.node_port).collect()
        };
        let before = node_ports(old);
        if node_ports(new).is_subset(&before) {
            new.ports.iter_mut().flatten().for_each(|port| port.node_port = None);
        }
    }
    if needs_health_check(old) && !needs_health_check(new) && new.health_check_node_port == old.health_check_node_port {
        new.health_check_node_port = None;
    }
    if text(&old.type_) == "LoadBalancer" && text(&new.type_) != "LoadBalancer" {
        if new.allocate_load_balancer_node_ports == old.allocate_load_balancer_node_ports {
            new.allocate_load_balancer_node_ports = None;
        }
        if new.load_balancer_class == old.load_balancer_class {
            new.load_balancer_class = None;
        }
    }
    if externally_accessible(old)
        && !externally_accessible(new)
        && new.external_traffic_policy == old.external_traffic_policy
    {
        new.external_traffic_policy = None;
    }
}

/// Keeps allocated addresses and ports that are still needed and that the user omitted.
fn keep_allocated(new: &mut ServiceSpec, old: &ServiceSpec) {
    if needs_cluster_ip(old) && needs_cluster_ip(new) {
        if new.cluster_ip.is_none() {
            new.cluster_ip.clone_from(&old.cluster_ip);
        }
        if list(&new.cluster_ips).is_empty() && new.cluster_ip == old.cluster_ip {
            new.cluster_ips.clone_from(&old.cluster_ips);
        }
        if list(&new.ip_families).is_empty() {
            new.ip_families.clone_from(&old.ip_families);
        }
        if new.ip_family_policy.is_none() {
            new.ip_family_policy.clone_from(&old.ip_family_policy);
        }
        if text(&new.ip_family_policy) == "SingleStack" && new.ip_families == old.ip_families {
            new.ip_families.iter_mut().for_each(|families| families.truncate(1));
        }
    }
    if needs_node_port(old) && needs_node_port(new) {
        let used: BTreeSet<(String, i32)> = list(&new.ports)
            .iter()
            .filter_map(|port| Some((text(&port.protocol).to_owned(), port.node_port?)))
            .collect();
        let names: BTreeSet<_> = list(&new.ports).iter().map(|port| port.name.clone()).collect();
        for port in new.ports.iter_mut().flatten().filter(|port| port.node_port.is_none()) {
            let is_renamed = |before: &&ServicePort| {
                before.port == port.port && before.protocol == port.protocol && !names.contains(&before.name)
            };
            let ports = list(&old.ports);
            let before = ports.iter().find(|before| before.name == port.name).or_else(|| ports.iter().find(is_renamed));
            port.node_port = before
                .and_then(|before| before.node_port)
                .filter(|number| !used.contains(&(text(&port.protocol).to_owned(), *number)));
        }
    }
    if needs_health_check(old) && needs_health_check(new) && new.health_check_node_port.unwrap_or_default() == 0 {
        new.health_check_node_port = old.health_check_node_port;
    }
}
