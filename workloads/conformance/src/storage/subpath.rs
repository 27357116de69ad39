//! Single files of volumes, mounted with `subPath`.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::Outcome;
use crate::manifests::{one_shot, shell};
use crate::storage::files::Kind;
use serde_json::{Value, json};

table! {
    "Subpath Atomic writer volumes should support subpaths with secret pod" => a_file_of_a_secret_is_mounted,
    "Subpath Atomic writer volumes should support subpaths with configmap pod" => a_file_of_a_config_map_is_mounted,
    "Subpath Atomic writer volumes should support subpaths with configmap pod with mountPath of existing file"
        => a_file_replaces_one_of_the_image,
    "Subpath Atomic writer volumes should support subpaths with downward pod" => a_file_of_the_downward_api_is_mounted,
    "Subpath Atomic writer volumes should support subpaths with projected pod"
        => a_file_of_a_projected_volume_is_mounted,
}

const POD: &str = "subpath";

/// Creates a Secret and a ConfigMap, and checks that a pod reads `expected` from a volume subpath mounted at `at`.
async fn reads(context: &Context, path: &str, source: Value, at: &str, expected: &str) -> Outcome {
    let secret = Kind::Secret.object("my-secret", &json!({"secret-key": "secret-value"}));
    context.objects("v1", "secrets").create(&secret).await?;
    let map = Kind::ConfigMap.object("my-configmap", &json!({"configmap-key": "configmap-value"}));
    context.objects("v1", "configmaps").create(&map).await?;
    let mut container = shell("reader", &format!("cat {at}"));
    container["volumeMounts"] = json!([
        {"name": "test-volume", "mountPath": at, "subPath": path},
        {"name": "another", "mountPath": "/another"},
    ]);
    let mut volume = source;
    volume["name"] = json!("test-volume");
    let mut pod = one_shot(POD, &[container], &[volume, json!({"name": "another", "emptyDir": {}})]);
    pod["spec"]["terminationGracePeriodSeconds"] = json!(1);
    pod["spec"]["securityContext"] = json!({"seLinuxOptions": {"level": "s0:c0,c1"}});
    context.expect_output(&pod, "", &[expected]).await
}

const MOUNT_PATH: &str = "/test-volume";

async fn a_file_of_a_secret_is_mounted(context: &Context) -> Outcome {
    reads(context, "secret-key", json!({"secret": {"secretName": "my-secret"}}), MOUNT_PATH, "secret-value").await
}

async fn a_file_of_a_config_map_is_mounted(context: &Context) -> Outcome {
    reads(context, "configmap-key", json!({"configMap": {"name": "my-configmap"}}), MOUNT_PATH, "configmap-value").await
}

async fn a_file_replaces_one_of_the_image(context: &Context) -> Outcome {
    let map = json!({"configMap": {"name": "my-configmap"}});
    reads(context, "configmap-key", map, "/etc/resolv.conf", "configmap-value").await
}

async fn a_file_of_the_downward_api_is_mounted(context: &Context) -> Outcome {
    let name = json!({"path": "downward/podname", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.name"}});
    reads(context, "downward/podname", json!({"downwardAPI": {"items": [name]}}), MOUNT_PATH, POD).await
}

async fn a_file_of_a_projected_volume_is_mounted(context: &Context) -> Outcome {
    let items = json!([{"path": "projected/configmap-key", "key": "configmap-key"}]);
    let source = json!({"configMap": {"name": "my-configmap", "items": items}});
    let volume = json!({"projected": {"sources": [source]}});
    reads(context, "projected/configmap-key", volume, MOUNT_PATH, "configmap-value").await
}
