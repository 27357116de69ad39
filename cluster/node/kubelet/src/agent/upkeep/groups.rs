//! Maintains the cgroups of pods and QoS classes, and reports processes that the kernel killed for lack of memory.

use super::{Memory, UpkeepLoop};
use crate::agent::cgroups::Groups;
use crate::agent::health::UpkeepPod;
use crate::resources::Amounts;
use crate::upkeep::cgroups::{self, CgroupDriver};
use crate::upkeep::measure::Measured;
use api::ObjectExt;
use api::pod::QosClass;
use linux::cgroups::Version;
use std::collections::BTreeSet;

/// The kernel's counters, with one name and number per line.
const COUNTS: &str = "/proc/vmstat";
/// Read limit of that file, which has some 6 KiB.
const COUNTS_BYTES: usize = 64 * 1024;

impl UpkeepLoop {
    /// Sets the limits of the QoS classes' cgroups, and removes the cgroups of terminated or deleted pods.
    pub(super) async fn sync_cgroups(&self) {
        let Some(groups) = &self.groups else { return };
        let driver = groups.driver;
        // Cgroups first: every pod that has one now is among the pods that are read next.
        let found = self.pod_groups(driver).await;
        let pods = self.shared.lock().kept();
        let running = || pods.iter().filter(|kept| !kept.is_over).map(|kept| &*kept.pod);
        let unreserved: Amounts = self
            .config
            .capacity()
            .into_iter()
            .map(|(resource, amount)| {
                let reserved = self.config.upkeep.reserved.get(&resource).copied().unwrap_or(0);
                (resource, amount.saturating_sub(reserved).max(0))
            })
            .collect();
        let all = (cgroups::class(QosClass::Guaranteed), cgroups::node_limits(&unreserved));
        for (names, resources) in [all].into_iter().chain(cgroups::class_limits(running())) {
            if let Err(error) = groups.make(&names, &resources, None).await {
                tracing::warn!(%error, group = names.join("/"), "cannot configure a cgroup");
            }
        }
        let needed: BTreeSet<String> = running().map(|pod| cgroups::cgroup_parent(pod, driver)).collect();
        let mut errors = std::collections::BTreeMap::new();
        for path in found.difference(&needed) {
            if let Err(error) = groups.remove(path).await {
                errors.insert(path.clone(), error.to_string());
            }
        }
        self.removals.record_all(&errors);
    }

    /// Returns the paths of all pods' cgroups.
    async fn pod_groups(&self, driver: CgroupDriver) -> BTreeSet<String> {
        let Ok(layout) = self.linux.cgroups.layout().await else { return BTreeSet::new() };
        let Some(root) = layout.separate.get("memory").or(layout.unified.as_ref()) else { return BTreeSet::new() };
        let mut found = BTreeSet::new();
        for class in QosClass::ALL {
            let class = cgroups::path(&cgroups::class(class), driver);
            let folders = rt::fs::read_dir(&format!("{root}{class}")).await.unwrap_or_default();
            let pods = folders.into_iter().filter(|folder| cgroups::is_of_pod(&folder.name));
            found.extend(pods.map(|folder| format!("{class}/{}", folder.name)));
        }
        found
    }

    /// Adds the numbers of pods' processes and threads to a measurement.
    pub(super) async fn count_processes(&self, pods: &[UpkeepPod], measured: &mut Measured) {
        let Some(Groups { driver, .. }) = self.groups else { return };
        for UpkeepPod { pod, .. } in pods {
            let Some(usage) = measured.pods.get_mut(pod.uid()) else { continue };
            let group = self.linux.cgroups.usage(&cgroups::cgroup_parent(pod, driver)).await;
            usage.processes = group.map_or(0, |group| group.pids);
        }
    }

    /// Records an event when the kernel killed processes outside of pods. Cgroups v1 cannot tell these apart.
    pub(super) async fn note_kills(&self, memory: &mut Memory) {
        let Some(Groups { driver, .. }) = self.groups else { return };
        if !self.linux.cgroups.layout().await.is_ok_and(|layout| layout.version() == Version::V2) {
            return;
        }
        let pods = cgroups::path(&cgroups::class(QosClass::Guaranteed), driver);
        let Ok(pods) = self.linux.cgroups.usage(&pods).await else { return };
        let Ok(counts) = rt::fs::read_at(COUNTS, 0, COUNTS_BYTES).await else { return };
        let counts = String::from_utf8_lossy(&counts);
        let all = counts.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok()).unwrap_or(0);
        let now = (all, pods.oom_kills);
        if let Some(before) = memory.oom_kills.replace(now)
            && cgroups::kills_beside_pods(before, now) > 0
        {
            self.note(true, "SystemOOM", "System OOM encountered".to_owned());
        }
    }
}
