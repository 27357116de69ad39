//! Evaluates NetworkPolicies without the product's code.

use crate::cluster::facts::contains;
use crate::cluster::{NetworkPolicy, Pod};
use api::IntOrString;
use api::meta::v1::LabelSelector;
use api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort};
use record::POD_PORT;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Registry prefix of NetworkPolicies.
pub(crate) const POLICIES: &str = "/registry/networking.k8s.io/networkpolicies/";

/// The origin of a connection.
#[derive(Clone, Copy)]
pub(crate) enum Peer<'a> {
    /// A host that is not a pod, so only its address is matched.
    Outside(IpAddr),
    Pod {
        address: IpAddr,
        pod: &'a Pod,
        namespace_labels: &'a BTreeMap<String, String>,
    },
}

/// Returns whether the policies of a pod's namespace forbid a connection to the port at which it serves.
pub(crate) fn is_forbidden(policies: &[&NetworkPolicy], from: Peer<'_>, to: &Pod) -> bool {
    let restricts = |policy: &&&NetworkPolicy| {
        let Some(spec) = &policy.spec else { return false };
        let types = spec.policy_types.as_deref().unwrap_or_default();
        let selects = spec.pod_selector.as_ref().is_none_or(|selector| selects(selector, to.labels()));
        selects && (types.is_empty() || types.iter().any(|it| it == "Ingress"))
    };
    let mut restricting = policies.iter().filter(restricts).peekable();
    restricting.peek().is_some() && !restricting.any(|policy| allows(policy, from, to))
}

fn allows(policy: &NetworkPolicy, from: Peer<'_>, to: &Pod) -> bool {
    policy.spec.iter().flat_map(|spec| spec.ingress.iter().flatten()).any(|rule| {
        let (peers, ports) = (rule.from.as_deref().unwrap_or_default(), rule.ports.as_deref().unwrap_or_default());
        (peers.is_empty() || peers.iter().any(|peers| matches_peer(from, peers, to.namespace())))
            && (ports.is_empty() || ports.iter().any(|port| matches_port(port, to)))
    })
}

/// Returns whether a peer matches a peer selector of a policy in `namespace`.
fn matches_peer(peer: Peer<'_>, peers: &NetworkPolicyPeer, namespace: &str) -> bool {
    match (peer, &peers.ip_block) {
        (Peer::Outside(address) | Peer::Pod { address, .. }, Some(block)) => {
            let address = address.to_string();
            contains(&block.cidr, &address) && !block.except.iter().flatten().any(|except| contains(except, &address))
        }
        (Peer::Outside(_), None) => false,
        (Peer::Pod { pod, namespace_labels, .. }, None) => {
            let namespaces = peers.namespace_selector.as_ref();
            namespaces.map_or(pod.namespace() == namespace, |selector| selects(selector, namespace_labels))
                && peers.pod_selector.as_ref().is_none_or(|selector| selects(selector, pod.labels()))
        }
    }
}

/// Returns whether a rule's port matches the port at which a pod serves.
fn matches_port(port: &NetworkPolicyPort, pod: &Pod) -> bool {
    let serving = i32::from(POD_PORT);
    let is_number = match &port.port {
        None => true,
        Some(IntOrString::Int(first)) => (*first..=port.end_port.unwrap_or(*first)).contains(&serving),
        Some(IntOrString::String(name)) => {
            let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
            let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
            ports.any(|port| port.name.as_ref() == Some(name) && port.container_port == serving)
        }
    };
    is_number && port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP")
}

pub(crate) fn selects(selector: &LabelSelector, labels: &BTreeMap<String, String>) -> bool {
    let equal = selector.match_labels.iter().flatten().all(|(key, value)| labels.get(key) == Some(value));
    let mut expressions = selector.match_expressions.iter().flatten();
    equal
        && expressions.all(|expression| {
            let value = labels.get(&expression.key);
            let is_listed = value.is_some_and(|value| expression.values.iter().flatten().any(|it| it == value));
            match expression.operator.as_str() {
                "In" => is_listed,
                "NotIn" => !is_listed,
                "Exists" => value.is_some(),
                "DoesNotExist" => value.is_none(),
                _ => false,
            }
        })
}
