//! Measures the resource usage of the node and its pods.

use super::super::health::UpkeepPod;
use super::files::Scope;
use super::{Memory, UpkeepLoop};
use crate::node_usage::{self, NodeUsage};
use crate::upkeep::measure::{ContainerUsage, Measured, PodUsage, to_signed};
use crate::upkeep::threshold::Observed;
use rt::fs::Usage;
use std::collections::BTreeMap;

impl UpkeepLoop {
    /// Measures everything but the processes of pods. Returns `None` if the runtime does not respond, because nothing
    /// is known about pods then.
    pub(super) async fn measure(&self, memory: &mut Memory, pods: &[UpkeepPod], scope: Scope) -> Option<Measured> {
        let stats = match self.runtime.stats().await {
            Ok(stats) => stats,
            Err(error) => {
                tracing::warn!(%error, "cannot read container statistics from the runtime");
                return None;
            }
        };
        let mut usages: BTreeMap<String, PodUsage> = BTreeMap::new();
        let (stopped, running): (Vec<_>, Vec<_>) = stats.into_iter().partition(|it| it.is_stopped);
        for stats in running {
            let pod = usages.entry(stats.pod.uid.clone()).or_default();
            pod.containers.insert(stats.name.clone(), ContainerUsage { stats, logs: Usage::default() });
        }
        self.measure_files(&mut memory.files, pods, &mut usages, scope).await;
        for stats in stopped {
            if let Some(pod) = usages.get_mut(&stats.pod.uid) {
                pod.stopped_layer_bytes = pod.stopped_layer_bytes.saturating_add(stats.layer_bytes);
            }
        }
        let load = self.linux.machine.load().await.ok();
        let facts = self.config.machine.as_ref().map(|machine| &machine.facts);
        let (memory_bytes, pids) = facts.map_or((0, 0), |facts| (facts.memory_bytes, facts.pids_max));
        let memory =
            load.map(|load| Observed { available: to_signed(load.available_bytes), capacity: to_signed(memory_bytes) });
        let pids = load
            .map(|load| Observed { available: to_signed(pids.saturating_sub(load.pids)), capacity: to_signed(pids) });
        let root = self.config.folders.root.as_str();
        let images = self.runtime.filesystem().await.map(|images| images.mountpoint).unwrap_or_default();
        let images = if images.is_empty() { root } else { images.as_str() };
        let reserved = self.config.upkeep.reserved.get("memory").copied().unwrap_or(0);
        Some(Measured {
            node: self.machine_usage(memory).await,
            memory,
            pod_memory_bytes: to_signed(memory_bytes).saturating_sub(reserved),
            pids,
            node_fs: rt::fs::space(root).await.ok(),
            image_fs: rt::fs::space(images).await.ok(),
            one_disk: device(root).await == device(images).await,
            pods: usages,
        })
    }

    /// Returns the usage of the whole machine. The root cgroup of cgroups v2 does not count memory, so `memory` comes
    /// from the kernel.
    async fn machine_usage(&self, memory: Option<Observed>) -> NodeUsage {
        let all = self.linux.cgroups.usage("/").await.unwrap_or_default();
        let used = memory.map_or(0, |memory| memory.capacity.saturating_sub(memory.available));
        let working_set_bytes = u64::try_from(used).unwrap_or(0);
        let usage = node_usage::Usage {
            at_unix_ns: u64::try_from(rt::time::Timestamp::now().unix_ns).unwrap_or(0),
            cpu_ns: all.cpu_ns,
            working_set_bytes,
            usage_bytes: all.memory_bytes.max(working_set_bytes),
            rss_bytes: all.rss_bytes,
        };
        let available_bytes = memory.and_then(|memory| u64::try_from(memory.available).ok());
        NodeUsage { usage, available_bytes, ..NodeUsage::default() }
    }
}

async fn device(path: &str) -> Option<u64> {
    rt::fs::metadata(path).await.ok().map(|metadata| metadata.device)
}
