//! Clients that create objects together with their owners, as operators do, and add and remove finalizers late.

use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{attempt, pause_during_faults, perform, retry_write};
use crate::cluster::{Setting, pod_specs};
use crate::random::stream;
use api::ObjectExt;
use api::core::v1::ConfigMap;
use client::Client;
use mark::sometimes;
use record::Answer;
use rt::random::Random;
use serde_json::{Value, json};

/// Time between two actions.
const ACTION_MS: std::ops::Range<u64> = 300..4_000;

/// Number of owners. Their names are reused.
const OWNERS: u64 = 3;

/// Maximum number of dependents of each owner.
const DEPENDENTS: u64 = 3;

const NAMESPACE: &str = "default";

/// Finalizer that the client removes itself.
const FINALIZER: &str = "example.com/tidy-up";

/// Scheduling gate that the client removes together with the finalizers.
const GATE: &str = "example.com/quota-check";

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(operator);
}

/// Creates and deletes owners until the faults end, and then removes all finalizers and gates.
async fn operator(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "owners", 0);
    let rival = setting.client(1);
    while pause_during_faults(&setting, random.range(ACTION_MS)).await {
        let owner = draw_owner(&mut random);
        match random.below(13) {
            0..=3 => {
                create(&setting, &api, &mut random, &owner).await;
                // Sometimes deletes the owner at once, before the garbage collector has seen all its dependents.
                if random.chance(300) {
                    perform(&setting, &api, &delete(&owner, &mut random)).await;
                }
            }
            4..=5 => drop(perform(&setting, &api, &delete(&owner, &mut random)).await),
            6..=7 => {
                // Another client deletes the dependents while this one orphans them.
                for (resource, name) in (0..DEPENDENTS).map(|number| dependent(&owner, number)) {
                    let patch = json!({"metadata": {"finalizers": [FINALIZER]}});
                    let hold = ApiWrite::patch_strategically("hold", resource, NAMESPACE, &name, patch);
                    let delete = ApiWrite::delete_object(resource, NAMESPACE, &name, json!({}));
                    futures::future::join(attempt(&setting, &api, &hold), perform(&setting, &rival, &delete)).await;
                }
            }
            8 => {
                let all = ApiWrite::delete_pods(NAMESPACE, "app", "owned");
                futures::future::join(perform(&setting, &api, &all), perform(&setting, &rival, &all)).await;
            }
            9..=10 => transfer_dependents(&setting, &api, &mut random, &owner).await,
            _ => {
                for ask in release_requests(&owner) {
                    if let (Answer::Ok { .. }, "lift") = (perform(&setting, &api, &ask).await, ask.what) {
                        sometimes!("client lifts a finalizer");
                    }
                }
            }
        }
    }
    for ask in (0..OWNERS).flat_map(|owner| release_requests(&owner_name(owner))) {
        retry_write(&setting, &api, &ask).await;
    }
}

/// Creates an owner and, as soon as its UID is known, its dependents. Some of them have a second owner.
async fn create(setting: &Setting, api: &Client, random: &mut Random, owner: &str) {
    let finalizers = finalizers(random);
    let body = json!({"metadata": {"name": owner, "namespace": NAMESPACE, "finalizers": finalizers}});
    perform(setting, api, &ApiWrite::create_object("configmaps", NAMESPACE, owner, body)).await;
    let Ok(found) = api.get::<ConfigMap>(NAMESPACE, owner).await else { return };
    let partner = other_owner(api, owner).await;
    if random.chance(200) {
        // The owner reference of a copy in another namespace is dangling. Collecting the copy must not affect the
        // originals.
        let copy = json!({"metadata": {"name": owner, "ownerReferences": [reference(&found, true, random)]}});
        perform(setting, api, &ApiWrite::create_object("configmaps", "kube-public", owner, copy)).await;
    }
    for number in 0..=random.below(DEPENDENTS) {
        let (resource, name) = dependent(owner, number);
        let mut references = vec![reference(&found, true, random)];
        if let Some(partner) = partner.as_ref().filter(|_| random.chance(400)) {
            references.push(reference(partner, false, random));
        }
        let mut body = json!({"metadata": {"name": name, "namespace": NAMESPACE, "ownerReferences": references}});
        body["metadata"]["finalizers"] = self::finalizers(random);
        if number == 0 {
            body["metadata"]["labels"] = json!({"app": "owned"});
            body["spec"] = pod_specs::draw(random);
            body["spec"]["schedulingGates"] = json!(random.chance(300).then(|| json!([{"name": GATE}])));
        }
        if let Answer::Ok { .. } =
            perform(setting, api, &ApiWrite::create_object(resource, NAMESPACE, &name, body)).await
        {
            sometimes!("client creates an object with its owner");
        }
    }
}

/// Transfers the dependents of an owner to another one, and deletes the old owner at once.
async fn transfer_dependents(setting: &Setting, api: &Client, random: &mut Random, owner: &str) {
    let Ok(heir) = api.get::<ConfigMap>(NAMESPACE, &draw_owner(random)).await else { return };
    for (resource, name) in (0..DEPENDENTS).map(|number| dependent(owner, number)) {
        let patch = json!({"metadata": {"ownerReferences": [reference(&heir, true, random)]}});
        attempt(setting, api, &ApiWrite::patch_object("hand over", resource, &name, NAMESPACE, patch)).await;
    }
    perform(setting, api, &delete(owner, random)).await;
}

/// Returns the first other owner that exists and is not being deleted.
async fn other_owner(api: &Client, owner: &str) -> Option<ConfigMap> {
    for name in (0..OWNERS).map(owner_name).filter(|name| name != owner) {
        if let Some(other) = api.get::<ConfigMap>(NAMESPACE, &name).await.ok().filter(|it| !it.is_terminating()) {
            return Some(other);
        }
    }
    None
}

fn draw_owner(random: &mut Random) -> String {
    owner_name(random.below(OWNERS))
}

fn owner_name(number: u64) -> String {
    format!("owner-{number}")
}

fn reference(owner: &ConfigMap, is_controller: bool, random: &mut Random) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "name": owner.name(), "uid": owner.uid(),
        "controller": is_controller, "blockOwnerDeletion": random.chance(500),
    })
}

fn finalizers(random: &mut Random) -> Value {
    if random.chance(300) { json!([FINALIZER]) } else { json!([]) }
}

fn delete(owner: &str, random: &mut Random) -> ApiWrite {
    let policy = ["Background", "Foreground", "Orphan"][random.below(3) as usize];
    ApiWrite::delete_object("configmaps", NAMESPACE, owner, json!({"propagationPolicy": policy}))
}

/// Returns the resource and the name of a dependent.
fn dependent(owner: &str, number: u64) -> (&'static str, String) {
    (if number == 0 { "pods" } else { "configmaps" }, format!("{owner}-{number}"))
}

/// Returns the requests that remove the finalizers of an owner and its dependents, and the gate of its pod.
fn release_requests(owner: &str) -> Vec<ApiWrite> {
    let names =
        std::iter::once(("configmaps", owner.to_owned())).chain((0..DEPENDENTS).map(|number| dependent(owner, number)));
    let (pods, pod) = dependent(owner, 0);
    let ungate = ApiWrite::patch_object("ungate", pods, &pod, NAMESPACE, json!({"spec": {"schedulingGates": null}}));
    names
        .map(|(resource, name)| ApiWrite::remove_finalizer(resource, NAMESPACE, &name, FINALIZER))
        .chain([ungate])
        .collect()
}
