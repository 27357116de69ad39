//! CSIDrivers, and pods with inline CSI volumes.

use crate::behaviour::table;
use crate::checks::{count, exists_already, has_version, is_deleted, is_labelled};
use crate::context::Context;
use crate::failure::{Outcome, equal};
use crate::manifests::BUSYBOX;
use crate::objects::Patch;
use serde_json::{Value, json};

table! {
    "CSIInlineVolumes should support CSIVolumeSource in Pod API" => a_pod_can_have_inline_volumes,
    "CSIInlineVolumes should run through the lifecycle of a CSIDriver" => driver_lifecycle,
}

async fn a_pod_can_have_inline_volumes(context: &Context) -> Outcome {
    const NAME: &str = "pod-csi-inline-volumes";
    const DRIVER: &str = "e2e.example.com";
    let pods = context.objects("v1", "pods");
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": NAME},
        "spec": {
            "volumes": [
                {"name": "csi-inline-vol1", "csi": {"driver": DRIVER}},
                {"name": "csi-inline-vol2", "csi": {"driver": DRIVER, "fsType": "ext4", "readOnly": true}},
            ],
            "containers": [{
                "name": NAME,
                "image": BUSYBOX,
                "command": ["sh", "-c", "ls /mnt/*"],
                "volumeMounts": [
                    {"name": "csi-inline-vol1", "mountPath": "/mnt/vol1"},
                    {"name": "csi-inline-vol2", "mountPath": "/mnt/vol2"},
                ],
            }],
        },
    });
    let created = pods.create(&pod).await?;
    exists_already(&pods, &created, &pod).await?;
    equal("the UID", &pods.get(NAME).await?["metadata"]["uid"], created["metadata"]["uid"].clone())?;
    count("pods are listed", &pods.list("").await?, 1)?;
    let patched = pods.patch(NAME, Patch::Merge, &json!({"metadata": {"annotations": {"patched": "true"}}})).await?;
    equal("the patched annotation", &patched["metadata"]["annotations"]["patched"], "true")?;
    pods.delete(NAME).await?;
    is_deleted(pods.get(NAME).await)
}

async fn driver_lifecycle(context: &Context) -> Outcome {
    let drivers = context.cluster("storage.k8s.io/v1", "csidrivers");
    let value = context.name("driver");
    let driver = |name: &str, modes: &Value| {
        json!({
            "apiVersion": "storage.k8s.io/v1",
            "kind": "CSIDriver",
            "metadata": {"name": name, "labels": {"e2e-test": value}},
            "spec": {"volumeLifecycleModes": modes, "fsGroupPolicy": "ReadWriteOnceWithFSType"},
        })
    };
    let (ephemeral, both) = (context.name("inline-driver"), context.name("inline-driver"));
    let new = driver(&ephemeral, &json!(["Ephemeral"]));
    let first = drivers.create(&new).await?;
    has_version(&first)?;
    let second = drivers.create(&driver(&both, &json!(["Persistent", "Ephemeral"]))).await?;
    has_version(&second)?;
    exists_already(&drivers, &first, &new).await?;
    for created in [&first, &second] {
        let read = drivers.get(created["metadata"]["name"].as_str().unwrap_or_default()).await?;
        equal("the UID", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;
    }

    is_labelled(&drivers, &second, Patch::Strategic).await?;
    let updated = drivers.change(&both, |driver| driver["metadata"]["labels"][&both] = "updated".into()).await?;
    equal("the updated label", &updated["metadata"]["labels"][&both], "updated")?;
    count("drivers are listed", &drivers.list(&format!("?labelSelector=e2e-test={value}")).await?, 2)?;
    drivers.delete(&ephemeral).await?;
    is_deleted(drivers.get(&ephemeral).await)?;
    drivers.delete_all(&format!("?labelSelector={both}=updated")).await?;
    is_deleted(drivers.get(&both).await)
}
