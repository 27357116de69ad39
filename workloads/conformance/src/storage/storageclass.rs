//! API operations on StorageClasses.

use crate::behaviour::table;
use crate::checks::{count, has_version, is_labelled};
use crate::context::Context;
use crate::failure::{Outcome, equal};
use crate::objects::Patch;
use crate::storage::DELETION_TIMEOUT;
use serde_json::{Value, json};

table! {
    "StorageClasses CSI Conformance should run through the lifecycle of a StorageClass" => storage_class_lifecycle,
}

async fn storage_class_lifecycle(context: &Context) -> Outcome {
    let classes = context.cluster("storage.k8s.io/v1", "storageclasses");
    let new = |prefix: &str| {
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": context.generated_name(prefix),
            "provisioner": "e2e-fake-provisioner"})
    };
    let created = classes.create(&new("e2e-")).await?;
    has_version(&created)?;
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    let read = classes.get(name).await?;
    let query = is_labelled(&classes, &read, Patch::Strategic).await?;
    classes.delete(name).await?;
    classes.wait_for_list(&query, "the first class is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await?;

    let created = classes.create(&new("e2e-v2-")).await?;
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    let updated = classes.change(name, |class| class["metadata"]["labels"] = json!({name: "updated"})).await?;
    equal("the updated label", &updated["metadata"]["labels"][name], "updated")?;
    let query = format!("?labelSelector={name}=updated");
    count("classes are listed", &classes.list(&query).await?, 1)?;
    classes.delete_all(&query).await?;
    classes.wait_for_list(&query, "the second class is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}
