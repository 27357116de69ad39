//! Pods that are orphaned and adopted.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{IMAGES, NAMESPACE, Routine, create, delete, relabel_pod, with_image};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use rt::random::Random;
use serde_json::json;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(|_| orphaning());
}

/// Returns a routine that deletes a ReplicaSet and orphans its pods. The recreated ReplicaSet adopts them, and also a
/// manually created pod.
fn orphaning() -> Routine {
    fn set() -> ApiWrite {
        let mut spec = with_image("nomads", IMAGES[0]);
        spec["replicas"] = 2.into();
        create("replicasets", "nomads", &spec)
    }
    let action = |random: &mut Random| {
        if random.chance(500) {
            return vec![set()];
        }
        if random.chance(300) {
            // Relabelling makes the ReplicaSet release the pod or adopt it again.
            let labels = json!({"set": one_of(random, &["nomads", "settlers"])});
            return vec![relabel_pod(&format!("nomad-{}", random.below(4)), &labels)];
        }
        let deletion = delete("replicasets", "nomads", one_of(random, &["Orphan", "Orphan", "Background"]));
        let name = format!("nomad-{}", random.below(4));
        let mut pod = with_image("nomads", IMAGES[0])["template"].take();
        pod["metadata"]["name"] = name.as_str().into();
        vec![deletion, ApiWrite::create_object("pods", NAMESPACE, &name, pod)]
    };
    Routine { first: vec![set()], action, pause_ms: 500..5_000, last: vec![set()] }
}
