//! Server pods, and a client pod that calls them.

use crate::context::{Context, POD_START};
use crate::failure::{Failure, Outcome, ensure};
use crate::manifests::{is_ready, one_shot, shell};
use crate::servers::{self, SOCAT};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// Port of the pods that serve their names.
pub const PORT: u16 = 9376;

/// Timeout for an address to become reachable.
const REACH_TIMEOUT: Duration = Duration::from_secs(120);

/// Name of the client pod.
pub const CALLER: &str = "caller";

/// Creates a Deployment whose pods serve their names at [`PORT`], waits until all are ready, and returns their names.
pub async fn serve_names(context: &Context, name: &str, replicas: usize, labels: &Value) -> Outcome<Vec<String>> {
    let spec = json!({"containers": [shell("server", &servers::hostname(PORT))], "terminationGracePeriodSeconds": 0});
    let deployment = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    });
    context.objects("apps/v1", "deployments").create(&deployment).await?;
    let selector: Vec<String> = labels
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| format!("{name}%3D{}", value.as_str().unwrap_or_default()))
        .collect();
    let are_ready = |pods: &[Value]| pods.len() == replicas && pods.iter().all(is_ready);
    let query = format!("?labelSelector={}", selector.join(","));
    let pods = context.objects("v1", "pods");
    let ready = pods.wait_for_list(&query, "all pods of the Deployment are ready", POD_START, are_ready).await?;
    Ok(ready.iter().map(|pod| crate::containers::name_of(pod).to_owned()).collect())
}

/// Runs the client pod, on the host network if `on_node`.
pub async fn run_caller(context: &Context, on_node: bool) -> Outcome<Value> {
    let mut container = shell(CALLER, "sleep 1000000");
    container["image"] = json!(SOCAT);
    let mut pod = one_shot(CALLER, &[container], &[]);
    pod["spec"]["hostNetwork"] = json!(on_node);
    context.run_pod(&pod).await
}

/// Formats an IP address as the host part of a URL.
pub fn host(address: &str) -> String {
    if address.contains(':') { format!("[{address}]") } else { address.to_owned() }
}

/// Returns the response of the server at this address, or an empty string if there is none.
pub async fn call(context: &Context, protocol: &str, address: &str, port: u64) -> Outcome<String> {
    let host = host(address);
    let script = match protocol {
        "UDP" => format!("echo hostname | socat -t 2 - UDP:{host}:{port}"),
        _ => format!("timeout 3 wget -q -O - http://{host}:{port}/"),
    };
    let ran = context.exec(CALLER, "", &["/bin/sh", "-c", &script]).await?;
    Ok(ran.stdout.trim().to_owned())
}

/// Waits until a server at this address responds, and returns its response.
pub async fn reach(context: &Context, protocol: &str, address: &str, port: u64) -> Outcome<String> {
    let mut wait = context.wait(&format!("{protocol} reaches {address} at port {port}"), REACH_TIMEOUT);
    loop {
        let answer = call(context, protocol, address, port).await?;
        if !answer.is_empty() {
            return Ok(answer);
        }
        wait.again().await?;
    }
}

/// Checks that a Service is reachable in all ways that its type supports.
pub async fn reach_service(context: &Context, service: &Value) -> Outcome {
    let name = crate::containers::name_of(service);
    let spec = &service["spec"];
    if spec["type"] == "ExternalName" {
        let mut wait = context.wait(&format!("{name} resolves"), REACH_TIMEOUT);
        loop {
            // Uses the short name, which the resolver completes from its search list.
            let ran = context
                .exec(CALLER, "", &["timeout", "3", "wget", "-q", "-O", "-", &format!("http://{name}:80/")])
                .await?;
            if ran.code == 0 {
                return Ok(());
            }
            wait.again_after(&json!(ran.stderr)).await?;
        }
    }
    let address = spec["clusterIP"].as_str().unwrap_or_default();
    ensure(address.parse::<IpAddr>().is_ok(), format!("the Service has the address {address:?}"))?;
    let nodes = context.cluster("v1", "nodes").list("").await?;
    for port in spec["ports"].as_array().into_iter().flatten() {
        let protocol = port["protocol"].as_str().unwrap_or("TCP");
        let number = port["port"].as_u64().ok_or_else(|| Failure::from("a port has no number"))?;
        reach(context, protocol, name, number).await?;
        reach(context, protocol, address, number).await?;
        let Some(node_port) = port["nodePort"].as_u64() else { continue };
        for node in nodes.iter().filter(|node| is_ready(node)).take(2) {
            let of_node = internal_address(node, address.contains(':'));
            if !of_node.is_empty() && !of_node.starts_with("127.") && of_node != "::1" {
                reach(context, protocol, of_node, node_port).await?;
            }
        }
    }
    Ok(())
}

/// Returns the internal IPv6 or IPv4 address of a node.
pub fn internal_address(node: &Value, is_six: bool) -> &str {
    let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
    let internal = addresses.into_iter().filter(|address| address["type"] == "InternalIP");
    let mut texts = internal.filter_map(|address| address["address"].as_str());
    texts.find(|address| address.contains(':') == is_six).unwrap_or_default()
}

/// Waits until the EndpointSlices of a Service point to exactly these pods, each with the name and number of a port.
pub async fn leads_to(context: &Context, service: &str, expected: &[(&str, &str, u64)]) -> Outcome {
    let expected: BTreeSet<(String, String, u64)> =
        expected.iter().map(|(pod, port, number)| ((*pod).to_owned(), (*port).to_owned(), *number)).collect();
    let are = |slices: &[Value]| {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut found = BTreeSet::new();
        for slice in slices {
            for endpoint in slice["endpoints"].as_array().into_iter().flatten() {
                for port in slice["ports"].as_array().into_iter().flatten() {
                    let number = port["port"].as_u64().unwrap_or_default();
                    found.insert((text(&endpoint["targetRef"]["name"]), text(&port["name"]), number));
                }
            }
        }
        found == expected
    };
    let slices = context.objects("discovery.k8s.io/v1", "endpointslices");
    let query = format!("?labelSelector=kubernetes.io%2Fservice-name%3D{service}");
    slices.wait_for_list(&query, &format!("{service} leads to {expected:?}"), REACH_TIMEOUT, are).await.map(drop)
}
