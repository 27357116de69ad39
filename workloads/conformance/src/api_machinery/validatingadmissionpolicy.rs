//! Admission policies in CEL, and their bindings.

use crate::attempt::Attempt;
use crate::behaviour::table;
use crate::checks::{
    add_condition, count, has_version, is_discovered, is_gone_or_held, is_newer, shows_annotation, version,
};
use crate::containers::name_of;
use crate::context::{Context, NOW, SOON, timestamp};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{condition, pod};
use crate::objects::{Objects, Patch};
use serde_json::{Value, json};

table! {
    "ValidatingAdmissionPolicy [Privileged:ClusterAdmin] should validate against a Deployment"
        => a_policy_validates_deployments,
    "ValidatingAdmissionPolicy [Privileged:ClusterAdmin] should allow expressions to refer variables."
        => expressions_refer_to_variables,
    "ValidatingAdmissionPolicy [Privileged:ClusterAdmin] should support ValidatingAdmissionPolicy API operations"
        => policies_can_be_managed,
    "ValidatingAdmissionPolicy [Privileged:ClusterAdmin] should support ValidatingAdmissionPolicyBinding API operations"
        => bindings_can_be_managed,
}

pub(super) const API_VERSION: &str = "admissionregistration.k8s.io/v1";
/// Kind and plural.
const POLICY: (&str, &str) = ("ValidatingAdmissionPolicy", "validatingadmissionpolicies");
const BINDING: (&str, &str) = ("ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings");

async fn a_policy_validates_deployments(context: &Context) -> Outcome {
    let validations = json!([
        // This message expression fails, because it adds a number to a string.
        {"expression": "object.spec.replicas > 0", "messageExpression": "'got ' + object.spec.replicas"},
        {"expression": "object.spec.replicas > 1", "messageExpression": "'got ' + string(object.spec.replicas)"},
        {
            "expression": format!("namespaceObject.metadata.name == '{}'", context.namespace()),
            "message": "wrong namespace",
        },
    ]);
    let denied = [(0, "failed expression: object.spec.replicas > 0"), (1, "got 1")];
    enforces(context, json!({"validations": validations}), &denied, 2).await
}

async fn expressions_refer_to_variables(context: &Context) -> Outcome {
    let spec = json!({
        "variables": [
            {"name": "replicas", "expression": "object.spec.replicas"},
            {"name": "oddReplicas", "expression": "variables.replicas % 2 == 1"},
        ],
        "validations": [{"expression": "variables.replicas > 1"}, {"expression": "variables.oddReplicas"}],
    });
    let denied = [(1, "failed expression: variables.replicas > 1"), (2, "failed expression: variables.oddReplicas")];
    enforces(context, spec, &denied, 3).await
}

/// Binds a policy to the test's Deployments. Checks that it denies each replica count in `denied` with the given
/// message, and accepts `allowed`.
async fn enforces(context: &Context, mut spec: Value, denied: &[(u32, &str)], allowed: u32) -> Outcome {
    let name = format!("{}.example.com", context.name("policy"));
    spec["matchConstraints"] = own_deployments(context);
    let matched = json!({"namespaceSelector": spec["matchConstraints"]["namespaceSelector"]});
    let binding = json!({"policyName": name, "validationActions": ["Deny"], "matchResources": matched});
    for ((kind, plural), spec) in [(POLICY, spec), (BINDING, binding)] {
        let new = json!({"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec});
        context.create_for_test(&context.cluster(API_VERSION, plural), &new).await?;
    }
    let deployments = context.objects("apps/v1", "deployments");
    for (replicas, reason) in denied {
        let attempt = Attempt::create(&deployments, &workload("Deployment", *replicas));
        context.refuses(attempt, SOON, 422, &[&name, "denied request", reason]).await?;
    }
    context.admits(&deployments, &workload("Deployment", allowed), NOW, &|_| true).await?;
    context.objects("apps/v1", "replicasets").create(&workload("ReplicaSet", 1)).await?;
    Ok(())
}

pub(super) fn own_deployments(context: &Context) -> Value {
    json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": context.namespace()}},
        "resourceRules": [
            {
                "operations": ["CREATE", "UPDATE"], "apiGroups": ["apps"], "apiVersions": ["v1"],
                "resources": ["deployments"],
            },
        ],
    })
}

pub(super) fn workload(kind: &str, replicas: u32) -> Value {
    let name = kind.to_lowercase();
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": pod("", &labels)["spec"]});
    json!({
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
    })
}

async fn policies_can_be_managed(context: &Context) -> Outcome {
    is_discovered(context, API_VERSION, &format!("{}/status", POLICY.1)).await?;
    let spec = json!({
        "validations": [{"expression": "object.spec.replicas <= 100"}],
        "matchConstraints": own_deployments(context),
    });
    let policies = context.cluster(API_VERSION, POLICY.1);
    let created = check_updates(context, POLICY, &spec, "failurePolicy", ["Ignore".into(), "Fail".into()]).await?;
    let status = format!("{}/status", name_of(&created));
    let read = policies.get(&status).await?;
    equal("the kind of the status", &json!([read["apiVersion"], read["kind"]]), json!([API_VERSION, POLICY.0]))?;
    equal("the UID in the status", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;

    let now = timestamp();
    let new =
        |kind| json!({"type": kind, "status": "False", "reason": "Test", "message": "", "lastTransitionTime": now});
    let patched = policies.patch(&status, Patch::Merge, &json!({"status": {"conditions": [new("Patched")]}})).await?;
    ensure(condition(&patched, "Patched").is_some(), "the patched condition is missing")?;
    let update = |policy: &mut Value| {
        if condition(policy, "Updated").is_none() {
            add_condition(&mut policy["status"]["conditions"], &new("Updated"));
        }
    };
    let updated = policies.change_sub(name_of(&created), "status", update).await?;
    ensure(condition(&updated, "Updated").is_some(), "the updated condition is missing")?;
    check_deletion(context, &policies, &created).await
}

async fn bindings_can_be_managed(context: &Context) -> Outcome {
    let spec = json!({"policyName": format!("{}.example.com", context.name("missing")), "validationActions": ["Deny"]});
    let created =
        check_updates(context, BINDING, &spec, "validationActions", [json!(["Warn"]), json!(["Deny"])]).await?;
    check_deletion(context, &context.cluster(API_VERSION, BINDING.1), &created).await
}

fn selector(context: &Context) -> String {
    format!("labelSelector=conformance={}", context.namespace())
}

/// Creates three objects, and sets a field of the last one's spec by a patch and by an update. Returns that object.
pub(super) async fn check_updates(
    context: &Context,
    (kind, plural): (&str, &str),
    spec: &Value,
    field: &str,
    [by_patch, by_update]: [Value; 2],
) -> Outcome<Value> {
    is_discovered(context, API_VERSION, plural).await?;
    let objects = context.cluster(API_VERSION, plural);
    let mut created = Value::Null;
    for _ in 0..3 {
        let mut metadata = context.generated_name("conformance-");
        metadata["labels"] = json!({"conformance": context.namespace()});
        let new = json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": spec});
        created = context.create_for_test(&objects, &new).await?;
    }
    let name = name_of(&created);
    let read = objects.get(name).await?;
    equal("the UID", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;
    has_version(&read)?;
    let listed = objects.read(&format!("?{}", selector(context))).await?;
    let mut watch = objects.watch(&format!("{}&resourceVersion={}", selector(context), version(&listed))).await?;

    let patch = json!({"metadata": {"annotations": {"patched": "true"}}, "spec": {field: by_patch}});
    let patched = objects.patch(name, Patch::Merge, &patch).await?;
    equal("the patched annotation", &patched["metadata"]["annotations"]["patched"], "true")?;
    equal("the patched field", &patched["spec"][field], by_patch)?;
    is_newer(&patched, &read)?;
    let update = |object: &mut Value| {
        object["metadata"]["annotations"]["updated"] = "true".into();
        object["spec"][field] = by_update.clone();
    };
    let updated = objects.change(name, update).await?;
    equal("the updated annotation", &updated["metadata"]["annotations"]["updated"], "true")?;
    equal("the updated field", &updated["spec"][field], by_update)?;
    shows_annotation(&mut watch).await?;
    Ok(created)
}

/// Deletes one of the three objects by its name, and the others by their label.
pub(super) async fn check_deletion(context: &Context, objects: &Objects<'_>, one: &Value) -> Outcome {
    let selected = format!("?{}", selector(context));
    objects.delete(name_of(one)).await?;
    is_gone_or_held(objects.get(name_of(one)).await)?;
    count("objects are left", &objects.list(&selected).await?, 2)?;
    objects.delete_all(&selected).await?;
    count("objects are left", &objects.list(&selected).await?, 0)
}
