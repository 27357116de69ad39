//! The simulated cluster of one run, with a kubelet and hollow containers on each node. Nodes, evictions and volumes
//! have Kubernetes' default timeouts.

mod components;
pub(crate) mod containers;
mod install;
pub(crate) mod release;
mod volumes;
mod webhooks;

use crate::RunError;
use crate::causes::{Cause, Evidence};
use crate::observer::{self, Observer};
use crate::workload::Model;
use api::ObjectExt;
use api::apps::v1::DaemonSet;
use api::coordination::v1::Lease;
use api::core::v1::{Event, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use api::discovery::v1::EndpointSlice;
use api::storage::v1::{StorageClass, VolumeAttachment};
use client::{Client, Following, Informers, JSON, ListOptions, MERGE_PATCH, Method};
use components::Images;
use rt::lock;
use rt::time::sleep;
use serde_json::{Value, json};
use simcluster::{Builder, Component};
use simulator::{HostId, World};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Interval at which a drill checks what it waits for. Measurements do not depend on it.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// Delay before a refused request is repeated, as in `kubectl drain`.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time for nodes to register and become ready, which takes two reports of their status.
const BOOT: Duration = Duration::from_secs(25);
/// Age at which the store's history is compacted: the default of a real server.
const HISTORY: Duration = Duration::from_secs(300);
/// More ticks than there are between two renewals of a node's Lease.
const HEARTBEAT_TICKS: u32 = 12;
const CONTROL_PLANE: [Component; 3] = [Component::ApiServer, Component::Controllers, Component::Scheduler];

pub(crate) struct Cluster {
    pub model: Arc<Model>,
    pub world: World,
    /// The host of the API server.
    pub server: HostId,
    pub nodes: BTreeMap<String, HostId>,
    processes: Arc<simcluster::Cluster>,
    client: Client,
    following: Following,
    observer: Arc<Mutex<Observer>>,
}

impl Cluster {
    /// Starts an empty cluster.
    pub(crate) async fn start(
        world: World,
        observer: Arc<Mutex<Observer>>,
        is_upgrade: bool,
    ) -> Result<Self, RunError> {
        let model = lock(&observer).model.clone();
        let controlled = model.clone();
        let builder = Builder {
            api: |config| config.history = Some(HISTORY),
            controllers: Arc::new(move || components::controllers(&controlled, is_upgrade)),
            is_minimal: true,
            ..Builder::default()
        };
        let processes = builder.start(&world);
        webhooks::start(&world, observer.clone());
        processes.ready().await;
        let images = Arc::new(Images { model: model.clone(), observer: observer.clone() });
        let mut nodes = BTreeMap::new();
        for node in model.application.nodes.clone() {
            let name = node.name.clone();
            let number = processes.add_node(&format!("n{}", nodes.len()));
            processes.start_kubelet(number, &name, images.clone(), move |it| components::configure_kubelet(&node, it));
            nodes.insert(name, processes.host(Component::Agent(number)));
        }
        sleep(BOOT).await;
        let client = processes.client("drill");
        let following = follow(&client);
        following.synced().await;
        drop(world.spawn("volumes", volumes::serve(model.clone(), client.clone(), following.clone())));
        drop(world.spawn("observer", observe(world.clone(), following.subscribe(), observer.clone())));
        let server = processes.host(Component::ApiServer);
        let cluster = Self { model, world, server, nodes, processes, client, following, observer };
        cluster.advertise_extended_resources().await?;
        Ok(cluster)
    }

    async fn advertise_extended_resources(&self) -> Result<(), RunError> {
        for node in &self.model.application.nodes {
            let extended: BTreeMap<_, _> = node.allocatable.iter().filter(|(name, _)| name.contains('/')).collect();
            if self.following.caches().get::<Node>("", &node.name).is_none() {
                return Err(RunError::Input(format!(
                    "node {} cannot register; check its labels and taints",
                    node.name
                )));
            }
            if !extended.is_empty() {
                let status = json!({"status": {"capacity": extended, "allocatable": extended}});
                self.patch(&(Node::resource().path("", &node.name) + "/status"), &status).await?;
            }
        }
        Ok(())
    }

    pub(crate) fn observer(&self) -> MutexGuard<'_, Observer> {
        lock(&self.observer)
    }

    /// Waits until every workload is complete, or nothing will change any more.
    pub(crate) async fn settle(&self) {
        self.observer().note_progress();
        loop {
            sleep(TICK).await;
            let observer = self.observer();
            if observer.is_settled() || observer.is_stalled() {
                return;
            }
        }
    }

    /// Returns the cause for each workload that is not complete.
    pub(crate) async fn obstacles(&self) -> Result<BTreeMap<usize, Cause>, RunError> {
        if self.observer().incomplete().is_empty() {
            return Ok(BTreeMap::new());
        }
        let options = ListOptions { field_selector: "type=Warning".to_owned(), ..ListOptions::default() };
        let warnings = self.client.list::<Event>("", &options).await?.items;
        let observer = self.observer();
        let caches = self.following.caches();
        let evidence = Evidence { observer: &observer, caches: &caches, warnings: &warnings };
        Ok(observer.incomplete().into_iter().map(|workload| (workload, evidence.obstacle(workload))).collect())
    }

    /// Waits until a node has just renewed its Lease. Its loss then takes longest to notice.
    pub(crate) async fn await_heartbeat(&self, node: &str) {
        let renewed = || async { self.client.get::<Lease>("kube-node-lease", node).await.ok()?.spec?.renew_time };
        let last = renewed().await;
        for _ in 0..HEARTBEAT_TICKS {
            sleep(TICK).await;
            if renewed().await != last {
                return;
            }
        }
    }

    pub(crate) fn stop_control_plane(&self) {
        CONTROL_PLANE.into_iter().for_each(|it| self.processes.stop(it));
    }

    pub(crate) async fn restart_control_plane(&self) {
        for component in CONTROL_PLANE {
            self.processes.restart(component);
            sleep(TICK).await;
        }
    }

    pub(crate) async fn evict(&self, pod: &Pod) -> Result<(), client::Error> {
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name()},
            "deleteOptions": {"preconditions": {"uid": pod.uid()}},
        });
        let path = Pod::resource().path(pod.namespace(), pod.name()) + "/eviction";
        // The drain has its own pause between attempts.
        let once = self.client.with_limits(Duration::from_secs(30), 1);
        post(&once, &path, &eviction).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<(), client::Error> {
        match self.send(Method::DELETE, path, JSON, &json!({"propagationPolicy": "Background"})).await {
            Err(error) if error.is_not_found() => Ok(()),
            result => result,
        }
    }

    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<(), client::Error> {
        self.send(Method::PATCH, path, MERGE_PATCH, patch).await
    }

    /// Sends a request, and repeats it while a webhook that may recover is down.
    async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: &Value,
    ) -> Result<(), client::Error> {
        loop {
            let response = self.client.request(method.clone(), path, content_type, body.to_string().into()).await;
            let result = response.and_then(|it| it.success()).map(drop);
            let may_recover = || {
                let observer = self.observer();
                observer.failing_webhook.is_some() && !observer.is_stalled()
            };
            if result.is_ok() || !may_recover() {
                return result;
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

async fn post(client: &Client, path: &str, object: &Value) -> Result<(), client::Error> {
    client.request(Method::POST, path, JSON, object.to_string().into()).await?.success().map(drop)
}

async fn observe(world: World, mut subscription: client::Subscription, observer: Arc<Mutex<Observer>>) {
    let lag = observer::lag(&lock(&observer).model);
    loop {
        let changes = subscription.next().await;
        if lock(&observer).apply(&changes) {
            let observer = observer.clone();
            drop(world.spawn("routing-lag", async move {
                sleep(lag).await;
                lock(&observer).propagate();
            }));
        }
    }
}

fn follow(client: &Client) -> Following {
    let mut informers = Informers::new(client.clone());
    informers.follow::<Pod>();
    informers.follow::<Node>();
    informers.follow::<Service>();
    informers.follow::<EndpointSlice>();
    informers.follow::<DaemonSet>();
    informers.follow::<StorageClass>();
    informers.follow::<PersistentVolume>();
    informers.follow::<PersistentVolumeClaim>();
    informers.follow::<VolumeAttachment>();
    informers.start()
}
