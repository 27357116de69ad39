//! Labels and annotations by which CRI tools, log shippers and monitoring identify pods. They are the same as those of
//! the upstream kubelet.

use crate::proto::Pairs;
use kubelet::runtime::{ContainerConfig, PodId, SandboxConfig};
use std::time::Duration;

pub(crate) const POD_NAME: &str = "io.kubernetes.pod.name";
pub(crate) const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
pub(crate) const POD_UID: &str = "io.kubernetes.pod.uid";
pub(crate) const CONTAINER_NAME: &str = "io.kubernetes.container.name";
const HASH: &str = "io.kubernetes.container.hash";
const RESTART_COUNT: &str = "io.kubernetes.container.restartCount";
pub(crate) const TERMINATION_MESSAGE_PATH: &str = "io.kubernetes.container.terminationMessagePath";
pub(crate) const TERMINATION_MESSAGE_POLICY: &str = "io.kubernetes.container.terminationMessagePolicy";
const GRACE_PERIOD: &str = "io.kubernetes.pod.terminationGracePeriod";
const PORTS: &str = "io.kubernetes.container.ports";
/// Path of the pod's cgroup, which outlives the cgroups of its containers.
pub(crate) const CGROUP_PARENT: &str = "seaworthy/cgroup-parent";
/// Annotation with the node that has created an object in a runtime that others may use.
const NODE: &str = "seaworthy/node";

/// Annotation that runc applies to the container's systemd scope. Without it, a shutdown or reboot waits 90 s for a
/// program that ignores SIGTERM, as a sandbox's does.
pub(crate) const SYSTEMD_STOP_TIMEOUT: &str = "org.systemd.property.TimeoutStopUSec";
/// systemd's default. A pod's grace period must not delay a machine's shutdown beyond it.
const MAX_STOP_TIMEOUT_S: u64 = 90;

/// Termination message policy that uses the end of the log if the message is empty.
pub(crate) const FALLBACK_TO_LOGS: &str = "FallbackToLogsOnError";

/// Returns a sandbox's labels: the pod's own labels and its identity.
pub(crate) fn of_sandbox(config: &SandboxConfig) -> Pairs {
    let mut labels = config.labels.clone();
    labels.extend(of_pod(&config.pod));
    labels
}

/// Returns a container's labels.
pub(crate) fn of_container(config: &ContainerConfig) -> Pairs {
    let mut labels = of_pod(&config.pod);
    labels.insert(CONTAINER_NAME.to_owned(), config.name.clone());
    labels
}

fn of_pod(pod: &PodId) -> Pairs {
    let labels = [(POD_NAME, &pod.name), (POD_NAMESPACE, &pod.namespace), (POD_UID, &pod.uid)];
    labels.map(|(label, value)| (label.to_owned(), value.clone())).into()
}

/// Returns the pod that an object belongs to, or `None` if no kubelet created the object.
pub(crate) fn pod_of(labels: &Pairs) -> Option<PodId> {
    let label = |name: &str| labels.get(name).cloned();
    Some(PodId { uid: label(POD_UID)?, namespace: label(POD_NAMESPACE)?, name: label(POD_NAME)? })
}

/// Marks an object as that of `node`.
pub(crate) fn sign(annotations: &mut Pairs, node: Option<&str>) {
    annotations.extend(node.map(|node| (NODE.to_owned(), node.to_owned())));
}

/// Returns whether an object belongs to `node`. Without a node, the runtime has no other users.
pub(crate) fn is_own(annotations: &Pairs, node: Option<&str>) -> bool {
    match (node, annotations.get(NODE)) {
        (None, _) => true,
        (Some(node), Some(owner)) => node == owner,
        // Earlier releases set only this annotation, which the kubelet does not.
        (Some(_), None) => annotations.contains_key(SYSTEMD_STOP_TIMEOUT),
    }
}

/// Returns a sandbox's annotations: the pod's own annotations and the stop timeout for systemd.
pub(crate) fn sandbox_annotations(config: &SandboxConfig) -> Pairs {
    let mut annotations = config.annotations.clone();
    annotations.insert(SYSTEMD_STOP_TIMEOUT.to_owned(), systemd_stop_timeout(0));
    annotations
}

/// Returns a container's annotations.
pub(crate) fn annotations(config: &ContainerConfig, sandbox: &SandboxConfig) -> Pairs {
    let policy = if config.termination_message_from_log { FALLBACK_TO_LOGS } else { "File" };
    let mut annotations: Pairs = [
        (HASH, format!("{:x}", hash(config))),
        (RESTART_COUNT, config.attempt.to_string()),
        (TERMINATION_MESSAGE_PATH, config.termination_message_path.clone()),
        (TERMINATION_MESSAGE_POLICY, policy.to_owned()),
        (GRACE_PERIOD, config.grace_s.to_string()),
        (CGROUP_PARENT, sandbox.cgroup_parent.clone()),
        (SYSTEMD_STOP_TIMEOUT, systemd_stop_timeout(config.grace_s)),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    if !config.ports.is_empty()
        && let Ok(ports) = serde_json::to_string(&config.ports)
    {
        annotations.insert(PORTS.to_owned(), ports);
    }
    annotations
}

/// Returns the grace period of a container's pod, or upstream's default if the annotation is missing.
pub(crate) fn grace(annotations: &Pairs) -> Duration {
    let seconds = annotations.get(GRACE_PERIOD).and_then(|text| text.parse().ok());
    Duration::from_secs(seconds.unwrap_or(30))
}

/// Formats the stop timeout for runc: a D-Bus type and microseconds. At least 1 s, because 0 means no limit.
fn systemd_stop_timeout(grace_s: u64) -> String {
    format!("uint64 {}", grace_s.clamp(1, MAX_STOP_TIMEOUT_S) * 1_000_000)
}

/// Returns a hash of the fields that cannot change without a restart: FNV-1a over name and image.
fn hash(config: &ContainerConfig) -> u32 {
    rt::hash::fnv32(format!("{}\0{}", config.name, config.image))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_owns_what_it_or_an_earlier_release_has_created() {
        let of_kubelet = Pairs::from([("kubernetes.io/config.source".to_owned(), "api".to_owned())]);
        let earlier = sandbox_annotations(&SandboxConfig::default());
        let mut signed = earlier.clone();
        sign(&mut signed, Some("n1"));
        let owns = |node| [&of_kubelet, &earlier, &signed].map(|annotations| is_own(annotations, Some(node)));
        assert_eq!(["n1", "n2"].map(owns), [[false, true, true], [false, true, false]]);
    }

    #[test]
    fn the_hash_of_a_container_never_changes() {
        let config = ContainerConfig { name: "web".into(), image: "nginx".into(), ..ContainerConfig::default() };
        assert_eq!(hash(&config), 0x9e62_f155);
    }
}
