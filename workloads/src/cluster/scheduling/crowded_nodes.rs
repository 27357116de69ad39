//! Users who create more pods than the nodes can hold, so that some stay pending and some preempt others.

use crate::cluster::Setting;
use crate::cluster::requests::{ApiWrite, JobPod};
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{pause_during_faults, perform, retry_write};
use crate::random::stream;
use client::Client;
use mark::sometimes;
use rt::random::Random;
use serde_json::json;

/// Time between two actions.
const ACTION_MS: std::ops::Range<u64> = 500..3_500;

/// Pods per node. Together they need twice the available capacity.
const PER_NODE: u64 = 5;

/// CPU requests. They vary, so that capacity that is too small for one pod, or is reserved for it, can fit another.
const SIZES: [&str; 4] = ["500m", "1100m", "1100m", "2600m"];

/// CPU request that fits on a node only if the scheduler's cache has no large pod on that node.
const MOST_OF_A_NODE: &str = "3000m";

/// Share of actions that are deletions, in thousandths. It is low enough that some pods are always pending.
const DELETE_PERMILLE: u32 = 350;

/// Share of the new pods that are deleted a moment later, in thousandths. Some are still waiting for their preemption
/// victims to terminate.
const QUICK_DELETE_PERMILLE: u32 = 250;

/// The priority classes that half of the pods use, with their values and policies. They are below the default priority,
/// so only these pods are preempted, sometimes losing capacity that they have just freed by preempting others.
const CLASSES: [(&str, i32, &str); 3] =
    [("spare", -10, "PreemptLowerPriority"), ("batch", -5, "PreemptLowerPriority"), ("polite", -7, "Never")];

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(crowd);
}

/// Creates and deletes large pods until the faults end. Then deletes them all, so that pending pods can be scheduled,
/// and requests the freed capacity on each node.
async fn crowd(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "crowd", 0);
    let all = PER_NODE * setting.nodes.len() as u64;
    for (name, value, policy) in CLASSES {
        let class = json!({"metadata": {"name": name}, "value": value, "preemptionPolicy": policy});
        retry_write(&setting, &api, &ApiWrite::create_object("priorityclasses", "", name, class)).await;
    }
    if random.chance(500) {
        // With this budget, preemption has to choose between victims that violate it and victims that do not.
        let spec = json!({"minAvailable": setting.nodes.len(), "selector": {"matchLabels": {"app": "large"}}});
        let budget = json!({"metadata": {"name": "large"}, "spec": spec});
        perform(&setting, &api, &ApiWrite::create_object("poddisruptionbudgets", "default", "large", budget)).await;
    }
    for number in 0..all {
        perform(&setting, &api, &create(number, &mut random)).await;
    }
    while pause_during_faults(&setting, random.range(ACTION_MS)).await {
        let number = random.below(all.max(1));
        let (deletes, regrets) = (random.chance(DELETE_PERMILLE), random.chance(QUICK_DELETE_PERMILLE));
        if !deletes {
            perform(&setting, &api, &create(number, &mut random)).await;
        }
        if deletes || (regrets && pause_during_faults(&setting, ACTION_MS.start).await) {
            perform(&setting, &api, &delete(number)).await;
        }
    }
    sometimes!("large pods make room at once");
    for number in 0..all {
        retry_write(&setting, &api, &delete(number)).await;
    }
    for node in &setting.nodes {
        let pod = JobPod { seconds: 1, code: 0, cpu: MOST_OF_A_NODE, node: Some(node) };
        retry_write(&setting, &api, &ApiWrite::run_once(&format!("all-of-{node}"), &pod)).await;
    }
}

fn pod_name(number: u64) -> String {
    format!("large-{number}")
}

fn delete(number: u64) -> ApiWrite {
    let name = &pod_name(number);
    ApiWrite::delete_object("pods", "default", name, json!({}))
}

fn create(number: u64, random: &mut Random) -> ApiWrite {
    let name = &pod_name(number);
    let cpu = SIZES[random.below(SIZES.len() as u64) as usize];
    let container = json!({
        "name": "main",
        "image": if random.chance(200) { "hollow/job:1" } else { "hollow/sleep:1" },
        // Keeps the pod's resources in use for a while after its deletion.
        "lifecycle": {"preStop": {"exec": {"command": ["sleep", "8"]}}},
        "resources": {"requests": {"cpu": cpu, "memory": "64Mi"}},
    });
    let class = number.is_multiple_of(2).then(|| CLASSES[random.below(CLASSES.len() as u64) as usize].0);
    let body = json!({
        "metadata": {"name": name, "namespace": "default", "labels": {"app": "large"}},
        "spec": {
            "restartPolicy": "OnFailure", "terminationGracePeriodSeconds": 10, "priorityClassName": class,
            "containers": [container],
        },
    });
    ApiWrite::create_object("pods", "default", name, body)
}
