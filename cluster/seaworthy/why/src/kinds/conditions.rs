//! All other kinds, including custom ones: their conditions, and the workloads that they own.

use super::{problems, webhook};
use crate::finding::{Finding, Role, Subject};
use crate::view::{Read, Seen, View, items, or_empty, text};
use api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use api::codec::Decode;
use api::core::v1::{Pod, Service};
use api::{Object, ObjectExt, ObjectMeta, Resource};
use serde_json::Value;

/// Conditions that are True if all is well. The meaning of types in neither list is unknown.
const GOOD: [&str; 9] = [
    "Ready",
    "Available",
    "Established",
    "NamesAccepted",
    "Accepted",
    "Programmed",
    "Synced",
    "AbleToScale",
    "ScalingActive",
];
/// Conditions that are True if there is a problem.
const BAD: [&str; 4] = ["Failed", "Denied", "Degraded", "Stalled"];

pub(super) fn examine(view: &View<'_>, resource: &Resource, metadata: &ObjectMeta) -> Seen<Finding> {
    let subject = Subject::new(resource, metadata);
    let object = view.values(Read::json(resource, &subject.namespace, &subject.name))?.first().unwrap_or(&Value::Null);
    let conditions = items(&object["status"]["conditions"]);
    let mut findings: Vec<Finding> = conditions.filter_map(|it| condition(it, &subject, metadata)).collect();
    if object["status"]["observedGeneration"].as_i64().is_some_and(|it| Some(it) < metadata.generation) {
        findings.push(Finding::waiting("its status is older than its spec").next("check that its controller runs"));
    }
    if let phase @ ("Failed" | "Error") = text(&object["status"]["phase"]) {
        let text = format!("its phase is {phase}: {}", text(&object["status"]["message"]));
        findings.push(Finding::cause(text, format!("read {}", subject.command("kubectl describe"))));
    }
    match resource.names() {
        ("", "Endpoints") if items(&object["subsets"]).all(|it| it["addresses"].is_null()) => {
            let service = super::follow::<Service>(view, &subject.namespace, &subject.name);
            findings.push(Finding::waiting("it has no ready address").with([service]));
        }
        (admission::GROUP, _) => {
            let down = items(&object["webhooks"]).filter_map(|it| webhook::down(view, &subject, it));
            findings.extend(down.map(|it| Finding { object: None, text: format!("it {}", it.text), ..it }));
        }
        ("apiregistration.k8s.io", _) => findings.extend(webhook::dead_backend(view, &object["spec"]["service"])),
        (group, kind) if api::resource::find(group, kind).is_none() => {
            let is_known = !findings.is_empty();
            let kinds = [owned::<Deployment>, owned::<StatefulSet>, owned::<DaemonSet>, owned::<Pod>];
            findings.extend(kinds.iter().filter(|_| resource.namespaced).flat_map(|owned| owned(view, metadata)));
            if !is_known && findings.is_empty() {
                let next = format!("read {}", subject.command("kubectl describe"));
                return Ok(Finding::waiting("has no condition that says whether it is ready").next(next));
            }
        }
        _ => {}
    }
    Ok(Finding::judged(findings, "reports no problem", "is not ready"))
}

fn condition(condition: &Value, subject: &Subject, metadata: &ObjectMeta) -> Option<Finding> {
    let [name, status, reason, message] = ["type", "status", "reason", "message"].map(|it| text(&condition[it]));
    let is_good = GOOD.contains(&name);
    if reason == "TooManyReplicas" {
        return Some(Finding::note(message));
    }
    if !is_good && !BAD.contains(&name) {
        return None;
    }
    let detail = if message.is_empty() { reason } else { message };
    let is_stale = condition["observedGeneration"].as_i64().is_some_and(|it| Some(it) < metadata.generation);
    let role = match (status == "True") == is_good {
        true => Role::Healthy,
        false if is_stale || status == "Unknown" || detail.is_empty() => Role::Waiting,
        false => Role::Cause,
    };
    let finding = Finding::waiting(format!("its condition {name} is {status}: {detail}"));
    Some(Finding { role, ..finding.next(format!("read {}", subject.command("kubectl describe"))) })
}

fn owned<T: Object + Decode>(view: &View<'_>, owner: &ObjectMeta) -> Vec<Finding> {
    let all = view.list::<T>(or_empty(&owner.namespace)).into_iter().flatten();
    problems(view, all.filter(|it| it.owners().iter().any(|it| it.uid == or_empty(&owner.uid))))
}
