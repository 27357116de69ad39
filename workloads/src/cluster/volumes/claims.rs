//! Claims that compete for pre-provisioned volumes, one that is deleted while its pod runs, and one that is restored.

use crate::cluster::Setting;
use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, Routine, create, create_pod, delete, draining};
use crate::cluster::user::{attempt_and_read, pause_during_faults, perform, retry_write};
use crate::random::one_of;
use crate::random::stream;
use rt::random::Random;
use serde_json::{Value, json};

const CLAIMS: [&str; 2] = ["first", "second"];
const VOLUMES: [&str; 2] = ["disk-a", "disk-b"];

/// Name of the claim that is deleted before its pod, and of that pod.
const BRIEF: &str = "brief";

/// Delay before a restore. Also the lifetime of the restored claim.
const RESTORE_MS: std::ops::Range<u64> = 2_000..9_000;

/// Returns the spec of a claim.
pub(crate) fn claim(class: &str) -> Value {
    json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

/// Returns the mounts of a container that writes to the volume `data`.
pub(crate) fn mounts() -> Value {
    json!([{"name": "data", "mountPath": "/data"}])
}

pub(crate) fn routine() -> Routine {
    // A deleted volume stays as long as its claim does.
    let claims = CLAIMS.map(|name| delete("persistentvolumeclaims", name, "Background"));
    Routine {
        first: Vec::new(),
        action,
        pause_ms: 1_000..8_000,
        last: claims.into_iter().chain(delete_brief()).collect(),
    }
}

/// Creates a claim and then a volume that is reserved for its UID, as a restore from a backup does. Deletes both later.
pub(crate) async fn restore(setting: Setting) {
    const NAME: &str = "restored";
    let (api, mut random) = (setting.client(0), stream(setting.seed, "restore", 0));
    while pause_during_faults(&setting, random.range(RESTORE_MS)).await {
        let (_, created) =
            attempt_and_read(&setting, &api, &create("persistentvolumeclaims", NAME, &claim(NAME))).await;
        if let Some(uid) = created["metadata"]["uid"].as_str() {
            let reservation = json!({"namespace": NAMESPACE, "name": NAME, "uid": uid});
            perform(&setting, &api, &create_volume(NAME, json!({"storageClassName": NAME, "claimRef": reservation})))
                .await;
        }
        pause_during_faults(&setting, random.range(RESTORE_MS)).await;
        retry_write(&setting, &api, &delete("persistentvolumeclaims", NAME, "Background")).await;
        retry_write(&setting, &api, &ApiWrite::delete_object("persistentvolumes", "", NAME, json!({}))).await;
    }
}

fn create_volume(name: &str, mut spec: Value) -> ApiWrite {
    spec["accessModes"] = json!(["ReadWriteOnce"]);
    spec["capacity"] = json!({"storage": "1Gi"});
    spec["hostPath"] = json!({"path": format!("/mnt/{name}")});
    ApiWrite::create_object("persistentvolumes", "", name, json!({"metadata": {"name": name}, "spec": spec}))
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let name = one_of(random, &VOLUMES);
    if random.chance(500) {
        let volume = ApiWrite::delete_object("persistentvolumes", "", name, json!({}));
        let claim = delete("persistentvolumeclaims", one_of(random, &CLAIMS), "Background");
        return [volume, claim].into_iter().chain(delete_brief()).collect();
    }
    let claims = CLAIMS.iter().map(|claim_name| {
        let mut spec = claim("");
        spec["volumeName"] = json!(random.chance(300).then_some(name));
        create("persistentvolumeclaims", claim_name, &spec)
    });
    claims.chain([create_volume(name, json!({}))]).chain(create_brief()).collect()
}

fn create_brief() -> [ApiWrite; 2] {
    let mut container = draining("hollow/web:1");
    container["volumeMounts"] = mounts();
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": BRIEF}});
    let spec = json!({"terminationGracePeriodSeconds": 3, "containers": [container], "volumes": [volume]});
    [create("persistentvolumeclaims", BRIEF, &claim("local-path")), create_pod(BRIEF, &json!({"app": BRIEF}), &spec)]
}

fn delete_brief() -> [ApiWrite; 2] {
    [delete("persistentvolumeclaims", BRIEF, "Background"), ApiWrite::delete_pod(NAMESPACE, BRIEF)]
}
