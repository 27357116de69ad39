//! API operations on VolumeAttachments.

use crate::behaviour::table;
use crate::checks::{count, has_version, is_labelled};
use crate::context::Context;
use crate::failure::{Outcome, equal};
use crate::objects::Patch;
use crate::storage::DELETION_TIMEOUT;
use serde_json::{Value, json};

table! {
    "VolumeAttachment Conformance should run through the lifecycle of a VolumeAttachment" => attachment_lifecycle,
    "VolumeAttachment Conformance should apply changes to a volumeattachment status" => the_status_can_be_changed,
}

/// Creates an attachment of a volume to some node.
async fn create(context: &Context) -> Outcome<Value> {
    let (name, volume) = (context.name("va"), context.name("pv"));
    let nodes = context.cluster("v1", "nodes").list("").await?;
    let node = nodes.first().ok_or("there is no node")?;
    let new = json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "VolumeAttachment",
        "metadata": {"name": name, "uid": name},
        "spec": {
            "attacher": "e2e-test.storage.k8s.io",
            "nodeName": node["metadata"]["name"],
            "source": {"persistentVolumeName": volume},
        },
        "status": {"attached": false},
    });
    let created = context.cluster("storage.k8s.io/v1", "volumeattachments").create(&new).await?;
    equal("the name", &created["metadata"]["name"], name)?;
    Ok(created)
}

async fn attachment_lifecycle(context: &Context) -> Outcome {
    let attachments = context.cluster("storage.k8s.io/v1", "volumeattachments");
    let created = create(context).await?;
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    let read = attachments.get(name).await?;
    equal("the name", &read["metadata"]["name"], name)?;
    has_version(&read)?;
    let query = is_labelled(&attachments, &read, Patch::Merge).await?;
    count("attachments are listed", &attachments.list(&query).await?, 1)?;
    attachments.delete(name).await?;
    attachments.wait_for_list(&query, "the first attachment is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await?;

    let value = context.name("updated");
    for _ in 0..2 {
        let created = create(context).await?;
        let name = created["metadata"]["name"].as_str().unwrap_or_default();
        let label = |attachment: &mut Value| attachment["metadata"]["labels"] = json!({"va-e2e": value});
        let updated = attachments.change(name, label).await?;
        equal("the updated label", &updated["metadata"]["labels"]["va-e2e"], value.as_str())?;
    }
    let query = format!("?labelSelector=va-e2e={value}");
    attachments.delete_all(&query).await?;
    attachments.wait_for_list(&query, "no attachment is left", DELETION_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}

async fn the_status_can_be_changed(context: &Context) -> Outcome {
    let attachments = context.cluster("storage.k8s.io/v1", "volumeattachments");
    let created = create(context).await?;
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    let query = is_labelled(&attachments, &created, Patch::Merge).await?;
    let status = format!("{name}/status");
    let read = attachments.read(&format!("/{status}")).await?;
    equal("attached", &read["status"]["attached"], false)?;
    let patched = attachments.patch(&status, Patch::Merge, &json!({"status": {"attached": true}})).await?;
    equal("attached after the patch", &patched["status"]["attached"], true)?;
    let detach = |attachment: &mut Value| attachment["status"]["attached"] = false.into();
    let updated = attachments.change_sub(name, "status", detach).await?;
    equal("attached after the update", &updated["status"]["attached"], false)?;
    attachments.delete(name).await?;
    attachments.wait_for_list(&query, "the attachment is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}
