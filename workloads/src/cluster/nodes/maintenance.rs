//! Operators who drain nodes, evict and delete pods, and create run-once pods.

use crate::cluster::Setting;
use crate::cluster::plan::is_never_changed_by_name;
use crate::cluster::requests::{ApiWrite, JobPod};
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{pause_during_faults, perform, retry_write};
use crate::random::stream;
use api::core::v1::{Node, Pod};
use api::{ObjectExt, is_node_ready};
use client::{Client, ListOptions};
use rt::random::Random;
use std::time::Duration;

/// Time between two actions of an operator.
const OPERATOR_MS: std::ops::Range<u64> = 3_000..12_000;

/// Rounds of evictions after which a drain gives up. kubectl would continue forever.
const DRAIN_ROUNDS: u32 = 6;

/// Time between two rounds of a drain. kubectl waits as long after a 429.
const DRAIN_PAUSE: Duration = Duration::from_secs(5);

/// Time until a cordoned node is uncordoned.
const CORDON_MS: std::ops::Range<u64> = 5_000..40_000;

/// Maximum number of pods that are deleted at the end, so that several apps lose some and none loses all.
const MAX_FINAL_DELETIONS: usize = 6;

const SECOND_NS: u64 = 1_000_000_000;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(node_operator);
    tasks.user(pod_operator);
}

/// Runs the node operator, who drains one node after another until the faults end, and then uncordons them all.
async fn node_operator(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "operator", 0);
    while pause_during_faults(&setting, setting.pause_ms(random.range(OPERATOR_MS))).await {
        drain(&setting, &api, &mut random).await;
    }
    for node in &setting.nodes {
        retry_write(&setting, &api, &ApiWrite::cordon(node, false)).await;
    }
}

/// Runs the pod operator, who evicts and deletes pods, creates run-once pods, and gives some pods a dependent object,
/// until the faults end. Then deletes the pods of one node, which must be replaced normally.
async fn pod_operator(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "operator", 1);
    let (mut runs, mut notes) = (0, 0);
    while pause_during_faults(&setting, setting.pause_ms(random.range(OPERATOR_MS))).await {
        match random.below(10) {
            0..=4 => delete_or_evict(&setting, &api, &mut random, true).await,
            5..=6 => delete_or_evict(&setting, &api, &mut random, false).await,
            7 => {
                note(&setting, &api, &mut random, notes).await;
                notes += 1;
            }
            _ => {
                for _ in 0..=random.below(3) {
                    perform(&setting, &api, &run_once(&setting, runs, &mut random)).await;
                    runs += 1;
                }
            }
        }
    }
    delete_pods_of_node(&setting, &api, &mut random).await;
}

/// Deletes the pods of one node, so that several Services change at the same time. Skips apps that are never changed.
async fn delete_pods_of_node(setting: &Setting, api: &Client, random: &mut Random) {
    let Ok(mut pods) = api.list::<Pod>("", &users_pods()).await else { return };
    pods.items.retain(|pod| !app_of(pod).is_some_and(|app| is_never_changed_by_name(app)) && node_of(pod).is_some());
    if pods.items.is_empty() {
        return;
    }
    let chosen = random.below(pods.items.len() as u64) as usize;
    let node = node_of(&pods.items[chosen]);
    for pod in pods.items.iter().filter(|pod| node_of(pod) == node).take(MAX_FINAL_DELETIONS) {
        perform(setting, api, &ApiWrite::delete_pod(pod.namespace(), pod.name())).await;
    }
}

/// Returns a request for a run-once pod. The pod is either small or needs most of a node, and may be pinned to a node,
/// even a cordoned one.
fn run_once(setting: &Setting, number: u32, random: &mut Random) -> ApiWrite {
    let cpu = if random.chance(500) { "50m" } else { "1500m" };
    let node = random.below(2 * setting.nodes.len().max(1) as u64) as usize;
    let once = JobPod {
        seconds: random.range(1..40),
        code: u8::from(random.chance(300)),
        cpu,
        node: setting.nodes.get(node).map(String::as_str),
    };
    ApiWrite::run_once(&format!("once-{number}"), &once)
}

/// Deletes or evicts a few random pods of one app that may be changed.
async fn delete_or_evict(setting: &Setting, api: &Client, random: &mut Random, evict: bool) {
    let Ok(mut pods) = api.list::<Pod>("", &users_pods()).await else { return };
    pods.items.retain(|pod| !app_of(pod).is_some_and(|app| is_never_changed_by_name(app)));
    if pods.items.is_empty() {
        return;
    }
    let first = random.below(pods.items.len() as u64) as usize;
    let count = 1 + random.below(3) as usize;
    let app = app_of(&pods.items[first]);
    for pod in pods.items.iter().skip(first).filter(|pod| app_of(pod) == app).take(count) {
        let ask = if evict {
            ApiWrite::evict(pod.namespace(), pod.name())
        } else {
            ApiWrite::delete_pod(pod.namespace(), pod.name())
        };
        perform(setting, api, &ask).await;
    }
}

/// Creates an object that is owned by a pod and must be garbage collected with it. Its kind has no Rust type.
async fn note(setting: &Setting, api: &Client, random: &mut Random, number: u32) {
    let Ok(pods) = api.list::<Pod>("", &users_pods()).await else { return };
    if pods.items.is_empty() {
        return;
    }
    let pod = &pods.items[random.below(pods.items.len() as u64) as usize];
    perform(setting, api, &ApiWrite::note(&format!("note-{number}"), pod)).await;
}

/// Selects all pods but those of the probes.
fn users_pods() -> ListOptions {
    ListOptions { label_selector: "!probe".to_owned(), ..ListOptions::default() }
}

fn node_of(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

fn app_of(pod: &Pod) -> Option<&String> {
    pod.labels().get("app")
}

/// Drains a node for a while, like `kubectl drain`. Skips nodes that are not ready, because the control plane evicts
/// their pods.
async fn drain(setting: &Setting, api: &Client, random: &mut Random) {
    let Some(node) = setting.nodes.get(random.below(setting.nodes.len().max(1) as u64) as usize) else { return };
    if !api.get::<Node>("", node).await.is_ok_and(|node| is_node_ready(&node)) {
        return;
    }
    perform(setting, api, &ApiWrite::cordon(node, true)).await;
    let options = ListOptions { field_selector: format!("spec.nodeName={node}"), ..users_pods() };
    for _ in 0..DRAIN_ROUNDS {
        let Ok(pods) = api.list::<Pod>("", &options).await else { break };
        let left: Vec<&Pod> = pods.items.iter().filter(|pod| !pod.is_terminating()).collect();
        if left.is_empty() || setting.recorder.now_ns() + 10 * SECOND_NS >= setting.config.faults_ns {
            break;
        }
        for pod in left {
            perform(setting, api, &ApiWrite::evict(pod.namespace(), pod.name())).await;
        }
        rt::time::sleep(DRAIN_PAUSE).await;
    }
    pause_during_faults(setting, random.range(CORDON_MS)).await;
    retry_write(setting, api, &ApiWrite::cordon(node, false)).await;
}
