//! The subresource `resize`, which changes the resources of a pod's containers while they run.

use super::spec;
use crate::ObjectMeta;
use crate::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use crate::field::{Errors, Path, SPEC, list};
use crate::pod::{QosClass, is_mirror, is_sidecar};

/// Keeps everything of the old pod except for its resources and its containers'. If containers were added, removed or
/// moved, the new spec stays, so that validation refuses it.
pub(super) fn keep_other_fields(new: &mut Pod, old: &Pod) {
    let resource_version = new.metadata.resource_version.take();
    new.metadata = ObjectMeta { resource_version, ..old.metadata.clone() };
    let (Some(wanted), Some(before)) = (&new.spec, &old.spec) else { return };
    let same = |new: &[Container], old: &[Container]| new.iter().map(|it| &it.name).eq(old.iter().map(|it| &it.name));
    let (new_init, old_init) = (list(&wanted.init_containers), list(&before.init_containers));
    if !same(&wanted.containers, &before.containers) || !same(new_init, old_init) {
        return;
    }
    let mut kept = PodSpec { resources: wanted.resources.clone(), ..before.clone() };
    let pairs = kept.containers.iter_mut().zip(&wanted.containers);
    for (kept, wanted) in pairs.chain(kept.init_containers.iter_mut().flatten().zip(new_init)) {
        kept.resources.clone_from(&wanted.resources);
        kept.resize_policy.clone_from(&wanted.resize_policy);
    }
    new.spec = Some(kept);
}

/// Validates an update of `resize`.
pub(super) fn validate(new: &Pod, old: &Pod, errors: &mut Errors) {
    if is_mirror(old) {
        errors.forbidden(&Path::Root("[]"), "static pods cannot be resized");
        return;
    }
    let (Some(spec), Some(before)) = (&new.spec, &old.spec) else { return };
    spec::validate(spec, true, &SPEC, errors);
    validate_kept(spec.resources.as_ref(), before.resources.as_ref(), "pod-level ", &SPEC.child("resources"), errors);
    let class = QosClass::compute(spec);
    if class != QosClass::compute(before) {
        errors.invalid_text(&SPEC, class.name(), "Pod QOS Class may not change as a result of resizing");
    }
    for (name, new, old) in [
        ("containers", &spec.containers[..], &before.containers[..]),
        ("initContainers", list(&spec.init_containers), list(&before.init_containers)),
    ] {
        let path = SPEC.child(name);
        for (i, (new, old)) in new.iter().zip(old).enumerate() {
            validate_container(new, old, name == "initContainers", &path.index(i), errors);
        }
    }
    if without_amounts(spec) != without_amounts(before) {
        errors.forbidden(&SPEC, "only cpu and memory resources are mutable");
    }
}

fn validate_container(new: &Container, old: &Container, initial: bool, path: &Path<'_>, errors: &mut Errors) {
    let restarts = list(&new.resize_policy).iter().any(|policy| policy.restart_policy == "RestartContainer");
    if initial && !is_sidecar(old) && restarts && new.resources != old.resources {
        errors
            .forbidden(path, "non-sidecar init containers with a resize policy of RestartContainer cannot be resized");
    }
    validate_kept(new.resources.as_ref(), old.resources.as_ref(), "", &path.child("resources"), errors);
}

/// Checks that no request or limit of CPU or memory is removed. `level` begins the message.
fn validate_kept(
    new: Option<&ResourceRequirements>,
    old: Option<&ResourceRequirements>,
    level: &str,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let [new, old] = [new, old].map(|resources| resources.cloned().unwrap_or_default());
    for (list, new, old) in [("requests", new.requests, old.requests), ("limits", new.limits, old.limits)] {
        let new = new.unwrap_or_default();
        if old.iter().flatten().any(|(name, _)| matches!(name.as_str(), "cpu" | "memory") && !new.contains_key(name)) {
            errors.forbidden(&path.child(list), format!("{level}resource {list} cannot be removed"));
        }
    }
}

/// Returns a spec without the parts that a resize may change.
fn without_amounts(spec: &PodSpec) -> PodSpec {
    let mut spec = spec.clone();
    let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
    let of_containers = containers.map(|container| {
        container.resize_policy = None;
        &mut container.resources
    });
    for resources in of_containers.chain([&mut spec.resources]) {
        let ResourceRequirements { limits, requests, .. } = resources.get_or_insert_default();
        for amounts in [limits, requests] {
            if let Some(map) = amounts {
                map.retain(|name, _| !matches!(name.as_str(), "cpu" | "memory"));
            }
            if amounts.as_ref().is_some_and(std::collections::BTreeMap::is_empty) {
                *amounts = None;
            }
        }
    }
    spec
}
