//! Users who create namespaces, fill them, delete them while another client still writes there, and recreate them.

use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{pause_during_faults, perform, retry_write};
use crate::cluster::{Setting, pod_specs};
use crate::random::stream;
use api::ObjectExt;
use api::core::v1::Namespace;
use client::Client;
use futures::future::join;
use mark::sometimes;
use record::Answer;
use rt::random::Random;
use serde_json::{Value, json};
use std::time::Duration;

/// Time until a namespace is deleted, and until it is recreated.
const LIFETIME_MS: std::ops::Range<u64> = 500..12_000;
const RECREATE_DELAY_MS: std::ops::Range<u64> = 50..4_000;

/// Number of tenants, each with a namespace.
pub(crate) const TENANTS: u32 = 2;

/// Finalizer that delays a namespace's deletion. It is set on the namespace itself or on an object in it.
const FINALIZER: &str = "example.com/keep";

/// Time before the last finalizer of a namespace is removed. The namespace is mostly empty by then.
const LAST_FINALIZER_DELAY: Duration = Duration::from_secs(10);

pub(crate) fn start(tasks: &mut Tasks) {
    for number in 0..TENANTS {
        tasks.user(|setting, api| tenant(setting, api, number));
    }
}

/// Creates and deletes a namespace until the faults end, and leaves it deleted.
async fn tenant(setting: Setting, api: Client, number: u32) {
    let mut random = stream(setting.seed, "tenancy", number);
    let namespace = &format!("short-lived-{number}");
    let delete = ApiWrite::delete_object("namespaces", "", namespace, json!({}));
    let late = ApiWrite::create_object("configmaps", namespace, "late", json!({"metadata": {"name": "late"}}));
    let lift_kept = ApiWrite::remove_finalizer("configmaps", namespace, "kept", FINALIZER);
    let lift_own = ApiWrite::remove_finalizer("namespaces", "", namespace, FINALIZER);
    let colleague = setting.client(1);
    while pause_during_faults(&setting, random.range(RECREATE_DELAY_MS)).await {
        let body = json!({"metadata": {"name": namespace, "finalizers": finalizers(&mut random)}});
        let mut created = perform(&setting, &api, &ApiWrite::create_object("namespaces", "", namespace, body)).await;
        if let Answer::Refused { code: 409, .. } = created {
            sometimes!("user waits for the name of a deleted namespace");
            if random.chance(400) {
                perform(&setting, &api, &lift_own).await;
            }
            continue;
        }
        for (resource, name, body) in contents(namespace, &mut random) {
            created = perform(&setting, &api, &ApiWrite::create_object(resource, namespace, name, body)).await;
        }
        pause_during_faults(&setting, random.range(LIFETIME_MS)).await;
        let (deleted, _) = join(perform(&setting, &api, &delete), perform(&setting, &colleague, &late)).await;
        if matches!((created, deleted), (Answer::Ok { .. }, Answer::Ok { .. })) {
            sometimes!("user deletes a namespace that is full");
        }
        pause_during_faults(&setting, random.range(RECREATE_DELAY_MS)).await;
        perform(&setting, &api, &lift_kept).await;
    }
    // Skips the request if the namespace is already terminating: a second delete would hide a bug in which the server
    // fails to finish the first.
    if !api.get::<Namespace>("", namespace).await.is_ok_and(|found| found.is_terminating()) {
        retry_write(&setting, &api, &delete).await;
    }
    retry_write(&setting, &api, &lift_kept).await;
    rt::time::sleep(LAST_FINALIZER_DELAY).await;
    retry_write(&setting, &api, &lift_own).await;
}

/// Returns the objects to create in a namespace: resources, names and bodies.
fn contents(namespace: &str, random: &mut Random) -> Vec<(&'static str, &'static str, Value)> {
    let metadata = |name: &str| json!({"name": name, "namespace": namespace});
    let labels = json!({"app": "temporary"});
    let pod = json!({"metadata": metadata("pod"), "spec": pod_specs::draw(random)});
    let container = json!({
        "name": "web", "image": "hollow/web:1", "ports": [{"containerPort": 8080}],
        "resources": {"requests": {"cpu": "20m", "memory": "16Mi"}},
    });
    let template = json!({
        "metadata": {"labels": labels},
        "spec": {"terminationGracePeriodSeconds": 2, "containers": [container]},
    });
    let deployment = json!({
        "metadata": metadata("web"),
        "spec": {"replicas": 1 + random.below(2), "selector": {"matchLabels": labels}, "template": template},
    });
    let service = json!({"metadata": metadata("web"), "spec": {"selector": labels, "ports": [{"port": 80}]}});
    let budget = json!({"metadata": metadata("web"), "spec": {"minAvailable": 1, "selector": {"matchLabels": labels}}});
    let held = json!({"metadata": {"name": "kept", "finalizers": finalizers(random)}});
    vec![
        ("configmaps", "kept", held),
        ("pods", "pod", pod),
        ("deployments", "web", deployment),
        ("services", "web", service),
        ("poddisruptionbudgets", "web", budget),
    ]
}

fn finalizers(random: &mut Random) -> Value {
    if random.chance(400) { json!([FINALIZER]) } else { json!([]) }
}
