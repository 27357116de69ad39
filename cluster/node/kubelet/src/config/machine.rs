//! Facts and resources of the machine, for the Node's status.

use super::AgentConfig;
use crate::folders::Folders;
use crate::resources::{Amounts, Capacity};
use crate::upkeep::measure::to_signed;
use crate::upkeep::threshold::Signal;
use linux::Linux;
use linux::machine::Facts;
use rt::task::BoxFuture;
use std::io;

/// The kernel's directory for huge pages, with a subdirectory for each size.
const HUGE_PAGES: &str = "/sys/kernel/mm/hugepages";
/// Read limit of a file there, which holds one number.
const NUMBER_BYTES: usize = 32;

/// Facts and resources of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachineInfo {
    /// Facts from the kernel.
    pub facts: Facts,
    /// Size of the file system that holds volumes and logs.
    pub storage_bytes: i64,
    /// Bytes by resource, such as `hugepages-2Mi`, for all sizes that the processor supports.
    pub huge_pages: Amounts,
}

impl MachineInfo {
    /// Reads the facts and resources of this machine.
    ///
    /// # Errors
    /// Fails if the kernel's facts or the file system for volumes cannot be read.
    pub fn read<'a>(linux: &'a Linux, folders: &'a Folders) -> BoxFuture<'a, io::Result<MachineInfo>> {
        Box::pin(async move {
            let facts = linux.machine.facts().await?;
            rt::fs::create_dir_all(&folders.root, 0o755).await?;
            let storage_bytes = to_signed(rt::fs::space(&folders.root).await?.bytes.total);
            Ok(MachineInfo { facts, storage_bytes, huge_pages: huge_pages().await })
        })
    }

    /// Returns the machine's capacity, with room for `pods` pods.
    pub(crate) fn capacity(&self, pods: i64) -> Capacity {
        Capacity {
            cpu_milli: i64::from(self.facts.cores) * 1000,
            memory_bytes: to_signed(self.facts.memory_bytes),
            storage_bytes: self.storage_bytes,
            pods,
        }
    }
}

async fn huge_pages() -> Amounts {
    let mut amounts = Amounts::new();
    // Kernels without huge pages have no such directory.
    for folder in rt::fs::read_dir(HUGE_PAGES).await.unwrap_or_default() {
        let Some(kib) = folder.name.strip_prefix("hugepages-").and_then(|size| size.strip_suffix("kB")) else {
            continue;
        };
        let Ok(kib) = kib.parse::<i64>() else { continue };
        let number = rt::fs::read_at(&format!("{HUGE_PAGES}/{}/nr_hugepages", folder.name), 0, NUMBER_BYTES).await;
        let number = number.ok().and_then(|text| String::from_utf8(text).ok()?.trim().parse::<i64>().ok()).unwrap_or(0);
        let size = Signal::Memory.show(kib.saturating_mul(1024));
        amounts.insert(format!("hugepages-{size}"), number.saturating_mul(kib).saturating_mul(1024));
    }
    amounts
}

impl AgentConfig {
    /// Returns the node's capacity as amounts by resource.
    pub(crate) fn capacity(&self) -> Amounts {
        let Capacity { cpu_milli, memory_bytes, storage_bytes, pods } = self.capacity;
        let amounts =
            [("cpu", cpu_milli), ("memory", memory_bytes), ("ephemeral-storage", storage_bytes), ("pods", pods)];
        let huge_pages = self.machine.iter().flat_map(|machine| machine.huge_pages.clone());
        amounts.map(|(resource, amount)| (resource.to_owned(), amount)).into_iter().chain(huge_pages).collect()
    }

    /// Returns the resources that pods can have: the capacity without what is reserved, what hard eviction thresholds
    /// keep free, and the memory that huge pages take up.
    pub(crate) fn allocatable(&self) -> Amounts {
        let mut left = self.capacity();
        if self.machine.is_none() {
            return left;
        }
        let mut take = |resource: &str, taken: i64| {
            if let Some(left) = left.get_mut(resource) {
                *left = left.saturating_sub(taken).max(0);
            }
        };
        for (resource, reserved) in &self.upkeep.reserved {
            take(resource, *reserved);
        }
        let capacity = self.capacity();
        for threshold in self.upkeep.thresholds.iter().filter(|threshold| threshold.is_hard()) {
            let resource = match threshold.signal {
                Signal::Memory => "memory",
                Signal::NodeBytes => "ephemeral-storage",
                Signal::PodMemory | Signal::NodeInodes | Signal::ImageBytes | Signal::ImageInodes | Signal::Pids => {
                    continue;
                }
            };
            take(resource, threshold.below.of(capacity.get(resource).copied().unwrap_or(0)));
        }
        for bytes in self.machine.iter().flat_map(|machine| machine.huge_pages.values()) {
            take("memory", *bytes);
        }
        left
    }

    /// Returns [`allocatable`](Self::allocatable) resources by field: the limits of containers that have none.
    pub(crate) fn limits(&self) -> Capacity {
        let left = self.allocatable();
        let get = |resource: &str| left.get(resource).copied().unwrap_or(0);
        Capacity {
            cpu_milli: get("cpu"),
            memory_bytes: get("memory"),
            storage_bytes: get("ephemeral-storage"),
            pods: get("pods"),
        }
    }
}
