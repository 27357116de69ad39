//! A workload of each kind on the node that a trial loses, and an administrator who then deletes their pods by force.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{IMAGES, with_image};
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{perform, retry_write};
use crate::cluster::volumes::claims;
use crate::cluster::{DISK_DRIVER, Setting};
use api::core::v1::{Node, Pod};
use api::{ObjectExt, is_node_ready};
use client::{Client, ListOptions};
use record::{CONVERGE_NS, Ns};
use serde_json::json;
use std::time::Duration;

const NAME: &str = "stranded";

/// Time in which most nodes register, so that the pods get the one that they prefer.
const START_DELAY: Duration = Duration::from_secs(8);

const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Run time of each of the Job's pods.
const POD_SECONDS: Ns = 20;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(async |setting: Setting, api: Client| {
        let node = &setting.nodes[setting.config.failover(setting.seed).map_or(0, |it| it.node as usize)];
        let until_ns = setting.config.faults_ns + CONVERGE_NS;
        rt::time::sleep(START_DELAY).await;
        for write in objects(node, until_ns, setting.has_disks) {
            retry_write(&setting, &api, &write).await;
        }
        while setting.recorder.now_ns() < until_ns {
            rt::time::sleep(POLL_INTERVAL).await;
            if api.get::<Node>("", node).await.is_ok_and(|it| !is_node_ready(&it)) {
                force_evicted_pods(&setting, &api, node).await;
            }
        }
    });
}

fn objects(node: &str, until_ns: Ns, has_disks: bool) -> Vec<ApiWrite> {
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
    let preferred = json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": term}]});
    let affinity = json!({"nodeAffinity": preferred});
    let mut set = with_image("set", IMAGES[0]);
    set["template"]["spec"]["affinity"] = affinity.clone();
    if has_disks {
        set["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claims::claim(NAME)}]);
        set["template"]["spec"]["containers"][0]["volumeMounts"] = claims::mounts();
    }
    let container = json!({"name": "main", "image": "hollow/job:1", "command": ["sleep", POD_SECONDS.to_string()]});
    let job = json!({
        "completions": until_ns / 1_000_000_000 / POD_SECONDS,
        "template": {"spec": {"restartPolicy": "Never", "containers": [container], "affinity": affinity}},
    });
    let create = |resource, name: &str, spec| {
        ApiWrite::create_object(resource, NAME, name, json!({"metadata": {"name": name}, "spec": spec}))
    };
    vec![
        ApiWrite::namespace(NAME),
        ApiWrite::create_object(
            "storageclasses",
            "",
            NAME,
            json!({"metadata": {"name": NAME}, "provisioner": DISK_DRIVER}),
        ),
        create("statefulsets", "set", set),
        create("jobs", "job", job),
        create("daemonsets", "daemon", with_image("daemon", IMAGES[0])),
    ]
}

async fn force_evicted_pods(setting: &Setting, api: &Client, node: &str) {
    let options = ListOptions { field_selector: format!("spec.nodeName={node}"), ..ListOptions::default() };
    let Ok(pods) = api.list::<Pod>(NAME, &options).await else { return };
    for pod in pods.items.iter().filter(|it| it.metadata.deletion_grace_period_seconds > Some(0)) {
        perform(setting, api, &ApiWrite::force_pod(NAME, pod.name())).await;
    }
}
