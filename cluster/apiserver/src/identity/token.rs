//! Tokens of service accounts: JSON Web Tokens (RFC 7519) with upstream's claims, signed by the cluster's key.
//!
//! ```text
//! TokenRequest ─▶ Claims ─▶ HEADER.CLAIMS.SIGNATURE
//! Authorization: Bearer ... ─▶ signature and time valid? ─▶ named objects exist? ─▶ User
//! ```
//!
//! Tokens are not stored. The objects that a token names are looked up in the in-memory tree at every request.
//!
//! **Invariant:** a token becomes invalid with its service account and with the object that it is bound to
//! (`a_token_is_invalidated_with_its_bound_objects` in tests/api/tokens.rs).

use crate::identity::auth::User;
use crate::identity::credentials::AUTHENTICATED;
use crate::identity::machines::Machine;
use crate::storage::encryption::Encryption;
use api::{Status, Time, Timestamp, resource};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rbac::{SERVICE_ACCOUNT_PREFIX, SERVICE_ACCOUNTS};
use rt::tls::TokenKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use store::mvcc::Tree;

/// Lifetime requested by pods into which admission mounts a token. Old clients in pods read the token only once, so it
/// is in fact valid for a year. After this time it counts as stale.
pub const MOUNTED_SECONDS: i64 = 3_607;

/// Message for an unknown token.
pub const UNKNOWN: &str = "invalid bearer token";

/// Message for a token whose pod, node or secret is gone.
const INVALIDATED: &str = "service account token has been invalidated";

/// The default issuer, the same as kubeadm's. It stays valid as issuer and audience, because running pods have its
/// tokens.
const DEFAULT_ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// The issuers and audiences of a cluster's tokens. Empty fields keep the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IssuerConfig {
    /// Accepted issuers. New tokens have the first.
    pub issuers: Vec<String>,
    /// The URL of the public keys in the discovery document.
    pub jwks_uri: Option<String>,
    /// Audiences of the API servers; by default the issuers.
    pub audiences: Vec<String>,
}

/// Configuration of service account tokens. All servers of a cluster need the same.
#[derive(Clone, Debug)]
pub struct TokenConfig {
    /// Keys that verify tokens. The first one signs.
    pub keys: rt::Live<Vec<TokenKey>>,
    /// Issuer of the tokens: the base URL for discovery of the public keys.
    pub issuer: String,
    /// Further issuers whose tokens are accepted.
    pub earlier_issuers: Vec<String>,
    /// The URL of the public keys, if it is not this server's.
    pub jwks_uri: Option<String>,
    /// Audiences of tokens that name none: the API servers.
    pub audiences: Vec<String>,
    /// Minimum lifetime that a request may specify.
    pub min_seconds: i64,
    /// Allowed clock skew between servers. A token stays valid for this long after it expires.
    pub leeway_seconds: i64,
}

impl Default for TokenConfig {
    /// Returns a configuration with kubeadm's issuer and upstream's times.
    fn default() -> Self {
        let issuer = DEFAULT_ISSUER.to_owned();
        let audiences = vec![issuer.clone()];
        Self {
            keys: rt::Live::new(vec![TokenKey::default()]),
            audiences,
            issuer,
            earlier_issuers: Vec::new(),
            jwks_uri: None,
            min_seconds: 600,
            leeway_seconds: 60,
        }
    }
}

/// The reason why a token is not accepted.
#[derive(Debug, PartialEq)]
pub enum TokenError {
    /// No key or Secret of this cluster matches the token. Clients get the message [`UNKNOWN`].
    Unknown,
    /// The token is invalid. The message is upstream's.
    Refused(String),
    /// This server cannot currently verify the token.
    Unconfirmed(Status),
}

impl TokenError {
    /// Logs that the token's Secret cannot be decrypted. The client is not authenticated, so it gets no details.
    pub fn undecryptable(status: Status) -> Self {
        let message = status.message;
        tracing::warn!(error = message, "cannot check a token");
        Self::Unconfirmed(Status::unavailable("this server cannot check the token; its log has the reason"))
    }
}

impl From<String> for TokenError {
    fn from(why: String) -> Self {
        Self::Refused(why)
    }
}

impl From<&str> for TokenError {
    fn from(why: &str) -> Self {
        Self::Refused(why.to_owned())
    }
}

/// The claims in a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// Audiences that the token is for.
    pub aud: Vec<String>,
    /// Time of expiry in seconds since 1970, as all times here.
    pub exp: i64,
    /// Time of issue.
    pub iat: i64,
    /// Issuer.
    pub iss: String,
    /// Unique ID of the token.
    pub jti: String,
    /// Objects that the token is bound to.
    #[serde(rename = "kubernetes.io")]
    pub kubernetes: Binding,
    /// Time from which the token is valid.
    pub nbf: i64,
    /// Subject: the service account's user name.
    pub sub: String,
}

/// The objects whose deletion invalidates a token. For a pod, its node is added as information.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// Namespace of the service account, the pod and the secret.
    pub namespace: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<Reference>,
    pub serviceaccount: Reference,
    /// Time after which the holder should have requested another token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warnafter: Option<i64>,
}

/// A reference to an object by name and UID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    /// UID; empty if the object was not found.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
}

#[derive(Serialize)]
struct Header<'a> {
    alg: &'a str,
    kid: String,
}

/// The only claim that is read before the signature is verified.
#[derive(Deserialize)]
struct Issuer {
    iss: String,
}

/// The fields of an object that show whether it still exists.
#[derive(Deserialize)]
struct Live {
    metadata: LiveMeta,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LiveMeta {
    uid: String,
    deletion_timestamp: Option<Time>,
}

impl TokenConfig {
    /// Replaces the default issuer and audience.
    pub fn set_issuer(&mut self, IssuerConfig { issuers, jwks_uri, audiences }: IssuerConfig) {
        if let Some((first, earlier)) = issuers.split_first() {
            (self.issuer, self.earlier_issuers) = (first.clone(), earlier.to_vec());
        }
        if let Some(given) = [audiences, issuers].into_iter().find(|it| !it.is_empty()) {
            self.audiences = given;
        }
        self.jwks_uri = jwks_uri;
    }

    pub(crate) fn is_issuer(&self, issuer: &str) -> bool {
        issuer == self.issuer || issuer == DEFAULT_ISSUER || self.earlier_issuers.iter().any(|it| it == issuer)
    }

    /// Returns the audiences of tokens that the API servers accept.
    pub(crate) fn accepted_audiences(&self) -> Vec<String> {
        let others = self.audiences.iter().map(String::as_str).filter(|it| *it != DEFAULT_ISSUER);
        others.chain([DEFAULT_ISSUER]).map(str::to_owned).collect()
    }

    /// Signs a token.
    ///
    /// # Errors
    /// 500 if this server has no key.
    pub fn sign(&self, claims: &impl Serialize) -> Result<String, Status> {
        let part = |json: serde_json::Result<Vec<u8>>| json.map(|json| URL_SAFE_NO_PAD.encode(json));
        let key = self.keys.get().into_iter().next().unwrap_or_default();
        let head = part(serde_json::to_vec(&Header { alg: "ES256", kid: key_id(&key) })).map_err(Status::internal)?;
        let claims = part(serde_json::to_vec(claims)).map_err(Status::internal)?;
        let signed = format!("{head}.{claims}");
        let signature = key.sign(signed.as_bytes()).map_err(Status::internal)?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// Verifies a token and returns its claims. The token must be signed by this cluster, valid `now`, and for one of
    /// `audiences`.
    ///
    /// # Errors
    /// The reason why it is refused, in upstream's words.
    pub fn verify(&self, token: &str, audiences: &[String], now: Timestamp) -> Result<Claims, TokenError> {
        let signed = self.signed(token).filter(|claims: &Claims| self.is_issuer(&claims.iss));
        let claims: Claims = signed.ok_or(TokenError::Unknown)?;
        if !claims.aud.iter().any(|audience| audiences.contains(audience)) {
            let Claims { aud, .. } = claims;
            return Err(format!("token audiences {aud:?} is invalid for the target audiences {audiences:?}").into());
        }
        let now = now.as_second();
        if now - self.leeway_seconds > claims.exp {
            mark::sometimes!("token has expired");
            return Err("service account token has expired".into());
        }
        if now + self.leeway_seconds < claims.nbf {
            return Err("service account token is not valid yet".into());
        }
        Ok(claims)
    }

    /// Returns the claims of a token that a key of this cluster has signed. Nothing else about them is checked.
    pub(crate) fn signed<T: DeserializeOwned>(&self, token: &str) -> Option<T> {
        let (signed, signature) = token.rsplit_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        if !self.keys.get().iter().any(|key| key.verifies(signed.as_bytes(), &signature)) {
            return None;
        }
        let (_, claims) = signed.split_once('.')?;
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()
    }
}

/// Returns the ID of a key's public part, or an empty string without one.
pub fn key_id(key: &TokenKey) -> String {
    key.public().map(|key| URL_SAFE_NO_PAD.encode(key.id)).unwrap_or_default()
}

/// Returns the issuer that a JSON Web Token claims, without verifying anything.
pub fn claimed_issuer(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice::<Issuer>(&claims).ok().map(|claims| claims.iss)
}

/// Returns the user of verified claims, if the objects that they name exist in `tree` and have no deletion timestamp
/// before `since`.
pub fn user(claims: &Claims, tree: &Tree, encryption: &Encryption, since: i64) -> Result<User, TokenError> {
    let Binding { namespace, node, pod, secret, serviceaccount, .. } = &claims.kubernetes;
    let deleted = format!("service account {namespace}/{} has been deleted", serviceaccount.name);
    check(tree, encryption, "ServiceAccount", namespace, serviceaccount, since, &deleted)?;
    for (kind, bound) in [("Pod", pod), ("Secret", secret)] {
        if let Some(bound) = bound {
            check(tree, encryption, kind, namespace, bound, since, INVALIDATED)?;
        }
    }
    if let (Some(node), None) = (node, pod) {
        check(tree, encryption, "Node", "", node, since, INVALIDATED)?;
    }
    if node.as_ref().and_then(|node| Machine::read(tree, &node.name)).is_some_and(|machine| machine.revoked) {
        return Err("the token was issued for a node that is revoked".into());
    }
    let mut extra = BTreeMap::from([("credential-id", format!("JTI={}", claims.jti))]);
    if let Some(pod) = pod {
        extra.extend([("pod-name", pod.name.clone()), ("pod-uid", pod.uid.clone())]);
    }
    if let Some(node) = node {
        extra.insert("node-name", node.name.clone());
        // A pod's node may not have existed when the token was issued.
        if !node.uid.is_empty() {
            extra.insert("node-uid", node.uid.clone());
        }
    }
    let extra = extra.into_iter().map(|(key, value)| (format!("authentication.kubernetes.io/{key}"), vec![value]));
    Ok(User { extra: extra.collect(), ..user_of_account(namespace, serviceaccount) })
}

/// Returns a service account as a user.
pub(crate) fn user_of_account(namespace: &str, account: &Reference) -> User {
    User {
        name: format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{}", account.name),
        uid: account.uid.clone(),
        groups: vec![SERVICE_ACCOUNTS.to_owned(), format!("{SERVICE_ACCOUNTS}:{namespace}"), AUTHENTICATED.to_owned()],
        extra: BTreeMap::new(),
    }
}

/// Refuses an object that is missing, was replaced by another one of the same name, or is past its deletion timestamp
/// by more than the leeway.
fn check(
    tree: &Tree,
    encryption: &Encryption,
    kind: &str,
    namespace: &str,
    named: &Reference,
    since: i64,
    gone: &str,
) -> Result<(), TokenError> {
    let resource = resource::find("", kind).expect("what tokens are bound to is in the table of resources");
    let stored = encryption
        .object(tree, resource, namespace, &named.name)
        .map_err(TokenError::undecryptable)?
        .ok_or_else(|| gone.to_owned())?;
    let Live { metadata } = stored.read().map_err(|status| status.message)?;
    if metadata.uid != named.uid {
        return Err(format!("{} UID ({}) does not match claim ({})", resource.singular, metadata.uid, named.uid).into());
    }
    match metadata.deletion_timestamp {
        Some(deletion) if deletion.0.as_second() < since => Err(gone.into()),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(issuer: &str) -> Claims {
        Claims {
            aud: vec!["me".to_owned()],
            exp: 2_000,
            iat: 1_000,
            iss: issuer.to_owned(),
            jti: "j".to_owned(),
            kubernetes: Binding::default(),
            nbf: 1_000,
            sub: String::new(),
        }
    }

    fn config() -> TokenConfig {
        let key = TokenKey::from_pem(&TokenKey::generate().unwrap()).unwrap();
        TokenConfig { keys: rt::Live::new(vec![key]), ..TokenConfig::default() }
    }

    #[test]
    fn a_token_is_valid_only_in_its_lifetime_and_for_its_audience() {
        let config = config();
        let token = config.sign(&claims(&config.issuer)).unwrap();
        let ask = |audience: &str, at| {
            config.verify(&token, &[audience.to_owned()], Timestamp::from_second(at).unwrap()).map(|claims| claims.jti)
        };
        assert_eq!(ask("me", 1_500), Ok("j".to_owned()));
        assert!(ask("me", 2_060).is_ok() && ask("me", 940).is_ok(), "clocks may differ by a minute");
        assert_eq!(ask("me", 2_061).unwrap_err(), TokenError::from("service account token has expired"));
        assert_eq!(ask("me", 939).unwrap_err(), TokenError::from("service account token is not valid yet"));
        assert_eq!(
            ask("you", 1_500).unwrap_err(),
            TokenError::from("token audiences [\"me\"] is invalid for the target audiences [\"you\"]")
        );
    }

    #[test]
    fn a_modified_or_foreign_token_is_unknown() {
        let (ours, theirs) = (config(), config());
        let now = Timestamp::from_second(1_500).unwrap();
        let ask = |token: &str| ours.verify(token, &["me".to_owned()], now).map(|claims| claims.jti);
        let token = ours.sign(&claims(&ours.issuer)).unwrap();
        let parts: Vec<&str> = token.split('.').collect();
        let later = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&Claims { exp: 9_000, ..claims(&ours.issuer) }).unwrap());
        for forged in [
            format!("{}.{later}.{}", parts[0], parts[2]),
            format!("{}.{}.", parts[0], parts[1]),
            format!("{}.{}", parts[0], parts[1]),
            theirs.sign(&claims(&ours.issuer)).unwrap(),
            ours.sign(&claims("https://elsewhere")).unwrap(),
            String::new(),
        ] {
            assert_eq!(ask(&forged).unwrap_err(), TokenError::Unknown, "{forged}");
        }
        assert_eq!((claimed_issuer(&token), claimed_issuer("0123456789abcdef")), (Some(ours.issuer), None));
    }
}
