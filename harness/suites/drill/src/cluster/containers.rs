//! Rewrites pod templates for hollow containers.
//!
//! Everything that decides placement and timing stays. Everything that only the application's code would read goes.
//! The image names the workload and its version, so each pod says what it is.

use crate::workload::{Kind, Workload};
use api::codec::Encode;
use api::core::v1::{Container, ExecAction, Lifecycle, LifecycleHandler, Pod, PodSpec, Volume};
use serde_json::Value;

/// The user of all images. It is not root, so that `runAsNonRoot` holds.
const IMAGE_USER: i64 = 65_534;

/// The version of a workload's image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    First,
    Next,
    /// Runs, but never serves or passes a probe.
    Broken,
}

/// Returns the number of the workload and the version that an image names.
pub(crate) fn parse_image(image: &str) -> Option<(usize, Version)> {
    let (workload, tag) = image.strip_prefix("drill/")?.split_once(':')?;
    let version = [Version::First, Version::Next, Version::Broken].get(tag.parse::<usize>().ok()?).copied()?;
    Some((workload.parse().ok()?, version))
}

/// Returns a workload's object with hollow containers of a version.
pub(crate) fn hollow_object(workload: &Workload, index: usize, version: Version) -> Value {
    let pod = Pod { spec: Some(hollow_pod(workload.pod.clone(), index, version)), ..Pod::default() };
    let mut object = workload.manifest.object.clone();
    let template = if workload.kind == Kind::Pod { &mut object } else { &mut object["spec"]["template"] };
    template["spec"] = pod.to_value()["spec"].take();
    object
}

fn hollow_pod(mut pod: PodSpec, index: usize, version: Version) -> PodSpec {
    let is_claim = |it: &Volume| it.persistent_volume_claim.is_some() || it.ephemeral.is_some();
    let (claims, dropped): (Vec<_>, Vec<_>) = pod.volumes.take().into_iter().flatten().partition(is_claim);
    let initial = pod.init_containers.iter_mut().flatten().map(|it| (it, Version::First));
    for (container, version) in initial.chain(pod.containers.iter_mut().map(|it| (it, version))) {
        hollow_container(container, &dropped);
        container.image = Some(format!("drill/{index}:{}", version as u8));
    }
    let security = pod.security_context.get_or_insert_default();
    security.run_as_user.get_or_insert(IMAGE_USER);
    security.sysctls = None;
    PodSpec {
        volumes: Some(claims),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        active_deadline_seconds: None,
        image_pull_secrets: None,
        os: None,
        ..pod
    }
}

fn hollow_container(container: &mut Container, dropped: &[Volume]) {
    (container.command, container.args, container.env, container.env_from) = (None, None, None, None);
    container.image_pull_policy = None;
    let probes = [&mut container.startup_probe, &mut container.liveness_probe, &mut container.readiness_probe];
    for probe in probes.into_iter().flatten() {
        (probe.http_get, probe.tcp_socket, probe.grpc) = (None, None, None);
        probe.exec = Some(ExecAction { command: Some(vec!["ready".to_owned()]) });
    }
    container.lifecycle = pre_stop_seconds(container).map(|seconds| {
        let exec = Some(ExecAction { command: Some(vec!["sleep".to_owned(), seconds.to_string()]) });
        Lifecycle { pre_stop: Some(LifecycleHandler { exec, ..LifecycleHandler::default() }), ..Lifecycle::default() }
    });
    if let Some(mounts) = &mut container.volume_mounts {
        mounts.retain(|mount| dropped.iter().all(|volume| volume.name != mount.name));
        mounts.iter_mut().for_each(|mount| (mount.sub_path, mount.sub_path_expr) = (None, None));
    }
    // Hollow nodes have no huge pages.
    for amounts in container.resources.iter_mut().flat_map(|it| [&mut it.requests, &mut it.limits]).flatten() {
        amounts.retain(|resource, _| !resource.starts_with("hugepages-"));
    }
}

/// Returns the time for which a preStop hook sleeps, by its action or by a `sleep N` in its command.
pub(crate) fn pre_stop_seconds(container: &Container) -> Option<u32> {
    let hook = container.lifecycle.as_ref()?.pre_stop.as_ref()?;
    if let Some(sleep) = &hook.sleep {
        return sleep.seconds.try_into().ok();
    }
    let command = hook.exec.as_ref()?.command.as_ref()?.join(" ");
    let (_, rest) = command.split_once("sleep ")?;
    rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}
