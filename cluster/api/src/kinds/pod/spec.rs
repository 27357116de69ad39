//! Validation of a pod's spec, in pods and in templates.

use super::super::meta::{validate_annotations, validate_labels};
use super::super::rules::parts;
use super::{annotations, containers, resources, scheduling, security, volumes};
use crate::core::v1::{PodDNSConfig, PodSpec, PodTemplateSpec};
use crate::field::{Errors, Path, list, shown, text};
use crate::names;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of name servers, as in libc's resolver.
const MAX_NAMESERVERS: usize = 3;
/// Maximum number of search domains, as in libc's resolver.
const MAX_SEARCHES: usize = 32;
/// Maximum length of the space-separated search domains, as in libc.
const MAX_SEARCH_BYTES: usize = 2048;

/// Validates a pod template.
pub(in super::super) fn validate_template(template: &PodTemplateSpec, path: &Path<'_>, errors: &mut Errors) {
    let empty = BTreeMap::new();
    let metadata = template.metadata.as_ref();
    let labels = metadata.and_then(|metadata| metadata.labels.as_ref()).unwrap_or(&empty);
    let annotations = metadata.and_then(|metadata| metadata.annotations.as_ref()).unwrap_or(&empty);
    validate_labels(labels, &path.child("labels"), errors);
    validate_annotations(annotations, &path.child("annotations"), errors);
    let spec = template.spec.clone().unwrap_or_default();
    annotations::validate(annotations, &spec, &path.child("annotations"), errors);
    validate(&spec, false, &path.child("spec"), errors);
    if !list(&spec.ephemeral_containers).is_empty() {
        errors.forbidden(&path.child("spec.ephemeralContainers"), "ephemeral containers not allowed in pod template");
    }
}

/// Validates a spec.
pub(super) fn validate(spec: &PodSpec, is_pod: bool, path: &Path<'_>, errors: &mut Errors) {
    if spec.termination_grace_period_seconds.is_none() {
        errors.required(&path.child("terminationGracePeriodSeconds"), "");
    }
    volumes::validate(list(&spec.volumes), &path.child("volumes"), errors);
    containers::validate(spec, path, errors);
    resources::validate_pod(spec, path, errors);
    validate_host_network(spec, is_pod, path, errors);
    let policy = text(&spec.restart_policy);
    errors.one_of(&path.child("restartPolicy"), policy, &["Always", "OnFailure", "Never"]);
    let dns = &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    errors.one_of(&path.child("dnsPolicy"), text(&spec.dns_policy), dns);
    security::validate_pod(spec, &path.child("securityContext"), errors);
    scheduling::validate(spec, path, errors);
    validate_dns(spec.dns_config.as_ref(), text(&spec.dns_policy), &path.child("dnsConfig"), errors);
    for (i, gate) in list(&spec.readiness_gates).iter().enumerate() {
        let kind = &gate.condition_type;
        errors.each(&path.child("readinessGates").index(i).child("conditionType"), kind, names::qualified_name(kind));
    }
    let mut seen = BTreeSet::new();
    for (i, gate) in list(&spec.scheduling_gates).iter().enumerate() {
        let gates = path.child("schedulingGates");
        errors.each(&gates.index(i), &gate.name, names::qualified_name(&gate.name));
        if !seen.insert(gate.name.as_str()) {
            errors.duplicate(&gates.index(i), &gate.name);
        }
    }
    validate_names(spec, path, errors);
    let largest = i64::from(i32::MAX);
    if let Some(seconds) = spec.active_deadline_seconds.filter(|seconds| !(1..=largest).contains(seconds)) {
        errors.invalid(&path.child("activeDeadlineSeconds"), seconds, names::between(1, largest));
    }
    for (i, alias) in list(&spec.host_aliases).iter().enumerate() {
        let aliases = path.child("hostAliases");
        let path = aliases.index(i);
        errors.each(&path.child("ip"), &alias.ip, names::ip(&alias.ip));
        for (j, name) in list(&alias.hostnames).iter().enumerate() {
            errors.each(&path.child("hostnames").index(j), name, names::dns1123_subdomain(name));
        }
    }
    if let Some(policy) = &spec.preemption_policy {
        errors.one_of(&path.child("preemptionPolicy"), policy, &["PreemptLowerPriority", "Never"]);
    }
    // Few pods have any of these fields, so the others skip the conversion.
    if spec.os.is_some()
        || spec.host_users.is_some()
        || spec.hostname_override.is_some()
        || spec.resource_claims.is_some()
    {
        parts::check("core/RarePodSpec", spec, path, errors);
    }
}

fn validate_names(spec: &PodSpec, path: &Path<'_>, errors: &mut Errors) {
    type Check = fn(&str) -> Vec<String>;
    let checked: [(&str, &Option<String>, Check); 6] = [
        ("serviceAccountName", &spec.service_account_name, names::dns1123_subdomain),
        ("nodeName", &spec.node_name, names::dns1123_subdomain),
        ("hostname", &spec.hostname, names::dns1123_label),
        ("subdomain", &spec.subdomain, names::dns1123_label),
        ("priorityClassName", &spec.priority_class_name, names::dns1123_subdomain),
        ("runtimeClassName", &spec.runtime_class_name, names::dns1123_subdomain),
    ];
    for (name, value, check) in checked {
        if let Some(value) = value {
            errors.each(&path.child(name), value, check(value));
        }
    }
}

/// Checks that ports in the host's network equal the host ports. Templates may omit those: their pods get defaults.
fn validate_host_network(spec: &PodSpec, is_pod: bool, path: &Path<'_>, errors: &mut Errors) {
    if spec.host_network != Some(true) {
        return;
    }
    let containers = path.child("containers");
    for (i, container) in spec.containers.iter().enumerate() {
        for (j, port) in list(&container.ports).iter().enumerate() {
            let host = port.host_port.unwrap_or_default();
            if (is_pod || host != 0) && host != port.container_port {
                let path = containers.index(i);
                let why = "must match `containerPort` when `hostNetwork` is true";
                errors.invalid(&path.child("ports").index(j).child("hostPort"), host, why);
            }
        }
    }
}

fn validate_dns(config: Option<&PodDNSConfig>, policy: &str, path: &Path<'_>, errors: &mut Errors) {
    let Some(config) = config else {
        if policy == "None" {
            errors.required(path, "must provide `dnsConfig` when `dnsPolicy` is None");
        }
        return;
    };
    let (servers, searches) = (list(&config.nameservers), list(&config.searches));
    let (servers_path, searches_path) = (path.child("nameservers"), path.child("searches"));
    if policy == "None" && servers.is_empty() {
        errors.required(&servers_path, "must provide at least one DNS nameserver when `dnsPolicy` is None");
        return;
    }
    if servers.len() > MAX_NAMESERVERS {
        errors.invalid(
            &servers_path,
            shown(&servers),
            format!("must not have more than {MAX_NAMESERVERS} nameservers"),
        );
    }
    for (i, server) in servers.iter().enumerate() {
        errors.each(&servers_path.index(i), server, names::ip(server));
    }
    if searches.len() > MAX_SEARCHES {
        errors.invalid(
            &searches_path,
            shown(&searches),
            format!("must not have more than {MAX_SEARCHES} search paths"),
        );
    }
    if searches.join(" ").len() > MAX_SEARCH_BYTES {
        let why =
            format!("must not have more than {MAX_SEARCH_BYTES} characters (including spaces) in the search list");
        errors.invalid(&searches_path, shown(&searches), &why);
    }
    for (i, search) in searches.iter().enumerate().filter(|(_, search)| *search != ".") {
        let search = search.strip_suffix('.').unwrap_or(search);
        // Names of service records can have underscores.
        let wrong = names::dns1123_subdomain(&search.replace('_', "a"));
        errors.each(&searches_path.index(i), search, wrong);
    }
    for (i, option) in list(&config.options).iter().enumerate() {
        if text(&option.name).is_empty() {
            errors.required(&path.child("options").index(i), "must not be empty");
        }
    }
}
