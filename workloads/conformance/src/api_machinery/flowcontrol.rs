//! The objects that configure priority and fairness.

use crate::behaviour::table;
use crate::checks::{has_version, is_discovered, is_newer, version};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::condition;
use crate::objects::Patch;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "API priority and fairness should support FlowSchema API operations" => flow_schemas_can_be_managed,
    "API priority and fairness should support PriorityLevelConfiguration API operations"
        => priority_levels_can_be_managed,
}

const API_VERSION: &str = "flowcontrol.apiserver.k8s.io/v1";

const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

/// A kind to test, and the spec field that the test changes.
struct Managed {
    kind: &'static str,
    plural: &'static str,
    spec: Value,
    /// JSON pointer to the field.
    field: &'static str,
    /// A patch that sets the field to `patched`.
    patch: Value,
    patched: u32,
    updated: u32,
}

async fn flow_schemas_can_be_managed(context: &Context) -> Outcome {
    let spec = json!({
        "matchingPrecedence": 10000,
        "priorityLevelConfiguration": {"name": "global-default"},
        "distinguisherMethod": {"type": "ByUser"},
        "rules": [{
            "subjects": [{"kind": "User", "user": {"name": "nobody-has-this-name"}}],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
        }],
    });
    let flow_schema = Managed {
        kind: "FlowSchema",
        plural: "flowschemas",
        spec,
        field: "/spec/matchingPrecedence",
        patch: json!({"matchingPrecedence": 9999}),
        patched: 9999,
        updated: 9000,
    };
    can_be_managed(context, &flow_schema).await
}

async fn priority_levels_can_be_managed(context: &Context) -> Outcome {
    let spec = json!({
        "type": "Limited",
        "limited": {"nominalConcurrencyShares": 2, "limitResponse": {"type": "Reject"}},
    });
    let priority_level = Managed {
        kind: "PriorityLevelConfiguration",
        plural: "prioritylevelconfigurations",
        spec,
        field: "/spec/limited/nominalConcurrencyShares",
        patch: json!({"limited": {"nominalConcurrencyShares": 4}}),
        patched: 4,
        updated: 6,
    };
    can_be_managed(context, &priority_level).await
}

async fn can_be_managed(context: &Context, managed: &Managed) -> Outcome {
    let Managed { kind, plural, field, .. } = managed;
    is_discovered(context, API_VERSION, plural).await?;
    is_discovered(context, API_VERSION, &format!("{plural}/status")).await?;
    let objects = context.cluster(API_VERSION, plural);
    let label = context.name("flow");
    let selected = format!("?labelSelector=conformance={label}");
    let outcome = async {
        let new = || {
            let mut metadata = context.generated_name("conformance-");
            metadata["labels"] = json!({"conformance": label});
            json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": managed.spec})
        };
        objects.create(&new()).await?;
        objects.create(&new()).await?;
        let created = objects.create(&new()).await?;
        let name = created["metadata"]["name"].as_str().unwrap_or_default();

        let read = objects.get(name).await?;
        equal("the UID", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;
        has_version(&read)?;
        let all = objects.read(&selected).await?;
        equal("the number of objects", &json!(all["items"].as_array().map(Vec::len)), 3)?;
        let mut watch =
            objects.watch(&format!("{}&resourceVersion={}", selected.trim_start_matches('?'), version(&all))).await?;

        let patch = json!({"metadata": {"annotations": {"patched": "true"}}, "spec": managed.patch});
        let patched = objects.patch(name, Patch::Merge, &patch).await?;
        equal("the patched annotation", &patched["metadata"]["annotations"]["patched"], "true")?;
        equal("the patched field", patched.pointer(field).unwrap_or(&Value::Null), managed.patched)?;
        is_newer(&patched, &created)?;
        let update = |object: &mut Value| {
            object["metadata"]["annotations"]["updated"] = "true".into();
            if let Some(value) = object.pointer_mut(field) {
                *value = managed.updated.into();
            }
        };
        let updated = objects.change(name, update).await?;
        equal("the updated annotation", &updated["metadata"]["annotations"]["updated"], "true")?;
        equal("the updated field", updated.pointer(field).unwrap_or(&Value::Null), managed.updated)?;
        loop {
            let event = watch.next(EVENT_TIMEOUT).await?;
            ensure(event.kind == "MODIFIED", format!("the watch shows {}, not MODIFIED", event.kind))?;
            if event.object["metadata"]["annotations"]["patched"] == "true" {
                break;
            }
        }

        let status = objects.read(&format!("/{name}/status")).await?;
        equal("the kind of the status", &status["kind"], *kind)?;
        equal("the version of the status", &status["apiVersion"], API_VERSION)?;
        equal("the UID of the status", &status["metadata"]["uid"], created["metadata"]["uid"].clone())?;
        let patch = json!({"status": {"conditions": [{"type": "Patched", "status": "False", "reason": "test"}]}});
        let patched = objects.patch(&format!("{name}/status"), Patch::Merge, &patch).await?;
        ensure(condition(&patched, "Patched").is_some(), "the patched status lacks the condition")?;
        let add = |object: &mut Value| {
            let new = json!({"type": "Updated", "status": "False", "reason": "Test", "message": "Set by a test"});
            match &mut object["status"]["conditions"] {
                Value::Array(conditions) => conditions.push(new),
                other => *other = json!([new]),
            }
        };
        let updated = objects.change_sub(name, "status", add).await?;
        ensure(condition(&updated, "Updated").is_some(), "the updated status lacks the condition")?;

        objects.delete(name).await?;
        let after = objects.get(name).await;
        ensure(after.is_err_and(|error| error.is_not_found()), "a deleted object is still there")?;
        let left = objects.list(&selected).await?.len();
        ensure(left == 2, format!("{left} objects are left, not 2"))?;
        objects.delete_all(&selected).await?;
        let left = objects.list(&selected).await?.len();
        ensure(left == 0, format!("{left} objects are left, not 0"))
    };
    let outcome = outcome.await;
    // The objects are cluster-scoped, so deleting the test's namespace does not remove them.
    objects.delete_all(&selected).await?;
    outcome
}
