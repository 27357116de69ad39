//! Bootstrap tokens: `ID.SECRET`, with which a new node requests its certificate. They are Secrets `bootstrap-token-ID`
//! in `kube-system`.

use crate::identity::auth::User;
use crate::identity::credentials::{AUTHENTICATED, is_same_secret};
use crate::identity::token::TokenError;
use crate::storage::encryption::Encryption;
use api::core::v1::Secret;
use api::{ObjectExt, Timestamp, resource};
use store::mvcc::Tree;

const TYPE: &str = "bootstrap.kubernetes.io/token";

/// Group of all users with such a token, and the prefix of the extra groups that a token may add.
const BOOTSTRAPPERS: &str = "system:bootstrappers";

/// Returns the ID and the secret of a token that has the form of a bootstrap token.
pub fn parts(token: &str) -> Option<(&str, &str)> {
    token.split_once('.').filter(|(id, key)| is_part(id, 6) && is_part(key, 16))
}

/// Returns the user of a bootstrap token.
///
/// # Errors
/// The reason why the token is invalid.
pub fn user(tree: &Tree, encryption: &Encryption, id: &str, key: &str, now: Timestamp) -> Result<User, TokenError> {
    let name = format!("bootstrap-token-{id}");
    let stored = encryption
        .object(tree, resource::of::<Secret>(), "kube-system", &name)
        .map_err(TokenError::undecryptable)?
        .ok_or(TokenError::Unknown)?;
    let secret: Secret = stored.parse().map_err(|status| status.message)?;
    check(&secret, id, key, now).map_err(|why| {
        // Clients learn only that the token is invalid.
        tracing::info!(secret = name, why, "refused a bootstrap token");
        TokenError::Unknown
    })
}

fn is_part(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}

fn check(secret: &Secret, id: &str, key: &str, now: Timestamp) -> Result<User, String> {
    let value = |key: &str| {
        let value = secret.data.as_ref().and_then(|data| data.get(key));
        value.and_then(|value| std::str::from_utf8(&value.0).ok()).unwrap_or_default()
    };
    if secret.is_terminating() {
        return Err("is deleted and awaiting removal".to_owned());
    }
    if secret.type_.as_deref() != Some(TYPE) {
        return Err(format!("has invalid type, expected {TYPE}"));
    }
    if !is_same_secret(value("token-secret").as_bytes(), key.as_bytes()) {
        return Err("has invalid value for key token-secret".to_owned());
    }
    if value("token-id") != id {
        return Err("has invalid value for key token-id".to_owned());
    }
    let expiration = value("expiration");
    if !expiration.is_empty() && expiration.parse::<Timestamp>().map_or(true, |end| end <= now) {
        return Err(format!("has expired at {expiration}"));
    }
    if value("usage-bootstrap-authentication") != "true" {
        return Err("not marked usage-bootstrap-authentication=true".to_owned());
    }
    let mut groups = vec![BOOTSTRAPPERS.to_owned()];
    for group in value("auth-extra-groups").split(',').filter(|group| !group.is_empty()) {
        if !is_group(group) {
            return Err(format!("has invalid value for key auth-extra-groups: bootstrap group {group:?} is invalid"));
        }
        groups.push(group.to_owned());
    }
    groups.sort();
    groups.dedup();
    groups.push(AUTHENTICATED.to_owned());
    Ok(User { name: format!("system:bootstrap:{id}"), groups, ..User::default() })
}

/// Returns whether a token may add this group: `system:bootstrappers:` and a name.
fn is_group(group: &str) -> bool {
    let name = group.strip_prefix(BOOTSTRAPPERS).and_then(|rest| rest.strip_prefix(':')).unwrap_or_default();
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.len() <= 256
        && name.bytes().all(|byte| is_plain(byte) || matches!(byte, b':' | b'-'))
        && name.bytes().last().is_some_and(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ByteString;
    use expect_test::{Expect, expect};

    /// Checks the user of the token `abcdef.0123456789abcdef` in 1970, if its Secret has these further values.
    #[expect(clippy::needless_pass_by_value, reason = "expect![] makes a value")]
    fn check_values(values: &[(&str, &str)], expected: Expect) {
        let own =
            [("token-id", "abcdef"), ("token-secret", "0123456789abcdef"), ("usage-bootstrap-authentication", "true")];
        let data =
            own.iter().chain(values).map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec())));
        let secret = Secret { type_: Some(TYPE.to_owned()), data: Some(data.collect()), ..Secret::default() };
        let user = check(&secret, "abcdef", "0123456789abcdef", Timestamp::UNIX_EPOCH);
        expected.assert_eq(&user.map_or_else(|why| why, |user| format!("{} of {}", user.name, user.groups.join(", "))));
    }

    #[test]
    fn a_token_authenticates_only_if_unexpired_and_enabled() {
        check_values(&[], expect!["system:bootstrap:abcdef of system:bootstrappers, system:authenticated"]);
        check_values(
            &[
                ("auth-extra-groups", "system:bootstrappers:a:b,system:bootstrappers:a"),
                ("expiration", "1970-01-01T00:00:01Z"),
            ],
            expect![
                "system:bootstrap:abcdef of system:bootstrappers, system:bootstrappers:a, system:bootstrappers:a:b, system:authenticated"
            ],
        );
        check_values(
            &[("auth-extra-groups", "system:masters")],
            expect![[r#"has invalid value for key auth-extra-groups: bootstrap group "system:masters" is invalid"#]],
        );
        check_values(&[("expiration", "1970-01-01T00:00:00Z")], expect!["has expired at 1970-01-01T00:00:00Z"]);
        check_values(&[("expiration", "soon")], expect!["has expired at soon"]);
        check_values(
            &[("usage-bootstrap-authentication", "false")],
            expect!["not marked usage-bootstrap-authentication=true"],
        );
        check_values(&[("token-secret", "0123456789abcdee")], expect!["has invalid value for key token-secret"]);
    }
}
