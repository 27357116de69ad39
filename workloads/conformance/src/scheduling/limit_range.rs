//! Limits for the containers of a namespace.

use crate::behaviour::table;
use crate::checks::{has_version, is_newer, version};
use crate::context::{Context, SOON};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::pod;
use crate::objects::Patch;
use crate::values::{list, thousandths};
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "LimitRange should create a LimitRange with defaults and ensure pod has those defaults applied."
        => pods_have_the_defaults_of_a_limit_range,
    "LimitRange should list, patch and delete a LimitRange by collection" => a_limit_range_can_be_managed,
}

const EVENT_TIMEOUT: Duration = Duration::from_secs(120);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(20);
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for which an API server may still cache deleted limits.
const CACHE_EXPIRY_TIMEOUT: Duration = Duration::from_secs(30);

fn amounts(cpu: &str, memory: &str, storage: &str) -> Value {
    json!({"cpu": cpu, "memory": memory, "ephemeral-storage": storage})
}

fn limit_range(name: &str) -> Value {
    let limits = json!({
        "type": "Container",
        "min": amounts("50m", "100Mi", "100Gi"),
        "max": amounts("500m", "500Mi", "500Gi"),
        "default": amounts("500m", "500Mi", "500Gi"),
        "defaultRequest": amounts("100m", "200Mi", "200Gi"),
    });
    json!({
        "apiVersion": "v1",
        "kind": "LimitRange",
        "metadata": {"name": name, "labels": {"conformance": name}},
        "spec": {"limits": [limits]},
    })
}

fn limited_pod(name: &str, requests: &Value, limits: &Value) -> Value {
    let mut pod = pod(name, &json!({}));
    pod["spec"]["containers"][0]["resources"] = json!({"requests": requests, "limits": limits});
    pod
}

/// Fails unless both have the same amounts of the same resources.
#[track_caller]
fn same_amounts(what: &str, actual: &Value, expected: &Value) -> Outcome {
    let amounts = |value: &Value| -> Vec<(String, Option<i128>)> {
        value.as_object().into_iter().flatten().map(|(name, amount)| (name.clone(), thousandths(amount))).collect()
    };
    let (mut found, mut wanted) = (amounts(actual), amounts(expected));
    found.sort();
    wanted.sort();
    ensure(found == wanted, format!("{what} are {actual}, not {expected}"))
}

#[track_caller]
fn same_resources(pod: &Value, requests: &Value, limits: &Value) -> Outcome {
    for container in list(&pod["spec"]["containers"]) {
        same_amounts("the requests", &container["resources"]["requests"], requests)?;
        same_amounts("the limits", &container["resources"]["limits"], limits)?;
    }
    Ok(())
}

async fn pods_have_the_defaults_of_a_limit_range(context: &Context) -> Outcome {
    let (ranges, pods) = (context.objects("v1", "limitranges"), context.objects("v1", "pods"));
    let before = ranges.read("?labelSelector=conformance=range").await?;
    ensure(list(&before["items"]).is_empty(), "a LimitRange exists before the test creates it")?;
    let mut watch =
        ranges.watch(&format!("labelSelector=conformance=range&resourceVersion={}", version(&before))).await?;
    ranges.create(&limit_range("range")).await?;
    let event = watch.next(EVENT_TIMEOUT).await?;
    ensure(event.kind == "ADDED", format!("the watch shows {}, not ADDED", event.kind))?;
    let mut range = ranges.get("range").await?;
    let (requests, limits) = (amounts("100m", "200Mi", "200Gi"), amounts("500m", "500Mi", "500Gi"));
    same_amounts("the default requests", &range["spec"]["limits"][0]["defaultRequest"], &requests)?;
    same_amounts("the default limits", &range["spec"]["limits"][0]["default"], &limits)?;

    pods.create(&limited_pod("default", &json!({}), &json!({}))).await?;
    same_resources(&pods.get("default").await?, &requests, &limits)?;
    // A limit without a request defaults the request to the limit.
    let some = json!({"memory": "150Mi", "ephemeral-storage": "150Gi"});
    pods.create(&limited_pod("partial", &some, &json!({"cpu": "300m"}))).await?;
    let (requests, limits) = (amounts("300m", "150Mi", "150Gi"), amounts("300m", "500Mi", "500Gi"));
    same_resources(&pods.get("partial").await?, &requests, &limits)?;

    let small = limited_pod("small", &amounts("10m", "50Mi", "50Gi"), &json!({}));
    let large = limited_pod("large", &amounts("600m", "600Mi", "600Gi"), &json!({}));
    ensure(pods.create(&small).await.is_err(), "a pod requests less than the minimum")?;
    ensure(pods.create(&large).await.is_err(), "a pod requests more than the maximum")?;

    let least = amounts("9m", "49Mi", "49Gi");
    range["spec"]["limits"][0]["min"] = least.clone();
    ranges.replace(&range).await?;
    let has_least = |range: &Value| same_amounts("", &range["spec"]["limits"][0]["min"], &least).is_ok();
    ranges.wait_for("range", "has the new minimum", UPDATE_TIMEOUT, has_least).await?;
    pods.create(&small).await?;
    ensure(pods.create(&large).await.is_err(), "a pod still requests more than the maximum")?;

    ranges.delete_with("range", &json!({"gracePeriodSeconds": 30})).await?;
    ranges.wait_for_list("", "no LimitRange is left", DELETION_TIMEOUT, <[Value]>::is_empty).await?;
    let mut wait = context.wait("a pod may exceed the former maximum", CACHE_EXPIRY_TIMEOUT);
    while pods.create(&large).await.is_err() {
        wait.again().await?;
    }
    Ok(())
}

async fn a_limit_range_can_be_managed(context: &Context) -> Outcome {
    let ranges = context.objects("v1", "limitranges");
    let name = context.name("range");
    let selected = format!("?labelSelector=conformance={name}");
    let created = ranges.create(&limit_range(&name)).await?;
    has_version(&created)?;
    context.create_namespace(&name, &json!({})).await?;
    context.objects_in(&name, "v1", "limitranges").create(&limit_range(&name)).await?;
    let everywhere = context.cluster("v1", "limitranges");
    let found = everywhere.list(&selected).await?.len();
    ensure(found == 2, format!("{found} LimitRanges are selected, not 2"))?;

    let mut limits = created["spec"]["limits"].clone();
    let least = amounts("9m", "49Mi", "49Gi");
    limits[0]["min"] = least.clone();
    let patch = json!({"metadata": {"labels": {&name: "patched"}}, "spec": {"limits": limits}});
    let patched = ranges.patch(&name, Patch::Strategic, &patch).await?;
    equal("the label", &patched["metadata"]["labels"][&name], "patched")?;
    same_amounts("the minimum", &patched["spec"]["limits"][0]["min"], &least)?;
    is_newer(&patched, &created)?;

    let patched = format!("?labelSelector={name}=patched");
    ranges.delete_all(&patched).await?;
    ranges.wait_for_list(&patched, "the LimitRange is gone", SOON, <[Value]>::is_empty).await?;
    let left = everywhere.list(&selected).await?.len();
    context.cluster("v1", "namespaces").delete(&name).await?;
    ensure(left == 1, format!("{left} LimitRanges are left, not 1"))
}
