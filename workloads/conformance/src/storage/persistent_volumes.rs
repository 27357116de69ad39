//! API operations on PersistentVolumes and claims.

use crate::behaviour::table;
use crate::checks::{add_condition, count, has_version, is_labelled};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::objects::Patch;
use crate::storage::DELETION_TIMEOUT;
use serde_json::{Value, json};

table! {
    "PersistentVolumes CSI Conformance should run through the lifecycle of a PV and a PVC"
        => volume_and_claim_lifecycle,
    "PersistentVolumes CSI Conformance should apply changes to a pv/pvc status" => the_statuses_can_be_changed,
}

/// Label by which the volumes of a test are found.
const LABEL: &str = "e2e-pv-pool";

/// Creates a volume with a nonexistent driver, and a matching claim.
async fn create(context: &Context) -> Outcome<(Value, Value)> {
    let namespace = context.namespace();
    let mut metadata = context.generated_name(&format!("{namespace}-"));
    metadata["labels"] = json!({LABEL: namespace});
    metadata["annotations"] = json!({"pv.beta.kubernetes.io/gid": "777"});
    let volume = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": metadata,
        "spec": {
            "persistentVolumeReclaimPolicy": "Retain",
            "capacity": {"storage": "2Gi"},
            "csi": {"driver": context.name("inline-driver"), "volumeHandle": "e2e-conformance"},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": namespace,
        },
    });
    let claim = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": context.generated_name("pvc-"),
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "2Gi"}},
            "storageClassName": namespace,
        },
    });
    let volume = context.cluster("v1", "persistentvolumes").create(&volume).await?;
    let claim = context.objects("v1", "persistentvolumeclaims").create(&claim).await?;
    Ok((volume, claim))
}

/// Lists the test's volumes and claims, and returns the only one of each.
async fn list(context: &Context) -> Outcome<(Value, Value)> {
    let query = format!("?labelSelector={LABEL}={}", context.namespace());
    let mut volumes = context.cluster("v1", "persistentvolumes").list(&query).await?;
    count("volumes are listed", &volumes, 1)?;
    let mut claims = context.objects("v1", "persistentvolumeclaims").list("").await?;
    count("claims are listed", &claims, 1)?;
    Ok((volumes.remove(0), claims.remove(0)))
}

async fn volume_and_claim_lifecycle(context: &Context) -> Outcome {
    let volumes = context.cluster("v1", "persistentvolumes");
    let claims = context.objects("v1", "persistentvolumeclaims");
    create(context).await?;
    let (volume, claim) = list(context).await?;
    has_version(&volume)?;
    has_version(&claim)?;
    is_labelled(&volumes, &volume, Patch::Strategic).await?;
    is_labelled(&claims, &claim, Patch::Strategic).await?;
    let [volume_name, claim_name] =
        [&volume, &claim].map(|object| object["metadata"]["name"].as_str().unwrap_or_default());
    equal("the volume's UID", &volumes.get(volume_name).await?["metadata"]["uid"], volume["metadata"]["uid"].clone())?;
    equal("the claim's UID", &claims.get(claim_name).await?["metadata"]["uid"], claim["metadata"]["uid"].clone())?;
    claims.delete(claim_name).await?;
    claims.wait_for_list("", "the first claim is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await?;
    volumes.delete(volume_name).await?;
    let query = format!("?labelSelector={LABEL}={}", context.namespace());
    volumes.wait_for_list(&query, "the first volume is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await?;

    let (volume, claim) = create(context).await?;
    let [volume_name, claim_name] =
        [&volume, &claim].map(|object| object["metadata"]["name"].as_str().unwrap_or_default());
    let label = |volume: &mut Value| volume["metadata"]["labels"][volume_name] = "updated".into();
    let updated = volumes.change(volume_name, label).await?;
    equal("the volume's updated label", &updated["metadata"]["labels"][volume_name], "updated")?;
    let label = |claim: &mut Value| claim["metadata"]["labels"] = json!({claim_name: "updated"});
    let updated = claims.change(claim_name, label).await?;
    equal("the claim's updated label", &updated["metadata"]["labels"][claim_name], "updated")?;

    let query = format!("?labelSelector={claim_name}=updated");
    let everywhere = context.cluster("v1", "persistentvolumeclaims");
    count("claims are listed in all namespaces", &everywhere.list(&query).await?, 1)?;
    claims.delete_all(&query).await?;
    claims.wait_for_list(&query, "the second claim is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await?;
    let query = format!("?labelSelector={volume_name}=updated");
    volumes.delete_all(&query).await?;
    volumes.wait_for_list(&query, "the second volume is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}

async fn the_statuses_can_be_changed(context: &Context) -> Outcome {
    let volumes = context.cluster("v1", "persistentvolumes");
    let claims = context.objects("v1", "persistentvolumeclaims");
    create(context).await?;
    let (volume, claim) = list(context).await?;
    let outcome = async {
        let [volume, claim] = [&volume, &claim].map(|object| object["metadata"]["name"].as_str().unwrap_or_default());
        let read = claims.read(&format!("/{claim}/status")).await?;
        is_in_phase(&read, &["Pending", "Bound"])?;
        let read = volumes.read(&format!("/{volume}/status")).await?;
        is_in_phase(&read, &["Available", "Bound", "Pending"])?;

        let condition = |kind: &str, reason: &str| {
            json!({
                "type": kind, "status": "True", "reason": reason, "message": "Set from e2e test",
            })
        };
        let patched = condition("StatusPatched", "E2E patchedStatus");
        let patch = json!({"status": {"conditions": [patched]}});
        has_condition(&claims.patch(&format!("{claim}/status"), Patch::Merge, &patch).await?, &patched)?;
        let patch = json!({"status": {"message": "StatusPatched", "reason": "E2E patchStatus"}});
        let answer = volumes.patch(&format!("{volume}/status"), Patch::Merge, &patch).await?;
        equal("the patched reason", &answer["status"]["reason"], "E2E patchStatus")?;
        equal("the patched message", &answer["status"]["message"], "StatusPatched")?;

        let updated = condition("StatusUpdated", "E2E updateStatus");
        let add = |claim: &mut Value| add_condition(&mut claim["status"]["conditions"], &updated);
        has_condition(&claims.change_sub(claim, "status", add).await?, &updated)?;
        let change = |volume: &mut Value| {
            volume["status"]["reason"] = "E2E updateStatus".into();
            volume["status"]["message"] = "StatusUpdated".into();
        };
        let answer = volumes.change_sub(volume, "status", change).await?;
        equal("the updated reason", &answer["status"]["reason"], "E2E updateStatus")?;
        equal("the updated message", &answer["status"]["message"], "StatusUpdated")
    };
    let outcome = outcome.await;
    // The claim is deleted with the namespace.
    let _ = volumes.delete(volume["metadata"]["name"].as_str().unwrap_or_default()).await;
    outcome
}

fn is_in_phase(object: &Value, phases: &[&str]) -> Outcome {
    let phase = &object["status"]["phase"];
    ensure(phases.iter().any(|expected| phase == expected), format!("the phase is {phase}, not one of {phases:?}"))
}

/// Fails unless a claim has a condition with the type, reason and message of this one.
fn has_condition(claim: &Value, condition: &Value) -> Outcome {
    let conditions = &claim["status"]["conditions"];
    let is = |found: &Value| ["type", "reason", "message"].into_iter().all(|field| found[field] == condition[field]);
    ensure(conditions.as_array().into_iter().flatten().any(is), format!("{conditions} lacks {condition}"))
}
