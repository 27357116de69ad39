//! A Service whose settings all keep changing, backed by pods that are created, deleted, terminated and relabelled.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, Routine, change, create, create_pod, delete, draining, relabel_pod};
use crate::random::one_of;
use record::POD_PORT;
use rt::random::Random;
use serde_json::{Value, json};

const NAME: &str = "front";
const PODS: u64 = 4;

pub(crate) fn routine(random: &mut Random) -> Routine {
    let mut first = vec![create("services", NAME, &draw_service(random))];
    first.extend((0..PODS).map(|number| draw_pod(&format!("{NAME}-{number}"), random)));
    Routine { first, action, pause_ms: 200..4_000, last: Vec::new() }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let pod = format!("{NAME}-{}", random.below(PODS));
    match random.below(12) {
        0..=2 => vec![draw_pod(&pod, random)],
        3 => vec![ApiWrite::delete_pod(NAMESPACE, &pod)],
        4 => vec![ApiWrite::force_pod(NAMESPACE, &pod), draw_pod(&pod, random)],
        5..=6 => vec![relabel_pod(&pod, &draw_labels(random))],
        7 => vec![delete("services", NAME, "Background"), create("services", NAME, &draw_service(random))],
        8 => vec![delete("endpoints", NAME, "Background")],
        _ => {
            let field = one_of(
                random,
                &["selector", "ports", "publishNotReadyAddresses", "internalTrafficPolicy", "trafficDistribution"],
            );
            vec![change("services", NAME, &json!({field: draw_service(random)[field]}))]
        }
    }
}

fn draw_labels(random: &mut Random) -> Value {
    json!({"track": one_of(random, &["stable", "stable", "canary"])})
}

fn draw_service(random: &mut Random) -> Value {
    let mut ports = vec![json!({"name": "http", "port": 80, "targetPort": "http"})];
    ports.extend(
        random.chance(500).then(|| json!({"name": "metrics", "port": 90, "targetPort": random.range(9_090..9_092)})),
    );
    json!({
        "selector": draw_labels(random),
        "ports": ports,
        "publishNotReadyAddresses": random.chance(400),
        "internalTrafficPolicy": one_of(random, &["Cluster", "Local"]),
        "trafficDistribution": one_of(random, &[None, None, Some("PreferSameZone"), Some("PreferSameNode")]),
        "clusterIP": random.chance(200).then_some("None"),
    })
}

fn draw_pod(name: &str, random: &mut Random) -> ApiWrite {
    let mut container = draining(one_of(random, &["hollow/web:1", "hollow/web:1", "hollow/web:1", "hollow/job:1"]));
    // Pods whose named ports differ are in different slices.
    let port = one_of(random, &["http", "http", "http", "web"]);
    container["ports"] = json!([{"name": port, "containerPort": one_of(random, &[POD_PORT, POD_PORT + 1])}]);
    let spec = json!({
        "restartPolicy": "OnFailure",
        "terminationGracePeriodSeconds": 3,
        "containers": [container],
        "readinessGates": random.chance(250).then(|| json!([{"conditionType": "example.com/never"}])),
    });
    create_pod(name, &draw_labels(random), &spec)
}
