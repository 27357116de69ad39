//! A user who applies several Services at once, each through another server.

use super::Setting;
use super::ask::ApiWrite;
use super::user::{insist, pauses, perform};
use crate::random::stream;
use client::Client;
use futures::future::join_all;
use record::POD_PORT;
use rt::random::Random;
use serde_json::json;
use std::time::Duration;

const NAMESPACE: &str = "default";
const NAMES: [&str; 2] = ["left", "right"];

/// Name of a pod that these Services select and that is never ready.
const UNREADY: &str = "unready";

/// Time between two actions.
const ACTION_MS: std::ops::Range<u64> = 1_000..8_000;

/// Time from the end of the faults to the last change. Most rollouts are over by then, so that no later change makes up for one
/// that a proxy has missed.
const LAST_CHANGE: Duration = Duration::from_secs(20);

/// Creates, changes and deletes the Services until the faults end, and changes them again later.
pub(super) async fn change(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "services", 0);
    let servers = [api.clone(), setting.client(1)];
    while pauses(&setting, random.range(ACTION_MS)).await {
        let writes = match random.below(3) {
            0 => NAMES.map(create),
            1 => NAMES.map(|name| ApiWrite::delete_object("services", NAMESPACE, name, json!({}))),
            _ => edits(&mut random),
        };
        join_all(servers.iter().zip(&writes).map(|(server, write)| perform(&setting, server, write))).await;
    }
    for write in NAMES.map(create).iter().chain([&unready_pod()]) {
        insist(&setting, &api, write).await;
    }
    rt::time::sleep(LAST_CHANGE.min(Duration::from_nanos(setting.config.calm_ns / 5))).await;
    // A proxy applies the first change at once, and those that follow it closely together.
    for write in [edits(&mut random), edits(&mut random)].iter().flatten() {
        insist(&setting, &api, write).await;
    }
}

fn create(name: &str) -> ApiWrite {
    let spec = json!({"selector": {"set": UNREADY}, "ports": [{"port": 80, "targetPort": POD_PORT}]});
    ApiWrite::create_object("services", NAMESPACE, name, json!({"metadata": {"name": name}, "spec": spec}))
}

/// Returns changes of the port of one Service, and of an annotation of the other.
fn edits(random: &mut Random) -> [ApiWrite; 2] {
    let (moved, number) = (NAMES[random.below(2) as usize], random.range(1_000..2_000));
    NAMES.map(|name| {
        let patch = if name == moved {
            json!({"spec": {"ports": [{"port": number, "targetPort": POD_PORT}]}})
        } else {
            json!({"metadata": {"annotations": {"example.com/release": number.to_string()}}})
        };
        ApiWrite::patch_object("change", "services", name, NAMESPACE, patch)
    })
}

fn unready_pod() -> ApiWrite {
    let container = json!({
        "name": "web",
        "image": "hollow/web:1",
        "env": [{"name": "HOLLOW_READY", "value": "never"}],
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": POD_PORT}},
    });
    let pod = json!({"metadata": {"name": UNREADY, "labels": {"set": UNREADY}}, "spec": {"containers": [container]}});
    ApiWrite::create_object("pods", NAMESPACE, UNREADY, pod)
}
