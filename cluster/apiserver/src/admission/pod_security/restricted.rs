//! Checks of the level `restricted`, which requires pods to drop all unnecessary privileges.

use super::baseline;
use super::checks::{ContainerView, PodView, Violation, named, quoted, setters, uses};
use api::core::v1::Volume;
use std::collections::BTreeSet;

pub(super) fn allow_privilege_escalation(pod: &PodView<'_>) -> Option<Violation> {
    let may_escalate = |container: &ContainerView<'_>| {
        container.security.and_then(|security| security.allow_privilege_escalation) != Some(false)
    };
    let containers = names(pod, may_escalate);
    let who = || named("container", &containers);
    (!containers.is_empty()).then(|| Violation {
        reason: "allowPrivilegeEscalation != false",
        detail: format!("{} must set securityContext.allowPrivilegeEscalation=false", who()),
    })
}

pub(super) fn capabilities(pod: &PodView<'_>) -> Option<Violation> {
    let keeps_some = |container: &ContainerView<'_>| {
        let dropped = container.security.and_then(|security| security.capabilities.as_ref()?.drop.as_ref());
        !dropped.is_some_and(|dropped| dropped.iter().any(|name| name == "ALL"))
    };
    let containers = names(pod, keeps_some);
    let missing = (!containers.is_empty())
        .then(|| format!("{} must set securityContext.capabilities.drop=[\"ALL\"]", named("container", &containers)));
    let details = [missing, baseline::added_capabilities(pod, &["NET_BIND_SERVICE"])];
    let details: Vec<String> = details.into_iter().flatten().collect();
    (!details.is_empty()).then(|| Violation { reason: "unrestricted capabilities", detail: details.join("; ") })
}

pub(super) fn volumes(pod: &PodView<'_>) -> Option<Violation> {
    let found = pod.spec.volumes.iter().flatten().filter_map(|volume| Some((&*volume.name, forbidden_type(volume)?)));
    let (names, types): (Vec<&str>, BTreeSet<&str>) = found.unzip();
    let types: Vec<&str> = types.into_iter().collect();
    (!names.is_empty()).then(|| {
        let (who, verb) = (named("volume", &names), uses(names.len()));
        let detail = format!("{who} {verb} {}", named("restricted volume type", &types));
        Violation { reason: "restricted volume types", detail }
    })
}

/// Returns the type of a volume unless it is one of those that are allowed.
fn forbidden_type(volume: &Volume) -> Option<&'static str> {
    let is_allowed = volume.config_map.is_some()
        || volume.csi.is_some()
        || volume.downward_api.is_some()
        || volume.empty_dir.is_some()
        || volume.ephemeral.is_some()
        || volume.image.is_some()
        || volume.persistent_volume_claim.is_some()
        || volume.projected.is_some()
        || volume.secret.is_some();
    let types = [
        (volume.host_path.is_some(), "hostPath"),
        (volume.gce_persistent_disk.is_some(), "gcePersistentDisk"),
        (volume.aws_elastic_block_store.is_some(), "awsElasticBlockStore"),
        (volume.git_repo.is_some(), "gitRepo"),
        (volume.nfs.is_some(), "nfs"),
        (volume.iscsi.is_some(), "iscsi"),
        (volume.glusterfs.is_some(), "glusterfs"),
        (volume.rbd.is_some(), "rbd"),
        (volume.flex_volume.is_some(), "flexVolume"),
        (volume.cinder.is_some(), "cinder"),
        (volume.cephfs.is_some(), "cephfs"),
        (volume.flocker.is_some(), "flocker"),
        (volume.fc.is_some(), "fc"),
        (volume.azure_file.is_some(), "azureFile"),
        (volume.vsphere_volume.is_some(), "vsphereVolume"),
        (volume.quobyte.is_some(), "quobyte"),
        (volume.azure_disk.is_some(), "azureDisk"),
        (volume.photon_persistent_disk.is_some(), "photonPersistentDisk"),
        (volume.portworx_volume.is_some(), "portworxVolume"),
        (volume.scale_io.is_some(), "scaleIO"),
        (volume.storageos.is_some(), "storageos"),
        (true, "unknown"),
    ];
    types.into_iter().find(|(is_set, _)| *is_set && !is_allowed).map(|(_, name)| name)
}

pub(super) fn run_as_non_root(pod: &PodView<'_>) -> Option<Violation> {
    let reason = "runAsNonRoot != true";
    let of_pod = pod.security.and_then(|security| security.run_as_non_root);
    let setters = setters(of_pod == Some(false), &pod.containers_with(|it| it.run_as_non_root == Some(false)));
    if !setters.is_empty() {
        let detail = format!("{} must not set securityContext.runAsNonRoot=false", setters.join(" and "));
        return Some(Violation { reason, detail });
    }
    let is_unset = |it: &ContainerView<'_>| it.security.is_none_or(|security| security.run_as_non_root.is_none());
    let containers = names(pod, |container| of_pod != Some(true) && is_unset(container));
    let who = || named("container", &containers);
    (!containers.is_empty())
        .then(|| Violation { reason, detail: format!("pod or {} must set securityContext.runAsNonRoot=true", who()) })
}

pub(super) fn run_as_user(pod: &PodView<'_>) -> Option<Violation> {
    let in_pod = pod.security.and_then(|security| security.run_as_user) == Some(0);
    let setters = setters(in_pod, &pod.containers_with(|security| security.run_as_user == Some(0)));
    (!setters.is_empty()).then(|| Violation {
        reason: "runAsUser=0",
        detail: format!("{} must not set runAsUser=0", setters.join(" and ")),
    })
}

pub(super) fn seccomp_profile(pod: &PodView<'_>) -> Option<Violation> {
    let wrong = baseline::seccomp_profile(pod);
    if wrong.is_some() || pod.security.is_some_and(|security| security.seccomp_profile.is_some()) {
        return wrong;
    }
    let is_unset = |it: &ContainerView<'_>| it.security.is_none_or(|security| security.seccomp_profile.is_none());
    let containers = names(pod, is_unset);
    let (who, allowed) = (named("container", &containers), quoted(&baseline::CONFINED).replace(", ", " or "));
    (!containers.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!("pod or {who} must set securityContext.seccompProfile.type to {allowed}"),
    })
}

fn names<'a>(pod: &PodView<'a>, matches: impl Fn(&ContainerView<'a>) -> bool) -> Vec<&'a str> {
    pod.containers.iter().filter(|container| matches(container)).map(|container| container.name).collect()
}
