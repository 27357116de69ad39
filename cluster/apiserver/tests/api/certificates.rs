//! Tests of CertificateSigningRequests: requestors, permissions to approve and sign, and immutable fields.

use crate::common::{Answer, Api, brief};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use expect_test::{Expect, expect};
use serde_json::{Value, json};
use simulator::block_on;

const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1";

/// A request that `openssl req` has made for ann.
const ANN: &str = include_str!("request.pem");

fn request(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {
        "request": STANDARD.encode(ANN),
        "signerName": "kubernetes.io/kube-apiserver-client",
        "usages": ["client auth"],
        "username": "somebody-else",
    }})
}

/// Adds a condition to the request `r` through a subresource.
async fn decide(api: &Api, subresource: &str, conditions: Value) -> Answer {
    let body = json!({"status": {"conditions": conditions}}).to_string();
    api.call("PATCH", &format!("{REQUESTS}/r/{subresource}"), &body).await
}

#[test]
fn a_request_records_its_sender_and_decisions_are_immutable() {
    block_on(async {
        let api = Api::new().await;
        let created = api.call("POST", REQUESTS, &request("r").to_string()).await;
        assert_eq!(created.body["spec"]["username"], "system:admin", "{}", created.text);
        assert_eq!(created.body["spec"]["groups"], json!(["system:masters", "system:authenticated"]));

        let approved = json!({"type": "Approved", "status": "True", "reason": "Test"});
        let denied = json!({"type": "Denied", "status": "True"});
        let check = |answer: Answer, expected: Expect| expected.assert_eq(&brief(&answer));
        check(
            decide(&api, "status", json!([approved])).await,
            expect![[
                r#"422 Invalid: CertificateSigningRequest.certificates.k8s.io "r" is invalid: status.conditions: Forbidden: updates may not add a condition of type "Approved""#
            ]],
        );
        check(
            decide(&api, "approval", json!([approved, denied])).await,
            expect![[
                r#"422 Invalid: CertificateSigningRequest.certificates.k8s.io "r" is invalid: status.conditions: Invalid value: "Denied": Approved and Denied conditions are mutually exclusive"#
            ]],
        );
        check(
            decide(&api, "approval", json!([{"type": "Approved", "status": "False"}])).await,
            expect![[
                r#"422 Invalid: CertificateSigningRequest.certificates.k8s.io "r" is invalid: status.conditions[0].status: Unsupported value: "False": supported values: "True""#
            ]],
        );
        let answer = decide(&api, "approval", json!([approved])).await;
        let condition = &answer.body["status"]["conditions"][0];
        assert!(condition["lastUpdateTime"].is_string() && condition["lastTransitionTime"].is_string(), "{condition}");
        check(
            decide(&api, "approval", json!([])).await,
            expect![[
                r#"422 Invalid: CertificateSigningRequest.certificates.k8s.io "r" is invalid: status.conditions: Forbidden: updates may not remove a condition of type "Approved""#
            ]],
        );

        let issue = async |certificate: &str| {
            let body = json!({"status": {"certificate": STANDARD.encode(certificate)}}).to_string();
            api.call("PATCH", &format!("{REQUESTS}/r/status"), &body).await
        };
        check(
            issue("x").await,
            expect![[
                r#"422 Invalid: CertificateSigningRequest.certificates.k8s.io "r" is invalid: status.certificate: Invalid value: "<certificate data>": must contain at least one CERTIFICATE PEM block"#
            ]],
        );
        check(issue(CERTIFICATE).await, expect!["200"]);
        check(
            issue("-----BEGIN CERTIFICATE-----\nMQA=\n-----END CERTIFICATE-----\n").await,
            expect![[
                r#"422 Invalid: CertificateSigningRequest.certificates.k8s.io "r" is invalid: status.certificate: Forbidden: updates may not modify existing certificate content"#
            ]],
        );
    });
}

#[test]
fn approval_needs_permission_for_the_signer() {
    block_on(async {
        let api = Api::new().await;
        assert_eq!(api.call("POST", REQUESTS, &request("r").to_string()).await.code, 201);
        let api = api.guarded().await;
        let rule = |verbs: &[&str], resources: &[&str]| {
            json!({"verbs": verbs, "apiGroups": ["certificates.k8s.io"],
            "resources": resources})
        };
        let as_user = async |user: &str, method: &str, path: &str, body: Value| {
            let mut headers = vec![("authorization", "Bearer secret-of-ann"), ("content-type", "application/json")];
            if !user.is_empty() {
                headers.push(("impersonate-user", user));
            }
            if method == "PATCH" {
                headers[1].1 = "application/merge-patch+json";
            }
            api.send(method, path, &headers, body.to_string().as_bytes()).await
        };
        let subresources = ["certificatesigningrequests/approval", "certificatesigningrequests/status"];
        let role = json!({"metadata": {"name": "decide"}, "rules": [rule(&["patch"], &subresources)]});
        assert_eq!(as_user("", "POST", &format!("{ROLES}/clusterroles"), role).await.code, 201);
        let binding = json!({
            "metadata": {"name": "decide"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "decide"},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "bob"}],
        });
        assert_eq!(as_user("", "POST", &format!("{ROLES}/clusterrolebindings"), binding).await.code, 201);

        let approved = json!({"status": {"conditions": [{"type": "Approved", "status": "True"}]}});
        let certificate = json!({"status": {"certificate": STANDARD.encode(CERTIFICATE)}});
        let (approval, status) = (format!("{REQUESTS}/r/approval"), format!("{REQUESTS}/r/status"));
        expect![[r#"403 Forbidden: certificatesigningrequests.certificates.k8s.io "r" is forbidden: user not permitted to approve requests with signerName "kubernetes.io/kube-apiserver-client""#]]
            .assert_eq(&brief(&as_user("bob", "PATCH", &approval, approved.clone()).await));
        expect![[r#"403 Forbidden: certificatesigningrequests.certificates.k8s.io "r" is forbidden: user not permitted to sign requests with signerName "kubernetes.io/kube-apiserver-client""#]]
            .assert_eq(&brief(&as_user("bob", "PATCH", &status, certificate.clone()).await));
        assert_eq!(as_user("bob", "PATCH", &status, json!({"metadata": {"labels": {"a": "b"}}})).await.code, 200);

        // A permission for the whole domain is sufficient too.
        let mut signers = rule(&["approve", "sign"], &["signers"]);
        signers["resourceNames"] = json!(["kubernetes.io/*"]);
        let rules = json!({"rules": [rule(&["patch"], &subresources), signers]});
        assert_eq!(as_user("", "PATCH", &format!("{ROLES}/clusterroles/decide"), rules).await.code, 200);
        assert_eq!(as_user("bob", "PATCH", &approval, approved).await.code, 200);
        assert_eq!(as_user("bob", "PATCH", &status, certificate).await.code, 200);
    });
}
