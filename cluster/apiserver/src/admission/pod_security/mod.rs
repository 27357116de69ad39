//! Enforces the level of the Pod Security Standards that the labels of a pod's namespace select: upstream's admission
//! plugin `PodSecurity`.
//!
//! ```text
//! labels of the namespace ──policy──▶ levels and versions ┐
//! pod, or the template of a controller ───────────────────┴─checks──▶ refusal, warning, audit annotation
//! ```
//!
//! Pods of a namespace without such labels are not even parsed.

mod baseline;
mod checks;
mod namespace;
mod policy;
mod restricted;

use super::{AdmissionRequest, Change, namespaces};
use crate::storage::keys;
use crate::storage::stored::Stored;
use crate::txn::pending::PendingTxn;
use api::Status;
use api::codec::Decode;
use api::core::v1::{Pod, PodSpec, PodTemplateSpec};
use api::resource::Subresource;
use api::status::FieldError;
use checks::{PodView, details, violations};
use memchr::memmem;
use policy::{Level, LevelVersion, PREFIX, Policy};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt::Display;

/// Checks a pod, an object with a pod template, or the labels of a namespace. Returns warnings for the client.
///
/// # Errors
/// 403 if a pod violates the level that its namespace enforces, 422 if a namespace has invalid labels.
pub fn check(request: &AdmissionRequest<'_>, change: Change<'_>, txn: &mut PendingTxn) -> Result<Vec<String>, Status> {
    let Some(new) = change.new else { return Ok(Vec::new()) };
    let template = match request.target.resource.names() {
        ("", "Namespace") => return namespace::check(request, change.old, new),
        ("", "Pod") => return check_pod(request, change.old, new, txn),
        ("", "PodTemplate") => "template",
        ("", "ReplicationController")
        | ("apps", "DaemonSet" | "Deployment" | "ReplicaSet" | "StatefulSet")
        | ("batch", "Job") => "spec.template",
        ("batch", "CronJob") => "spec.jobTemplate.spec.template",
        _ => return Ok(Vec::new()),
    };
    check_template(request, new, template)
}

fn check_pod(
    request: &AdmissionRequest<'_>,
    old: Option<&Stored>,
    new: &Stored,
    txn: &mut PendingTxn,
) -> Result<Vec<String>, Status> {
    match request.target.subresource {
        None | Some(Subresource::EphemeralContainers) => {}
        // Other subresources change no field that the checks read.
        Some(_) => return Ok(Vec::new()),
    }
    if old.is_some() {
        // A create depends on its namespace anyway.
        let key = keys::namespace(&request.target.namespace);
        let revision = request.tree.get(&key).map_or(0, |kv| kv.mod_revision);
        txn.expect(key, revision);
    }
    let Some((policy, errors)) = namespace_policy(request)? else {
        annotate(request, "enforce-policy", "privileged:latest");
        return Ok(Vec::new());
    };
    let Pod { metadata, spec: Some(spec), .. } = new.parse()? else { return Ok(Vec::new()) };
    if let Some(old) = old
        && let Pod { spec: Some(old), .. } = old.parse()?
        && !has_new_images(&old, &spec)
    {
        return Ok(Vec::new());
    }
    let findings = evaluate(&policy, &PodView::new(metadata.annotations.as_ref(), &spec));
    annotate(request, "enforce-policy", policy.enforce);
    report_audit(request, &policy, &findings, &errors);
    if !findings.enforce.is_empty() {
        mark::sometimes!("pod refused by the policy of its namespace");
        let why = format!("violates PodSecurity \"{}\": {}", policy.enforce, findings.enforce);
        return Err(Status::forbidden(&new.resource, &request.target.name, &why));
    }
    Ok(findings.warnings(&policy))
}

/// Checks a pod template. It is never refused; the pods that are created from it are.
fn check_template(request: &AdmissionRequest<'_>, new: &Stored, path: &str) -> Result<Vec<String>, Status> {
    if request.target.subresource.is_some() {
        return Ok(Vec::new());
    }
    let Some((policy, errors)) = namespace_policy(request)? else { return Ok(Vec::new()) };
    if policy.audit.level == Level::Privileged && policy.warn.level == Level::Privileged && errors.is_empty() {
        return Ok(Vec::new());
    }
    let object = new.pick(&[path])?;
    let template = object.pointer(&format!("/{}", path.replace('.', "/"))).map(PodTemplateSpec::from_value);
    let Some(Ok(PodTemplateSpec { metadata, spec: Some(spec) })) = template else { return Ok(Vec::new()) };
    let annotations = metadata.as_ref().and_then(|metadata| metadata.annotations.as_ref());
    let findings = evaluate(&policy, &PodView::new(annotations, &spec));
    report_audit(request, &policy, &findings, &errors);
    Ok(findings.warnings(&policy))
}

/// Returns the policy of the object's namespace, and errors of its labels, unless it allows everything.
fn namespace_policy(request: &AdmissionRequest<'_>) -> Result<Option<(Policy, Vec<FieldError>)>, Status> {
    let Some(kv) = request.tree.get(&keys::namespace(&request.target.namespace)) else { return Ok(None) };
    let policy = read_policy(&Stored::of(namespaces(), kv))?;
    Ok(policy.filter(|(policy, errors)| !policy.is_privileged() || !errors.is_empty()))
}

/// Reads the policy from a namespace's labels, and their errors. Returns `None` without parsing the namespace if it has
/// no such label.
fn read_policy(namespace: &Stored) -> Result<Option<(Policy, Vec<FieldError>)>, Status> {
    #[derive(Deserialize)]
    struct Namespace {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        labels: Option<BTreeMap<String, String>>,
    }
    if memmem::find(namespace.json()?, PREFIX.as_bytes()).is_none() {
        return Ok(None);
    }
    let Namespace { metadata } = namespace.read()?;
    Ok(metadata.labels.map(|labels| Policy::of(&labels)))
}

/// A pod's violations of each mode's level; empty if there are none.
struct Findings {
    enforce: String,
    audit: String,
    warn: String,
}

impl Findings {
    fn warnings(self, policy: &Policy) -> Vec<String> {
        let warning = format!("would violate PodSecurity \"{}\": {}", policy.warn, self.warn);
        if self.warn.is_empty() { Vec::new() } else { vec![warning] }
    }
}

fn evaluate(policy: &Policy, pod: &PodView<'_>) -> Findings {
    // Often all modes have the same level.
    let mut known: BTreeMap<LevelVersion, String> = BTreeMap::new();
    let mut find = |rule| known.entry(rule).or_insert_with(|| details(&violations(rule, pod))).clone();
    Findings { enforce: find(policy.enforce), audit: find(policy.audit), warn: find(policy.warn) }
}

/// Reports violations of the audit level and invalid labels, in the audit log and in the server's own.
fn report_audit(request: &AdmissionRequest<'_>, policy: &Policy, findings: &Findings, errors: &[FieldError]) {
    let (user, target) = (&request.user.name, request.target);
    let (resource, namespace, name) = (target.resource.qualified(), &target.namespace, &target.name);
    if !findings.audit.is_empty() {
        let found = &findings.audit;
        annotate(request, "audit-violations", format_args!("would violate PodSecurity \"{}\": {found}", policy.audit));
        tracing::info!(user, resource, namespace, name, "{PREFIX}audit-violations: {found}");
    }
    if !errors.is_empty() {
        let errors = errors.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        annotate(request, "error", format_args!("Failed to parse policy: {errors}"));
        tracing::warn!(namespace, "{PREFIX}error: Failed to parse policy: {errors}");
    }
}

fn annotate(request: &AdmissionRequest<'_>, name: &str, value: impl Display) {
    if let Some(reviews) = request.reviews {
        reviews.annotate(format_args!("{PREFIX}{name}"), value);
    }
}

/// Returns whether an update adds a container or changes an image. No other mutable field matters to a check, and pods
/// that predate their namespace's policy can still be updated.
fn has_new_images(old: &PodSpec, new: &PodSpec) -> bool {
    fn images(spec: &PodSpec) -> Vec<(&str, Option<&str>)> {
        let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
        containers.map(|container| (&*container.name, container.image.as_deref())).collect()
    }
    let known = |name: &str| old.ephemeral_containers.iter().flatten().find(|container| container.name == name);
    let mut ephemeral = new.ephemeral_containers.iter().flatten();
    images(old) != images(new)
        || ephemeral.any(|container| known(&container.name).is_none_or(|old| old.image != container.image))
}

#[cfg(test)]
mod tests;
