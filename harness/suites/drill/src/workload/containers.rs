//! Prepares pod templates for hollow containers.
//!
//! A template stays as it is written, but for the parts that run inside a container: probes and hooks ask the model of
//! its program. An annotation names the workload and the version of each pod, and a variable tells its containers.

use super::{Model, Workload};
use crate::application::{Manifest, REPLICA, VERSION};
use api::ObjectExt;
use api::codec::{Decode, Encode};
use api::core::v1::{Container, ExecAction, Lifecycle, LifecycleHandler, Pod, PodSpec, Probe};
use serde_json::{Value, json};
use why::evidence::undeclared_port;

/// The variable of a container with the annotation [`REPLICA`] of its pod.
pub(crate) const REPLICA_VARIABLE: &str = "SEATRIAL_REPLICA";

/// The first word of the command of a readiness probe.
pub(crate) const READINESS: &str = "readiness";

/// The version of a workload's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    First,
    Next,
    /// Runs, but never serves or passes a probe.
    Broken,
    /// The template of the old rendering, if the new one differs.
    Previous,
    /// The template with this index among those that the steps of a scenario introduce.
    Later(usize),
}

const NAMED_VERSIONS: [Version; 4] = [Version::First, Version::Next, Version::Broken, Version::Previous];

impl Version {
    /// Returns the version of the template in a scenario's object.
    pub(crate) fn of(manifest: &Manifest) -> Self {
        let number = manifest.template()["metadata"]["annotations"][VERSION].as_str();
        number.and_then(|it| it.parse::<usize>().ok()?.checked_sub(1)).map_or(Self::First, Self::Later)
    }

    fn number(self) -> usize {
        match self {
            Self::Later(index) => NAMED_VERSIONS.len() + index,
            named => NAMED_VERSIONS.iter().position(|it| *it == named).unwrap_or(0),
        }
    }
}

/// Returns the number of the workload and the version that a value of [`REPLICA`] names.
pub(crate) fn parse_replica(value: &str) -> Option<(usize, Version)> {
    let (workload, number) = value.split_once('/')?;
    let number: usize = number.parse().ok()?;
    let version = NAMED_VERSIONS.get(number).copied().unwrap_or_else(|| Version::Later(number - NAMED_VERSIONS.len()));
    Some((workload.parse().ok()?, version))
}

/// Shortens the warning about a failed probe, which would name the command that replaces the user's probe.
pub(crate) fn without_command(warning: &str) -> &str {
    warning.split(": command ").next().unwrap_or(warning)
}

/// Returns the number of a pod's workload, and its version.
pub(crate) fn replica_of(pod: &Pod) -> Option<(usize, Version)> {
    parse_replica(pod.annotations().get(REPLICA)?)
}

/// Returns an object of a workload with hollow containers of a version.
pub(crate) fn hollow_object(model: &Model, manifest: &Manifest, index: usize, version: Version) -> Value {
    let (mut spec, number) = (model.workloads[index].at(version).pod.clone(), version.number());
    // A new release has to pull its images.
    for container in containers(&mut spec).filter(|_| matches!(version, Version::Next | Version::Broken)) {
        container.image = container.image.as_ref().and_then(|it| Some(format!("v{number}/{}", it.rsplit('/').next()?)));
    }
    with_pod(model, manifest, spec, &format!("{index}/{number}"))
}

/// Returns a Job or CronJob that is no workload, with hollow containers.
pub(crate) fn hollow_job(model: &Model, manifest: &Manifest) -> Value {
    let pod = Pod::from_value(&json!({"spec": manifest.template()["spec"]}));
    with_pod(model, manifest, pod.ok().and_then(|it| it.spec).unwrap_or_default(), "job")
}

fn with_pod(model: &Model, manifest: &Manifest, mut spec: PodSpec, replica: &str) -> Value {
    if !model.application.runs_code {
        make_hollow(&mut spec);
    }
    if !model.is_scenario {
        // Only code would read them, and drills start thousands of pods.
        (spec.automount_service_account_token, spec.enable_service_links) = (Some(false), Some(false));
    }
    let source = json!({"fieldRef": {"apiVersion": "v1", "fieldPath": format!("metadata.annotations['{REPLICA}']")}});
    let variable = json!({"name": REPLICA_VARIABLE, "valueFrom": source});
    for container in containers(&mut spec) {
        container.env.get_or_insert_default().extend(serde_json::from_value(variable.clone()).ok());
    }
    spec.security_context.iter_mut().for_each(|it| it.sysctls = None);
    let pod = Pod { spec: Some(spec), ..Pod::default() };
    let mut object = manifest.object.clone();
    if let Some(template) = object.pointer_mut(manifest.template_pointer()) {
        template["spec"] = pod.to_value()["spec"].take();
        template["metadata"]["annotations"][REPLICA] = replica.into();
    }
    object
}

fn containers(pod: &mut PodSpec) -> impl Iterator<Item = &mut Container> {
    pod.init_containers.iter_mut().flatten().chain(&mut pod.containers)
}

fn make_hollow(pod: &mut PodSpec) {
    pod.os = None;
    for volume in pod.volumes.iter_mut().flatten().filter(|it| it.host_path.is_some()) {
        (volume.host_path, volume.empty_dir) = (None, Some(<_>::default()));
    }
    for container in containers(pod) {
        // A probe of an undeclared port name has no result. A container starts out alive, but neither started nor
        // ready.
        container.liveness_probe = hollow_probe(container, container.liveness_probe.as_ref(), "liveness", "true");
        container.startup_probe = hollow_probe(container, container.startup_probe.as_ref(), "startup", "false");
        container.readiness_probe = hollow_probe(container, container.readiness_probe.as_ref(), READINESS, "false");
        container.lifecycle = pre_stop_seconds(container).map(sleep_before_stop);
        // Hollow nodes have no huge pages.
        for amounts in container.resources.iter_mut().flat_map(|it| [&mut it.requests, &mut it.limits]).flatten() {
            amounts.retain(|resource, _| !resource.starts_with("hugepages-"));
        }
    }
}

/// Returns a probe with the same timing that checks a hollow container, or runs `fallback` if its port is undeclared.
fn hollow_probe(container: &Container, probe: Option<&Probe>, name: &str, fallback: &str) -> Option<Probe> {
    let probe = probe?;
    let command: &[&str] = match undeclared_port(container, probe) {
        Some(_) => &[fallback],
        None if probe.tcp_socket.is_some() => &[name, "listening"],
        None => &[name, "ready"],
    };
    let exec = Some(ExecAction { command: Some(command.iter().copied().map(str::to_owned).collect()) });
    Some(Probe { exec, http_get: None, tcp_socket: None, grpc: None, ..probe.clone() })
}

/// Adds the time for which a workload's program serves after SIGTERM to its preStop sleep, which has the same effect.
pub(super) fn delay_shutdown(workload: &mut Workload) {
    let delay = workload.timing.shutdown_delay_seconds;
    let seconds = workload.pre_stop_seconds().saturating_add(delay);
    for container in workload.pod.containers.iter_mut().filter(|it| delay > 0 && it.name == workload.main) {
        container.lifecycle = Some(sleep_before_stop(seconds));
    }
}

fn sleep_before_stop(seconds: u32) -> Lifecycle {
    let exec = Some(ExecAction { command: Some(vec!["sleep".to_owned(), seconds.to_string()]) });
    Lifecycle { pre_stop: Some(LifecycleHandler { exec, ..LifecycleHandler::default() }), ..Lifecycle::default() }
}

/// Returns the time for which a preStop hook sleeps, by its action or by a `sleep N` in its command.
pub(crate) fn pre_stop_seconds(container: &Container) -> Option<u32> {
    let hook = container.lifecycle.as_ref()?.pre_stop.as_ref()?;
    if let Some(sleep) = &hook.sleep {
        return sleep.seconds.try_into().ok();
    }
    // Redaction has already reduced every command that sleeps to this form.
    match hook.exec.as_ref()?.command.as_deref()? {
        [program, seconds] if program == "sleep" => seconds.parse().ok(),
        _ => None,
    }
}
