//! Causes that can be read from a pod, its labels or a message. Drills use them too.

use api::IntOrString;
use api::core::v1::{Container, Pod, PodSpec, Probe, Taint};
use api::matching::Labels;
use controllers::{pod, taints};
use std::time::Duration;

/// Returns the scheduler's reasons for a pod that fits nowhere, without those of its attempt to preempt.
pub fn scheduler_reason(pod: &Pod) -> Option<String> {
    let message = pod::condition(pod, "PodScheduled").filter(|it| it.status == "False")?.message.as_deref()?;
    message.split(". ").next().map(clause)
}

/// Returns the reason in the message of a refused create, without the generated name of the object.
pub fn refusal_reason(message: &str) -> String {
    clause(message.split_once("is forbidden: ").map_or(message, |(_, reason)| reason))
}

/// Returns whether an Event's message says that another node has the pod's volume.
pub fn is_multi_attach(message: &str) -> bool {
    message.contains("Multi-Attach")
}

/// Returns a message without its full stop.
pub fn clause(message: &str) -> String {
    message.trim_end_matches(['.', ' ']).to_owned()
}

/// Returns the time for which a pod stays on an unreachable node, or `None` for no limit.
pub fn toleration(pod: &Pod) -> Option<Duration> {
    let taint = Taint { key: taints::UNREACHABLE.into(), effect: taints::NO_EXECUTE.into(), ..Taint::default() };
    let matching = pod.spec.as_ref()?.tolerations.iter().flatten().find(|it| api::matching::tolerates(it, &taint));
    let seconds = matching.map_or(Some(0), |it| it.toleration_seconds)?;
    Some(Duration::from_secs(seconds.max(0).unsigned_abs()))
}

/// Describes the first label by which a selector misses the pods of `owner`.
pub fn selector_mismatch(selector: &Labels, labels: &Labels, owner: &str) -> Option<String> {
    let (key, value) = selector.iter().find(|(key, value)| labels.get(*key) != Some(*value))?;
    let actual = labels.get(key).map_or("no such label".to_owned(), |it| format!("{key}={it}"));
    Some(format!("it selects {key}={value}, but the pods of {owner} have {actual}"))
}

/// Describes a startup or readiness probe of a pod that can never succeed.
pub fn undeclared_probe_port(pod: &PodSpec) -> Option<String> {
    api::pod::long_running_containers(pod).find_map(impossible_probe)
}

pub(crate) fn impossible_probe(container: &Container) -> Option<String> {
    let mut probes = container.startup_probe.iter().chain(&container.readiness_probe);
    let port = probes.find_map(|probe| undeclared_port(container, probe))?;
    Some(format!("container {} has a probe of port {port:?}, but no port of that name", container.name))
}

/// Returns the name of a probe's port, if its container does not declare it. Ports of other containers do not count.
pub fn undeclared_port(container: &Container, probe: &Probe) -> Option<String> {
    let IntOrString::String(name) = probe_port(probe)? else { return None };
    container.ports.iter().flatten().all(|port| port.name.as_ref() != Some(&name)).then_some(name)
}

/// Returns the port that a probe connects to.
pub fn probe_port(probe: &Probe) -> Option<IntOrString> {
    let port = probe.http_get.as_ref().map(|it| &it.port).or(probe.tcp_socket.as_ref().map(|it| &it.port));
    port.cloned().or(probe.grpc.as_ref().map(|it| IntOrString::Int(it.port)))
}
