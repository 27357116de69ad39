//! Classes of volumes whose attributes can change.

use crate::behaviour::table;
use crate::containers::name_of;
use crate::context::Context;
use crate::failure::{Outcome, equal};
use crate::objects::Patch;
use crate::storage::DELETION_TIMEOUT;
use serde_json::{Value, json};

table! {
    "VolumeAttributesClass [FeatureGate:VolumeAttributesClass] should run through the lifecycle of a \
     VolumeAttributesClass"
        => a_class_can_be_managed,
}

fn class(prefix: &str) -> Value {
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttributesClass", "metadata": {"generateName": prefix},
        "driverName": "e2e-fake-csi-driver", "parameters": {"foo": "bar"}})
}

async fn a_class_can_be_managed(context: &Context) -> Outcome {
    let classes = context.cluster("storage.k8s.io/v1", "volumeattributesclasses");
    let created = classes.create(&class("e2e-")).await?;
    let name = name_of(&classes.get(name_of(&created)).await?).to_owned();
    let patched = classes.patch(&name, Patch::Strategic, &json!({"metadata": {"labels": {&name: "patched"}}})).await?;
    equal("the label", &patched["metadata"]["labels"][&name], "patched")?;
    classes.delete(&name).await?;
    let query = format!("?labelSelector={name}%3Dpatched");
    classes.wait_for_list(&query, "the class is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await?;

    let name = name_of(&classes.create(&class("e2e-v2-")).await?).to_owned();
    let updated = classes.change(&name, |class| class["metadata"]["labels"] = json!({&name: "updated"})).await?;
    equal("the label", &updated["metadata"]["labels"][&name], "updated")?;
    let query = format!("?labelSelector={name}%3Dupdated");
    equal("the number of classes", &json!(classes.list(&query).await?.len()), 1)?;
    classes.delete_all(&query).await?;
    classes.wait_for_list(&query, "the class is gone", DELETION_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}
