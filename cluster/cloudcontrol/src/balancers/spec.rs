//! Translates a Service into the load balancer that it asks for.

use api::ObjectExt;
use api::core::v1::{Service, ServiceSpec};
use cloud::{HealthCheck, NewTargetGroup, Protocol, Rule, Tags, tags};
use rt::net::Range;
use std::collections::{BTreeMap, BTreeSet};

/// Prefix of the annotations of the stock controllers.
const PREFIX: &str = "service.beta.kubernetes.io/aws-load-balancer-";
/// The older form of `loadBalancerSourceRanges`.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// The agent's port. A check of the node port would fail for UDP.
const AGENT_PORT: u16 = 10_250;

/// A load balancer with its parts. Each name is a hash of the settings that cannot be changed in place.
pub(super) struct Spec {
    pub name: String,
    pub security_group: String,
    pub internal: bool,
    /// True if only nodes with a pod of the Service pass the health check.
    pub is_local: bool,
    pub rules: BTreeSet<Rule>,
    /// By the listener's port.
    pub target_groups: BTreeMap<u16, NewTargetGroup>,
    pub tags: Tags,
    /// Annotations that have no effect.
    pub ignored: Vec<String>,
}

/// Returns true if a Service asks for a load balancer, and not for that of another controller.
pub(super) fn is_wanted(service: &Service) -> bool {
    let asks = |spec: &ServiceSpec| spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none();
    service.spec.as_ref().is_some_and(asks)
        && !service.is_terminating()
        && service.annotations().get(&format!("{PREFIX}type")).is_none_or(|it| it != "external" && it != "nlb-ip")
}

impl Spec {
    pub(crate) fn of(cluster: &str, service: &Service) -> Result<Self, String> {
        let spec = service.spec.clone().unwrap_or_default();
        let (internal, ignored) = annotations(service)?;
        let name =
            |settings: &str| format!("sw-{:.29}", api::csi::digest(&format!("{cluster} {} {settings}", service.uid())));
        let owner = [(tags::SERVICE, client::Key::of(service).to_string()), (tags::UID, service.uid().to_owned())];
        let tags: Tags = owner.map(|(key, value)| (key.to_owned(), value)).into();
        let local_port = port_number(spec.health_check_node_port);
        let check =
            HealthCheck { port: local_port.unwrap_or(AGENT_PORT), path: local_port.map(|_| "/healthz".to_owned()) };
        let (sources, mut rules, mut target_groups) = (sources(service, &spec)?, BTreeSet::new(), BTreeMap::new());
        for given in spec.ports.iter().flatten() {
            let (Some(port), Some(node_port)) = (port_number(Some(given.port)), port_number(given.node_port)) else {
                return Err(format!("The port {} has no node port; set allocateLoadBalancerNodePorts", given.port));
            };
            let (protocol, label) = match given.protocol.as_deref().unwrap_or("TCP") {
                "TCP" => (Protocol::Tcp, "tcp"),
                "UDP" => (Protocol::Udp, "udp"),
                other => return Err(format!("A Network Load Balancer does not support {other}; use TCP or UDP")),
            };
            rules.extend(sources.iter().map(|source| Rule { protocol, port, source: *source }));
            let (protocol, label) = match target_groups.get(&port) {
                None => (protocol, label),
                Some(NewTargetGroup { port, .. }) if *port == node_port => (Protocol::TcpUdp, "both"),
                Some(_) => return Err(format!("TCP and UDP share the port {port}; give both the same nodePort")),
            };
            let name = name(&format!("{internal} {label} {port} {node_port} {}", check.port));
            let (health_check, tags) = (check.clone(), tags.clone());
            target_groups.insert(port, NewTargetGroup { name, protocol, port: node_port, health_check, tags });
        }
        let (name, security_group) = (name(&internal.to_string()), name(""));
        Ok(Self { name, security_group, internal, is_local: local_port.is_some(), rules, target_groups, tags, ignored })
    }
}

/// Returns whether the balancer is internal, and the ignored annotations. Refuses those that would restrict or encrypt access.
fn annotations(service: &Service) -> Result<(bool, Vec<String>), String> {
    let (mut internal, mut ignored) = (false, Vec::new());
    for (key, value) in service.annotations() {
        let Some(name) = key.strip_prefix(PREFIX) else { continue };
        match (name, value.as_str()) {
            ("internal", "true" | "0.0.0.0/0") | ("scheme", "internal") => internal = true,
            ("internal", "false")
            | ("scheme", "internet-facing")
            | ("type", "nlb")
            | ("nlb-target-type", "instance")
            | ("backend-protocol", "tcp")
            | ("cross-zone-load-balancing-enabled", "true") => {}
            ("internal", _) => return Err(format!("The annotation {key} must be true or false")),
            ("scheme", _) => return Err(format!("The annotation {key} must be internal or internet-facing")),
            ("ssl-cert" | "security-groups" | "security-group-prefix-lists", _) => {
                return Err(format!("The annotation {key} needs the AWS Load Balancer Controller"));
            }
            _ => ignored.push(key.clone()),
        }
    }
    Ok((internal, ignored))
}

fn sources(service: &Service, spec: &ServiceSpec) -> Result<Vec<Range>, String> {
    let field = spec.load_balancer_source_ranges.as_ref().filter(|all| !all.is_empty()).map(|all| all.join(","));
    let text = field.as_ref().or(service.annotations().get(SOURCE_RANGES)).map_or("0.0.0.0/0", String::as_str);
    let parse = |range: &str| range.trim().parse().map_err(|_| format!("The source range {range:?} is not a CIDR"));
    // The balancer has no IPv6 address.
    text.split(',').filter(|range| !range.contains(':')).map(|range| parse(range).map(Range::canonical)).collect()
}

fn port_number(port: Option<i32>) -> Option<u16> {
    u16::try_from(port?).ok().filter(|port| *port != 0)
}
