//! A Helm chart and an autoscaler that compete for the replica count of one ReplicaSet.

use crate::cluster::actor::{Actor, Collection, items, text};
use crate::cluster::requests::ApiWrite;
use record::{EXTENSIONS_NAMESPACE, Exchanged, SCALERS};
use serde_json::{Value, json};

const NAME: &str = "scaled";

const PAUSE_MS: std::ops::Range<u64> = 1_000..12_000;

/// Applies the ReplicaSet or scales it until the faults end, and reads it after each write.
pub(crate) async fn compete(mut actor: Actor) {
    actor.retry_write(&ApiWrite::namespace(EXTENSIONS_NAMESPACE)).await;
    let sets = Collection(format!("/apis/apps/v1/namespaces/{EXTENSIONS_NAMESPACE}/replicasets"));
    let [chart, autoscaler] = SCALERS;
    while actor.pause_during_faults(PAUSE_MS).await {
        let write = if actor.random.chance(500) {
            sets.apply(NAME, chart, actor.random.chance(500), &replica_set())
        } else {
            let scale = sets.patch(NAME, autoscaler, &json!({"spec": {"replicas": 1}}));
            ApiWrite { path: scale.path.replace('?', "/scale?"), ..scale }
        };
        actor.attempt(&write).await;
        if let Some((200, set)) = actor.get(&format!("{}/{NAME}", sets.0)).await {
            actor.setting.recorder.exchanged(scaled(&set));
        }
    }
}

fn replica_set() -> Value {
    let labels = json!({"set": NAME});
    let pod = json!({"terminationGracePeriodSeconds": 3, "containers": [{"name": "main", "image": "hollow/web:1"}]});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let spec = json!({"replicas": 0, "selector": {"matchLabels": labels}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": NAME}, "spec": spec})
}

fn scaled(set: &Value) -> Exchanged {
    let entries = items(&set["metadata"]["managedFields"]).iter();
    let owning = entries.filter(|entry| entry["fieldsV1"]["f:spec"]["f:replicas"].is_object());
    Exchanged::Scaled {
        replicas: set["spec"]["replicas"].as_u64().unwrap_or_default(),
        owners: owning.map(|entry| text(&entry["manager"]).to_owned()).collect(),
    }
}
