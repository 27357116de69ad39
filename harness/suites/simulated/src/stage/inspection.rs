//! Inspects each process after a trial, since redundancy serves users although a part stays broken.
//!
//! ```text
//! a server   runs ─▶ is ready ─▶ serves a write and its watch ───────────────▶ is at rest
//! a node     runs ─▶ starts a pod ─▶ routes to it ─▶ reaches the others' pods ─▶ is at rest
//! ```
//!
//! The history for the other checkers is complete by then, so the inspection's own objects disturb none of them.

use super::Stage;
use super::nodes::DOMAIN;
use crate::addresses::api_server;
use api::core::v1::{ConfigMap, Node, Pod};
use api::{Object, ObjectExt};
use client::{Client, ClientConfig, JSON, Method, WatchOptions};
use faults::aim::Host;
use faults::{FaultAction, Harm};
use futures::future::join_all;
use record::{CONVERGE_NS, Inspected, Inspection, Ns, POD_PORT, TrialKind};
use roles::StoreHandle;
use rt::lock;
use rt::time::{sleep, timeout};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use telemetry::{AtRest, Held, Text};
use workloads::cluster::{ADMINISTRATOR, call};

/// No user deletes this namespace, and its critical pods fit on any node.
const NAMESPACE: &str = "kube-system";
const NAME: &str = "inspection";

/// Delay between two attempts. It divides no period of the product, so that samples do not always meet the same work.
const RETRY_DELAY: Duration = Duration::from_millis(370);

/// Timeout of an attempt, which has a few requests.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);

/// Most other nodes whose pods each node calls, so that the cost stays linear.
const MAX_PEERS: usize = 8;

/// The tasks of one name. The most numerous ones serve a connection, a watch or a pod each.
const TASKS_AT_REST: AtRest = AtRest::BySize { base: 80, per_host: 14, per_pod: 3 };

struct Inspector<'a> {
    stage: &'a Stage,
    api: Client,
}

impl Stage {
    pub(super) async fn inspect(&self) -> Vec<Inspection> {
        let touched = self.touched();
        let choose = |all: Vec<Host>, needed: usize| {
            let untouched = Vec::from_iter(all.iter().copied().filter(|host| !touched.contains(host)));
            if untouched.len() < needed { all } else { untouched }
        };
        let inspector =
            &Inspector { stage: self, api: Client::new(ClientConfig::new(self.api_servers(), ADMINISTRATOR)) };
        let began_ns = self.world.now_ns();
        let servers =
            choose((0..self.config.members).map(Host::Member).collect(), self.config.members as usize / 2 + 1);
        let nodes = choose((0..self.nodes.count()).map(Host::Node).collect(), 1);
        let works = servers.into_iter().chain(nodes).map(|host| async move {
            let pod = inspector.retry(|| inspector.work(host)).await;
            (host, pod, self.world.now_ns() - began_ns)
        });
        let mut worked = join_all(works).await;
        worked.retain(|(_, work, _)| *work != Ok(Work::Removed));
        let pods = worked.iter().filter_map(|(host, work, _)| match work {
            Ok(Work::Pod(address)) => Some((host.node()?, address.clone())),
            Ok(Work::Done | Work::Removed) | Err(_) => None,
        });
        let pods = &Vec::from_iter(pods);
        let touched = &touched;
        let inspections = worked.into_iter().map(|(host, work, took_ns): (Host, _, Ns)| async move {
            let rest = async {
                if let Work::Pod(_) = work? {
                    inspector.retry(|| inspector.call_peers(host, pods)).await?;
                }
                inspector.await_rest(host).await
            };
            let (Host::Member(number) | Host::Node(number) | Host::Client(number)) = host;
            let role = if host.node().is_some() { Inspected::Node } else { Inspected::Server };
            let inspection =
                Inspection { role, number, is_touched: touched.contains(&host), took_ns, problem: rest.await.err() };
            lock(&self.observer).inspected(self.world.now_ns(), &inspection);
            inspection
        });
        join_all(inspections).await
    }

    /// Returns the hosts that have a harmful fault, or load.
    fn touched(&self) -> BTreeSet<Host> {
        let injector = lock(&self.injector);
        let matter = injector.faults.active().values().filter(|it| {
            it.fault.kind.is_load() || faults::harm(&it.fault.what, &it.hosts, self.topology) != Harm::default()
        });
        matter.flat_map(|it| it.hosts.iter().copied()).collect()
    }
}

/// The result of a process that works.
#[derive(PartialEq)]
enum Work {
    Done,
    /// A node runs a pod at this address.
    Pod(String),
    /// A step or the cloud has taken the node out of the cluster.
    Removed,
}

impl Inspector<'_> {
    /// Repeats an attempt until it succeeds, or the bound has passed.
    async fn retry<T, F: Future<Output = Result<T, String>>>(
        &self,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, String> {
        let deadline_ns = self.stage.world.now_ns() + faults::stretched(CONVERGE_NS, self.stage.delay_ns.get());
        loop {
            let result =
                timeout(ATTEMPT_TIMEOUT, attempt()).await.unwrap_or_else(|_| Err("gets no response".to_owned()));
            if result.is_ok() || self.stage.world.now_ns() >= deadline_ns {
                return result;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn work(&self, host: Host) -> Result<Work, String> {
        match host {
            Host::Member(member) => self.serve(member).await.map(|()| Work::Done),
            Host::Node(node) => self.run_pod(node).await,
            Host::Client(_) => unreachable!("client hosts run no product"),
        }
    }

    async fn serve(&self, member: u32) -> Result<(), String> {
        let Stage { world, running, members, config, .. } = self.stage;
        let store = lock(&running[member as usize]).as_ref().map(|it| StoreHandle::Embedded(it.store().local()));
        let unready =
            store.and_then(|it| world.look_as(members[member as usize], || it.unready())).ok_or("does not run")?;
        unready.map_or(Ok(()), |why| Err(format!("has a store that is not ready: {why}")))?;
        if !config.kind().has_cluster() {
            return Ok(());
        }
        let api =
            Client::new(ClientConfig { max_attempts: 1, ..ClientConfig::new(vec![api_server(member)], ADMINISTRATOR) });
        let readiness = api.request(Method::GET, "/readyz", JSON, <_>::default()).await;
        readiness.and_then(|it| it.success()).map_err(|error| format!("is not ready: {error}"))?;
        let name = format!("{NAME}-{member}-{}", world.now_ns());
        let options = WatchOptions { field_selector: format!("metadata.name={name}"), ..WatchOptions::default() };
        let watch = api.watch::<ConfigMap>(NAMESPACE, &options).await;
        let mut watch = watch.map_err(|error| format!("refuses a watch: {error}"))?;
        create::<ConfigMap>(&api, &json!({"metadata": {"name": name}})).await?;
        while let Ok(Some(Ok(event))) = timeout(ATTEMPT_TIMEOUT / 3, watch.next()).await {
            if let client::WatchEvent::Added(_) = event {
                return Ok(());
            }
        }
        Err("delivers no write to its watch".to_owned())
    }

    async fn run_pod(&self, node: u32) -> Result<Work, String> {
        let Stage { nodes, config, .. } = self.stage;
        let node_name = &nodes.places[node as usize].name;
        let may_be_removed = matches!(config.kind(), TrialKind::Cloud | TrialKind::Application);
        let is_running = lock(&nodes.agents[node as usize]).is_some();
        if (config.kind() == TrialKind::Cloud && !is_running)
            || (may_be_removed && self.api.get::<Node>("", node_name).await.is_err_and(|it| it.is_not_found()))
        {
            return Ok(Work::Removed);
        }
        if !is_running {
            return Err("runs no agent".to_owned());
        }
        let name = format!("{NAME}-{node}");
        let Ok(pod) = self.api.get::<Pod>(NAMESPACE, &name).await else {
            create::<api::core::v1::Service>(&self.api, &service()).await?;
            create::<Pod>(&self.api, &pod(&name, node_name)).await?;
            return Err("loses its new pod".to_owned());
        };
        let status = pod.status.clone().unwrap_or_default();
        if !status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True") {
            let waiting = status.container_statuses.into_iter().flatten().find_map(|it| it.state?.waiting?.reason);
            let why = waiting.or(status.message).or(status.phase).unwrap_or_default();
            return Err(format!("gets no new pod ready: {why}"));
        }
        // A cloud's nodes run no proxy.
        if config.kind() == TrialKind::Cloud {
            return Ok(Work::Done);
        }
        match self.call(Host::Node(node), format!("{NAME}.{NAMESPACE}.svc.{DOMAIN}:80")).await {
            Ok(uid) if uid == pod.uid() => Ok(Work::Pod(format!("{}:{POD_PORT}", status.pod_ip.unwrap_or_default()))),
            Ok(_) => Err("routes a local Service to the pod of another node".to_owned()),
            Err(error) => Err(format!("does not route to its new pod: {error}")),
        }
    }

    async fn call_peers(&self, host: Host, pods: &[(u32, String)]) -> Result<(), String> {
        for (peer, address) in pods.iter().step_by(pods.len().div_ceil(MAX_PEERS)) {
            let called = self.call(host, address.clone()).await;
            called.map_err(|error| format!("does not reach a pod on n{}: {error}", peer + 1))?;
        }
        Ok(())
    }

    async fn call(&self, from: Host, address: String) -> Result<String, String> {
        let calling = async move { call(&address, ATTEMPT_TIMEOUT / 3).await };
        self.stage
            .world
            .spawn_on(self.stage.id(from), NAME, calling)
            .abort_on_drop()
            .await
            .map_err(|it| it.to_string())?
    }

    /// Waits until each gauge has been at rest in some sample. Work raises one for a moment, and a leak for good.
    async fn await_rest(&self, host: Host) -> Result<(), String> {
        // No job is overdue by a clock that stands still.
        let timer = self.stage.world.spawn_on(self.stage.id(host), NAME, async { sleep(RETRY_DELAY).await });
        let _ = timeout(ATTEMPT_TIMEOUT, timer).await.map_err(|_| "has timers that do not fire")?;
        let mut raised = self.raised(host);
        let sample = || {
            let now = self.raised(host);
            raised.retain(|series, _| now.contains_key(series));
            std::future::ready(raised.keys().next().map_or(Ok(()), |series| Err(now[series].clone())))
        };
        self.retry(sample).await
    }

    /// Describes each gauge of a process that is above its level at rest, by series.
    fn raised(&self, host: Host) -> BTreeMap<String, String> {
        let Stage { world, running, nodes, topology, .. } = self.stage;
        let mut text = Text::default();
        world.look_as(self.stage.id(host), || match host {
            Host::Member(member) => lock(&running[member as usize]).iter().for_each(|it| it.write_metrics(&mut text)),
            Host::Node(node) => lock(&nodes.agents[node as usize]).iter().for_each(|it| it.write_metrics(&mut text)),
            Host::Client(_) => {}
        });
        let mut tasks = text.held("tasks", "", TASKS_AT_REST);
        world
            .tasks(self.stage.id(host))
            .into_iter()
            .for_each(|(name, count)| tasks.count(&[("name", name)], count as u64));
        let own_nodes = host.node().map_or(0..nodes.count(), |node| node..node + 1);
        let pods = own_nodes.map(|node| nodes.faults[node as usize].running().len() as u64).sum();
        // The requests and plans of a bad neighbour are in progress for as long as it misbehaves.
        let has_neighbour = host.node().is_none()
            && lock(&self.stage.injector)
                .faults
                .active()
                .values()
                .any(|it| matches!(it.fault.what, FaultAction::Neighbour(_)));
        let describe = |Held { series, value, at_rest }| {
            let limit = at_rest.limit((topology.members + topology.client_hosts + topology.nodes).into(), pods);
            let text = format!("is not at rest: {series} stays at {value}, above {limit}");
            (value > limit && !(has_neighbour && limit == 0)).then_some((series, text))
        };
        text.into_held().into_iter().filter_map(describe).collect()
    }
}

/// Creates an object, unless it exists.
async fn create<T: Object>(api: &Client, object: &Value) -> Result<(), String> {
    let path = T::resource().path(NAMESPACE, "");
    let response = api.request(Method::POST, &path, JSON, object.to_string().into()).await;
    let created = response.and_then(|it| if it.code == 409 { Ok(()) } else { it.success().map(drop) });
    created.map_err(|error| format!("gets no {} created: {error}", T::resource().kind))
}

fn service() -> Value {
    let ports = json!([{"port": 80, "targetPort": POD_PORT}]);
    let spec = json!({"selector": {NAME: ""}, "ports": ports, "internalTrafficPolicy": "Local"});
    json!({"metadata": {"name": NAME}, "spec": spec})
}

/// Returns a pod that needs each part of an agent: it pulls its image, and is probed.
fn pod(name: &str, node: &str) -> Value {
    let container = json!({
        "name": NAME,
        "image": "hollow/web:inspection",
        "ports": [{"containerPort": POD_PORT}],
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": POD_PORT}, "periodSeconds": 1},
    });
    let spec = json!({
        "nodeName": node,
        "containers": [container],
        "automountServiceAccountToken": false,
        "priorityClassName": "system-node-critical",
        "tolerations": [{"operator": "Exists"}],
    });
    json!({"metadata": {"name": name, "labels": {NAME: ""}}, "spec": spec})
}
