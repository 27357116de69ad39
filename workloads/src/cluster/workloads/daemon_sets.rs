//! A DaemonSet that is updated, broken and moved between nodes.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{IMAGES, POLICIES, Routine, change, create, delete, draw_image, with_image};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use rt::random::Random;
use serde_json::json;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(daemons);
}

fn daemon_set(random: &mut Random) -> ApiWrite {
    let (mut spec, surge) = (with_image("logs", IMAGES[0]), random.below(2));
    spec["updateStrategy"] = json!({"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 1 - surge}});
    spec["minReadySeconds"] = one_of(random, &[0, 0, 2]).into();
    spec["revisionHistoryLimit"] = one_of(random, &[0, 10]).into();
    // Like a network plugin, which must run before a node becomes ready.
    let early = json!([{"key": "node.kubernetes.io/not-ready", "operator": "Exists"}]);
    spec["template"]["spec"]["tolerations"] = json!(random.chance(500).then_some(early));
    create("daemonsets", "logs", &spec)
}

fn daemons(random: &mut Random) -> Routine {
    let action = |random: &mut Random| {
        if random.chance(120) {
            return vec![delete("daemonsets", "logs", one_of(random, &POLICIES)), daemon_set(random)];
        }
        let mut spec = with_image("logs", draw_image(random));
        spec["template"]["spec"]["nodeSelector"] = json!(random.chance(250).then(|| json!({"example.com/rack": "a"})));
        vec![change("daemonsets", "logs", &spec)]
    };
    let last = vec![daemon_set(random), change("daemonsets", "logs", &with_image("logs", IMAGES[0]))];
    Routine { first: vec![daemon_set(random)], action, pause_ms: 1_000..20_000, last }
}
