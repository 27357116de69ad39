//! Nodes on which tests may run pods.

use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{has_condition, is_ready, pod};
use crate::objects::Patch;
use crate::values::list;
use serde_json::{Value, json};
use std::time::Duration;

/// Time that a cluster has to make all of its nodes ready, as upstream waits.
const ALL_READY: Duration = Duration::from_secs(600);
/// Time that what earlier tests left has to go.
const CALM: Duration = Duration::from_secs(300);
/// Time that a pod has to run if nothing holds it up.
const RUNS: Duration = Duration::from_secs(120);

/// Returns whether any pod can be scheduled to a node, whatever it tolerates.
pub fn is_schedulable(node: &Value) -> bool {
    let taints = list(&node["spec"]["taints"]);
    is_ready(node)
        && node["spec"]["unschedulable"] != true
        && !has_condition(node, "NetworkUnavailable")
        && taints.iter().all(|taint| taint["effect"] == "PreferNoSchedule")
}

/// Returns whether a DaemonSet without tolerations of its own comes to have a pod on a node. Taints that stand for
/// conditions of the node are tolerated or go with their cause.
pub fn is_open_to_daemons(node: &Value) -> bool {
    let is_condition = |taint: &Value| taint["key"].as_str().is_some_and(|key| key.starts_with("node.kubernetes.io/"));
    list(&node["spec"]["taints"]).iter().all(|taint| taint["effect"] == "PreferNoSchedule" || is_condition(taint))
}

/// Returns the nodes to which any pod can be scheduled, of which there is at least one.
///
/// # Errors
/// There is none.
pub async fn schedulable(context: &Context) -> Outcome<Vec<Value>> {
    let mut nodes = context.cluster("v1", "nodes").list("").await?;
    nodes.retain(is_schedulable);
    ensure(!nodes.is_empty(), "no node is ready and schedulable")?;
    Ok(nodes)
}

/// Waits until all nodes are schedulable, apart from those that somebody has cordoned.
///
/// # Errors
/// They are not in time.
pub async fn wait_all_schedulable(context: &Context) -> Outcome {
    let nodes = context.cluster("v1", "nodes");
    let are = |nodes: &[Value]| nodes.iter().all(is_schedulable);
    let query = "?fieldSelector=spec.unschedulable=false&resourceVersion=0";
    nodes.wait_for_list(query, "all nodes are schedulable", ALL_READY, are).await.map(drop)
}

/// Waits until nobody else's pods disturb a test that needs to know everything about the nodes: until the namespaces of
/// earlier tests are gone, all nodes are ready, and no pod waits for a node.
///
/// # Errors
/// This is not so in time.
pub async fn wait_calm(context: &Context) -> Outcome {
    let own = context.namespace();
    let query = "?labelSelector=conformance-run";
    let are_gone = |left: &[Value]| left.iter().all(|namespace| namespace["metadata"]["name"] == own);
    let namespaces = context.cluster("v1", "namespaces");
    namespaces.wait_for_list(query, "the namespaces of other tests are gone", CALM, are_gone).await?;
    let are_ready = |nodes: &[Value]| nodes.iter().all(is_ready);
    context.cluster("v1", "nodes").wait_for_list("", "all nodes are ready", CALM, are_ready).await?;
    let are_placed = |pods: &[Value]| pods.iter().all(|pod| pod["spec"]["nodeName"].is_string());
    context.cluster("v1", "pods").wait_for_list("", "all pods have nodes", CALM, are_placed).await.map(drop)
}

/// Returns the name of a node on which a pod has just run that asked for nothing.
///
/// # Errors
/// No node runs it.
pub async fn node_for_any_pod(context: &Context) -> Outcome<String> {
    let pods = context.objects("v1", "pods");
    pods.create(&pod("any", &json!({}))).await?;
    let ran = pods.wait_for("any", "runs", RUNS, |pod| pod["status"]["phase"] == "Running").await?;
    pods.delete_with("any", &json!({"gracePeriodSeconds": 0})).await?;
    Ok(ran["spec"]["nodeName"].as_str().unwrap_or_default().to_owned())
}

/// Sets a label of a node, or removes it if the value is null.
///
/// # Errors
/// The node does not have it afterwards.
pub async fn label(context: &Context, node: &str, key: &str, value: &Value) -> Outcome {
    let nodes = context.cluster("v1", "nodes");
    nodes.patch(node, Patch::Strategic, &json!({"metadata": {"labels": {key: value}}})).await?;
    equal("the label of the node", &nodes.get(node).await?["metadata"]["labels"][key], value.clone())
}

/// Lets a node offer this much of a resource that only tests know, or nothing if it is null.
///
/// # Errors
/// The API refuses it.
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
