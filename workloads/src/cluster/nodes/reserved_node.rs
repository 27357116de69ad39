//! A node that is reserved by a taint, and users whose pods stay on it for a few seconds.

use super::changing_nodes::set_taints;
use crate::cluster::Setting;
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{RETRY_DELAY, pause_during_faults, retry_write};
use crate::cluster::workloads::patience::until;
use crate::random::stream;
use api::core::v1::{Pod, Taint};
use client::Client;
use futures::future::{join, join_all};
use serde_json::json;

/// Key of the taint. The node administrator does not touch it.
pub(crate) const RESERVED: &str = "example.org/reserved";

/// Number of users.
const USERS: u32 = 3;

/// Time for which a pod tolerates the taint, in seconds.
const TOLERATED_S: std::ops::Range<u64> = 3..10;

/// Time until a user replaces a pod. It is shorter than the pod's toleration time.
const REPLACED_MS: std::ops::Range<u64> = 200..2_500;

/// Durations of the node's tainted and untainted periods.
const TAINTED_MS: std::ops::Range<u64> = 5_000..30_000;
const UNTAINTED_MS: std::ops::Range<u64> = 100..3_000;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(reserve);
}

/// Creates pods on the last node until the faults end. The node keeps its taint after that.
async fn reserve(setting: Setting, api: Client) {
    let [_, .., node] = &setting.nodes[..] else { return };
    join(taint(&setting, &api, node), join_all((0..USERS).map(|user| visit(&setting, &api, node, user)))).await;
}

async fn taint(setting: &Setting, api: &Client, node: &str) {
    let mut random = stream(setting.seed, "reservation", 0);
    let taints = [Taint { key: RESERVED.to_owned(), effect: "NoExecute".to_owned(), ..Taint::default() }];
    loop {
        while !set_taints(setting, api, node, RESERVED, &taints).await {
            rt::time::sleep(RETRY_DELAY).await;
        }
        if !pause_during_faults(setting, random.range(TAINTED_MS)).await {
            return;
        }
        set_taints(setting, api, node, RESERVED, &[]).await;
        pause_during_faults(setting, random.range(UNTAINTED_MS)).await;
    }
}

/// Creates a pod on the node, replaces it by another of the same name, and waits until that is evicted.
async fn visit(setting: &Setting, api: &Client, node: &str, user: u32) {
    let (mut random, name) = (stream(setting.seed, "reservation", 1 + user), format!("tolerant-{user}"));
    let delete = ApiWrite::force_pod("default", &name);
    loop {
        let seconds = random.range(TOLERATED_S);
        let toleration =
            json!({"key": RESERVED, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
        let spec = json!({
            "nodeSelector": {"kubernetes.io/hostname": node},
            "tolerations": [toleration],
            "containers": [{"name": "main", "image": "hollow/sleep:1"}],
        });
        let create =
            ApiWrite::create_object("pods", "default", &name, json!({"metadata": {"name": name}, "spec": spec}));
        retry_write(setting, api, &create).await;
        if !pause_during_faults(setting, random.range(REPLACED_MS)).await {
            return;
        }
        retry_write(setting, api, &delete).await;
        retry_write(setting, api, &create).await;
        if !until(setting, api, ("default", &name), |_: &Pod| false).await {
            return;
        }
    }
}
