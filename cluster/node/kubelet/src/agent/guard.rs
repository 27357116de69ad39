//! Lets a pod start only once its network is protected.

use super::effects::{Tools, Work};
use crate::runtime::ContainerState;
use tokio::sync::Notify;

/// Waits for the guard before the first container of a sandbox. Later ones start without it, so that a container also
/// restarts while the API server is unreachable.
pub(super) async fn protect(tools: &Tools, work: &Work, cancel: &Notify) -> Result<(), String> {
    let (Some(guard), Some(sandbox)) = (&tools.config.guard, &work.sandbox) else { return Ok(()) };
    let started = || work.listing.containers.iter().filter(|it| !matches!(it.state, ContainerState::Created));
    if started().any(|container| container.sandbox_id == sandbox.id) {
        return Ok(());
    }
    let mut pod = (*work.pod).clone();
    if started().next().is_some() {
        // Its first start has waited for the policies that are older than the pod. A new address needs no server.
        pod.metadata.resource_version = None;
    }
    tokio::select! {
        biased;
        () = cancel.notified() => Err("the pod is being terminated".to_owned()),
        protected = guard.protect(&pod, &sandbox.ips) => protected,
    }
}
