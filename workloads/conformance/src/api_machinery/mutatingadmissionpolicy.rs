//! Admission policies that change objects, and their bindings.

use super::validatingadmissionpolicy::{API_VERSION, check_deletion, check_updates, own_deployments, workload};
use crate::behaviour::table;
use crate::context::{Context, SOON};
use crate::failure::Outcome;
use serde_json::{Value, json};

table! {
    "MutatingAdmissionPolicy [Privileged:ClusterAdmin] should mutate a Deployment" => a_policy_sets_replicas,
    "MutatingAdmissionPolicy [Privileged:ClusterAdmin] should mutate a Deployment with annotations"
        => a_policy_adds_annotations,
    "MutatingAdmissionPolicy [Privileged:ClusterAdmin] should support MutatingAdmissionPolicy API operations"
        => policies_can_be_managed,
    "MutatingAdmissionPolicy [Privileged:ClusterAdmin] should support MutatingAdmissionPolicyBinding API operations"
        => bindings_can_be_managed,
}

/// Kind and plural.
const POLICY: (&str, &str) = ("MutatingAdmissionPolicy", "mutatingadmissionpolicies");
const BINDING: (&str, &str) = ("MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings");
const REPLICAS: &str = "Object{spec: Object.spec{replicas: 2}}";

async fn a_policy_sets_replicas(context: &Context) -> Outcome {
    mutates(context, REPLICAS, |deployment| deployment["spec"]["replicas"] == 2).await
}

async fn a_policy_adds_annotations(context: &Context) -> Outcome {
    let expression = "Object{metadata: Object.metadata{annotations: {'example.com/seen': 'yes'}}}";
    mutates(context, expression, |deployment| deployment["metadata"]["annotations"]["example.com/seen"] == "yes").await
}

/// Binds a policy to the test's Deployments, and checks that it changes a new one.
async fn mutates(context: &Context, expression: &str, is_changed: fn(&Value) -> bool) -> Outcome {
    let name = format!("{}.example.com", context.name("policy"));
    for ((kind, plural), spec) in [(POLICY, policy(context, expression)), (BINDING, json!({"policyName": name}))] {
        let new = json!({"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec});
        context.create_for_test(&context.cluster(API_VERSION, plural), &new).await?;
    }
    let deployments = context.objects("apps/v1", "deployments");
    context.admits(&deployments, &workload("Deployment", 1), SOON, &is_changed).await.map(drop)
}

fn policy(context: &Context, expression: &str) -> Value {
    json!({
        "matchConstraints": own_deployments(context),
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}],
        "reinvocationPolicy": "Never",
    })
}

async fn policies_can_be_managed(context: &Context) -> Outcome {
    let spec = policy(context, REPLICAS);
    let created = check_updates(context, POLICY, &spec, "failurePolicy", ["Ignore".into(), "Fail".into()]).await?;
    check_deletion(context, &context.cluster(API_VERSION, POLICY.1), &created).await
}

async fn bindings_can_be_managed(context: &Context) -> Outcome {
    let [first, patched, updated] = ["first", "patched", "updated"].map(|name| json!(context.name(name)));
    let spec = json!({"policyName": first});
    let created = check_updates(context, BINDING, &spec, "policyName", [patched, updated]).await?;
    check_deletion(context, &context.cluster(API_VERSION, BINDING.1), &created).await
}
