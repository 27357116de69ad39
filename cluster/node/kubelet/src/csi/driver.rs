//! The interface between the node agent and the node service of a CSI driver, and the list of registered drivers.

use crate::runtime::BoxFuture;
use rt::watch;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

/// The node service of a driver. The agent makes one call at a time for each volume, and may repeat any call.
pub trait Driver: Send + Sync + 'static {
    /// Performs a call within a limited time.
    fn call<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<(), DriverError>>;

    /// Returns the current limit of volumes on the node, or `None` if it never changes.
    fn max_volumes(&self) -> BoxFuture<'_, Result<Option<i64>, DriverError>> {
        Box::pin(async { Ok(None) })
    }
}

/// A call of the node service. `staging` is empty for a driver that does not stage.
#[derive(Clone, PartialEq, Eq)]
pub enum Call {
    /// Mounts a volume once for the whole node.
    Stage { volume: Access, staging: String },
    /// Undoes `Stage`.
    Unstage { handle: String, staging: String },
    /// Makes a volume appear in the directory of a pod.
    Publish { volume: Access, staging: String, target: String, read_only: bool },
    /// Undoes `Publish`.
    Unpublish { handle: String, target: String },
    /// Grows the file system of a published volume.
    Expand { volume: Access, staging: String, target: String, bytes: i64 },
}

/// A volume, and how it is to be mounted. It has secrets, and therefore no `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Access {
    pub handle: String,
    pub mode: AccessMode,
    /// True if pods get the device itself, as a file at the target.
    pub is_block: bool,
    pub fs_type: String,
    pub mount_options: Vec<String>,
    /// The group that the driver must set as the owner of the files.
    pub group: Option<u32>,
    /// The volume's attributes, and details of the pod if the driver asks for them.
    pub context: BTreeMap<String, String>,
    /// The attacher's result.
    pub publish_context: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, String>,
}

/// An access mode, with its number in the CSI specification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessMode {
    #[default]
    SingleNodeWriter = 1,
    MultiNodeReaderOnly = 3,
    MultiNodeMultiWriter = 5,
    SingleNodeSingleWriter = 6,
    SingleNodeMultiWriter = 7,
}

/// The failure of a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
    /// The call may have had its effect, or may still have it.
    #[error("{0}")]
    Unanswered(String),
    /// The call had no effect.
    #[error("{0}")]
    Refused(String),
    /// The call had no effect, and will be refused again.
    #[error("{0}")]
    Infeasible(String),
}

/// A driver's description of itself and of the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DriverInfo {
    /// The name by which the storage system knows the node.
    pub node_id: String,
    /// Labels that say which volumes the node can reach.
    pub topology: BTreeMap<String, String>,
    /// Maximum number of volumes on the node; 0 for no limit.
    pub max_volumes: i64,
    pub capabilities: Capabilities,
}

/// The optional parts of the node service that a driver has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    pub stages: bool,
    pub expands: bool,
    /// True if it distinguishes a single writer on a node from several.
    pub counts_writers: bool,
    /// True if it applies a pod's fsGroup by itself.
    pub sets_group: bool,
}

/// A registered driver.
#[derive(Clone)]
pub(super) struct Registered {
    pub(super) info: DriverInfo,
    pub(super) service: Arc<dyn Driver>,
}

/// The drivers of a node by name, with `None` for deregistered ones. Clones share the list.
#[derive(Clone, Default)]
pub struct Drivers {
    pub(super) all: Arc<watch::Sender<BTreeMap<String, Option<Registered>>>>,
    /// The labels of the Node, once it is known.
    pub(super) node_labels: Arc<Mutex<BTreeMap<String, String>>>,
    /// True once the CSINode has been written.
    pub(super) announced: Arc<watch::Sender<bool>>,
}

impl Drivers {
    /// Adds a driver, or replaces the one of this name.
    pub fn register(&self, name: &str, info: DriverInfo, service: Arc<dyn Driver>) {
        self.all.send_modify(|all| drop(all.insert(name.to_owned(), Some(Registered { info, service }))));
    }

    /// Checks a driver's topology against the labels of the Node.
    ///
    /// # Errors
    /// Names a label that differs. The driver is left out of the CSINode until that is corrected.
    pub fn check_topology(&self, info: &DriverInfo) -> Result<(), String> {
        super::announce::collision(&rt::lock(&self.node_labels), info).map_or(Ok(()), Err)
    }

    /// Removes a driver. Its volumes stay mounted until it is back.
    pub fn deregister(&self, name: &str) {
        self.all.send_modify(|all| drop(all.insert(name.to_owned(), None)));
    }

    /// Returns true if a driver limits the node's volumes, and the scheduler cannot know that yet.
    pub(crate) fn has_unannounced_limit(&self) -> bool {
        !*self.announced.borrow() && self.all.borrow().values().flatten().any(|driver| driver.info.max_volumes > 0)
    }

    /// Waits until the CSINode has been written.
    pub(crate) async fn wait_until_announced(&self) {
        drop(self.announced.subscribe().wait_for(|announced| *announced).await);
    }

    pub(super) fn get(&self, name: &str) -> Result<Registered, String> {
        let found = self.all.borrow().get(name).cloned().flatten();
        found.ok_or_else(|| format!("driver name {name} not found in the list of registered CSI drivers"))
    }
}

impl fmt::Debug for Drivers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all.borrow().keys()).finish()
    }
}
