//! An operator that is upgraded while it works. Its objects own Secrets and are never deleted, so neither are those.

use super::custom_kinds::{definition, definitions};
use crate::cluster::actor::{Actor, Collection};
use crate::cluster::requests::ApiWrite;
use crate::cluster::user::attempt;
use client::Client;
use record::CUSTOM_GROUP;
use rt::random::Random;
use serde_json::{Value, json};
use std::ops::Range;
use std::time::Duration;

const NAMESPACE: &str = "shipyard";
const DOCKS: [&str; 3] = ["a", "b", "c"];
const VERSIONS: [&str; 2] = ["v1", "v2"];

/// Time between two upgrades.
const UPGRADE_INTERVAL_MS: Range<u64> = 200..800;

/// Time before an upgrade within which the objects are written. It is shorter than a commit, so that watches often
/// deliver both changes at once. A later write would be retried after the upgrade.
const LEAD: Duration = Duration::from_micros(800);

/// Changes the stored version and the schema of the kind Dock until the faults end, together with all its objects.
pub(super) async fn upgrade(mut actor: Actor) {
    let name = format!("docks.{CUSTOM_GROUP}");
    let docks = Collection(format!("/apis/{CUSTOM_GROUP}/v1/namespaces/{NAMESPACE}/docks"));
    actor.retry_write(&ApiWrite::namespace(NAMESPACE)).await;
    let mut stored = VERSIONS;
    let first = draw_definition(stored[0], &mut actor.random);
    actor.retry_write(&definitions().create(&name, &first)).await;
    let mut missing = DOCKS.to_vec();
    while actor.pause_during_faults(UPGRADE_INTERVAL_MS).await {
        for dock in std::mem::take(&mut missing) {
            let object =
                json!({"apiVersion": format!("{CUSTOM_GROUP}/v1"), "kind": "Dock", "metadata": {"name": dock}});
            match actor.attempt(&docks.apply(dock, "operator", true, &object)).await {
                Some(owner) => actor.retry_write(&create_secret(dock, &owner)).await,
                None => missing.push(dock),
            }
        }
        let tide = json!({"metadata": {"labels": {"tide": actor.random.below(1_000).to_string()}}});
        let mut writes = DOCKS.map(|dock| (actor.random.jitter(LEAD), docks.patch(dock, "operator", &tide))).to_vec();
        stored.reverse();
        writes.push((LEAD, definitions().patch(&name, "definer", &draw_definition(stored[0], &mut actor.random))));
        let server = actor.server();
        let sent = writes.iter().map(|(delay, write)| send_after(*delay, &actor, &server, write));
        futures::future::join_all(sent).await;
    }
}

async fn send_after(delay: Duration, actor: &Actor, server: &Client, write: &ApiWrite) {
    rt::time::sleep(delay).await;
    attempt(&actor.setting, server, write).await;
}

/// Returns the definition with one of a few fields in its schema.
fn draw_definition(stored: &str, random: &mut Random) -> Value {
    let schema = json!({"type": "object", "properties": {format!("berth{}", random.below(3)): {"type": "string"}}});
    let versions = VERSIONS.map(
        |name| json!({"name": name, "served": true, "storage": name == stored, "schema": {"openAPIV3Schema": schema}}),
    );
    definition("docks", "Dock", &versions)
}

fn create_secret(name: &str, dock: &Value) -> ApiWrite {
    let owner = json!({"apiVersion": dock["apiVersion"], "kind": "Dock", "name": name, "uid": dock["metadata"]["uid"]});
    let secret = json!({"metadata": {"name": name, "ownerReferences": [owner]}, "stringData": {"password": name}});
    ApiWrite::create_object("secrets", NAMESPACE, name, secret)
}
