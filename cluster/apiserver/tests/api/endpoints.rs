//! Tests of health checks, metrics, and the options that all responses have.

use crate::common::{Api, block_on, pod};
use serde_json::{Value, json};

#[test]
fn health_checks_have_upstreams_names() {
    block_on(async {
        let api = Api::new().await;
        for path in ["/healthz/etcd", "/readyz/etcd", "/readyz/etcd-readiness", "/readyz/store", "/readyz/shutdown"] {
            assert_eq!(api.call("GET", path, "").await.text, "ok", "{path}");
        }
        let ready = api.call("GET", "/readyz?verbose&exclude=etcd", "").await;
        assert_eq!(ready.text, "[+]ping ok\n[+]shutdown ok\nreadyz check passed\n");
        let slis = api.call("GET", "/metrics/slis", "").await.text;
        assert!(slis.contains("kubernetes_healthcheck{name=\"store\",type=\"readyz\"} 1\n"), "{slis}");
        let version = api.call("GET", "/version", "").await.body;
        assert_eq!([&version["emulationMinor"], &version["minCompatibilityMinor"]], ["37", "36"]);
    });
}

#[test]
fn pretty_indents_a_response() {
    block_on(async {
        let api = Api::new().await;
        let plain = api.call("GET", "/api/v1/namespaces/a?pretty=false", "").await;
        let pretty = api.call("GET", "/api/v1/namespaces/a?pretty=true", "").await;
        assert!(plain.text.starts_with("{\"") && pretty.text.starts_with("{\n  \""), "{}", pretty.text);
        assert_eq!(plain.body, pretty.body);
    });
}

#[test]
fn a_pod_is_bound_through_the_collection_of_bindings() {
    block_on(async {
        let api = Api::new().await;
        api.call("POST", "/api/v1/namespaces/a/pods", &pod("p")).await;
        for (name, query, code) in
            [("", "", 400), ("q", "", 404), ("p", "?dryRun=All", 201), ("p", "", 201), ("p", "", 409)]
        {
            let binding = json!({"metadata": {"name": name}, "target": {"name": "n1"}}).to_string();
            assert_eq!(api.call("POST", &format!("/api/v1/namespaces/a/bindings{query}"), &binding).await.code, code);
        }
        assert_eq!(api.call("GET", "/api/v1/namespaces/a/pods/p", "").await.body["spec"]["nodeName"], "n1");
        assert!(api.call("GET", "/api/v1", "").await.text.contains(r#""name":"bindings""#));
    });
}

#[test]
fn the_metrics_of_a_deleted_kind_are_removed() {
    block_on(async {
        // On etcd, the first list may arrive before the server knows the kind, and is then not counted for it.
        let api = Api::in_memory().await;
        let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": schema}]);
        let names = json!({"plural": "boats", "kind": "Boat"});
        let spec = json!({"group": "a.example", "scope": "Cluster", "names": names, "versions": versions});
        api.create(definitions, &json!({"metadata": {"name": "boats.a.example"}, "spec": spec})).await;
        let has_series = || {
            let mut text = telemetry::Text::default();
            api.core.write_metrics(&mut text);
            text.finish().contains(r#"resource="boats""#)
        };
        api.until("/apis/a.example/v1/boats", |it| it.code == 200).await;
        assert!(has_series());
        api.call("DELETE", &format!("{definitions}/boats.a.example"), "").await;
        api.until("/apis/a.example/v1/boats", |it| it.code == 404).await;
        assert!(!has_series());
    });
}

#[test]
fn metrics_have_the_series_that_alerts_select() {
    block_on(async {
        let api = Api::new().await;
        let services = "/apis/apiregistration.k8s.io/v1/apiservices";
        let service = json!({"namespace": "a", "name": "absent"});
        let spec = json!({"group": "a.example", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
            "service": service});
        api.create(services, &json!({"metadata": {"name": "v1.a.example"}, "spec": spec})).await;
        api.until(&format!("{services}/v1.a.example"), |it| it.body["status"]["conditions"][0] != Value::Null).await;
        api.call("DELETE", "/api/v1/namespaces/a/pods", "").await;
        let mut text = telemetry::Text::default();
        api.core.write_metrics(&mut text);
        let labels = r#"verb="DELETE",dry_run="",group="",version="v1",resource="pods",subresource="",scope="namespace",component="apiserver""#;
        let text = text.finish().replace(labels, "PODS");
        for line in [
            r#"apiserver_request_total{PODS,code="200"} 1"#,
            r#"apiserver_request_duration_seconds_bucket{PODS,le="60"} 1"#,
            r#"apiserver_request_sli_duration_seconds_bucket{PODS,le="30"} 1"#,
            r#"aggregator_unavailable_apiservice{name="v1.a.example"} 1"#,
            r#"aggregator_unavailable_apiservice_total{name="v1.a.example",reason="ServiceNotFound"} 1"#,
            r#"kubernetes_build_info{git_version="v1.37.0+seaworthy",major="1",minor="37"} 1"#,
        ] {
            assert!(text.lines().any(|it| it == line), "{line}\n{text}");
        }
    });
}
