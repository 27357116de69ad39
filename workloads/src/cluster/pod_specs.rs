//! Realistic pod specs, with several containers, init containers, sidecars, hooks, host ports and priorities.

use super::requests::ApiWrite;
use rt::random::Random;
use serde_json::{Value, json};

/// Host ports that pods request. There are few, so that pods compete for them.
const HOST_PORTS: std::ops::Range<u64> = 9_001..9_004;

/// Two priority classes: one whose pods may preempt others, and one whose pods never do.
const CLASSES: [(&str, i32, &str); 2] = [("urgent", 1_000, "PreemptLowerPriority"), ("patient", 500, "Never")];

/// Returns the requests that create the priority classes.
pub(crate) fn classes() -> impl Iterator<Item = ApiWrite> {
    CLASSES.into_iter().map(|(name, value, policy)| {
        let body = json!({"metadata": {"name": name}, "value": value, "preemptionPolicy": policy});
        ApiWrite::create_object("priorityclasses", "", name, body)
    })
}

/// Gives some pods a priority. The classes must exist.
pub(crate) fn rank(spec: &mut Value, random: &mut Random) {
    if random.chance(300) {
        spec["priorityClassName"] = json!(CLASSES[random.below(CLASSES.len() as u64) as usize].0);
    }
}

/// Generates a random pod spec.
pub(crate) fn draw(random: &mut Random) -> Value {
    // Pods with the restart policy `Never` or `OnFailure` get programs that exit.
    let policy = ["Always", "Always", "Always", "OnFailure", "Never"][random.below(5) as usize];
    let mut containers = vec![if policy == "Always" { server(random) } else { job("main", random) }];
    for number in 0..random.below(3) {
        let mut other = match policy {
            "Always" => sleeper(&format!("other-{number}")),
            _ => job(&format!("other-{number}"), random),
        };
        if random.chance(500) {
            other["lifecycle"] = json!({"preStop": {"exec": {"command": ["sleep", "1"]}}});
        }
        containers.push(other);
    }
    let mut initial = Vec::new();
    if random.chance(400) {
        let mut sidecar = sleeper("sidecar");
        sidecar["restartPolicy"] = json!("Always");
        initial.push(sidecar);
    }
    if random.chance(400) {
        initial.push(program("prepare", "hollow/job:1", json!([{"name": "HOLLOW_RUN_MS", "value": "700"}])));
    }
    let mut spec = json!({
        "restartPolicy": policy,
        "terminationGracePeriodSeconds": random.below(5),
        "containers": containers,
        "initContainers": initial,
    });
    if random.chance(150) {
        // Tolerates every taint, so the pod stays on a node from which others are evicted.
        spec["tolerations"] = json!([{"operator": "Exists"}]);
    } else if random.chance(400) {
        let seconds = random.range(1..20);
        spec["tolerations"] = json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]);
    }
    spec
}

fn server(random: &mut Random) -> Value {
    let mut server = program("main", "hollow/web:1", json!([]));
    let mut port = json!({"name": "http", "containerPort": 8080});
    if random.chance(200) {
        port["hostPort"] = json!(random.range(HOST_PORTS));
    }
    server["ports"] = json!([port]);
    if random.chance(300) {
        server["env"] = json!([{"name": "HOLLOW_IGNORE_TERM", "value": "1"}]);
    }
    if random.chance(300) {
        server["lifecycle"] = json!({"postStart": {"exec": {"command": ["true"]}}});
    }
    server
}

fn sleeper(name: &str) -> Value {
    program(name, "hollow/sleep:1", json!([]))
}

fn job(name: &str, random: &mut Random) -> Value {
    let env = json!([
        {"name": "HOLLOW_RUN_MS", "value": random.range(100..20_000).to_string()},
        {"name": "HOLLOW_EXIT_CODE", "value": u8::from(random.chance(200)).to_string()},
    ]);
    program(name, "hollow/job:1", env)
}

fn program(name: &str, image: &str, env: Value) -> Value {
    json!({"name": name, "image": image, "env": env, "resources": {"requests": {"cpu": "20m", "memory": "16Mi"}}})
}

/// Generates a label selector requirement with any of the four operators.
pub(crate) fn requirement(random: &mut Random, key: &str, value: &str) -> Value {
    match random.below(8) {
        0 => json!({"key": key, "operator": "Exists"}),
        1 => json!({"key": key, "operator": "DoesNotExist"}),
        2..=3 => json!({"key": key, "operator": "NotIn", "values": [value]}),
        _ => json!({"key": key, "operator": "In", "values": [value]}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_of_every_kind_are_generated() {
        let mut random = Random::from_seed(3);
        let mut pod = || {
            let mut spec = draw(&mut random);
            rank(&mut spec, &mut random);
            spec.to_string()
        };
        let drawn: Vec<String> = (0..100).map(|_| pod()).collect();
        for part in
            ["sidecar", "prepare", "other-1", "preStop", "postStart", "hostPort", "urgent", "OnFailure", "Never"]
        {
            let count = drawn.iter().filter(|spec| spec.contains(part)).count();
            assert!((2..90).contains(&count), "{part}: {count}");
        }
    }
}
