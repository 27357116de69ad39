//! API operations on Endpoints.

use crate::behaviour::table;
use crate::checks::{has_version, is_missing, is_newer, version};
use crate::containers::name_of;
use crate::context::{Context, SOON};
use crate::failure::{Outcome, equal};
use crate::manifests::pod;
use crate::objects::Patch;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Endpoints should test the lifecycle of an Endpoint" => endpoints_lifecycle,
    "EndpointsController should create and delete Endpoints for a Service with a selector that matches no pods"
        => a_service_without_pods_has_endpoints,
    "EndpointsController should create Endpoints for Pods matching a Service" => each_pod_has_the_port_that_it_names,
}

const NAME: &str = "testservice";
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

async fn endpoints_lifecycle(context: &Context) -> Outcome {
    let (endpoints, everywhere) = (context.objects("v1", "endpoints"), context.cluster("v1", "endpoints"));
    let value = context.name("static");
    let selector = format!("labelSelector=test-endpoint-static={value}");
    let shows = async |kind: &str, since: &Value| {
        let query = format!("{selector}&resourceVersion={}", version(since));
        endpoints.wait_for_event(&query, &format!("is {kind}"), EVENT_TIMEOUT, |event| event.kind == kind).await
    };
    let before = everywhere.read(&format!("?{selector}")).await?;
    let created = endpoints
        .create(&json!({
            "apiVersion": "v1",
            "kind": "Endpoints",
            "metadata": {"name": NAME, "labels": {"test-endpoint-static": value}},
            "subsets": [{
                "addresses": [{"ip": "10.0.0.24"}],
                "ports": [{"name": "http", "port": 80, "protocol": "TCP"}],
            }],
        }))
        .await?;
    has_version(&created)?;
    shows("ADDED", &before).await?;

    let listed = everywhere.read(&format!("?{selector}")).await?;
    let is =
        |found: &&Value| found["metadata"]["name"] == NAME && found["metadata"]["namespace"] == context.namespace();
    let found = listed["items"].as_array().into_iter().flatten().find(is);
    let mut changed = found.ok_or("the list of all namespaces lacks the Endpoints")?.clone();
    changed["metadata"]["labels"]["test-service"] = "updated".into();
    endpoints.replace(&changed).await?;
    shows("MODIFIED", &listed).await?;
    let updated = endpoints.get(NAME).await?;
    equal("the updated label", &updated["metadata"]["labels"]["test-service"], "updated")?;

    let subset = json!({"addresses": [{"ip": "10.0.0.25"}], "ports": [{"name": "http-test", "port": 8080}]});
    let patch = json!({"metadata": {"labels": {"test-service": "patched"}}, "subsets": [subset]});
    is_newer(&endpoints.patch(NAME, Patch::Strategic, &patch).await?, &created)?;
    shows("MODIFIED", &updated).await?;
    let patched = endpoints.get(NAME).await?;
    equal("the patched label", &patched["metadata"]["labels"]["test-service"], "patched")?;
    let subset = &patched["subsets"][0];
    equal("the patched address", &subset["addresses"][0]["ip"], "10.0.0.25")?;
    equal("the name of the patched port", &subset["ports"][0]["name"], "http-test")?;
    equal("the patched port", &subset["ports"][0]["port"], 8080)?;

    endpoints.delete_all(&format!("?{selector}")).await?;
    shows("DELETED", &patched).await?;
    is_missing(endpoints.get(NAME).await)
}

async fn a_service_without_pods_has_endpoints(context: &Context) -> Outcome {
    let ports = json!([{"name": "example", "port": 80, "protocol": "TCP"}]);
    let spec = json!({"selector": {"does-not-match-anything": "true"}, "ports": ports});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "empty"}, "spec": spec});
    context.objects("v1", "services").create(&service).await?;
    let endpoints = context.objects("v1", "endpoints");
    endpoints.wait_for("empty", "exists", SOON, |_| true).await?;
    context.objects("v1", "services").delete("empty").await?;
    endpoints.wait_gone("empty", "", SOON).await
}

async fn each_pod_has_the_port_that_it_names(context: &Context) -> Outcome {
    const ADDRESS_TIMEOUT: Duration = Duration::from_secs(180);
    let pods = context.objects("v1", "pods");
    let mut running = Vec::new();
    for (name, ports) in [
        ("pod1", json!([{"name": "example-name", "containerPort": 3000}])),
        (
            "pod2",
            json!([{"name": "example-name", "containerPort": 3001}, {"name": "other-port", "containerPort": 3002}]),
        ),
    ] {
        let mut pod = pod(name, &json!({name: "on", "shared12": "on"}));
        pod["spec"]["containers"][0]["ports"] = ports;
        pods.create(&pod).await?;
    }
    for (name, selector, port) in [
        ("example-int-port", "pod1", json!({"name": "example", "port": 80, "targetPort": 3000, "protocol": "TCP"})),
        (
            "example-named-port",
            "shared12",
            json!({"name": "http", "port": 80, "targetPort": "example-name", "protocol": "TCP"}),
        ),
    ] {
        let spec = json!({"selector": {selector: "on"}, "publishNotReadyAddresses": true, "ports": [port]});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
        context.objects("v1", "services").create(&service).await?;
    }
    for name in ["pod1", "pod2"] {
        let has_address = |pod: &Value| pod["status"]["podIPs"].as_array().is_some_and(|ips| !ips.is_empty());
        running.push(pods.wait_for(name, "has an address", ADDRESS_TIMEOUT, has_address).await?);
    }
    let endpoints = context.objects("v1", "endpoints");
    let is_one = |endpoints: &Value| point_to(endpoints, &[(&running[0], 3000)]);
    endpoints.wait_for("example-int-port", "leads to one pod", ADDRESS_TIMEOUT, is_one).await?;
    let are_both = |endpoints: &Value| point_to(endpoints, &[(&running[0], 3000), (&running[1], 3001)]);
    endpoints.wait_for("example-named-port", "leads to both pods", ADDRESS_TIMEOUT, are_both).await.map(drop)
}

/// Returns whether Endpoints have exactly these pods, each with its port.
fn point_to(endpoints: &Value, expected: &[(&Value, u16)]) -> bool {
    let subsets = || endpoints["subsets"].as_array().into_iter().flatten();
    let lists = ["addresses", "notReadyAddresses"];
    let addresses = |subset: &Value| {
        lists.iter().flat_map(|list| subset[list].as_array().cloned().unwrap_or_default()).collect::<Vec<_>>()
    };
    subsets().map(|subset| addresses(subset).len()).sum::<usize>() == expected.len()
        && expected.iter().all(|(pod, port)| {
            subsets().any(|subset| {
                let has_port =
                    subset["ports"].as_array().is_some_and(|ports| ports.len() == 1 && ports[0]["port"] == *port);
                let is_pod = |address: &Value| {
                    address["ip"] == pod["status"]["podIP"]
                        && address["targetRef"]["name"] == name_of(pod)
                        && address["targetRef"]["uid"] == pod["metadata"]["uid"]
                };
                has_port && addresses(subset).iter().any(is_pod)
            })
        })
}
