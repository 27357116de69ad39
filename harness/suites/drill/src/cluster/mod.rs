//! The simulated cluster of one run: an API server on a store in memory, the controllers, the scheduler, and an agent
//! with hollow containers on each node. Nodes, evictions and volumes have Kubernetes' default timeouts.

pub(crate) mod containers;
mod processes;
mod volumes;

use crate::RunError;
use crate::application::Placed;
use crate::causes::{Cause, Evidence};
use crate::observer::Observer;
use crate::workload::{Kind, Model, subject_of};
use api::apps::v1::DaemonSet;
use api::core::v1::{Event, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use api::storage::v1::{StorageClass, VolumeAttachment};
use api::{ObjectExt, volume};
use apiserver::MemoryStore;
use client::{Client, Following, Informers, JSON, ListOptions, MERGE_PATCH, Method};
use containers::{Version, hollow_object};
use rt::lock;
use rt::time::sleep;
use serde_json::{Value, json};
use simulator::{HostId, World};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Interval at which a drill checks what it waits for. Measurements do not depend on it.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// Time for nodes to register and become ready, which takes two reports of their status.
const BOOT: Duration = Duration::from_secs(25);
const SCHEDULER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
const FIRST_NODE: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 1);

pub(crate) struct Cluster {
    pub model: Arc<Model>,
    pub world: World,
    pub server: HostId,
    pub nodes: BTreeMap<String, HostId>,
    /// The scheduler has its own host, so that it can start after a snapshot's pods are placed.
    scheduler: HostId,
    client: Client,
    following: Following,
    observer: Arc<Mutex<Observer>>,
}

impl Cluster {
    /// Starts an empty cluster without its scheduler.
    pub(crate) async fn start(world: World, model: Arc<Model>) -> Result<Self, RunError> {
        let observer = Arc::new(Mutex::new(Observer::new(model.clone(), world.clone())));
        let server = world.add_host("server", processes::API_SERVER.ip());
        let scheduler = world.add_host("scheduler", SCHEDULER.into());
        let (store, served) = (Arc::new(MemoryStore::without_managed_fields()), model.clone());
        world.start(server, move || Box::pin(processes::control_plane(store.clone(), served.clone())));
        sleep(TICK).await;
        let client = processes::client("drill");
        for (path, object) in processes::built_in_objects() {
            post(&client, &path, &object).await?;
        }
        let mut nodes = BTreeMap::new();
        for (address, node) in (u32::from(FIRST_NODE)..).zip(model.application.nodes.clone()) {
            let (ip, observer) = (IpAddr::V4(address.into()), observer.clone());
            let host = world.add_host(&format!("n{}", nodes.len()), ip);
            nodes.insert(node.name.clone(), host);
            world.start(host, move || Box::pin(processes::agent(node.clone(), ip, observer.clone())));
        }
        sleep(BOOT).await;
        let following = follow(&client);
        following.synced().await;
        drop(world.spawn("volumes", volumes::serve(model.clone(), client.clone(), following.clone())));
        let (mut changes, watching) = (following.subscribe(), observer.clone());
        drop(world.spawn("observer", async move {
            loop {
                let changes = changes.next().await;
                lock(&watching).apply(&changes);
            }
        }));
        let cluster = Self { model, world, server, nodes, scheduler, client, following, observer };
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

    /// Creates the application's objects, places a snapshot's pods, and starts the scheduler.
    pub(crate) async fn install(&self) -> Result<(), RunError> {
        let is_placed = !self.model.application.placement.is_empty();
        if !is_placed {
            self.start_scheduler().await;
        }
        let mut previous = "";
        for manifest in &self.model.application.objects {
            // Controllers get time to create service accounts and to count quotas.
            if std::mem::replace(&mut previous, manifest.kind()) != manifest.kind() {
                sleep(TICK).await;
            }
            let subject = subject_of(manifest);
            let workload = self.model.workloads.iter().enumerate().find(|(_, it)| it.subject == subject);
            let hollow = workload.map(|(index, it)| hollow_object(it, index, Version::First));
            let path = manifest.resource().path(manifest.namespace(), "");
            match post(&self.client, &path, hollow.as_ref().unwrap_or(&manifest.object)).await {
                Err(error) if error.is_already_exists() => {}
                Err(error) => return Err(RunError::Refused { subject, message: error.to_string() }),
                Ok(()) => {}
            }
        }
        if is_placed {
            self.place().await?;
            self.start_scheduler().await;
        }
        Ok(())
    }

    async fn start_scheduler(&self) {
        self.world.start(self.scheduler, || Box::pin(processes::scheduler()));
        sleep(TICK).await;
    }

    /// Binds pods, as they appear, to the nodes that they have in the snapshot.
    async fn place(&self) -> Result<(), RunError> {
        // The pods of a DaemonSet name their nodes themselves.
        let mut open: Vec<_> = self.model.application.placement.iter().filter(|it| it.kind != "DaemonSet").collect();
        self.observer().note_progress();
        while !open.is_empty() && !self.observer().is_stalled() {
            sleep(TICK).await;
            let unbound = self.observer().pods_on("");
            for (index, pod) in unbound {
                let workload = &self.model.workloads[index];
                let subject = &workload.subject;
                let fits = |it: &&Placed| {
                    (&it.kind, &it.namespace, &it.workload) == (&subject.kind, &subject.namespace, &subject.name)
                        && (workload.kind != Kind::StatefulSet || it.pod == pod.name())
                };
                if let Some(found) = open.iter().position(fits) {
                    self.bind(&pod, &open.remove(found).node).await?;
                }
            }
        }
        Ok(())
    }

    async fn bind(&self, pod: &Pod, node: &str) -> Result<(), client::Error> {
        for (_, claim) in volume::claims_of(pod) {
            let selected = json!({"metadata": {"annotations": {volume::SELECTED_NODE: node}}});
            match self.patch(&PersistentVolumeClaim::resource().path(pod.namespace(), &claim), &selected).await {
                // A pod without its claim does not come up, which is reported with the reason.
                Err(error) if error.is_not_found() => {}
                result => result?,
            }
        }
        let binding = json!({
            "apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod.name()}, "target": {"name": node},
        });
        post(&self.client, &(Pod::resource().path(pod.namespace(), pod.name()) + "/binding"), &binding).await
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
            if observer.incomplete().is_empty() || observer.is_stalled() {
                return;
            }
        }
    }

    /// Returns the cause for each workload that is not complete.
    pub(crate) async fn obstacles(&self) -> Result<Vec<Cause>, RunError> {
        if self.observer().incomplete().is_empty() {
            return Ok(Vec::new());
        }
        let options = ListOptions { field_selector: "type=Warning".to_owned(), ..ListOptions::default() };
        let warnings = self.client.list::<Event>("", &options).await?.items;
        let (observer, caches) = (self.observer(), self.following.caches());
        let evidence = Evidence { observer: &observer, caches: &caches, warnings: &warnings };
        Ok(observer.incomplete().into_iter().map(|workload| evidence.obstacle(workload)).collect())
    }

    pub(crate) fn stop_control_plane(&self) {
        self.world.kill(self.scheduler);
        self.world.kill(self.server);
    }

    pub(crate) async fn restart_control_plane(&self) {
        self.world.restart(self.server);
        sleep(TICK).await;
        self.world.restart(self.scheduler);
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

    pub(crate) async fn delete(&self, pod: &Pod) -> Result<(), client::Error> {
        self.client.delete::<Pod>(pod.namespace(), pod.name(), &client::DeleteOptions::default()).await
    }

    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<(), client::Error> {
        self.client.request(Method::PATCH, path, MERGE_PATCH, patch.to_string().into()).await?.success().map(drop)
    }
}

async fn post(client: &Client, path: &str, object: &Value) -> Result<(), client::Error> {
    client.request(Method::POST, path, JSON, object.to_string().into()).await?.success().map(drop)
}

fn follow(client: &Client) -> Following {
    let mut informers = Informers::new(client.clone());
    informers.follow::<Pod>();
    informers.follow::<Node>();
    informers.follow::<DaemonSet>();
    informers.follow::<StorageClass>();
    informers.follow::<PersistentVolume>();
    informers.follow::<PersistentVolumeClaim>();
    informers.follow::<VolumeAttachment>();
    informers.start()
}
