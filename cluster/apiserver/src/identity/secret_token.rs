//! Service account tokens that are kept in Secrets. They never expire, and are valid until their Secret is deleted.
//!
//! A controller fills the Secrets (`tokens` in the crate `controllers`). Each use compares the token with the Secret's
//! current content.

use crate::identity::auth::User;
use crate::identity::credentials::is_same_secret;
use crate::identity::token::{Reference, TokenConfig, TokenError, user_of_account};
use crate::storage::encryption::Encryption;
use api::{ByteString, Status, resource};
use rbac::SERVICE_ACCOUNT_PREFIX;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use store::mvcc::Tree;

/// Issuer of these tokens in every cluster.
pub const ISSUER: &str = "kubernetes/serviceaccount";

/// Label of Secrets whose token is not accepted any more.
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";

/// The claims of a token that is kept in a Secret.
#[derive(Serialize, Deserialize)]
pub struct Claims {
    iss: String,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    account: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    account_uid: String,
    sub: String,
}

/// The fields of Secrets and accounts that validation reads.
#[derive(Deserialize)]
struct Object {
    metadata: Meta,
    #[serde(default)]
    data: BTreeMap<String, ByteString>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Meta {
    uid: String,
    deletion_timestamp: Option<IgnoredAny>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

impl TokenConfig {
    /// Signs the token of a service account for the Secret in which it is kept.
    ///
    /// # Errors
    /// 500 if this server has no key.
    pub fn sign_for_secret(&self, namespace: &str, account: &str, uid: &str, secret: &str) -> Result<String, Status> {
        self.sign(&Claims {
            iss: ISSUER.to_owned(),
            namespace: namespace.to_owned(),
            secret: secret.to_owned(),
            account: account.to_owned(),
            account_uid: uid.to_owned(),
            sub: format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{account}"),
        })
    }
}

/// Returns the user of verified claims, if their Secret in `tree` still contains the token.
pub fn user(claims: &Claims, token: &str, tree: &Tree, encryption: &Encryption) -> Result<User, TokenError> {
    let Claims { namespace, secret: name, account, account_uid, sub, .. } = claims;
    if *sub != format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{account}") {
        return Err("sub claim is invalid".into());
    }
    let secret =
        read(tree, encryption, "Secret", namespace, name)?.filter(|it| it.metadata.deletion_timestamp.is_none());
    let secret = secret.ok_or("Token has been invalidated")?;
    let kept = secret.data.get("token").map(|kept| &*kept.0).unwrap_or_default();
    if !is_same_secret(kept, token.as_bytes()) {
        return Err("Token does not match server's copy".into());
    }
    let found = read(tree, encryption, "ServiceAccount", namespace, account)?;
    let found = found.ok_or_else(|| format!("serviceaccounts {account:?} not found"))?;
    if found.metadata.deletion_timestamp.is_some() {
        return Err(format!("ServiceAccount {namespace}/{account} has been deleted").into());
    }
    if found.metadata.uid != *account_uid {
        return Err(format!("ServiceAccount UID ({}) does not match claim ({account_uid})", found.metadata.uid).into());
    }
    if secret.metadata.labels.get(INVALID_SINCE).is_some_and(|since| !since.is_empty()) {
        return Err(format!(
            "the token in secret {namespace}/{name} for service account {namespace}/{account} has been marked \
             invalid. Use tokens from the TokenRequest API or manually created secret-based tokens, or remove the \
             '{INVALID_SINCE}' label from the secret to temporarily allow use of this token"
        )
        .into());
    }
    Ok(user_of_account(namespace, &Reference { name: account.clone(), uid: account_uid.clone() }))
}

fn read(
    tree: &Tree,
    encryption: &Encryption,
    kind: &str,
    namespace: &str,
    name: &str,
) -> Result<Option<Object>, TokenError> {
    let resource = resource::find("", kind).expect("Secrets and service accounts are in the table of resources");
    let stored = encryption.object(tree, resource, namespace, name).map_err(TokenError::undecryptable)?;
    stored.map(|stored| stored.read()).transpose().map_err(|status| status.message.into())
}
