//! Addresses and ports of Services. They are claimed and released in the transaction that creates, changes or removes
//! the Service.
//!
//! ```text
//! Service default/web ──── IPAddress 10.96.7.4 (parentRef default/web)      in one transaction
//!                     └─── /nodeports/TCP/30080 = default/web
//! ```
//!
//! The transaction also checks that the key of a new address or port does not exist yet. So two servers never assign
//! the same one, and nothing needs to be repaired.
//!
//! **Invariant:** no two Services have the same cluster IP, or the same node port of a protocol
//! (`services_of_several_servers_never_share_an_address`).

use crate::config::ServiceCidr;
use crate::ids::new_uid;
use crate::storage::keys;
use crate::storage::stored::{Stored, encode, map_at, meta_text, seconds};
use crate::txn::pending::PendingTxn;
use api::resource::{self, Resource};
use api::status::FieldError;
use api::{Status, Timestamp};
use rt::random::Random;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use store::mvcc::Tree;

/// The Service of the API servers, which has the first address.
const API_SERVER: &str = "default/kubernetes";

/// Protocol of health checks of a Service on each node.
const HEALTH_CHECK: &str = "TCP";

/// Number of random candidates to try before taking the first free address or port in order.
const MAX_RANDOM_ATTEMPTS: usize = 16;

/// An allocator of addresses and ports.
#[derive(Debug)]
pub struct Allocator<'a> {
    /// Range of the addresses.
    pub cidr: ServiceCidr,
    /// First and last node port.
    pub node_ports: (u16, u16),
    /// The state that shows which addresses and ports are taken.
    pub tree: &'a Tree,
    /// Random generator for choosing a free address or port.
    pub random: &'a mut Random,
    pub now: Timestamp,
}

/// The addresses and ports that a Service has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Claims {
    ips: BTreeSet<Ipv4Addr>,
    ports: BTreeSet<(String, u16)>,
}

impl Allocator<'_> {
    /// Assigns the addresses and ports that a new Service needs.
    ///
    /// # Errors
    /// 422 if a requested address or port is taken or unavailable, 500 if the range is exhausted.
    pub fn create(&mut self, service: &mut Value, change: &mut PendingTxn) -> Result<(), Status> {
        check_families(service)?;
        self.fill(service, &Claims::default())?;
        self.take(service, &Claims::default(), &claims(service), change)
    }

    /// Assigns the additional addresses and ports that a changed Service needs, and releases those it no longer needs.
    ///
    /// # Errors
    /// Those of [`Self::create`].
    pub fn update(&mut self, old: &Value, new: &mut Value, change: &mut PendingTxn) -> Result<(), Status> {
        let had = claims(old);
        // A Service that an older version has accepted can still be changed in other ways.
        let families =
            |service: &Value| ["ipFamilies", "ipFamilyPolicy"].map(|field| field_of(service, field).cloned());
        if families(old) != families(new) {
            check_families(new)?;
        }
        self.fill(new, &had)?;
        let has = claims(new);
        self.take(new, &had, &has, change)?;
        self.release(old, &had, &has, change);
        Ok(())
    }

    /// Releases everything that a Service had.
    pub fn remove(&mut self, service: &Value, change: &mut PendingTxn) {
        self.release(service, &claims(service), &Claims::default(), change);
    }

    /// Fills in the addresses and ports that the Service does not specify.
    fn fill(&mut self, service: &mut Value, had: &Claims) -> Result<(), Status> {
        if needs_ip(service) {
            let asked = text(service, "clusterIP");
            let ip = if asked.is_empty() { self.free_ip()?.to_string() } else { asked };
            let Some(spec) = map_at(service, "spec") else { return Ok(()) };
            spec.insert("clusterIP".to_owned(), ip.clone().into());
            spec.insert("clusterIPs".to_owned(), json!([ip]));
            spec.entry("ipFamilies").or_insert_with(|| json!(["IPv4"]));
            spec.entry("ipFamilyPolicy").or_insert_with(|| "SingleStack".into());
        }
        if needs_ports(service) {
            self.fill_ports(service, had)?;
        }
        if needs_health_check(service) && health_check_port(service) == 0 {
            let mut taken = claims(service).ports;
            taken.extend(had.ports.iter().cloned());
            let free = self.free_port(HEALTH_CHECK, &taken)?;
            if let Some(spec) = map_at(service, "spec") {
                spec.insert("healthCheckNodePort".to_owned(), free.into());
            }
        }
        Ok(())
    }

    fn fill_ports(&mut self, service: &mut Value, had: &Claims) -> Result<(), Status> {
        let mut taken = claims(service).ports;
        taken.extend(had.ports.iter().cloned());
        let Some(ports) = map_at(service, "spec").and_then(|spec| spec.get_mut("ports")).and_then(Value::as_array_mut)
        else {
            return Ok(());
        };
        for port in ports.iter_mut().filter(|port| node_port(port) == 0) {
            let protocol = protocol(port);
            let free = self.free_port(&protocol, &taken)?;
            taken.insert((protocol, free));
            if let Some(port) = port.as_object_mut() {
                port.insert("nodePort".to_owned(), free.into());
            }
        }
        Ok(())
    }

    /// Makes `change` claim the Service's new addresses and ports.
    fn take(&mut self, service: &Value, had: &Claims, has: &Claims, change: &mut PendingTxn) -> Result<(), Status> {
        for ip in has.ips.difference(&had.ips) {
            self.check_ip(service, *ip)?;
            let key = keys::object(addresses(), "", &ip.to_string());
            change.expect(key.clone(), 0);
            change.put(key, encode(addresses(), &self.address(service, *ip)));
        }
        for (protocol, port) in has.ports.difference(&had.ports) {
            self.check_port(service, protocol, *port)?;
            let key = keys::node_port(protocol, *port);
            change.expect(key.clone(), 0);
            change.put(key, owner(service).into());
        }
        Ok(())
    }

    /// Makes `change` release the Service's former addresses and ports, if they are still allocated to it.
    fn release(&self, service: &Value, had: &Claims, has: &Claims, change: &mut PendingTxn) {
        for ip in had.ips.difference(&has.ips) {
            let key = keys::object(addresses(), "", &ip.to_string());
            let Some(kv) = self.tree.get(&key) else { continue };
            let parent = Stored::of(addresses(), kv).decode().ok();
            let parent = parent.as_ref().and_then(|address| address.pointer("/spec/parentRef"));
            let of = |field: &str| parent.and_then(|parent| parent.get(field)?.as_str()).unwrap_or_default().to_owned();
            if format!("{}/{}", of("namespace"), of("name")) == owner(service) {
                change.expect(key.clone(), kv.mod_revision);
                change.remove(key);
            }
        }
        for (protocol, port) in had.ports.difference(&has.ports) {
            let key = keys::node_port(protocol, *port);
            if let Some(kv) = self.tree.get(&key).filter(|kv| kv.value == owner(service)) {
                change.expect(key.clone(), kv.mod_revision);
                change.remove(key);
            }
        }
    }

    fn check_ip(&self, service: &Value, ip: Ipv4Addr) -> Result<(), Status> {
        let why = if !self.cidr.has(ip) {
            let range = self.cidr;
            format!("the provided IP ({ip}) is not in the valid range. The range of valid IPs is {range}")
        } else if ip == self.cidr.at(1) && owner(service) != API_SERVER {
            format!("it is reserved for the Service {API_SERVER}")
        } else if self.tree.get(&keys::object(addresses(), "", &ip.to_string())).is_some() {
            mark::sometimes!("cluster IP that was asked for is taken");
            "provided IP is already allocated".to_owned()
        } else {
            return Ok(());
        };
        let why = format!("failed to allocate IP {ip}: {why}");
        Err(invalid(service, FieldError::invalid("spec.clusterIPs", format!("[\"{ip}\"]"), &why)))
    }

    fn check_port(&self, service: &Value, protocol: &str, port: u16) -> Result<(), Status> {
        let (first, last) = self.node_ports;
        let why = if !(first..=last).contains(&port) {
            format!("provided port is not in the valid range. The range of valid ports is {first}-{last}")
        } else if self.tree.get(&keys::node_port(protocol, port)).is_some() {
            mark::sometimes!("node port that was asked for is taken");
            "provided port is already allocated".to_owned()
        } else {
            return Ok(());
        };
        let ports = service.pointer("/spec/ports").and_then(Value::as_array);
        let place = ports.into_iter().flatten().position(|candidate| node_port(candidate) == port);
        let field = match place {
            Some(place) => format!("spec.ports[{place}].nodePort"),
            None => "spec.healthCheckNodePort".to_owned(),
        };
        Err(invalid(service, FieldError::invalid(field, port, &why)))
    }

    fn free_ip(&mut self) -> Result<Ipv4Addr, Status> {
        // Lower addresses are reserved for static allocation, as long as others are free.
        let (band, end) = (self.cidr.band(), self.cidr.size() - 1);
        let free = |ip: &Ipv4Addr| self.tree.get(&keys::object(addresses(), "", &ip.to_string())).is_none();
        for _ in 0..MAX_RANDOM_ATTEMPTS {
            let drawn = self.random.range(u64::from(band)..u64::from(end));
            let ip = self.cidr.at(u32::try_from(drawn).unwrap_or(band));
            if free(&ip) {
                return Ok(ip);
            }
        }
        let found = (band..end).chain(2..band).map(|place| self.cidr.at(place)).find(free);
        found.ok_or_else(|| Status::internal("failed to allocate a serviceIP: range is full"))
    }

    fn free_port(&mut self, protocol: &str, taken: &BTreeSet<(String, u16)>) -> Result<u16, Status> {
        let (first, last) = self.node_ports;
        let free = |port: &u16| {
            !taken.contains(&(protocol.to_owned(), *port)) && self.tree.get(&keys::node_port(protocol, *port)).is_none()
        };
        // As with addresses, the lower ports are reserved for static allocation.
        let begin = first + node_port_band(first, last);
        for _ in 0..MAX_RANDOM_ATTEMPTS {
            let drawn = self.random.range(u64::from(begin)..u64::from(last) + 1);
            let port = u16::try_from(drawn).unwrap_or(begin);
            if free(&port) {
                return Ok(port);
            }
        }
        let found = (begin..=last).chain(first..begin).find(free);
        found.ok_or_else(|| Status::internal("failed to allocate a nodePort: range is full"))
    }

    /// Returns the IPAddress object by which a Service claims a cluster IP.
    fn address(&mut self, service: &Value, ip: Ipv4Addr) -> Value {
        json!({
            "metadata": {
                "name": ip.to_string(),
                "uid": new_uid(self.random),
                "creationTimestamp": seconds(self.now),
                "labels": {
                    "ipaddress.kubernetes.io/ip-family": "IPv4",
                    "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io",
                },
            },
            "spec": {
                "parentRef": {
                    "group": "",
                    "resource": "services",
                    "namespace": meta_text(service, "namespace"),
                    "name": meta_text(service, "name"),
                },
            },
        })
    }
}

/// Returns the addresses and ports that a Service's spec names.
fn claims(service: &Value) -> Claims {
    let mut claims = Claims::default();
    if needs_ip(service) {
        claims.ips.extend(text(service, "clusterIP").parse::<Ipv4Addr>().ok());
    }
    // A load balancer that is given no ports keeps those that it names.
    if matches!(text(service, "type").as_str(), "NodePort" | "LoadBalancer") {
        let ports = service.pointer("/spec/ports").and_then(Value::as_array);
        let claimed = ports.into_iter().flatten().map(|port| (protocol(port), node_port(port)));
        claims.ports.extend(claimed.filter(|(_, port)| *port > 0));
    }
    if needs_health_check(service) {
        claims.ports.extend(Some((HEALTH_CHECK.to_owned(), health_check_port(service))).filter(|(_, port)| *port > 0));
    }
    claims
}

/// Returns the number of ports at the start of the range that are reserved for static allocation. The bounds are
/// upstream's.
fn node_port_band(first: u16, last: u16) -> u16 {
    let size = last.saturating_sub(first);
    if size < 16 { 0 } else { (size / 32).clamp(16, 128) }
}

/// Refuses address families that this cluster does not have.
fn check_families(service: &Value) -> Result<(), Status> {
    if !needs_ip_or_none(service) || (text(service, "clusterIP") == "None" && field_of(service, "selector").is_none()) {
        return Ok(());
    }
    let families = field_of(service, "ipFamilies").and_then(Value::as_array);
    let other = families.into_iter().flatten().enumerate().find(|(_, family)| *family != "IPv4");
    if let Some((place, family)) = other {
        let field = format!("spec.ipFamilies[{place}]");
        return Err(invalid(service, FieldError::invalid(field, family, "not configured on this cluster")));
    }
    if text(service, "ipFamilyPolicy") == "RequireDualStack" {
        let why = "this cluster is not configured for dual-stack services";
        return Err(invalid(service, FieldError::invalid("spec.ipFamilyPolicy", "\"RequireDualStack\"", why)));
    }
    Ok(())
}

/// Returns whether a Service needs a cluster IP: its type has one, and it is not headless.
fn needs_ip(service: &Value) -> bool {
    needs_ip_or_none(service) && text(service, "clusterIP") != "None"
}

fn needs_ip_or_none(service: &Value) -> bool {
    text(service, "type") != "ExternalName"
}

fn needs_ports(service: &Value) -> bool {
    let balanced = service.pointer("/spec/allocateLoadBalancerNodePorts").and_then(Value::as_bool) != Some(false);
    match text(service, "type").as_str() {
        "NodePort" => true,
        "LoadBalancer" => balanced,
        _ => false,
    }
}

/// Returns whether load balancers check on each node if it has endpoints of the Service.
fn needs_health_check(service: &Value) -> bool {
    text(service, "type") == "LoadBalancer" && text(service, "externalTrafficPolicy") == "Local"
}

fn health_check_port(service: &Value) -> u16 {
    let port = field_of(service, "healthCheckNodePort").and_then(Value::as_u64);
    port.and_then(|port| u16::try_from(port).ok()).unwrap_or_default()
}

fn field_of<'a>(service: &'a Value, field: &str) -> Option<&'a Value> {
    service.get("spec")?.get(field).filter(|value| !value.is_null())
}

fn text(service: &Value, field: &str) -> String {
    field_of(service, field).and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn protocol(port: &Value) -> String {
    port.get("protocol").and_then(Value::as_str).unwrap_or("TCP").to_owned()
}

fn node_port(port: &Value) -> u16 {
    port.get("nodePort").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok()).unwrap_or_default()
}

fn owner(service: &Value) -> String {
    format!("{}/{}", meta_text(service, "namespace"), meta_text(service, "name"))
}

fn invalid(service: &Value, error: FieldError) -> Status {
    let services = resource::find("", "Service").expect("Services are in the table of resources");
    Status::invalid(services, meta_text(service, "name"), &[error])
}

fn addresses() -> &'static Arc<Resource> {
    resource::find("networking.k8s.io", "IPAddress").expect("IPAddresses are in the table of resources")
}
