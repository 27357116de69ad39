//! C32: in the quiet phase, the ready endpoints of a Service and the proxy tables of all nodes converge to the ready
//! pods that it selects.

use super::{api_servers, mirrors};
use crate::cluster::facts::{Timeline, is_ready, is_terminal, is_terminating, node_name, pod_node};
use crate::cluster::objects::Slice;
use crate::cluster::workload_facts::{NAMESPACES, SERVICES, Settling, is_being_deleted, namespace_of};
use crate::cluster::{Commit, Object, Pod, Service, World};
use crate::findings::Findings;
use api::IntOrString;
use api::core::v1::{ServicePort, ServiceSpec};
use api::discovery::v1::Endpoint;
use faults::Ns;
use record::{CONVERGE_NS, Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// Registry prefix of nodes.
const NODES: &str = "/registry/core/nodes/";
/// Registry prefix of EndpointSlices.
pub(crate) const SLICES: &str = "/registry/discovery.k8s.io/endpointslices/";
/// Label with a node's zone.
const ZONE: &str = "topology.kubernetes.io/zone";
/// Label with the name of a slice's Service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Checks each Service with a selector that exists at the end of the trial. Measures the time until the ready addresses
/// in its slices are exactly those of its ready pods, and stay so until the end. The time counts from the start of the
/// quiet phase, or from the last change of the Service or of its pods' readiness if that is later.
///
/// Also checks that at the end each node redirects the Service's cluster IPs to exactly these pods, or to terminating
/// pods that still serve if there are no others, and that no node redirects an address that belongs to no Service.
///
/// A Service without a selector routes to the ready addresses of its Endpoints: see [`mirrors`]. For the Service
/// `kubernetes`, see [`api_servers`].
///
/// Changes within the last [`CONVERGE_NS`] of the trial are not checked, nor is the proxy of an agent that does not
/// run.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C32);
    let timeline = &world.timeline;
    // Addresses that nodes may redirect, and the time of their last change.
    let (mut addresses, mut changed_ns) = (BTreeSet::new(), world.quiet_ns);
    for (key, history) in timeline.below(SERVICES) {
        changed_ns = changed_ns.max(history.last().map_or(0, |last| last.at_ns));
        let Some(Object::Service(service)) = timeline.at_end(key) else { continue };
        let Some(spec) = &service.spec else { continue };
        addresses.extend(self::addresses(spec).map(|at| at.to_string()));
        if is_judged(timeline, key, service, spec) {
            if selects(spec) {
                ExpectedEndpoints::new(world, key, service, spec).judge(world, &mut findings);
            } else {
                mirrors::judge(world, key, &mut findings);
                mirrors::judge_proxies(world, key, spec, &mut findings);
            }
        }
    }
    api_servers::judge(world, &mut findings);
    if world.record.ended_ns.saturating_sub(changed_ns) > CONVERGE_NS {
        for (node, table) in &world.record.cluster.end.proxies {
            for at in table.keys().filter(|at| !addresses.contains(*at)) {
                let text = format!("node {} redirects {at}, which belongs to no Service", node_name(*node));
                findings.violated(world.record.ended_ns, text);
            }
        }
    }
    findings.verdict()
}

/// Returns the cluster IPs of a Service, with each of its ports.
pub(crate) fn addresses(spec: &ServiceSpec) -> impl Iterator<Item = SocketAddr> {
    ports(spec).flat_map(|port| cluster_ips(spec).filter_map(|ip| address(ip, port.port)))
}

fn is_judged(timeline: &Timeline<'_>, key: &str, service: &Service, spec: &ServiceSpec) -> bool {
    let namespace = namespace_of(key).and_then(|name| timeline.at_end(&format!("{NAMESPACES}{name}")));
    spec.type_.as_deref() != Some("ExternalName")
        && !is_being_deleted(&service.metadata)
        && !namespace.is_some_and(|namespace| is_being_deleted(namespace.metadata()))
}

fn selects(spec: &ServiceSpec) -> bool {
    spec.selector.as_ref().is_some_and(|selector| !selector.is_empty())
}

/// The serving state of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ServingState {
    Ready,
    /// The pod is being deleted but still serves.
    Terminating,
}

/// A Service and the pods that it must route to at the end of the trial.
struct ExpectedEndpoints<'a> {
    key: &'a str,
    spec: &'a ServiceSpec,
    pods: Vec<(&'a Pod, ServingState)>,
    /// Time of the last change of the ready pods, and of all pods.
    ready_since_ns: Ns,
    since_ns: Ns,
}

impl<'a> ExpectedEndpoints<'a> {
    fn new(world: &World<'a>, key: &'a str, service: &'a Service, spec: &'a ServiceSpec) -> Self {
        let of_service = world.timeline.history(key).iter().filter(|commit| changes_spec(commit));
        let last_ns = of_service.map(|commit| commit.at_ns).max().unwrap_or(0).max(world.quiet_ns);
        let mut judged = Self { key, spec, pods: Vec::new(), ready_since_ns: last_ns, since_ns: last_ns };
        let namespace = service.metadata.namespace.as_deref().or(namespace_of(key)).unwrap_or_default();
        let prefix = format!("/registry/core/pods/{namespace}/");
        for (_, history) in world.timeline.below(&prefix) {
            for commit in history {
                let (old, new) = commit.pods();
                let of = |pod: Option<&Pod>| pod.and_then(|pod| Some((addresses_of(pod), serves(spec, pod)?)));
                let (before, after) = (of(old), of(new));
                if before == after {
                    continue;
                }
                judged.since_ns = judged.since_ns.max(commit.at_ns);
                let ready = |it: &Option<(Vec<IpAddr>, ServingState)>| {
                    it.as_ref().is_some_and(|it| it.1 == ServingState::Ready)
                };
                if ready(&before) || ready(&after) {
                    judged.ready_since_ns = judged.ready_since_ns.max(commit.at_ns);
                }
            }
            let last = history.last().and_then(|last| last.new.as_deref()).and_then(Object::pod);
            judged.pods.extend(last.and_then(|pod| Some((pod, serves(spec, pod)?))));
        }
        judged
    }

    fn judge(&self, world: &World<'_>, findings: &mut Findings) {
        let ready = self.pods.iter().filter(|(_, serves)| *serves == ServingState::Ready);
        let ready: BTreeSet<IpAddr> = ready.flat_map(|(pod, _)| addresses_of(pod)).collect();
        let (settling, published) = published(&world.timeline, self.key, &ready, self.ready_since_ns);
        let says = || {
            format!("{}: its EndpointSlices have {published:?} as ready, and its ready pods are {ready:?}", self.key)
        };
        settling.judge(world, 0, findings, says);
        if self.since_ns + CONVERGE_NS < world.record.ended_ns {
            self.judge_endpoints(world, findings);
        }
        // A proxy cannot converge before the slices do.
        let since_ns = self.since_ns.max(settling.settled_ns().unwrap_or(0));
        let over = world.record.ended_ns.saturating_sub(since_ns) > CONVERGE_NS;
        for node in 0..world.cluster.nodes {
            let Some(table) = world.record.cluster.end.proxies.get(&node) else { continue };
            let wrong = self.wrong(&world.timeline, node, table);
            if wrong.is_none() || over {
                findings.tested(1);
            }
            if let Some(text) = wrong.filter(|_| over) {
                findings.violated(world.record.ended_ns, text);
            }
        }
    }

    /// Checks the Endpoints of the Service, which older clients read instead of its slices. They omit pods that have
    /// none of its ports.
    fn judge_endpoints(&self, world: &World<'_>, findings: &mut Findings) {
        let key = self.key.replacen(SERVICES, mirrors::ENDPOINTS, 1);
        let has_port =
            |pod| ports(self.spec).next().is_none() || ports(self.spec).any(|port| target(pod, port).is_some());
        let pods = self.pods.iter().filter(|(pod, serves)| *serves == ServingState::Ready && has_port(pod));
        let ready: BTreeSet<IpAddr> = pods.flat_map(|(pod, _)| addresses_of(pod)).collect();
        let found = match world.timeline.at_end(&key) {
            Some(Object::Endpoints(endpoints)) => Some(&endpoints.ready),
            _ => None,
        };
        if found != Some(&ready) {
            findings.violated(world.record.ended_ns, format!("{key} has {found:?} as ready instead of {ready:?}"));
        }
    }

    /// Describes the first error in a node's redirections for the Service, if there is one.
    fn wrong(&self, timeline: &Timeline<'_>, node: u32, table: &BTreeMap<String, Vec<String>>) -> Option<String> {
        for port in ports(self.spec) {
            let expected = self.backends(timeline, port, node);
            let expected: Vec<String> = expected.iter().map(ToString::to_string).collect();
            for at in cluster_ips(self.spec).filter_map(|ip| address(ip, port.port)) {
                let Some(found) = table.get(&at.to_string()) else {
                    return Some(format!("{}: node {} does not redirect {at}", self.key, node_name(node)));
                };
                let (mut is, mut shall) = (found.clone(), expected.clone());
                is.sort();
                shall.sort();
                if is != shall {
                    let node = node_name(node);
                    return Some(format!("{}: node {node} redirects {at} to {is:?}, expected {shall:?}", self.key));
                }
            }
        }
        None
    }

    /// Returns the addresses to which a node has to redirect connections to a port of the Service.
    fn backends(&self, timeline: &Timeline<'_>, port: &ServicePort, node: u32) -> BTreeSet<SocketAddr> {
        let local = self.spec.internal_traffic_policy.as_deref() == Some("Local");
        let here = |pod: &Pod| pod_node(pod) == node_name(node);
        let mut by_serving: BTreeMap<ServingState, Vec<(&Pod, i32)>> = BTreeMap::new();
        for (pod, serves) in self.pods.iter().filter(|(pod, _)| !local || here(pod)) {
            let Some(number) = target(pod, port) else { continue };
            by_serving.entry(*serves).or_default().push((pod, number));
        }
        // In order of preference: terminating pods only if there are no ready ones.
        let Some((serves, mut pods)) = by_serving.pop_first() else { return BTreeSet::new() };
        let zone = |node: &str| match timeline.at_end(&format!("{NODES}{node}")) {
            Some(Object::Node(node)) => node.labels().get(ZONE).cloned(),
            _ => None,
        };
        let own_zone = zone(&node_name(node));
        let nearby = |pod: &Pod| own_zone.is_some() && zone(pod_node(pod)) == own_zone;
        let near: &[&dyn Fn(&Pod) -> bool] = match self.spec.traffic_distribution.as_deref() {
            _ if local || serves != ServingState::Ready => &[],
            Some("PreferSameNode") => &[&here, &nearby],
            Some(_) => &[&nearby],
            None => &[],
        };
        if let Some(near) = near.iter().find(|near| pods.iter().any(|(pod, _)| near(pod))) {
            pods.retain(|(pod, _)| near(pod));
        }
        let addresses = |(pod, number): (&Pod, i32)| {
            addresses_of(pod).into_iter().filter_map(|ip| address(ip, number)).collect::<Vec<_>>()
        };
        pods.into_iter().flat_map(addresses).collect()
    }
}

/// Returns the time since which the Service's slices have listed exactly the addresses `ready` as ready, and the ready
/// addresses at the end of the trial. The slices cannot be expected to match before `from_ns`.
pub(crate) fn published(
    timeline: &Timeline<'_>,
    service: &str,
    ready: &BTreeSet<IpAddr>,
    from_ns: Ns,
) -> (Settling, BTreeSet<IpAddr>) {
    let prefix = format!("{SLICES}{}/", namespace_of(service).unwrap_or_default());
    let name = service.rsplit('/').next().unwrap_or_default();
    let mut commits: Vec<&Commit> = timeline.below(&prefix).flat_map(|(_, history)| history).copied().collect();
    commits.sort_by_key(|commit| commit.revision);
    let mut settling = Settling::default();
    settling.not_before(from_ns);
    let mut slices: BTreeMap<&str, &Slice> = BTreeMap::new();
    let mut published = BTreeSet::new();
    settling.is(0, ready.is_empty());
    for commit in commits {
        let slice = match commit.new.as_deref() {
            Some(Object::EndpointSlice(slice)) if is_slice_of(slice, name) => Some(slice),
            _ => None,
        };
        match slice {
            Some(slice) => drop(slices.insert(&commit.key, slice)),
            None if slices.remove(&*commit.key).is_none() => continue,
            None => {}
        }
        published = slices.values().flat_map(|slice| ready_in(slice)).collect();
        settling.is(commit.at_ns, published == *ready);
    }
    (settling, published)
}

fn changes_spec(commit: &Commit) -> bool {
    match (commit.old.as_deref(), commit.new.as_deref()) {
        (Some(Object::Service(old)), Some(Object::Service(new))) => old.spec != new.spec,
        _ => true,
    }
}

/// Returns a pod's serving state for a Service. `None` if the Service does not select the pod, or if the pod is
/// terminal or has no address yet.
fn serves(spec: &ServiceSpec, pod: &Pod) -> Option<ServingState> {
    let selector = spec.selector.as_ref()?;
    let labels = pod.metadata.labels.as_ref();
    let selected = selector.iter().all(|(key, value)| labels.and_then(|labels| labels.get(key)) == Some(value));
    if !selected || is_terminal(pod) || addresses_of(pod).is_empty() {
        return None;
    }
    if spec.publish_not_ready_addresses == Some(true) || (is_ready(pod) && !is_terminating(pod)) {
        return Some(ServingState::Ready);
    }
    is_ready(pod).then_some(ServingState::Terminating)
}

fn addresses_of(pod: &Pod) -> Vec<IpAddr> {
    let Some(status) = &pod.status else { return Vec::new() };
    let all: BTreeSet<IpAddr> = status.ips.iter().filter_map(|ip| ip.parse().ok()).collect();
    all.into_iter().collect()
}

/// Returns the target port on a pod for a Service's port.
fn target(pod: &Pod, port: &ServicePort) -> Option<i32> {
    let name = match &port.target_port {
        None | Some(IntOrString::Int(0)) => return Some(port.port),
        Some(IntOrString::Int(number)) => return Some(*number),
        Some(IntOrString::String(name)) => name,
    };
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.find(|port| port.name.as_deref() == Some(name)).map(|port| port.container_port)
}

/// Returns the ports of a Service that proxies redirect.
fn ports(spec: &ServiceSpec) -> impl Iterator<Item = &ServicePort> {
    spec.ports.iter().flatten().filter(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"))
}

/// Returns the Service's addresses. A headless Service has none.
fn cluster_ips(spec: &ServiceSpec) -> impl Iterator<Item = IpAddr> {
    let all: BTreeSet<&String> = spec.cluster_ip.iter().chain(spec.cluster_ips.iter().flatten()).collect();
    all.into_iter().filter_map(|ip| ip.parse().ok())
}

fn address(ip: IpAddr, port: i32) -> Option<SocketAddr> {
    Some(SocketAddr::new(ip, u16::try_from(port).ok()?))
}

pub(crate) fn is_slice_of(slice: &Slice, service: &str) -> bool {
    let labels = slice.metadata.labels.as_ref();
    !is_being_deleted(&slice.metadata)
        && labels.and_then(|labels| labels.get(SERVICE_NAME)).is_some_and(|name| name == service)
}

/// Returns whether an endpoint is ready. A missing condition means that it is.
pub(crate) fn is_ready_endpoint(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    conditions.and_then(|conditions| conditions.ready).unwrap_or(true)
}

/// Returns whether an endpoint is terminating and still serving. It gets connections if no endpoint is ready.
pub(crate) fn is_draining_endpoint(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().is_some_and(|it| it.terminating == Some(true) && it.serving != Some(false))
}

fn ready_in(slice: &Slice) -> impl Iterator<Item = IpAddr> {
    let ready = slice.endpoints.iter().filter(|endpoint| is_ready_endpoint(endpoint));
    ready.flat_map(|endpoint| &endpoint.addresses).filter_map(|address| address.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    fn pod(builder: &mut ClusterHistoryBuilder, name: &str, ip: &str, ready: bool, more: &str) {
        let status = if ready { "True" } else { "False" };
        let json = format!(
            r#"{{"metadata":{{"name":"{name}","uid":"uid-{name}","labels":{{"app":"w"}}{more}}},"spec":{{"nodeName":"n1","containers":[{{"name":"web","ports":[{{"name":"http","containerPort":8080}}]}}]}},"status":{{"podIP":"{ip}","conditions":[{{"type":"Ready","status":"{status}"}}]}}}}"#
        );
        builder.put(&format!("core/pods/default/{name}"), &json);
    }

    fn slice(builder: &mut ClusterHistoryBuilder, endpoints: &[(&str, bool)]) {
        let ready: Vec<_> = endpoints.iter().filter(|(_, ready)| *ready).map(|(ip, _)| json!({"ip": ip})).collect();
        builder.object("core/endpoints", "w", None, json!({"subsets": [{"addresses": ready}]}));
        let endpoint =
            |(ip, ready): &(&str, bool)| format!(r#"{{"addresses":["{ip}"],"conditions":{{"ready":{ready}}}}}"#);
        let endpoints: Vec<String> = endpoints.iter().map(endpoint).collect();
        let json = format!(
            r#"{{"metadata":{{"name":"w-1","uid":"uid-w-1","labels":{{"{SERVICE_NAME}":"w"}}}},"addressType":"IPv4","endpoints":[{}],"ports":[]}}"#,
            endpoints.join(",")
        );
        builder.put("discovery.k8s.io/endpointslices/default/w-1", &json);
    }

    fn service(builder: &mut ClusterHistoryBuilder, more: &str) {
        let json = format!(
            r#"{{"metadata":{{"name":"w","namespace":"default","uid":"uid-w"}},"spec":{{"clusterIP":"10.96.0.7","selector":{{"app":"w"}},"ports":[{{"port":80,"targetPort":"http"}}]{more}}}}}"#
        );
        builder.put("core/services/default/w", &json);
    }

    fn redirects(builder: &mut ClusterHistoryBuilder, node: u32, to: &[&str]) {
        let table = BTreeMap::from([("10.96.0.7:80".to_owned(), to.iter().map(|to| (*to).to_owned()).collect())]);
        builder.record.cluster.end.proxies.insert(node, table);
    }

    /// A Service with one pod that is ready from 150 s on and one that is not. Its slice is updated at 160 s.
    fn builder() -> ClusterHistoryBuilder {
        let mut builder = ClusterHistoryBuilder::new();
        service(&mut builder, "");
        pod(&mut builder, "b", "10.1.0.3", false, "");
        builder.at(150);
        pod(&mut builder, "a", "10.1.0.2", true, "");
        builder.at(160);
        slice(&mut builder, &[("10.1.0.2", true), ("10.1.0.3", false)]);
        redirects(&mut builder, 0, &["10.1.0.2:8080"]);
        redirects(&mut builder, 1, &["10.1.0.2:8080"]);
        builder
    }

    #[test]
    fn endpoints_and_tables_with_the_ready_pod_pass() {
        builder().passes(check, Guarantee::C32, 3);
    }

    #[test]
    fn terminating_pods_serve_if_none_is_ready() {
        let mut builder = builder();
        builder.at(200);
        pod(&mut builder, "a", "10.1.0.2", true, r#","deletionTimestamp":"2025-01-01T00:00:00Z""#);
        slice(&mut builder, &[("10.1.0.2", false)]);
        builder.passes(check, Guarantee::C32, 3);
    }

    #[test]
    fn unready_pods_may_be_published_and_a_policy_may_be_local() {
        let mut builder = builder();
        builder.at(200);
        service(&mut builder, r#","publishNotReadyAddresses":true,"internalTrafficPolicy":"Local""#);
        slice(&mut builder, &[("10.1.0.2", true), ("10.1.0.3", true)]);
        redirects(&mut builder, 0, &["10.1.0.2:8080", "10.1.0.3:8080"]);
        redirects(&mut builder, 1, &[]);
        builder.passes(check, Guarantee::C32, 3);
    }

    #[test]
    fn slices_may_be_late_but_must_not_stay_wrong() {
        let mut late = builder();
        late.at(200);
        slice(&mut late, &[]);
        late.at(211);
        slice(&mut late, &[("10.1.0.2", true)]);
        assert!(late.read(check).violations.is_empty());
        let mut wrong = builder();
        slice(&mut wrong, &[("10.1.0.2", true), ("10.1.0.3", true)]);
        wrong.flags(check, "its EndpointSlices have {10.1.0.2, 10.1.0.3} as ready");
        let mut lost = builder();
        lost.delete("discovery.k8s.io/endpointslices/default/w-1");
        lost.flags(check, "its EndpointSlices have {} as ready");
    }

    #[test]
    fn tables_that_are_wrong_are_flagged() {
        let mut wrong = builder();
        redirects(&mut wrong, 1, &["10.1.0.2:8080", "10.1.0.3:8080"]);
        wrong.flags(check, r#"node n2 redirects 10.96.0.7:80 to ["10.1.0.2:8080", "10.1.0.3:8080"], expected"#);
        let mut missing = builder();
        missing.record.cluster.end.proxies.insert(2, BTreeMap::new());
        missing.flags(check, "node n3 does not redirect 10.96.0.7:80");
        let mut gone = builder();
        gone.at(300).delete("core/services/default/w");
        gone.flags(check, "node n1 redirects 10.96.0.7:80, which belongs to no Service");
    }

    #[test]
    fn recent_changes_are_not_judged() {
        let mut builder = builder();
        builder.at(545);
        pod(&mut builder, "b", "10.1.0.3", true, "");
        builder.passes(check, Guarantee::C32, 0);
    }

    #[test]
    fn the_endpoints_of_older_clients_have_the_ready_pods_too() {
        let mut builder = builder();
        let key = "core/endpoints/default/w";
        builder.put(key, r#"{"metadata":{},"subsets":[{"addresses":[{"ip":"10.1.0.2"}]}]}"#).passes(
            check,
            Guarantee::C32,
            3,
        );
        builder.put(key, r#"{"metadata":{}}"#).flags(check, "has Some({}) as ready");
        builder.delete(key).flags(check, "has None as ready");
    }
}
