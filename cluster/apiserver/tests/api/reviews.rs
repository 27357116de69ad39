//! Tests of reviews in which clients query their own identity and permissions.

use crate::common::{Answer, Api, brief};
use ::http::Request;
use apiserver::{Authenticator, ClusterAuthorizer, Config, ConnectionInfo, Core, MemoryStore, User, handle};
use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use simulator::block_on;
use std::net::SocketAddr;
use std::sync::Arc;

const ACCESS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const RULES: &str = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
const SELF_REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

/// An authenticator that puts every user into this group, and into that of all known users.
struct InGroup(&'static str);

impl Authenticator for InGroup {
    fn authenticate(&self, _: &ConnectionInfo<'_>) -> Result<User, api::Status> {
        const KNOWN: &str = "system:authenticated";
        let groups = if self.0 == KNOWN { vec![KNOWN] } else { vec![self.0, KNOWN] };
        let mut user = User::new("ann", &groups);
        user.extra.insert("example.com/team".to_owned(), vec!["a".to_owned()]);
        Ok(user)
    }
}

async fn post_review(group: &'static str, path: &str, body: &Value) -> Value {
    let config = Config { bootstrap: false, ..Config::new("") };
    let store = Arc::new(MemoryStore::new());
    let authorizer = Arc::new(ClusterAuthorizer::new(store.clone()));
    let core = Arc::new(Core::new(config, store, Arc::new(InGroup(group)), authorizer));
    let body = Bytes::from(body.to_string());
    let request = Request::builder().method("POST").uri(path).body(body).expect("a request");
    let response = handle(&core, &SocketAddr::from(([10, 0, 0, 1], 1_000)).into(), request).await;
    let bytes = response.into_body().collect().await.expect("bodies do not fail").to_bytes();
    serde_json::from_slice(&bytes).expect("answers are JSON")
}

async fn access_review(group: &'static str, spec: Value) -> Value {
    post_review(group, ACCESS, &json!({"spec": spec})).await["status"]["allowed"].clone()
}

#[test]
fn a_review_has_no_table_form() {
    block_on(async {
        let api = Api::new().await;
        let question = json!({"spec": {"nonResourceAttributes": {"path": "/", "verb": "get"}}}).to_string();
        let post = async |accept| api.send("POST", ACCESS, &[("accept", accept)], question.as_bytes()).await;
        assert_eq!(post("application/json;as=Table;v=v1;g=meta.k8s.io").await.code, 406);
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
        assert_eq!(post(kubectl).await.body["kind"], "SelfSubjectAccessReview");
    });
}

#[test]
fn a_self_review_returns_the_user() {
    block_on(async {
        let answer = post_review("system:authenticated", SELF_REVIEWS, &json!({})).await;
        let expected =
            json!({"username": "ann", "groups": ["system:authenticated"], "extra": {"example.com/team": ["a"]}});
        assert_eq!(answer["status"]["userInfo"], expected);
        assert!(answer["metadata"]["creationTimestamp"].is_string());
        assert_eq!(
            (&answer["kind"], &answer["apiVersion"]),
            (&"SelfSubjectReview".into(), &"authentication.k8s.io/v1".into())
        );
    });
}

#[test]
fn access_reviews_agree_with_the_authorizer() {
    block_on(async {
        let pods = json!({"resourceAttributes": {"verb": "create", "resource": "pods", "namespace": "a"}});
        let metrics = json!({"nonResourceAttributes": {"verb": "get", "path": "/metrics"}});
        assert_eq!(access_review("system:authenticated", pods.clone()).await, false);
        assert_eq!(access_review("system:masters", pods).await, true);
        assert_eq!(access_review("system:authenticated", metrics.clone()).await, false);
        assert_eq!(access_review("system:monitoring", metrics).await, true);
        let both = json!({"spec": {"resourceAttributes": {}, "nonResourceAttributes": {}}});
        assert_eq!(post_review("system:masters", ACCESS, &both).await["code"], 422);
        assert_eq!(post_review("system:masters", ACCESS, &json!({})).await["code"], 422);
    });
}

#[test]
fn rules_are_those_of_the_users_role() {
    block_on(async {
        let of = async |group| post_review(group, RULES, &json!({"spec": {"namespace": "a"}})).await["status"].clone();
        let all = of("system:masters").await;
        assert_eq!(all["resourceRules"][0], json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}));
        assert_eq!(all["nonResourceRules"][0], json!({"verbs": ["*"], "nonResourceURLs": ["*"]}));
        let few = of("system:authenticated").await["nonResourceRules"].to_string();
        assert!(few.contains("\"/version\"") && !few.contains("/metrics"), "{few}");
        assert!(of("system:monitoring").await["nonResourceRules"].to_string().contains("/metrics"));
        assert_eq!(post_review("system:masters", RULES, &json!({})).await["code"], 400);
    });
}

#[test]
fn reviews_are_in_discovery_and_support_only_create() {
    block_on(async {
        let api = Api::new().await;
        let get = async |path: &str| -> Answer { api.call("GET", path, "").await };
        let list = get("/apis/authorization.k8s.io/v1").await.body;
        assert_eq!(list["resources"][1]["name"], "selfsubjectaccessreviews");
        assert_eq!(list["resources"][1]["verbs"], json!(["create"]));
        let document = get("/openapi/v3/apis/authorization.k8s.io/v1").await.body;
        assert!(document["paths"][ACCESS]["post"].is_object() && document["paths"][ACCESS].get("get").is_none());
        assert!(document["components"]["schemas"].get("io.k8s.api.authorization.v1.SelfSubjectAccessReview").is_some());
        assert_eq!(brief(&get(ACCESS).await).split(':').next(), Some("405 MethodNotAllowed"));
        assert_eq!(get(&format!("{ACCESS}/a")).await.code, 404);
    });
}

/// prometheus-operator sends reviews in this form. The expected responses are those of Kubernetes 1.34.
#[test]
fn a_subresource_can_be_asked_about_as_part_of_the_resource() {
    block_on(async {
        let open = Api::new().await;
        let group = "rbac.authorization.k8s.io";
        let resources = ["pods/status", "*/scale", "services", "userextras/a/b"];
        let rules = json!([{"apiGroups": [""], "resources": resources, "verbs": ["update"]}]);
        let role = json!({"metadata": {"name": "u"}, "rules": rules});
        let binding = json!({
            "metadata": {"name": "u"},
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "u"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": "u"}],
        });
        open.create(&format!("/apis/{group}/v1/clusterroles"), &role).await;
        open.create(&format!("/apis/{group}/v1/clusterrolebindings"), &binding).await;
        let api = open.guarded().await;
        for (resource, subresource, allowed) in [
            ("pods/status", "", true),
            ("pods", "status", true),
            ("pods", "", false),
            ("pods/status", "x", false),
            ("x", "scale", true),
            ("x/scale", "", false),
            ("services/status", "", false),
            ("services/", "", false),
            ("userextras/a", "b", true),
            ("userextras", "a/b", true),
        ] {
            let asked = json!({"verb": "update", "resource": resource, "subresource": subresource});
            let body = json!({"spec": {"resourceAttributes": asked}}).to_string();
            let headers = [("authorization", "Bearer secret-of-ann"), ("impersonate-user", "u")];
            let answer = api.send("POST", ACCESS, &headers, body.as_bytes()).await;
            assert_eq!(answer.body["status"]["allowed"], allowed, "{asked}: {}", answer.text);
        }
    });
}
