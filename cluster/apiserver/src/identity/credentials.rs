//! Authentication by credentials: a client certificate or a bearer token. For networks that cannot be trusted.
//!
//! The order is that of upstream's API server. The client certificate comes first, with CN as the user and each O as a
//! group; then the bearer token. A client with neither is anonymous; upstream's roles let it query health and version.

use crate::identity::auth::{Authenticator, ConnectionInfo, User};
use api::Status;
use http::header::AUTHORIZATION;

/// Group of all users with valid credentials.
pub const AUTHENTICATED: &str = "system:authenticated";

/// Scheme in HTTP's `Authorization` header, with the space after it.
const BEARER: &str = "bearer ";

/// An authenticator for certificates that the connection has verified, and for a fixed list of tokens.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    tokens: Vec<(Token, User)>,
}

/// A bearer token. Its `Debug` output hides it from logs.
#[derive(Clone)]
struct Token(String);

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

/// Compares secrets of equal length in constant time, so that they cannot be guessed byte by byte. The length is not
/// secret.
pub(crate) fn is_same_secret(ours: &[u8], theirs: &[u8]) -> bool {
    let different = ours.iter().zip(theirs).fold(0, |different, (one, other)| different | (one ^ other));
    ours.len() == theirs.len() && std::hint::black_box(different) == 0
}

impl Credentials {
    /// Creates an authenticator that accepts only certificates.
    pub fn new() -> Self {
        Self::default()
    }

    /// Also accepts `token` for a user with this name and these groups, in addition to [`AUTHENTICATED`].
    #[must_use]
    pub fn with_token(mut self, token: &str, name: &str, groups: &[&str]) -> Self {
        self.tokens.push((Token(token.to_owned()), user(name, groups.iter().map(|group| (*group).to_owned()))));
        self
    }
}

impl Authenticator for Credentials {
    fn authenticate(&self, connection: &ConnectionInfo<'_>) -> Result<User, Status> {
        if let Some(subject) = connection.subject.filter(|subject| !subject.common_name.is_empty()) {
            return Ok(user(&subject.common_name, subject.organizations.iter().cloned()));
        }
        match bearer(connection) {
            Some(token) => self.user_of_token(token).ok_or_else(Status::unauthorized),
            None => Ok(User::anonymous()),
        }
    }

    /// Compares with every token, so that timing does not reveal a near match.
    fn user_of_token(&self, text: &str) -> Option<User> {
        let mut found = None;
        for (token, user) in &self.tokens {
            if is_same_secret(token.0.as_bytes(), text.as_bytes()) {
                found = Some(user);
            }
        }
        found.cloned()
    }
}

fn user(name: &str, groups: impl Iterator<Item = String>) -> User {
    let mut user = User { name: name.to_owned(), groups: groups.collect(), ..User::default() };
    if !user.groups.iter().any(|group| group == AUTHENTICATED) {
        user.groups.push(AUTHENTICATED.to_owned());
    }
    user
}

/// Returns the bearer token of a request, if there is one.
pub fn bearer<'a>(connection: &ConnectionInfo<'a>) -> Option<&'a str> {
    let text = connection.headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = text.split_at_checked(BEARER.len())?;
    scheme.eq_ignore_ascii_case(BEARER).then(|| token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};
    use http::{HeaderMap, HeaderValue};
    use rt::tls::Subject;
    use std::net::SocketAddr;

    /// Checks the user of a request for `path` with this `Authorization` and certificate; empty strings stand for none.
    fn check(path: &str, authorization: &str, certificate: &str, expected: Expect) {
        let credentials = Credentials::new().with_token("secret-of-admin", "admin", &["system:masters"]).with_token(
            "secret-of-other",
            "other",
            &[],
        );
        let mut headers = HeaderMap::new();
        if !authorization.is_empty() {
            headers.insert(AUTHORIZATION, HeaderValue::from_str(authorization).unwrap());
        }
        let mut words = certificate.split(' ').map(str::to_owned);
        let common_name = words.next().unwrap_or_default();
        let subject = Subject { common_name, organizations: words.collect(), ..Subject::default() };
        let subject = (!certificate.is_empty()).then_some(&subject);
        let peer = SocketAddr::from(([127, 0, 0, 1], 1_234));
        let asked = credentials.authenticate(&ConnectionInfo { peer, headers: &headers, path, subject });
        let shown = match asked {
            Ok(user) => format!("{} of {}", user.name, user.groups.join(", ")),
            Err(status) => format!("{} {}", status.code, status.reason),
        };
        expected.assert_eq(&shown);
    }

    #[test]
    fn a_token_identifies_its_user() {
        check("/api", "Bearer secret-of-admin", "", expect!["admin of system:masters, system:authenticated"]);
        check("/api", "bearer  secret-of-other", "", expect!["other of system:authenticated"]);
    }

    #[test]
    fn a_wrong_token_is_refused_for_every_path() {
        for wrong in ["secret-of-admi", "secret-of-admin2", "Secret-of-admin", "\u{0}", "x"] {
            if let Ok(header) = HeaderValue::from_str(&format!("Bearer {wrong}")) {
                check("/api", header.to_str().unwrap(), "", expect!["401 Unauthorized"]);
            }
        }
        check("/livez", "Bearer x", "", expect!["401 Unauthorized"]);
        check("/api", "Bearer ", "", expect!["401 Unauthorized"]);
        check("/api", "Basic c2VjcmV0", "", expect!["system:anonymous of system:unauthenticated"]);
    }

    #[test]
    fn a_certificate_comes_before_a_token() {
        let node = "system:node:n1 system:nodes";
        check("/api", "", node, expect!["system:node:n1 of system:nodes, system:authenticated"]);
        check("/api", "Bearer x", node, expect!["system:node:n1 of system:nodes, system:authenticated"]);
        check("/api", "", " system:masters", expect!["system:anonymous of system:unauthenticated"]);
    }

    #[test]
    fn a_client_without_credentials_is_anonymous() {
        check("/livez", "", "", expect!["system:anonymous of system:unauthenticated"]);
        check("/api/v1/pods", "", "", expect!["system:anonymous of system:unauthenticated"]);
    }
}
