//! Claims that compete for the volumes of an administrator, and a claim that is deleted while its pod runs.

use super::super::ask::ApiWrite;
use super::{NAMESPACE, Routine, create, create_pod, delete, draining, one_of};
use rt::random::Random;
use serde_json::{Value, json};

const CLAIMS: [&str; 2] = ["first", "second"];
const VOLUMES: [&str; 2] = ["disk-a", "disk-b"];

/// Name of the claim that is deleted before its pod, and of that pod.
const BRIEF: &str = "brief";

/// Returns the spec of a claim.
pub(super) fn claim(class: &str) -> Value {
    json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

pub(super) fn routine() -> Routine {
    // A deleted volume stays as long as its claim does.
    let claims = CLAIMS.map(|name| delete("persistentvolumeclaims", name, "Background"));
    Routine {
        first: Vec::new(),
        action,
        pause_ms: 1_000..8_000,
        last: claims.into_iter().chain(delete_brief()).collect(),
    }
}

/// Returns the routine of a claim that comes and goes, and whose volumes the CSI driver's provisioner makes.
pub(super) fn provisioned() -> Routine {
    let action = |random: &mut Random| match random.chance(500) {
        true => vec![create("persistentvolumeclaims", "spare", &claim("disks"))],
        false => vec![delete("persistentvolumeclaims", "spare", "Background")],
    };
    Routine { first: Vec::new(), action, pause_ms: 1_000..6_000, last: Vec::new() }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let name = one_of(random, &VOLUMES);
    if random.chance(500) {
        let volume = ApiWrite::delete_object("persistentvolumes", "", name, json!({}));
        let claim = delete("persistentvolumeclaims", one_of(random, &CLAIMS), "Background");
        return [volume, claim].into_iter().chain(delete_brief()).collect();
    }
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": format!("/mnt/{name}")}});
    let volume =
        ApiWrite::create_object("persistentvolumes", "", name, json!({"metadata": {"name": name}, "spec": spec}));
    let claims = CLAIMS.iter().map(|name| create("persistentvolumeclaims", name, &claim("")));
    claims.chain([volume]).chain(create_brief()).collect()
}

fn create_brief() -> [ApiWrite; 2] {
    let container = draining("hollow/web:1");
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": BRIEF}});
    let spec = json!({"terminationGracePeriodSeconds": 3, "containers": [container], "volumes": [volume]});
    [create("persistentvolumeclaims", BRIEF, &claim("local-path")), create_pod(BRIEF, &json!({"app": BRIEF}), &spec)]
}

fn delete_brief() -> [ApiWrite; 2] {
    [delete("persistentvolumeclaims", BRIEF, "Background"), ApiWrite::delete_pod(NAMESPACE, BRIEF)]
}
