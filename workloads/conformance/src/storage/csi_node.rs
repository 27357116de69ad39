//! API operations on CSINodes.

use crate::behaviour::table;
use crate::checks::{count, has_version, is_labelled};
use crate::context::Context;
use crate::failure::{Outcome, equal};
use crate::objects::Patch;
use crate::storage::DELETION_TIMEOUT;
use serde_json::{Value, json};

table! {
    "CSINodes CSI Conformance should run through the lifecycle of a csinode" => csi_node_lifecycle,
}

async fn csi_node_lifecycle(context: &Context) -> Outcome {
    let nodes = context.cluster("storage.k8s.io/v1", "csinodes");
    let new = |name: &str| {
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": {"name": name},
            "spec": {"drivers": null}})
    };
    let first = context.name("e2e-csinode");
    let created = nodes.create(&new(&first)).await?;
    has_version(&created)?;
    equal("the name", &nodes.get(&first).await?["metadata"]["name"], first.as_str())?;
    let query = is_labelled(&nodes, &created, Patch::Strategic).await?;
    count("nodes are listed", &nodes.list(&query).await?, 1)?;
    nodes.delete(&first).await?;
    nodes.wait_for_list(&query, "the first node is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await?;

    let second = context.name("e2e-csinode");
    nodes.create(&new(&second)).await?;
    equal("the name", &nodes.get(&second).await?["metadata"]["name"], second.as_str())?;
    let updated = nodes.change(&second, |node| node["metadata"]["labels"] = json!({&second: "updated"})).await?;
    equal("the updated label", &updated["metadata"]["labels"][&second], "updated")?;
    let query = format!("?labelSelector={second}=updated");
    nodes.delete_all(&query).await?;
    nodes.wait_for_list(&query, "the second node is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}
