//! A user who edits a disruption budget, and evicts as much as it allows.

use crate::cluster::Setting;
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{pause_during_faults, perform, retry_write};
use crate::random::stream;
use api::ObjectExt;
use api::core::v1::Pod;
use client::{Client, ListOptions};
use serde_json::json;

/// Time between two rounds of evictions, and between two evictions of a round.
const ROUND_MS: std::ops::Range<u64> = 1_000..7_000;
const EVICTION_MS: std::ops::Range<u64> = 0..20;

/// Name of the ReplicaSet whose pods are evicted, of its budget and of their namespace.
const DRAINED: &str = "drained";

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(evictor);
}

/// Repeatedly tries to evict all pods of a budget, until the faults end.
async fn evictor(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "evictor", 0);
    let (metadata, labels) = (json!({"name": DRAINED}), json!({"set": DRAINED}));
    let pod = json!({"containers": [{"name": "main", "image": "hollow/sleep:1"}]});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let set = json!({"replicas": 4, "selector": {"matchLabels": labels}, "template": template});
    let budget = json!({"minAvailable": 2, "selector": {"matchLabels": labels}});
    retry_write(&setting, &api, &ApiWrite::namespace(DRAINED)).await;
    for (resource, spec) in [("replicasets", set), ("poddisruptionbudgets", budget)] {
        let create = ApiWrite::create_object(resource, DRAINED, DRAINED, json!({"metadata": metadata, "spec": spec}));
        retry_write(&setting, &api, &create).await;
    }
    while pause_during_faults(&setting, random.range(ROUND_MS)).await {
        let Ok(pods) = api.list::<Pod>(DRAINED, &ListOptions::default()).await else { continue };
        if random.chance(300) {
            // Changes the budget right before evicting, so that the evictions arrive before the controller has seen the
            // change.
            let patch = json!({"spec": {"minAvailable": if random.chance(400) { 4 } else { 2 }}});
            perform(&setting, &api, &ApiWrite::patch_object("edit", "poddisruptionbudgets", DRAINED, DRAINED, patch))
                .await;
        }
        for pod in pods.items.iter().filter(|pod| !pod.is_terminating()) {
            if pause_during_faults(&setting, random.range(EVICTION_MS)).await {
                perform(&setting, &api, &ApiWrite::evict(DRAINED, pod.name())).await;
            }
        }
    }
}
