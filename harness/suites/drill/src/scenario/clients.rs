//! The clients of an application, whose requests travel through the simulated cluster.
//!
//! ```text
//! outside the nodes ── DNS, its own proxy ─────────────────┐
//! outside the nodes ── the Ingress controller of each zone ─┼─ network, policies ─▶ pod
//! in each zone ─────── DNS, the proxy of its node ──────────┘
//! ```
//!
//! If a NetworkPolicy admits only pods, the client of a zone connects from the address of such a pod.

use super::Session;
use super::tally::{Reply, Tally};
use crate::routes::{self, Route, Url};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesOrdered;
use record::{Ns, Unproven, UnprovenCause};
use rt::lock;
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

/// Requests that tell an outage from bad luck. If one endpoint in four works, all fail once in 100,000 times.
const CONFIRMATIONS: usize = 40;

/// Requests that must all succeed before the first step, for a client to count as admitted.
const ADMISSION_REQUESTS: usize = 8;

/// Time in which proxies and filters learn of ready pods, and a restarted agent adopts its containers.
const SETTLE_NS: Ns = 2_000_000_000;

/// A client that keeps calling one route.
pub(super) struct Caller {
    pub route: Route,
    origin: Origin,
    pub tally: Tally,
}

#[derive(Clone, Debug)]
enum Origin {
    Outside,
    /// A node of this zone: the client's own, or for an Ingress the one that a load balancer picks.
    Zone(String),
    /// A pod of this workload in this zone.
    Pod(usize, String),
}

impl Caller {
    /// Names the client, to follow "requests".
    pub(super) fn describe(&self) -> String {
        match (&self.origin, &self.route.url) {
            (Origin::Outside, _) => "from outside the nodes".to_owned(),
            (Origin::Zone(zone) | Origin::Pod(_, zone), None) => format!("from zone {zone}"),
            (Origin::Zone(zone) | Origin::Pod(_, zone), Some(url)) => {
                format!("for {}{} in zone {zone}", url.host, url.path)
            }
        }
    }
}

impl Session {
    /// Keeps the clients whose requests succeed before the first step.
    pub(super) async fn admit_callers(&self) {
        self.world.sleep_ns(SETTLE_NS).await;
        let model = &self.admin.model;
        let mut routes = routes::all(model);
        {
            let mut observer = self.admin.observer();
            observer.traffic.watch_working_ports();
            // A Service without a working endpoint is a finding of its own.
            routes.retain(|it| {
                model.is_judged(model.workloads.len() + it.service)
                    && !observer.traffic.working_endpoints(it.service).is_empty()
                    && !observer.traffic.called_ports(it.service).is_empty()
                    && !super::requests::limits(model, it.service).ignore
            });
        }
        join_all(routes.into_iter().map(|route| self.admit(route))).await;
    }

    async fn admit(&self, route: Route) {
        let model = &self.admin.model;
        let zones = BTreeSet::from_iter(model.application.nodes.iter().map(|it| it.zone().unwrap_or_default()));
        let zones = || zones.iter().copied().map(str::to_owned);
        let mut groups: Vec<Vec<Origin>> = vec![zones().map(Origin::Zone).collect()];
        if route.url.is_none() {
            groups[0].insert(0, Origin::Outside);
            let mut workloads = Vec::from_iter(0..model.workloads.len());
            // The Service's own pods are clients only if no others may be, because they are gone in its outages.
            workloads.sort_by_key(|it| model.services[route.service].workloads.contains(it));
            groups.extend(workloads.into_iter().map(|it| zones().map(|zone| Origin::Pod(it, zone)).collect()));
        }
        let mut first_error = None;
        for group in groups {
            let requests =
                group.iter().flat_map(|origin| (0..ADMISSION_REQUESTS).map(|turn| self.send(&route, origin, turn)));
            let replies: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
            if !replies.is_empty() && replies.iter().all(Result::is_ok) {
                let callers =
                    group.into_iter().map(|origin| Caller { route: route.clone(), origin, tally: Tally::default() });
                return lock(&self.callers).extend(callers);
            }
            first_error = first_error.or(replies.into_iter().find_map(Result::err));
        }
        let obstacle = format!(
            "no client reaches {} even before the first step ({}); check its NetworkPolicies and ports",
            route.name,
            first_error.unwrap_or_default()
        );
        let unproven = Unproven { subject: route.name, obstacle, cause: UnprovenCause::Application };
        lock(&self.state).unreachable.insert(unproven.subject.clone(), unproven);
    }

    /// Sends the requests of one client until the trial ends. One that hangs does not delay the next.
    pub(super) async fn keep_calling(self: Arc<Self>, index: usize) {
        let count = lock(&self.callers).len();
        let route = &lock(&self.callers)[index].route.clone();
        let origin = &lock(&self.callers)[index].origin.clone();
        let interval = INTERVAL * count.div_ceil(CLIENTS_AT_FULL_RATE) as u32;
        let phases = &self.hosts().phases;
        sleep(interval * index as u32 / count as u32).await;
        let mut requests = FuturesOrdered::new();
        for turn in (0..).take_while(|_| self.world.now_ns() < phases.get().ended_ns) {
            let session = Arc::clone(&self);
            requests.push_back(async move { (session.now_ms(), session.request(index, route, origin, turn).await) });
            let pause = interval.max(phases.get().idle_time(self.world.now_ns()));
            let next = sleep(pause);
            let collect = async {
                while let Some((sent_ms, reply)) = requests.next().await {
                    lock(&self.callers)[index].tally.add(sent_ms, reply);
                }
            };
            let _ = timeout(pause, collect).await;
            next.await;
        }
    }

    async fn request(&self, index: usize, route: &Route, origin: &Origin, turn: usize) -> Reply {
        let sent_ns = self.world.now_ns();
        self.note_stopped_agents(route.service);
        let has_no_endpoint = self.admin.observer().traffic.working_endpoints(route.service).is_empty();
        let extra =
            if !has_no_endpoint && lock(&self.callers)[index].tally.takes_confirmation() { CONFIRMATIONS } else { 0 };
        let first = async { (self.send(route, origin, turn).await, self.world.now_ns() - sent_ns) };
        let others = join_all((turn..turn + extra).map(|turn| self.send(route, origin, turn)));
        let ((result, took_ns), others) = futures::future::join(first, others).await;
        match result {
            None => Reply::NoClient,
            Some(Ok(())) => Reply::Served { ms: took_ns.div_ceil(1_000_000) },
            Some(Err(_))
                if self.note_stopped_agents(route.service).is_some_and(|at_ns| sent_ns < at_ns + SETTLE_NS) =>
            {
                Reply::Excluded
            }
            Some(Err(error)) => {
                let is_outage = has_no_endpoint || (extra > 0 && others.iter().all(|it| matches!(it, Some(Err(_)))));
                Reply::Failed { error, is_outage }
            }
        }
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

    /// Sends one request. Returns `None` if the client has no working host, or loses it meanwhile.
    async fn send(&self, route: &Route, origin: &Origin, turn: usize) -> Option<Result<(), String>> {
        let ClientHosts { outside, nodes, .. } = self.hosts();
        let (node, source) = match origin {
            Origin::Outside => (None, None),
            Origin::Zone(zone) => (Some(self.nodes_in(zone).next()?), None),
            Origin::Pod(workload, zone) => {
                self.nodes_in(zone).find_map(|node| Some((Some(node), Some(self.pod_on(node, *workload)?))))?
            }
        };
        let task = if let Some(Url { host, path }) = route.url.clone() {
            let address = format!("n{}:80", node? + 1);
            self.world.spawn_on(*outside, "request", async move { get(&address, &host, &path, TIMEOUT).await })
        } else {
            let ports = self.admin.observer().traffic.called_ports(route.service);
            let service = &self.admin.model.services[route.service].subject;
            let name = format!(
                "{}.{}.svc.cluster.local:{}",
                service.name,
                service.namespace,
                ports[turn.checked_rem(ports.len())?]
            );
            let host = node.map_or(*outside, |node| nodes[node]);
            self.world.spawn_on(host, "request", World::connecting_from(source, call_by_name(name, turn)))
        };
        let result = timeout(2 * TIMEOUT, task.abort_on_drop()).await.ok()?.ok()?;
        (route.url.is_some() || node.is_none_or(|node| self.has_clients(node))).then_some(result.map(drop))
    }

    /// Returns the nodes of a zone that can have clients, those without a fault first.
    fn nodes_in(&self, zone: &str) -> impl Iterator<Item = usize> {
        let all = self.admin.model.application.nodes.iter().enumerate();
        let mut nodes =
            Vec::from_iter(all.filter(|(_, it)| it.zone().unwrap_or_default() == zone).map(|(node, _)| node));
        let state = lock(&self.state);
        nodes.sort_by_key(|node| state.touched_ns.get(node));
        nodes.into_iter().filter(|node| self.has_clients(*node))
    }

    /// Returns whether a node works well enough to run a client. After a reboot, it first needs its rules.
    fn has_clients(&self, node: usize) -> bool {
        let host = self.hosts().nodes[node];
        let is_down = self.admin.observer().traffic.down.contains(&self.admin.model.application.nodes[node].name);
        !is_down && self.is_running(host) && !self.world.redirects(host).0.is_empty()
    }

    fn pod_on(&self, node: usize, workload: usize) -> Option<IpAddr> {
        let name = &self.admin.model.application.nodes[node].name;
        let observer = self.admin.observer();
        let mut ready = observer.replicas().filter(|it| it.workload == workload && it.counts);
        ready.find(|it| controllers::pod::node(&it.pod) == name)?.pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
    }

    fn is_running(&self, host: HostId) -> bool {
        self.world.is_running(host) && !self.world.is_paused(host)
    }

    fn hosts(&self) -> &ClientHosts {
        self.hosts.get().expect("clients start after the installation")
    }
}

/// Calls the addresses of a name in turn, since a headless Service has one for each pod.
async fn call_by_name(name: String, turn: usize) -> Result<String, String> {
    let addresses = rt::net::lookup_host(&name).await.map_err(|error| error.to_string())?;
    let index = turn.checked_rem(addresses.len()).ok_or("the name has no address")?;
    call(&addresses[index].to_string(), TIMEOUT).await
}
