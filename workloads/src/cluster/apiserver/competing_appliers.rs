//! Field managers that compete for the keys of one ConfigMap. Two use server-side apply, with and without force, and
//! one uses patches.

use crate::cluster::actor::{Actor, Collection, items, text};
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use record::{CONTESTED_MAP, EXTENSIONS_NAMESPACE, Exchanged, ManagedWrite, MapData, MapOwners, WriteMode};
use rt::random::Random;
use serde_json::{Map, Value, json};

/// The manager that patches.
const EDITOR: &str = "editor";

const MANAGERS: [&str; 3] = ["helm", "operator", EDITOR];

/// There are few keys and values, so that managers often share a field and often disagree.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];
const VALUES: u64 = 2;

const PAUSE_MS: std::ops::Range<u64> = 10..3_000;

pub(crate) fn start(tasks: &mut Tasks) {
    for manager in MANAGERS {
        tasks.actor(|actor| manage(actor, manager));
    }
    tasks.actor(super::competing_scalers::compete);
}

/// Writes as `manager` until the faults end.
async fn manage(mut actor: Actor, manager: &'static str) {
    actor.retry_write(&ApiWrite::namespace(EXTENSIONS_NAMESPACE)).await;
    let mut serial = 0;
    while actor.pause_during_faults(PAUSE_MS).await {
        serial += 1;
        let mut write = draw(manager, serial, &mut actor.random);
        write.owners = actor.attempt(&request(&write)).await.as_ref().map(owners);
        actor.setting.recorder.exchanged(Exchanged::Managed(write));
    }
}

fn draw(manager: &str, serial: u32, random: &mut Random) -> ManagedWrite {
    let mode = match manager {
        EDITOR => WriteMode::MergePatch,
        _ if random.chance(350) => WriteMode::ForcedApply,
        _ => WriteMode::Apply,
    };
    let mut data = MapData::from([(manager.to_owned(), serial.to_string())]);
    for key in KEYS {
        if random.chance(400) {
            let removes = mode == WriteMode::MergePatch && random.chance(500);
            data.insert(key.to_owned(), if removes { String::new() } else { random.below(VALUES).to_string() });
        }
    }
    ManagedWrite { manager: manager.to_owned(), mode, data, owners: None }
}

fn request(ManagedWrite { manager, mode, data, .. }: &ManagedWrite) -> ApiWrite {
    let value = |text: &String| if text.is_empty() { Value::Null } else { text.as_str().into() };
    let data: Map<String, Value> = data.iter().map(|(key, text)| (key.clone(), value(text))).collect();
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CONTESTED_MAP}, "data": data});
    let maps = Collection::config_maps();
    match mode {
        WriteMode::Apply => maps.apply(CONTESTED_MAP, manager, false, &object),
        WriteMode::ForcedApply => maps.apply(CONTESTED_MAP, manager, true, &object),
        WriteMode::MergePatch => maps.patch(CONTESTED_MAP, manager, &object),
    }
}

/// Returns the owners of the keys of a ConfigMap, according to its managed fields.
fn owners(object: &Value) -> MapOwners {
    let mut owners = MapOwners::new();
    for entry in items(&object["metadata"]["managedFields"]) {
        let fields = entry["fieldsV1"]["f:data"].as_object().into_iter().flat_map(Map::keys);
        for key in fields.filter_map(|field| field.strip_prefix("f:")) {
            owners.entry(key.to_owned()).or_default().insert(text(&entry["manager"]).to_owned());
        }
    }
    owners
}
