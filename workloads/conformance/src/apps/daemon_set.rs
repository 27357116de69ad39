//! DaemonSets.

use crate::apps::replicas::{
    REVISION, ROLLOUT_TIMEOUT, has_status, image, is_deleted_as_collection, name_of, set_image, status, stays, template,
};
use crate::behaviour::table;
use crate::context::{Context, SOON};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{AGNHOST, AGNHOST_BEFORE, MISSING, is_ready};
use crate::nodes;
use crate::objects::{Objects, Patch};
use crate::values::names;
use serde_json::{Value, json};

table! {
    "Daemon set should run and stop simple daemon [Serial]" => a_deleted_pod_is_recreated,
    "Daemon set should run and stop complex daemon [Serial]" => pods_follow_the_labels_of_nodes,
    "Daemon set should retry creating failed daemon pods [Serial]" => a_failed_pod_is_replaced,
    "Daemon set should update pod when spec was updated and update strategy is RollingUpdate [Serial]"
        => pods_are_updated_one_by_one,
    "Daemon set should rollback without unnecessary restarts [Serial]" => a_rollback_keeps_the_old_pods,
    "Daemon set should list and delete a collection of DaemonSets [Serial]" => sets_are_listed_and_deleted_together,
    "Daemon set should verify changes to a daemon set status [Serial]" => the_status_can_be_changed,
}

pub(super) const SET: &str = "daemon-set";

pub(super) fn sets(context: &Context) -> Objects<'_> {
    context.objects("apps/v1", "daemonsets")
}

/// Returns the selector of the test's set, of its pods and of its revisions.
pub(super) fn selector(context: &Context) -> String {
    format!("daemonset-name={}", context.namespace())
}

fn daemon_set(context: &Context) -> Value {
    let labels = json!({"daemonset-name": context.namespace()});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template(&labels)});
    json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": SET, "labels": labels}, "spec": spec})
}

/// Creates the set, and returns its pods when they run on all nodes.
pub(super) async fn launch(context: &Context) -> Outcome<Vec<Value>> {
    nodes::wait_calm(context).await?;
    sets(context).create(&daemon_set(context)).await?;
    runs_everywhere(context, AGNHOST).await
}

async fn runs_everywhere(context: &Context, wanted: &str) -> Outcome<Vec<Value>> {
    let mut nodes = context.cluster("v1", "nodes").list("").await?;
    nodes.retain(nodes::is_open_to_daemons);
    ensure(!nodes.is_empty(), "all nodes are tainted")?;
    runs_on(context, &names(&nodes), wanted).await
}

/// Waits until exactly these nodes have a ready pod with the image `wanted`, and the DaemonSet's status agrees.
async fn runs_on(context: &Context, nodes: &[&str], wanted: &str) -> Outcome<Vec<Value>> {
    let serves = |pod: &Value, node: &str| {
        pod["spec"]["nodeName"] == node && stays(pod) && is_ready(pod) && image(pod) == wanted
    };
    let are =
        |pods: &[Value]| pods.len() == nodes.len() && nodes.iter().all(|node| pods.iter().any(|pod| serves(pod, node)));
    let pods = context.objects("v1", "pods").wait_for_list("", "each node has its pod", ROLLOUT_TIMEOUT, are).await?;
    let counts = |set: &Value| {
        ["desiredNumberScheduled", "currentNumberScheduled", "numberReady"].map(|field| status(set, field))
            == [nodes.len() as u64; 3]
    };
    sets(context).wait_for(SET, "counts its pods", SOON, counts).await?;
    Ok(pods)
}

/// Waits until there are this many revisions, and returns the latest.
pub(super) async fn latest_of(context: &Context, number: usize) -> Outcome<Value> {
    let revisions = context.objects("apps/v1", "controllerrevisions");
    let (query, what) = (format!("?labelSelector={}", selector(context)), format!("there are {number} revisions"));
    let all = revisions.wait_for_list(&query, &what, SOON, |all| all.len() == number).await?;
    Ok(all.into_iter().max_by_key(|revision| revision["revision"].as_u64()).unwrap_or_default())
}

async fn are_of_revision(context: &Context, pods: &[Value], number: usize) -> Outcome {
    let latest = latest_of(context, number).await?;
    equal("the number of the revision", &latest["revision"], number)?;
    let hash = latest["metadata"]["labels"][REVISION].as_str().ok_or("the revision has no hash")?;
    pods.iter().try_for_each(|pod| equal("the hash of a pod", &pod["metadata"]["labels"][REVISION], hash))
}

async fn a_deleted_pod_is_recreated(context: &Context) -> Outcome {
    let pods = launch(context).await?;
    context.objects("v1", "pods").delete(name_of(&pods[0])?).await?;
    runs_everywhere(context, AGNHOST).await.map(drop)
}

async fn pods_follow_the_labels_of_nodes(context: &Context) -> Outcome {
    const COLOR: &str = "daemonset-color";
    nodes::wait_calm(context).await?;
    let mut set = daemon_set(context);
    set["spec"]["template"]["spec"]["nodeSelector"] = json!({COLOR: "blue"});
    sets(context).create(&set).await?;
    runs_on(context, &[], AGNHOST).await?;
    let all = nodes::schedulable(context).await?;
    let node = name_of(&all[0])?;
    nodes::label(context, node, COLOR, &"blue".into()).await?;
    runs_on(context, &[node], AGNHOST).await?;
    nodes::label(context, node, COLOR, &"green".into()).await?;
    runs_on(context, &[], AGNHOST).await?;
    let spec =
        json!({"template": {"spec": {"nodeSelector": {COLOR: "green"}}}, "updateStrategy": {"type": "RollingUpdate"}});
    sets(context).patch(SET, Patch::Strategic, &json!({"spec": spec})).await?;
    runs_on(context, &[node], AGNHOST).await?;
    nodes::label(context, node, COLOR, &Value::Null).await
}

async fn a_failed_pod_is_replaced(context: &Context) -> Outcome {
    let (pods, failed) = (context.objects("v1", "pods"), launch(context).await?.remove(0));
    pods.change_sub(name_of(&failed)?, "status", |pod| pod["status"]["phase"] = "Failed".into()).await?;
    pods.wait_gone(name_of(&failed)?, failed["metadata"]["uid"].as_str().unwrap_or_default(), ROLLOUT_TIMEOUT).await?;
    runs_everywhere(context, AGNHOST).await.map(drop)
}

async fn pods_are_updated_one_by_one(context: &Context) -> Outcome {
    are_of_revision(context, &launch(context).await?, 1).await?;
    set_image(&sets(context), SET, AGNHOST_BEFORE).await?;
    let unready = |pods: &[Value]| pods.iter().filter(|pod| stays(pod) && !is_ready(pod)).count();
    let is_over = |pods: &[Value]| unready(pods) > 1 || pods.iter().all(|pod| image(pod) == AGNHOST_BEFORE);
    let pods =
        context.objects("v1", "pods").wait_for_list("", "all pods are updated", ROLLOUT_TIMEOUT, is_over).await?;
    ensure(unready(&pods) <= 1, "more pods are unavailable than maxUnavailable allows")?;
    are_of_revision(context, &runs_everywhere(context, AGNHOST_BEFORE).await?, 2).await
}

async fn a_rollback_keeps_the_old_pods(context: &Context) -> Outcome {
    ensure(launch(context).await?.len() > 1, "this test needs two nodes")?;
    set_image(&sets(context), SET, MISSING).await?;
    let has_begun = |pods: &[Value]| pods.iter().any(|pod| image(pod) == MISSING);
    let mut old =
        context.objects("v1", "pods").wait_for_list("", "a pod is updated", ROLLOUT_TIMEOUT, has_begun).await?;
    old.retain(|pod| image(pod) == AGNHOST);
    ensure(!old.is_empty(), "the broken template has replaced all pods")?;
    set_image(&sets(context), SET, AGNHOST).await?;
    let after = runs_everywhere(context, AGNHOST).await?;
    ensure(names(&old).iter().all(|name| names(&after).contains(name)), "the rollback has replaced an old pod")
}

async fn sets_are_listed_and_deleted_together(context: &Context) -> Outcome {
    launch(context).await?;
    is_deleted_as_collection(context, "daemonsets", &format!("?labelSelector={}", selector(context))).await
}

async fn the_status_can_be_changed(context: &Context) -> Outcome {
    launch(context).await?;
    has_status(&sets(context), SET, &selector(context), &sets(context).read("").await?).await
}
