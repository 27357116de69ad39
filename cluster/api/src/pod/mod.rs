//! Facts about a pod on which all components must agree: its phase, sidecars, resources and QoS class.
//!
//! The functions expect pods with the API server's defaults, in which a limit implies a request.

mod qos;
mod resources;
#[cfg(test)]
mod tests;

pub use qos::QosClass;
pub use resources::{aggregate, is_resizing, limits, limits_of, requests, requests_of, requests_with_defaults};
pub(crate) use resources::{has_pod_level_resources, is_pod_level_resource};

use crate::core::v1::{Container, Pod, PodSpec};

/// Annotation of a mirror pod, which represents a static pod in the API: one that a kubelet read from a file.
pub const MIRROR: &str = "kubernetes.io/config.mirror";

/// Returns whether a pod is a mirror pod.
pub fn is_mirror(pod: &Pod) -> bool {
    pod.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MIRROR))
}

/// Returns a pod's phase, or an empty string if it has none yet.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Returns whether a pod is in a terminal phase: none of its containers will run again.
pub fn is_terminal(pod: &Pod) -> bool {
    is_terminal_phase(Some(phase(pod)))
}

/// Returns whether a `status.phase` is `Succeeded` or `Failed`.
pub fn is_terminal_phase(phase: Option<&str>) -> bool {
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// Returns whether an init container keeps running beside the regular containers (KEP-753).
pub fn is_sidecar(init_container: &Container) -> bool {
    init_container.restart_policy.as_deref() == Some("Always")
}

/// The action of a restart rule that starts the whole pod over.
pub const RESTART_ALL: &str = "RestartAllContainers";

/// Returns whether any container has a rule with the action [`RESTART_ALL`].
pub fn can_restart_all(spec: &crate::core::v1::PodSpec) -> bool {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    containers.flat_map(|container| container.restart_policy_rules.iter().flatten()).any(|it| it.action == RESTART_ALL)
}

/// Returns the sidecars in the order in which they start.
pub fn sidecars(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().filter(|container| is_sidecar(container))
}

/// Returns the containers that run once the pod is initialized: the regular ones, then the sidecars.
pub fn long_running_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers.iter().chain(sidecars(spec))
}
