//! Host ports.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::manifests::{is_ready, one_shot, shell};
use crate::network::reach::{CALLER, host, internal_address};
use crate::servers::{self, SOCAT};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

table! {
    "HostPort validates that there is no conflict between pods with same hostPort but different hostIP and protocol \
     [LinuxOnly]"
        => host_ports_are_distinct_by_address_and_protocol,
}

const PORT: u16 = 54323;

const REACH_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a pod on `node` that serves its name at a host port bound to `address`.
async fn run(context: &Context, name: &str, node: &Value, address: &str, protocol: &str) -> Outcome {
    let mut container = shell("server", &servers::hostname(8080));
    if protocol == "UDP" {
        container = shell("server", &servers::hostname_by_udp(8080));
        container["image"] = json!(SOCAT);
    } else {
        container["readinessProbe"] = json!({"httpGet": {"path": "/", "port": 8080}});
    }
    container["ports"] = json!([{"hostPort": PORT, "containerPort": 8080, "protocol": protocol, "hostIP": address}]);
    let mut pod = one_shot(name, &[container], &[]);
    pod["spec"]["nodeName"] = node["metadata"]["name"].clone();
    context.run_pod(&pod).await.map(drop)
}

async fn host_ports_are_distinct_by_address_and_protocol(context: &Context) -> Outcome {
    let nodes = context.cluster("v1", "nodes").list("").await?;
    let node = nodes.iter().find(|node| is_ready(node)).ok_or_else(|| Failure::from("no node is ready"))?;
    let is_six = internal_address(node, false).is_empty();
    let (own, local) = (internal_address(node, is_six), if is_six { "::1" } else { "127.0.0.1" });
    run(context, "pod1", node, local, "TCP").await?;
    run(context, "pod2", node, own, "TCP").await?;
    run(context, "pod3", node, own, "UDP").await?;

    let mut caller = shell(CALLER, "sleep 1000000");
    caller["image"] = json!(SOCAT);
    let mut caller = one_shot(CALLER, &[caller], &[]);
    caller["spec"]["hostNetwork"] = json!(true);
    caller["spec"]["nodeName"] = node["metadata"]["name"].clone();
    context.run_pod(&caller).await?;
    let request = "printf 'GET / HTTP/1.0\\r\\n\\r\\n' | socat -t 5 -";
    let (own, local) = (host(own), host(local));
    let scripts = [
        // Binds another address of the node, because traffic from an address to itself is not translated.
        format!("{request} TCP:{local}:{PORT},bind={own},connect-timeout=5 | tail -n 1"),
        format!("{request} TCP:{own}:{PORT},connect-timeout=5 | tail -n 1"),
        format!("echo hostname | socat -t 5 - UDP:{own}:{PORT}"),
    ];
    let mut wait = context.wait("each pod is reached", REACH_TIMEOUT);
    loop {
        let mut names = BTreeSet::new();
        for script in &scripts {
            let ran = context.exec(CALLER, "", &["/bin/sh", "-c", script]).await?;
            names.insert(ran.stdout.trim().to_owned());
        }
        if names.iter().map(String::as_str).eq(["pod1", "pod2", "pod3"]) {
            return Ok(());
        }
        wait.again_after(&json!(names)).await?;
    }
}
