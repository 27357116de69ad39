//! StatefulSets with claims.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{IMAGES, NAMESPACE, POLICIES, Routine, change, create, delete, draw_image, with_image};
use crate::cluster::tasks::Tasks;
use crate::cluster::volumes::claims;
use crate::random::one_of;
use api::volume::local_path;
use rt::random::Random;
use serde_json::{Value, json};

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(stateful);
    tasks.routine(|_| claims::routine());
    tasks.routine(|_| late_storage_class());
}

fn stateful(random: &mut Random) -> Routine {
    fn partition(ordinal: u64) -> ApiWrite {
        change("statefulsets", "db", &json!({"updateStrategy": {"rollingUpdate": {"partition": ordinal}}}))
    }
    let action = |random: &mut Random| match random.below(14) {
        0..=2 => vec![change("statefulsets", "db", &json!({"replicas": random.below(5)}))],
        3..=6 => vec![change("statefulsets", "db", &writer(draw_image(random)))],
        7..=8 => vec![ApiWrite::delete_pod(NAMESPACE, &format!("db-{}", random.below(3)))],
        9 => reset_replica(random),
        10 => vec![partition(random.below(3))],
        11 => vec![delete("statefulsets", "db", one_of(random, &POLICIES)), database(random)],
        _ => vec![database(random)],
    };
    let mut last = vec![change("statefulsets", "db", &writer(IMAGES[0])), partition(0)];
    if random.chance(500) {
        last.extend(reset_replica(random));
    }
    Routine { first: vec![database(random)], action, pause_ms: 500..9_000, last }
}

/// Returns the requests that make a replica start again without its data.
fn reset_replica(random: &mut Random) -> Vec<ApiWrite> {
    let pod = format!("db-{}", random.below(3));
    vec![delete("persistentvolumeclaims", &format!("data-{pod}"), "Background"), ApiWrite::delete_pod(NAMESPACE, &pod)]
}

/// Returns the part of the database's spec that sets the image. A claim of the same name replaces its `emptyDir`.
fn writer(image: &str) -> Value {
    let mut spec = with_image("db", image);
    spec["template"]["spec"]["containers"][0]["volumeMounts"] = claims::mounts();
    spec["template"]["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec
}

fn database(random: &mut Random) -> ApiWrite {
    let mut spec = writer(IMAGES[0]);
    spec["replicas"] = 3.into();
    spec["minReadySeconds"] = one_of(random, &[0, 0, 2]).into();
    spec["revisionHistoryLimit"] = one_of(random, &[0, 10]).into();
    spec["podManagementPolicy"] = one_of(random, &["OrderedReady", "OrderedReady", "Parallel"]).into();
    if random.chance(700) {
        spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claims::claim("local-path")}]);
        for when in ["whenScaled", "whenDeleted"] {
            spec["persistentVolumeClaimRetentionPolicy"][when] = one_of(random, &["Retain", "Delete"]).into();
        }
    }
    create("statefulsets", "db", &spec)
}

/// Returns the routine of a StatefulSet whose storage class is created last. Until then its pod is pending, and the
/// user deletes the claim to retry with a new one.
fn late_storage_class() -> Routine {
    let mut spec = with_image("early", IMAGES[0]);
    spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claims::claim("late")}]);
    let class = json!({
        "metadata": {"name": "late"}, "provisioner": local_path::DRIVER,
        "volumeBindingMode": "WaitForFirstConsumer",
    });
    Routine {
        first: vec![create("statefulsets", "early", &spec)],
        action: |_| vec![delete("persistentvolumeclaims", "data-early-0", "Background")],
        pause_ms: 10_000..90_000,
        last: vec![ApiWrite::create_object("storageclasses", "", "late", class)],
    }
}
