//! The clients of an application, whose requests travel through the simulated cluster.
//!
//! ```text
//! outside the nodes ── DNS, its own proxy ─────────────────┐
//! outside the nodes ── the Ingress controllers of a zone ───┼─ network, policies ─▶ pod
//! on each node ─────── DNS, the proxy of that node ─────────┘
//! ```
//!
//! A client on a node connects from the address of a pod if the scenario says that its workload calls the Service, or
//! if a NetworkPolicy admits only such pods. It keeps the name and the ports with which it began.

use super::Session;
use super::tally::{Reply, Tally};
use crate::application::Manifest;
use crate::outcome::Subject;
use crate::routes::{self, Route, Url};
use crate::settings::Call;
use crate::workload::{Model, Workload};
use api::ObjectExt;
use api::core::v1::{Node, Pod};
use api::matching::Selector;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesOrdered;
use record::{Broken, Ns, Unproven, UnprovenCause};
use rt::lock;
use rt::net::Protocol;
use rt::time::{sleep, timeout};
use simulated::ClientHosts;
use simulator::{HostId, World};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use workloads::cluster::{call, get};

/// Time between two requests of a client, for each [`CLIENTS_AT_FULL_RATE`].
const INTERVAL: Duration = Duration::from_millis(500);
const CLIENTS_AT_FULL_RATE: usize = 40;

/// Timeout of a request: TCP repeats a lost handshake twice in this time.
const TIMEOUT: Duration = Duration::from_secs(5);

const DNS_PORT: u16 = 53;

/// Requests that tell an outage from bad luck. If one endpoint in four works, all fail once in 100,000 times.
const CONFIRMATIONS: usize = 40;

/// Requests that must all succeed before the first step, for a client to count as admitted.
const ADMISSION_REQUESTS: usize = 8;

/// Time in which proxies and filters learn of ready pods, and a restarted agent adopts its containers.
const SETTLE_NS: Ns = 2_000_000_000;

/// A client that keeps calling one route.
pub(super) struct Caller {
    pub client: Client,
    pub tally: Tally,
}

#[derive(Clone)]
pub(super) struct Client {
    pub route: Route,
    /// The ports of the Service.
    ports: Arc<[u16]>,
    origin: Origin,
}

#[derive(Clone, Debug)]
enum Origin {
    Outside,
    /// A load balancer before the Ingress controllers of this zone.
    Zone(String),
    Node(usize),
    /// The pods of a workload on a node, in turn.
    Pods {
        workload: usize,
        node: usize,
    },
}

/// The result of a request, and the UID of the pod that sent it.
type Sent = (Result<(), String>, Option<String>);

impl Client {
    /// Names the client, to follow "requests".
    pub(super) fn describe(&self, model: &Model) -> String {
        let name = |node: usize| &model.application.nodes[node].name;
        match &self.origin {
            Origin::Outside => "from outside the nodes".to_owned(),
            Origin::Zone(zone) => {
                let url = self.route.url.as_ref().map(|url| format!("for {}{} ", url.host, url.path));
                format!("{}in zone {zone}", url.unwrap_or_default())
            }
            Origin::Node(node) => format!("from {}", name(*node)),
            Origin::Pods { workload, node } => format!("from {} on {}", model.subject(*workload), name(*node)),
        }
    }

    /// Names a NetworkPolicy that a step has applied to either end of its requests, after a semicolon, if there is one.
    pub(super) fn suspect(&self, model: &Model) -> String {
        let (caller, hint) = match &self.origin {
            Origin::Pods { workload, .. } => (Some(workload), ""),
            Origin::Zone(_) => (None, ""),
            Origin::Outside | Origin::Node(_) => (None, " (if it admits only some workloads, name them in `calls`)"),
        };
        let mut ends = model.services[self.route.service].workloads.iter().chain(caller);
        let policy = ends.find_map(|it| changed_policy(model, *it));
        policy.map(|it| format!("; a step has applied {it} to their pods{hint}")).unwrap_or_default()
    }
}

/// Returns the last NetworkPolicy that a step adds or changes, and that selects the pods of a workload.
fn changed_policy(model: &Model, workload: usize) -> Option<Subject> {
    let Workload { subject, labels, .. } = &model.workloads[workload];
    let policies = model.application.later.iter().flatten().filter(|it| it.kind() == "NetworkPolicy");
    let mut changed = policies.filter(|it| model.application.objects.iter().all(|old| old.object != it.object));
    let selects = |policy: &&Manifest| {
        let selector = serde_json::from_value(policy.object["spec"]["podSelector"].clone()).unwrap_or_default();
        subject.namespace == policy.namespace() && Selector::new(Some(&selector)).matches(labels)
    };
    changed.rfind(selects).map(Manifest::subject)
}

/// Returns whether the steps may close a route to all but the callers that the scenario names.
fn is_restricted(model: &Model, route: &Route) -> bool {
    let service = &model.services[route.service];
    route.url.is_none()
        && model.settings.calls.iter().any(|it| it.to == service.subject)
        && service.workloads.iter().any(|it| changed_policy(model, *it).is_some())
}

impl Session {
    /// Keeps the clients whose requests succeed before the first step.
    pub(super) async fn admit_callers(&self) {
        self.world.sleep_ns(SETTLE_NS).await;
        let model = &self.admin.model;
        self.admin.observer().traffic.watch_working_ports();
        let clients = self.clients(|route| !route.is_added);
        let open = Vec::from_iter(clients.iter().filter(|it| !is_restricted(model, &it.route)).cloned());
        let admitted = self.find_admitted(&open).await;
        self.add_callers(admitted);
        for call in &model.settings.calls {
            if let Err(why) = self.admit_call(call, &clients).await {
                let text = format!("{} cannot call {} even before the first step: {why}", call.from, call.to);
                let expectation = format!("calls of {} by {}", call.to, call.from);
                lock(&self.state).broken.push(Broken { expectation, at_ns: 0, text });
            }
        }
    }

    /// Notes which of the Services and Ingresses that steps have added no client can reach.
    pub(super) async fn try_added_routes(&self) {
        let applied = BTreeSet::from_iter(lock(&self.state).applied.values().map(|it| it.subject().to_string()));
        self.find_admitted(&self.clients(|route| route.is_added && applied.contains(&route.name))).await;
    }

    /// Returns a client for each chosen route. A Service without a working endpoint is a finding of its own.
    fn clients(&self, is_chosen: impl Fn(&Route) -> bool) -> Vec<Client> {
        let (model, observer) = (&self.admin.model, self.admin.observer());
        let client = |route: Route| {
            let ports: Arc<[u16]> = observer.traffic.called_ports(route.service).into();
            let is_called = model.is_judged(model.workloads.len() + route.service)
                && !observer.traffic.working_endpoints(route.service).is_empty()
                && !ports.is_empty();
            is_called.then_some(Client { route, ports, origin: Origin::Outside })
        };
        routes::all(model).into_iter().filter(is_chosen).filter_map(client).collect()
    }

    /// Returns the clients that reach these routes, and notes the routes that have none.
    async fn find_admitted(&self, clients: &[Client]) -> Vec<Client> {
        let model = &self.admin.model;
        let judged = clients.iter().filter(|it| !super::requests::limits(model, it.route.service).ignore);
        let results = join_all(judged.clone().map(|client| self.admit(client))).await;
        let unreachable = &mut lock(&self.state).unreachable;
        let mut admitted = Vec::new();
        clients.iter().for_each(|it| drop(unreachable.remove(&it.route.name)));
        for (Client { route: Route { name, is_added, .. }, .. }, result) in judged.zip(results) {
            match result {
                Ok(clients) => admitted.extend(clients),
                Err(error) => {
                    let when = if *is_added { "" } else { " even before the first step" };
                    let obstacle =
                        format!("no client reaches {name}{when} ({error}); check its NetworkPolicies and ports");
                    let unproven = Unproven { subject: name.clone(), obstacle, cause: UnprovenCause::Application };
                    unreachable.insert(name.clone(), unproven);
                }
            }
        }
        admitted
    }

    fn add_callers(&self, clients: Vec<Client>) {
        lock(&self.callers).extend(clients.into_iter().map(|client| Caller { client, tally: Tally::default() }));
    }

    /// Returns the first group of clients that reaches a route, or else the error of the usual ones.
    async fn admit(&self, client: &Client) -> Result<Vec<Client>, String> {
        let (model, route) = (&self.admin.model, &client.route);
        let mut groups: Vec<Vec<Origin>> = Vec::new();
        if route.url.is_some() {
            let zones = BTreeSet::from_iter(model.application.nodes.iter().map(|it| it.zone().unwrap_or_default()));
            groups.push(zones.into_iter().map(|zone| Origin::Zone(zone.to_owned())).collect());
        } else {
            groups.push(
                [Origin::Outside].into_iter().chain((0..model.application.nodes.len()).map(Origin::Node)).collect(),
            );
            let mut workloads = Vec::from_iter(0..model.workloads.len());
            // The Service's own pods are clients only if no others may be, because they are gone in its outages.
            workloads.sort_by_key(|it| model.services[route.service].workloads.contains(it));
            groups.extend(workloads.into_iter().map(|it| self.pods_of(it)));
        }
        let usual = self.admit_group(client, groups.remove(0)).await;
        if usual.is_ok() {
            return usual;
        }
        let others = join_all(groups.into_iter().map(|group| self.admit_group(client, group))).await;
        others.into_iter().find(Result::is_ok).unwrap_or(usual)
    }

    async fn admit_call(&self, call: &Call, clients: &[Client]) -> Result<(), String> {
        let model = &self.admin.model;
        let workload = model.subjects().position(|it| *it == call.from).ok_or("it has no pods")?;
        let is_it = |it: &&Client| it.route.url.is_none() && model.services[it.route.service].subject == call.to;
        let client = clients.iter().find(is_it).ok_or("no requests can be sent to it")?;
        self.add_callers(self.admit_group(client, self.pods_of(workload)).await?);
        if call.is_needed {
            let mut observer = self.admin.observer();
            let pods = observer.replicas().filter(|it| it.workload == workload).map(|it| it.pod.uid().to_owned());
            let pods = pods.collect();
            observer.traffic.needs.insert((workload, client.route.service), pods);
        }
        Ok(())
    }

    fn pods_of(&self, workload: usize) -> Vec<Origin> {
        (0..self.admin.model.application.nodes.len()).map(|node| Origin::Pods { workload, node }).collect()
    }

    /// Returns a client at each origin, if all their requests succeed. Returns the first error otherwise.
    async fn admit_group(&self, client: &Client, origins: Vec<Origin>) -> Result<Vec<Client>, String> {
        let clients = Vec::from_iter(origins.into_iter().map(|origin| Client { origin, ..client.clone() }));
        let requests = clients.iter().flat_map(|it| (0..ADMISSION_REQUESTS).map(move |turn| self.send(it, turn)));
        let replies: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        replies.first().ok_or("it has no pod that runs")?;
        replies.into_iter().try_for_each(|(result, _)| result)?;
        Ok(clients)
    }

    /// Sends the requests of one client until the trial ends. One that hangs does not delay the next.
    pub(super) async fn keep_calling(self: Arc<Self>, index: usize) {
        let count = lock(&self.callers).len();
        let client = &lock(&self.callers)[index].client.clone();
        let slowdown = count.div_ceil(CLIENTS_AT_FULL_RATE);
        let phases = &self.hosts().phases;
        sleep(INTERVAL * (slowdown * index) as u32 / count as u32).await;
        let mut requests = FuturesOrdered::new();
        let mut turn = 0;
        for tick in (0..).take_while(|_| self.world.now_ns() < phases.get().ended_ns) {
            // A slow client must not make a short outage look long, so it keeps trying while it fails.
            let counts = tick % slowdown == 0;
            if counts || lock(&self.callers)[index].tally.failing_since(u64::MAX).is_some() {
                let session = Arc::clone(&self);
                requests
                    .push_back(async move { (session.now_ms(), session.request(index, client, turn).await, counts) });
                turn += 1;
            }
            let pause = INTERVAL.max(phases.get().idle_time(self.world.now_ns()));
            let next = sleep(pause);
            let collect = async {
                while let Some((sent_ms, reply, counts)) = requests.next().await {
                    lock(&self.callers)[index].tally.add(sent_ms, reply, counts);
                }
            };
            let _ = timeout(pause, collect).await;
            next.await;
        }
    }

    async fn request(&self, index: usize, client: &Client, turn: usize) -> Reply {
        let (sent_ns, service) = (self.world.now_ns(), client.route.service);
        self.note_stopped_agents(service);
        let has_no_endpoint = self.admin.observer().traffic.working_endpoints(service).is_empty();
        let needs_confirmation = !has_no_endpoint && !self.is_cut_off(&client.origin, sent_ns);
        let extra =
            if needs_confirmation && lock(&self.callers)[index].tally.takes_confirmation() { CONFIRMATIONS } else { 0 };
        let first = async { (self.send(client, turn).await, self.world.now_ns() - sent_ns) };
        let others = join_all((turn..turn + extra).map(|turn| self.send(client, turn)));
        let ((sent, took_ns), others) = futures::future::join(first, others).await;
        let Some((result, pod)) = sent else { return Reply::NoClient };
        let is_excluded = self.note_stopped_agents(service).is_some_and(|at_ns| sent_ns < at_ns + SETTLE_NS);
        if let (Origin::Pods { workload, .. }, Some(pod)) = (&client.origin, pod)
            && let Some(reaching) = self.admin.observer().traffic.needs.get_mut(&(*workload, service))
        {
            reaching.remove(&pod);
            reaching.extend((result.is_ok() || is_excluded).then_some(pod));
        }
        match result {
            Ok(()) => Reply::Served { ms: took_ns.div_ceil(1_000_000) },
            Err(_) if is_excluded => Reply::Excluded,
            Err(error) if self.is_cut_off(&client.origin, sent_ns) => Reply::CutOff { error },
            Err(error) => {
                let fail_all = extra > 0 && others.iter().all(|it| matches!(it, Some((Err(_), _))));
                Reply::Failed { error, is_outage: has_no_endpoint || fail_all }
            }
        }
    }

    /// Returns whether a client's node has been cut off from everything at some time since `since_ns`, or just before.
    fn is_cut_off(&self, origin: &Origin, since_ns: Ns) -> bool {
        let (Origin::Node(node) | Origin::Pods { node, .. }) = origin else { return false };
        lock(&self.state).isolated_ns.get(node).is_some_and(|until_ns| since_ns < until_ns.saturating_add(SETTLE_NS))
    }

    /// Returns the last time at which a Service had an endpoint on a node with power whose agent did not run. A real
    /// container would respond there, but a hollow one is a task of the agent.
    fn note_stopped_agents(&self, service: usize) -> Option<Ns> {
        let observer = self.admin.observer();
        let endpoints = observer.traffic.working_endpoints(service);
        let mut nodes = self.admin.model.application.nodes.iter().zip(&self.hosts().nodes);
        let mut state = lock(&self.state);
        if nodes.any(|(node, host)| !self.is_running(*host) && endpoints.contains(&node.name.as_str())) {
            state.agent_stopped_ns.insert(service, self.world.now_ns());
        }
        state.agent_stopped_ns.get(&service).copied()
    }

    /// Sends one request. Returns `None` if there is no such client now, or it loses its host meanwhile.
    async fn send(&self, Client { route, ports, origin }: &Client, turn: usize) -> Option<Sent> {
        let ClientHosts { outside, nodes, .. } = self.hosts();
        let (node, pod) = match origin {
            Origin::Outside => (None, None),
            Origin::Zone(zone) => (Some(in_turn(self.balanced_nodes(zone), turn)?), None),
            Origin::Node(node) => (Some(Some(*node).filter(|it| self.has_pods(*it))?), None),
            Origin::Pods { workload, node } => (Some(*node), Some(in_turn(self.pods_on(*node, *workload), turn)?)),
        };
        let is_up = || node.is_none_or(|node| self.is_up(node));
        is_up().then_some(())?;
        let (uid, source) = pod.unzip();
        let task = if let Some(Url { host, path }) = route.url.clone() {
            let address = format!("n{}:80", node? + 1);
            self.world.spawn_on(*outside, "request", async move { get(&address, &host, &path, TIMEOUT).await })
        } else {
            let service = &self.admin.model.services[route.service].subject;
            let name =
                format!("{}.{}.svc.cluster.local:{}", service.name, service.namespace, ports[turn % ports.len()]);
            let host = node.map_or(*outside, |node| nodes[node]);
            let has_dns = source.is_none_or(|source| self.may_ask_dns(host, source));
            self.world.spawn_on(host, "request", World::connecting_from(source, call_by_name(name, turn, has_dns)))
        };
        let result = timeout(2 * TIMEOUT, task.abort_on_drop()).await.ok()?.ok()?;
        let has_sender = uid.as_ref().is_none_or(|uid| self.admin.observer().traffic.serves(uid));
        (route.url.is_some() || (is_up() && has_sender)).then_some((result.map(drop), uid))
    }

    /// Asks the filter of a pod's host, because the simulated resolver sends no packets.
    fn may_ask_dns(&self, host: HostId, pod: IpAddr) -> bool {
        let dns = lock(&self.state).dns.expect("the nodes are equipped");
        self.world.kernel_settings(host).filter.may_connect(pod, dns, Protocol::Udp, DNS_PORT)
    }

    /// Returns the nodes of a zone that pass the health checks of a load balancer.
    fn balanced_nodes(&self, zone: &str) -> Vec<usize> {
        let all = self.admin.model.application.nodes.iter().enumerate();
        let nodes = all.filter(|(_, it)| it.zone().unwrap_or_default() == zone).map(|(node, _)| node);
        let is_healthy = |node: &usize| {
            let is_ready = !lock(&self.state).unready_ns.contains_key(node);
            is_ready && self.is_up(*node) && !self.is_cut_off(&Origin::Node(*node), self.world.now_ns())
        };
        nodes.filter(is_healthy).collect()
    }

    /// Returns whether pods could be on a node: it is neither drained nor deleted, and they have not been evicted.
    fn has_pods(&self, node: usize) -> bool {
        let name = &self.admin.model.application.nodes[node].name;
        let evicted_ns =
            lock(&self.state).unready_ns.get(&node).map(|ns| ns + self.hosts().toleration.as_nanos() as Ns);
        let exists = lock(&self.view).caches.get::<Node>("", name).is_some();
        exists
            && evicted_ns.is_none_or(|evicted_ns| self.world.now_ns() < evicted_ns)
            && !self.admin.observer().traffic.without_clients.contains(name)
    }

    /// Returns whether a node runs. After a reboot, it has neither pods nor clients before it has its rules.
    fn is_up(&self, node: usize) -> bool {
        let host = self.hosts().nodes[node];
        let is_running = self.is_running(host);
        let mut state = lock(&self.state);
        if is_running && state.booting.contains(&node) && !self.world.redirects(host).0.is_empty() {
            state.booting.remove(&node);
        }
        is_running && !state.booting.contains(&node)
    }

    /// Returns the UID and the address of each pod of a workload whose program runs on a node.
    fn pods_on(&self, node: usize, workload: usize) -> Vec<(String, IpAddr)> {
        let name = &self.admin.model.application.nodes[node].name;
        let observer = self.admin.observer();
        let pods = observer.replicas().filter(|it| it.workload == workload).map(|it| &it.pod);
        let runs = |pod: &&Arc<Pod>| {
            controllers::pod::node(pod) == name
                && controllers::pod::is_active(pod)
                && observer.traffic.serves(pod.uid())
        };
        let addressed =
            |pod: &Arc<Pod>| Some((pod.uid().to_owned(), pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?));
        pods.filter(runs).filter_map(addressed).collect()
    }

    fn is_running(&self, host: HostId) -> bool {
        self.world.is_running(host) && !self.world.is_paused(host)
    }

    fn hosts(&self) -> &ClientHosts {
        self.hosts.get().expect("clients start after the installation")
    }
}

fn in_turn<T>(mut all: Vec<T>, turn: usize) -> Option<T> {
    Some(all.swap_remove(turn.checked_rem(all.len())?))
}

/// Calls the addresses of a name in turn, since a headless Service has one for each pod.
async fn call_by_name(name: String, turn: usize, has_dns: bool) -> Result<String, String> {
    if !has_dns {
        sleep(TIMEOUT).await;
        return Err("a NetworkPolicy blocks cluster DNS".to_owned());
    }
    let addresses = rt::net::lookup_host(&name).await.map_err(|error| error.to_string())?;
    let index = turn.checked_rem(addresses.len()).ok_or("the name has no address")?;
    call(&addresses[index].to_string(), TIMEOUT).await
}
