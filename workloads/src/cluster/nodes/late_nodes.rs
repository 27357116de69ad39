//! Nodes that a provisioner registers for machines that never join, and later deletes. Pods wait for them meanwhile.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, Routine, create_pod, draining};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use rt::random::Random;
use serde_json::json;

/// Names of the absent nodes. There are enough to outnumber the ready nodes of a small zone.
const NODES: [&str; 4] = ["absent-1", "absent-2", "absent-3", "absent-4"];

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(routine);
}

fn routine(random: &mut Random) -> Routine {
    let first = NODES.into_iter().take(one_of(random, &[0, 1, NODES.len()])).map(register).collect();
    Routine { first, action, pause_ms: 2_000..12_000, last: NODES.map(remove).into() }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let node = one_of(random, &NODES);
    let name = format!("on-{node}");
    let pod = create_pod(&name, &json!({}), &json!({"nodeName": node, "containers": [draining("hollow/web:1")]}));
    match random.below(6) {
        0..=1 => vec![register(node)],
        2 => vec![register(node), pod],
        3 => {
            let taint = json!({"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"});
            let give_up = ApiWrite::patch_node("taint", node, &json!({"spec": {"taints": [taint]}}));
            vec![pod, ApiWrite::delete_pod(NAMESPACE, &name), give_up]
        }
        4 => vec![remove(node), pod],
        _ => vec![remove(node)],
    }
}

fn register(node: &str) -> ApiWrite {
    let labels = json!({"kubernetes.io/hostname": node, "topology.kubernetes.io/zone": "z1"});
    ApiWrite::create_object("nodes", "", node, json!({"metadata": {"name": node, "labels": labels}}))
}

fn remove(node: &str) -> ApiWrite {
    ApiWrite::delete_object("nodes", "", node, json!({}))
}
