//! The lifecycle of a Node object in the API.

use crate::behaviour::table;
use crate::checks::{has_version, is_newer};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::objects::Patch;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Node Lifecycle should run through the lifecycle of a node" => a_node_can_be_managed,
}

const DELETION_TIMEOUT: Duration = Duration::from_secs(180);

async fn a_node_can_be_managed(context: &Context) -> Outcome {
    let nodes = context.cluster("v1", "nodes");
    let name = context.name("fake");
    let ready = json!({"type": "Ready", "status": "True", "reason": "Test", "message": "Set by a test"});
    // The node is unschedulable so that it gets no pods, and ready so that no controller deletes it.
    let new = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name},
        "spec": {"unschedulable": true},
        "status": {"phase": "Running", "conditions": [ready]},
    });
    let created = nodes.create(&new).await?;
    equal("the name of the created node", &created["metadata"]["name"], name.as_str())?;
    has_version(&created)?;
    equal("the name of the read node", &nodes.get(&name).await?["metadata"]["name"], name.as_str())?;

    let patch = json!({"metadata": {"labels": {&name: "patched"}}});
    let patched = nodes.patch(&name, Patch::Strategic, &patch).await?;
    equal("the patched label", &patched["metadata"]["labels"][&name], "patched")?;
    is_newer(&patched, &created)?;
    let found = nodes.list(&format!("?labelSelector={name}=patched")).await?.len();
    ensure(found == 1, format!("{found} nodes are selected, not 1"))?;
    let label = |node: &mut Value| node["metadata"]["labels"][&name] = "updated".into();
    let updated = nodes.change(&name, label).await?;
    equal("the updated label", &updated["metadata"]["labels"][&name], "updated")?;

    nodes.delete(&name).await?;
    nodes.wait_gone(&name, "", DELETION_TIMEOUT).await
}
