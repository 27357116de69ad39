//! Addresses of Services of type LoadBalancer in a cluster without a load balancer: those of its nodes, each of which
//! leads to the Service. Many charts wait for such an address. The Ingresses that nodes serve have the same ones.
//!
//! Another provider may serve the same Services. So only an empty status is filled in, and one that has the condition
//! [`CONDITION`], which this controller sets with the addresses. Services with a `loadBalancerClass` belong to others.
//!
//! With `externalTrafficPolicy: Local`, only nodes with a ready endpoint are listed, because the others drop the traffic.

use crate::endpointslice::SERVICE_NAME;
use api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Node, Service, ServiceStatus};
use api::discovery::v1::EndpointSlice;
use api::ingress::is_built_in;
use api::meta::v1::{Condition, Time};
use api::networking::v1::{
    Ingress, IngressClass, IngressLoadBalancerIngress, IngressLoadBalancerStatus, IngressStatus,
};
use api::service::is_ready;
use api::{ObjectExt, Timestamp, is_node_ready};
use client::{Caches, Key, Now, Plan, Row, Watch, Write};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The controller of Services.
pub const SERVICES: Row = Row { name: "service-lb-controller", watches, reconcile };

/// The controller of Ingresses.
pub const INGRESSES: Row =
    Row { name: "ingress-address-controller", watches: watch_ingresses, reconcile: reconcile_ingress };

/// Type of the condition that marks the addresses as this controller's.
const CONDITION: &str = "seaworthy.dev/NodeAddresses";

/// Label of nodes that take no traffic from outside, the same as upstream's.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// Maximum number of addresses of a Service. More would only enlarge the object: clients try a few.
const MOST: usize = 16;

fn watches() -> Vec<Watch> {
    vec![
        Watch::own::<Service>(),
        Watch::map::<Node>(|caches, _| {
            let balanced = caches.all::<Service>().filter(|service| is_balanced(service));
            balanced.map(|service| Key::of(&**service)).collect()
        }),
        Watch::map::<EndpointSlice>(|caches, slice| {
            let service = slice.labels().get(SERVICE_NAME).and_then(|name| caches.get(slice.namespace(), name));
            let is_local = |service: &&Arc<Service>| is_balanced(service) && is_local(service);
            service.filter(is_local).map(|service| Key::of(&**service)).into_iter().collect()
        }),
    ]
}

fn reconcile(caches: &Caches, key: &Key, now: Now) -> Plan {
    let Some(service) = caches.get::<Service>(&key.namespace, &key.name) else { return Plan::nothing() };
    if service.is_terminating() {
        return Plan::nothing();
    }
    let nodes = || caches.all::<Node>().map(|node| &**node);
    let slices = caches.list::<EndpointSlice>(&key.namespace);
    let slices = slices.filter(|slice| slice.labels().get(SERVICE_NAME) == Some(&key.name));
    let wanted = match (is_balanced(service), is_local(service)) {
        (false, _) => BTreeSet::new(),
        (true, false) => addresses(nodes(), |_| true),
        (true, true) => {
            let near: BTreeSet<String> = slices.flat_map(|slice| ready_nodes(slice)).collect();
            addresses(nodes(), |node| near.contains(node.name()))
        }
    };
    plan(service, &wanted, now.wall)
}

fn watch_ingresses() -> Vec<Watch> {
    let every = |caches: &Caches| caches.all::<Ingress>().map(|ingress| Key::of(&**ingress)).collect();
    vec![
        Watch::own::<Ingress>(),
        Watch::map::<IngressClass>(move |caches, _| every(caches)),
        Watch::map::<Node>(move |caches, _| every(caches)),
    ]
}

fn reconcile_ingress(caches: &Caches, key: &Key, _: Now) -> Plan {
    let Some(ingress) = caches.get::<Ingress>(&key.namespace, &key.name) else { return Plan::nothing() };
    if ingress.is_terminating() || !is_built_in(ingress, caches.all::<IngressClass>().map(|class| &**class)) {
        return Plan::nothing();
    }
    let wanted = addresses(caches.all::<Node>().map(|node| &**node), |_| true);
    let balancer = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let listed = balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default();
    if listed.iter().filter_map(|it| it.ip.as_ref()).eq(&wanted) {
        return Plan::nothing();
    }
    let addresses = wanted.into_iter().map(|ip| IngressLoadBalancerIngress { ip: Some(ip), ..Default::default() });
    let balancer = IngressLoadBalancerStatus { ingress: Some(addresses.collect()) };
    let status = Some(IngressStatus { load_balancer: Some(balancer) });
    Plan::write(Write::update_status(&Ingress { status, ..Ingress::clone(ingress) }))
}

/// Returns whether a Service wants a load balancer and does not name the one that it wants.
fn is_balanced(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none())
}

fn is_local(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.external_traffic_policy.as_deref()) == Some("Local")
}

fn ready_nodes(slice: &EndpointSlice) -> impl Iterator<Item = String> {
    let ready = slice.endpoints.iter().filter(|endpoint| is_ready(endpoint));
    ready.filter_map(|endpoint| endpoint.node_name.clone())
}

/// Returns the addresses at which traffic from outside reaches the nodes that `takes` selects.
fn addresses<'a>(nodes: impl Iterator<Item = &'a Node>, takes: impl Fn(&Node) -> bool) -> BTreeSet<String> {
    let able =
        nodes.filter(|node| is_node_ready(node) && !node.is_terminating() && !node.labels().contains_key(EXCLUDED));
    // In order of name, so that the selection stays the same while nodes join.
    let by_name: BTreeMap<&str, &Node> = able.filter(|node| takes(node)).map(|node| (node.name(), node)).collect();
    by_name.into_values().filter_map(address).take(MOST).collect()
}

/// Returns a node's external address, or else its internal one.
fn address(node: &Node) -> Option<String> {
    let addresses = node.status.as_ref()?.addresses.as_deref()?;
    let of_type = |wanted: &str| addresses.iter().find(|address| address.type_ == wanted);
    Some(of_type("ExternalIP").or_else(|| of_type("InternalIP"))?.address.clone())
}

/// Plans the status of a Service that should have the addresses `wanted`.
fn plan(service: &Service, wanted: &BTreeSet<String>, now: Timestamp) -> Plan {
    let status = service.status.as_ref();
    let balancer = status.and_then(|status| status.load_balancer.as_ref());
    let listed = balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default();
    let mut conditions = status.and_then(|status| status.conditions.clone()).unwrap_or_default();
    let is_ours = conditions.iter().any(|condition| condition.type_ == CONDITION);
    if !is_ours && (!listed.is_empty() || wanted.is_empty()) {
        return Plan::nothing();
    }
    let is_as_wanted = listed.len() == wanted.len()
        && listed.iter().all(|ingress| ingress.ip.as_ref().is_some_and(|ip| wanted.contains(ip)));
    if is_as_wanted && is_ours != wanted.is_empty() {
        return Plan::nothing();
    }
    conditions.retain(|condition| condition.type_ != CONDITION);
    if !wanted.is_empty() {
        conditions.push(Condition {
            type_: CONDITION.to_owned(),
            status: "True".to_owned(),
            reason: "NodeAddresses".to_owned(),
            message: "Every listed node accepts traffic for this Service.".to_owned(),
            last_transition_time: Time(now),
            observed_generation: service.metadata.generation,
        });
    }
    let ingress =
        wanted.iter().map(|ip| LoadBalancerIngress { ip: Some(ip.clone()), ..LoadBalancerIngress::default() });
    let status = ServiceStatus {
        conditions: (!conditions.is_empty()).then_some(conditions),
        load_balancer: Some(LoadBalancerStatus { ingress: (!wanted.is_empty()).then(|| ingress.collect()) }),
    };
    Plan::write(Write::update_status(&Service { status: Some(status), ..service.clone() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ObjectMeta;
    use api::core::v1::{NodeAddress, NodeCondition, NodeStatus, ServiceSpec};
    use api::discovery::v1::Endpoint;
    use api::networking::v1::IngressSpec;

    const NOW: Now = Now { wall: Timestamp::UNIX_EPOCH, monotonic: std::time::Duration::ZERO };

    /// Parses a node in the notation `name[:flags]`. Flags are d(own) and e(xcluded).
    fn node(text: &str) -> Node {
        let (name, flags) = text.split_once(':').unwrap_or((text, ""));
        let number = name.trim_start_matches('n');
        let ready = if flags.contains('d') { "False" } else { "True" };
        let condition =
            NodeCondition { type_: "Ready".to_owned(), status: ready.to_owned(), ..NodeCondition::default() };
        let address = NodeAddress { type_: "InternalIP".to_owned(), address: format!("10.0.0.{number}") };
        let labels = flags.contains('e').then(|| [(EXCLUDED.to_owned(), String::new())].into());
        Node {
            metadata: ObjectMeta { name: Some(name.to_owned()), labels, ..ObjectMeta::default() },
            status: Some(NodeStatus {
                conditions: Some(vec![condition]),
                addresses: Some(vec![address]),
                ..NodeStatus::default()
            }),
            ..Node::default()
        }
    }

    /// Parses a Service in the notation `type [Local] [class] [=ip]`, where `=ip` is the address that another provider
    /// gave it.
    fn service(text: &str) -> Service {
        let has = |word: &str| text.split(' ').any(|it| it == word);
        let given = text.split_once('=').map(|(_, ip)| LoadBalancerStatus {
            ingress: Some(vec![LoadBalancerIngress { ip: Some(ip.to_owned()), ..LoadBalancerIngress::default() }]),
        });
        Service {
            metadata: ObjectMeta {
                name: Some("web".to_owned()),
                namespace: Some("blue".to_owned()),
                ..ObjectMeta::default()
            },
            spec: Some(ServiceSpec {
                type_: text.split(' ').next().map(str::to_owned),
                external_traffic_policy: has("Local").then(|| "Local".to_owned()),
                load_balancer_class: has("class").then(|| "example.com/x".to_owned()),
                ..ServiceSpec::default()
            }),
            status: Some(ServiceStatus { load_balancer: given, conditions: None }),
        }
    }

    fn slice(nodes: &str) -> EndpointSlice {
        let endpoint = |node: &str| Endpoint { node_name: Some(node.to_owned()), ..Endpoint::default() };
        EndpointSlice {
            metadata: ObjectMeta {
                name: Some("web-1".to_owned()),
                namespace: Some("blue".to_owned()),
                labels: Some([(SERVICE_NAME.to_owned(), "web".to_owned())].into()),
                ..ObjectMeta::default()
            },
            endpoints: nodes.split_whitespace().map(endpoint).collect(),
            ..EndpointSlice::default()
        }
    }

    /// Reconciles until nothing changes and returns the addresses, or `-` if nothing was written.
    fn settled(before: Service, nodes: &str, endpoints: &str) -> (Service, String) {
        let mut now = before;
        let mut said = "-".to_owned();
        for _ in 0..3 {
            let mut caches = Caches::new().with(now.clone()).with(slice(endpoints));
            for text in nodes.split_whitespace() {
                caches = caches.with(node(text));
            }
            let plan = reconcile(&caches, &Key::new("blue", "web"), NOW);
            let Some(write) = plan.writes.first() else { return (now, said) };
            let client::Verb::Update { body, .. } = &write.verb else { panic!("{write}") };
            let written: Service = serde_json::from_str(body).unwrap();
            now.status = written.status;
            let balancer = now.status.clone().unwrap().load_balancer.unwrap();
            said = balancer.ingress.into_iter().flatten().map(|it| it.ip.unwrap()).collect::<Vec<_>>().join(" ");
        }
        panic!("it does not settle: {said}");
    }

    fn check(text: &str, nodes: &str, expected: &str) {
        assert_eq!(settled(service(text), nodes, "n2 n3:d").1, expected, "{text}");
    }

    #[test]
    fn a_load_balanced_service_has_the_addresses_of_ready_nodes() {
        check("LoadBalancer", "n1 n2 n3:d n4:e", "10.0.0.1 10.0.0.2");
        check("LoadBalancer Local", "n1 n2 n3:d", "10.0.0.2");
        check("LoadBalancer", "n1:d", "-");
        check("ClusterIP", "n1 n2", "-");
    }

    #[test]
    fn an_ingress_that_nodes_serve_has_their_addresses() {
        let check = |class: &str, expected: &str| {
            let ingress = Ingress {
                metadata: service("").metadata,
                spec: Some(IngressSpec { ingress_class_name: Some(class.to_owned()), ..IngressSpec::default() }),
                status: None,
            };
            let caches = Caches::new().with(ingress).with(node("n2")).with(node("n1")).with(node("n3:d"));
            let plan = reconcile_ingress(&caches, &Key::new("blue", "web"), NOW);
            let Some(write) = plan.writes.first() else { return assert_eq!("-", expected, "{class}") };
            let client::Verb::Update { body, .. } = &write.verb else { panic!("{write}") };
            let written: Ingress = serde_json::from_str(body).unwrap();
            let balancer = written.status.clone().unwrap().load_balancer.unwrap();
            let ips: Vec<String> = balancer.ingress.into_iter().flatten().map(|it| it.ip.unwrap()).collect();
            assert_eq!(ips.join(" "), expected, "{class}");
            let settled = Caches::new()
                .with(Ingress { status: written.status, ..ingress_of(&caches) })
                .with(node("n1"))
                .with(node("n2"));
            assert!(reconcile_ingress(&settled, &Key::new("blue", "web"), NOW).is_empty());
        };
        check("seaworthy", "10.0.0.1 10.0.0.2");
        check("nginx", "-");
    }

    fn ingress_of(caches: &Caches) -> Ingress {
        Ingress::clone(caches.get::<Ingress>("blue", "web").unwrap())
    }

    #[test]
    fn services_of_other_providers_are_left_alone() {
        check("LoadBalancer class", "n1", "-");
        check("LoadBalancer =192.0.2.1", "n1", "-");
    }

    #[test]
    fn addresses_follow_the_nodes_and_go_with_the_type() {
        let (given, _) = settled(service("LoadBalancer"), "n1 n2", "");
        let (fewer, addresses) = settled(given, "n2 n5", "");
        assert_eq!(addresses, "10.0.0.2 10.0.0.5");
        let (none, addresses) = settled(Service { spec: service("ClusterIP").spec, ..fewer }, "n2 n5", "");
        assert_eq!((addresses.as_str(), none.status.unwrap().conditions), ("", None));
    }
}
