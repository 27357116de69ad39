//! A user who deletes objects that controllers created: normally, by force, or while a finalizer holds them. Some pods
//! are marked as failed instead.

use crate::cluster::Setting;
use crate::cluster::plan::is_never_changed_by_name;
use crate::cluster::requests::{ApiWrite, JSON, collection};
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{attempt, pause_during_faults, perform, retry_write};
use crate::random::stream;
use api::ObjectMeta;
use client::Client;
use http::Method;
use mark::sometimes;
use record::READERS_NAMESPACE;
use rt::random::Random;
use serde::Deserialize;
use serde_json::json;

/// Time between two actions. Also the time for which a finalizer holds an object.
const ACTION_MS: std::ops::Range<u64> = 1_000..7_000;

const FINALIZER: &str = "example.com/backup";

/// Resources and namespaces in which controllers create objects.
const TARGETS: [(&str, &str); 8] = [
    ("pods", READERS_NAMESPACE),
    ("pods", READERS_NAMESPACE),
    ("pods", READERS_NAMESPACE),
    ("pods", "default"),
    ("replicasets", "default"),
    ("endpointslices", "default"),
    ("controllerrevisions", READERS_NAMESPACE),
    ("jobs", READERS_NAMESPACE),
];

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(delete_dependents);
}

/// Deletes objects until the faults end.
async fn delete_dependents(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "meddling", 0);
    while pause_during_faults(&setting, random.range(ACTION_MS)).await {
        let (resource, namespace) = TARGETS[random.below(TARGETS.len() as u64) as usize];
        let Some(name) = choose(&api, resource, namespace, &mut random).await else { continue };
        if (resource, namespace) == ("pods", READERS_NAMESPACE) && random.chance(300) {
            sometimes!("user makes the pod of a controller fail");
            let deadline = json!({"spec": {"activeDeadlineSeconds": 1}});
            perform(&setting, &api, &ApiWrite::patch_object("edit", resource, &name, namespace, deadline)).await;
            continue;
        }
        let options = match resource {
            "pods" if random.chance(400) => json!({"gracePeriodSeconds": 0}),
            _ => json!({"propagationPolicy": if random.chance(300) { "Foreground" } else { "Background" }}),
        };
        let delete = ApiWrite::delete_object(resource, namespace, &name, options);
        if random.chance(700) {
            perform(&setting, &api, &delete).await;
            continue;
        }
        sometimes!("user holds what a controller has made");
        let hold = json!({"metadata": {"finalizers": [FINALIZER]}});
        attempt(&setting, &api, &ApiWrite::patch_strategically("hold", resource, namespace, &name, hold)).await;
        perform(&setting, &api, &delete).await;
        pause_during_faults(&setting, random.range(ACTION_MS)).await;
        retry_write(&setting, &api, &ApiWrite::remove_finalizer(resource, namespace, &name, FINALIZER)).await;
    }
}

/// Returns the name of a random object that has an owner.
async fn choose(api: &Client, resource: &str, namespace: &str, random: &mut Random) -> Option<String> {
    #[derive(Deserialize)]
    struct List {
        items: Vec<Item>,
    }
    #[derive(Deserialize)]
    struct Item {
        metadata: ObjectMeta,
    }
    let answer = api.request(Method::GET, &collection(resource, namespace), JSON, <_>::default()).await.ok()?;
    let List { mut items } = serde_json::from_slice(&answer.body).ok()?;
    items.retain(|Item { metadata }| {
        let app = metadata.labels.as_ref().and_then(|labels| labels.get("app"));
        metadata.owner_references.is_some() && !app.is_some_and(|app| is_never_changed_by_name(app))
    });
    items.get(random.below(items.len().max(1) as u64) as usize)?.metadata.name.clone()
}
