//! Tests which containers get a kubelet-managed `/etc/hosts`.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::Outcome;
use crate::manifests::{one_shot, shell};
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "KubeletManagedEtcHosts should test kubelet managed /etc/hosts file [NodeConformance]"
        => hosts_are_managed_only_on_the_pod_network,
}

const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a container that mounts the node's hosts file, also at `/etc/hosts` if `own`.
fn container(name: &str, own: bool) -> Value {
    let mut container = shell(name, "sleep 1000000");
    let mut mounts = vec![json!({"name": "host-etc-hosts", "mountPath": "/etc/hosts-original"})];
    if own {
        mounts.push(json!({"name": "host-etc-hosts", "mountPath": "/etc/hosts"}));
    }
    container["volumeMounts"] = json!(mounts);
    container
}

async fn hosts_are_managed_only_on_the_pod_network(context: &Context) -> Outcome {
    let volume = json!({"name": "host-etc-hosts", "hostPath": {"path": "/etc/hosts", "type": "FileOrCreate"}});
    let containers = [container("one", false), container("two", false), container("three", true)];
    context.run_pod(&one_shot("own-network", &containers, std::slice::from_ref(&volume))).await?;
    let mut of_node = one_shot("network-of-node", &containers[..2], &[volume]);
    of_node["spec"]["hostNetwork"] = json!(true);
    context.run_pod(&of_node).await?;

    is_managed(context, "own-network", "one", true).await?;
    is_managed(context, "own-network", "two", true).await?;
    is_managed(context, "own-network", "three", false).await?;
    is_managed(context, "network-of-node", "one", false).await?;
    is_managed(context, "network-of-node", "two", false).await
}

/// Waits until a container's hosts file is managed by the kubelet, or until it is not.
async fn is_managed(context: &Context, pod: &str, container: &str, expected: bool) -> Outcome {
    let mut wait = context.wait(&format!("/etc/hosts of {container} in {pod} is managed: {expected}"), RETRY_TIMEOUT);
    loop {
        let own = context.shell(pod, container, "cat /etc/hosts").await?;
        let of_node = context.shell(pod, container, "cat /etc/hosts-original").await?;
        let is_managed = own.starts_with("# Kubernetes-managed hosts file.") && own != of_node;
        if !own.is_empty() && !of_node.is_empty() && is_managed == expected {
            return Ok(());
        }
        wait.again_after(&json!(own)).await?;
    }
}
