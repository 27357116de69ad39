//! Removes containers and sandboxes.
//!
//! If a client dies while containerd starts a container, containerd may keep the container's task, which is its name
//! for the process. CRI lists the container as exited and does not know the task, but containerd refuses to remove a
//! container that has one (containerd issue 11037). Only containerd's own API, on the same socket, can delete the task.

use crate::client::{CALL_TIMEOUT, CriState};
use crate::errors::{Subject, ignore_not_found};
use crate::proto::{self, Empty};
use kubelet::runtime::RuntimeError;
use prost::Message;

const SIGKILL: u32 = 9;

impl CriState {
    /// Stops a sandbox, and removes it with its containers.
    pub(crate) async fn remove_sandbox(&self, id: &str) -> Result<(), RuntimeError> {
        self.by_id("StopPodSandbox", id).await?;
        let removed = self.by_id("RemovePodSandbox", id).await;
        if !self.may_have_task(&removed) {
            return removed;
        }
        let filter = proto::ContainerFilter { pod_sandbox_id: id.to_owned(), ..proto::ContainerFilter::default() };
        let request = proto::ListContainersRequest { filter: Some(filter) };
        let left: proto::ContainerStates = self.call("ListContainers", &request, CALL_TIMEOUT, Subject::Other).await?;
        for container in left.containers {
            self.remove_container(&container.id).await?;
        }
        self.by_id("RemovePodSandbox", id).await
    }

    pub(crate) async fn remove_container(&self, id: &str) -> Result<(), RuntimeError> {
        let removed = self.by_id("RemoveContainer", id).await;
        if !self.may_have_task(&removed) {
            return removed;
        }
        tracing::warn!(id, "deleting the task of a container, which CRI does not know");
        self.delete_task(id).await?;
        self.by_id("RemoveContainer", id).await
    }

    /// Returns whether a removal failed as it does if a task is left.
    fn may_have_task(&self, removed: &Result<(), RuntimeError>) -> bool {
        matches!(removed, Err(RuntimeError::State(_))) && self.is_containerd()
    }

    async fn delete_task(&self, id: &str) -> Result<(), RuntimeError> {
        let kill = proto::KillRequest { container_id: id.to_owned(), signal: SIGKILL, all: true };
        self.call_tasks("Kill", id, &kill).await?;
        self.call_tasks("Wait", id, &id.to_owned()).await?;
        self.call_tasks("Delete", id, &id.to_owned()).await
    }

    /// Calls containerd's service of tasks. Succeeds if the task or its process is gone.
    async fn call_tasks(&self, method: &str, id: &str, request: &impl Message) -> Result<(), RuntimeError> {
        let method = format!("containerd.services.tasks.v1.Tasks/{method}");
        let response = self.client.call::<Empty>(&method, request, CALL_TIMEOUT).await;
        ignore_not_found(response.map_err(|error| Subject::Id(id).error(error)))
    }
}
