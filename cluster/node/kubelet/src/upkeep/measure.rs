//! The measured resource usage of a node and its pods, for evictions and for the agent's server.

use super::threshold::{Observations, Observed, Signal};
use crate::node_usage::NodeUsage;
use crate::runtime::ContainerStats;
use api::core::v1::{Pod, Volume};
use rt::fs::{Space, Usage};
use std::collections::BTreeMap;

/// The usage of a node and its pods.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measured {
    /// Usage of the whole machine, without its images.
    pub node: NodeUsage,
    /// Memory of the machine.
    pub memory: Option<Observed>,
    /// Memory that is not reserved for anything but pods.
    pub pod_memory_bytes: i64,
    /// Process ids of the machine.
    pub pids: Option<Observed>,
    /// The file system with volumes and logs.
    pub node_fs: Option<Space>,
    /// The file system with images and writable layers.
    pub image_fs: Option<Space>,
    /// True if both are the same file system.
    pub one_disk: bool,
    /// Pods by UID.
    pub pods: BTreeMap<String, PodUsage>,
}

/// The usage of a pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodUsage {
    /// Running containers by name.
    pub containers: BTreeMap<String, ContainerUsage>,
    /// `emptyDir` volumes by name.
    pub volumes: BTreeMap<String, Usage>,
    /// Its other files on the node's disk: `/etc/hosts`, termination messages, and logs of containers that do not run.
    pub node_files: Usage,
    /// Its files that the runtime keeps beside the writable layers, such as `/etc/resolv.conf`.
    pub runtime_files: Usage,
    /// Size of the writable layers of its containers that do not run.
    pub stopped_layer_bytes: u64,
    /// Number of processes and threads. They are counted only while the node is short of process ids.
    pub processes: u64,
}

/// The usage of a container.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ContainerUsage {
    /// The runtime's measurement.
    pub stats: ContainerStats,
    /// Disk usage of its logs.
    pub logs: Usage,
}

impl PodUsage {
    /// Returns the total working set of all containers.
    pub fn memory_bytes(&self) -> i64 {
        let sum = self.containers.values().map(|it| it.stats.working_set_bytes).fold(0_u64, u64::saturating_add);
        to_signed(sum)
    }

    /// Returns the disk usage of writable layers and the runtime's other files.
    pub fn layers(&self) -> Usage {
        let layer = |it: &ContainerUsage| Usage { bytes: it.stats.layer_bytes, inodes: it.stats.layer_inodes };
        self.containers.values().map(layer).fold(self.runtime_files, sum)
    }

    /// Returns the disk usage of logs, of volumes that are on disk, and of the agent's other files.
    pub fn files(&self, pod: &Pod) -> Usage {
        let logs = self.containers.values().map(|it| it.logs);
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let volumes = volumes.filter(|volume| is_on_disk(volume)).filter_map(|it| self.volumes.get(&it.name).copied());
        logs.chain(volumes).fold(self.node_files, sum)
    }
}

impl Measured {
    /// Returns the available amount of each resource that a node may run out of.
    pub fn observations(&self) -> Observations {
        let used = self.pods.values().map(PodUsage::memory_bytes).fold(0_i64, i64::saturating_add);
        let capacity = self.pod_memory_bytes;
        let pods = (capacity > 0).then(|| Observed { available: capacity.saturating_sub(used), capacity });
        let bytes = |space: Space| room(space.bytes.available, space.bytes.total);
        let inodes = |space: Space| room(space.inodes.free, space.inodes.total);
        let observed = [
            (Signal::Memory, self.memory),
            (Signal::PodMemory, pods),
            (Signal::NodeBytes, self.node_fs.and_then(bytes)),
            (Signal::NodeInodes, self.node_fs.and_then(inodes)),
            (Signal::ImageBytes, self.image_fs.and_then(bytes)),
            (Signal::ImageInodes, self.image_fs.and_then(inodes)),
            (Signal::Pids, self.pids),
        ];
        observed.into_iter().filter_map(|(signal, observed)| Some((signal, observed?))).collect()
    }
}

/// Returns what is available; `None` if the total is 0. Some file systems, such as btrfs, do not count files, so the
/// node cannot run out of them.
fn room(available: u64, total: u64) -> Option<Observed> {
    (total > 0).then(|| Observed { available: to_signed(available), capacity: to_signed(total) })
}

/// Returns whether a volume is an `emptyDir` on disk, not in memory.
pub(super) fn is_on_disk(volume: &Volume) -> bool {
    let medium = volume.empty_dir.as_ref().map(|source| source.medium.as_deref().unwrap_or_default());
    medium.is_some_and(str::is_empty)
}

pub(crate) fn sum(one: Usage, other: Usage) -> Usage {
    Usage { bytes: one.bytes.saturating_add(other.bytes), inodes: one.inodes.saturating_add(other.inodes) }
}

pub(crate) fn to_signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
