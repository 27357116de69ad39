//! Custom kinds that are created and deleted. The kind Boat has two versions with a conversion webhook, and a changing
//! schema. Two other definitions conflict by claiming the same kind name.

use super::webhook_server;
use crate::cluster::actor::{Actor, Collection, items, text};
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::attempt;
use record::{CUSTOM_GROUP, Exchanged, SENT_LENGTH, length_path};
use rt::random::Random;
use serde_json::{Value, json};
use std::ops::Range;

/// Number of clients that write Boat objects.
pub(crate) const BOAT_WRITERS: u32 = 2;

/// Namespace of the Boat objects. It is deleted occasionally.
const BOAT_NAMESPACE: &str = "marina";

const VERSIONS: [&str; 2] = ["v1", "v2"];
const BOATS: u64 = 4;

/// Values of a Boat's length field. The schema allows either all of them or only those up to `SHORT`.
const LENGTHS: Range<u64> = 1..100;
const SHORT: u64 = 40;

/// Times between two actions.
const WRITER_INTERVAL_MS: Range<u64> = 10..1_200;
const DEFINER_INTERVAL_MS: Range<u64> = 500..5_000;
const RIVALS_INTERVAL_MS: Range<u64> = 2_000..12_000;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.actor(define);
    tasks.actor(define_rivals);
    (0..BOAT_WRITERS).for_each(|_| tasks.actor(write_boats));
    if !tasks.setting.has(record::UserWorkload::Watchers) {
        tasks.actor(super::watchers::linger);
    }
    if !tasks.setting.has(record::UserWorkload::Webhooks) {
        tasks.user(|setting, _| webhook_server::serve(setting));
    }
    tasks.actor(super::upgraded_operator::upgrade);
}

/// Creates, changes and deletes the Boat definition and the Boats' namespace until the faults end. Then either deletes
/// one of the two, or keeps both, in which case only the garbage collector can remove the ConfigMaps that deleted Boats
/// owned.
async fn define(mut actor: Actor) {
    let name = format!("boats.{CUSTOM_GROUP}");
    let deletions = [definitions().delete(&name), ApiWrite::delete_object("namespaces", "", BOAT_NAMESPACE, json!({}))];
    loop {
        actor.perform(&ApiWrite::namespace(BOAT_NAMESPACE)).await;
        let definition = boats(&mut actor.random);
        if actor.attempt(&definitions().create(&name, &definition)).await.is_none() {
            redefine(&mut actor, &definitions().patch(&name, "definer", &definition)).await;
        }
        let deletion = &deletions[actor.random.below(2) as usize];
        if !actor.pause_during_faults(DEFINER_INTERVAL_MS).await {
            if actor.random.chance(600) {
                actor.retry_write(deletion).await;
            }
            return;
        }
        if actor.random.chance(300) {
            redefine(&mut actor, deletion).await;
            actor.pause_during_faults(DEFINER_INTERVAL_MS).await;
        }
    }
}

/// Changes or deletes a definition while Boats are written through other servers, as during a Helm chart upgrade.
async fn redefine(actor: &mut Actor, change: &ApiWrite) {
    let definer = actor.server();
    let writes = VERSIONS.map(|version| (actor.server(), draw_write(&boats_of(version), version, &mut actor.random)));
    let boats = futures::future::join_all(writes.iter().map(|(server, write)| attempt(&actor.setting, server, write)));
    futures::future::join(crate::cluster::user::perform(&actor.setting, &definer, change), boats).await;
}

/// Creates two definitions of one kind at the same time and deletes them again, until the faults end.
async fn define_rivals(mut actor: Actor) {
    let rivals = ["floats", "rafts"].map(|plural| {
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
        (format!("{plural}.{CUSTOM_GROUP}"), definition(plural, "Raft", &[version]))
    });
    while actor.pause_during_faults(RIVALS_INTERVAL_MS).await {
        let creations = rivals.each_ref().map(|(name, rival)| (actor.server(), definitions().create(name, rival)));
        let sent = creations.iter().map(|(server, write)| crate::cluster::user::perform(&actor.setting, server, write));
        futures::future::join_all(sent).await;
        for (name, _) in &rivals {
            actor.pause_during_faults(DEFINER_INTERVAL_MS).await;
            actor.retry_write(&definitions().delete(name)).await;
        }
    }
}

/// Writes and lists Boats in either version until the faults end, and records those that the API returns.
async fn write_boats(mut actor: Actor) {
    while actor.pause_during_faults(WRITER_INTERVAL_MS).await {
        let version = VERSIONS[actor.random.below(2) as usize];
        let boats = boats_of(version);
        let answered = if actor.random.chance(250) {
            actor.get(&boats.0).await.map(|(_, list)| items(&list["items"]).to_vec())
        } else {
            let write = draw_write(&boats, version, &mut actor.random);
            let boat = actor.attempt(&write).await.filter(|body| body["kind"] == "Boat");
            if let Some(boat) = boat.as_ref().filter(|_| write.what == "create") {
                actor.attempt(&create_logbook(boat)).await;
            }
            boat.map(|boat| vec![boat])
        };
        for mut boat in answered.into_iter().flatten() {
            boat["metadata"]["managedFields"].take();
            actor.setting.recorder.exchanged(Exchanged::Boat { version: version.to_owned(), object: boat.to_string() });
        }
    }
}

/// Returns a request that creates a ConfigMap owned by a Boat, as an operator would.
fn create_logbook(boat: &Value) -> ApiWrite {
    let (name, uid) = (&boat["metadata"]["name"], text(&boat["metadata"]["uid"]));
    let owner = json!({"apiVersion": boat["apiVersion"], "kind": "Boat", "name": name, "uid": uid});
    let name = format!("logbook-{uid}");
    ApiWrite::create_object(
        "configmaps",
        BOAT_NAMESPACE,
        &name,
        json!({"metadata": {"name": name, "ownerReferences": [owner]}}),
    )
}

fn draw_write(boats: &Collection, version: &str, random: &mut Random) -> ApiWrite {
    let (name, length) = (&format!("boat-{}", random.below(BOATS)), random.range(LENGTHS));
    let mut boat = json!({
        "apiVersion": format!("{CUSTOM_GROUP}/{version}"), "kind": "Boat",
        "metadata": {"name": name, "annotations": {SENT_LENGTH: length.to_string()}},
    });
    *length_mut(&mut boat, version) = length.into();
    match random.below(10) {
        0..=2 => boats.create(name, &boat),
        3..=5 => boats.apply(name, "sailor", true, &boat),
        6 => boats.patch(name, "sailor", &boat),
        // Patches only a label, so the stored length must survive conversion to this version and back.
        7..=8 => boats.patch(name, "painter", &json!({"metadata": {"labels": {"paint": length.to_string()}}})),
        _ => boats.delete(name),
    }
}

/// Returns the length field of a Boat in this API version.
pub(crate) fn length_mut<'a>(boat: &'a mut Value, version: &str) -> &'a mut Value {
    length_path(version).iter().fold(boat, |value, field| &mut value[field])
}

/// Returns the Boat definition, with a random storage version and maximum length.
fn boats(random: &mut Random) -> Value {
    let (storage, maximum) = (VERSIONS[random.below(2) as usize], if random.chance(400) { SHORT } else { LENGTHS.end });
    let versions = VERSIONS.map(|name| {
        let within = |inner: Value, field: &&str| json!({"type": "object", "properties": {*field: inner}});
        let schema = length_path(name).iter().rfold(json!({"type": "integer", "maximum": maximum}), within);
        json!({"name": name, "served": true, "storage": name == storage, "schema": {"openAPIV3Schema": schema}})
    });
    let mut definition = definition("boats", "Boat", &versions);
    let config = json!({"url": webhook_server::url(webhook_server::CONVERT)});
    let webhook = json!({"clientConfig": config, "conversionReviewVersions": ["v1"]});
    definition["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": webhook});
    definition
}

pub(super) fn definition(plural: &str, kind: &str, versions: &[Value]) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{CUSTOM_GROUP}")},
        "spec": {
            "group": CUSTOM_GROUP, "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
            "versions": versions,
        },
    })
}

fn boats_of(version: &str) -> Collection {
    Collection(format!("/apis/{CUSTOM_GROUP}/{version}/namespaces/{BOAT_NAMESPACE}/boats"))
}

pub(super) fn definitions() -> Collection {
    Collection("/apis/apiextensions.k8s.io/v1/customresourcedefinitions".to_owned())
}
