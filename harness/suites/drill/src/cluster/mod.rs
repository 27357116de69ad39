//! The simulated cluster of one run, with a kubelet and hollow containers on each node. Nodes, evictions and volumes
//! have Kubernetes' default timeouts.

mod admin;
pub(crate) mod components;
mod hooks;
mod install;
pub(crate) mod release;
pub(crate) mod volumes;
pub(crate) mod webhooks;

pub(crate) use admin::{Admin, post};

use crate::causes::Evidence;
use crate::course::Cause;
use crate::observer::{self, Observer};
use crate::trials::RunError;
use crate::workload::containers::Version;
use api::apps::v1::DaemonSet;
use api::coordination::v1::Lease;
use api::core::v1::{Event, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use api::discovery::v1::EndpointSlice;
use api::storage::v1::{StorageClass, VolumeAttachment};
use client::{Client, Following, Informers, ListOptions};
use components::Images;
use hollow::StandardPrograms;
use rt::lock;
use rt::time::sleep;
use simcluster::{Builder, Component};
use simulator::{HostId, World};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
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
    admin: Admin,
    pub world: World,
    /// The host of the API server.
    pub server: HostId,
    pub nodes: BTreeMap<String, HostId>,
    processes: Arc<simcluster::Cluster>,
    following: Following,
}

impl Deref for Cluster {
    type Target = Admin;

    fn deref(&self) -> &Admin {
        &self.admin
    }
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
        let images =
            Arc::new(Images { model: model.clone(), observer: observer.clone(), others: Arc::new(StandardPrograms) });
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
        let cluster = Self { admin: Admin { model, client, observer }, world, server, nodes, processes, following };
        cluster.advertise_extended_resources().await?;
        Ok(cluster)
    }

    async fn advertise_extended_resources(&self) -> Result<(), RunError> {
        for node in &self.model.application.nodes {
            if self.following.caches().get::<Node>("", &node.name).is_none() {
                return Err(RunError::Input(format!(
                    "node {} cannot register; check its labels and taints",
                    node.name
                )));
            }
            self.advertise(node).await?;
        }
        Ok(())
    }

    /// Creates the objects of a rendering, places a snapshot's pods, and waits until nothing changes any more.
    pub(crate) async fn install(&self, version: Version) -> Result<(), RunError> {
        let placing = (!self.model.application.placement.is_empty()).then_some(&*self.processes);
        self.admin.install(version, placing).await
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
        Ok(Evidence { state: &observer, caches: &caches, warnings: &warnings }.obstacles(observer.incomplete()))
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
}

async fn observe(world: World, mut subscription: client::Subscription, observer: Arc<Mutex<Observer>>) {
    loop {
        show(&world, &observer, &subscription.next().await);
    }
}

/// Shows changes to the observer, and lets requests follow them after the routing lag.
pub(crate) fn show(world: &World, observer: &Arc<Mutex<Observer>>, changes: &[client::Change]) {
    if lock(observer).apply(changes) {
        let observer = observer.clone();
        let lag = observer::lag(&lock(&observer).model);
        drop(world.spawn("routing-lag", async move {
            sleep(lag).await;
            lock(&observer).propagate();
        }));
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
