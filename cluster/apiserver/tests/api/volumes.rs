//! What a node may do to a PersistentVolume, and what a user may do to one that a node erases.

use crate::common::{Api, block_on};
use api::volume::directory::{ORDER, STATE};
use api::volume::local_path;
use serde_json::{Value, json};

const VOLUME: &str = "/api/v1/persistentvolumes/v";

/// Returns a server with a released volume whose data the node n1 is to delete.
async fn with_released_volume() -> Api {
    let api = Api::new().await;
    let spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "claimRef": {"namespace": "default", "name": "data", "uid": "u"},
        "csi": {"driver": local_path::DRIVER, "volumeHandle": "v"},
        "persistentVolumeReclaimPolicy": "Delete",
    });
    let metadata = json!({"name": "v", "annotations": {ORDER: "n1/u", STATE: "created"}});
    api.create("/api/v1/persistentvolumes", &json!({"metadata": metadata, "spec": spec})).await;
    assert_eq!(api.call("PATCH", &format!("{VOLUME}/status"), r#"{"status":{"phase":"Released"}}"#).await.code, 200);
    api
}

async fn patch(api: &Api, patch: &Value) -> u16 {
    api.call("PATCH", VOLUME, &patch.to_string()).await.code
}

async fn patch_as(guarded: &Api, node: &str, patch: &Value) -> u16 {
    let headers = [
        ("authorization", "Bearer secret-of-ann"),
        ("impersonate-user", &format!("system:node:{node}")),
        ("impersonate-group", "system:nodes"),
        ("content-type", "application/merge-patch+json"),
    ];
    guarded.send("PATCH", VOLUME, &headers, patch.to_string().as_bytes()).await.code
}

fn state(state: Option<&str>) -> Value {
    json!({"metadata": {"annotations": {STATE: state}}})
}

#[test]
fn a_rescue_either_keeps_the_data_or_is_refused() {
    block_on(async {
        let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
        for rescue in [retain, json!({"spec": {"claimRef": null}}), json!({"spec": {"claimRef": {"uid": "next"}}})] {
            let api = with_released_volume().await;
            assert_eq!(patch(&api, &rescue).await, 200);
            assert_eq!(patch_as(&api.guarded().await, "n1", &state(Some("deleting"))).await, 403);

            let api = with_released_volume().await;
            assert_eq!(patch_as(&api.guarded().await, "n1", &state(Some("deleting"))).await, 200);
            assert_eq!(patch(&api, &rescue).await, 403);
            // The remedy of the refusal.
            assert_eq!((patch(&api, &state(None)).await, patch(&api, &rescue).await), (200, 200));
        }
    });
}

#[test]
fn a_node_only_advances_the_state_of_its_own_volume() {
    block_on(async {
        let guarded = with_released_volume().await.guarded().await;
        let mut with_label = state(Some("deleting"));
        with_label["metadata"]["labels"] = json!({"a": "b"});
        for (node, change, code) in [
            ("n2", state(Some("deleting")), 403),
            ("n1", with_label, 403),
            ("n1", json!({"metadata": {"annotations": {ORDER: "n2/u"}}}), 403),
            ("n1", state(Some("new")), 403),
            ("n1", state(Some("deleting")), 200),
            ("n1", state(Some("deleting")), 200),
            ("n1", state(Some("created")), 403),
        ] {
            assert_eq!(patch_as(&guarded, node, &change).await, code, "{node}: {change}");
        }
    });
}
