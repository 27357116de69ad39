//! Helpers shared by the tests of controllers that maintain a number of pods.

use crate::checks::{add_condition, count, has, version};
use crate::context::{Context, NOW, POD_START, SOON};
use crate::failure::{Failure, Outcome, equal};
use crate::manifests::AGNHOST;
use crate::objects::{Objects, Patch};
use serde_json::{Value, json};
use std::time::Duration;

/// Timeout for the pods of a new owner to be created.
const CREATION_TIMEOUT: Duration = Duration::from_secs(120);

/// Timeout for a rollout.
pub const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(300);

/// Name of the container of [`template`].
pub const CONTAINER: &str = "agnhost";

/// Returns a pod template with one container, which runs until it is stopped.
pub fn template(labels: &Value) -> Value {
    json!({
        "metadata": {"labels": labels},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": CONTAINER, "image": AGNHOST}]},
    })
}

/// Returns a ReplicaSet that keeps pods with these labels.
pub fn replica_set(name: &str, replicas: u32, labels: &Value) -> Value {
    json!({
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {"name": name, "labels": labels},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template(labels)},
    })
}

/// Returns a Deployment that keeps pods with these labels.
pub fn deployment(name: &str, replicas: u32, labels: &Value, strategy: &str) -> Value {
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "strategy": {"type": strategy},
            "template": template(labels),
        },
    })
}

/// Returns a pod that an owner with the same labels can adopt.
pub fn orphan(name: &str, labels: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": labels},
        "spec": {"containers": [{"name": CONTAINER, "image": AGNHOST}]},
    })
}

/// Returns whether an object is not being deleted.
pub fn stays(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_null()
}

/// Waits until exactly `replicas` pods match the selector `labels`, such as `name=a`, and returns them.
///
/// # Errors
/// Fails on timeout.
pub async fn pods_exist(context: &Context, labels: &str, replicas: usize) -> Outcome<Vec<Value>> {
    let query = format!("?labelSelector={labels}");
    let are = |pods: &[Value]| pods.iter().filter(|pod| stays(pod)).count() == replicas;
    let mut pods = context
        .objects("v1", "pods")
        .wait_for_list(&query, &format!("{replicas} pods exist"), CREATION_TIMEOUT, are)
        .await?;
    pods.retain(stays);
    Ok(pods)
}

/// Waits until exactly `replicas` pods match the selector `labels`, and then until they are running.
///
/// # Errors
/// Fails on timeout.
pub async fn pods_run(context: &Context, labels: &str, replicas: usize) -> Outcome {
    let pods = context.objects("v1", "pods");
    for pod in pods_exist(context, labels, replicas).await? {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        pods.wait_for(name, "runs", POD_START, |pod| pod["status"]["phase"] == "Running").await?;
    }
    Ok(())
}

/// Fails unless the scale of an object with one replica can be read, replaced and patched.
///
/// # Errors
/// Fails if a request is refused or has no effect.
pub async fn has_scale(objects: &Objects<'_>, name: &str) -> Outcome {
    // The pod may run before its controller has counted it.
    objects.wait_for(name, "counts its pod", SOON, |object| status(object, "replicas") == 1).await?;
    let mut scale = objects.read(&format!("/{name}/scale")).await?;
    equal("spec.replicas of the scale", &scale["spec"]["replicas"], 1)?;
    equal("status.replicas of the scale", &scale["status"]["replicas"], 1)?;

    // Without a resource version, the update is unconditional.
    scale["metadata"]["resourceVersion"].take();
    scale["spec"]["replicas"] = 2.into();
    let answer = objects.replace_sub("scale", &scale).await?;
    equal("spec.replicas of the new scale", &answer["spec"]["replicas"], 2)?;
    equal("spec.replicas after the scale is replaced", &objects.get(name).await?["spec"]["replicas"], 2)?;

    let patch = json!({"metadata": {}, "spec": {"replicas": 4}, "status": {"replicas": 0}});
    objects.patch(&format!("{name}/scale"), Patch::Strategic, &patch).await?;
    equal("spec.replicas after the scale is patched", &objects.get(name).await?["spec"]["replicas"], 4)
}

/// Fails unless the status of an object can be read, replaced and patched, and a watch shows both changes. `selector`
/// selects the object, `since` is a version from before its creation.
///
/// # Errors
/// Fails if a request is refused, or its event does not arrive in time.
pub async fn has_status(objects: &Objects<'_>, name: &str, selector: &str, since: &Value) -> Outcome {
    const EVENT_TIMEOUT: Duration = Duration::from_secs(300);
    objects.read(&format!("/{name}/status")).await?;
    let query = format!("labelSelector={selector}&resourceVersion={}", version(since));

    let condition = json!({"type": "StatusUpdate", "status": "True", "lastTransitionTime": null,
        "reason": "E2E", "message": "Set from e2e test"});
    let changed = |object: &mut Value| add_condition(&mut object["status"]["conditions"], &condition);
    objects.change_sub(name, "status", changed).await?;
    let shows = |object: &Value, is: &(dyn Fn(&Value) -> bool + Send + Sync)| {
        object["metadata"]["name"] == name
            && object["status"]["conditions"].as_array().is_some_and(|conditions| conditions.iter().any(is))
    };
    let updated =
        |found: &Value| ["type", "reason", "message"].into_iter().all(|field| found[field] == condition[field]);
    objects
        .wait_for_event(&query, "has the new condition", EVENT_TIMEOUT, |event| shows(&event.object, &updated))
        .await?;

    let patch = json!({"status": {"conditions": [{"type": "StatusPatched", "status": "True"}]}});
    objects.patch(&format!("{name}/status"), Patch::Merge, &patch).await?;
    let patched = |found: &Value| found["type"] == "StatusPatched";
    objects
        .wait_for_event(&query, "has the patched condition", EVENT_TIMEOUT, |event| shows(&event.object, &patched))
        .await?;
    Ok(())
}

/// Returns whether this owner controls an object.
pub fn is_controlled_by(object: &Value, owner: &Value) -> bool {
    let owners = object["metadata"]["ownerReferences"].as_array();
    owners.into_iter().flatten().any(|found| found["controller"] == true && found["uid"] == owner["metadata"]["uid"])
}

/// Waits until an owner has adopted a pod, or has replaced it.
///
/// # Errors
/// Fails on timeout.
pub async fn adopts(context: &Context, owner: &Value, pod: &str) -> Outcome {
    let pods = context.objects("v1", "pods");
    let mut wait = context.wait(&format!("{pod} is adopted"), SOON);
    loop {
        match pods.get(pod).await {
            Ok(pod) if is_controlled_by(&pod, owner) => return Ok(()),
            Ok(pod) => wait.again_after(&pod).await?,
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Changes the labels of the only pod of an owner, and waits until it is released.
///
/// # Errors
/// Fails on timeout.
pub async fn releases(context: &Context, owner: &Value, labels: &str) -> Outcome {
    let pods = context.objects("v1", "pods");
    let found = pods_exist(context, labels, 1).await?;
    let name = found[0]["metadata"]["name"].as_str().unwrap_or_default();
    pods.change(name, |pod| pod["metadata"]["labels"] = json!({"name": "not-matching-name"})).await?;
    pods.wait_for(name, "is released", SOON, |pod| !is_controlled_by(pod, owner)).await.map(drop)
}

/// Creates `owner`, which has 3 replicas. Fails unless it reports a condition while its pods exceed a quota, and clears
/// the condition after it is scaled down.
///
/// # Errors
/// Fails if the condition is not set or cleared in time.
pub async fn reports_exceeded_quota(context: &Context, owners: &Objects<'_>, owner: &Value) -> Outcome {
    let quotas = context.objects("v1", "resourcequotas");
    let name = owner["metadata"]["name"].as_str().ok_or("the owner has no name")?;
    let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": name},
        "spec": {"hard": {"pods": "2"}}});
    quotas.create(&quota).await?;
    quotas.wait_for(name, "is in force", SOON, |quota| quota["status"]["hard"]["pods"] == "2").await?;

    let failure = |owner: &Value| has(&owner["status"]["conditions"], "type", "ReplicaFailure");
    let created = owners.create(owner).await?;
    owners.wait_for(name, "has failed", SOON, |owner| is_observed(owner, &created) && failure(owner)).await?;
    let fewer = owners.change(name, |owner| owner["spec"]["replicas"] = 2.into()).await?;
    owners.wait_for(name, "has not failed", SOON, |owner| is_observed(owner, &fewer) && !failure(owner)).await.map(drop)
}

/// Returns whether the controller of an object has observed the generation of `since`.
pub fn is_observed(object: &Value, since: &Value) -> bool {
    let seen = object["status"]["observedGeneration"].as_u64().unwrap_or(0);
    seen >= since["metadata"]["generation"].as_u64().unwrap_or(0)
}

/// Fails unless the spec and the status of a ReplicaSet have this number of replicas.
///
/// # Errors
/// Fails if the numbers differ.
pub async fn has_replicas(sets: &Objects<'_>, name: &str, replicas: u32) -> Outcome {
    let is = |set: &Value| {
        // The status omits zero values.
        set["spec"]["replicas"] == replicas && set["status"]["replicas"].as_u64().unwrap_or(0) == u64::from(replicas)
    };
    sets.wait_for(name, &format!("has {replicas} replicas"), NOW, is).await.map(drop)
}

/// Returns a numeric field of the status, or 0 if it is omitted.
pub fn status(object: &Value, field: &str) -> u64 {
    object["status"][field].as_u64().unwrap_or(0)
}

/// Returns the name of an object.
pub fn name_of(object: &Value) -> Outcome<&str> {
    object["metadata"]["name"].as_str().ok_or_else(|| Failure::from("an object has no name"))
}

/// Returns whether the rollout that began with the state `begun` is complete.
pub fn is_complete(deployment: &Value, begun: &Value) -> bool {
    let wanted = begun["spec"]["replicas"].as_u64().unwrap_or(0);
    is_observed(deployment, begun)
        && ["updatedReplicas", "replicas", "availableReplicas"]
            .into_iter()
            .all(|field| status(deployment, field) == wanted)
}

/// Waits until the rollout that began with the state `begun` is complete, and returns the final state.
///
/// # Errors
/// Fails on timeout.
pub async fn is_rolled_out(deployments: &Objects<'_>, begun: &Value) -> Outcome<Value> {
    let name = begun["metadata"]["name"].as_str().unwrap_or_default();
    deployments.wait_for(name, "is rolled out", ROLLOUT_TIMEOUT, |deployment| is_complete(deployment, begun)).await
}

/// Label that names the revision of a pod of a StatefulSet or DaemonSet.
pub const REVISION: &str = "controller-revision-hash";

/// Returns the image of a pod's first container.
pub fn image(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["image"]
}

/// Changes the image in an object's template, and returns the object once its controller has observed the change.
///
/// # Errors
/// Fails on timeout.
pub async fn set_image(objects: &Objects<'_>, name: &str, image: &str) -> Outcome<Value> {
    let patch = json!({"spec": {"template": {"spec": {"containers": [{"name": CONTAINER, "image": image}]}}}});
    let changed = objects.patch(name, Patch::Strategic, &patch).await?;
    objects.wait_for(name, "is observed", ROLLOUT_TIMEOUT, |object| is_observed(object, &changed)).await
}

/// Checks that `query` lists exactly one object of the `apps/v1` resource `plural`, and that deleting the collection
/// removes it.
///
/// # Errors
/// Fails if the lists have other objects.
pub async fn is_deleted_as_collection(context: &Context, plural: &str, query: &str) -> Outcome {
    let everywhere = context.cluster("apps/v1", plural);
    count("objects are listed", &everywhere.list(query).await?, 1)?;
    context.objects("apps/v1", plural).delete_all_with(query, &json!({"gracePeriodSeconds": 1})).await?;
    count("objects are left", &everywhere.list(query).await?, 0)
}
