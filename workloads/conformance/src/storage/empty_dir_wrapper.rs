//! Pods that mount several volumes at once.

use crate::behaviour::table;
use crate::containers::POD_END;
use crate::context::{Context, POD_START, SOON};
use crate::failure::{Failure, Outcome};
use crate::manifests::{PAUSE, config_map, one_shot};
use crate::storage::files::Kind;
use serde_json::{Value, json};

table! {
    "EmptyDir wrapper volumes should not conflict" => volumes_of_the_same_name_do_not_conflict,
    "EmptyDir wrapper volumes should not cause race condition when used for configmaps [Serial]"
        => pods_with_many_volumes_start,
}

async fn volumes_of_the_same_name_do_not_conflict(context: &Context) -> Outcome {
    context.objects("v1", "secrets").create(&Kind::Secret.object("same", &json!({"data-1": "value-1\n"}))).await?;
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "same"},
        "binaryData": {"data-1": "dmFsdWUtMQo="}});
    context.objects("v1", "configmaps").create(&map).await?;
    let volumes = [Kind::Secret.volume("secret-volume", "same", &json!({}), None), {
        Kind::ConfigMap.volume("configmap-volume", "same", &json!({}), None)
    }];
    let container = json!({"name": "pause", "image": PAUSE, "volumeMounts": [
        {"name": "secret-volume", "mountPath": "/etc/secret-volume", "readOnly": true},
        {"name": "configmap-volume", "mountPath": "/etc/configmap-volume"},
    ]});
    context.run_pod(&one_shot("both", &[container], &volumes)).await?;
    context.objects("v1", "secrets").delete("same").await?;
    context.objects("v1", "configmaps").delete("same").await?;
    context.objects("v1", "pods").delete_with("both", &json!({"gracePeriodSeconds": 0})).await?;
    Ok(())
}

/// Number of volumes per pod, of pods per controller, and of controllers.
const VOLUMES: usize = 50;
const PODS: usize = 5;
const ROUNDS: usize = 3;

async fn pods_with_many_volumes_start(context: &Context) -> Outcome {
    let maps = context.objects("v1", "configmaps");
    for number in 0..VOLUMES {
        maps.create(&config_map(&format!("map-{number}"), &json!({}), &json!({"data-1": "value-1"}))).await?;
    }
    let items = json!({"items": [{"key": "data-1", "path": "data-1"}]});
    let volume = |number| Kind::ConfigMap.volume(&format!("map-{number}"), &format!("map-{number}"), &items, None);
    let volumes: Vec<Value> = (0..VOLUMES).map(volume).collect();
    let mount = |number| json!({"name": format!("map-{number}"), "mountPath": format!("/etc/config-{number}")});
    let mounts: Vec<Value> = (0..VOLUMES).map(mount).collect();
    let nodes = context.cluster("v1", "nodes").list("").await?;
    // All pods run on one node, so that their volume mounts race with each other.
    let can_run = |node: &&Value| crate::manifests::is_ready(node) && node["spec"]["unschedulable"] != true;
    let node = nodes.iter().find(can_run).ok_or_else(|| Failure::from("no node is ready"))?;
    let expression = json!({"key": "kubernetes.io/hostname", "operator": "In",
        "values": [node["metadata"]["labels"]["kubernetes.io/hostname"]]});
    let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [expression]}]});
    let controllers = context.objects("v1", "replicationcontrollers");
    let pods = context.objects("v1", "pods");
    for round in 0..ROUNDS {
        let name = format!("round-{round}");
        let template = json!({
            "metadata": {"labels": {"name": name}},
            "spec": {
                "containers": [{"name": "pause", "image": PAUSE, "volumeMounts": mounts}],
                "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}},
                "dnsPolicy": "Default",
                "volumes": volumes,
            },
        });
        let spec = json!({"replicas": PODS, "selector": {"name": name}, "template": template});
        let controller = json!({"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": name},
            "spec": spec});
        controllers.create(&controller).await?;
        let selects = format!("?labelSelector=name%3D{name}");
        let all_run = |pods: &[Value]| pods.len() == PODS && pods.iter().all(|pod| pod["status"]["phase"] == "Running");
        pods.wait_for_list(&selects, "all pods run", POD_START, all_run).await?;
    }
    for round in 0..ROUNDS {
        let name = format!("round-{round}");
        controllers.delete_with(&name, &json!({"propagationPolicy": "Background"})).await?;
        controllers.wait_gone(&name, "", SOON).await?;
    }
    pods.wait_for_list("", "all pods are gone", POD_END, <[Value]>::is_empty).await.map(drop)
}
