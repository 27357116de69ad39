//! Nodes on which tests may run pods.

use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{has_condition, is_ready, pod};
use crate::objects::Patch;
use crate::values::list;
use serde_json::{Value, json};
use std::time::Duration;

/// Timeout for all nodes to become ready, the same as upstream's.
const ALL_READY_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for the leftovers of earlier tests to disappear.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for an unconstrained pod to run.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns whether a pod without tolerations can be scheduled to a node.
pub fn is_schedulable(node: &Value) -> bool {
    let taints = list(&node["spec"]["taints"]);
    is_ready(node)
        && node["spec"]["unschedulable"] != true
        && !has_condition(node, "NetworkUnavailable")
        && taints.iter().all(|taint| taint["effect"] == "PreferNoSchedule")
}

/// Returns whether a DaemonSet without explicit tolerations eventually has a pod on a node. Taints that reflect node
/// conditions are tolerated, or disappear with their cause.
pub fn is_open_to_daemons(node: &Value) -> bool {
    let is_condition = |taint: &Value| taint["key"].as_str().is_some_and(|key| key.starts_with("node.kubernetes.io/"));
    list(&node["spec"]["taints"]).iter().all(|taint| taint["effect"] == "PreferNoSchedule" || is_condition(taint))
}

/// Returns the schedulable nodes. The result is never empty.
///
/// # Errors
/// Fails if there is none.
pub async fn schedulable(context: &Context) -> Outcome<Vec<Value>> {
    let mut nodes = context.cluster("v1", "nodes").list("").await?;
    nodes.retain(is_schedulable);
    ensure(!nodes.is_empty(), "no node is ready and schedulable")?;
    Ok(nodes)
}

/// Waits until all nodes are schedulable, except cordoned ones.
///
/// # Errors
/// Fails on timeout.
pub async fn wait_all_schedulable(context: &Context) -> Outcome {
    let nodes = context.cluster("v1", "nodes");
    let are = |nodes: &[Value]| nodes.iter().all(is_schedulable);
    let query = "?fieldSelector=spec.unschedulable=false&resourceVersion=0";
    nodes.wait_for_list(query, "all nodes are schedulable", ALL_READY_TIMEOUT, are).await.map(drop)
}

/// Waits until no other pods can disturb a test that depends on the exact state of the nodes: until the namespaces of
/// earlier tests are gone, all nodes are ready, and no pod is unscheduled.
///
/// # Errors
/// Fails on timeout.
pub async fn wait_calm(context: &Context) -> Outcome {
    let own = context.namespace();
    let query = "?labelSelector=conformance-run";
    let are_gone = |left: &[Value]| left.iter().all(|namespace| namespace["metadata"]["name"] == own);
    let namespaces = context.cluster("v1", "namespaces");
    namespaces.wait_for_list(query, "the namespaces of other tests are gone", CLEANUP_TIMEOUT, are_gone).await?;
    let are_ready = |nodes: &[Value]| nodes.iter().all(is_ready);
    context.cluster("v1", "nodes").wait_for_list("", "all nodes are ready", CLEANUP_TIMEOUT, are_ready).await?;
    let are_placed = |pods: &[Value]| pods.iter().all(|pod| pod["spec"]["nodeName"].is_string());
    context.cluster("v1", "pods").wait_for_list("", "all pods have nodes", CLEANUP_TIMEOUT, are_placed).await.map(drop)
}

/// Runs an unconstrained pod and returns the name of its node.
///
/// # Errors
/// Fails if no node runs it.
pub async fn node_for_any_pod(context: &Context) -> Outcome<String> {
    let pods = context.objects("v1", "pods");
    pods.create(&pod("any", &json!({}))).await?;
    let ran = pods.wait_for("any", "runs", START_TIMEOUT, |pod| pod["status"]["phase"] == "Running").await?;
    pods.delete_with("any", &json!({"gracePeriodSeconds": 0})).await?;
    Ok(ran["spec"]["nodeName"].as_str().unwrap_or_default().to_owned())
}

/// Sets a label of a node, or removes it if the value is null.
///
/// # Errors
/// Fails if the change has no effect.
pub async fn label(context: &Context, node: &str, key: &str, value: &Value) -> Outcome {
    let nodes = context.cluster("v1", "nodes");
    nodes.patch(node, Patch::Strategic, &json!({"metadata": {"labels": {key: value}}})).await?;
    equal("the label of the node", &nodes.get(node).await?["metadata"]["labels"][key], value.clone())
}

/// Advertises this amount of an extended resource on a node, or removes the resource if the amount is null.
///
/// # Errors
/// Fails if the API refuses the request.
pub async fn offer(context: &Context, node: &str, resource: &str, amount: &Value) -> Outcome {
    let patch = json!({"status": {"capacity": {resource: amount}, "allocatable": {resource: amount}}});
    let nodes = context.cluster("v1", "nodes");
    Ok(nodes.patch(&format!("{node}/status"), Patch::Strategic, &patch).await.map(drop)?)
}

/// Returns an affinity to a single node.
pub fn only_on(node: &str) -> Value {
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
    json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}})
}
