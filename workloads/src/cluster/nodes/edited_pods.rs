//! Pods that are edited while they run, pods that misbehave, and a Deployment that is recreated at each edit.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, Routine, change, create, create_pod, draining};
use crate::cluster::tasks::Tasks;
use crate::cluster::volumes::claims;
use crate::random::one_of;
use rt::random::Random;
use serde_json::{Value, json};

const PODS: u64 = 4;
const IMAGES: [&str; 2] = ["hollow/web:1", "hollow/web:2"];

/// Readiness gate of some pods, like one that a load balancer controller sets.
const GATE: &str = "example.com/registered";

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(routine);
}

fn routine(random: &mut Random) -> Routine {
    let pods = (0..PODS).map(|number| draw_pod(&format!("edited-{number}"), random));
    let first = pods.chain([create("deployments", "recreated", &recreated(IMAGES[0]))]).collect();
    Routine { first, action, pause_ms: 500..6_000, last: Vec::new() }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let name = format!("edited-{}", random.below(PODS));
    let patch = |patch: Value| ApiWrite::patch_strategically("edit", "pods", NAMESPACE, &name, patch);
    let main = |field: &str, value: Value| patch(json!({"spec": {"containers": [{"name": "main", field: value}]}}));
    vec![match random.below(13) {
        0..=2 => draw_pod(&name, random),
        3..=4 => ApiWrite::delete_pod(NAMESPACE, &name),
        5..=6 => main("image", one_of(random, &IMAGES).into()),
        // CPU is only ever increased, because guarantees C17 and C70 compare a pod's sizes by memory alone.
        7 => main("resources", json!({"requests": {"cpu": "30m"}})).of_subresource("resize"),
        8 => {
            let debugger = json!({"name": "debugger", "image": "hollow/job:1"});
            patch(json!({"spec": {"ephemeralContainers": [debugger]}})).of_subresource("ephemeralcontainers")
        }
        9 => patch(json!({"spec": {"activeDeadlineSeconds": 20}})),
        10 => change("deployments", "recreated", &recreated(one_of(random, &IMAGES))),
        _ => {
            let condition = json!({"type": GATE, "status": one_of(random, &["True", "False"])});
            patch(json!({"status": {"conditions": [condition]}})).of_subresource("status")
        }
    }]
}

fn recreated(image: &str) -> Value {
    let labels = json!({"app": "recreated"});
    let container = draining(image);
    let pod = json!({"terminationGracePeriodSeconds": 3, "containers": [container]});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    json!({"strategy": {"type": "Recreate"}, "selector": {"matchLabels": labels}, "template": template})
}

fn draw_pod(name: &str, random: &mut Random) -> ApiWrite {
    let probe = |failures: u32| json!({"httpGet": {"port": "http"}, "periodSeconds": 2, "failureThreshold": failures});
    let through_runtime = json!({"exec": {"command": ["true"]}, "periodSeconds": 2, "failureThreshold": 1});
    let variable = |name: &str, value: &str| json!([{"name": name, "value": value}]);
    let mut main = json!({
        "name": "main",
        "image": "hollow/web:1",
        "ports": [{"name": "http", "containerPort": 8080}],
        "resizePolicy": [
            {"resourceName": "cpu", "restartPolicy": one_of(random, &["NotRequired", "RestartContainer"])},
        ],
        "resources": {"requests": {"cpu": "20m"}},
        "env": variable("HOLLOW_DRAIN_MS", "1500"),
    });
    let mut spec = json!({"terminationGracePeriodSeconds": 3});
    match random.below(11) {
        0 => main["image"] = "hollow/crash:1".into(),
        1 => (main["image"], main["livenessProbe"]) = ("hollow/hang:1".into(), probe(2)),
        // This container starts slowly, so without its startup probe the liveness probe would kill it. That also
        // applies after it exits and restarts.
        2 | 8 => {
            (main["image"], main["startupProbe"], main["livenessProbe"]) =
                ("hollow/crash:1".into(), probe(10), probe(2));
            main["env"] =
                json!([{"name": "HOLLOW_START_MS", "value": "7000"}, {"name": "HOLLOW_RUN_MS", "value": "14000"}]);
        }
        3 => {
            spec["readinessGates"] = json!([{"conditionType": GATE}]);
            main["livenessProbe"] = through_runtime;
        }
        4 => {
            let init = |name: &str, image: &str| {
                json!({
                    "name": name, "image": image, "env": variable("HOLLOW_RUN_MS", "1500"),
                })
            };
            spec["initContainers"] = json!([
                init("first", "hollow/job:1"),
                init("second", one_of(random, &["hollow/job:1", "hollow/fail:1"]))
            ]);
        }
        5 => {
            let sidecar = |name: &str| json!({"name": name, "image": "hollow/sleep:1", "restartPolicy": "Always"});
            spec["initContainers"] = json!([sidecar("logs"), sidecar("mesh")]);
            if random.chance(500) {
                spec["initContainers"][0]["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 1}}});
            }
        }
        6 => {
            let claim = json!({"volumeClaimTemplate": {"spec": claims::claim("local-path")}});
            spec["volumes"] = json!([{"name": "data", "ephemeral": claim}]);
            main["volumeMounts"] = claims::mounts();
        }
        7 => {
            main["env"] = variable("HOLLOW_READY", "never");
            main["readinessProbe"] = json!({"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 5});
        }
        9 => {
            // In a container that hangs, the hook never completes.
            main["image"] = one_of(random, &["hollow/web:1", "hollow/hang:1"]).into();
            main["lifecycle"] = json!({"postStart": {"exec": {"command": ["false"]}}});
        }
        _ => main["livenessProbe"] = through_runtime,
    }
    spec["containers"] = json!([main]);
    create_pod(name, &json!({"app": "edited"}), &spec)
}
