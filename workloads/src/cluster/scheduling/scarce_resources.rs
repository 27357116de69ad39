//! Pods that compete for scarce resources: memory, disk space, an extended resource, and a claim for a single pod.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, Routine, create, create_pod, delete, draining};
use crate::cluster::tasks::Tasks;
use crate::cluster::volumes::claims;
use crate::random::one_of;
use record::{EXCLUSIVE_CLAIM, FILLER};
use rt::random::Random;
use serde_json::{Value, json};

const RESIZED: [&str; 3] = ["resized-0", "resized-1", "resized-2"];
const LIMITED: &str = "limited";
const LIMITED_CONTAINERS: [&str; 2] = ["main", "second"];
const RIVALS: [&str; 4] = ["rival-0", "rival-1", "rival-2", "rival-3"];

/// Memory requests of the resized pods. No sum of two or three is within 1Gi of a node's 16Gi, so other small pods do
/// not affect whether they fit.
const SIZES: [&str; 6] = ["1Gi", "1Gi", "5Gi", "9Gi", "9Gi", "64Gi"];

/// An extended resource that users advertise themselves.
const DONGLE: &str = "example.com/dongle";

/// The lowest priority class, so that no other pod is evicted before those that fill the memory.
const GREEDY: &str = "greedy";

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(resizes);
    tasks.routine(|_| rivals());
    tasks.routine(|random| {
        let first = vec![create_limited(random)];
        Routine { first, action: change_limits, pause_ms: 500..6_000, last: Vec::new() }
    });
}

pub(crate) fn start_memory_pressure(tasks: &mut Tasks) {
    tasks.routine(|_| hogs());
}

pub(crate) fn start_disk_pressure(tasks: &mut Tasks) {
    // The pause is longer than an eviction may take.
    tasks.routine(|_| Routine { first: Vec::new(), action: fill_disk, pause_ms: 42_000..50_000, last: Vec::new() });
}

fn resizes(random: &mut Random) -> Routine {
    let first = RESIZED.map(|name| create_resized(name, random)).into();
    // A deferred resize blocks new pods on its node. The first pod's resize proceeds only once the others are deleted.
    let last = RESIZED[1..].iter().map(|name| ApiWrite::delete_pod(NAMESPACE, name)).collect();
    Routine { first, action: resize_some, pause_ms: 500..6_000, last }
}

fn resize_some(random: &mut Random) -> Vec<ApiWrite> {
    let name = one_of(random, &RESIZED);
    match random.below(10) {
        0 => vec![ApiWrite::delete_pod(NAMESPACE, name)],
        1..=3 => vec![create_resized(name, random), resize(name, random)],
        _ => RESIZED.map(|name| resize(name, random)).into(),
    }
}

fn create_resized(name: &str, random: &mut Random) -> ApiWrite {
    let mut main = draining(one_of(random, &["hollow/web:1", "hollow/web:1", "hollow/crash:1"]));
    let policy = one_of(random, &["NotRequired", "RestartContainer"]);
    main["resizePolicy"] = json!([{"resourceName": "memory", "restartPolicy": policy}]);
    main["resources"] = json!({"requests": {"memory": SIZES[0]}});
    create_with(name, &main, json!({"nodeSelector": {"kubernetes.io/hostname": "n1"}}))
}

fn resize(name: &str, random: &mut Random) -> ApiWrite {
    let main = json!({"name": "main", "resources": {"requests": {"memory": one_of(random, &SIZES)}}});
    let patch = json!({"spec": {"containers": [main]}});
    ApiWrite::patch_strategically("edit", "pods", NAMESPACE, name, patch).of_subresource("resize")
}

fn create_limited(random: &mut Random) -> ApiWrite {
    let containers = LIMITED_CONTAINERS.map(|name| {
        let policy = one_of(random, &["NotRequired", "NotRequired", "RestartContainer"]);
        json!({
            "name": name,
            "image": one_of(random, &["hollow/web:1", "hollow/web:1", "hollow/crash:1"]),
            "env": [{"name": "HOLLOW_MEMORY_MIB", "value": "30"}],
            "resizePolicy": [{"resourceName": "memory", "restartPolicy": policy}],
            "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"cpu": "500m", "memory": "64Mi"}},
        })
    });
    create_pod(LIMITED, &json!({"app": "scarce"}), &json!({"containers": containers}))
}

/// Changes the limits of both containers at once. The lowest memory limit is below their use.
fn change_limits(random: &mut Random) -> Vec<ApiWrite> {
    if random.chance(100) {
        return vec![ApiWrite::delete_pod(NAMESPACE, LIMITED), create_limited(random)];
    }
    let containers = LIMITED_CONTAINERS.map(|name| {
        let cpu = one_of(random, &["100m", "200m", "1"]);
        let memory = one_of(random, &["20Mi", "40Mi", "64Mi", "64Mi", "256Mi"]);
        json!({"name": name, "resources": {"limits": {"cpu": cpu, "memory": memory}}})
    });
    let patch = json!({"spec": {"containers": containers}});
    vec![ApiWrite::patch_strategically("edit", "pods", NAMESPACE, LIMITED, patch).of_subresource("resize")]
}

fn rivals() -> Routine {
    let mut claim = claims::claim("local-path");
    claim["accessModes"] = json!(["ReadWriteOncePod"]);
    let first = vec![create("persistentvolumeclaims", EXCLUSIVE_CLAIM, &claim)];
    let pods = RIVALS.map(|name| ApiWrite::delete_pod(NAMESPACE, name));
    let last = pods.into_iter().chain([delete("persistentvolumeclaims", EXCLUSIVE_CLAIM, "Background")]).collect();
    Routine { first, action: compete, pause_ms: 300..3_000, last }
}

fn compete(random: &mut Random) -> Vec<ApiWrite> {
    let (name, mut main) = (one_of(random, &RIVALS), draining("hollow/web:1"));
    vec![match random.below(10) {
        0 => {
            let capacity = json!({"status": {"capacity": {DONGLE: one_of(random, &["1", "2"])}}});
            ApiWrite::patch_node("advertise", one_of(random, &["n1", "n2"]), &capacity).of_subresource("status")
        }
        1..=3 => {
            main["resources"] = json!({"limits": {DONGLE: one_of(random, &["1", "2"])}});
            create_with(name, &main, json!({}))
        }
        4..=6 => {
            let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": EXCLUSIVE_CLAIM}});
            main["volumeMounts"] = claims::mounts();
            create_with(name, &main, json!({"volumes": [volume]}))
        }
        _ => ApiWrite::delete_pod(NAMESPACE, name),
    }]
}

fn hogs() -> Routine {
    let class = json!({"metadata": {"name": GREEDY}, "value": -20});
    let first = vec![ApiWrite::create_object("priorityclasses", "", GREEDY, class)];
    Routine { first, action: fill_memory, pause_ms: 500..6_000, last: Vec::new() }
}

fn fill_memory(random: &mut Random) -> Vec<ApiWrite> {
    let name = format!("hog-{}", random.below(3));
    if random.chance(400) {
        return vec![ApiWrite::delete_pod(NAMESPACE, &name)];
    }
    // A node has enough memory for one pod of the smaller size, and none of the larger.
    let usage = json!({"name": "HOLLOW_MEMORY_MIB", "value": one_of(random, &["9000", "17000"])});
    let env = json!([usage, {"name": "HOLLOW_DRAIN_MS", "value": "60000"}]);
    let main =
        json!({"name": "main", "image": "hollow/web:1", "env": env, "resources": {"requests": {"memory": "16Mi"}}});
    vec![create_with(
        &name,
        &main,
        json!({"priorityClassName": GREEDY, "nodeSelector": {"kubernetes.io/hostname": "n2"}}),
    )]
}

/// Replaces the pod whose volume the harness fills. Its container exits at once, as programs do on a full disk.
fn fill_disk(_: &mut Random) -> Vec<ApiWrite> {
    let env = json!([{"name": "HOLLOW_RUN_MS", "value": "200"}, {"name": "HOLLOW_EXIT_CODE", "value": "1"}]);
    let mounts = json!([{"name": FILLER, "mountPath": "/data"}]);
    let main = json!({"name": FILLER, "image": "hollow/sleep:1", "env": env, "volumeMounts": mounts});
    let spec = json!({"volumes": [{"name": FILLER, "emptyDir": {}}], "nodeSelector": {"kubernetes.io/hostname": "n2"}});
    vec![ApiWrite::delete_pod(NAMESPACE, FILLER), create_with(FILLER, &main, spec)]
}

fn create_with(name: &str, container: &Value, mut spec: Value) -> ApiWrite {
    (spec["containers"], spec["terminationGracePeriodSeconds"]) = (json!([container]), 8.into());
    create_pod(name, &json!({"app": "scarce"}), &spec)
}
