//! The server's view of the agent's pods.

use crate::node_usage::NodeUsage;
use crate::probe::Totals;
use crate::runtime::{ContainerState, Listing};
use api::core::v1::{Pod, PodStatus};
use std::sync::Arc;

/// The pods that an agent manages.
pub trait Pods: Send + Sync + 'static {
    /// Returns the pod with this name, if the API has it.
    fn find(&self, namespace: &str, name: &str) -> Option<KnownPod>;

    /// Returns all pods that the API has, in order of UID.
    fn all(&self) -> Vec<KnownPod>;

    /// Returns the usage of the whole machine, if the agent measures it.
    fn node(&self) -> Option<NodeUsage> {
        None
    }
}

/// A pod as its agent knows it.
#[derive(Clone, Debug, Default)]
pub struct KnownPod {
    /// The pod in the API.
    pub pod: Arc<Pod>,
    /// The status that the agent has decided.
    pub status: PodStatus,
    /// The runtime's listing of the pod.
    pub listing: Listing,
    /// Totals of the pod's probe results.
    pub probed: Arc<Totals>,
}

impl KnownPod {
    /// Returns whether a container runs, as far as the agent knows.
    pub(super) fn is_running(&self, id: &str) -> bool {
        self.listing.containers.iter().any(|it| it.id == id && matches!(it.state, ContainerState::Running { .. }))
    }
}
