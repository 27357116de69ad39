//! The subresource `resize`, which changes the resources of a pod's containers while they run.

use super::spec;
use crate::ObjectMeta;
use crate::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use crate::field::{Errors, Path, SPEC, list};
use crate::pod::{QosClass, is_mirror, is_sidecar};

/// Keeps everything of the old pod except for the resources of its containers. If containers were added, removed or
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
    let mut kept = before.clone();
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
    if before.resources.as_ref().is_some_and(|shared| shared.requests.is_some() || shared.limits.is_some()) {
        errors.forbidden(&SPEC, "pods with pod-level resources cannot be resized");
    }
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
            validate_container(new, old, name == "initContainers", &path.index(i).child("resources"), errors);
        }
    }
    if without_amounts(spec) != without_amounts(before) {
        errors.forbidden(&SPEC, "only cpu and memory resources are mutable");
    }
}

fn validate_container(new: &Container, old: &Container, initial: bool, path: &Path<'_>, errors: &mut Errors) {
    let (new_resources, old_resources) =
        (new.resources.clone().unwrap_or_default(), old.resources.clone().unwrap_or_default());
    if initial && !is_sidecar(old) {
        if new_resources != old_resources {
            errors.forbidden(path, "resources for non-sidecar init containers are immutable");
        }
        return;
    }
    for (list, new, old) in [
        ("requests", new_resources.requests, old_resources.requests),
        ("limits", new_resources.limits, old_resources.limits),
    ] {
        let new = new.unwrap_or_default();
        if old.iter().flatten().any(|(name, _)| matches!(name.as_str(), "cpu" | "memory") && !new.contains_key(name)) {
            errors.forbidden(&path.child(list), format!("resource {list} cannot be removed"));
        }
    }
}

/// Returns a spec without the parts that a resize may change.
fn without_amounts(spec: &PodSpec) -> PodSpec {
    let mut spec = spec.clone();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        container.resize_policy = None;
        let ResourceRequirements { limits, requests, .. } = container.resources.get_or_insert_default();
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
