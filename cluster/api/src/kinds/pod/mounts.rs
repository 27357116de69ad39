//! Validation of a container's mounts and block devices.

use super::volumes::validate_relative;
use crate::core::v1::{Container, Volume, VolumeDevice, VolumeMount};
use crate::field::{Errors, Path, list, text};
use std::collections::{BTreeMap, BTreeSet};

/// Validates how a container uses the `volumes` of its pod.
pub(super) fn validate(container: &Container, volumes: &BTreeMap<&str, &Volume>, path: &Path<'_>, errors: &mut Errors) {
    let devices = list(&container.volume_devices);
    let (mut paths, mounts_path) = (BTreeSet::new(), path.child("volumeMounts"));
    for (i, mount) in list(&container.volume_mounts).iter().enumerate() {
        let path = mounts_path.index(i);
        if mount.name.is_empty() {
            errors.required(&path.child("name"), "");
        }
        if !volumes.contains_key(mount.name.as_str()) {
            errors.not_found(&path.child("name"), &mount.name);
        }
        if mount.mount_path.is_empty() {
            errors.required(&path.child("mountPath"), "");
        }
        if !paths.insert(mount.mount_path.as_str()) {
            errors.invalid_text(&path.child("mountPath"), &mount.mount_path, "must be unique");
        }
        if devices.iter().any(|device| device.name == mount.name) {
            errors.invalid_text(&path.child("name"), &mount.name, "must not already exist in volumeDevices");
        }
        if devices.iter().any(|device| device.device_path == mount.mount_path) {
            let why = "must not already exist as a path in volumeDevices";
            errors.invalid_text(&path.child("mountPath"), &mount.mount_path, why);
        }
        let (sub_path, expression) = (text(&mount.sub_path), text(&mount.sub_path_expr));
        validate_relative(sub_path, &mounts_path.child("subPath"), errors);
        if !expression.is_empty() {
            if !sub_path.is_empty() {
                let why = "subPathExpr and subPath are mutually exclusive";
                errors.invalid_text(&path.child("subPathExpr"), expression, why);
            }
            validate_relative(expression, &mounts_path.child("subPathExpr"), errors);
        }
        validate_options(mount, container, &path, errors);
    }
    validate_devices(devices, volumes, &path.child("volumeDevices"), errors);
}

fn validate_options(mount: &VolumeMount, container: &Container, path: &Path<'_>, errors: &mut Errors) {
    let propagation = mount.mount_propagation.as_deref().unwrap_or("None");
    errors.supported(&path.child("mountPropagation"), propagation, &["Bidirectional", "HostToContainer", "None"]);
    let is_privileged = container.security_context.as_ref().is_some_and(|context| context.privileged == Some(true));
    if propagation == "Bidirectional" && !is_privileged {
        errors.forbidden(&path.child("mountPropagation"), "Bidirectional requires a privileged container");
    }
    let (path, recursive) =
        (path.child("recursiveReadOnly"), mount.recursive_read_only.as_deref().unwrap_or("Disabled"));
    errors.supported(&path, recursive, &["Disabled", "Enabled", "IfPossible"]);
    if matches!(recursive, "Enabled" | "IfPossible") && (mount.read_only != Some(true) || propagation != "None") {
        errors.forbidden(&path, "may only be specified when readOnly is true and mountPropagation is None");
    }
}

fn validate_devices(devices: &[VolumeDevice], volumes: &BTreeMap<&str, &Volume>, path: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (i, device) in devices.iter().enumerate() {
        let path = path.index(i);
        for (name, value) in [("name", &device.name), ("devicePath", &device.device_path)] {
            if value.is_empty() {
                errors.required(&path.child(name), "");
            } else if !seen.insert((name, value)) {
                errors.invalid_text(&path.child(name), value, "must be unique");
            }
        }
        match volumes.get(device.name.as_str()) {
            None => errors.not_found(&path.child("name"), &device.name),
            Some(volume) if volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some() => {}
            Some(_) => errors.invalid_text(&path.child("name"), &device.name, "must name the volume of a claim"),
        }
        if device.device_path.split('/').any(|part| part == "..") {
            errors.invalid_text(&path.child("devicePath"), &device.device_path, "must not contain '..'");
        }
    }
}
