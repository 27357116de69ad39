//! Well-known annotations of pods.

use super::volumes::validate_relative;
use crate::ObjectExt;
use crate::core::v1::{AppArmorProfile, Pod, PodSpec};
use crate::field::{Errors, METADATA, Path, list};
use crate::pod::MIRROR;
use std::collections::BTreeMap;

/// Prefix of the per-container annotation that preceded `appArmorProfile`.
pub(in crate::kinds) const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
/// Prefix of the per-container annotation that preceded `seccompProfile`.
pub(in crate::kinds) const SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";
/// The predecessor of the pod's `seccompProfile`.
pub(in crate::kinds) const POD_SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";

/// Validates the annotations of a pod or template.
pub(super) fn validate(annotations: &BTreeMap<String, String>, spec: &PodSpec, path: &Path<'_>, errors: &mut Errors) {
    validate_cost(annotations, path, errors);
    for (key, value) in annotations {
        let path = path.key(key);
        if key == MIRROR && spec.node_name.is_none() {
            errors.invalid_text(&path, value, "must set spec.nodeName if mirror pod annotation is set");
        } else if key == POD_SECCOMP || key.starts_with(SECCOMP) {
            match value.strip_prefix("localhost/") {
                Some(file) => validate_relative(file, &path, errors),
                None if matches!(value.as_str(), "runtime/default" | "docker/default" | "unconfined") => {}
                None => errors.invalid_text(&path, value, "must be a valid seccomp profile"),
            }
        } else if let Some(name) = key.strip_prefix(APP_ARMOR) {
            let container = spec.containers.iter().chain(list(&spec.init_containers)).find(|it| it.name == name);
            let field = container.and_then(|it| it.security_context.as_ref()?.app_armor_profile.as_ref());
            let profile = app_armor(value);
            if container.is_none() {
                errors.invalid_text(&path, name, "container not found");
            } else if profile.is_none() && !value.is_empty() {
                errors.invalid_text(&path, value, "must be a valid AppArmor profile");
            } else if field.is_some() && field != profile.as_ref() {
                errors.forbidden(&path, "must match the container's appArmorProfile");
            }
        }
    }
}

fn validate_cost(annotations: &BTreeMap<String, String>, path: &Path<'_>, errors: &mut Errors) {
    const COST: &str = "controller.kubernetes.io/pod-deletion-cost";
    if let Some(cost) = annotations.get(COST) {
        let plain = cost.trim_start_matches('-') == "0" || !cost.trim_start_matches('-').starts_with('0');
        if cost.parse::<i32>().is_err() || !plain || cost.starts_with('+') {
            errors.invalid_text(&path.key(COST), cost, "must be a 32bit integer");
        }
    }
}

/// Validates the annotations of an updated pod, some of which are immutable.
pub(super) fn validate_update(new: &Pod, old: &Pod, spec: &PodSpec, errors: &mut Errors) {
    let (new, old, path) = (new.annotations(), old.annotations(), METADATA.child("annotations"));
    validate(new, spec, &path, errors);
    for key in new.keys().chain(old.keys()).filter(|key| *key == MIRROR || key.starts_with(APP_ARMOR)) {
        if new.get(key) != old.get(key) {
            errors.forbidden(&path.key(key), "may not be added, changed or removed");
        }
    }
}

/// Copies the AppArmor profiles in a new pod's annotations to its containers, where nodes read them.
pub(super) fn copy_app_armor(pod: &mut Pod) {
    let (Some(annotations), Some(spec)) = (&pod.metadata.annotations, &mut pod.spec) else { return };
    let shared = spec.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        let profile = annotations.get(&format!("{APP_ARMOR}{}", container.name)).and_then(|value| app_armor(value));
        if let Some(profile) = profile.filter(|profile| Some(profile) != shared) {
            container.security_context.get_or_insert_default().app_armor_profile.get_or_insert(profile);
        }
    }
}

fn app_armor(annotation: &str) -> Option<AppArmorProfile> {
    let (kind, localhost_profile) = match annotation {
        "runtime/default" => ("RuntimeDefault", None),
        "unconfined" => ("Unconfined", None),
        _ => ("Localhost", Some(annotation.strip_prefix("localhost/")?.to_owned())),
    };
    Some(AppArmorProfile { type_: kind.to_owned(), localhost_profile })
}
