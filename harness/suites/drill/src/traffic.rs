//! Simulated clients that call each port of each Service all the time.
//!
//! ```text
//! Services, EndpointSlices ──proxy::expose──▶ current routes ──routing lag──▶ lagged routes
//!                                                  │                              │
//! containers that listen ──────────────────────────┴─▶ working endpoints          └─▶ lost requests
//! ```
//!
//! Routes and containers change at known instants, so the result of a call is computed at each change, and no request
//! is sent. The lag counts only for lost requests: otherwise it would make an outage of every stop of a single replica.
//! As in Kubernetes, and unlike Seaworthy's proxies, routes keep a dead node's endpoints until its pods are unready.

use crate::workload::containers::Version;
use crate::workload::{Kind, Model};
use api::ObjectExt;
use api::core::v1::Service;
use api::discovery::v1::{Endpoint, EndpointSlice};
use api::service::{endpoint_ips, is_headless, ready_endpoints};
use client::{Change, ServiceKey, Slices};
use proxy::Location;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

/// The port of a headless Service's only route. Its clients resolve the name, and choose a port of the pod themselves.
pub(crate) const ANY_PORT: u16 = 0;

pub(crate) struct Traffic {
    /// By the number of the Service.
    pub routings: Vec<Routing>,
    /// Nodes without power or network.
    pub down: BTreeSet<String>,
    /// UIDs of the pods that accept connections and never respond.
    pub hung: BTreeSet<String>,
    /// Nodes on which no client runs, because they are drained or recover from a fault.
    pub without_clients: BTreeSet<String>,
    /// Each workload whose pods are ready only while they reach a Service, with that Service and the UIDs of those that
    /// do.
    pub needs: BTreeMap<(usize, usize), BTreeSet<String>>,
    model: Arc<Model>,
    numbers: BTreeMap<ServiceKey, usize>,
    slices: Slices,
    /// By UID. Deleted pods stay, because lagged routes still lead to them.
    pods: BTreeMap<String, Processes>,
}

/// The routes of one Service.
#[derive(Default)]
pub(crate) struct Routing {
    /// The routes according to the EndpointSlices.
    pub current: Arc<[Route]>,
    /// The routes that requests take.
    pub lagged: Arc<[Route]>,
    /// The workloads that it has selected at any time.
    pub workloads: BTreeSet<usize>,
    /// True if its selector or its ports have changed.
    pub is_switched: bool,
    service: Option<Arc<Service>>,
    /// Routes that are not in effect yet, each with the time at which it will be.
    pending: VecDeque<(u64, Arc<[Route]>)>,
    /// The ports that worked before the fault.
    watched: BTreeSet<u16>,
    /// True if it had no endpoint before the fault, so that all ports count.
    was_empty: bool,
}

/// The endpoints to which requests to one port go.
#[derive(PartialEq)]
pub(crate) struct Route {
    pub port: u16,
    /// The node of the clients, if routes depend on it. Topology hints are ignored: they only change which clients are
    /// affected by a failing endpoint.
    pub client: Option<String>,
    pub backends: Vec<Backend>,
}

#[derive(PartialEq)]
pub(crate) struct Backend {
    pub pod_uid: String,
    pub node: String,
    pub port: u16,
}

/// The result of a request to a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Served,
    NodeDown,
    /// The container does not listen yet, or has a broken version.
    Starting,
    /// The container has got SIGTERM, or has exited.
    Stopped,
    /// No container of the pod ever listens on the port.
    NotListening,
}

/// The containers of a pod.
struct Processes {
    workload: usize,
    version: Version,
    has_served: bool,
    /// By name: the number of starts, and the reply of the latest.
    containers: BTreeMap<String, (u32, Reply)>,
}

impl Traffic {
    pub(crate) fn new(model: Arc<Model>) -> Self {
        let keys = model.services.iter().map(|it| (it.subject.namespace.clone(), it.subject.name.clone()));
        let selected = model.services.iter().map(|it| it.workloads.iter().copied().collect());
        Self {
            routings: selected.map(|workloads| Routing { workloads, ..Routing::default() }).collect(),
            down: BTreeSet::new(),
            hung: BTreeSet::new(),
            without_clients: BTreeSet::new(),
            needs: BTreeMap::new(),
            numbers: keys.zip(0..).collect(),
            slices: Slices::default(),
            pods: BTreeMap::new(),
            model,
        }
    }

    /// Follows Services and EndpointSlices. Returns the Services with new routes, which requests take from `due_ns` on.
    pub(crate) fn apply(&mut self, changes: &[Change], due_ns: u64) -> Vec<usize> {
        for service in changes.iter().filter_map(Change::new::<Service>) {
            let Some(index) = self.numbers.get(&(service.namespace().to_owned(), service.name().to_owned())) else {
                continue;
            };
            let routing = &mut self.routings[*index];
            if let Some((old, new)) =
                routing.service.as_ref().and_then(|it| it.spec.as_ref()).zip(service.spec.as_ref())
            {
                routing.is_switched |= old.selector != new.selector || old.ports != new.ports;
            }
            routing.service = Some(service);
        }
        let mut changed = Vec::new();
        for key in self.slices.follow(changes) {
            let Some(&index) = self.numbers.get(&key) else { continue };
            let Some(service) = &self.routings[index].service else { continue };
            let routes = routes(service, self.slices.of(&key), &self.clients(index, service));
            let routing = &mut self.routings[index];
            if routing.current != routes {
                let pods = routes.iter().flat_map(|it| &it.backends).filter_map(|it| self.pods.get(&it.pod_uid));
                routing.workloads.extend(pods.map(|it| it.workload));
                routing.pending.push_back((due_ns, routes.clone()));
                routing.current = routes;
                changed.push(index);
            }
        }
        changed
    }

    /// Returns the clients that have their own routes: with the policy `Local`, the nodes that admit the pods.
    fn clients(&self, index: usize, service: &Service) -> BTreeSet<Option<&str>> {
        if service.spec.as_ref().and_then(|spec| spec.internal_traffic_policy.as_deref()) != Some("Local") {
            return [None].into();
        }
        let workloads = self.model.services[index].workloads.iter().map(|it| &self.model.workloads[*it]);
        let nodes = workloads.filter(|it| it.kind != Kind::Job).flat_map(|it| self.model.nodes_for(it));
        nodes.map(|node| Some(node.name.as_str())).collect()
    }

    /// Puts the routes that are due into effect. Returns their Services.
    pub(crate) fn propagate(&mut self, now_ns: u64) -> Vec<usize> {
        let mut changed = Vec::new();
        for (index, routing) in self.routings.iter_mut().enumerate() {
            while let Some((_, routes)) = routing.pending.pop_front_if(|(due_ns, _)| *due_ns <= now_ns) {
                routing.lagged = routes;
                changed.push(index);
            }
        }
        changed
    }

    /// Returns whether all requests take the current routes.
    pub(crate) fn is_settled(&self) -> bool {
        self.routings.iter().all(|it| it.pending.is_empty())
    }

    /// Records the start of a container. Returns the number of this start, for [`Self::container_serves`].
    pub(crate) fn container_started(&mut self, uid: &str, name: &str, workload: usize, version: Version) -> u32 {
        let pod = self.pods.entry(uid.to_owned()).or_insert(Processes {
            workload,
            version,
            has_served: false,
            containers: BTreeMap::new(),
        });
        let start = match pod.containers.get(name) {
            Some((start, Reply::Stopped)) => start + 1,
            // A new agent has adopted it.
            Some((start, _)) => return *start,
            None => 0,
        };
        pod.containers.insert(name.to_owned(), (start, Reply::Starting));
        start
    }

    /// Records that a container listens, unless it has stopped since this start.
    pub(crate) fn container_serves(&mut self, uid: &str, name: &str, start: u32) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if let Some(container) = pod.containers.get_mut(name).filter(|it| **it == (start, Reply::Starting)) {
            container.1 = Reply::Served;
            pod.has_served |= name == self.model.workloads[pod.workload].at(pod.version).main;
        }
    }

    /// Records that one container of a pod has stopped, or all if there is no name.
    pub(crate) fn container_stopped(&mut self, uid: &str, name: Option<&str>) {
        let containers = self.pods.get_mut(uid).into_iter().flat_map(|pod| &mut pod.containers);
        for (_, (_, reply)) in containers.filter(|(other, _)| name.is_none_or(|name| name == *other)) {
            *reply = Reply::Stopped;
        }
    }

    /// Returns the workload and the version of a pod in which a container has started.
    pub(crate) fn origin(&self, uid: &str) -> Option<(usize, Version)> {
        self.pods.get(uid).map(|pod| (pod.workload, pod.version))
    }

    /// Returns whether the main container of a pod listens.
    pub(crate) fn serves(&self, uid: &str) -> bool {
        !self.hung.contains(uid) && self.main_reply(uid) == Some(Reply::Served)
    }

    /// Returns whether the main container of a pod has ever listened.
    pub(crate) fn has_served(&self, uid: &str) -> bool {
        self.pods.get(uid).is_some_and(|pod| pod.has_served)
    }

    /// Returns a Service that a running pod needs, and does not reach.
    pub(crate) fn missed_need(&self, uid: &str) -> Option<usize> {
        let (workload, _) = self.origin(uid).filter(|_| self.serves(uid))?;
        let mut needs = self.needs.iter();
        needs.find(|((of, _), reaching)| *of == workload && !reaching.contains(uid)).map(|((_, service), _)| *service)
    }

    /// Returns whether the main container of a pod has run, and has stopped.
    pub(crate) fn has_stopped(&self, uid: &str) -> bool {
        self.main_reply(uid) == Some(Reply::Stopped)
    }

    fn main_reply(&self, uid: &str) -> Option<Reply> {
        self.pods.get(uid).map(|pod| pod.reply(&self.model.workloads[pod.workload].at(pod.version).main))
    }

    pub(crate) fn reply(&self, backend: &Backend) -> Reply {
        if self.down.contains(&backend.node) {
            return Reply::NodeDown;
        }
        if self.hung.contains(&backend.pod_uid) {
            return Reply::Stopped;
        }
        let Some(pod) = self.pods.get(&backend.pod_uid) else { return Reply::Starting };
        let workload = self.model.workloads[pod.workload].at(pod.version);
        let container = match backend.port {
            ANY_PORT => (workload.kind != Kind::Job).then_some(&workload.main),
            port => workload.listeners.get(&port),
        };
        container.map_or(Reply::NotListening, |name| pod.reply(name))
    }

    /// Returns the backends of a route that serve requests.
    pub(crate) fn serving<'a>(&'a self, route: &'a Route) -> impl Iterator<Item = &'a Backend> {
        route.backends.iter().filter(|it| self.reply(it) == Reply::Served)
    }

    /// Judges from now on only the ports that work now. The others are reported once, and must not hide later outages.
    pub(crate) fn watch_working_ports(&mut self) {
        for index in 0..self.routings.len() {
            let routes = self.routings[index].current.iter();
            let broken: BTreeSet<_> =
                routes.clone().filter(|it| self.serving(it).next().is_none()).map(|it| it.port).collect();
            self.routings[index].watched = routes.map(|it| it.port).filter(|it| !broken.contains(it)).collect();
            self.routings[index].was_empty = self.routings[index].current.iter().all(|it| it.backends.is_empty());
            self.routings[index].is_switched = false;
        }
    }

    /// Returns those of a Service's `routes` that clients use.
    pub(crate) fn in_use<'a>(&'a self, service: usize, routes: &'a [Route]) -> impl Iterator<Item = &'a Route> {
        let Routing { watched, was_empty, .. } = &self.routings[service];
        // If the upgrade of a drill renumbers all ports, that is a finding, and the clients are assumed to follow.
        let is_renumbered =
            !self.model.is_scenario && !watched.is_empty() && routes.iter().all(|it| !watched.contains(&it.port));
        let is_absent = |node: &String| self.down.contains(node) || self.without_clients.contains(node);
        let called = routes.iter().filter(move |it| *was_empty || is_renumbered || watched.contains(&it.port));
        called.filter(move |it| !it.client.as_ref().is_some_and(is_absent))
    }

    /// Returns a port that the clients of a Service call, and that it no longer has.
    pub(crate) fn lost_port(&self, service: usize) -> Option<u16> {
        let Routing { watched, service, .. } = &self.routings[service];
        let ports = service.as_ref()?.spec.as_ref()?.ports.as_ref()?;
        let is_lost = |port: &u16| *port != ANY_PORT && ports.iter().all(|it| it.port != i32::from(*port));
        watched.iter().copied().find(is_lost)
    }

    /// Returns the TCP ports that the clients of a Service call. Those of a headless one are ports of its pods.
    pub(crate) fn called_ports(&self, service: usize) -> Vec<u16> {
        let routing = &self.routings[service];
        if self.model.services[service].is_headless() {
            let mut workloads =
                routing.workloads.iter().map(|it| &self.model.workloads[*it]).filter(|it| it.kind != Kind::Job);
            let Some(first) = workloads.next() else { return Vec::new() };
            let ports =
                first.listeners.iter().filter(|(_, container)| **container == first.main).map(|(port, _)| *port);
            return ports.filter(|port| workloads.clone().all(|it| it.listeners.contains_key(port))).take(1).collect();
        }
        let declared = routing.service.iter().flat_map(|it| &it.spec).flat_map(|it| it.ports.iter().flatten());
        let tcp = declared.filter(|it| it.protocol.as_deref().is_none_or(|it| it == "TCP"));
        let used = self.in_use(service, &routing.current).map(|it| it.port);
        used.filter(|port| tcp.clone().any(|it| it.port == i32::from(*port))).collect()
    }

    /// Returns the node of each pod that serves a Service's worst port.
    pub(crate) fn working_endpoints(&self, service: usize) -> Vec<&str> {
        let mut ports: BTreeMap<u16, BTreeMap<&str, &str>> = BTreeMap::new();
        for route in self.in_use(service, &self.routings[service].current) {
            let backends = self.serving(route).map(|it| (it.pod_uid.as_str(), it.node.as_str()));
            ports.entry(route.port).or_default().extend(backends);
        }
        ports.into_values().min_by_key(BTreeMap::len).unwrap_or_default().into_values().collect()
    }

    /// Returns true if some requests to a Service go to a pod that does not serve them.
    pub(crate) fn has_failing_endpoint(&self, service: usize) -> bool {
        let mut backends = self.in_use(service, &self.routings[service].lagged).flat_map(|it| &it.backends);
        backends.any(|it| !matches!(self.reply(it), Reply::Served))
    }

    /// Returns whether the clients on some node have no working endpoint of their own.
    pub(crate) fn has_local_outage(&self, service: usize) -> bool {
        let mut routes = self.in_use(service, &self.routings[service].current);
        routes.any(|it| it.client.is_some() && self.serving(it).next().is_none())
    }
}

impl Processes {
    fn reply(&self, container: &str) -> Reply {
        self.containers.get(container).map_or(Reply::Starting, |(_, reply)| *reply)
    }
}

/// Computes the routes of a Service as the proxies of its clients do.
fn routes<'a>(
    service: &Service,
    slices: impl Iterator<Item = &'a EndpointSlice> + Clone,
    clients: &BTreeSet<Option<&str>>,
) -> Arc<[Route]> {
    let backend = |endpoint: &Endpoint, port| {
        Some(Backend { pod_uid: endpoint.target_ref.as_ref()?.uid.clone()?, node: endpoint.node_name.clone()?, port })
    };
    if is_headless(service) {
        let backends = slices.flat_map(ready_endpoints).filter_map(|it| backend(it, ANY_PORT)).collect();
        return [Route { port: ANY_PORT, client: None, backends }].into();
    }
    let endpoints = slices.clone().flat_map(|slice| slice.endpoints.iter().flatten());
    let by_ip: BTreeMap<IpAddr, &Endpoint> =
        endpoints.flat_map(|it| endpoint_ips(it).map(move |ip| (ip, it))).collect();
    let mut routes = Vec::new();
    for client in clients {
        let location = Location { node: client.unwrap_or_default().to_owned(), ..Location::default() };
        for port in proxy::expose(service, slices.clone(), &location, &BTreeSet::new()).ports {
            let addresses = if client.is_some() { port.local } else { port.cluster };
            let backends = addresses.iter().filter_map(|it| backend(by_ip.get(&it.ip())?, it.port())).collect();
            routes.push(Route { port: port.number, client: client.map(str::to_owned), backends });
        }
    }
    routes.into()
}
