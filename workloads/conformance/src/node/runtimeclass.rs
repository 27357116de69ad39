//! RuntimeClasses, and the pods that name one.

use crate::behaviour::table;
use crate::checks::{
    count, exists_already, has_version, is_annotated, is_discovered, is_missing, shows_creation_and_annotation,
};
use crate::context::{Context, NOW, POD_START, SOON};
use crate::failure::{Failure, Outcome, ensure, equal};
use crate::manifests::BUSYBOX;
use client::Method;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "RuntimeClass should reject a Pod requesting a non-existent RuntimeClass [NodeConformance]"
        => a_missing_class_is_refused,
    "RuntimeClass should reject a Pod requesting a deleted RuntimeClass [NodeConformance]"
        => a_deleted_class_is_refused,
    "RuntimeClass should schedule a Pod requesting a RuntimeClass without PodOverhead [NodeConformance]"
        => a_class_without_overhead_adds_none,
    "RuntimeClass should schedule a Pod requesting a RuntimeClass and initialize its Overhead [NodeConformance]"
        => a_pod_gets_the_overhead_of_its_class,
    "RuntimeClass should support RuntimeClasses API operations" => the_api_has_all_operations,
}

const API: &str = "node.k8s.io/v1";

fn class(name: &str, handler: &str, labels: &Value) -> Value {
    json!({"apiVersion": API, "kind": "RuntimeClass", "metadata": {"name": name, "labels": labels}, "handler": handler})
}

/// Returns a pod that requests a class.
fn pod(context: &Context, class: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": context.generated_name("test-runtimeclass-"),
        "spec": {
            "runtimeClassName": class,
            "containers": [{"name": "test", "image": BUSYBOX, "command": ["true"]}],
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
        },
    })
}

/// Waits until a pod that requests a class is forbidden.
async fn is_refused(context: &Context, class: &str, limit: Duration) -> Outcome {
    let path = format!("{}?dryRun=All", context.objects("v1", "pods").path());
    let pod = pod(context, class).to_string();
    let mut wait = context.wait("the pod is refused", limit);
    loop {
        let headers = [(CONTENT_TYPE, "application/json")];
        let code = context.request(Method::POST, &path, &headers, pod.clone()).await?.code;
        if code == 403 {
            return Ok(());
        }
        wait.again_after(&code.into()).await?;
    }
}

async fn a_missing_class_is_refused(context: &Context) -> Outcome {
    is_refused(context, &context.name("nonexistent"), NOW).await
}

async fn a_deleted_class_is_refused(context: &Context) -> Outcome {
    let (classes, name) = (context.cluster(API, "runtimeclasses"), context.name("delete-me"));
    classes.create(&class(&name, "runc", &json!({}))).await?;
    classes.delete(&name).await?;
    classes.wait_gone(&name, "", SOON).await?;
    is_refused(context, &name, SOON).await
}

/// Creates a class and a pod that requests it, and returns the pod once it is scheduled.
async fn scheduled(context: &Context, overhead: &Value) -> Outcome<Value> {
    let (classes, pods) = (context.cluster(API, "runtimeclasses"), context.objects("v1", "pods"));
    let name = context.name("preconfigured-handler");
    // The available handlers depend on the node, so the pod need not start.
    let mut new = class(&name, "test-handler", &json!({}));
    if !overhead.is_null() {
        new["overhead"] = json!({"podFixed": overhead});
    }
    classes.create(&new).await?;
    let outcome = async {
        let created = pods.create(&pod(context, &name)).await?;
        let are = |pods: &[Value]| !pods.is_empty() && pods.iter().all(|pod| pod["spec"]["nodeName"].is_string());
        let mut scheduled = pods.wait_for_list("", "the pod is scheduled", POD_START, are).await?;
        count("pods are scheduled", &scheduled, 1)?;
        equal("the name", &scheduled[0]["metadata"]["name"], created["metadata"]["name"].clone())?;
        Ok::<_, Failure>(scheduled.remove(0))
    };
    let outcome = outcome.await;
    classes.delete(&name).await?;
    outcome
}

async fn a_class_without_overhead_adds_none(context: &Context) -> Outcome {
    let pod = scheduled(context, &Value::Null).await?;
    ensure(pod["spec"]["overhead"].as_object().is_none_or(serde_json::Map::is_empty), "the pod has an overhead")
}

async fn a_pod_gets_the_overhead_of_its_class(context: &Context) -> Outcome {
    let overhead = json!({"cpu": "10m", "memory": "1Mi"});
    equal("the overhead", &scheduled(context, &overhead).await?["spec"]["overhead"], overhead)
}

async fn the_api_has_all_operations(context: &Context) -> Outcome {
    is_discovered(context, API, "runtimeclasses").await?;
    let classes = context.cluster(API, "runtimeclasses");
    let value = context.name("class");
    let selector = format!("labelSelector=test={value}");
    let query = format!("?{selector}");
    let new = |number: u32| class(&format!("{value}-{number}"), &format!("handler-{number}"), &json!({"test": value}));
    let created = classes.create(&new(1)).await?;
    exists_already(&classes, &created, &new(1)).await?;
    classes.create(&new(2)).await?;
    let mut watch = classes.watch(&selector).await?;
    classes.create(&new(3)).await?;

    let name = format!("{value}-1");
    let read = classes.get(&name).await?;
    equal("the UID", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;
    has_version(&read)?;
    count("classes are listed", &classes.list(&query).await?, 3)?;
    is_annotated(&classes, &read).await?;
    shows_creation_and_annotation(&mut watch).await?;

    classes.delete(&name).await?;
    is_missing(classes.get(&name).await)?;
    count("classes are left", &classes.list(&query).await?, 2)?;
    classes.delete_all(&query).await?;
    count("classes are left", &classes.list(&query).await?, 0)
}
