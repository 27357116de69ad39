//! Bootstrap tokens, with which new nodes and the cluster authenticate each other: Secrets `bootstrap-token-ID` in
//! `kube-system`. Upstream's `bootstrapsigner` and `tokencleaner`.
//!
//! ```text
//! public ConfigMap kube-public/cluster-info ── signed by each token ─▶ jws-kubeconfig-ID: token holders verify it
//! ```

use api::core::v1::{ConfigMap, Secret};
use api::{ObjectExt, Timestamp};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::{Caches, Key, Now, Plan, Row, Watch, Write};
use hmac_sha256::HMAC;
use std::collections::BTreeMap;
use std::time::Duration;

const TYPE: &str = "bootstrap.kubernetes.io/token";
const NAMESPACE: &str = "kube-system";
const SECRET_PREFIX: &str = "bootstrap-token-";
const SIGNATURE_PREFIX: &str = "jws-kubeconfig-";
/// Namespace and name of the ConfigMap that is signed, and the key in it.
const INFO: (&str, &str, &str) = ("kube-public", "cluster-info", "kubeconfig");

/// Creates the controller that signs `cluster-info`. It has a single key.
pub fn signer() -> Row {
    let watches = || {
        let info = || vec![Key::new(INFO.0, INFO.1)];
        let of_token = move |_: &Caches, secret: &Secret| if is_token(secret) { info() } else { Vec::new() };
        let of_map = move |_: &Caches, map: &ConfigMap| {
            if (map.namespace(), map.name()) == (INFO.0, INFO.1) { info() } else { Vec::new() }
        };
        vec![Watch::map::<ConfigMap>(of_map), Watch::map::<Secret>(of_token)]
    };
    let reconcile = |caches: &Caches, key: &Key, now: Now| {
        let tokens: Vec<&Secret> = caches.list::<Secret>(NAMESPACE).map(|secret| &**secret).collect();
        let info = caches.get::<ConfigMap>(&key.namespace, &key.name);
        info.map_or_else(Plan::nothing, |info| sign(info, &tokens, now.wall))
    };
    Row { name: "bootstrap-signer-controller", watches, reconcile }
}

/// Creates the controller that deletes expired tokens. Its keys are Secrets.
pub fn cleaner() -> Row {
    let watches = || {
        let own = |_: &Caches, secret: &Secret| if is_token(secret) { vec![Key::of(secret)] } else { Vec::new() };
        vec![Watch::map::<Secret>(own)]
    };
    let reconcile = |caches: &Caches, key: &Key, now: Now| {
        let secret = caches.get::<Secret>(&key.namespace, &key.name);
        secret.map_or_else(Plan::nothing, |secret| clean(secret, now.wall))
    };
    Row { name: "token-cleaner-controller", watches, reconcile }
}

fn is_token(secret: &Secret) -> bool {
    secret.type_.as_deref() == Some(TYPE) && secret.namespace() == NAMESPACE
}

/// Returns a value in a token's Secret, or an empty string.
fn value<'a>(secret: &'a Secret, key: &str) -> &'a str {
    let value = secret.data.as_ref().and_then(|data| data.get(key));
    value.and_then(|value| std::str::from_utf8(&value.0).ok()).unwrap_or_default()
}

/// Returns the seconds until a token expires, or `None` if it never does. An invalid time counts as expired.
fn seconds_left(secret: &Secret, now: Timestamp) -> Option<i64> {
    let expiration = value(secret, "expiration");
    let until = |time: Timestamp| time.as_second() - now.as_second();
    (!expiration.is_empty()).then(|| expiration.parse().map_or(0, until))
}

/// Plans the signatures of `cluster-info` by the tokens that are valid for signing.
fn sign(info: &ConfigMap, secrets: &[&Secret], now: Timestamp) -> Plan {
    let mut data = info.data.clone().unwrap_or_default();
    let Some(content) = data.get(INFO.2).cloned() else { return Plan::nothing() };
    data.retain(|key, _| !key.starts_with(SIGNATURE_PREFIX));
    let mut plan = Plan::nothing();
    for secret in secrets.iter().filter(|secret| is_token(secret)) {
        let (id, key) = (value(secret, "token-id"), value(secret, "token-secret"));
        let left = seconds_left(secret, now);
        let is_named = !id.is_empty() && secret.name().strip_prefix(SECRET_PREFIX) == Some(id);
        if is_named
            && !key.is_empty()
            && value(secret, "usage-bootstrap-signing") == "true"
            && left.is_none_or(|left| left > 0)
        {
            data.insert(format!("{SIGNATURE_PREFIX}{id}"), signature(&content, id, key));
            left.into_iter().for_each(|left| plan.requeue(Duration::from_secs(left.unsigned_abs())));
        }
    }
    if info.data.as_ref() != Some(&data) {
        plan.writes.push(Write::update(&ConfigMap { data: Some(data), ..info.clone() }));
    }
    plan
}

/// Returns a JSON Web Signature without its content (RFC 7515, appendix F).
fn signature(content: &str, id: &str, key: &str) -> String {
    let header = BTreeMap::from([("alg", "HS256"), ("kid", id)]);
    let header = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&header).expect("texts have a form in JSON"));
    let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(content));
    format!("{header}..{}", URL_SAFE_NO_PAD.encode(HMAC::mac(signed, key)))
}

/// Plans the deletion of a token when it expires.
fn clean(secret: &Secret, now: Timestamp) -> Plan {
    match seconds_left(secret, now).filter(|_| is_token(secret) && !secret.is_terminating()) {
        None => Plan::nothing(),
        Some(left) if left <= 0 => {
            mark::sometimes!("expired bootstrap token removed");
            Plan::write(Write::delete(secret))
        }
        Some(left) => {
            let mut plan = Plan::nothing();
            plan.requeue(Duration::from_secs(left.unsigned_abs()));
            plan
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Fake;
    use api::{ByteString, ObjectMeta};

    /// Creates the token `abcdef.0123456789abcdef` with these additional values.
    fn token(values: &[(&str, &str)]) -> Secret {
        let own = [("token-id", "abcdef"), ("token-secret", "0123456789abcdef"), ("usage-bootstrap-signing", "true")];
        let data =
            own.iter().chain(values).map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec())));
        let metadata = ObjectMeta {
            name: Some("bootstrap-token-abcdef".to_owned()),
            namespace: Some(NAMESPACE.to_owned()),
            ..ObjectMeta::default()
        };
        Secret { metadata, type_: Some(TYPE.to_owned()), data: Some(data.collect()), ..Secret::default() }
    }

    #[test]
    fn cluster_info_is_signed_by_the_existing_tokens() {
        let mut fake = Fake::new();
        let metadata =
            ObjectMeta { name: Some(INFO.1.to_owned()), namespace: Some(INFO.0.to_owned()), ..ObjectMeta::default() };
        let data =
            [(INFO.2, "content"), ("jws-kubeconfig-gone00", "x")].map(|(key, text)| (key.to_owned(), text.to_owned()));
        fake.put(ConfigMap { metadata, data: Some(data.into()), ..ConfigMap::default() });
        let mut signed = |token: Secret| {
            fake.put(token);
            fake.settle(|caches, wall| {
                (signer().reconcile)(caches, &Key::new(INFO.0, INFO.1), Now { wall, monotonic: Duration::ZERO })
            });
            let data = fake.caches.get::<ConfigMap>(INFO.0, INFO.1).unwrap().data.clone().unwrap();
            data.into_keys().filter(|key| key != INFO.2).collect::<String>()
        };
        assert_eq!(signed(token(&[])), "jws-kubeconfig-abcdef");
        assert_eq!(signed(token(&[("usage-bootstrap-signing", "false")])), "");
        assert_eq!(signed(token(&[("token-id", "000000")])), "");
        assert_eq!(signed(token(&[("expiration", "1970-01-01T00:00:00Z")])), "");
        assert_ne!(signed(token(&[("expiration", "2100-01-01T00:00:00Z")])), "");
    }

    #[test]
    fn a_signature_matches_upstreams_test_vector() {
        let content = "Hello from the other side. I must have called a thousand times.";
        let signature = signature(content, "joshua", "my voice is my passcode");
        assert_eq!(signature, "eyJhbGciOiJIUzI1NiIsImtpZCI6Impvc2h1YSJ9..VShe2taLd-YTrmWuRkcL_8QTNDHYxQIEBsAYYiIj1_8");
    }

    #[test]
    fn an_expired_token_is_deleted() {
        let now = Timestamp::from_second(1_000).unwrap();
        let writes = |expiration: &str| clean(&token(&[("expiration", expiration)]), now).writes.len();
        assert_eq!(["1970-01-01T00:16:40Z", "soon"].map(writes), [1, 1]);
        assert_eq!(["1970-01-01T00:16:41Z", ""].map(writes), [0, 0]);
        assert_eq!(
            clean(&token(&[("expiration", "1970-01-01T00:16:45Z")]), now).requeue_after,
            Some(Duration::from_secs(5))
        );
    }
}
