//! Finds out whether the kernel killed a container because it was out of memory.
//!
//! containerd learns about an OOM kill separately from the container's exit: later, or never if the container's cgroup
//! is already gone, as systemd removes it at once. With cgroup v2, the OOM kill counter of the pod's cgroup shows it
//! anyway. With cgroup v1, containerd is polled for a while.

use crate::client::CriState;
use crate::labels;
use crate::proto::ContainerStatus;
use kubelet::runtime::RuntimeError;
use linux::cgroups::Version;
use rt::time::{Timestamp, sleep};
use std::time::Duration;

/// Exit code after SIGKILL.
const KILLED: i32 = 137;
const OUT_OF_MEMORY: &str = "OOMKilled";
/// Interval and number of polls. containerd mostly needs milliseconds, and more on a busy machine.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLLS: u32 = 10;
/// The reason of an exit older than this no longer changes.
const RECENT: Duration = Duration::from_secs(1);

/// Returns whether the container was killed and the runtime gives no reason.
pub(crate) fn is_unexplained(status: &ContainerStatus) -> bool {
    status.exit_code == KILLED && status.reason != OUT_OF_MEMORY
}

impl CriState {
    /// Adds the reason to an unexplained kill, if it can be found. Returns `None` if the container is gone by then.
    pub(crate) async fn explain_kill(
        &self,
        mut status: ContainerStatus,
        pod_uid: &str,
    ) -> Result<Option<ContainerStatus>, RuntimeError> {
        match self.was_out_of_memory(&status, pod_uid).await {
            Some(true) => OUT_OF_MEMORY.clone_into(&mut status.reason),
            Some(false) => {}
            None => {
                let age_ns = Timestamp::now().unix_ns.abs_diff(status.finished_at);
                let mut left = if u128::from(age_ns) < RECENT.as_nanos() { MAX_POLLS } else { 0 };
                while left > 0 && is_unexplained(&status) {
                    left -= 1;
                    sleep(POLL_INTERVAL).await;
                    let Some(newer) = self.container_status(&status.id).await? else { return Ok(None) };
                    status = newer;
                }
            }
        }
        Ok(Some(status))
    }

    /// Returns whether the pod's cgroup has counted OOM kills since the last call, or `None` if it does not count those
    /// of its containers.
    async fn was_out_of_memory(&self, status: &ContainerStatus, pod_uid: &str) -> Option<bool> {
        let parent = status.annotations.get(labels::CGROUP_PARENT).filter(|parent| !parent.is_empty())?;
        let layout = self.cgroups.layout().await.ok()?;
        if layout.version() != Version::V2 {
            return None;
        }
        let counted = self.cgroups.usage(parent).await.ok()?.oom_kills;
        let before = self.known().oom_kills.insert(pod_uid.to_owned(), counted).unwrap_or(0);
        Some(counted > before)
    }
}
