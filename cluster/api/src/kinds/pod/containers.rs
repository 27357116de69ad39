//! Validation of containers: names, images, ports, environment and resources.

use super::super::amounts;
use super::super::rules::parts;
use super::volumes::{validate_field_ref, validate_resource_ref};
use super::{handlers, mounts, resources, security};
use crate::IntOrString;
use crate::codec::{Decode, Encode};
use crate::core::v1::{Container, ContainerPort, EnvFromSource, EnvVar, PodSpec, Volume};
use crate::field::{Errors, Path, list, text};
use crate::names;
use std::collections::{BTreeMap, BTreeSet};

/// Properties that all containers of a pod share.
struct Shared<'a> {
    volumes: BTreeMap<&'a str, &'a Volume>,
    claims: BTreeSet<&'a str>,
    host_users: bool,
    grace_seconds: i64,
    restart_policy: &'a str,
}

/// Validates the containers of a pod.
pub(super) fn validate(spec: &PodSpec, path: &Path<'_>, errors: &mut Errors) {
    let shared = Shared {
        volumes: list(&spec.volumes).iter().map(|volume| (volume.name.as_str(), volume)).collect(),
        claims: list(&spec.resource_claims).iter().map(|claim| claim.name.as_str()).collect(),
        host_users: spec.host_users != Some(false),
        grace_seconds: spec.termination_grace_period_seconds.unwrap_or_default(),
        restart_policy: text(&spec.restart_policy),
    };
    let regular = path.child("containers");
    if spec.containers.is_empty() {
        errors.required(&regular, "");
    }
    let mut seen = BTreeSet::new();
    for (i, container) in spec.containers.iter().enumerate() {
        let path = regular.index(i);
        validate_common(container, &shared, &path, errors);
        if !seen.insert(container.name.as_str()) {
            errors.duplicate(&path.child("name"), &container.name);
        }
        handlers::validate(container, shared.grace_seconds, &path, errors);
        validate_own_policy(container, &path, errors);
    }
    validate_host_ports(&spec.containers, &regular, errors);
    let init = path.child("initContainers");
    for (i, container) in list(&spec.init_containers).iter().enumerate() {
        let path = init.index(i);
        validate_common(container, &shared, &path, errors);
        validate_own_policy(container, &path, errors);
        if !seen.insert(container.name.as_str()) {
            errors.duplicate(&path.child("name"), &container.name);
        }
        validate_host_ports(std::slice::from_ref(container), &init, errors);
        if crate::pod::is_sidecar(container) {
            handlers::validate(container, shared.grace_seconds, &path, errors);
        } else {
            for (name, given) in [
                ("lifecycle", container.lifecycle.is_some()),
                ("livenessProbe", container.liveness_probe.is_some()),
                ("readinessProbe", container.readiness_probe.is_some()),
                ("startupProbe", container.startup_probe.is_some()),
            ] {
                if given {
                    errors.forbidden(
                        &path.child(name),
                        "may not be set for init containers without restartPolicy=Always",
                    );
                }
            }
        }
    }
    validate_ephemeral(spec, &shared, &seen, path, errors);
}

/// Validates a container's own restart policy and its rules by exit code, as in KEP-5307.
fn validate_own_policy(container: &Container, path: &Path<'_>, errors: &mut Errors) {
    if let Some(policy) = &container.restart_policy {
        errors.supported(&path.child("restartPolicy"), policy, &["Always", "Never", "OnFailure"]);
    }
    if container.restart_policy_rules.is_some() {
        parts::check("core/RestartRules", container, path, errors);
    }
}

fn validate_ephemeral(
    spec: &PodSpec,
    shared: &Shared<'_>,
    names: &BTreeSet<&str>,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let mut all = names.clone();
    let ephemeral = path.child("ephemeralContainers");
    for (i, container) in list(&spec.ephemeral_containers).iter().enumerate() {
        let path = ephemeral.index(i);
        validate_common(&Container::from_json(&container.to_json()).unwrap_or_default(), shared, &path, errors);
        if !all.insert(container.name.as_str()) {
            errors.duplicate(&path.child("name"), &container.name);
        }
        let target = text(&container.target_container_name);
        if !target.is_empty() && !names.contains(target) {
            errors.not_found(&path.child("targetContainerName"), target);
        }
        parts::check("core/EphemeralContainer", container, &path, errors);
    }
}

fn validate_name(name: &str, path: &Path<'_>, errors: &mut Errors) {
    if name.is_empty() {
        errors.required(&path.child("name"), "");
    } else {
        errors.each(&path.child("name"), name, names::dns1123_label(name));
    }
}

fn validate_common(container: &Container, shared: &Shared<'_>, path: &Path<'_>, errors: &mut Errors) {
    validate_name(&container.name, path, errors);
    if text(&container.image).is_empty() {
        errors.required(&path.child("image"), "");
    }
    let policy = text(&container.termination_message_policy);
    errors.one_of(&path.child("terminationMessagePolicy"), policy, &["File", "FallbackToLogsOnError"]);
    validate_ports(list(&container.ports), &path.child("ports"), errors);
    validate_env(list(&container.env), shared, &path.child("env"), errors);
    validate_env_from(list(&container.env_from), &path.child("envFrom"), errors);
    mounts::validate(container, &shared.volumes, path, errors);
    let policy = text(&container.image_pull_policy);
    errors.one_of(&path.child("imagePullPolicy"), policy, &["Always", "IfNotPresent", "Never"]);
    if let Some(resources) = &container.resources {
        amounts::validate_requirements(resources, &path.child("resources"), errors);
        resources::validate_claims(list(&resources.claims), &shared.claims, &path.child("resources.claims"), errors);
    }
    validate_resize(container, shared, path, errors);
    if let Some(context) = &container.security_context {
        security::validate_container(context, shared.host_users, &path.child("securityContext"), errors);
    }
}

fn validate_resize(container: &Container, shared: &Shared<'_>, path: &Path<'_>, errors: &mut Errors) {
    let path = path.child("resizePolicy");
    let mut seen = BTreeSet::new();
    for (i, resize) in list(&container.resize_policy).iter().enumerate() {
        if !seen.insert(resize.resource_name.as_str()) {
            errors.duplicate(&path.index(i), &resize.resource_name);
        }
        errors.one_of(&path, &resize.resource_name, &["cpu", "memory"]);
        errors.one_of(&path, &resize.restart_policy, &["NotRequired", "RestartContainer"]);
        if shared.restart_policy == "Never" && resize.restart_policy != "NotRequired" {
            errors.invalid_text(&path, &resize.restart_policy, "must be 'NotRequired' when `restartPolicy` is 'Never'");
        }
    }
}

fn validate_ports(ports: &[ContainerPort], path: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (i, port) in ports.iter().enumerate() {
        let path = path.index(i);
        let name = text(&port.name);
        if !name.is_empty() {
            let wrong = names::port_name(name);
            if wrong.is_empty() && !seen.insert(name) {
                errors.duplicate(&path.child("name"), name);
            }
            errors.each(&path.child("name"), name, wrong);
        }
        if port.container_port == 0 {
            errors.required(&path.child("containerPort"), "");
        } else {
            validate_port_number(port.container_port, &path.child("containerPort"), errors);
        }
        if let Some(port) = port.host_port.filter(|port| *port != 0) {
            validate_port_number(port, &path.child("hostPort"), errors);
        }
        errors.one_of(&path.child("protocol"), text(&port.protocol), &["SCTP", "TCP", "UDP"]);
    }
}

/// Validates the number of a port.
pub(in super::super) fn validate_port_number(port: i32, path: &Path<'_>, errors: &mut Errors) {
    for why in names::port_number(i64::from(port)) {
        errors.invalid(path, port, &why);
    }
}

/// Validates the number or name of a port.
pub(in super::super) fn validate_port(port: &IntOrString, path: &Path<'_>, errors: &mut Errors) {
    match port {
        IntOrString::Int(number) => validate_port_number(*number, path, errors),
        IntOrString::String(name) => errors.each(path, name, names::port_name(name)),
    }
}

fn validate_host_ports(containers: &[Container], path: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (i, container) in containers.iter().enumerate() {
        for (j, port) in list(&container.ports).iter().enumerate() {
            let Some(host_port) = port.host_port.filter(|port| *port != 0) else { continue };
            let claim = format!("{}/{}/{host_port}", text(&port.protocol), text(&port.host_ip));
            if !seen.insert(claim.clone()) {
                errors.duplicate(&path.index(i).child("ports").index(j).child("hostPort"), &claim);
            }
        }
    }
}

fn validate_env(env: &[EnvVar], shared: &Shared<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (i, variable) in env.iter().enumerate() {
        let path = path.index(i);
        if variable.name.is_empty() {
            errors.required(&path.child("name"), "");
        } else {
            errors.each(&path.child("name"), &variable.name, names::env_name(&variable.name));
        }
        if variable.value_from.is_some() {
            validate_env_source(variable, shared, &path.child("valueFrom"), errors);
        }
    }
}

fn validate_env_source(variable: &EnvVar, shared: &Shared<'_>, path: &Path<'_>, errors: &mut Errors) {
    const FIELDS: &[&str] = &[
        "metadata.name",
        "metadata.namespace",
        "metadata.uid",
        "spec.nodeName",
        "spec.serviceAccountName",
        "status.hostIP",
        "status.hostIPs",
        "status.podIP",
        "status.podIPs",
    ];
    let Some(from) = &variable.value_from else { return };
    let mut given = 0;
    if let Some(field) = &from.field_ref {
        given += 1;
        validate_field_ref(field, FIELDS, &path.child("fieldRef"), errors);
    }
    if let Some(resource) = &from.resource_field_ref {
        given += 1;
        validate_resource_ref(resource, false, &path.child("resourceFieldRef"), errors);
    }
    let keyed = [
        ("configMapKeyRef", from.config_map_key_ref.as_ref().map(|key| (&key.name, &key.key))),
        ("secretKeyRef", from.secret_key_ref.as_ref().map(|key| (&key.name, &key.key))),
    ];
    for (field, reference) in keyed {
        let Some((name, key)) = reference else { continue };
        given += 1;
        let path = path.child(field);
        errors.each(&path.child("name"), name, names::dns1123_subdomain(name));
        if key.is_empty() {
            errors.required(&path.child("key"), "");
        } else {
            errors.each(&path.child("key"), key, names::config_key(key));
        }
    }
    if let Some(file) = &from.file_key_ref {
        given += 1;
        parts::check("core/FileKeySelector", file, &path.child("fileKeyRef"), errors);
        if shared.volumes.get(file.volume_name.as_str()).is_none_or(|volume| volume.empty_dir.is_none()) {
            errors.invalid_text(
                &path.child("fileKeyRef.volumeName"),
                &file.volume_name,
                "must name an emptyDir volume",
            );
        }
    }
    if given == 0 {
        let why =
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`";
        errors.invalid_text(path, "", why);
    }
    if !text(&variable.value).is_empty() {
        if given != 0 {
            errors.invalid_text(path, "", "may not be specified when `value` is not empty");
        }
    } else if given > 1 {
        errors.invalid_text(path, "", "may not have more than one field specified at a time");
    }
}

fn validate_env_from(sources: &[EnvFromSource], path: &Path<'_>, errors: &mut Errors) {
    for (i, source) in sources.iter().enumerate() {
        let path = path.index(i);
        let prefix = text(&source.prefix);
        if !prefix.is_empty() {
            errors.each(&path.child("prefix"), prefix, names::env_name(prefix));
        }
        let mut given = 0;
        for (field, name) in [
            ("configMapRef", source.config_map_ref.as_ref().map(|reference| &reference.name)),
            ("secretRef", source.secret_ref.as_ref().map(|reference| &reference.name)),
        ] {
            let Some(name) = name else { continue };
            given += 1;
            let path = path.child(field);
            if name.is_empty() {
                errors.required(&path.child("name"), "");
            } else {
                errors.each(&path.child("name"), name, names::dns1123_subdomain(name));
            }
        }
        if given == 0 {
            errors.invalid_text(&path, "", "must specify one of: `configMapRef` or `secretRef`");
        } else if given > 1 {
            errors.invalid_text(&path, "", "may not have more than one field specified at a time");
        }
    }
}
