//! Translates a pod's spec for a container runtime: pure functions of the pod, the objects that it refers to, and the
//! node's settings.
//!
//! ```text
//! Pod ─────────────────────────────────────────┬─▶ sandbox   ──▶ SandboxConfig ───▶ runtime
//! ConfigMaps, Secrets, Services ─▶ environment ┤
//! Image, mounts ───────────────────────────────┴─▶ container ──▶ ContainerConfig ─▶ runtime
//! ```
//!
//! Errors are texts for the user: a container's status shows them as the message of `CreateContainerConfigError`.

mod downward;
mod env_file;
mod environment;
mod network;
mod resources;
mod security;
mod services;

pub(crate) use downward::{Addresses, field, resource};
pub(crate) use environment::{Sources, environment, expand, references};
pub(crate) use network::{HostNames, dns, host_ports, hosts, is_stub, node_hosts, resolver};
pub(crate) use resources::container as container_resources;
pub(crate) use security::needs_apparmor;

use crate::config::AgentConfig;
use crate::runtime::{ContainerConfig, Image, Listing, Mount, Namespaces, PodId, Sandbox, SandboxConfig};
use crate::sysctls;
use crate::upkeep::cgroups;
use api::ObjectExt;
use api::core::v1::{Container, Pod, PodSpec};

/// Kubernetes' default grace period, in seconds.
const DEFAULT_GRACE_S: u64 = 30;

/// Returns the configuration of a pod's sandbox, without its DNS settings. `attempt` is its index, from 0.
///
/// # Errors
/// Fails if the host name that the pod asks for is too long.
pub(crate) fn sandbox(pod: &Pod, attempt: u32, node: &AgentConfig) -> Result<SandboxConfig, String> {
    let namespaces = namespaces(pod);
    let context = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let parameters = context.iter().flat_map(|context| context.sysctls.iter().flatten());
    let (hostname, ports) = if namespaces.host_network {
        (String::new(), Vec::new())
    } else {
        (HostNames::of(pod, node).kernel(pod)?, network::host_ports(pod))
    };
    Ok(SandboxConfig {
        pod: pod_id(pod),
        attempt,
        hostname,
        namespaces,
        log_directory: format!("{}/{}_{}_{}", node.folders.pod_logs, pod.namespace(), pod.name(), pod.uid()),
        ports,
        labels: pod.labels().clone(),
        annotations: pod.annotations().clone(),
        cgroup_parent: node.containers.cgroup_driver.map(|it| cgroups::cgroup_parent(pod, it)).unwrap_or_default(),
        sysctls: parameters.map(|it| (sysctls::dotted(&it.name), it.value.clone())).collect(),
        security: security::sandbox(pod),
        ..SandboxConfig::default()
    })
}

/// One start of a container.
pub(crate) struct Start<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) container: &'a Container,
    /// Index of the start, from 0.
    pub(crate) attempt: u32,
    pub(crate) sandbox: &'a Sandbox,
    pub(crate) image: &'a Image,
    /// The runtime's listing of the pod.
    pub(crate) listing: &'a Listing,
    /// Its environment, in order.
    pub(crate) env: Vec<(String, String)>,
    /// Files of the node that are mounted into it.
    pub(crate) mounts: Vec<Mount>,
}

/// Returns the configuration for one start of a container.
///
/// # Errors
/// The error in the container's spec, or the reason why the image does not suit it.
pub(crate) fn container(start: Start<'_>, node: &AgentConfig) -> Result<ContainerConfig, String> {
    let Start { pod, container, attempt, sandbox, image, listing, env, mounts } = start;
    let value = |name: &str| env.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str());
    let expanded = |words: &Option<Vec<String>>| words.iter().flatten().map(|word| expand(word, value)).collect();
    let grace = pod.spec.as_ref().and_then(|spec: &PodSpec| spec.termination_grace_period_seconds);
    Ok(ContainerConfig {
        sandbox_id: sandbox.id.clone(),
        pod: pod_id(pod),
        name: container.name.clone(),
        attempt,
        image: container.image.clone().unwrap_or_default(),
        image_id: image.id.clone(),
        command: expanded(&container.command),
        args: expanded(&container.args),
        working_dir: container.working_dir.clone().unwrap_or_default(),
        ports: container.ports.clone().unwrap_or_default(),
        mounts,
        log_path: format!("{}/{attempt}.log", container.name),
        is_initial: is_initial(pod, container),
        stdin: container.stdin == Some(true),
        stdin_once: container.stdin_once == Some(true),
        tty: container.tty == Some(true),
        resources: resources::container(pod, container, node),
        security: security::container(pod, container, image, node)?,
        process_target: process_target(pod, &container.name, listing)?,
        termination_message_path: container.termination_message_path.clone().unwrap_or_default(),
        termination_message_from_log: container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError"),
        grace_s: grace.and_then(|seconds| u64::try_from(seconds).ok()).unwrap_or(DEFAULT_GRACE_S),
        stop_signal: container.lifecycle.as_ref().and_then(|it| it.stop_signal.clone()).unwrap_or_default(),
        env,
        ..ContainerConfig::default()
    })
}

/// Returns whether other containers wait for this one to exit. They do not wait for sidecars, which restart.
fn is_initial(pod: &Pod, container: &Container) -> bool {
    let mut initial = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    !api::pod::is_sidecar(container) && initial.any(|it| it.name == container.name)
}

/// Returns the id of the container whose processes an ephemeral container sees.
fn process_target(pod: &Pod, name: &str, listing: &Listing) -> Result<Option<String>, String> {
    let mut ephemeral = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    let target = ephemeral.find(|it| it.name == name).and_then(|it| it.target_container_name.as_ref());
    let Some(target) = target.filter(|target| !target.is_empty()) else { return Ok(None) };
    let found = listing.containers.iter().filter(|it| it.name == *target).max_by_key(|it| it.attempt);
    found.map(|found| Some(found.id.clone())).ok_or_else(|| format!("unable to find target container {target}"))
}

fn pod_id(pod: &Pod) -> PodId {
    PodId { uid: pod.uid().to_owned(), namespace: pod.namespace().to_owned(), name: pod.name().to_owned() }
}

fn namespaces(pod: &Pod) -> Namespaces {
    let Some(spec) = &pod.spec else { return Namespaces::default() };
    Namespaces {
        host_network: spec.host_network == Some(true),
        host_pid: spec.host_pid == Some(true),
        host_ipc: spec.host_ipc == Some(true),
        shared_pid: spec.share_process_namespace == Some(true),
    }
}
