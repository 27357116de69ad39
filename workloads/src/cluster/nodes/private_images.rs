//! Pods whose images need a Secret that comes and goes, and pods whose images can never be had.

use crate::cluster::actor::text;
use crate::cluster::outcomes::{Look, compare, read};
use crate::cluster::requests::{ApiWrite, MISSING_IMAGE};
use crate::cluster::routine::{NAMESPACE, Routine, create_pod, delete, draining};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use client::Client;
use rt::random::Random;
use serde_json::json;

const REGISTRY: &str = "registry.example.com";
const SECRET: &str = "registry";

/// The name of a pod, its image and pull policy, and the reason for which it waits in Kubernetes, if it does. The
/// registry of a trial takes any credentials.
type Row = (&'static str, [&'static str; 2], &'static str, Option<&'static str>);

const ROWS: [Row; 5] = [
    ("private-always", [REGISTRY, "/team/web:1"], "Always", None),
    ("private-present", [REGISTRY, "/team/web:1"], "IfNotPresent", None),
    ("private-other", [REGISTRY, "/team/web:2"], "IfNotPresent", None),
    ("never-pulled", [MISSING_IMAGE, ":1"], "Never", Some("ErrImageNeverPull")),
    ("misspelt", [MISSING_IMAGE, ":one two"], "IfNotPresent", Some("InvalidImageName")),
];

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(|random| Routine {
        first: [secret(random)].into_iter().chain(ROWS.map(pod)).collect(),
        action,
        pause_ms: 500..4_000,
        last: Vec::new(),
    });
    for row in ROWS {
        tasks.look_at(row.0, move |api| look(api, row));
    }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let row = one_of(random, &ROWS);
    match random.below(8) {
        0 => vec![delete("secrets", SECRET, "Background")],
        1..=2 => vec![delete("secrets", SECRET, "Background"), secret(random)],
        3..=4 => vec![ApiWrite::delete_pod(NAMESPACE, row.0)],
        _ => ROWS.map(pod).into(),
    }
}

fn secret(random: &mut Random) -> ApiWrite {
    let config = json!({"auths": {REGISTRY: {"username": "robot", "password": random.below(3).to_string()}}});
    let object = json!({
        "metadata": {"name": SECRET},
        "type": "kubernetes.io/dockerconfigjson",
        "stringData": {".dockerconfigjson": config.to_string()},
    });
    ApiWrite::create_object("secrets", NAMESPACE, SECRET, object)
}

fn pod((name, image, policy, _): Row) -> ApiWrite {
    let mut container = draining(&image.concat());
    container["imagePullPolicy"] = policy.into();
    let secrets = json!([{"name": SECRET}, {"name": "forgotten"}]);
    let spec = json!({"terminationGracePeriodSeconds": 3, "imagePullSecrets": secrets, "containers": [container]});
    create_pod(name, &json!({"app": "private"}), &spec)
}

async fn look(api: Client, (name, .., reason): Row) -> Look {
    let pod = read(&api, "pods", NAMESPACE, name).await?;
    // Faults may have evicted it.
    let is_active = matches!(text(&pod["status"]["phase"]), "Pending" | "Running");
    let state = &pod["status"]["containerStatuses"][0]["state"];
    let found = state["running"].is_null().then(|| text(&state["waiting"]["reason"]));
    compare(found, reason).filter(|_| is_active && pod["metadata"]["deletionTimestamp"].is_null())
}
