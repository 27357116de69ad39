//! An autoscaler whose target keeps changing, and some of whose metrics are missing.

use crate::cluster::routine::{IMAGES, QUEUE_LENGTH, Routine, change, create, delete, with_image};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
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
    /// Adds a metric that has no values, or none for some pods.
    fn with_doubtful_metric(mut spec: Value, random: &mut Random) -> Value {
        let target = json!({"type": "AverageValue", "averageValue": one_of(random, &["4", "12", "24"])});
        let metric = match random.below(3) {
            0 => json!({"type": "Resource", "resource": {"name": "cpu", "target": target}}),
            1 => json!({"type": "Pods", "pods": {"metric": {"name": "unknown"}, "target": target}}),
            _ => json!({"type": "Pods", "pods": {"metric": {"name": "queue"}, "target": target}}),
        };
        spec["metrics"] = json!([spec["metrics"][0], metric]);
        spec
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
        action: |random| {
            let spec = spec_for_replicas(one_of(random, &[1, 1, 4]));
            let spec = if random.chance(400) { with_doubtful_metric(spec, random) } else { spec };
            vec![change(AUTOSCALERS, "elastic", &spec)]
        },
        pause_ms: 8_000..20_000,
        last: vec![delete(AUTOSCALERS, "elastic", "Background")],
    }
}
