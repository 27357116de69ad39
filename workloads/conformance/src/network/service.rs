//! Services: their API operations, and how they route traffic to pods.

use crate::behaviour::table;
use crate::checks::{add_condition, count, has, version};
use crate::containers::name_of;
use crate::context::{Context, SOON};
use crate::failure::{Failure, Outcome, ensure, equal};
use crate::manifests::{one_shot, shell};
use crate::network::reach::{
    CALLER, PORT, call, host, internal_address, leads_to, reach, reach_service, run_caller, serve_names,
};
use crate::objects::Patch;
use crate::servers::{self, SOCAT};
use crate::watch::Event;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Services should serve a basic endpoint from pods" => pods_join_and_leave_a_service,
    "Services should serve multiport endpoints from pods" => pods_serve_different_ports,
    "Services should find a service from listing all namespaces" => the_api_server_is_listed,
    "Services should complete a service status lifecycle" => service_and_status_lifecycle,
    "Services should delete a collection of services" => services_are_deleted_together,
    "Services should be able to create a functioning NodePort service" => a_node_port_routes_to_pods,
    "Services should be able to change the type from ExternalName to ClusterIP" => external_name_becomes_cluster_ip,
    "Services should be able to change the type from ExternalName to NodePort" => external_name_becomes_node_port,
    "Services should be able to change the type from ClusterIP to ExternalName" => cluster_ip_becomes_external_name,
    "Services should be able to change the type from NodePort to ExternalName" => node_port_becomes_external_name,
    "Services should have session affinity work for service with type clusterIP [LinuxOnly]"
        => session_affinity_works_for_cluster_ip,
    "Services should be able to switch session affinity for service with type clusterIP [LinuxOnly]"
        => affinity_can_be_switched,
    "Services should have session affinity work for NodePort service [LinuxOnly]"
        => session_affinity_works_for_node_port,
    "Services should be able to switch session affinity for NodePort service [LinuxOnly]"
        => affinity_can_be_switched_for_node_port,
    "Services should serve endpoints on same port and different protocols" => protocols_share_a_port,
}

async fn the_api_server_is_listed(context: &Context) -> Outcome {
    let is =
        |service: &Value| service["metadata"]["name"] == "kubernetes" && service["metadata"]["namespace"] == "default";
    ensure(context.cluster("v1", "services").list("").await?.iter().any(is), "no Service leads to the API server")
}

async fn service_and_status_lifecycle(context: &Context) -> Outcome {
    const NAME: &str = "test-service";
    let services = context.objects("v1", "services");
    let value = context.name("static");
    let selector = format!("labelSelector=test-service-static={value}");
    let before = context.cluster("v1", "services").read(&format!("?{selector}")).await?;
    let query = format!("{selector}&resourceVersion={}", version(&before));
    let new = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": NAME, "labels": {"test-service-static": value}},
        "spec": {
            "type": "LoadBalancer",
            // No controller implements this class, so only the test writes the status.
            "loadBalancerClass": "example.com/internal-vip",
            "ports": [{"name": "http", "protocol": "TCP", "port": 80, "targetPort": 80}],
        },
        "status": {"loadBalancer": {}},
    });
    services.create(&new).await?;
    services
        .wait_for_event(&query, "shows the Service", SOON, |event| event.object["metadata"]["name"] == NAME)
        .await?;
    services.read(&format!("/{NAME}/status")).await?;

    let patch = json!({"metadata": {"annotations": {"patchedstatus": "true"}},
        "status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}});
    services.patch(&format!("{NAME}/status"), Patch::Merge, &patch).await?;
    let is_patched = |event: &Event| event.object["metadata"]["annotations"]["patchedstatus"] == "true";
    services.wait_for_event(&query, "has the patched status", SOON, is_patched).await?;

    let condition = json!({"type": "StatusUpdate", "status": "True", "lastTransitionTime": null, "reason": "E2E",
        "message": "Set from e2e test"});
    let add = |service: &mut Value| add_condition(&mut service["status"]["conditions"], &condition);
    services.change_sub(NAME, "status", add).await?;
    let is_updated = |event: &Event| {
        let conditions = &event.object["status"]["conditions"];
        is_patched(event)
            && ["type", "reason", "message"]
                .into_iter()
                .all(|field| has(conditions, field, condition[field].as_str().unwrap_or_default()))
    };
    services.wait_for_event(&query, "has the updated status", SOON, is_updated).await?;

    let patch =
        json!({"metadata": {"labels": {"test-service": "patched"}}, "spec": {}, "status": {"loadBalancer": {}}});
    services.patch(NAME, Patch::Strategic, &patch).await?;
    let is_labelled = |event: &Event| event.object["metadata"]["labels"]["test-service"] == "patched";
    services.wait_for_event(&query, "has the patched label", SOON, is_labelled).await?;
    services.delete(NAME).await?;
    services.wait_for_event(&query, "shows the deletion", SOON, |event| event.kind == "DELETED").await.map(drop)
}

async fn services_are_deleted_together(context: &Context) -> Outcome {
    let services = context.objects("v1", "services");
    for (name, label, port) in [("a", "delete", 8001), ("b", "delete", 8002), ("c", "keep", 8003)] {
        let service = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": format!("e2e-svc-{name}"), "labels": {"e2e-test-service": label}},
            "spec": {
                "type": "ClusterIP",
                "ports": [{"name": "http", "protocol": "TCP", "port": port, "targetPort": port}],
            },
        });
        services.create(&service).await?;
    }
    count("Services are listed", &services.list("").await?, 3)?;
    services.delete_all("?labelSelector=e2e-test-service=delete").await?;
    count("Services are left", &services.list("").await?, 1)
}

fn ports() -> Value {
    json!([{"port": 80, "name": "http", "protocol": "TCP", "targetPort": PORT}])
}

/// Creates a Service that selects the pods labelled with its name.
async fn create(context: &Context, name: &str, spec: Value) -> Outcome<Value> {
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
    let mut service = service;
    if service["spec"]["type"] != "ExternalName" {
        service["spec"]["selector"] = json!({"name": name});
    }
    Ok(context.objects("v1", "services").create(&service).await?)
}

async fn a_node_port_routes_to_pods(context: &Context) -> Outcome {
    let service = create(context, "nodeport-test", json!({"type": "NodePort", "ports": ports()})).await?;
    serve_names(context, "nodeport-test", 2, &json!({"name": "nodeport-test"})).await?;
    run_caller(context, false).await?;
    reach_service(context, &service).await
}

/// Checks that an ExternalName Service can be changed to another type.
async fn change_from_external_name(context: &Context, kind: &str) -> Outcome {
    create(context, "externalname", json!({"type": "ExternalName", "externalName": "foo.example.com"})).await?;
    let change = json!({"spec": {"type": kind, "externalName": null, "ports": ports(),
        "selector": {"name": "externalname"}}});
    let service = context.objects("v1", "services").patch("externalname", Patch::Merge, &change).await?;
    serve_names(context, "externalname", 2, &json!({"name": "externalname"})).await?;
    run_caller(context, false).await?;
    reach_service(context, &service).await
}

async fn external_name_becomes_cluster_ip(context: &Context) -> Outcome {
    change_from_external_name(context, "ClusterIP").await
}

async fn external_name_becomes_node_port(context: &Context) -> Outcome {
    change_from_external_name(context, "NodePort").await
}

/// Checks that a Service of another type can be changed to an ExternalName for another Service.
async fn change_to_external_name(context: &Context, kind: &str) -> Outcome {
    create(context, "changing", json!({"type": kind, "ports": ports()})).await?;
    create(context, "externalsvc", json!({"ports": ports()})).await?;
    serve_names(context, "externalsvc", 2, &json!({"name": "externalsvc"})).await?;
    run_caller(context, false).await?;
    let resolver = context.shell(CALLER, "", "cat /etc/resolv.conf").await?;
    let own = format!("{}.svc.", context.namespace());
    let whole = resolver.split_whitespace().find(|word| word.starts_with(&own));
    let whole = whole.ok_or_else(|| Failure::from(format!("the resolver knows no domain: {resolver}")))?;
    let change = |service: &mut Value| {
        service["spec"]["type"] = json!("ExternalName");
        service["spec"]["externalName"] = json!(format!("externalsvc.{whole}"));
    };
    let service = context.objects("v1", "services").change("changing", change).await?;
    equal("the address", &json!(service["spec"]["clusterIP"].as_str().unwrap_or_default()), "")?;
    reach_service(context, &service).await
}

async fn cluster_ip_becomes_external_name(context: &Context) -> Outcome {
    change_to_external_name(context, "ClusterIP").await
}

async fn node_port_becomes_external_name(context: &Context) -> Outcome {
    change_to_external_name(context, "NodePort").await
}

/// Number of consecutive requests that show whether session affinity holds.
const REQUESTS: usize = 16;
const AFFINITY_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until consecutive requests are all served by one pod, or by several.
async fn expect_affinity(context: &Context, address: &str, port: u64, expected: bool) -> Outcome {
    let url = format!("http://{}:{port}/", host(address));
    let script = format!("for i in $(seq {REQUESTS}); do echo; timeout 2 wget -q -O - {url}; done; true");
    let mut wait = context.wait(&format!("a client keeps its pod: {expected}"), AFFINITY_TIMEOUT);
    loop {
        let output = context.shell(CALLER, "", &script).await?;
        let hosts: Vec<&str> = output.lines().filter(|line| !line.is_empty()).collect();
        if hosts.len() == REQUESTS && hosts.windows(2).all(|two| two[0] == two[1]) == expected {
            return Ok(());
        }
        wait.again_after(&json!(hosts)).await?;
    }
}

async fn affinity(context: &Context, kind: &str, is_switched: bool) -> Outcome {
    let spec = json!({"type": kind, "ports": ports(), "sessionAffinity": "ClientIP"});
    let service = create(context, "affinity", spec).await?;
    serve_names(context, "affinity", 3, &json!({"name": "affinity"})).await?;
    run_caller(context, false).await?;
    reach_service(context, &service).await?;
    let (mut address, mut port) = (service["spec"]["clusterIP"].as_str().unwrap_or_default(), 80);
    let nodes = context.cluster("v1", "nodes").list("").await?;
    if kind == "NodePort" {
        let is_six = address.contains(':');
        address = nodes.iter().map(|node| internal_address(node, is_six)).find(|it| !it.is_empty()).unwrap_or_default();
        port = service["spec"]["ports"][0]["nodePort"].as_u64().unwrap_or_default();
    }
    if !is_switched {
        return expect_affinity(context, address, port, true).await;
    }
    let services = context.objects("v1", "services");
    for (affinity, expected) in [("None", false), ("ClientIP", true)] {
        services.change("affinity", |service| service["spec"]["sessionAffinity"] = json!(affinity)).await?;
        expect_affinity(context, address, port, expected).await?;
    }
    Ok(())
}

async fn session_affinity_works_for_cluster_ip(context: &Context) -> Outcome {
    affinity(context, "ClusterIP", false).await
}

async fn affinity_can_be_switched(context: &Context) -> Outcome {
    affinity(context, "ClusterIP", true).await
}

async fn session_affinity_works_for_node_port(context: &Context) -> Outcome {
    affinity(context, "NodePort", false).await
}

async fn affinity_can_be_switched_for_node_port(context: &Context) -> Outcome {
    affinity(context, "NodePort", true).await
}

async fn protocols_share_a_port(context: &Context) -> Outcome {
    let port = |name: &str, protocol: &str| json!({"name": name, "port": 80, "targetPort": 80, "protocol": protocol});
    let (tcp, udp) = (port("tcp-port", "TCP"), port("udp-port", "UDP"));
    let service = create(context, "multiprotocol", json!({"ports": [tcp, udp]})).await?;
    let mut by_udp = shell("udp", &servers::hostname_by_udp(80));
    by_udp["image"] = json!(SOCAT);
    by_udp["ports"] = json!([{"name": "udp-port", "containerPort": 80, "protocol": "UDP"}]);
    let mut by_tcp = shell("tcp", &servers::hostname(80));
    by_tcp["ports"] = json!([{"name": "tcp-port", "containerPort": 80, "protocol": "TCP"}]);
    let mut pod = one_shot("server", &[by_tcp, by_udp], &[]);
    pod["metadata"]["labels"] = json!({"name": "multiprotocol"});
    let pod = context.run_pod(&pod).await?;

    let slices = context.objects("discovery.k8s.io/v1", "endpointslices");
    let have_both = |slices: &[Value]| {
        [("tcp-port", "TCP"), ("udp-port", "UDP")].iter().all(|(name, protocol)| {
            slices.iter().any(|slice| {
                let ports = slice["ports"].as_array().into_iter().flatten();
                let mut endpoints = slice["endpoints"].as_array().into_iter().flatten();
                ports
                    .into_iter()
                    .any(|port| port["name"] == *name && port["protocol"] == *protocol && port["port"] == 80)
                    && endpoints.any(|endpoint| endpoint["targetRef"]["name"] == name_of(&pod))
            })
        })
    };
    let query = "?labelSelector=kubernetes.io%2Fservice-name%3Dmultiprotocol";
    slices.wait_for_list(query, "the slices have both ports", SOON, have_both).await?;

    run_caller(context, false).await?;
    let address = service["spec"]["clusterIP"].as_str().unwrap_or_default();
    reach(context, "TCP", address, 80).await?;
    reach(context, "UDP", address, 80).await?;
    let services = context.objects("v1", "services");
    for (port, open, closed) in [(&tcp, "TCP", "UDP"), (&udp, "UDP", "TCP")] {
        let before = services.get("multiprotocol").await?;
        let after = services.change("multiprotocol", |service| service["spec"]["ports"] = json!([port])).await?;
        let version =
            |service: &Value| service["metadata"]["resourceVersion"].as_str().and_then(|it| it.parse::<u64>().ok());
        ensure(version(&before).is_some() && version(&before) < version(&after), "an update has no newer version")?;
        reach(context, open, address, 80).await?;
        let mut wait = context.wait(&format!("{closed} is closed"), Duration::from_secs(30));
        while !call(context, closed, address, 80).await?.is_empty() {
            wait.again().await?;
        }
    }
    Ok(())
}

/// Runs a pod of a Service that serves its name at this port.
async fn run_endpoint(context: &Context, name: &str, service: &str, port_name: &str, port: u16) -> Outcome {
    let mut container = shell("server", &servers::hostname(port));
    container["ports"] = json!([{"name": port_name, "containerPort": port}]);
    let mut pod = one_shot(name, &[container], &[]);
    pod["metadata"]["labels"] = json!({"name": service});
    context.run_pod(&pod).await.map(drop)
}

async fn pods_join_and_leave_a_service(context: &Context) -> Outcome {
    const NAME: &str = "endpoint-test2";
    let ports = json!([{"name": "http", "port": 80, "targetPort": 80, "protocol": "TCP"}]);
    let service = create(context, NAME, json!({"ports": ports})).await?;
    leads_to(context, NAME, &[]).await?;
    run_endpoint(context, "pod1", NAME, "http", 80).await?;
    leads_to(context, NAME, &[("pod1", "http", 80)]).await?;
    run_caller(context, false).await?;
    reach_service(context, &service).await?;
    run_endpoint(context, "pod2", NAME, "http", 80).await?;
    leads_to(context, NAME, &[("pod1", "http", 80), ("pod2", "http", 80)]).await?;
    reach_service(context, &service).await?;
    let pods = context.objects("v1", "pods");
    pods.delete("pod1").await?;
    leads_to(context, NAME, &[("pod2", "http", 80)]).await?;
    reach_service(context, &service).await?;
    pods.delete("pod2").await?;
    leads_to(context, NAME, &[]).await
}

async fn pods_serve_different_ports(context: &Context) -> Outcome {
    const NAME: &str = "multi-endpoint-test";
    let port = |name: &str, port: u16, target: &str| json!({"name": name, "port": port, "targetPort": target});
    let ports = json!([port("portname1", 80, "svc1"), port("portname2", 81, "svc2")]);
    let service = create(context, NAME, json!({"ports": ports})).await?;
    leads_to(context, NAME, &[]).await?;
    let (first, second) = (("pod1", "portname1", 100), ("pod2", "portname2", 101));
    run_endpoint(context, "pod1", NAME, "svc1", 100).await?;
    leads_to(context, NAME, &[first]).await?;
    run_endpoint(context, "pod2", NAME, "svc2", 101).await?;
    leads_to(context, NAME, &[first, second]).await?;
    run_caller(context, false).await?;
    reach_service(context, &service).await?;
    let pods = context.objects("v1", "pods");
    pods.delete("pod1").await?;
    leads_to(context, NAME, &[second]).await?;
    pods.delete("pod2").await?;
    leads_to(context, NAME, &[]).await
}
