//! The lifecycle of ServiceAccounts, their tokens, and the root certificate in each namespace.

use crate::behaviour::table;
use crate::checks::{has_version, is_newer};
use crate::containers::name_of;
use crate::context::{Context, SOON};
use crate::failure::{Failure, Outcome, ensure, equal};
use crate::manifests::{config_map, one_shot, shell};
use crate::objects::Patch;
use crate::servers::SOCAT;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rt::tls::ForeignKey;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "ServiceAccounts should run through the lifecycle of a ServiceAccount" => an_account_can_be_managed,
    "ServiceAccounts should guarantee kube-root-ca.crt exist in any namespace"
        => each_namespace_has_the_root_certificate,
    "ServiceAccounts should update a ServiceAccount" => an_account_can_be_updated,
    "ServiceAccounts should mount an API token into pods" => a_container_has_its_own_token,
    "ServiceAccounts should allow opting out of API token automount" => a_pod_can_opt_out_of_its_token,
    "ServiceAccounts should mount projected service account token" => a_volume_has_a_token,
    "ServiceAccounts should create a serviceAccountToken and ensure a successful TokenReview"
        => a_token_is_created_and_reviewed,
    "ServiceAccounts ServiceAccountIssuerDiscovery should support OIDC discovery of service account issuer"
        => the_issuer_of_a_token_can_be_discovered,
}

const EVENT_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout for the root certificate to be published.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(30);

fn account(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}})
}

async fn an_account_can_be_managed(context: &Context) -> Outcome {
    let accounts = context.objects("v1", "serviceaccounts");
    let mut new = account("account");
    new["metadata"]["labels"] = json!({"test-account": "true"});
    let created = accounts.create(&new).await?;
    has_version(&created)?;
    let read = accounts.get("account").await?;
    equal("the UID", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;

    let mut watch = accounts.watch("labelSelector=test-account=true&timeoutSeconds=180").await?;
    watch.until("is ADDED", EVENT_TIMEOUT, |event| event.kind == "ADDED").await?;
    let patch = json!({"automountServiceAccountToken": false});
    let patched = accounts.patch("account", Patch::Strategic, &patch).await?;
    is_newer(&patched, &created)?;
    watch.until("is MODIFIED", EVENT_TIMEOUT, |event| event.kind == "MODIFIED").await?;

    let everywhere = context.cluster("v1", "serviceaccounts").list("?labelSelector=test-account=true").await?;
    let is = |account: &Value| {
        account["metadata"]["name"] == "account"
            && account["metadata"]["namespace"] == context.namespace()
            && account["automountServiceAccountToken"] == false
    };
    ensure(everywhere.iter().any(is), "the patched account is not listed in all namespaces")?;
    accounts.delete_all("").await?;
    watch.until("is DELETED", EVENT_TIMEOUT, |event| event.kind == "DELETED").await.map(drop)
}

async fn each_namespace_has_the_root_certificate(context: &Context) -> Outcome {
    const NAME: &str = "kube-root-ca.crt";
    let maps = context.objects("v1", "configmaps");
    maps.wait_for(NAME, "exists", PUBLISH_TIMEOUT, |_| true).await?;
    maps.delete_with(NAME, &json!({"gracePeriodSeconds": 0})).await?;
    maps.wait_for(NAME, "exists again", PUBLISH_TIMEOUT, |_| true).await?;
    maps.replace(&config_map(NAME, &Value::Null, &json!({"ca.crt": ""}))).await?;
    let has_certificate = |map: &Value| map["data"]["ca.crt"].as_str().is_some_and(|text| !text.is_empty());
    maps.wait_for(NAME, "has a certificate again", PUBLISH_TIMEOUT, has_certificate).await.map(drop)
}

async fn an_account_can_be_updated(context: &Context) -> Outcome {
    let accounts = context.objects("v1", "serviceaccounts");
    let mut new = account("account");
    new["automountServiceAccountToken"] = false.into();
    let created = accounts.create(&new).await?;
    equal("whether tokens are mounted at first", &created["automountServiceAccountToken"], false)?;
    let mount = |account: &mut Value| account["automountServiceAccountToken"] = true.into();
    let updated = accounts.change("account", mount).await?;
    equal("whether tokens are mounted after the update", &updated["automountServiceAccountToken"], true)
}

/// Directory in which containers find their token.
const TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

async fn review(context: &Context, token: &str) -> Outcome<Value> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}});
    let reviewed = context.cluster("authentication.k8s.io/v1", "tokenreviews").create(&review).await?;
    Ok(reviewed["status"].clone())
}

async fn a_container_has_its_own_token(context: &Context) -> Outcome {
    context.objects("v1", "serviceaccounts").create(&account("mount-test")).await?;
    let mut pod = one_shot("pod", &[shell("test", "sleep 100000")], &[]);
    pod["spec"]["serviceAccountName"] = json!("mount-test");
    let pod = context.run_pod(&pod).await?;
    let read = async |file: &str| context.shell("pod", "test", &format!("cat {TOKEN}/{file}")).await;
    let roots = context.objects("v1", "configmaps").get("kube-root-ca.crt").await?;
    equal("the certificate authority", &json!(read("ca.crt").await?), roots["data"]["ca.crt"].clone())?;
    equal("the namespace", &json!(read("namespace").await?), context.namespace())?;

    let status = review(context, &read("token").await?).await?;
    equal("the token is valid", &status["authenticated"], true)?;
    equal("the error", &json!(status["error"].as_str().unwrap_or_default()), "")?;
    let user = &status["user"];
    equal("the user", &user["username"], format!("system:serviceaccount:{}:mount-test", context.namespace()))?;
    let groups = user["groups"].as_array().cloned().unwrap_or_default();
    for group in [
        "system:authenticated".to_owned(),
        "system:serviceaccounts".to_owned(),
        format!("system:serviceaccounts:{}", context.namespace()),
    ] {
        ensure(groups.contains(&json!(group)), format!("the user is not in {group}, but in {groups:?}"))?;
    }
    let node = context.cluster("v1", "nodes").get(pod["spec"]["nodeName"].as_str().unwrap_or_default()).await?;
    let extra = |name: &str| user["extra"][format!("authentication.kubernetes.io/{name}")].clone();
    let id = extra("credential-id");
    let is_id =
        id.as_array().is_some_and(|ids| ids.len() == 1) && id[0].as_str().is_some_and(|id| id.starts_with("JTI="));
    ensure(is_id, format!("the credential's ID is {id}"))?;
    for (name, expected) in [
        ("pod-name", &pod["metadata"]["name"]),
        ("pod-uid", &pod["metadata"]["uid"]),
        ("node-name", &node["metadata"]["name"]),
        ("node-uid", &node["metadata"]["uid"]),
    ] {
        equal(name, &extra(name), json!([expected]))?;
    }
    Ok(())
}

async fn a_pod_can_opt_out_of_its_token(context: &Context) -> Outcome {
    let accounts = context.objects("v1", "serviceaccounts");
    for (name, mounts) in [("mount", true), ("nomount", false)] {
        let mut account = account(name);
        account["automountServiceAccountToken"] = json!(mounts);
        accounts.create(&account).await?;
    }
    for (account, own, expected) in [
        ("default", None, true),
        ("mount", None, true),
        ("nomount", None, false),
        ("default", Some(true), true),
        ("mount", Some(true), true),
        ("nomount", Some(true), true),
        ("default", Some(false), false),
        ("mount", Some(false), false),
        ("nomount", Some(false), false),
    ] {
        let name = format!("pod-{account}-{}", own.map_or("unset".to_owned(), |own: bool| own.to_string()));
        let mut pod = one_shot(&name, &[shell("token-test", "sleep 1000000")], &[]);
        pod["spec"]["serviceAccountName"] = json!(account);
        if let Some(own) = own {
            pod["spec"]["automountServiceAccountToken"] = json!(own);
        }
        let pod = context.objects("v1", "pods").create(&pod).await?;
        let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array().cloned().unwrap_or_default();
        let has_token = mounts.iter().any(|mount| mount["mountPath"] == TOKEN);
        equal(&format!("{} has a token", name_of(&pod)), &json!(has_token), expected)?;
    }
    Ok(())
}

/// Returns a volume with a token.
fn token_volume(token: Value) -> Value {
    json!({"name": "token", "projected": {"sources": [{"serviceAccountToken": token}]}})
}

/// Returns whether a text is a JSON Web Token.
fn is_token(text: &str) -> bool {
    let parts: Vec<&str> = text.trim_end().split('.').collect();
    let is_encoded =
        |part: &&str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_=".contains(c));
    parts.len() == 3 && parts.iter().all(is_encoded)
}

async fn a_volume_has_a_token(context: &Context) -> Outcome {
    let mut container = shell("reader", "cat /test-volume/token");
    container["volumeMounts"] = json!([{"name": "token", "mountPath": "/test-volume", "readOnly": true}]);
    let pod = one_shot("reader", &[container], &[token_volume(json!({"path": "token", "expirationSeconds": 3600}))]);
    let token = context.output_of(&pod, "").await?;
    ensure(is_token(&token), format!("the file is no token: {token:?}"))
}

async fn a_token_is_created_and_reviewed(context: &Context) -> Outcome {
    let accounts = context.objects("v1", "serviceaccounts");
    let created = accounts.create(&account("e2e-sa")).await?;
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let token = accounts.create_sub(name_of(&created), "token", &request).await?;
    let token = token["status"]["token"].as_str().ok_or_else(|| Failure::from("there is no token"))?;
    let status = review(context, token).await?;
    equal("the token is valid", &status["authenticated"], true)?;
    equal("the error", &json!(status["error"].as_str().unwrap_or_default()), "")
}

async fn the_issuer_of_a_token_can_be_discovered(context: &Context) -> Outcome {
    const AUDIENCE: &str = "oidc-discovery-test";
    const ROLE: &str = "system:service-account-issuer-discovery";
    let bindings = context.cluster("rbac.authorization.k8s.io/v1", "clusterrolebindings");
    let name = format!("{}-{ROLE}", context.namespace());
    let subject = json!({"kind": "ServiceAccount", "name": "default", "namespace": context.namespace()});
    let role = json!({"kind": "ClusterRole", "name": ROLE, "apiGroup": "rbac.authorization.k8s.io"});
    let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": {"name": name}, "subjects": [subject], "roleRef": role});
    bindings.create(&binding).await?;
    let outcome = discover(context, AUDIENCE).await;
    bindings.delete(&name).await?;
    outcome
}

/// Reads a pod's token, and uses it to fetch the discovery document and the keys that verify the token.
async fn discover(context: &Context, audience: &str) -> Outcome {
    let mut container = shell("validator", "sleep 1000000");
    container["image"] = json!(SOCAT);
    container["volumeMounts"] = json!([{"name": "token", "mountPath": "/var/run/secrets/tokens", "readOnly": true}]);
    let token = json!({"path": "sa-token", "expirationSeconds": 600, "audience": audience});
    context.run_pod(&one_shot("validator", &[container], &[token_volume(token)])).await?;
    let token = context.shell("validator", "", "cat /var/run/secrets/tokens/sa-token").await?;
    ensure(is_token(&token), format!("the file is no token: {token:?}"))?;
    let part = |at: usize| {
        let part = token.trim_end().split('.').nth(at).unwrap_or_default();
        serde_json::from_slice::<Value>(&decode(part)).map_err(|error| Failure::from(format!("the token: {error}")))
    };
    let (head, claims) = (part(0)?, part(1)?);
    equal("the audience", &claims["aud"], json!([audience]))?;
    let user = format!("system:serviceaccount:{}:default", context.namespace());
    equal("the subject", &claims["sub"], user)?;

    // Runs in the pod, which trusts only the cluster's CA.
    let get = async |url: &str| -> Outcome<Value> {
        let rest = url.strip_prefix("https://").ok_or_else(|| Failure::from(format!("{url:?} is not secured")))?;
        let (server, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = match server.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port),
            _ => (server, "443"),
        };
        let name = host.trim_matches(['[', ']']);
        // The server closes the connection as soon as the input ends.
        let script = format!(
            "(printf 'GET {path} HTTP/1.0\\r\\nHost: {server}\\r\\nAuthorization: Bearer %s\\r\\n\\r\\n' \
             \"$(cat {TOKEN}/token)\"; sleep 3) | \
             socat - OPENSSL:{host}:{port},cafile={TOKEN}/ca.crt,commonname={name}"
        );
        let mut wait = context.wait(&format!("the pod may read {url}"), SOON);
        loop {
            let answer = context.exec("validator", "", &["/bin/sh", "-c", &script]).await?;
            let (head, body) = answer.stdout.split_once("\r\n\r\n").unwrap_or_default();
            match serde_json::from_str(body) {
                Ok(document) if head.contains(" 200 ") => return Ok(document),
                _ => wait.again_after(&json!([answer.stdout, answer.stderr])).await?,
            }
        }
    };
    let issuer = claims["iss"].as_str().unwrap_or_default();
    let discovered = get(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))).await?;
    equal("the issuer", &discovered["issuer"], issuer)?;
    let algorithms = discovered["id_token_signing_alg_values_supported"].as_array().cloned().unwrap_or_default();
    ensure(algorithms.contains(&head["alg"]), format!("{} is not among {algorithms:?}", head["alg"]))?;
    let keys = get(discovered["jwks_uri"].as_str().unwrap_or_default()).await?;
    let key = keys["keys"].as_array().and_then(|keys| keys.iter().find(|key| key["kid"] == head["kid"]));
    let key = key.ok_or_else(|| Failure::from(format!("the token's key is not published: {keys}")))?;
    let (signed, signature) = token.trim_end().rsplit_once('.').unwrap_or_default();
    let algorithm = head["alg"].as_str().unwrap_or_default();
    let is_signed = public_key(key).is_some_and(|key| key.verifies(algorithm, signed.as_bytes(), &decode(signature)));
    ensure(is_signed, format!("the published key has not signed the token: {key}"))
}

fn public_key(key: &Value) -> Option<ForeignKey> {
    let number = |name: &str| key[name].as_str().map(decode);
    match (key["kty"].as_str()?, key["crv"].as_str()) {
        ("RSA", _) => Some(ForeignKey::Rsa { n: number("n")?, e: number("e")? }),
        ("EC", Some("P-256")) => Some(ForeignKey::P256 { x: number("x")?, y: number("y")? }),
        ("EC", Some("P-384")) => Some(ForeignKey::P384 { x: number("x")?, y: number("y")? }),
        _ => None,
    }
}

/// Decodes URL-safe base64. Returns no bytes for invalid input.
fn decode(text: &str) -> Vec<u8> {
    URL_SAFE_NO_PAD.decode(text).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_three_parts() {
        assert!(is_token("aA0-.b_=.c\n") && !is_token("a.b") && !is_token("a..c"));
    }
}
