//! Tests of admission for pods: service accounts and runtime classes.

use crate::common::{Api, brief, pod};
use expect_test::{Expect, expect};
use serde_json::{Value, json};
use simulator::block_on;

const ACCOUNTS: &str = "/api/v1/namespaces/a/serviceaccounts";
const PODS: &str = "/api/v1/namespaces/a/pods";

fn pod_with(spec: Value) -> String {
    let mut pod: Value = serde_json::from_str(&pod("p")).expect("a pod is JSON");
    for (field, value) in spec.as_object().into_iter().flatten() {
        pod["spec"][field] = value.clone();
    }
    pod.to_string()
}

/// Checks the admission of a pod whose service account `robot` has the fields `account`: the refusal, or the pod's
/// volumes, mounts and pull secrets.
fn check(account: Value, spec: Value, expected: Expect) {
    block_on(async {
        let api = Api::new().await;
        let mut robot = account;
        robot["metadata"] = json!({"name": "robot"});
        assert_eq!(api.call("POST", ACCOUNTS, &robot.to_string()).await.code, 201);
        let created = api.call("POST", PODS, &pod_with(spec)).await;
        let spec = &created.body["spec"];
        let shown = match created.code {
            201 => {
                let names = |list: &Value| -> Vec<String> {
                    let items = list.as_array().into_iter().flatten();
                    items.map(|item| item["name"].as_str().unwrap_or_default()[..5].to_owned()).collect()
                };
                let mounts = names(&spec["containers"][0]["volumeMounts"]);
                let (volumes, secrets) = (names(&spec["volumes"]), names(&spec["imagePullSecrets"]));
                format!("{} volumes {volumes:?} mounts {mounts:?} pulls by {secrets:?}", spec["serviceAccountName"])
            }
            _ => brief(&created),
        };
        expected.assert_eq(&shown);
    });
}

#[test]
fn a_pod_gets_its_service_account_and_a_token() {
    let robot = || json!({"serviceAccountName": "robot"});
    check(json!({}), json!({}), expect![[r#""default" volumes ["kube-"] mounts ["kube-"] pulls by []"#]]);
    check(
        json!({"imagePullSecrets": [{"name": "registry"}]}),
        robot(),
        expect![[r#""robot" volumes ["kube-"] mounts ["kube-"] pulls by ["regis"]"#]],
    );
    check(
        json!({"automountServiceAccountToken": false}),
        robot(),
        expect![[r#""robot" volumes [] mounts [] pulls by []"#]],
    );
    check(
        json!({"automountServiceAccountToken": false}),
        json!({"serviceAccountName": "robot", "automountServiceAccountToken": true}),
        expect![[r#""robot" volumes ["kube-"] mounts ["kube-"] pulls by []"#]],
    );
    check(
        json!({}),
        json!({"serviceAccountName": "nobody"}),
        expect![[
            r#"403 Forbidden: pods "p" is forbidden: error looking up service account a/nobody: serviceaccount "nobody" not found"#
        ]],
    );
}

#[test]
fn the_tokens_volume_is_upstreams() {
    block_on(async {
        let api = Api::new().await;
        let created = api.call("POST", PODS, &pod("p")).await.body;
        let volume = &created["spec"]["volumes"][0];
        assert_eq!(
            volume["projected"],
            json!({
                "defaultMode": 420,
                "sources": [
                    {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}},
                    {"configMap": {"items": [{"key": "ca.crt", "path": "ca.crt"}], "name": "kube-root-ca.crt"}},
                    {"downwardAPI": {"items": [
                        {"fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}, "path": "namespace"},
                    ]}},
                ],
            })
        );
        let mount = json!({
            "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount",
            "name": volume["name"],
            "readOnly": true,
        });
        assert_eq!(created["spec"]["containers"][0]["volumeMounts"], json!([mount]));
        // Pods of one account have equal specs.
        let other = api.call("POST", PODS, &pod("q")).await.body;
        assert_eq!(other["spec"], created["spec"]);
    });
}

#[test]
fn a_namespace_comes_with_its_default_account() {
    block_on(async {
        let api = Api::new().await;
        let namespace = api.call("POST", "/api/v1/namespaces", r#"{"metadata":{"name":"b"}}"#).await.body;
        let account = api.call("GET", "/api/v1/namespaces/b/serviceaccounts/default", "").await.body;
        assert_eq!(account["metadata"]["resourceVersion"], namespace["metadata"]["resourceVersion"]);
        assert_eq!(account["metadata"]["uid"].as_str().unwrap().len(), 36);
        let dry = api.call("POST", "/api/v1/namespaces?dryRun=All", r#"{"metadata":{"name":"c"}}"#).await;
        assert_eq!(
            (dry.code, api.call("GET", "/api/v1/serviceaccounts", "").await.body["items"].as_array().unwrap().len()),
            (201, 3)
        );
    });
}

#[test]
fn a_mirror_pod_is_left_as_it_is() {
    block_on(async {
        let api = Api::new().await;
        let mirror = |spec: Value| {
            let mut pod: Value = serde_json::from_str(&pod_with(spec)).unwrap();
            pod["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
            pod.to_string()
        };
        let refused = api.call("POST", PODS, &mirror(json!({"serviceAccountName": "default"}))).await;
        expect![[r#"403 Forbidden: pods "p" is forbidden: a mirror pod may not reference service accounts"#]]
            .assert_eq(&brief(&refused));
        let created = api.call("POST", PODS, &mirror(json!({"nodeName": "n"}))).await;
        assert_eq!((created.code, created.body["spec"].get("volumes")), (201, None), "{}", created.text);
    });
}

#[test]
fn a_runtime_class_sets_overhead_and_scheduling() {
    block_on(async {
        let api = Api::new().await;
        let class = json!({
            "metadata": {"name": "gvisor"},
            "handler": "runsc",
            "overhead": {"podFixed": {"cpu": "0.25"}},
            "scheduling": {"nodeSelector": {"sandbox": "yes"},
                "tolerations": [{"key": "sandbox", "operator": "Exists"}]},
        });
        let classes = "/apis/node.k8s.io/v1/runtimeclasses";
        assert_eq!(api.call("POST", classes, &class.to_string()).await.code, 201);
        let wrong = api.call("POST", classes, r#"{"metadata":{"name":"x"},"handler":"A"}"#).await;
        assert!(brief(&wrong).starts_with(r#"422 Invalid: RuntimeClass.node.k8s.io "x" is invalid: handler: Invalid value: "A": a lowercase RFC 1123 label"#), "{}", wrong.text);
        let other = api.call("PATCH", &format!("{classes}/gvisor"), r#"{"handler":"runc"}"#).await;
        expect![[r#"422 Invalid: RuntimeClass.node.k8s.io "gvisor" is invalid: handler: Invalid value: "runc": field is immutable"#]]
            .assert_eq(&brief(&other));

        let created = api.call("POST", PODS, &pod_with(json!({"runtimeClassName": "gvisor"}))).await.body;
        let spec = &created["spec"];
        assert_eq!((&spec["overhead"], &spec["nodeSelector"]), (&json!({"cpu": "250m"}), &json!({"sandbox": "yes"})));
        assert_eq!(spec["tolerations"].as_array().unwrap().len(), 3);
        let unknown = api.call("POST", PODS, &pod_with(json!({"runtimeClassName": "kata"}))).await;
        expect![[r#"403 Forbidden: pods "p" is forbidden: pod rejected: RuntimeClass "kata" not found"#]]
            .assert_eq(&brief(&unknown));
        let elsewhere = json!({"runtimeClassName": "gvisor", "nodeSelector": {"sandbox": "no"}});
        let elsewhere = api.call("POST", PODS, &pod_with(elsewhere)).await;
        expect![[r#"403 Forbidden: pods "p" is forbidden: conflict: runtimeClass.scheduling.nodeSelector[sandbox] = yes; pod.spec.nodeSelector[sandbox] = no"#]]
            .assert_eq(&brief(&elsewhere));
    });
}
