//! APIServices: requests that are forwarded to another server, and its availability.

use crate::common::{Answer, Api};
use crate::outside::Outside;
use apiserver::Config;
use serde_json::{Value, json};
use simulator::block_on;

const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

fn api_service(group: &str, version: &str) -> Value {
    json!({"metadata": {"name": format!("{version}.{group}")}, "spec": {"group": group, "version": version,
        "groupPriorityMinimum": 100, "versionPriority": 10, "service": {"namespace": "a", "name": "adapter"}}})
}

fn has_reason(reason: &str) -> impl Fn(&Answer) -> bool {
    move |answer| answer.body["status"]["conditions"][0]["reason"] == reason
}

#[test]
fn requests_are_forwarded_with_their_user_to_an_available_server() {
    block_on(async {
        let api = Api::new().await;
        let listed =
            json!({"resources": [{"name": "pods/load", "namespaced": true, "kind": "Load", "verbs": ["get"]}]});
        let adapter = Outside::start(move |_| listed.clone()).await;
        let guarded = api.guarded_with(Config { loopback_pods: true, ..api.core.config.clone() }).await;
        // Only one server may check: the first cannot reach pods on loopback.
        let api = api.without_tasks();
        let (status, loads) =
            (format!("{SERVICES}/v1.load.example"), "/apis/load.example/v1/namespaces/a/pods/p/load?a=b");
        let ann = ("authorization", "Bearer secret-of-ann");
        api.create(SERVICES, &api_service("load.example", "v1")).await;
        api.until(&status, has_reason("ServiceNotFound")).await;
        assert_eq!(guarded.send("GET", loads, &[ann], b"").await.code, 503);

        api.create(
            "/api/v1/namespaces/a/services",
            &json!({"metadata": {"name": "adapter"}, "spec": {"ports": [{"port": 443}]}}),
        )
        .await;
        let slice = json!({"metadata": {"name": "s", "labels": {"kubernetes.io/service-name": "adapter"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [adapter.address.ip()]}], "ports": [{"port": adapter.address.port()}]});
        api.create("/apis/discovery.k8s.io/v1/namespaces/a/endpointslices", &slice).await;
        api.until(&status, has_reason("Passed")).await;
        adapter.take();
        let answer = guarded.send("GET", loads, &[ann, ("x-remote-group", "forged")], b"").await;
        let asked = adapter.take().pop().unwrap();
        assert_eq!((answer.code, asked.target.as_str()), (200, loads));
        let groups: Vec<_> = asked.headers.get_all("x-remote-group").iter().collect();
        assert!(
            asked.headers["x-remote-user"] == "ann" && groups == ["system:masters", "system:authenticated"],
            "{asked:?}"
        );
        assert!(!asked.headers.contains_key("authorization"));
        assert_eq!(guarded.send("GET", loads, &[ann, ("impersonate-user", "bob")], b"").await.code, 403);

        let aggregated = ("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList");
        let mut groups = guarded.send("GET", "/apis", &[ann, aggregated], b"").await.body;
        let last = groups["items"].as_array_mut().unwrap().pop().unwrap();
        assert_eq!(last["versions"][0]["resources"][0]["subresources"][0]["subresource"], "load", "{last}");
    });
}

#[test]
fn no_api_service_takes_over_the_objects_of_the_cluster() {
    block_on(async {
        let api = Api::new().await;
        api.create(SERVICES, &api_service("apps", "v1")).await;
        api.until(&format!("{SERVICES}/v1.apps"), has_reason("Local")).await;
        assert_eq!(api.call("GET", "/apis/apps/v1/deployments", "").await.code, 200);
    });
}
