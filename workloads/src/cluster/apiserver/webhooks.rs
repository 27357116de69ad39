//! Admission webhooks that are registered, changed and removed, and the writers of the ConfigMaps that they review.

use super::webhook_server;
use crate::cluster::actor::{Actor, Collection};
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use record::{Answer, EXTENSIONS_NAMESPACE, REVIEWED_LABEL};
use serde_json::json;
use std::ops::Range;

/// The keys of a reviewed ConfigMap. Each has its own writer, so a retried patch produces a different object.
pub(crate) const KEYS: [&str; 2] = ["port", "starboard"];

/// Range of the values. It is large, so that two writes seldom have the same data.
pub(crate) const LOADS: Range<u64> = 0..1_000_000;

/// Name of both configurations and of the ConfigMap.
const NAME: &str = "cargo";

/// Timeout of a call: short enough that the writer still receives the result.
const TIMEOUT_SECONDS: u32 = 2;

/// Times between two actions.
const WRITER_MS: Range<u64> = 10..2_000;
const REGISTRAR_MS: Range<u64> = 500..5_000;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.actor(register);
    for key in KEYS {
        tasks.actor(|actor| write(actor, key));
    }
    tasks.user(|setting, _| webhook_server::serve(setting));
}

/// Changes a mutating and a validating configuration until the faults end.
async fn register(mut actor: Actor) {
    let mut edition = 0;
    while actor.pause_during_faults(REGISTRAR_MS).await {
        edition += 1;
        let phase = if actor.random.chance(500) { webhook_server::MUTATING } else { webhook_server::VALIDATING };
        let configurations = Collection(format!("/apis/admissionregistration.k8s.io/v1/{phase}webhookconfigurations"));
        if actor.random.chance(150) {
            actor.perform(&configurations.delete(NAME)).await;
            continue;
        }
        let webhook = json!({
            "name": "cargo.sea.example.com",
            "clientConfig": {"url": webhook_server::url(&format!("{phase}/{edition}"))},
            "rules": [{
                "operations": ["CREATE", "UPDATE"], "apiGroups": [""], "apiVersions": ["v1"],
                "resources": ["configmaps"],
            }],
            "objectSelector": {"matchLabels": {REVIEWED_LABEL: "true"}},
            "failurePolicy": if actor.random.chance(800) { "Fail" } else { "Ignore" },
            "timeoutSeconds": TIMEOUT_SECONDS,
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        });
        let configuration = json!({"metadata": {"name": NAME}, "webhooks": [webhook]});
        if let Answer::Refused { code: 409, .. } = actor.perform(&configurations.create(NAME, &configuration)).await {
            actor.perform(&configurations.patch(NAME, "registrar", &configuration)).await;
        }
    }
}

/// Writes one key of the reviewed ConfigMap until the faults end.
async fn write(mut actor: Actor, key: &'static str) {
    actor.retry_write(&ApiWrite::namespace(EXTENSIONS_NAMESPACE)).await;
    let maps = Collection::config_maps();
    while actor.pause_during_faults(WRITER_MS).await {
        let load = actor.random.range(LOADS).to_string();
        let map = json!({"metadata": {"name": NAME, "labels": {REVIEWED_LABEL: "true"}}, "data": {key: load}});
        let write = match actor.random.below(20) {
            0 => maps.delete(NAME),
            1..=5 => maps.create(NAME, &map),
            _ => maps.patch(NAME, key, &map),
        };
        actor.attempt(&write).await;
    }
}
