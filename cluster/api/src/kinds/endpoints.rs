//! Endpoints of Services: EndpointSlices and Endpoints. Also IPAddresses, which record the owner of a cluster IP.

use super::meta::NameCheck;
use super::rules::parts;
use super::service::validate_reachable_ip;
use super::{Kind, differs, next_generation, pod};
use crate::core::v1::{EndpointAddress, Endpoints};
use crate::discovery::v1::{Endpoint, EndpointSlice};
use crate::field::{Errors, IMMUTABLE, Path, SPEC, list, shown, text};
use crate::networking::v1::{IPAddress, ParentReference};
use crate::table::Column;
use crate::{ObjectExt, Timestamp, names};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

/// Maximum number of endpoints per slice, as upstream.
const MAX_ENDPOINTS: usize = 1000;
/// Maximum number of ports per slice, as upstream.
const MAX_PORTS: usize = 20_000;
/// Maximum number of addresses per endpoint, as upstream.
const MAX_ADDRESSES: usize = 100;
/// Number of addresses that a table shows.
const MAX_SHOWN: usize = 3;

impl Kind for EndpointSlice {
    const COLUMNS: &'static [Column] = &[
        Column::names(),
        Column::new("AddressType", "string", "Type of the addresses."),
        Column::new("Ports", "string", "Ports of the endpoints."),
        Column::new("Endpoints", "string", "Addresses of the endpoints."),
        super::AGE,
    ];

    fn fill(&mut self) {
        for port in self.ports.iter_mut().flatten() {
            port.name.get_or_insert_default();
            if port.protocol.is_none() {
                port.protocol = Some("TCP".to_owned());
            }
        }
        for endpoint in self.endpoints.get_or_insert_default() {
            endpoint.conditions.get_or_insert_default();
            endpoint.deprecated_topology = None;
        }
    }

    fn on_create(&mut self) {
        self.metadata.generation = Some(1);
    }

    fn on_update(&mut self, old: &Self) {
        // A change of labels counts, too, because controllers select slices by them.
        let same = self.labels() == old.labels() && self.endpoints == old.endpoints && self.ports == old.ports;
        if !same || self.address_type != old.address_type {
            next_generation(&mut self.metadata, &old.metadata);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        errors.one_of(&Path::Root("addressType"), &self.address_type, &["FQDN", "IPv4", "IPv6"]);
        let path = Path::Root("endpoints");
        let endpoints = list(&self.endpoints);
        if endpoints.len() > MAX_ENDPOINTS {
            errors.too_many(&path, endpoints.len(), MAX_ENDPOINTS);
        }
        for (i, endpoint) in endpoints.iter().enumerate() {
            validate_endpoint(endpoint, &self.address_type, &path.index(i), errors);
        }
        let (path, ports) = (Path::Root("ports"), list(&self.ports));
        if ports.len() > MAX_PORTS {
            errors.too_many(&path, ports.len(), MAX_PORTS);
        }
        let mut seen = BTreeSet::new();
        for (i, port) in ports.iter().enumerate() {
            let path = path.index(i);
            let name = text(&port.name);
            if !name.is_empty() {
                errors.each(&path.child("name"), name, names::dns1123_label(name));
            }
            if !seen.insert(name) {
                errors.duplicate(&path.child("name"), name);
            }
            errors.one_of(&path.child("protocol"), text(&port.protocol), &["SCTP", "TCP", "UDP"]);
            if let Some(protocol) = &port.app_protocol {
                errors.each(&path.child("appProtocol"), protocol, names::qualified_name(protocol));
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        self.validate(errors);
        errors.unchanged(&Path::Root("addressType"), &self.address_type, &old.address_type);
    }

    fn cells(&self, now: Timestamp) -> Vec<Value> {
        let ports = list(&self.ports).iter().map(|port| match port.port {
            Some(number) => number.to_string(),
            None if !text(&port.name).is_empty() => text(&port.name).to_owned(),
            None => "*".to_owned(),
        });
        let addresses = list(&self.endpoints).iter().flat_map(|endpoint| endpoint.addresses.iter().cloned());
        vec![
            self.name().into(),
            self.address_type.as_str().into(),
            join_truncated(ports.collect(), "<unset>").into(),
            join_truncated(addresses.collect(), "<unset>").into(),
            self.age(now),
        ]
    }
}

/// Joins the first few items and adds the number of the others.
fn join_truncated(all: Vec<String>, none: &str) -> String {
    let first = all.iter().take(MAX_SHOWN).cloned().collect::<Vec<_>>().join(",");
    match all.len() {
        0 => none.to_owned(),
        many if many > MAX_SHOWN => format!("{first} + {} more...", many - MAX_SHOWN),
        _ => first,
    }
}

fn validate_endpoint(endpoint: &Endpoint, of_type: &str, path: &Path<'_>, errors: &mut Errors) {
    let addresses = path.child("addresses");
    if endpoint.addresses.is_empty() {
        errors.required(&addresses, "must contain at least 1 address");
    } else if endpoint.addresses.len() > MAX_ADDRESSES {
        errors.too_many(&addresses, endpoint.addresses.len(), MAX_ADDRESSES);
    }
    for (i, address) in endpoint.addresses.iter().enumerate() {
        let path = addresses.index(i);
        let parsed = address.parse::<IpAddr>().ok();
        match of_type {
            "IPv4" if !parsed.is_some_and(|ip| ip.is_ipv4()) => {
                errors.invalid_text(&path, address, "must be a valid IPv4 address")
            }
            "IPv6" if !parsed.is_some_and(|ip| ip.is_ipv6()) => {
                errors.invalid_text(&path, address, "must be a valid IPv6 address")
            }
            "IPv4" | "IPv6" => validate_endpoint_ip(address, &path, errors),
            // An IPv4 address is also a valid name, and consumers of the slice would connect to it.
            "FQDN" if parsed.is_some_and(|ip| ip.is_ipv4()) => validate_endpoint_ip(address, &path, errors),
            "FQDN" => {
                let name = address.strip_suffix('.').unwrap_or(address);
                let wrong = names::dns1123_subdomain(name);
                if wrong.is_empty() && !name.contains('.') {
                    errors.invalid_text(
                        &path,
                        address,
                        "should be a domain with at least two segments separated by dots",
                    );
                }
                errors.each(&path, address, wrong);
            }
            _ => {}
        }
    }
    if let Some(node) = &endpoint.node_name {
        errors.each(&path.child("nodeName"), node, names::dns1123_subdomain(node));
    }
    if let Some(host) = &endpoint.hostname {
        errors.each(&path.child("hostname"), host, names::dns1123_label(host));
    }
    if let Some(hints) = &endpoint.hints {
        parts::check("discovery/EndpointHints", hints, &path.child("hints"), errors);
    }
}

impl Kind for Endpoints {
    const COLUMNS: &'static [Column] =
        &[Column::names(), Column::new("Endpoints", "string", "Ready addresses, with their ports."), super::AGE];

    fn fill(&mut self) {
        for port in self.subsets.iter_mut().flatten().flat_map(|subset| subset.ports.iter_mut().flatten()) {
            if text(&port.protocol).is_empty() {
                port.protocol = Some("TCP".to_owned());
            }
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let path = Path::Root("subsets");
        for (i, subset) in list(&self.subsets).iter().enumerate() {
            let path = path.index(i);
            let (ready, unready) = (list(&subset.addresses), list(&subset.not_ready_addresses));
            if ready.is_empty() && unready.is_empty() {
                errors.required(&path, "must specify `addresses` or `notReadyAddresses`");
            }
            for (name, addresses) in [("addresses", ready), ("notReadyAddresses", unready)] {
                for (j, address) in addresses.iter().enumerate() {
                    validate_address(address, &path.child(name).index(j), errors);
                }
            }
            let ports = list(&subset.ports);
            for (j, port) in ports.iter().enumerate() {
                let all = path.child("ports");
                let path = all.index(j);
                let name = text(&port.name);
                if !name.is_empty() {
                    errors.each(&path.child("name"), name, names::dns1123_label(name));
                } else if ports.len() > 1 {
                    errors.required(&path.child("name"), "");
                }
                pod::validate_port_number(port.port, &path.child("port"), errors);
                errors.one_of(&path.child("protocol"), text(&port.protocol), &["SCTP", "TCP", "UDP"]);
                if let Some(protocol) = &port.app_protocol {
                    errors.each(&path.child("appProtocol"), protocol, names::qualified_name(protocol));
                }
            }
        }
    }

    fn cells(&self, now: Timestamp) -> Vec<Value> {
        let mut all = Vec::new();
        for subset in list(&self.subsets) {
            let addresses = list(&subset.addresses);
            if list(&subset.ports).is_empty() {
                all.extend(addresses.iter().map(|address| address.ip.clone()));
            }
            for port in list(&subset.ports) {
                all.extend(addresses.iter().map(|address| {
                    let six = address.ip.contains(':');
                    if six {
                        format!("[{}]:{}", address.ip, port.port)
                    } else {
                        format!("{}:{}", address.ip, port.port)
                    }
                }));
            }
        }
        let none = if list(&self.subsets).is_empty() { "<none>" } else { "" };
        vec![self.name().into(), join_truncated(all, none).into(), self.age(now)]
    }
}

fn validate_address(address: &EndpointAddress, path: &Path<'_>, errors: &mut Errors) {
    validate_endpoint_ip(&address.ip, &path.child("ip"), errors);
    let host = text(&address.hostname);
    if !host.is_empty() {
        errors.each(&path.child("hostname"), host, names::dns1123_label(host));
    }
    if let Some(node) = &address.node_name {
        errors.each(&path.child("nodeName"), node, names::dns1123_subdomain(node));
    }
}

/// Validates the IP of an endpoint. Upstream refuses all of 127.0.0.0/8, so that no Service exposes what programs on a
/// machine only serve locally. Those listen in 127.0.0.0/16, which is refused here, too. The rest is allowed because
/// hollow nodes on a real machine give it to their pods.
fn validate_endpoint_ip(ip: &str, path: &Path<'_>, errors: &mut Errors) {
    let hollow = ip.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback() && ip.octets()[1] != 0);
    if !hollow {
        validate_reachable_ip(ip, path, errors);
    }
}

/// Checks that a name is an IP address in its canonical form.
fn canonical_ip(name: &str) -> Vec<String> {
    match name.parse::<IpAddr>() {
        Err(_) => names::ip(name),
        Ok(ip) if ip.to_string() != name => vec!["must be a canonical format IP address".to_owned()],
        Ok(_) => Vec::new(),
    }
}

impl Kind for IPAddress {
    const NAME: NameCheck = canonical_ip;
    const COLUMNS: &'static [Column] =
        &[Column::names(), Column::new("ParentRef", "string", "Object that the IP address belongs to.")];

    fn validate(&self, errors: &mut Errors) {
        let path = SPEC.child("parentRef");
        let parent = &self.spec.parent_ref;
        if *parent == ParentReference::default() {
            return errors.required(&path, "");
        }
        let group = text(&parent.group);
        if !group.is_empty() {
            errors.each(&path.child("group"), group, names::dns1123_subdomain(group));
        }
        for (name, value) in [("resource", parent.resource.as_str()), ("name", parent.name.as_str())] {
            if value.is_empty() {
                errors.required(&path.child(name), "");
            } else {
                errors.each(&path.child(name), value, names::path_segment(value));
            }
        }
        let namespace = text(&parent.namespace);
        if !namespace.is_empty() {
            errors.each(&path.child("namespace"), namespace, names::path_segment(namespace));
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if differs(&self.spec.parent_ref, &old.spec.parent_ref, "io.k8s.api.networking.v1.ParentReference") {
            errors.invalid(&SPEC.child("parentRef"), shown(&self.spec.parent_ref), IMMUTABLE);
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<Value> {
        let parent = &self.spec.parent_ref;
        let mut shown = parent.resource.clone();
        for (between, part) in [(".", text(&parent.group)), ("/", text(&parent.namespace))] {
            if !part.is_empty() {
                shown.push_str(between);
                shown.push_str(part);
            }
        }
        vec![self.name().into(), format!("{shown}/{}", parent.name).into()]
    }
}
