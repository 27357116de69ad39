//! Gives containers the devices that device plug-ins offer as extended resources.
//!
//! ```text
//! plug-in ─offer─▶ DevicePlugins ─▶ Node's capacity and allocatable
//! container starts ─▶ choose ids ─▶ Allocate ─▶ on disk ─▶ variables, mounts, device files
//! pod terminates ─▶ its devices are free
//! ```
//!
//! Kubernetes allocates when it admits a pod, and fails the pod if it cannot. Here the container waits instead, so that
//! pods survive a reboot after which they start before their plug-in.
//!
//! **Invariant:** an assignment is on disk before its container is created, so no later agent assigns a device twice.

mod assignments;

use crate::pod::{Kind, find};
use crate::resources::amount;
use crate::runtime::{BoxFuture, ContainerConfig, Device, Mount};
use crate::state_file::Persisted;
use api::ObjectExt;
use api::core::v1::{Container, Pod};
use assignments::{Assignment, Assignments};
use rt::watch;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::{fmt, io};
use tokio::sync::{Mutex, Notify};

/// Name of the file with the assignments in the data directory.
const FILE: &str = "devices.json";

/// A device plug-in. Each call returns within a bounded time.
pub trait DevicePlugin: Send + Sync + 'static {
    /// Returns the devices that the plug-in would choose for a container; none if it has no preference.
    fn prefer<'a>(&'a self, choice: &'a Choice) -> BoxFuture<'a, Result<Vec<String>, String>>;

    /// Returns what a container needs to use these devices.
    fn allocate<'a>(&'a self, ids: &'a [String]) -> BoxFuture<'a, Result<Allocation, String>>;

    /// Prepares devices for a start of their container.
    fn pre_start<'a>(&'a self, ids: &'a [String]) -> BoxFuture<'a, Result<(), String>>;
}

/// The devices from which a container gets `count`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub count: usize,
    /// Those that the pod already has and must use again.
    pub required: Vec<String>,
    pub free: Vec<String>,
}

/// The additions to a container's configuration that give it devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allocation {
    pub env: BTreeMap<String, String>,
    /// Path in the container, path on the node, and whether it is read-only.
    pub mounts: Vec<(String, String, bool)>,
    pub devices: Vec<Device>,
    pub annotations: BTreeMap<String, String>,
    /// Names in the Container Device Interface.
    pub cdi_devices: Vec<String>,
    /// True if the plug-in has to be called before each start.
    pub needs_pre_start: bool,
}

/// The devices of one resource.
#[derive(Clone, Default)]
pub struct Offer {
    /// `None` while the plug-in is disconnected.
    pub plugin: Option<Arc<dyn DevicePlugin>>,
    /// Health by id.
    pub devices: BTreeMap<String, bool>,
}

impl Offer {
    fn healthy(&self) -> impl Iterator<Item = &String> {
        self.devices.iter().filter(|(_, is_healthy)| **is_healthy && self.plugin.is_some()).map(|(id, _)| id)
    }
}

/// The offers of a node by resource. Clones share the list.
#[derive(Clone, Default)]
pub struct DevicePlugins(Arc<watch::Sender<BTreeMap<String, Offer>>>);

impl DevicePlugins {
    /// Replaces the offer of a resource.
    pub fn offer(&self, resource: &str, offer: Offer) {
        self.0.send_modify(|all| drop(all.insert(resource.to_owned(), offer)));
    }

    /// Records that the plug-in of a resource is disconnected. Its devices count as unhealthy.
    pub fn withdraw(&self, resource: &str) {
        self.0.send_modify(|all| all.get_mut(resource).into_iter().for_each(|offer| offer.plugin = None));
    }
}

impl fmt::Debug for DevicePlugins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.borrow().keys()).finish()
    }
}

/// The devices of this node.
pub(crate) struct Devices {
    plugins: DevicePlugins,
    assignments: Persisted<Assignments>,
    /// Lock that is held from choosing devices until they are assigned.
    turn: Mutex<()>,
}

impl Devices {
    /// Reads the assignments. Returns `None` for a node without plug-ins.
    ///
    /// # Errors
    /// Any error of the disk.
    pub(crate) async fn open(plugins: Option<DevicePlugins>, data_dir: &str) -> io::Result<Option<Arc<Self>>> {
        let Some(plugins) = plugins else { return Ok(None) };
        let assignments = Persisted::open(data_dir, FILE).await?;
        Ok(Some(Arc::new(Self { plugins, assignments, turn: Mutex::default() })))
    }

    /// Records each offered resource and triggers a Node status update. Runs forever.
    pub(crate) async fn follow(self: Arc<Self>, node_changed: Arc<Notify>) {
        let mut offers = self.plugins.0.subscribe();
        loop {
            let offered: BTreeSet<String> = offers.borrow_and_update().keys().cloned().collect();
            if !self.assignments.read(|all| all.resources.is_superset(&offered)) {
                self.assignments.change(|all| all.resources.extend(offered));
                // The next assignment writes them again.
                drop(self.assignments.save().await);
            }
            node_changed.notify_one();
            if offers.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the numbers of all devices and of healthy ones, for each resource that a plug-in has ever offered.
    pub(crate) fn counts(&self) -> Vec<(String, usize, usize)> {
        let resources = self.assignments.read(|all| all.resources.clone());
        let counts = resources.into_iter().map(|resource| {
            let offer = self.offer(&resource);
            (resource, offer.devices.len(), offer.healthy().count())
        });
        counts.collect()
    }

    fn offer(&self, resource: &str) -> Offer {
        self.plugins.0.borrow().get(resource).cloned().unwrap_or_default()
    }

    /// Adds the devices that a container asks for to its configuration.
    ///
    /// # Errors
    /// There are too few healthy devices, or their plug-in is disconnected or fails.
    pub(crate) async fn add_to_container(
        &self,
        pod: &Pod,
        container: &Container,
        config: &mut ContainerConfig,
    ) -> Result<(), String> {
        for (resource, text) in container.resources.iter().flat_map(|it| it.limits.iter().flatten()) {
            let count = usize::try_from(amount(resource, &text.0)).unwrap_or_default();
            if count == 0 || !self.assignments.read(|all| all.resources.contains(resource)) {
                continue;
            }
            let assigned = self.assign(pod, &container.name, resource, count).await;
            apply(assigned.map_err(|why| format!("cannot allocate {resource}: {why}"))?, config);
        }
        Ok(())
    }

    async fn assign(&self, pod: &Pod, container: &str, resource: &str, count: usize) -> Result<Allocation, String> {
        let _turn = self.turn.lock().await;
        let offer = self.offer(resource);
        let plugin = || offer.plugin.as_ref().ok_or("its device plug-in is not registered");
        let before = self.assignments.read(|all| all.get(pod.uid(), container, resource).cloned());
        let assignment = match before {
            Some(before) if before.boot_id == rt::boot_id() => before,
            // Device files may have other names after a reboot.
            before => {
                let ids = match before {
                    Some(before) => before.ids,
                    None => {
                        let choice =
                            self.assignments.read(|all| all.choice(pod.uid(), resource, count, offer.healthy()))?;
                        assignments::choose(&choice, &plugin()?.prefer(&choice).await?)
                    }
                };
                let assignment = Assignment {
                    pod_uid: pod.uid().to_owned(),
                    container: container.to_owned(),
                    resource: resource.to_owned(),
                    is_reusable: find(pod, container).is_some_and(|(_, kind)| kind == Kind::Init),
                    allocation: plugin()?.allocate(&ids).await?,
                    boot_id: rt::boot_id(),
                    ids,
                };
                self.assignments.change(|all| all.put(assignment.clone()));
                assignment
            }
        };
        self.assignments.save().await.map_err(|error| error.to_string())?;
        if assignment.allocation.needs_pre_start {
            plugin()?.pre_start(&assignment.ids).await?;
        }
        Ok(assignment.allocation)
    }

    /// Frees the devices of the pods for which `has_ended` returns true. The next assignment saves that; an agent that
    /// starts before then also sees that these pods have terminated.
    pub(crate) fn release(&self, has_ended: impl Fn(&str) -> bool) {
        self.assignments.change(|all| all.release(has_ended));
    }
}

fn apply(allocation: Allocation, config: &mut ContainerConfig) {
    // The pod's own variables have priority.
    let env: Vec<_> =
        allocation.env.into_iter().filter(|(name, _)| config.env.iter().all(|(own, _)| own != name)).collect();
    config.env.extend(env);
    let mount =
        |(container_path, host_path, read_only)| Mount { container_path, host_path, read_only, ..Mount::default() };
    config.mounts.extend(allocation.mounts.into_iter().map(mount));
    config.devices.extend(allocation.devices);
    config.annotations.extend(allocation.annotations);
    config.cdi_devices.extend(allocation.cdi_devices);
}
