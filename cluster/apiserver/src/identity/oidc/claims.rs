//! Maps the claims of an OIDC token to a user, with upstream's rules, order and messages.

use super::HttpsProxy;
use crate::identity::auth::User;
use crate::identity::credentials::AUTHENTICATED;
use api::Timestamp;
use rt::tls::ClientTls;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Allowed clock skew for a token that is not valid yet.
const LEEWAY_SECONDS: i64 = 300;

/// The provider whose tokens are accepted, and the mapping of its claims; upstream's `--oidc-*` flags.
#[derive(Clone, Debug)]
pub struct OidcConfig {
    /// URL of the provider, which begins with `https://`.
    pub issuer_url: String,
    /// Audience that tokens must name.
    pub client_id: String,
    /// Claim with the name of the user.
    pub username_claim: String,
    /// Prefix of user names.
    pub username_prefix: String,
    /// Claim with the groups of the user; empty for none.
    pub groups_claim: String,
    /// Prefix of group names.
    pub groups_prefix: String,
    /// Claims that tokens must have, with their values.
    pub required_claims: BTreeMap<String, String>,
    /// Accepted signature algorithms, such as `RS256`.
    pub signing_algs: Vec<String>,
    /// TLS settings for connections to the provider.
    pub tls: ClientTls,
    pub proxy: Option<HttpsProxy>,
}

/// The claims that every token needs.
#[derive(Deserialize)]
struct Standard {
    #[serde(default)]
    aud: OneOrMany,
    exp: Option<Value>,
    nbf: Option<Value>,
}

/// A claim that is a string or a list of strings.
#[derive(Default, Deserialize)]
#[serde(untagged)]
enum OneOrMany {
    One(String),
    Many(Vec<Option<String>>),
    #[default]
    Null,
}

impl OneOrMany {
    fn into_vec(self) -> Vec<String> {
        match self {
            Self::One(text) => vec![text],
            Self::Many(texts) => texts.into_iter().flatten().collect(),
            Self::Null => Vec::new(),
        }
    }
}

impl OidcConfig {
    /// Returns the user for verified claims of this issuer.
    ///
    /// # Errors
    /// The reason why the claims are invalid.
    pub fn user(&self, claims: &Map<String, Value>, now: Timestamp) -> Result<User, String> {
        self.check(claims, now).map_err(|why| format!("oidc: verify token: oidc: {why}"))?;
        let name: String = claim(claims, &self.username_claim)
            .map_err(|why| format!("oidc: parse username claims {:?}: {why}", self.username_claim))?;
        if self.username_claim == "email" && claims.get("email_verified").is_some_and(|verified| *verified != true) {
            return Err("oidc: email not verified".to_owned());
        }
        let mut groups = Vec::new();
        if !self.groups_claim.is_empty() && claims.contains_key(&self.groups_claim) {
            let named: OneOrMany = claim(claims, &self.groups_claim)
                .map_err(|why| format!("oidc: parse groups claim {:?}: {why}", self.groups_claim))?;
            groups.extend(named.into_vec().into_iter().map(|group| format!("{}{group}", self.groups_prefix)));
        }
        for (name, wanted) in &self.required_claims {
            let value: String = match claims.get(name) {
                None => return Err(format!("oidc: required claim {name} not present in ID token")),
                Some(_) => claim(claims, name).map_err(|why| format!("oidc: parse claim {name}: {why}"))?,
            };
            if value != *wanted {
                let why = format!("value does not match. Got = {value}, want = {wanted}");
                return Err(format!("oidc: required claim {name} {why}"));
            }
        }
        groups.push(AUTHENTICATED.to_owned());
        let id = claims.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty());
        let extra = id.map(|id| ("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("JTI={id}")]));
        Ok(User {
            name: format!("{}{name}", self.username_prefix),
            groups,
            extra: extra.into_iter().collect(),
            ..User::default()
        })
    }

    fn check(&self, claims: &Map<String, Value>, now: Timestamp) -> Result<(), String> {
        let standard = Standard::deserialize(Value::Object(claims.clone()));
        let Standard { aud, exp, nbf } = standard.map_err(|error| format!("failed to unmarshal claims: {error}"))?;
        let (exp, nbf) = (exp.map(seconds).transpose()?.unwrap_or_default(), nbf.map(seconds).transpose()?);
        let (audiences, now) = (aud.into_vec(), now.as_second());
        if !audiences.contains(&self.client_id) {
            return Err(format!("expected audience in {:?} got {audiences:?}", [&self.client_id]));
        }
        let time =
            |seconds: f64| Timestamp::from_second(seconds as i64).map_or("?".to_owned(), |time| time.to_string());
        if (exp as i64) < now {
            return Err(format!("token is expired (Token Expiry: {})", time(exp)));
        }
        match nbf {
            Some(nbf) if now + LEEWAY_SECONDS < nbf as i64 => {
                let now = time(now as f64);
                Err(format!("current time {now} before the nbf (not before) time: {}", time(nbf)))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Reads a time. Some providers put the number in quotes.
fn seconds(time: Value) -> Result<f64, String> {
    let number = time.as_f64().or_else(|| serde_json::from_str(time.as_str()?).ok());
    number.ok_or_else(|| format!("failed to unmarshal claims: {time} is not a time"))
}

fn claim<T: DeserializeOwned>(claims: &Map<String, Value>, name: &str) -> Result<T, String> {
    let value = claims.get(name).ok_or("claim not present")?;
    serde_json::from_value(value.clone()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};
    use serde_json::json;

    /// Checks the user of a token for `kubernetes` that lasts from second 1,000 to 2,000 and has these further claims.
    #[expect(clippy::needless_pass_by_value, reason = "expect![] makes a value")]
    fn check(username_claim: &str, at: i64, claims: Value, expected: Expect) {
        let config = OidcConfig {
            issuer_url: "https://id".to_owned(),
            client_id: "kubernetes".to_owned(),
            username_claim: username_claim.to_owned(),
            username_prefix: "id:".to_owned(),
            groups_claim: "groups".to_owned(),
            groups_prefix: "g:".to_owned(),
            required_claims: BTreeMap::from([("team".to_owned(), "a".to_owned())]),
            signing_algs: Vec::new(),
            tls: ClientTls::default(),
            proxy: None,
        };
        let mut all = json!({"aud": "kubernetes", "nbf": 1_000, "exp": 2_000, "sub": "ann", "team": "a"});
        all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
        let user = config.user(all.as_object().unwrap(), Timestamp::from_second(at).unwrap());
        expected.assert_eq(&user.map_or_else(|why| why, |user| format!("{} of {}", user.name, user.groups.join(", "))));
    }

    #[test]
    fn claims_identify_the_user() {
        check("sub", 1_500, json!({}), expect!["id:ann of system:authenticated"]);
        check(
            "sub",
            1_500,
            json!({"groups": "one", "aud": ["x", "kubernetes"]}),
            expect!["id:ann of g:one, system:authenticated"],
        );
        check("sub", 1_500, json!({"groups": ["one", "two"]}), expect!["id:ann of g:one, g:two, system:authenticated"]);
        check(
            "email",
            1_500,
            json!({"email": "a@b", "email_verified": true}),
            expect!["id:a@b of system:authenticated"],
        );
        check(
            "sub",
            1_500,
            json!({"groups": null, "exp": "2000", "nbf": "1000.5"}),
            expect!["id:ann of system:authenticated"],
        );
        check(
            "sub",
            1_500,
            json!({"groups": ["one", null], "nbf": null}),
            expect!["id:ann of g:one, system:authenticated"],
        );
        check(
            "sub",
            1_500,
            json!({"exp": "inf"}),
            expect![[r#"oidc: verify token: oidc: failed to unmarshal claims: "inf" is not a time"#]],
        );
        check("sub", 700, json!({}), expect!["id:ann of system:authenticated"]);
    }

    #[test]
    fn errors_name_the_invalid_claim() {
        check(
            "sub",
            2_001,
            json!({}),
            expect!["oidc: verify token: oidc: token is expired (Token Expiry: 1970-01-01T00:33:20Z)"],
        );
        check(
            "sub",
            699,
            json!({}),
            expect![
                "oidc: verify token: oidc: current time 1970-01-01T00:11:39Z before the nbf (not before) time: 1970-01-01T00:16:40Z"
            ],
        );
        check(
            "sub",
            1_500,
            json!({"aud": "x"}),
            expect![[r#"oidc: verify token: oidc: expected audience in ["kubernetes"] got ["x"]"#]],
        );
        check(
            "sub",
            1_500,
            json!({"team": "b"}),
            expect!["oidc: required claim team value does not match. Got = b, want = a"],
        );
        check(
            "sub",
            1_500,
            json!({"groups": 7}),
            expect![[
                r#"oidc: parse groups claim "groups": data did not match any variant of untagged enum OneOrMany"#
            ]],
        );
        check("name", 1_500, json!({}), expect![[r#"oidc: parse username claims "name": claim not present"#]]);
        check("email", 1_500, json!({"email": "a@b", "email_verified": false}), expect!["oidc: email not verified"]);
    }
}
