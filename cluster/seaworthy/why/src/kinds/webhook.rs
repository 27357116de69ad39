//! Admission webhooks that stand in the way of a write.

use super::{follow, service};
use crate::finding::{Finding, Role, Subject};
use crate::view::{Read, View, items, or_empty, text};
use admission::{Configuration, Objects, Operation, Request};
use api::codec::Encode;
use api::core::v1::{Namespace, Service};
use api::{ObjectMeta, Resource};
use serde_json::{Value, json};

const VALIDATING: &str = "ValidatingWebhookConfiguration";

/// Returns all webhooks that can be seen, each with its configuration.
fn all<'a>(view: &View<'a>) -> Vec<(Subject, &'a Value)> {
    let mut webhooks = Vec::new();
    let kinds = ["MutatingWebhookConfiguration", VALIDATING];
    for resource in kinds.iter().filter_map(|kind| api::resource::find(admission::GROUP, kind)) {
        for configuration in view.values(Read::json(resource, "", "")).unwrap_or_default() {
            let subject = Subject::named(resource, "", text(&configuration["metadata"]["name"]));
            webhooks.extend(items(&configuration["webhooks"]).map(|webhook| (subject.clone(), webhook)));
        }
    }
    webhooks
}

/// Explains the failed call that a refusal reports, if the webhook is still down.
pub(super) fn named_in(view: &View<'_>, refusal: &str) -> Option<Finding> {
    let name = refusal.split_once("failed calling webhook \"")?.1.split('"').next()?;
    let mut named = all(view).into_iter().filter(|(_, webhook)| webhook["name"] == name);
    named.find_map(|(configuration, webhook)| down(view, &configuration, webhook))
}

/// Returns the webhooks that a write to an object has to pass. Those that are down are causes, the others notes.
pub(super) fn guarding(
    view: &View<'_>,
    operation: Operation,
    resource: &Resource,
    metadata: &ObjectMeta,
) -> Vec<Finding> {
    let webhooks = all(view);
    let namespace = metadata.namespace.as_ref().filter(|_| !webhooks.is_empty());
    let namespace = namespace.and_then(|name| view.get::<Namespace>("", name).ok()?).map(Encode::to_value);
    let object = json!({"metadata": metadata.to_value()});
    let objects = Objects { object: (operation != Operation::Delete).then_some(&object), old: Some(&object) };
    let request = Request {
        operation,
        resource,
        subresource: "",
        kind: resource,
        equivalents: &[],
        name: or_empty(&metadata.name),
        namespace: or_empty(&metadata.namespace),
        namespace_object: namespace.as_ref(),
        user: &Default::default(),
        dry_run: false,
        options: &Value::Null,
    };
    // Mutating webhooks are matched in the same way as validating ones.
    let matching = webhooks.into_iter().filter(|(_, webhook)| {
        let alone = Configuration::default().rebuilt([&json!({"kind": VALIDATING, "webhooks": [webhook]})]);
        alone.validating_webhooks(&request, objects).is_ok_and(|matched| !matched.is_empty())
    });
    let findings = matching.map(|(configuration, webhook)| match down(view, &configuration, webhook) {
        // Match conditions may depend on the user, who is unknown.
        Some(finding) if items(&webhook["matchConditions"]).next().is_some() => Finding { role: Role::Note, ..finding },
        Some(finding) => finding,
        None => {
            let text = format!("has the webhook {}, which can refuse the {}", text(&webhook["name"]), operation.name());
            Finding::note(text).about(configuration)
        }
    });
    findings.collect()
}

/// Returns a cause if all calls of a webhook fail, and that refuses requests.
pub(super) fn down(view: &View<'_>, configuration: &Subject, webhook: &Value) -> Option<Finding> {
    if webhook["failurePolicy"] == "Ignore" {
        return None;
    }
    let backend = dead_backend(view, &webhook["clientConfig"]["service"])?;
    let text = format!("has the webhook {} with failurePolicy Fail, which is down", text(&webhook["name"]));
    let next = "restore its Service; if its software was uninstalled, delete this configuration";
    Some(Finding::cause(text, next).about(configuration.clone()).with([backend]))
}

/// Explains why the API server cannot call the Service that a reference names, if that is certain.
pub(super) fn dead_backend(view: &View<'_>, reference: &Value) -> Option<Finding> {
    let namespace = reference["namespace"].as_str()?;
    let name = reference["name"].as_str()?;
    if let Some(found) = view.get::<Service>(namespace, name).ok()? {
        let spec = found.spec.as_ref().filter(|it| it.external_name.is_none())?;
        let port = reference["port"].as_i64().unwrap_or(443);
        if spec.ports.iter().flatten().all(|it| i64::from(it.port) != port) {
            let next = "add the port, or correct the reference to it";
            return Some(Finding::cause(format!("has no port {port}"), next).about(Subject::of(found)));
        }
        if service::ready_endpoints(view, found).ok()? > 0 {
            return None;
        }
    }
    Some(follow::<Service>(view, namespace, name))
}
