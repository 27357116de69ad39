//! Claims that compete for the volumes of an administrator.

use super::super::ask::ApiWrite;
use super::{Routine, create, delete, one_of};
use rt::random::Random;
use serde_json::{Value, json};

const CLAIMS: [&str; 2] = ["first", "second"];
const VOLUMES: [&str; 2] = ["disk-a", "disk-b"];

/// Returns the spec of a claim.
pub(super) fn claim(class: &str) -> Value {
    json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

pub(super) fn routine() -> Routine {
    // A deleted volume stays as long as its claim does.
    let last = CLAIMS.map(|name| delete("persistentvolumeclaims", name, "Background")).into();
    Routine { first: Vec::new(), action, pause_ms: 1_000..8_000, last }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let name = one_of(random, &VOLUMES);
    if random.chance(500) {
        let volume = ApiWrite::delete_object("persistentvolumes", "", name, json!({}));
        return vec![volume, delete("persistentvolumeclaims", one_of(random, &CLAIMS), "Background")];
    }
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": format!("/mnt/{name}")}});
    let volume =
        ApiWrite::create_object("persistentvolumes", "", name, json!({"metadata": {"name": name}, "spec": spec}));
    CLAIMS.iter().map(|name| create("persistentvolumeclaims", name, &claim(""))).chain([volume]).collect()
}
