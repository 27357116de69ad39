//! Garbage collection of objects whose owner is deleted.

use crate::behaviour::table;
use crate::context::{Context, SOON};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{PAUSE, pod};
use crate::nodes::schedulable;
use crate::objects::{Objects, Patch};
use crate::values::{list, names, thousandths};
use rt::time::sleep;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Garbage collector should delete pods created by rc when not orphaning" => pods_are_deleted_after_their_owner,
    "Garbage collector should orphan pods created by rc if delete options say so [Serial]" => orphaned_pods_stay,
    "Garbage collector should delete RS created by deployment when not orphaning"
        => replica_sets_are_deleted_after_their_owner,
    "Garbage collector should orphan RS created by deployment when deleteOptions.PropagationPolicy is Orphan"
        => orphaned_replica_sets_stay,
    "Garbage collector should keep the rc around until all its pods are deleted if the deleteOptions says so [Serial]"
        => an_owner_waits_for_its_pods,
    "Garbage collector should not delete dependents that have both valid owner and owner that's waiting for \
     dependents to be deleted [Serial]"
        => pods_with_another_owner_stay,
    "Garbage collector should not be blocked by dependency circle" => an_ownership_cycle_is_deleted,
}

/// Timeouts for garbage collecting a few objects and many objects.
const FEW_OBJECTS_TIMEOUT: Duration = Duration::from_secs(120);
const MANY_OBJECTS_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout for a foreground deletion.
const FOREGROUND_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for a controller to create all of its pods.
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(120);
/// Time to wait for an incorrect deletion by the collector.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(30);

fn controller(name: &str, replicas: usize) -> Value {
    let labels = json!({"owner": name});
    json!({
        "apiVersion": "v1",
        "kind": "ReplicationController",
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": labels, "template": template(&labels)},
    })
}

fn deployment(name: &str) -> Value {
    let labels = json!({"owner": name});
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": 2,
            "selector": {"matchLabels": labels},
            "strategy": {"type": "RollingUpdate"},
            "template": template(&labels),
        },
    })
}

fn template(labels: &Value) -> Value {
    json!({
        "metadata": {"labels": labels},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "pause", "image": PAUSE}]},
    })
}

/// Returns how many pods a test may create: half of the nodes' pod capacity, clamped to between 10 and 100.
async fn max_pods(context: &Context) -> Outcome<usize> {
    /// Pod capacity reserved for pods that belong to no test.
    const RESERVED: i128 = 10;
    let nodes = schedulable(context).await?;
    let free = |node: &Value| match thousandths(&node["status"]["allocatable"]["pods"]) {
        Some(pods) => (pods / 1000 - RESERVED).max(0),
        None => RESERVED,
    };
    let free: i128 = nodes.iter().map(free).sum();
    Ok(usize::try_from(free / 2).unwrap_or(usize::MAX).clamp(10, 100))
}

/// Deletes exactly this object, with the propagation policy `policy`.
async fn delete(objects: &Objects<'_>, object: &Value, policy: &str) -> Outcome {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let options = json!({"propagationPolicy": policy, "preconditions": {"uid": object["metadata"]["uid"]}});
    Ok(objects.delete_with(name, &options).await.map(drop)?)
}

async fn wait_for_replicas(controllers: &Objects<'_>, name: &str) -> Outcome<Value> {
    let has = |controller: &Value| controller["status"]["replicas"] == controller["spec"]["replicas"];
    controllers.wait_for(name, "has all of its pods", REPLICAS_TIMEOUT, has).await
}

async fn pods_are_deleted_after_their_owner(context: &Context) -> Outcome {
    let (controllers, pods) = (context.objects("v1", "replicationcontrollers"), context.objects("v1", "pods"));
    let owner = controllers.create(&controller("owner", 2)).await?;
    // Does not wait for all pods, so that the controller may still be creating some when it is deleted.
    pods.wait_for_list("", "there is a pod", SOON, |pods| !pods.is_empty()).await?;
    delete(&controllers, &owner, "Background").await?;
    controllers.wait_for_list("", "the controller is gone", FEW_OBJECTS_TIMEOUT, <[Value]>::is_empty).await?;
    pods.wait_for_list("", "the pods are gone", FEW_OBJECTS_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}

async fn orphaned_pods_stay(context: &Context) -> Outcome {
    let (controllers, pods) = (context.objects("v1", "replicationcontrollers"), context.objects("v1", "pods"));
    let replicas = max_pods(context).await?;
    let owner = controllers.create(&controller("owner", replicas)).await?;
    wait_for_replicas(&controllers, "owner").await?;
    delete(&controllers, &owner, "Orphan").await?;
    controllers.wait_for_list("", "the controller is gone", MANY_OBJECTS_TIMEOUT, <[Value]>::is_empty).await?;
    sleep(OBSERVATION_PERIOD).await;
    let left = pods.list("").await?.len();
    ensure(left == replicas, format!("{left} pods are left, not {replicas}"))
}

async fn replica_sets_are_deleted_after_their_owner(context: &Context) -> Outcome {
    let (deployments, sets) = (context.objects("apps/v1", "deployments"), context.objects("apps/v1", "replicasets"));
    let owner = deployments.create(&deployment("owner")).await?;
    sets.wait_for_list("", "there is a ReplicaSet", SOON, |sets| !sets.is_empty()).await?;
    delete(&deployments, &owner, "Background").await?;
    for objects in [&deployments, &sets, &context.objects("v1", "pods")] {
        let what = format!("{} is empty", objects.path());
        objects.wait_for_list("", &what, FEW_OBJECTS_TIMEOUT, <[Value]>::is_empty).await?;
    }
    Ok(())
}

async fn orphaned_replica_sets_stay(context: &Context) -> Outcome {
    let (deployments, sets) = (context.objects("apps/v1", "deployments"), context.objects("apps/v1", "replicasets"));
    let owner = deployments.create(&deployment("owner")).await?;
    let created = sets.wait_for_list("", "there is a ReplicaSet", SOON, |sets| !sets.is_empty()).await?;
    let (name, generation) = (names(&created)[0], created[0]["metadata"]["generation"].as_i64());
    let has_all = |set: &Value| {
        set["status"]["observedGeneration"].as_i64() >= generation
            && set["status"]["replicas"] == set["spec"]["replicas"]
    };
    sets.wait_for(name, "has all of its pods", SOON, has_all).await?;
    delete(&deployments, &owner, "Orphan").await?;
    deployments.wait_for_list("", "the Deployment is gone", FEW_OBJECTS_TIMEOUT, <[Value]>::is_empty).await?;

    let left = sets.list("").await?;
    ensure(left.len() == 1, format!("{} ReplicaSets are left, not 1", left.len()))?;
    let owners = list(&left[0]["metadata"]["ownerReferences"]);
    ensure(owners.iter().all(|owner| owner["controller"] != true), "the ReplicaSet still has a controller")?;
    let pods = context.objects("v1", "pods").list("").await?.len();
    ensure(pods == 2, format!("{pods} pods are left, not 2"))
}

async fn an_owner_waits_for_its_pods(context: &Context) -> Outcome {
    let controllers = context.objects("v1", "replicationcontrollers");
    let owner = controllers.create(&controller("owner", max_pods(context).await?)).await?;
    wait_for_replicas(&controllers, "owner").await?;
    delete(&controllers, &owner, "Foreground").await?;
    controllers.wait_gone("owner", "", FOREGROUND_TIMEOUT).await?;
    let left = context.objects("v1", "pods").list("").await?;
    ensure(left.is_empty(), format!("{} pods outlive their owner", left.len()))
}

async fn pods_with_another_owner_stay(context: &Context) -> Outcome {
    let (controllers, pods) = (context.objects("v1", "replicationcontrollers"), context.objects("v1", "pods"));
    let replicas = max_pods(context).await?;
    let half = replicas / 2;
    let goes = controllers.create(&controller("goes", replicas)).await?;
    let stays = controllers.create(&controller("stays", 0)).await?;
    wait_for_replicas(&controllers, "goes").await?;
    let all = pods.list("").await?;
    ensure(all.len() >= half, format!("there are only {} pods", all.len()))?;
    let owner = json!({
        "apiVersion": "v1",
        "kind": "ReplicationController",
        "name": "stays",
        "uid": stays["metadata"]["uid"],
    });
    let patch = json!({"metadata": {"ownerReferences": [owner]}});
    for name in &names(&all)[..half] {
        pods.patch(name, Patch::Strategic, &patch).await?;
    }
    delete(&controllers, &goes, "Foreground").await?;
    controllers.wait_gone("goes", "", FOREGROUND_TIMEOUT).await?;

    let left = pods.list("").await?;
    ensure(left.len() == half, format!("{} pods are left, not {half}", left.len()))?;
    for pod in &left {
        equal("the time at which a pod is deleted", &pod["metadata"]["deletionTimestamp"], Value::Null)?;
        let owners = list(&pod["metadata"]["ownerReferences"]).len();
        ensure(owners == 1, format!("a pod has {owners} owners, not 1"))?;
    }
    Ok(())
}

async fn an_ownership_cycle_is_deleted(context: &Context) -> Outcome {
    let pods = context.objects("v1", "pods");
    let mut circle = Vec::new();
    for name in ["pod-0", "pod-1", "pod-2"] {
        circle.push(pods.create(&pod(name, &json!({}))).await?);
    }
    for (number, owned) in circle.iter().enumerate() {
        let owner = &circle[(number + 2) % 3]["metadata"];
        let reference = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "name": owner["name"],
            "uid": owner["uid"],
            "controller": true,
            "blockOwnerDeletion": true,
        });
        let patch = json!({"metadata": {"ownerReferences": [reference]}});
        pods.patch(owned["metadata"]["name"].as_str().unwrap_or_default(), Patch::Strategic, &patch).await?;
    }
    delete(&pods, &circle[0], "Foreground").await?;
    pods.wait_for_list("", "all pods are gone", MANY_OBJECTS_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}
