//! Objects that are being deleted: their finalizers, contents and dependents.

use super::{node, storage, webhook};
use crate::finding::{Finding, Subject};
use crate::planner::IF_IT_LASTS;
use crate::view::{Read, Seen, View, or_empty};
use admission::Operation;
use api::core::v1::{Namespace, Pod};
use api::definition::CustomResourceDefinition as Definition;
use api::resource::Kinds;
use api::volume::{CLAIM_PROTECTION, VOLUME_PROTECTION};
use api::{ObjectExt, ObjectMeta, Resource};
use std::sync::Arc;

pub(super) fn examine(view: &View<'_>, resource: &Resource, metadata: &ObjectMeta) -> Finding {
    let subject = Subject::new(resource, metadata);
    let mut findings = match resource.names() {
        ("", "Pod") => stopping(view, resource, metadata),
        ("", "Namespace") => namespace(view, &subject.name),
        _ => Ok(Vec::new()),
    }
    .unwrap_or_default();
    // A finalizer is often meant to stay until the rest is done.
    let mut others = Vec::new();
    for finalizer in metadata.finalizers.iter().flatten() {
        let waits = match finalizer.as_str() {
            CLAIM_PROTECTION if subject.kind == "PersistentVolumeClaim" => storage::claim_in_use(view, &subject),
            VOLUME_PROTECTION if subject.kind == "PersistentVolume" => storage::volume_in_use(view, &subject.name),
            "foregroundDeletion" => Ok(dependents(view, metadata)),
            "customresourcecleanup.apiextensions.k8s.io" => Ok(instances(view, &subject.name)),
            "orphan" | "batch.kubernetes.io/job-tracking" => Ok(Vec::new()),
            _ => {
                others.push(finalizer);
                continue;
            }
        };
        let finding = Finding::waiting(format!("it has the finalizer {finalizer}"));
        findings.push(finding.with(waits.unwrap_or_default()));
    }
    if metadata.finalizers.iter().flatten().next().is_some() {
        let webhooks = webhook::guarding(view, Operation::Update, resource, metadata);
        findings.push(Finding::judged(
            webhooks,
            "removing a finalizer is an update",
            "its finalizers cannot be removed",
        ));
    }
    let is_last = !findings.iter().any(Finding::is_problem);
    let edit = subject.command("kubectl edit");
    findings.extend(others.into_iter().map(|name| foreign_finalizer(name, is_last, &edit)));
    Finding::waiting("is being deleted").with(findings)
}

fn foreign_finalizer(name: &str, is_last: bool, how: &str) -> Finding {
    if !is_last {
        return Finding::note(format!("it also has the finalizer {name}"));
    }
    Finding::cause(
        format!("the finalizer {name} has not been removed"),
        format!("check the controller that owns it; if that is gone, skip its cleanup by removing it with {how}"),
    )
}

/// Explains a pod whose kubelet has not confirmed its end.
fn stopping(view: &View<'_>, resource: &Resource, metadata: &ObjectMeta) -> Seen<Vec<Finding>> {
    let grace_seconds = metadata.deletion_grace_period_seconds.unwrap_or(0);
    let pod = view.get::<Pod>(or_empty(&metadata.namespace), or_empty(&metadata.name))?;
    let Some(pod) = pod.filter(|_| grace_seconds > 0) else { return Ok(Vec::new()) };
    if let Some(outage) = node::outage(view, controllers::pod::node(pod)) {
        return Ok(vec![outage]);
    }
    if !api::pod::is_terminal(pod) && metadata.deletion_timestamp.as_ref().is_some_and(|end| end.0 > view.now) {
        let text = format!("its containers have not stopped, and its grace period of {grace_seconds} s has not ended");
        return Ok(vec![Finding::waiting(text)]);
    }
    let next = "read the log of the agent on its node";
    let finding = match view.events(metadata, &["FailedKillPod"]).first() {
        Some(event) if !api::pod::is_terminal(pod) => Finding::cause(or_empty(&event.message), next),
        _ => Finding::waiting("its node has not confirmed its end").next(next),
    };
    Ok(vec![finding.with(webhook::guarding(view, Operation::Delete, resource, metadata))])
}

fn namespace(view: &View<'_>, name: &str) -> Seen<Vec<Finding>> {
    let Some(namespace) = view.get::<Namespace>("", name)? else { return Ok(Vec::new()) };
    let mut findings = Vec::new();
    let finalizers = namespace.spec.as_ref().and_then(|it| it.finalizers.as_deref()).unwrap_or_default();
    let is_emptied = !finalizers.iter().any(|it| it == "kubernetes");
    if !is_emptied {
        // The controller deletes nothing else while there are pods.
        findings.extend(view.list::<Pod>(name)?.map(|pod| leftover(view, Pod::resource(), &pod.metadata)));
        if findings.is_empty() {
            findings = contents(view, name);
        }
    }
    let how = format!("`kubectl replace --raw /api/v1/namespaces/{name}/finalize -f FILE`");
    findings
        .extend(finalizers.iter().filter(|it| *it != "kubernetes").map(|it| foreign_finalizer(it, is_emptied, &how)));
    Ok(findings)
}

fn contents(view: &View<'_>, namespace: &str) -> Vec<Finding> {
    let kinds = kinds(view);
    let namespaced = kinds.stored().filter(|it| it.namespaced);
    let mut findings: Vec<_> = namespaced.flat_map(|it| leftovers(view, it, namespace, &|_| true)).collect();
    if findings.is_empty() {
        // The controller needs a listing of each kind in the whole cluster, to know that nothing is left.
        let custom = kinds.stored().filter(|it| it.namespaced && api::resource::find(&it.group, &it.kind).is_none());
        findings.extend(custom.flat_map(|it| leftovers(view, it, "", &|_| false)));
    }
    if findings.iter().any(Finding::has_cause) {
        // The controller stops at a refused write, so the rest is only a consequence.
        findings.retain(Finding::has_cause);
    } else {
        findings.push(Finding::waiting("its controller has not finished").next(IF_IT_LASTS));
    }
    findings
}

fn dependents(view: &View<'_>, owner: &ObjectMeta) -> Vec<Finding> {
    let blocks = |object: &ObjectMeta| {
        let mut owners = object.owner_references.iter().flatten();
        owners.any(|it| it.uid == or_empty(&owner.uid) && it.block_owner_deletion == Some(true))
    };
    let namespace = or_empty(&owner.namespace);
    let kinds = kinds(view);
    let possible = kinds.stored().filter(|it| it.kind != "Event" && (it.namespaced || namespace.is_empty()));
    possible.flat_map(|it| leftovers(view, it, namespace, &blocks)).collect()
}

fn instances(view: &View<'_>, definition: &str) -> Vec<Finding> {
    let kinds = kinds(view);
    kinds.stored().filter(|it| it.qualified() == definition).flat_map(|it| leftovers(view, it, "", &|_| true)).collect()
}

/// Returns the kinds in the versions in which the controllers read them.
fn kinds(view: &View<'_>) -> Kinds {
    let definitions = view.list::<Definition>("").into_iter().flatten();
    Kinds::with_custom(definitions.map(|it| it.resources().into_iter().map(Arc::new)))
}

fn leftovers(
    view: &View<'_>,
    resource: &Resource,
    namespace: &str,
    blocks: &dyn Fn(&ObjectMeta) -> bool,
) -> Vec<Finding> {
    match view.metadata(Read::metadata(resource, namespace, "")) {
        Ok(objects) => objects.iter().filter(|it| blocks(it)).map(|it| leftover(view, resource, it)).collect(),
        Err(unseen) if unseen.message.contains("conversion webhook") => {
            let definition = view.values(Read::json(Definition::resource(), "", &resource.qualified()));
            let webhooks = definition.into_iter().flatten().map(|it| &it["spec"]["conversion"]["webhook"]);
            let backend = webhooks.filter_map(|it| webhook::dead_backend(view, &it["clientConfig"]["service"]));
            let text = format!("{} cannot be listed, because their conversion webhook fails", resource.qualified());
            vec![Finding::cause(text, "restore the webhook that their CustomResourceDefinition names").with(backend)]
        }
        Err(_) => Vec::new(),
    }
}

/// Examines an object that a controller has to delete.
fn leftover(view: &View<'_>, resource: &Resource, metadata: &ObjectMeta) -> Finding {
    if metadata.deletion_timestamp.is_some() {
        return super::examine(view, resource, metadata);
    }
    let webhooks = webhook::guarding(view, Operation::Delete, resource, metadata);
    Finding::waiting("is not deleted yet").about(Subject::new(resource, metadata)).with(webhooks)
}
