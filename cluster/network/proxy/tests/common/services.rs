//! Services in a short notation, for all tests of this crate.

use api::ObjectMeta;
use api::core::v1 as core;
use api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use rt::net::Range;

/// Pods by name: address, port and node.
const PODS: [(&str, &str, &str); 5] = [
    ("a", "10.42.0.2", "node"),
    ("b", "10.42.0.3", "node"),
    ("far", "10.42.1.2", "far"),
    ("a6", "fd00:42::2", "node"),
    ("b6", "fd00:42::3", "node"),
];

/// Returns the address ranges of the pods of `node`.
pub fn pods_of_node() -> Vec<Range> {
    ["10.42.0.0/24", "fd00:42::/64"].map(|range| range.parse().unwrap()).to_vec()
}

/// Parses a Service and its endpoints in the notation `name cluster-ip [to=pod,..] [port=node-port] [external=ip]
/// [balancer=ip] [allow=range,..] [health=port] [sticky=seconds] [inside-local] [outside-local]`. It has port 80 for
/// TCP and UDP, or with `sctp` for SCTP only.
pub fn parse(text: &str) -> ((String, String), core::Service, EndpointSlice) {
    let words: Vec<&str> = text.split_whitespace().collect();
    let option = |name: &str| words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    let list = |name: &str| option(name).map(|all| all.split(',').map(str::to_owned).collect::<Vec<String>>());
    let local = |name: &str| words.contains(&name).then(|| "Local".to_owned());
    let metadata = |name: &str| ObjectMeta {
        name: Some(name.to_owned()),
        namespace: Some("default".to_owned()),
        labels: Some([("kubernetes.io/service-name".to_owned(), words[0].to_owned())].into()),
        ..ObjectMeta::default()
    };
    let protocols: &[&str] = if words.contains(&"sctp") { &["SCTP"] } else { &["TCP", "UDP"] };
    let port = |protocol: &&str| core::ServicePort {
        name: Some(protocol.to_lowercase()),
        protocol: Some((*protocol).to_owned()),
        port: 80,
        node_port: option("port").map(|port| port.parse().unwrap()),
        ..core::ServicePort::default()
    };
    let sticky = option("sticky").map(|seconds| core::SessionAffinityConfig {
        client_ip: Some(core::ClientIPConfig { timeout_seconds: Some(seconds.parse().unwrap()) }),
    });
    let spec = core::ServiceSpec {
        cluster_ip: Some(words[1].to_owned()),
        ports: Some(protocols.iter().map(port).collect()),
        external_ips: list("external"),
        load_balancer_source_ranges: list("allow"),
        health_check_node_port: option("health").map(|port| port.parse().unwrap()),
        session_affinity: sticky.is_some().then(|| "ClientIP".to_owned()),
        session_affinity_config: sticky,
        internal_traffic_policy: local("inside-local"),
        external_traffic_policy: local("outside-local"),
        ..core::ServiceSpec::default()
    };
    let ingress = list("balancer").map(|ips| {
        let one = |ip| core::LoadBalancerIngress { ip: Some(ip), ..core::LoadBalancerIngress::default() };
        ips.into_iter().map(one).collect()
    });
    let status = core::ServiceStatus {
        load_balancer: Some(core::LoadBalancerStatus { ingress }),
        ..core::ServiceStatus::default()
    };
    let service = core::Service { metadata: metadata(words[0]), spec: Some(spec), status: Some(status) };

    let endpoint = |pod: String| {
        let (_, ip, node) = PODS.into_iter().find(|it| it.0 == pod).unwrap();
        Endpoint {
            addresses: vec![ip.to_owned()],
            conditions: Some(EndpointConditions { ready: Some(true), ..EndpointConditions::default() }),
            node_name: Some(node.to_owned()),
            ..Endpoint::default()
        }
    };
    let at = |protocol: &&str| EndpointPort {
        name: Some(protocol.to_lowercase()),
        protocol: Some((*protocol).to_owned()),
        port: Some(8080),
        ..EndpointPort::default()
    };
    let slice = EndpointSlice {
        metadata: metadata(&format!("{}-1", words[0])),
        address_type: if words[1].contains(':') { "IPv6" } else { "IPv4" }.to_owned(),
        endpoints: Some(list("to").unwrap_or_default().into_iter().map(endpoint).collect()),
        ports: Some(protocols.iter().map(at).collect()),
    };
    (("default".to_owned(), words[0].to_owned()), service, slice)
}
