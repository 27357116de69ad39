//! Measures the files that pods can grow, other than their writable layers.
//!
//! Logs and `/etc/hosts` are measured in every round, as in Kubernetes. Everything else may be a tree of any size, so
//! each pod has a task for it, and a round waits only briefly for these tasks.

use super::super::files::{POD_HOSTS, TERMINATION_MESSAGES};
use super::super::health::UpkeepPod;
use super::{UpkeepLoop, is_due};
use crate::upkeep::logs;
use crate::upkeep::measure::{PodUsage, sum};
use api::ObjectExt;
use rt::folder::Folder;
use rt::fs::{self, Usage};
use rt::task::AbortOnDrop;
use rt::time::{Instant, timeout};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

/// Interval between measurements of a pod's trees, as in Kubernetes for volumes.
const TREES_PERIOD: Duration = Duration::from_secs(60);
/// Time for which a round waits for the trees of all pods. Later results are picked up by a later round.
const TREES_WAIT: Duration = Duration::from_secs(2);

/// The measurements of one pod's trees.
#[derive(Default)]
pub(super) struct Measuring {
    /// The last result, without containers.
    last: PodUsage,
    began: Option<Duration>,
    task: Option<AbortOnDrop<PodUsage>>,
}

/// The pods whose files a round measures.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those that have containers. Their trees may have been measured earlier.
    Usual,
    /// All, afresh: a pod may have filled the disk a moment ago, or before a reboot.
    BeforeEviction,
}

impl UpkeepLoop {
    /// Adds the usage of files to `usages`, which has the running containers. Also adds pods in which none runs now.
    pub(super) async fn measure_files(
        &self,
        known: &mut BTreeMap<String, Measuring>,
        pods: &[UpkeepPod],
        usages: &mut BTreeMap<String, PodUsage>,
        scope: Scope,
    ) {
        let is_urgent = scope == Scope::BeforeEviction;
        let has_run = |kept: &&UpkeepPod| !kept.is_over && (is_urgent || !kept.containers.is_empty());
        let pods: Vec<_> = pods.iter().filter(|kept| has_run(kept) || usages.contains_key(kept.pod.uid())).collect();
        known.retain(|uid, _| pods.iter().any(|kept| kept.pod.uid() == uid));
        let now = self.clock.now().monotonic;
        for kept in &pods {
            let measuring = known.entry(kept.pod.uid().to_owned()).or_default();
            if measuring.task.is_none() && (is_due(&mut measuring.began, TREES_PERIOD, now) || is_urgent) {
                let task = rt::task::spawn("kubelet-measure", self.clone().measure_trees((*kept).clone()));
                measuring.task = Some(task.abort_on_drop());
            }
        }
        let (began, folders) = (Instant::now(), &self.config.folders);
        let (all_pods, all_logs) =
            (MeasuredDir::open(&folders.pod("")).await, MeasuredDir::open(&folders.pod_logs).await);
        for kept in pods {
            let (uid, logs) = (kept.pod.uid(), logs::folder(&kept.pod));
            let measuring = known.entry(uid.to_owned()).or_default();
            if let Some(task) = &mut measuring.task
                && let Ok(ended) = timeout(TREES_WAIT.saturating_sub(began.elapsed()), task).await
            {
                (measuring.last, measuring.task) = (ended.unwrap_or_default(), None);
            }
            let usage = usages.entry(uid.to_owned()).or_default();
            *usage = PodUsage { containers: std::mem::take(&mut usage.containers), ..measuring.last.clone() };
            usage.node_files = sum(usage.node_files, all_pods.used(&format!("{uid}/{POD_HOSTS}")).await);
            let mut names: BTreeSet<String> = usage.containers.keys().cloned().collect();
            names.extend(kept.containers.iter().map(|(name, ..)| name.clone()));
            for name in names {
                let used = all_logs.used(&format!("{logs}/{name}")).await;
                match usage.containers.get_mut(&name) {
                    Some(running) => running.logs = used,
                    None => usage.node_files = sum(usage.node_files, used),
                }
            }
        }
    }

    async fn measure_trees(self, kept: UpkeepPod) -> PodUsage {
        let (pod, mut usage) = (&kept.pod, PodUsage::default());
        let own = MeasuredDir::open(&self.config.folders.pod(pod.uid())).await;
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let volumes: Vec<_> = volumes.filter(|it| it.empty_dir.is_some()).collect();
        for volume in volumes {
            let used = own.used(&format!("volumes/kubernetes.io~empty-dir/{}", volume.name)).await;
            usage.volumes.insert(volume.name.clone(), used);
        }
        usage.node_files = own.used(TERMINATION_MESSAGES).await;
        if let Some(folder) = self.runtime.folder() {
            let runtime = MeasuredDir::open(&folder).await;
            let mut paths: Vec<_> = kept.sandboxes.iter().map(|id| format!("sandboxes/{id}")).collect();
            paths.extend(kept.containers.iter().map(|(_, id, _)| format!("containers/{id}/volumes")));
            for path in paths {
                usage.runtime_files = sum(usage.runtime_files, runtime.used(&path).await);
            }
        }
        usage
    }
}

/// A directory of the agent or the runtime, which may not exist yet.
struct MeasuredDir {
    path: String,
    folder: Option<Folder>,
}

impl MeasuredDir {
    async fn open(path: &str) -> MeasuredDir {
        MeasuredDir { path: path.to_owned(), folder: Folder::open(path).await.ok() }
    }

    /// Returns the disk usage of a file or tree in it; zero if that does not exist.
    async fn used(&self, path: &str) -> Usage {
        let Some(folder) = &self.folder else { return Usage::default() };
        match folder.usage(path).await {
            Ok(usage) => usage,
            Err(error) if error.kind() == ErrorKind::NotFound => Usage::default(),
            // A tree that is too deep to measure could hide anything, so it counts as the whole disk.
            Err(error) if error.kind() == ErrorKind::InvalidFilename => {
                let disk = fs::space(&self.path).await.unwrap_or_default();
                Usage { bytes: disk.bytes.total, inodes: disk.inodes.total }
            }
            Err(error) => {
                tracing::warn!(%error, folder = self.path, path, "cannot measure a pod's files");
                Usage::default()
            }
        }
    }
}
