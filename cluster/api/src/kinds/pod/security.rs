//! Validation of security contexts: those of pods and those of containers.

use super::volumes::validate_relative;
use crate::core::v1::{AppArmorProfile, PodSecurityContext, PodSpec, SeccompProfile, SecurityContext};
use crate::field::{Errors, Path, list, shown, text};
use crate::names;
use std::collections::BTreeSet;

/// The kinds of profiles that confine a container.
const PROFILES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];

/// Maximum length of an AppArmor profile's name, the same as for a path.
const MAX_PROFILE_BYTES: usize = 4095;

/// Length limit of the name of a sysctl.
const MAX_SYSCTL_BYTES: usize = 253;

/// Validates the security context of a pod.
pub(super) fn validate_pod(spec: &PodSpec, path: &Path<'_>, errors: &mut Errors) {
    let Some(context) = &spec.security_context else { return };
    for (name, id) in
        [("fsGroup", context.fs_group), ("runAsUser", context.run_as_user), ("runAsGroup", context.run_as_group)]
    {
        validate_id(id, &path.child(name), errors);
    }
    for (i, id) in list(&context.supplemental_groups).iter().enumerate() {
        validate_id(Some(*id), &path.child("supplementalGroups").index(i), errors);
    }
    if spec.share_process_namespace == Some(true) && spec.host_pid == Some(true) {
        let why = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.invalid(&path.child("shareProcessNamespace"), true, why);
    }
    validate_sysctls(spec, context, &path.child("sysctls"), errors);
    validate_seccomp(context.seccomp_profile.as_ref(), &path.child("seccompProfile"), errors);
    validate_app_armor(context.app_armor_profile.as_ref(), &path.child("appArmorProfile"), errors);
    for (name, value, allowed) in [
        ("fsGroupChangePolicy", &context.fs_group_change_policy, &["Always", "OnRootMismatch"][..]),
        ("supplementalGroupsPolicy", &context.supplemental_groups_policy, &["Merge", "Strict"]),
        ("seLinuxChangePolicy", &context.se_linux_change_policy, &["Recursive"]),
    ] {
        if let Some(value) = value.as_deref().filter(|value| !allowed.contains(value)) {
            errors.not_supported(&path.child(name), value, allowed);
        }
    }
}

fn validate_sysctls(spec: &PodSpec, context: &PodSecurityContext, path: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (i, sysctl) in list(&context.sysctls).iter().enumerate() {
        let (path, name) = (path.index(i), sysctl.name.as_str());
        let path = path.child("name");
        if name.is_empty() {
            errors.required(&path, "");
        } else if !is_sysctl(name) {
            let segment = "[a-z0-9]([-_a-z0-9]*[a-z0-9])?";
            let form = format!("^({segment}[\\./])*{segment}$");
            errors.invalid_text(
                &path,
                name,
                format!("must have at most {MAX_SYSCTL_BYTES} characters and match regex {form}"),
            );
        } else if !seen.insert(name) {
            errors.duplicate(&path, name);
        }
        match namespace(name) {
            Some(Namespace::Net) if spec.host_network == Some(true) => {
                errors.invalid_text(&path, name, "may not be specified when 'hostNetwork' is true");
            }
            Some(Namespace::Ipc) if spec.host_ipc == Some(true) => {
                errors.invalid_text(&path, name, "may not be specified when 'hostIPC' is true");
            }
            Some(Namespace::Net | Namespace::Ipc) | None => {}
        }
    }
}

/// Returns whether a name has the form of a sysctl, with dots or slashes between its segments.
fn is_sysctl(name: &str) -> bool {
    let is_alphanumeric = |byte: Option<&u8>| byte.is_some_and(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'));
    let is_segment = |segment: &str| {
        let bytes = segment.as_bytes();
        is_alphanumeric(bytes.first())
            && is_alphanumeric(bytes.last())
            && bytes.iter().all(|byte| matches!(byte, b'-' | b'_') || is_alphanumeric(Some(byte)))
    };
    name.len() <= MAX_SYSCTL_BYTES && name.split(['.', '/']).all(is_segment)
}

/// The kernel's namespace to which a sysctl belongs.
enum Namespace {
    Net,
    Ipc,
}

/// Returns the namespace of a sysctl, unless it belongs to the whole machine.
fn namespace(name: &str) -> Option<Namespace> {
    const IPC: [&str; 10] =
        ["sem", "shmall", "shmmax", "shmmni", "shm_rmid_forced", "shm", "msgmax", "msgmnb", "msgmni", "msg"];
    // The first dot or slash determines the separator.
    let separator = name.find(['.', '/']).map_or('.', |at| if name.as_bytes()[at] == b'/' { '/' } else { '.' });
    let (first, rest) = name.split_once(separator)?;
    match first {
        "net" => Some(Namespace::Net),
        "kernel" if IPC.contains(&rest) => Some(Namespace::Ipc),
        "fs" if rest.strip_prefix("mqueue").is_some_and(|rest| rest.starts_with(separator)) => Some(Namespace::Ipc),
        _ => None,
    }
}

fn validate_seccomp(profile: Option<&SeccompProfile>, path: &Path<'_>, errors: &mut Errors) {
    let Some(profile) = profile else { return };
    match profile.type_.as_str() {
        "" => errors.required(&path.child("type"), "type is required when seccompProfile is set"),
        kind if !PROFILES.contains(&kind) => errors.not_supported(&path.child("type"), kind, &PROFILES),
        _ => {}
    }
    let path = path.child("localhostProfile");
    match (&profile.localhost_profile, profile.type_ == "Localhost") {
        (None, true) => errors.required(&path, "must be set when seccomp type is Localhost"),
        (Some(file), true) => validate_relative(file, &path, errors),
        (Some(file), false) => errors.invalid_text(&path, file, "can only be set when seccomp type is Localhost"),
        (None, false) => {}
    }
}

fn validate_app_armor(profile: Option<&AppArmorProfile>, path: &Path<'_>, errors: &mut Errors) {
    let Some(profile) = profile else { return };
    let own = path.child("localhostProfile");
    let name = text(&profile.localhost_profile);
    match profile.type_.as_str() {
        "" => errors.required(&path.child("type"), "type is required when appArmorProfile is set"),
        "Localhost" => {
            if name.trim() != name {
                errors.invalid_text(&own, name, "must not be padded with whitespace");
            } else if name.is_empty() {
                errors.required(&own, "must be set when AppArmor type is Localhost");
            }
            if name.len() > MAX_PROFILE_BYTES {
                errors.too_long(&own, MAX_PROFILE_BYTES);
            }
        }
        kind if !PROFILES.contains(&kind) => errors.not_supported(&path.child("type"), kind, &PROFILES),
        _ if profile.localhost_profile.is_some() => {
            errors.invalid_text(&own, name, "can only be set when AppArmor type is Localhost");
        }
        _ => {}
    }
}

/// Validates the security context of a container.
pub(super) fn validate_container(context: &SecurityContext, host_users: bool, path: &Path<'_>, errors: &mut Errors) {
    validate_id(context.run_as_user, &path.child("runAsUser"), errors);
    validate_id(context.run_as_group, &path.child("runAsGroup"), errors);
    if let Some(mount) = &context.proc_mount
        && !matches!(mount.as_str(), "Default" | "Unmasked")
    {
        errors.not_supported(&path.child("procMount"), mount, &["Default", "Unmasked"]);
    }
    validate_seccomp(context.seccomp_profile.as_ref(), &path.child("seccompProfile"), errors);
    validate_app_armor(context.app_armor_profile.as_ref(), &path.child("appArmorProfile"), errors);
    if host_users && text(&context.proc_mount) == "Unmasked" {
        errors.invalid_text(&path.child("procMount"), "Unmasked", "`hostUsers` must be false to use `Unmasked`");
    }
    if context.allow_privilege_escalation == Some(false) {
        if context.privileged == Some(true) {
            let why = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            errors.invalid(path, shown(context), why);
        }
        let added = context.capabilities.as_ref().map(|capabilities| list(&capabilities.add)).unwrap_or_default();
        if added.iter().any(|capability| capability == "CAP_SYS_ADMIN") {
            let why = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
            errors.invalid(path, shown(context), why);
        }
    }
}

/// Validates the id of a user or group.
fn validate_id(id: Option<i64>, path: &Path<'_>, errors: &mut Errors) {
    let largest = i64::from(i32::MAX);
    if let Some(id) = id.filter(|id| !(0..=largest).contains(id)) {
        errors.invalid(path, id, names::between(0, largest));
    }
}
