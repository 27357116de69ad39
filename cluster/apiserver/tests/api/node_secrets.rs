//! Tests of the Secrets that a node's network components can read.

use crate::common::{Api, show};
use serde_json::{Value, json};
use simulator::block_on;
use std::collections::BTreeMap;

const NODE: [(&str, &str); 3] = [
    ("authorization", "Bearer secret-of-ann"),
    ("impersonate-user", "seaworthy:node-network:n1"),
    ("impersonate-group", "seaworthy:node-networks"),
];
const TLS: &str = "fieldSelector=type%3Dkubernetes.io/tls";
const SECRETS: &str = "/api/v1/namespaces/a/secrets";
const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/a/ingresses";
const CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";
const SERVICES: &str = "/api/v1/namespaces/default/services";

fn certificate(name: &str) -> Value {
    json!({"metadata": {"name": name}, "type": "kubernetes.io/tls", "data": {"tls.crt": "YQ==", "tls.key": "YQ=="}})
}

fn ingress(name: &str, class: &str, secret: &str) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let spec = json!({"ingressClassName": class, "defaultBackend": backend, "tls": [{"secretName": secret}]});
    json!({"metadata": {"name": name}, "spec": spec})
}

fn name_and_version(object: &Value) -> (String, i64) {
    let text = |field| object["metadata"][field].as_str().expect("text");
    (text("name").to_owned(), text("resourceVersion").parse().expect("a number"))
}

/// Returns the version of the node's list, and those of its Secrets. Each page has one.
async fn list(api: &Api) -> (String, BTreeMap<String, i64>) {
    let (mut token, mut all) = (String::new(), BTreeMap::new());
    loop {
        let page = api.send("GET", &format!("/api/v1/secrets?{TLS}&limit=1&continue={token}"), &NODE, b"").await.body;
        all.extend(page["items"].as_array().expect("a list").iter().map(name_and_version));
        page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut token);
        if token.is_empty() {
            return (page["metadata"]["resourceVersion"].as_str().expect("a version").to_owned(), all);
        }
    }
}

#[test]
fn a_node_gets_only_the_certificates_that_it_serves() {
    block_on(async {
        let admin = Api::new().await;
        let api = admin.guarded().await;
        admin.create("/api/v1/namespaces", &json!({"metadata": {"name": "kube-system"}})).await;
        for name in ["authority", "one", "two"] {
            admin.create(SECRETS, &certificate(name)).await;
        }
        admin.create(SECRETS, &json!({"metadata": {"name": "password"}})).await;
        admin.create(INGRESSES, &ingress("first", "seaworthy", "one")).await;
        let (version, mut cache) = list(&api).await;
        assert!(cache.keys().eq(["one"]), "{cache:?}");
        let path = format!("/api/v1/secrets?{TLS}&watch=1&resourceVersion={version}");
        let (mut watch, mut revision) = (api.watch_with(&path, &NODE).await, 0);
        let (first, second) = (format!("{INGRESSES}/first"), format!("{INGRESSES}/second"));
        let label = json!({"metadata": {"labels": {"a": "b"}}});
        let class = json!({"metadata": {"name": "other"}, "spec": {"controller": "seaworthy.dev/ingress"}});
        let metadata = json!({"name": "kubernetes", "annotations": {api::ingress::DISABLED: "true"}});
        let switch = json!({"metadata": metadata, "spec": {"ports": [{"port": 443}]}});
        let default = certificate("ingress-default-certificate");
        let steps = [
            ("POST", INGRESSES, ingress("second", "seaworthy", "one"), ""),
            ("POST", INGRESSES, ingress("opaque", "seaworthy", "password"), ""),
            ("POST", INGRESSES, ingress("foreign", "other", "authority"), ""),
            ("PATCH", &format!("{SECRETS}/two"), label.clone(), ""),
            ("PATCH", &format!("{SECRETS}/one"), label, "MODIFIED one"),
            ("PATCH", &second, ingress("second", "seaworthy", "two"), "ADDED two"),
            ("PATCH", &first, ingress("first", "seaworthy", "late"), "DELETED one"),
            ("POST", SECRETS, certificate("late"), "ADDED late"),
            ("DELETE", &format!("{SECRETS}/late"), json!({}), "DELETED late"),
            ("POST", CLASSES, class, "ADDED authority"),
            ("DELETE", &second, json!({}), "DELETED two"),
            ("POST", "/api/v1/namespaces/kube-system/secrets", default, "ADDED ingress-default-certificate"),
            ("POST", SERVICES, switch, "DELETED authority,DELETED ingress-default-certificate"),
        ];
        for (method, path, body, expected) in steps {
            let answer = admin.call(method, path, &body.to_string()).await;
            assert!(answer.code < 300, "{}", answer.text);
            for expected in expected.split_terminator(',') {
                let event = watch.next().await.unwrap();
                assert_eq!(show(&event), expected);
                let (name, version) = name_and_version(&event["object"]);
                assert!(version >= std::mem::replace(&mut revision, version));
                if event["type"] == "DELETED" {
                    cache.remove(&name)
                } else {
                    cache.insert(name, version)
                };
            }
            let (_, listed) = list(&api).await;
            assert!(listed.keys().eq(cache.keys()), "{listed:?} after {method} {path}");
            assert!(listed.iter().all(|(name, version)| *version >= cache[name]));
        }
    });
}

#[test]
fn a_node_reaches_no_other_secret_by_another_request() {
    block_on(async {
        let admin = Api::new().await;
        let api = admin.guarded().await;
        admin.create(SECRETS, &certificate("authority")).await;
        admin.create(SECRETS, &json!({"metadata": {"name": "password"}})).await;
        admin.create(INGRESSES, &ingress("foreign", "other", "authority")).await;
        for name in ["authority", "password"] {
            for path in [
                format!("{SECRETS}/{name}?{TLS}"),
                format!("{SECRETS}?{TLS},metadata.name%3D{name}"),
                format!("{SECRETS}?{TLS}&watch=1&timeoutSeconds=1"),
                format!("{SECRETS}?{TLS}&watch=1&timeoutSeconds=1&resourceVersion=1"),
                format!("/api/v1/watch/namespaces/a/secrets/{name}?{TLS}&timeoutSeconds=1"),
            ] {
                let answer = api.send("GET", &path, &NODE, b"").await;
                assert!(!answer.text.contains("creationTimestamp"), "{path}: {}", answer.text);
            }
        }
        let class = json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "seaworthy"}}}).to_string();
        let headers = [&NODE[..], &[("content-type", "application/merge-patch+json")]].concat();
        assert_eq!(
            api.send("PATCH", &format!("{INGRESSES}/foreign/status"), &headers, class.as_bytes()).await.code,
            403
        );
    });
}

#[test]
fn a_watch_of_one_object_keeps_the_selector_for_which_it_was_allowed() {
    block_on(async {
        let admin = Api::new().await;
        let api = admin.guarded().await;
        admin.run_pod("p").await;
        for (node, is_shown) in [("n1", true), ("n2", false)] {
            let user = format!("system:node:{node}");
            let headers = [NODE[0], ("impersonate-user", &user), ("impersonate-group", "system:nodes")];
            let path =
                format!("/api/v1/watch/namespaces/a/pods/p?fieldSelector=spec.nodeName%3D{node}&timeoutSeconds=1");
            assert_eq!(api.send("GET", &path, &headers, b"").await.text.contains("ADDED"), is_shown, "{node}");
        }
    });
}
