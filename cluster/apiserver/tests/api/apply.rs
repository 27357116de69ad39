//! Server-side apply and managed fields, through all the ways in which objects are written.

use crate::common::{Answer, Api, block_on, brief, pod};
use expect_test::expect;
use serde_json::{Value, json};

const MAP: &str = "/api/v1/namespaces/a/configmaps/m";

fn map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}, "data": data})
}

/// Lists the managers of an object, each with its operation and subresource.
fn managers(answer: &Answer) -> Vec<String> {
    let entries = answer.body["metadata"]["managedFields"].as_array().into_iter().flatten();
    let words = |entry: &Value| {
        ["manager", "operation", "subresource"].map(|it| entry[it].as_str().unwrap_or_default()).join(" ")
    };
    let mut managers: Vec<String> = entries.map(|entry| words(entry).trim().to_owned()).collect();
    managers.sort();
    managers
}

fn fields_of(answer: &Answer, manager: &str) -> String {
    let mut entries = answer.body["metadata"]["managedFields"].as_array().into_iter().flatten();
    entries.find(|entry| entry["manager"] == manager).map(|entry| entry["fieldsV1"].to_string()).unwrap_or_default()
}

#[test]
fn appliers_conflict_until_one_forces_and_lose_omitted_fields() {
    block_on(async {
        let api = Api::new().await;
        let (one, two) = (format!("{MAP}?fieldManager=one"), format!("{MAP}?fieldManager=two"));
        assert_eq!(api.apply(&one, &map(json!({"a": "1", "b": "1"}))).await.code, 201);
        expect![[r#"409 Conflict: Apply failed with 1 conflict: conflict with "one": .data.a"#]]
            .assert_eq(&brief(&api.apply(&two, &map(json!({"a": "2"}))).await));
        let forced = api.apply(&format!("{two}&force=true"), &map(json!({"a": "2"}))).await;
        assert_eq!((forced.code, &forced.body["data"]), (200, &json!({"a": "2", "b": "1"})));
        let left = api.apply(&one, &map(json!({"c": "1"}))).await;
        assert_eq!(left.body["data"], json!({"a": "2", "c": "1"}));
        assert_eq!(fields_of(&left, "one"), r#"{"f:data":{"f:c":{}}}"#);
    });
}

#[test]
fn an_apply_that_changes_nothing_writes_nothing_even_if_the_server_fills_in_defaults() {
    block_on(async {
        let api = Api::new().await;
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"},
            "spec": {"type": "NodePort", "ports": [{"port": 80}], "selector": {}}});
        let path = "/api/v1/namespaces/a/services/s?fieldManager=one";
        let first = api.apply(path, &service).await;
        let revision = api.store.latest().revision();
        assert_eq!(api.apply(path, &service).await.body, first.body);
        let tree = api.store.latest();
        let mut changes = tree.changes(revision + 1).flat_map(|(_, changes)| changes);
        assert!(changes.all(|change| change.version.kv.key.starts_with(b"/meta/")), "only heartbeats on etcd");
    });
}

#[test]
fn managed_fields_survive_binding_and_deletion_and_omit_admission_defaults() {
    block_on(async {
        let (api, pods) = (Api::new().await, "/api/v1/namespaces/a/pods");
        let created = api.call("POST", &format!("{pods}?fieldManager=maker"), &pod("p")).await;
        let fields = fields_of(&created, "maker");
        assert!(
            fields.contains("f:image") && !fields.contains("tolerations") && !fields.contains("status"),
            "{fields}"
        );
        let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n1"}});
        api.create(&format!("{pods}/p/binding"), &binding).await;
        api.call("PATCH", &format!("{pods}/p/status?fieldManager=node"), r#"{"status":{"phase":"Running"}}"#).await;
        assert_eq!(
            managers(&api.call("DELETE", &format!("{pods}/p"), "").await),
            ["maker Update", "node Update status"]
        );
    });
}

#[test]
fn the_network_view_of_a_pod_has_only_the_fields_that_policies_need() {
    block_on(async {
        let api = Api::new().await;
        let (pods, view) = ("/api/v1/namespaces/a/pods", "application/json;view=network");
        let ports = json!([{"name": "http", "containerPort": 80, "protocol": "TCP"}]);
        let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i", "ports": ports}]});
        let pod = json!({"metadata": {"name": "p", "labels": {"a": "b"}, "annotations": {"c": "d"}}, "spec": spec});
        api.call("POST", pods, &pod.to_string()).await;
        let status = json!({"phase": "Running", "podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}]});
        let whole = api.call("PATCH", &format!("{pods}/p/status"), &json!({"status": status}).to_string()).await.body;
        let expected = json!({"kind": "Pod", "apiVersion": "v1", "status": status,
            "metadata": {"name": "p", "namespace": "a", "labels": {"a": "b"},
                "uid": whole["metadata"]["uid"], "resourceVersion": whole["metadata"]["resourceVersion"]},
            "spec": {"nodeName": "n", "containers": [{"name": "c", "ports": ports}]}});
        assert_eq!(api.send("GET", pods, &[("accept", view)], b"").await.body["items"][0], expected);
        assert_eq!(api.watch_as(&format!("{pods}?watch=true"), view).await.next().await.unwrap()["object"], expected);
    });
}

#[test]
fn a_client_that_drops_managed_fields_neither_gets_nor_destroys_them() {
    block_on(async {
        let api = Api::new().await;
        let bare = "application/json;drop=metadata.managedFields";
        let maps = "/api/v1/namespaces/a/configmaps?watch=true";
        let (mut with, mut without) = (api.watch(maps).await, api.watch_as(maps, bare).await);
        api.apply(&format!("{MAP}?fieldManager=one"), &map(json!({"a": "1"}))).await;
        let has = |event: Option<Value>| event.unwrap()["object"]["metadata"].get("managedFields").is_some();
        assert_eq!((has(with.next().await), has(without.next().await)), (true, false));
        let mut read = api.send("GET", MAP, &[("accept", bare)], b"").await;
        assert_eq!(managers(&read), [""; 0]);
        read.body["data"]["b"] = "2".into();
        let written = api.call("PUT", &format!("{MAP}?fieldManager=two"), &read.body.to_string()).await;
        assert_eq!(managers(&written), ["one Apply", "two Update"]);
        assert_eq!(managers(&api.call("PATCH", MAP, r#"{"metadata":{"managedFields":[{}]}}"#).await), [""; 0]);
    });
}

#[test]
fn a_write_of_the_scale_takes_the_replicas_from_their_applier() {
    block_on(async {
        let (api, path) = (Api::new().await, "/apis/apps/v1/namespaces/a/deployments/d");
        let template: Value = serde_json::from_str(&pod("p")).unwrap();
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"},
            "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template}});
        assert_eq!(api.apply(&format!("{path}?fieldManager=helm"), &deployment).await.code, 201);
        let scaled =
            api.call("PATCH", &format!("{path}/scale?fieldManager=scaler"), r#"{"spec":{"replicas":5}}"#).await;
        assert_eq!(scaled.body["spec"]["replicas"], 5);
        expect![[r#"409 Conflict: Apply failed with 1 conflict: conflict with "scaler" with subresource "scale" using apps/v1: .spec.replicas"#]]
            .assert_eq(&brief(&api.apply(&format!("{path}?fieldManager=helm"), &deployment).await));
        let scale = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": 2}});
        assert_eq!(api.apply(&format!("{path}/scale?fieldManager=other"), &scale).await.code, 409);
        assert_eq!(api.apply(&format!("{path}/scale?fieldManager=other&force=true"), &scale).await.code, 200);
        assert_eq!(managers(&api.call("GET", path, "").await), ["helm Apply", "other Apply scale"]);
    });
}

#[test]
fn an_apply_creates_nothing_for_a_user_who_may_only_patch() {
    block_on(async {
        let api = Api::new().await;
        let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/a";
        let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["patch"]}]);
        api.create(&format!("{rbac}/roles"), &json!({"metadata": {"name": "r"}, "rules": rules})).await;
        let binding = json!({"metadata": {"name": "r"}, "roleRef": {"kind": "Role", "name": "r"},
            "subjects": [{"kind": "User", "name": "bob"}]});
        api.create(&format!("{rbac}/rolebindings"), &binding).await;
        let headers = [
            ("authorization", "Bearer secret-of-ann"),
            ("impersonate-user", "bob"),
            ("content-type", "application/apply-patch+yaml"),
        ];
        let (guarded, path, body) =
            (api.guarded().await, format!("{MAP}?fieldManager=bob"), map(json!({})).to_string());
        let refused = guarded.send("PATCH", &path, &headers, body.as_bytes()).await;
        assert!(brief(&refused).contains("\"bob\" cannot create resource"), "{}", refused.text);
        api.create("/api/v1/namespaces/a/configmaps", &map(json!({}))).await;
        assert_eq!(guarded.send("PATCH", &path, &headers, body.as_bytes()).await.code, 200);
    });
}
