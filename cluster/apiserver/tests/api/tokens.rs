//! Tests of service account tokens, from their creation to their invalidation.

use crate::common::{Answer, Api, brief, pod};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use expect_test::{Expect, expect};
use serde_json::{Value, json};
use simulator::block_on;

const ACCOUNTS: &str = "/api/v1/namespaces/a/serviceaccounts";
const SELF_REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

/// Requests a token for the service account `robot`, and creates the account if needed.
async fn request(api: &Api, spec: Value) -> Answer {
    api.call("POST", ACCOUNTS, r#"{"metadata":{"name":"robot"}}"#).await;
    api.call("POST", &format!("{ACCOUNTS}/robot/token"), &json!({"spec": spec}).to_string()).await
}

async fn token(api: &Api, spec: Value) -> String {
    let answer = request(api, spec).await;
    assert_eq!(answer.code, 201, "{}", answer.text);
    answer.body["status"]["token"].as_str().expect("a token").to_owned()
}

/// Requests a self review with a token, which returns its user.
async fn self_review(api: &Api, token: &str) -> Answer {
    let authorization = format!("Bearer {token}");
    api.send("POST", SELF_REVIEWS, &[("authorization", &authorization), ("content-type", "application/json")], b"{}")
        .await
}

/// Returns the claims in a token, without verifying its signature.
fn claims(token: &str) -> Value {
    let claims = token.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok()).expect("three parts");
    serde_json::from_slice(&claims).expect("claims are JSON")
}

async fn uid(api: &Api, path: &str) -> Value {
    api.call("GET", path, "").await.body["metadata"]["uid"].clone()
}

#[test]
fn a_token_identifies_its_service_account() {
    block_on(async {
        let api = Api::new().await;
        let answer = request(&api, json!({})).await;
        assert_eq!(answer.body["kind"], "TokenRequest");
        let issuer = "https://kubernetes.default.svc.cluster.local";
        assert_eq!(answer.body["spec"], json!({"audiences": [issuer], "expirationSeconds": 3600}));
        let token = answer.body["status"]["token"].as_str().unwrap();
        let claims = claims(token);
        let account = uid(&api, &format!("{ACCOUNTS}/robot")).await;
        assert_eq!(
            claims["kubernetes.io"],
            json!({"namespace": "a", "serviceaccount": {"name": "robot", "uid": account}})
        );
        assert_eq!((&claims["iss"], &claims["aud"]), (&json!(issuer), &json!([issuer])));
        assert_eq!(claims["sub"], "system:serviceaccount:a:robot");
        assert_eq!(claims["exp"].as_i64().unwrap() - claims["iat"].as_i64().unwrap(), 3600);
        assert_eq!(
            self_review(&api, token).await.body["status"]["userInfo"],
            json!({
                "username": "system:serviceaccount:a:robot",
                "uid": account,
                "groups": ["system:serviceaccounts", "system:serviceaccounts:a", "system:authenticated"],
                "extra": {
                    "authentication.kubernetes.io/credential-id": [format!("JTI={}", claims["jti"].as_str().unwrap())],
                },
            })
        );
    });
}

#[test]
fn a_pod_token_names_its_node_and_has_an_extended_lifetime() {
    block_on(async {
        let api = Api::new().await;
        api.call("POST", ACCOUNTS, r#"{"metadata":{"name":"robot"}}"#).await;
        let node = api.call("POST", "/api/v1/nodes", r#"{"metadata":{"name":"n1"}}"#).await;
        let mut pod: Value = serde_json::from_str(&pod("p")).unwrap();
        pod["spec"]["serviceAccountName"] = "robot".into();
        let created = api.call("POST", "/api/v1/namespaces/a/pods", &pod.to_string()).await;
        let bind = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n1"}});
        assert_eq!(api.call("POST", "/api/v1/namespaces/a/pods/p/binding", &bind.to_string()).await.code, 201);
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": created.body["metadata"]["uid"]});
        let token = token(&api, json!({"expirationSeconds": 3607, "boundObjectRef": bound})).await;
        let claims = claims(&token);
        let says = &claims["kubernetes.io"];
        assert_eq!(says["pod"], json!({"name": "p", "uid": created.body["metadata"]["uid"]}));
        assert_eq!(says["node"], json!({"name": "n1", "uid": node.body["metadata"]["uid"]}));
        let issued = claims["iat"].as_i64().unwrap();
        assert_eq!(says["warnafter"].as_i64().unwrap() - issued, 3607);
        assert_eq!(claims["exp"].as_i64().unwrap() - issued, 31_536_000);
        let extra = &self_review(&api, &token).await.body["status"]["userInfo"]["extra"];
        assert_eq!(extra["authentication.kubernetes.io/pod-name"], json!(["p"]));
        assert_eq!(extra["authentication.kubernetes.io/node-name"], json!(["n1"]));
    });
}

fn check(spec: Value, expected: Expect) {
    block_on(async {
        let api = Api::new().await;
        api.call("POST", "/api/v1/namespaces/a/pods", &pod("p")).await;
        api.call("POST", "/api/v1/namespaces/a/secrets", r#"{"metadata":{"name":"s"}}"#).await;
        expected.assert_eq(&brief(&request(&api, spec).await));
    });
}

#[test]
fn requests_that_cannot_be_fulfilled_are_refused_in_upstreams_words() {
    check(
        json!({"expirationSeconds": 599}),
        expect![[
            r#"422 Invalid: TokenRequest.authentication.k8s.io "" is invalid: spec.expirationSeconds: Invalid value: 599: may not specify a duration less than 10 minutes"#
        ]],
    );
    check(
        json!({"expirationSeconds": 4_294_967_297_i64}),
        expect![[
            r#"422 Invalid: TokenRequest.authentication.k8s.io "" is invalid: spec.expirationSeconds: Invalid value: 4294967297: may not specify a duration larger than 2^32 seconds"#
        ]],
    );
    let to = |kind: &str, name: &str| {
        json!({"boundObjectRef": {"apiVersion": "v1", "kind": kind, "name": name,
        "uid": "x"}})
    };
    check(to("Pod", "q"), expect![[r#"404 NotFound: pods "q" not found"#]]);
    check(
        to("Pod", "p"),
        expect![[
            r#"400 BadRequest: cannot bind token for serviceaccount "robot" to pod running with different serviceaccount name."#
        ]],
    );
    check(
        to("Secret", "s"),
        expect![[
            r#"409 Conflict: Operation cannot be fulfilled on Secret "s": the UID in the bound object reference (x) does not match the UID in record. The object might have been deleted and then recreated"#
        ]],
    );
    check(to("ConfigMap", "c"), expect!["400 BadRequest: cannot bind token to object of type /v1, Kind=ConfigMap"]);
}

#[test]
fn a_token_is_invalidated_with_its_bound_objects() {
    block_on(async {
        let api = Api::new().await;
        let secret = "/api/v1/namespaces/a/secrets";
        let account = format!("{ACCOUNTS}/robot");
        let bound = json!({"boundObjectRef": {"apiVersion": "v1", "kind": "Secret", "name": "s"}});
        for (collection, path, spec) in [(ACCOUNTS, &*account, json!({})), (secret, &*format!("{secret}/s"), bound)] {
            api.call("POST", secret, r#"{"metadata":{"name":"s"}}"#).await;
            let token = token(&api, spec).await;
            assert_eq!(self_review(&api, &token).await.code, 201);
            assert_eq!(api.call("DELETE", path, "").await.code, 200);
            assert_eq!(brief(&self_review(&api, &token).await), "401 Unauthorized: Unauthorized");
            // Another object of the same name does not make the token valid again.
            let name = path.rsplit('/').next().unwrap();
            let again = json!({"metadata": {"name": name}}).to_string();
            assert_eq!(api.call("POST", collection, &again).await.code, 201);
            assert_eq!(self_review(&api, &token).await.code, 401);
        }
    });
}

#[test]
fn a_token_for_another_audience_is_refused() {
    block_on(async {
        let api = Api::new().await;
        let token = token(&api, json!({"audiences": ["vault"]})).await;
        assert_eq!(claims(&token)["aud"], json!(["vault"]));
        assert_eq!(self_review(&api, &token).await.code, 401);
    });
}

/// Sends a request with `token`.
async fn send(api: &Api, token: &str, method: &str, path: &str, body: &Value) -> Answer {
    let authorization = format!("Bearer {token}");
    let headers = [("authorization", &*authorization), ("content-type", "application/json")];
    api.send(method, path, &headers, body.to_string().as_bytes()).await
}

#[test]
fn a_service_account_has_the_permissions_of_its_roles() {
    block_on(async {
        let api = Api::new().await;
        let token = token(&api, json!({})).await;
        let guarded = api.guarded().await;
        let get = async |path: &str| send(&guarded, &token, "GET", path, &Value::Null).await;
        assert_eq!(get("/apis").await.code, 200);
        let pods = "/api/v1/namespaces/a/pods";
        assert_eq!(
            brief(&get(pods).await),
            "403 Forbidden: pods is forbidden: User \"system:serviceaccount:a:robot\" cannot list resource \"pods\" \
             in API group \"\" in the namespace \"a\""
        );
        bind(&guarded, "view").await;
        assert_eq!(get(pods).await.code, 200);
        for path in ["/api/v1/namespaces/a/secrets", "/api/v1/namespaces/default/pods", "/api/v1/pods", "/api/v1/nodes"]
        {
            assert_eq!(get(path).await.code, 403, "{path}");
        }
        let map = json!({"metadata": {"name": "c"}});
        assert_eq!(send(&guarded, &token, "POST", "/api/v1/namespaces/a/configmaps", &map).await.code, 403);
        let rules = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
        let own = send(&guarded, &token, "POST", rules, &json!({"spec": {"namespace": "a"}})).await.text;
        assert!(own.contains("\"pods/status\"") && own.contains("\"watch\"") && !own.contains("secrets"), "{own}");
        let other = send(&guarded, &token, "POST", rules, &json!({"spec": {"namespace": "default"}})).await.text;
        assert!(other.contains("selfsubjectreviews") && !other.contains("\"pods\""), "{other}");
    });
}

/// Binds a ClusterRole to the service account `robot` in its namespace.
async fn bind(guarded: &Api, role: &str) {
    let binding = json!({
        "metadata": {"name": role},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "ServiceAccount", "name": "robot", "namespace": "a"}],
    });
    let path = "/apis/rbac.authorization.k8s.io/v1/namespaces/a/rolebindings";
    let made = send(guarded, "secret-of-ann", "POST", path, &binding).await;
    assert_eq!(made.code, 201, "{}", made.text);
}

const TOKEN_REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";

#[test]
fn a_token_review_returns_the_user() {
    block_on(async {
        let api = Api::new().await;
        let token = token(&api, json!({"audiences": ["vault", "https://kubernetes.default.svc.cluster.local"]})).await;
        let guarded = api.guarded().await;
        let ask = async |token: &str, audiences: &[&str]| {
            let question = json!({"spec": {"token": token, "audiences": audiences}});
            send(&guarded, "secret-of-ann", "POST", TOKEN_REVIEWS, &question).await
        };
        let status = ask(&token, &["vault"]).await.body["status"].clone();
        assert_eq!((&status["authenticated"], &status["audiences"]), (&json!(true), &json!(["vault"])));
        assert_eq!(status["user"]["username"], "system:serviceaccount:a:robot");
        assert_eq!(ask("secret-of-ann", &[]).await.body["status"]["user"]["username"], "ann");
        for (token, audiences, why) in [
            ("x", &[][..], "invalid bearer token"),
            ("secret-of-ann", &["vault"], "invalid bearer token"),
            (&token, &["you"], "is invalid for the target audiences"),
        ] {
            let status = ask(token, audiences).await.body["status"].clone();
            let error = status["error"].as_str().unwrap();
            assert!(status.get("authenticated").is_none() && error.contains(why), "{status}");
        }
        assert_eq!(brief(&ask("", &[]).await), "400 BadRequest: token is required for TokenReview in authentication");
        let question = json!({"spec": {"token": token}});
        assert_eq!(send(&guarded, &token, "POST", TOKEN_REVIEWS, &question).await.code, 403);
    });
}

#[test]
fn a_subject_access_review_checks_another_user() {
    block_on(async {
        let api = Api::new().await;
        token(&api, json!({})).await;
        let guarded = api.guarded().await;
        bind(&guarded, "view").await;
        let ask = async |spec: Value| {
            let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
            send(&guarded, "secret-of-ann", "POST", path, &json!({"spec": spec})).await
        };
        let robot = "system:serviceaccount:a:robot";
        let list = |resource: &str| {
            let asked = json!({"verb": "list", "resource": resource, "namespace": "a"});
            json!({"user": robot, "groups": ["system:serviceaccounts"], "resourceAttributes": asked})
        };
        assert_eq!(ask(list("pods")).await.body["status"]["allowed"], true);
        assert_eq!(ask(list("secrets")).await.body["status"]["allowed"], false);
        expect![[r#"422 Invalid: SubjectAccessReview.authorization.k8s.io "" is invalid: spec.user: Invalid value: "": at least one of user or group must be specified"#]]
            .assert_eq(&brief(&ask(json!({"nonResourceAttributes": {"verb": "get", "path": "/"}})).await));
    });
}

#[test]
fn the_public_key_is_discoverable() {
    block_on(async {
        let api = Api::new().await;
        let token = token(&api, json!({})).await;
        let configuration = api.call("GET", "/.well-known/openid-configuration", "").await.body;
        assert_eq!(configuration["issuer"], claims(&token)["iss"]);
        assert!(configuration["jwks_uri"].as_str().unwrap().ends_with("/openid/v1/jwks"));
        let keys = api.call("GET", "/openid/v1/jwks", "").await;
        assert_eq!(keys.headers["content-type"], "application/jwk-set+json");
        let key = &keys.body["keys"][0];
        assert_eq!((&key["kty"], &key["alg"], &key["crv"]), (&json!("EC"), &json!("ES256"), &json!("P-256")));
        let header = URL_SAFE_NO_PAD.decode(token.split('.').next().unwrap()).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&header).unwrap(), json!({"alg": "ES256", "kid": key["kid"]}));
    });
}
