//! Users of Services: one applies several at once, each through another server; two request the same node port; and one
//! migrates a Service into the cluster.

use super::policies::SINGLE;
use super::{service_settings, user_slices};
use crate::cluster::Setting;
use crate::cluster::requests::{ApiWrite, outside};
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{attempt, pause_during_faults, perform, retry_write, wait_for_end_of_faults};
use crate::random::stream;
use api::ObjectExt;
use api::discovery::v1::EndpointSlice;
use client::{Client, ListOptions};
use futures::future::join_all;
use record::POD_PORT;
use rt::random::Random;
use serde_json::json;
use std::time::Duration;

const NAMESPACE: &str = "default";
const NAMES: [&str; 2] = ["left", "right"];

/// The Services that compete for a node port or cluster IP, the contested values, and their finalizer.
const RIVALS: [&str; 2] = ["blue", "green"];
const NODE_PORT: u16 = 30_010;
const CLUSTER_IP: &str = "10.96.0.77";
const FINALIZER: &str = "example.com/load-balancer";

/// The Service that moves into the cluster.
const MIGRATED: &str = "migrated";

/// Selects the slices that are derived from pods, not those mirrored from Endpoints.
const MANAGED_BY_SELECTOR: &str = "endpointslice.kubernetes.io/managed-by=endpointslice-controller.k8s.io";

/// Name of a pod that these Services select and that is never ready.
const UNREADY: &str = "unready";

/// Time between two actions.
const ACTION_MS: std::ops::Range<u64> = 1_000..8_000;

/// Time from the end of the faults to the last change. Most rollouts are over by then, so that no later change masks
/// one that a proxy has missed.
const LAST_CHANGE_DELAY: Duration = Duration::from_secs(20);

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(change);
    tasks.user(compete_for_port);
    tasks.user(migrate);
    tasks.routine(service_settings::routine);
    tasks.routine(|_| user_slices::routine());
}

/// Creates, changes and deletes the Services until the faults end, and changes them again later.
async fn change(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "services", 0);
    let servers = [api.clone(), setting.client(1)];
    while pause_during_faults(&setting, random.range(ACTION_MS)).await {
        let writes = match random.below(3) {
            0 => NAMES.map(create),
            1 => NAMES.map(|name| ApiWrite::delete_object("services", NAMESPACE, name, json!({}))),
            _ => edits(&mut random),
        };
        join_all(servers.iter().zip(&writes).map(|(server, write)| perform(&setting, server, write))).await;
    }
    for write in NAMES.map(create).iter().chain([&unready_pod()]) {
        retry_write(&setting, &api, write).await;
    }
    until_last_change(&setting).await;
    // A proxy applies the first change at once, and batches those that follow closely.
    for write in [edits(&mut random), edits(&mut random)].iter().flatten() {
        retry_write(&setting, &api, write).await;
    }
}

/// Creates and deletes two Services that request the same node port or address, until the faults end. A finalizer
/// delays their removal, as a cloud load balancer's finalizer does.
async fn compete_for_port(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "services", 1);
    let remove_finalizer = |name| ApiWrite::remove_finalizer("services", NAMESPACE, name, FINALIZER);
    while pause_during_faults(&setting, random.range(ACTION_MS)).await {
        let name = RIVALS[random.below(2) as usize];
        let delete = ApiWrite::delete_object("services", NAMESPACE, name, json!({}));
        perform(&setting, &api, &if random.chance(600) { delete } else { remove_finalizer(name) }).await;
        for name in RIVALS {
            let (port, ip) = if random.chance(700) { (Some(NODE_PORT), None) } else { (None, Some(CLUSTER_IP)) };
            let ports = json!([{"port": 80, "nodePort": port}]);
            let spec = json!({"type": "NodePort", "clusterIP": ip, "selector": {"set": UNREADY}, "ports": ports});
            let body = json!({"metadata": {"name": name, "finalizers": [FINALIZER]}, "spec": spec});
            // A port or address that is taken makes the request invalid.
            attempt(&setting, &api, &ApiWrite::create_object("services", NAMESPACE, name, body)).await;
        }
    }
    for name in RIVALS {
        retry_write(&setting, &api, &remove_finalizer(name)).await;
    }
}

/// Points a Service first at a server outside of the cluster, and later at pods. After the faults, deletes its
/// EndpointSlices.
async fn migrate(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "services", 2);
    let metadata = json!({"name": MIGRATED});
    let service =
        json!({"metadata": metadata, "spec": {"ports": [{"name": "http", "port": 80, "targetPort": "http"}]}});
    let endpoints = json!({"metadata": metadata, "subsets": outside(1)});
    let mut objects = [("services", service), ("endpoints", endpoints)];
    objects.rotate_left(random.below(2) as usize);
    for (resource, body) in objects {
        retry_write(&setting, &api, &ApiWrite::create_object(resource, NAMESPACE, MIGRATED, body)).await;
        pause_during_faults(&setting, random.range(ACTION_MS)).await;
    }
    pause_during_faults(&setting, random.below(setting.config.faults_ns.max(1)) / 1_000_000).await;
    let selector = json!({"spec": {"selector": {"app": SINGLE}}});
    retry_write(&setting, &api, &ApiWrite::patch_object("change", "services", MIGRATED, NAMESPACE, selector)).await;
    wait_for_end_of_faults(&setting).await;
    until_last_change(&setting).await;
    let label_selector = format!("kubernetes.io/service-name={MIGRATED},{MANAGED_BY_SELECTOR}");
    let Ok(slices) =
        api.list::<EndpointSlice>(NAMESPACE, &ListOptions { label_selector, ..ListOptions::default() }).await
    else {
        return;
    };
    for slice in &slices.items {
        retry_write(&setting, &api, &ApiWrite::delete_object("endpointslices", NAMESPACE, slice.name(), json!({})))
            .await;
    }
}

async fn until_last_change(setting: &Setting) {
    rt::time::sleep(LAST_CHANGE_DELAY.min(Duration::from_nanos(setting.config.calm_ns / 5))).await;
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
