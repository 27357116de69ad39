//! Users defined as data: setup requests, random actions and cleanup requests. The same loop runs every [`Routine`].

use super::Setting;
use super::requests::{ApiWrite, MISSING_IMAGE};
use super::user::{pause_during_faults, perform, retry_write};
use crate::random::one_of;
use client::Client;
use rt::random::Random;
use serde_json::{Value, json};
use std::ops::Range;

pub(crate) const NAMESPACE: &str = record::READERS_NAMESPACE;

/// Constant value of the external metric that the autoscaler follows. The user changes the autoscaler's target instead.
pub const QUEUE_LENGTH: u32 = 12;

/// Name of the CSI driver that simulated clusters have for [`record::UserWorkload::Disks`].
pub const DISK_DRIVER: &str = "disks.example.com";

/// Share of users who stop before the faults end, in thousandths, so that no later change masks the effect of a fault.
const STOPS_EARLY_PERMILLE: u32 = 300;

/// The deletion propagation policies.
pub(crate) const POLICIES: [&str; 3] = ["Background", "Foreground", "Orphan"];

/// The requests of one user.
pub(crate) struct Routine {
    pub(crate) first: Vec<ApiWrite>,
    /// Generates the requests of a random action. They are sent once, whatever the response.
    pub(crate) action: fn(&mut Random) -> Vec<ApiWrite>,
    /// Time between two actions.
    pub(crate) pause_ms: Range<u64>,
    /// Requests that let the workload settle when the user stops.
    pub(crate) last: Vec<ApiWrite>,
}

pub(crate) async fn follow(setting: Setting, api: Client, mut random: Random, routine: Routine) {
    for write in [ApiWrite::namespace(NAMESPACE)].iter().chain(&routine.first) {
        retry_write(&setting, &api, write).await;
    }
    let stops_early = random.chance(STOPS_EARLY_PERMILLE);
    let until_ns = if stops_early { random.below(setting.config.faults_ns.max(1)) } else { u64::MAX };
    while pause_during_faults(&setting, random.range(routine.pause_ms.clone())).await
        && setting.recorder.now_ns() < until_ns
    {
        for write in (routine.action)(&mut random) {
            perform(&setting, &api, &write).await;
        }
    }
    for write in &routine.last {
        retry_write(&setting, &api, write).await;
    }
}

/// Returns a container that is slow to terminate, so that a premature replacement overlaps it.
pub(crate) fn draining(image: &str) -> Value {
    json!({"name": "main", "image": image, "env": [{"name": "HOLLOW_DRAIN_MS", "value": "1500"}]})
}

pub(crate) fn create(resource: &str, name: &str, spec: &Value) -> ApiWrite {
    ApiWrite::create_object(resource, NAMESPACE, name, json!({"metadata": {"name": name}, "spec": spec}))
}

pub(crate) fn create_pod(name: &str, labels: &Value, spec: &Value) -> ApiWrite {
    ApiWrite::create_object(
        "pods",
        NAMESPACE,
        name,
        json!({"metadata": {"name": name, "labels": labels}, "spec": spec}),
    )
}

pub(crate) fn relabel_pod(name: &str, labels: &Value) -> ApiWrite {
    ApiWrite::patch_object("relabel", "pods", name, NAMESPACE, json!({"metadata": {"labels": labels}}))
}

pub(crate) fn change(resource: &str, name: &str, spec: &Value) -> ApiWrite {
    ApiWrite::patch_object("change", resource, name, NAMESPACE, json!({"spec": spec}))
}

pub(crate) fn delete(resource: &str, name: &str, policy: &str) -> ApiWrite {
    ApiWrite::delete_object(resource, NAMESPACE, name, json!({"propagationPolicy": policy}))
}

pub(crate) const IMAGES: [&str; 3] = ["hollow/web:1", "hollow/web:2", "hollow/web:3"];

/// Returns the part of a spec that sets the image.
pub(crate) fn with_image(name: &str, image: &str) -> Value {
    let container = draining(image);
    let pod = json!({"terminationGracePeriodSeconds": 3, "containers": [container]});
    let template = json!({"metadata": {"labels": {"set": name}}, "spec": pod});
    json!({"selector": {"matchLabels": {"set": name}}, "template": template})
}

pub(crate) fn draw_image(random: &mut Random) -> &'static str {
    if random.chance(300) { MISSING_IMAGE } else { one_of(random, &IMAGES) }
}
