//! An autoscaler whose target keeps changing.

use crate::cluster::routine::{IMAGES, QUEUE_LENGTH, Routine, change, create, delete, one_of, with_image};
use crate::cluster::tasks::Tasks;
use rt::random::Random;
use serde_json::{Value, json};

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(autoscaled);
}

fn autoscaled(random: &mut Random) -> Routine {
    const AUTOSCALERS: &str = "horizontalpodautoscalers";
    fn spec_for_replicas(replicas: u32) -> Value {
        let target = json!({"type": "AverageValue", "averageValue": (QUEUE_LENGTH / replicas).to_string()});
        json!({"metrics": [{"type": "External", "external": {"metric": {"name": "queue"}, "target": target}}]})
    }
    let mut spec = spec_for_replicas(2);
    spec["scaleTargetRef"] = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "elastic"});
    spec["maxReplicas"] = 3.into();
    spec["behavior"] = json!({"scaleDown": {"stabilizationWindowSeconds": one_of(random, &[0, 30, 90])}});
    Routine {
        first: vec![
            create("statefulsets", "elastic", &with_image("elastic", IMAGES[0])),
            create(AUTOSCALERS, "elastic", &spec),
        ],
        action: |random| vec![change(AUTOSCALERS, "elastic", &spec_for_replicas(one_of(random, &[1, 1, 4])))],
        pause_ms: 8_000..20_000,
        last: vec![delete(AUTOSCALERS, "elastic", "Background")],
    }
}
