//! The lifecycle of namespaces.

use crate::behaviour::table;
use crate::checks::{has_version, is_newer};
use crate::context::{Context, POD_START, SOON};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{condition, config_map, pod};
use crate::objects::Patch;
use crate::values::list;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Namespaces should ensure that all pods are removed when a namespace is deleted [Serial]"
        => pods_are_deleted_with_their_namespace,
    "Namespaces should ensure that all services are removed when a namespace is deleted [Serial]"
        => services_are_deleted_with_their_namespace,
    "Namespaces should patch a Namespace [Serial]" => a_namespace_can_be_patched,
    "Namespaces should apply changes to a namespace status [Serial]" => the_status_of_a_namespace_can_be_changed,
    "Namespaces should apply an update to a Namespace [Serial]" => a_namespace_can_be_updated,
    "Namespaces should apply a finalizer to a Namespace [Serial]" => finalizers_are_added_and_removed,
    "OrderedNamespaceDeletion namespace deletion should delete pod first" => pods_are_deleted_first,
}

/// Timeout for the deletion of a namespace, in addition to the grace period of its pods.
const DELETION_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the deletion of a namespace that a finalizer blocks.
const BLOCKED_DELETION_TIMEOUT: Duration = Duration::from_secs(300);
const GRACE_PERIOD: Duration = Duration::from_secs(30);

fn is_running(pod: &Value) -> bool {
    pod["status"]["phase"] == "Running"
}

/// Creates a pod with the default grace period.
async fn create_pod(context: &Context, namespace: &str, finalizers: &Value) -> Outcome {
    let pods = context.objects_in(namespace, "v1", "pods");
    let mut new = pod("pod", &json!({}));
    new["metadata"]["finalizers"] = finalizers.clone();
    new["spec"]["terminationGracePeriodSeconds"] = GRACE_PERIOD.as_secs().into();
    pods.create(&new).await?;
    pods.wait_for("pod", "runs", POD_START, is_running).await.map(drop)
}

/// Deletes a namespace, creates it again, and fails if the object called `name` is still in it.
async fn ensure_emptied(context: &Context, namespace: &str, plural: &str, name: &str, limit: Duration) -> Outcome {
    let namespaces = context.cluster("v1", "namespaces");
    namespaces.delete(namespace).await?;
    namespaces.wait_gone(namespace, "", limit).await?;
    context.create_namespace(namespace, &json!({})).await?;
    let found = context.objects_in(namespace, "v1", plural).get(name).await;
    namespaces.delete(namespace).await?;
    ensure(found.is_err(), format!("{name} has outlived its namespace"))
}

async fn pods_are_deleted_with_their_namespace(context: &Context) -> Outcome {
    let namespace = context.name("deleted");
    context.create_namespace(&namespace, &json!({})).await?;
    create_pod(context, &namespace, &json!([])).await?;
    ensure_emptied(context, &namespace, "pods", "pod", DELETION_TIMEOUT + GRACE_PERIOD).await
}

async fn services_are_deleted_with_their_namespace(context: &Context) -> Outcome {
    let namespace = context.name("deleted");
    context.create_namespace(&namespace, &json!({})).await?;
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "service"},
        "spec": {"selector": {"foo": "bar", "baz": "blah"}, "ports": [{"port": 80, "targetPort": 80}]},
    });
    context.objects_in(&namespace, "v1", "services").create(&service).await?;
    ensure_emptied(context, &namespace, "services", "service", DELETION_TIMEOUT).await
}

async fn a_namespace_can_be_patched(context: &Context) -> Outcome {
    let namespaces = context.cluster("v1", "namespaces");
    let name = context.name("patched");
    let created = context.create_namespace(&name, &json!({})).await?;
    has_version(&created)?;
    let patch = json!({"metadata": {"labels": {"test": "patched"}}});
    let patched = namespaces.patch(&name, Patch::Strategic, &patch).await?;
    is_newer(&patched, &created)?;
    let read = namespaces.get(&name).await?;
    namespaces.delete(&name).await?;
    equal("the label", &read["metadata"]["labels"]["test"], "patched")
}

async fn the_status_of_a_namespace_can_be_changed(context: &Context) -> Outcome {
    let (namespaces, name) = (context.cluster("v1", "namespaces"), context.namespace());
    let status = namespaces.read(&format!("/{name}/status")).await?;
    equal("the phase", &status["status"]["phase"], "Active")?;

    let new = |kind: &str| json!({"type": kind, "status": "True", "reason": "Test", "message": "Set by a test"});
    let last = |namespace: &Value| list(&namespace["status"]["conditions"]).last().cloned().unwrap_or_default();
    let patch = json!({"metadata": {"annotations": {"test": name}}, "status": {"conditions": [new("Patched")]}});
    let patched = namespaces.patch(&format!("{name}/status"), Patch::Merge, &patch).await?;
    equal("the annotation", &patched["metadata"]["annotations"]["test"], name)?;
    equal("the reason of the patched condition", &last(&patched)["reason"], "Test")?;
    equal("the message of the patched condition", &last(&patched)["message"], "Set by a test")?;

    let add = |namespace: &mut Value| {
        let mut conditions = list(&namespace["status"]["conditions"]).to_vec();
        conditions.push(new("Updated"));
        namespace["status"]["conditions"] = conditions.into();
    };
    let updated = namespaces.change_sub(name, "status", add).await?;
    equal("the type of the last condition", &last(&updated)["type"], "Updated")?;
    equal("the message of the last condition", &last(&updated)["message"], "Set by a test")
}

async fn a_namespace_can_be_updated(context: &Context) -> Outcome {
    let name = context.namespace();
    let label = |namespace: &mut Value| namespace["metadata"]["labels"][name] = "updated".into();
    let updated = context.cluster("v1", "namespaces").change(name, label).await?;
    equal("the label", &updated["metadata"]["labels"][name], "updated")
}

async fn finalizers_are_added_and_removed(context: &Context) -> Outcome {
    const OWN: &str = "example.com/conformance";
    let namespaces = context.cluster("v1", "namespaces");
    let name = context.name("finalized");
    context.create_namespace(&name, &json!({})).await?;
    // Reads the whole namespace, and writes it back through the `finalize` subresource.
    let set = async |change: &(dyn Fn(&mut Vec<Value>) + Sync)| {
        loop {
            let mut namespace = namespaces.get(&name).await?;
            let mut finalizers = list(&namespace["spec"]["finalizers"]).to_vec();
            change(&mut finalizers);
            namespace["spec"]["finalizers"] = finalizers.into();
            match namespaces.replace_sub("finalize", &namespace).await {
                Err(error) if error.is_conflict() => {}
                result => return result,
            }
        }
    };
    let has = |namespace: &Value| list(&namespace["spec"]["finalizers"]).iter().any(|finalizer| finalizer == OWN);
    let with = set(&|finalizers| finalizers.push(OWN.into())).await?;
    ensure(has(&with), "the finalizer was not added")?;
    let without = set(&|finalizers| finalizers.retain(|finalizer| finalizer != OWN)).await?;
    ensure(!has(&without), "the finalizer was not removed")?;
    Ok(namespaces.delete(&name).await.map(drop)?)
}

async fn pods_are_deleted_first(context: &Context) -> Outcome {
    let namespaces = context.cluster("v1", "namespaces");
    let name = context.name("ordered");
    context.create_namespace(&name, &json!({})).await?;
    create_pod(context, &name, &json!(["example.com/conformance"])).await?;
    let maps = context.objects_in(&name, "v1", "configmaps");
    maps.create(&config_map("map", &json!({}), &json!({"key": "value"}))).await?;

    namespaces.delete(&name).await?;
    let is_stuck = |namespace: &Value| {
        namespace["status"]["phase"] == "Terminating"
            && condition(namespace, "NamespaceDeletionContentFailure").is_some()
    };
    namespaces.wait_for(&name, "reports that its deletion is held up", BLOCKED_DELETION_TIMEOUT, is_stuck).await?;
    let pods = context.objects_in(&name, "v1", "pods");
    let mut wait = context.wait("the pod is being deleted", BLOCKED_DELETION_TIMEOUT);
    loop {
        maps.get("map").await?;
        let pod = pods.get("pod").await?;
        if !pod["metadata"]["deletionTimestamp"].is_null() {
            break;
        }
        wait.again_after(&pod).await?;
    }

    pods.change("pod", |pod| pod["metadata"]["finalizers"] = json!([])).await?;
    pods.wait_gone("pod", "", BLOCKED_DELETION_TIMEOUT).await?;
    namespaces.wait_gone(&name, "", BLOCKED_DELETION_TIMEOUT + SOON).await
}
