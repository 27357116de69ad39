//! A node administrator, who labels and taints nodes, and removes some for a while.

use crate::cluster::Setting;
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{RETRY_DELAY, pause_during_faults, perform, retry_write};
use crate::cluster::workloads::patience;
use crate::random::stream;
use api::core::v1::{Node, Pod, Taint};
use api::{ObjectExt, is_node_ready};
use client::Client;
use mark::sometimes;
use record::Answer;
use rt::random::Random;
use serde_json::json;

/// Time between two actions.
const ACTION_MS: std::ops::Range<u64> = 2_000..9_000;

/// Possible delays before a removed node registers again. The short ones end before its pods are garbage collected, and
/// the longest mostly after.
const REJOIN_DELAY_MS: [std::ops::Range<u64>; 3] = [200..3_000, 3_000..20_000, 20_000..60_000];

/// Prefix of the keys of this administrator's taints and labels.
const PREFIX: &str = "example.com/";
pub(crate) const TAINT: &str = "example.com/reserved";

/// Maximum number of attempts to change taints while other clients also update the node.
const ATTEMPTS: u32 = 5;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Restarts a node's agent, which registers its node again.
pub type RestartAgent = dyn Fn(usize) + Send + Sync;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(administer_nodes);
    tasks.user(unlabel_under_pod);
}

/// Changes nodes until the faults end. Leaves all nodes registered and without the added taints.
async fn administer_nodes(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "keeper", 0);
    while pause_during_faults(&setting, random.range(ACTION_MS)).await {
        let number = random.below(setting.nodes.len().max(1) as u64) as usize;
        let Some(node) = setting.nodes.get(number) else { return };
        match random.below(10) {
            0..=1 => {
                let racks = ["a", "b"];
                let patch = json!({"metadata": {"labels": {"example.com/rack": racks[random.below(2) as usize]}}});
                perform(&setting, &api, &ApiWrite::patch_node("label", node, &patch)).await;
            }
            2..=4 => drop(set_taints(&setting, &api, node, PREFIX, &draw_taints(&mut random)).await),
            5..=6 => drop(set_taints(&setting, &api, node, PREFIX, &[]).await),
            _ => remove(&setting, &api, &mut random, number).await,
        }
    }
    for node in &setting.nodes {
        while !set_taints(&setting, &api, node, PREFIX, &[]).await {
            rt::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Runs a pod that selects its node by a label, and then removes the label. The pod must keep running.
async fn unlabel_under_pod(setting: Setting, api: Client) {
    const NAME: &str = "on-ssd";
    const LABEL: &str = "example.com/disk";
    let number = stream(setting.seed, "keeper", 1).below(setting.nodes.len().max(1) as u64);
    let Some(node) = setting.nodes.get(number as usize) else { return };
    let label =
        |value: Option<&str>| ApiWrite::patch_node("label", node, &json!({"metadata": {"labels": {LABEL: value}}}));
    let spec = json!({"nodeSelector": {LABEL: "ssd"}, "containers": [{"name": "main", "image": "hollow/sleep:1"}]});
    let create = ApiWrite::create_object("pods", "default", NAME, json!({"metadata": {"name": NAME}, "spec": spec}));
    // The node may not be registered yet.
    while !matches!(perform(&setting, &api, &label(Some("ssd"))).await, Answer::Ok { .. }) {
        if !pause_during_faults(&setting, ACTION_MS.start).await {
            return;
        }
    }
    retry_write(&setting, &api, &create).await;
    let runs = |pod: &Pod| pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"));
    if patience::until(&setting, &api, ("default", NAME), runs).await {
        retry_write(&setting, &api, &label(None)).await;
    }
}

fn draw_taints(random: &mut Random) -> Vec<Taint> {
    let effects = EFFECTS.into_iter().filter(|_| random.chance(500));
    let taint = |effect: &str| Taint {
        key: TAINT.to_owned(),
        value: Some("yes".to_owned()),
        effect: effect.to_owned(),
        time_added: None,
    };
    effects.map(taint).collect()
}

/// Replaces a node's taints whose keys begin with `prefix`, like `kubectl taint`. Returns true if the node now has the
/// wanted taints or does not exist.
pub(crate) async fn set_taints(setting: &Setting, api: &Client, node: &str, prefix: &str, wanted: &[Taint]) -> bool {
    for _ in 0..ATTEMPTS {
        let found = match api.get::<Node>("", node).await {
            Ok(found) => found,
            Err(error) => return error.is_not_found(),
        };
        let mut taints = found.spec.clone().and_then(|spec| spec.taints).unwrap_or_default();
        let before = taints.clone();
        taints.retain(|taint| !taint.key.starts_with(prefix));
        taints.extend(wanted.iter().cloned());
        if taints == before {
            return true;
        }
        let metadata = json!({"resourceVersion": found.resource_version()});
        let patch = json!({"metadata": metadata, "spec": {"taints": taints}});
        match perform(setting, api, &ApiWrite::patch_node("taint", node, &patch)).await {
            Answer::Ok { .. } => {
                if wanted.len() > 1 {
                    sometimes!("user taints a node with several effects");
                }
                return true;
            }
            Answer::Refused { .. } | Answer::Unknown { .. } => {}
        }
    }
    false
}

/// Removes a node and re-registers it later. Usually chooses an unhealthy node, as an administrator would.
async fn remove(setting: &Setting, api: &Client, random: &mut Random, number: usize) {
    let Some(restart) = &setting.restart_agent else { return };
    let node = &setting.nodes[number];
    let Ok(found) = api.get::<Node>("", node).await else { return };
    if is_node_ready(&found) && random.chance(300) {
        return;
    }
    let deleted = perform(setting, api, &ApiWrite::delete_object("nodes", "", node, json!({}))).await;
    let away_ms = REJOIN_DELAY_MS[random.below(REJOIN_DELAY_MS.len() as u64) as usize].clone();
    pause_during_faults(setting, random.range(away_ms)).await;
    if matches!(deleted, Answer::Refused { .. }) {
        return;
    }
    sometimes!("user removes a node that comes back under its name");
    restart(number);
}
