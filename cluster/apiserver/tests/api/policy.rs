//! Tests of the default roles, and of clusters that predate them.

use crate::common::Api;
use apiserver::{MemoryStore, Peer, handle, reconcile_policy};
use bytes::Bytes;
use expect_test::expect;
use http_body_util::BodyExt;
use rt::time::Timestamp;
use rt::tls::Subject;
use serde_json::{Value, json};
use simulator::block_on;
use std::net::SocketAddr;
use std::sync::Arc;

const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";

async fn names(api: &Api, path: &str) -> Vec<String> {
    let list = api.call("GET", path, "").await.body;
    let items = list["items"].as_array().into_iter().flatten();
    items.map(|item| item["metadata"]["name"].as_str().expect("a name").to_owned()).collect()
}

/// Returns the status of a request by the holder of a certificate that is valid from this time on.
async fn status_for(api: &Api, user: &str, group: &str, valid_from: i64, path: &str) -> u16 {
    let subject = Subject {
        common_name: user.to_owned(),
        organizations: vec![group.to_owned()],
        valid_from: Some(Timestamp { unix_ns: valid_from * 1_000_000_000 }),
        valid_until: None,
        names: Vec::new(),
    };
    let peer =
        Peer { address: SocketAddr::from(([10, 0, 0, 1], 1)), subject: Some(Arc::new(subject)), is_refused: false };
    let request = ::http::Request::builder().uri(path).body(Bytes::new()).expect("a request");
    let response = handle(&api.core, &peer, request).await;
    let code = response.status().as_u16();
    let _ = response.into_body().collect().await;
    code
}

fn now() -> i64 {
    Timestamp::now().unix_ns / 1_000_000_000
}

#[test]
fn every_cluster_has_upstreams_roles_and_gets_them_back() {
    block_on(async {
        let api = Api::over(Arc::new(MemoryStore::new()));
        reconcile_policy(&api.core).await.expect("the first start");
        let roles = names(&api, ROLES).await;
        assert!(["cluster-admin", "view", "system:node"].iter().all(|name| roles.contains(&(*name).to_owned())));
        let view = api.call("GET", &format!("{ROLES}/view"), "").await.body;
        assert!(view["rules"].to_string().contains("configmaps") && view["aggregationRule"].is_object(), "{view}");
        let revision = api.store.latest().revision();
        reconcile_policy(&api.core).await.expect("the second start");
        assert_eq!(api.store.latest().revision(), revision, "nothing is missing, so nothing is written");
        assert_eq!(api.call("DELETE", &format!("{ROLES}/view"), "").await.code, 200);
        reconcile_policy(&api.core).await.expect("the third start");
        assert_eq!(names(&api, ROLES).await, roles);
    });
}

#[test]
fn only_an_older_cluster_keeps_its_rights() {
    block_on(async {
        let new = Api::over(Arc::new(MemoryStore::new()));
        reconcile_policy(&new.core).await.expect("a start");
        assert!(!names(&new, BINDINGS).await.iter().any(|name| name.contains("before")));

        let older = Api::over(Arc::new(MemoryStore::new()));
        let namespace = json!({"metadata": {"name": "kube-system"}}).to_string();
        assert_eq!(older.call("POST", "/api/v1/namespaces", &namespace).await.code, 201);
        let secrets = "/api/v1/secrets";
        let guarded = older.guarded().await;
        assert_eq!(status_for(&guarded, "ann", "dev", now() - 7200, secrets).await, 200);
        assert_eq!(status_for(&guarded, "ann", "dev", now() - 3500, secrets).await, 403, "issued after the upgrade");
        assert_eq!(status_for(&guarded, "system:node:n1", "system:nodes", now() - 7200, secrets).await, 403);
        assert_eq!(status_for(&guarded, "system:node:n1", "system:nodes", now() - 7200, "/api/v1/services").await, 200);

        let binding = format!("{BINDINGS}/seaworthy:before-roles");
        assert_eq!(older.call("DELETE", &binding, "").await.code, 200);
        assert_eq!(status_for(&guarded, "ann", "dev", now() - 7200, secrets).await, 403);
        reconcile_policy(&older.core).await.expect("a later start");
        assert_eq!(older.call("GET", &binding, "").await.code, 404, "what was taken away stays away");
    });
}

/// Creates something as a user in a group, and returns the response in short form.
async fn create_as(api: &Api, user: &str, path: &str, body: Value) -> String {
    let headers = [("authorization", "Bearer secret-of-ann"), ("impersonate-user", user)];
    let headers = [&headers[..], &[("content-type", "application/json")]].concat();
    crate::common::brief(&api.send("POST", path, &headers, body.to_string().as_bytes()).await)
}

#[test]
fn users_cannot_grant_permissions_that_they_lack() {
    block_on(async {
        let api = Api::new().await.guarded().await;
        let bind = |name: &str, role: &str, user: &str| {
            json!({
                "metadata": {"name": name},
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
                "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}],
            })
        };
        let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/a/rolebindings";
        let roles = "/apis/rbac.authorization.k8s.io/v1/namespaces/a/roles";
        let headers = [("authorization", "Bearer secret-of-ann"), ("content-type", "application/json")];
        let made = api.send("POST", bindings, &headers, bind("boss", "admin", "eve").to_string().as_bytes()).await;
        assert_eq!(made.code, 201, "{}", made.text);
        assert_eq!(create_as(&api, "eve", bindings, bind("viewer", "view", "tom")).await, "201");
        expect![[r#"
            403 Forbidden: rolebindings.rbac.authorization.k8s.io "root" is forbidden: user "eve" (groups=["system:authenticated"]) is attempting to grant RBAC permissions not currently held:
            {APIGroups:["*"], Resources:["*"], Verbs:["*"]}
            {NonResourceURLs:["*"], Verbs:["*"]}"#]].assert_eq(&create_as(&api, "eve", bindings, bind("root", "cluster-admin", "tom")).await);
        expect![[r#"404 NotFound: clusterroles.rbac.authorization.k8s.io "gone" not found"#]]
            .assert_eq(&create_as(&api, "eve", bindings, bind("lost", "gone", "tom")).await);
        let role = json!({"metadata": {"name": "r"},
            "rules": [{"apiGroups": [""], "resources": ["nodes", "pods"], "verbs": ["get"]}]});
        expect![[r#"
            403 Forbidden: roles.rbac.authorization.k8s.io "r" is forbidden: user "eve" (groups=["system:authenticated"]) is attempting to grant RBAC permissions not currently held:
            {APIGroups:[""], Resources:["nodes"], Verbs:["get"]}"#]].assert_eq(&create_as(&api, "eve", roles, role).await);
    });
}

#[test]
fn raising_a_fence_needs_permission_to_update_its_lease() {
    block_on(async {
        let api = Api::new().await.guarded().await;
        let ann = ("authorization", "Bearer secret-of-ann");
        let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"});
        let binding =
            json!({"metadata": {"name": "eve"}, "roleRef": role, "subjects": [{"kind": "User", "name": "eve"}]});
        let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/a/rolebindings";
        assert_eq!(api.send("POST", bindings, &[ann], binding.to_string().as_bytes()).await.code, 201);
        let create = async |fence| {
            let headers = [ann, ("impersonate-user", "eve"), ("seaworthy-fence", fence)];
            api.send("POST", "/api/v1/namespaces/a/configmaps", &headers, br#"{"metadata":{"name":"c"}}"#).await.code
        };
        assert_eq!([create("kube-system/controllers=999").await, create("a/own=999").await], [403, 201]);
    });
}
