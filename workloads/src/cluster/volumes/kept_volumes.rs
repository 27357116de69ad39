//! Users who hand a volume from claim to claim, and who change their minds about its reclaim policy.
//!
//! ```text
//! claim and pod ─▶ delete both ─▶ retain and free the volume, only free it, or leave it ─▶ next claim and pod
//! ```
//!
//! A pod that does not go is deleted by force, so the rest of the round often happens while its agent is away.

use super::claims;
use crate::cluster::DISK_DRIVER;
use crate::cluster::actor::{Actor, text};
use crate::cluster::requests::{ApiWrite, collection};
use crate::cluster::routine::IMAGES;
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use api::volume::local_path;
use mark::sometimes;
use serde_json::{Value, json};
use std::ops::Range;

const NAMESPACE: &str = "kept";
const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";

const USERS: [&str; 3] = ["ann", "ben", "cal"];

/// The name, provisioner and reclaim policy of each storage class. No other workload can get their free volumes.
const CLASSES: [(&str, &str, &str); 3] = [
    ("kept-deleted", local_path::DRIVER, "Delete"),
    ("kept-retained", local_path::DRIVER, "Retain"),
    ("kept-disks", DISK_DRIVER, "Retain"),
];

const POLL_MS: Range<u64> = 400..800;
/// Number of polls for which a user waits until a pod runs, and until an object is gone.
const START_POLLS: u32 = 25;
const REMOVAL_POLLS: u32 = 4;

/// Time for which a pod runs, and time until a user notices that a claim was deleted by mistake.
const USE_MS: Range<u64> = 500..8_000;
const REGRET_MS: Range<u64> = 0..1_500;

/// A volume without a claim.
struct Free {
    name: String,
    class: String,
}

pub(crate) fn start(tasks: &mut Tasks) {
    if tasks.setting.has_disks {
        USERS.into_iter().for_each(|user| tasks.actor(move |actor| keep_volumes(actor, user)));
    }
}

/// Uses one claim after another until the faults end. The last pod stays if it runs.
async fn keep_volumes(mut actor: Actor, user: &str) {
    actor.retry_write(&ApiWrite::namespace(NAMESPACE)).await;
    for (name, provisioner, policy) in CLASSES {
        let class = json!({
            "metadata": {"name": name}, "provisioner": provisioner, "reclaimPolicy": policy,
            "volumeBindingMode": "WaitForFirstConsumer",
        });
        actor.retry_write(&ApiWrite::create_object("storageclasses", "", name, class)).await;
    }
    let mut free = None;
    for round in 0.. {
        let name = format!("{user}-{round}");
        create_claim_and_pod(&mut actor, &name, free.take()).await;
        let runs = wait(&mut actor, "pods", &name, START_POLLS, |pod| pod["status"]["phase"] == "Running").await;
        let goes_on = actor.pause_during_faults(USE_MS).await;
        if runs && !goes_on {
            return;
        }
        actor.retry_write(&ApiWrite::delete_pod(NAMESPACE, &name)).await;
        if !goes_on {
            return;
        }
        if !wait(&mut actor, "pods", &name, REMOVAL_POLLS, is_gone).await {
            actor.retry_write(&ApiWrite::force_pod(NAMESPACE, &name)).await;
        }
        free = release(&mut actor, &name).await;
        if !actor.pause_during_faults(0..1).await {
            return;
        }
    }
}

async fn create_claim_and_pod(actor: &mut Actor, name: &str, free: Option<Free>) {
    let mut claim = claims::claim(CLASSES[one_of(&mut actor.random, &[0, 0, 0, 0, 1, 2])].0);
    if let Some(Free { name, class }) = free {
        (claim["volumeName"], claim["storageClassName"]) = (name.into(), class.into());
    }
    let container = json!({"name": "main", "image": IMAGES[0], "volumeMounts": claims::mounts()});
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": name}});
    let pod = json!({"terminationGracePeriodSeconds": 1, "containers": [container], "volumes": [volume]});
    for (resource, spec) in [(CLAIMS, claim), ("pods", pod)] {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        actor.retry_write(&ApiWrite::create_object(resource, NAMESPACE, name, object)).await;
    }
}

/// Deletes a claim, and decides what becomes of its volume. Returns the volume if it is free for the next claim.
async fn release(actor: &mut Actor, name: &str) -> Option<Free> {
    let claim = read(actor, CLAIMS, NAMESPACE, name).await;
    let volume = text(&claim["spec"]["volumeName"]);
    if !volume.is_empty() && actor.random.chance(400) {
        let policy = one_of(&mut actor.random, &["Retain", "Delete", "Delete"]);
        actor.attempt(&patch_volume(volume, json!({"spec": {"persistentVolumeReclaimPolicy": policy}}))).await;
    }
    actor.retry_write(&ApiWrite::delete_object(CLAIMS, NAMESPACE, name, json!({}))).await;
    if volume.is_empty() || !wait(actor, CLAIMS, name, REMOVAL_POLLS, is_gone).await {
        return None;
    }
    actor.pause_during_faults(REGRET_MS).await;
    let found = read(actor, VOLUMES, "", volume).await;
    if found["spec"]["claimRef"]["uid"] != claim["metadata"]["uid"] {
        return None;
    }
    let spec = match actor.random.below(10) {
        0..=5 => json!({"persistentVolumeReclaimPolicy": "Retain", "claimRef": null}),
        6 => json!({"claimRef": null}),
        7 => json!({"persistentVolumeReclaimPolicy": "Retain"}),
        8 => json!({"persistentVolumeReclaimPolicy": "Delete"}),
        _ => return None,
    };
    // With the version, a request that arrives late cannot take the volume from its next claim.
    let patch = json!({"metadata": {"resourceVersion": found["metadata"]["resourceVersion"]}, "spec": spec});
    let is_changed = actor.attempt(&patch_volume(volume, patch)).await.is_some();
    if !is_changed || spec.get("claimRef").is_none() {
        return None;
    }
    if found["spec"]["persistentVolumeReclaimPolicy"] == "Delete" {
        sometimes!("user rescues a volume that was to be deleted");
    }
    Some(Free { name: volume.to_owned(), class: text(&found["spec"]["storageClassName"]).to_owned() })
}

fn patch_volume(name: &str, patch: Value) -> ApiWrite {
    ApiWrite::patch_object("change", VOLUMES, name, "", patch)
}

/// Returns an object, the status of an error, or null if there is no response.
async fn read(actor: &mut Actor, resource: &str, namespace: &str, name: &str) -> Value {
    actor.get(&format!("{}/{name}", collection(resource, namespace))).await.unwrap_or_default().1
}

fn is_gone(response: &Value) -> bool {
    response["reason"] == "NotFound"
}

/// Polls an object until `is_done` holds, the polls are used up or the faults end. Returns whether it held.
async fn wait(actor: &mut Actor, resource: &str, name: &str, polls: u32, is_done: fn(&Value) -> bool) -> bool {
    for _ in 0..polls {
        if !actor.pause_during_faults(POLL_MS).await {
            return false;
        }
        if is_done(&read(actor, resource, NAMESPACE, name).await) {
            return true;
        }
    }
    false
}
