//! Clients that read a ConfigMap and then update or delete it with a precondition, as controllers do.

use crate::cluster::actor::{Actor, Collection, identify, revision, text};
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use http::Method;
use record::{ApiRead, BASED_ON, COUNTERS, Exchanged, Freshness, ListPage, ObjectFilter, STAMP, Selection};
use rt::random::Random;
use serde_json::{Value, json};

pub(crate) const WRITERS: u32 = 3;

/// A label that updates modify, so that objects start and stop matching the watchers' selectors.
pub(crate) const LABEL: &str = "colour";

/// Writers act at multiples of this time, so that their requests overlap.
const TICK_MS: u64 = 400;

pub(crate) fn start(tasks: &mut Tasks) {
    (0..WRITERS).for_each(|_| tasks.actor(write));
}

pub(crate) fn draw_name(random: &mut Random) -> String {
    format!("counter-{}", random.below(2))
}

pub(crate) fn draw_colour(random: &mut Random) -> &'static str {
    if random.chance(500) { "red" } else { "green" }
}

/// Reads and writes until the faults end.
async fn write(mut actor: Actor) {
    actor.retry_write(&ApiWrite::namespace(COUNTERS)).await;
    let maps = Collection(format!("/api/v1/namespaces/{COUNTERS}/configmaps"));
    while next_tick(&mut actor).await {
        let name = draw_name(&mut actor.random);
        let write = match read(&mut actor, &maps, &name).await {
            Some(found) => draw_write(&mut actor, &maps, &name, found),
            None => maps.create(&name, &json!({"metadata": {"name": name}})),
        };
        // Sometimes delays the write, so that the object may have been deleted and recreated in the meantime.
        while actor.random.chance(400) && next_tick(&mut actor).await {}
        actor.attempt(&write).await;
    }
}

async fn next_tick(actor: &mut Actor) -> bool {
    let left_ms = TICK_MS - actor.setting.recorder.now_ns() / 1_000_000 % TICK_MS;
    actor.pause_during_faults(left_ms..left_ms + 3).await
}

/// Gets an object and records the response. Returns `None` if it does not exist, or if no server responds.
async fn read(actor: &mut Actor, maps: &Collection, name: &str) -> Option<Value> {
    let freshness = Freshness::Current(actor.setting.recorder.now_ns());
    let (code @ (200 | 404), body) = actor.get(&format!("{}/{name}", maps.0)).await? else { return None };
    let object = (code == 200).then_some(body);
    let selection = Selection { prefix: "/registry/core/configmaps/".into(), filter: ObjectFilter::Name(name.into()) };
    let found = ListPage { revision: 0, items: object.iter().map(identify).collect() };
    actor.setting.recorder.exchanged(Exchanged::Read(ApiRead { selection, freshness, found }));
    object
}

fn draw_write(actor: &mut Actor, maps: &Collection, name: &str, mut found: Value) -> ApiWrite {
    let (version, uid) = (revision(&found).to_string(), text(&found["metadata"]["uid"]).to_owned());
    let labels = json!({LABEL: draw_colour(&mut actor.random)});
    let metadata =
        json!({"name": name, "resourceVersion": version, "labels": labels, "annotations": {BASED_ON: version}});
    match actor.random.below(10) {
        0..=2 => {
            found["metadata"]["labels"] = labels;
            found["metadata"]["annotations"][BASED_ON] = version.into();
            maps.write("replace", Method::PUT, name, &found)
        }
        3..=4 => maps.patch(name, "counter", &json!({"metadata": metadata})),
        5..=7 => {
            let stamp = format!("{STAMP}{}", actor.random.below(u64::MAX));
            maps.patch(name, "counter", &json!({"metadata": {"annotations": {stamp: ""}}}))
        }
        _ => {
            let revision = actor.random.chance(700).then(|| revision(&found));
            let condition = if revision.is_some() { json!({"resourceVersion": version}) } else { json!({"uid": uid}) };
            actor.setting.recorder.exchanged(Exchanged::Deletes { uid, revision });
            maps.write("delete", Method::DELETE, name, &json!({"preconditions": condition}))
        }
    }
}
