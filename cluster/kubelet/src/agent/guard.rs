//! Lets a pod start only once its network is protected.

use super::effects::{Tools, Work};
use crate::runtime::ContainerState;
use tokio::sync::Notify;

/// Waits for the guard before the first container of a sandbox. Later ones start without it, so that a container also
/// restarts while the API server is unreachable.
pub(super) async fn protect(tools: &Tools, work: &Work, cancel: &Notify) -> Result<(), String> {
    let (Some(guard), Some(sandbox)) = (&tools.config.guard, &work.sandbox) else { return Ok(()) };
    let mut here = work.listing.containers.iter().filter(|container| container.sandbox_id == sandbox.id);
    if here.any(|container| !matches!(container.state, ContainerState::Created)) {
        return Ok(());
    }
    tokio::select! {
        biased;
        () = cancel.notified() => Err("the pod is being terminated".to_owned()),
        protected = guard.protect(&work.pod, &sandbox.ips) => protected,
    }
}
