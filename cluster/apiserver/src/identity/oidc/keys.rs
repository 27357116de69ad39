//! The keys of a provider, as JSON Web Keys (RFC 7517), and the signatures that they verify.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rt::tls::ForeignKey;
use serde::Deserialize;
use serde_json::{Map, Value};

/// The current signing keys of a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySet(Vec<(String, ForeignKey)>);

/// The reason why a token's signature is not accepted.
#[derive(Debug, PartialEq, Eq)]
pub enum Unverified {
    /// None of the known keys signed it. The provider may have newer ones.
    UnknownKey,
    Refused(String),
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Key {
    kty: String,
    kid: String,
    #[serde(rename = "use")]
    purpose: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
}

impl KeySet {
    /// Parses the provider's document. Skips keys that are for another purpose, or of an unknown type.
    ///
    /// # Errors
    /// The reason why it contains no usable key.
    pub fn parse(document: &[u8]) -> Result<Self, String> {
        let Document { keys } = serde_json::from_slice(document).map_err(|error| format!("invalid keys: {error}"))?;
        let keys: Vec<_> =
            keys.into_iter().filter_map(|key| read(serde_json::from_value(without_nulls(key)).ok()?)).collect();
        if keys.is_empty() {
            Err("there is no usable key among the provider's keys".to_owned())
        } else {
            Ok(Self(keys))
        }
    }

    /// Returns the claims of a token that one of these keys signed with an accepted algorithm.
    ///
    /// # Errors
    /// The reason why it is not accepted.
    pub fn verify(&self, token: &str, algorithms: &[String]) -> Result<Map<String, Value>, Unverified> {
        let malformed = || Unverified::Refused("oidc: verify token: oidc: malformed jwt".to_owned());
        let (signed, signature) = token.rsplit_once('.').ok_or_else(malformed)?;
        let (header, claims) = signed.split_once('.').ok_or_else(malformed)?;
        let [header, claims, signature] = [header, claims, signature].map(|part| URL_SAFE_NO_PAD.decode(part).ok());
        let (header, claims, signature) =
            header.zip(claims).zip(signature).map(|((a, b), c)| (a, b, c)).ok_or_else(malformed)?;
        let Header { alg, kid } = serde_json::from_slice(&header).map_err(|_| malformed())?;
        if !algorithms.contains(&alg) {
            let why = format!("id token signed with unsupported algorithm, expected {algorithms:?} got {alg:?}");
            return Err(Unverified::Refused(format!("oidc: verify token: oidc: {why}")));
        }
        let kid = kid.unwrap_or_default();
        let mut fitting = self.0.iter().filter(|(known, _)| kid.is_empty() || *known == kid);
        if !fitting.any(|(_, key)| key.verifies(&alg, signed.as_bytes(), &signature)) {
            return Err(Unverified::UnknownKey);
        }
        serde_json::from_slice(&claims).map_err(|_| malformed())
    }
}

/// Go reads a field that is null as an absent one.
fn without_nulls(mut key: Value) -> Value {
    if let Some(fields) = key.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    key
}

fn read(key: Key) -> Option<(String, ForeignKey)> {
    let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok().filter(|bytes| !bytes.is_empty());
    if !matches!(&*key.purpose, "" | "sig") {
        return None;
    }
    let read = match (&*key.kty, &*key.crv) {
        ("RSA", _) => ForeignKey::Rsa { n: bytes(&key.n)?, e: bytes(&key.e)? },
        ("EC", "P-256") => ForeignKey::P256 { x: bytes(&key.x)?, y: bytes(&key.y)? },
        ("EC", "P-384") => ForeignKey::P384 { x: bytes(&key.x)?, y: bytes(&key.y)? },
        ("EC", "P-521") => ForeignKey::P521 { x: bytes(&key.x)?, y: bytes(&key.y)? },
        _ => return None,
    };
    Some((key.kid, read))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::token::TokenConfig;
    use proptest::prelude::*;
    use rt::tls::TokenKey;

    #[test]
    fn keys_that_do_not_sign_tokens_are_skipped() {
        let parse = |text: &str| KeySet::parse(text.as_bytes()).map(|keys| keys.0.len());
        let rsa = r#"{"kty": "RSA", "kid": "a", "use": "sig", "n": "AQAB", "e": "AQAB"}"#;
        let ours = r#"{"kty": "EC", "crv": "P-256", "n": null, "x": "AQAB", "y": "AQAB"}"#;
        let other = r#"{"kty": "OKP", "crv": "Ed25519", "x": "AQAB"}, {"kty": "RSA", "use": "enc", "n": "AQAB", "e": "AQAB"}, 7"#;
        assert_eq!(parse(&format!(r#"{{"keys": [{rsa}, {ours}, {other}]}}"#)), Ok(2));
        assert!(parse(&format!(r#"{{"keys": [{other}]}}"#)).is_err() && parse("x").is_err());
    }

    #[test]
    fn a_token_needs_an_accepted_algorithm_and_a_known_key() {
        let keys = KeySet::parse(br#"{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}]}"#).unwrap();
        let verify = |header: &str| {
            let token = format!("{}.e30.AQAB", URL_SAFE_NO_PAD.encode(header));
            match keys.verify(&token, &["RS256".to_owned()]) {
                Ok(_) => "ok".to_owned(),
                Err(Unverified::UnknownKey) => "unknown key".to_owned(),
                Err(Unverified::Refused(why)) => why,
            }
        };
        assert_eq!(verify(r#"{"alg": "RS256"}"#), "unknown key");
        let why =
            r#"oidc: verify token: oidc: id token signed with unsupported algorithm, expected ["RS256"] got "none""#;
        assert_eq!(verify(r#"{"alg": "none"}"#), why);
        assert_eq!(verify("x"), "oidc: verify token: oidc: malformed jwt");
    }

    proptest! {
        /// Covers both verifiers: the cluster's key also serves as a provider's key.
        #[test]
        fn a_token_verifies_until_it_is_edited(
            claims in prop::collection::btree_map(".{0,8}", ".{0,20}", 0..4),
            part in 0..3_usize,
            // The end of a part is where base64 has padding and unused bits.
            from_end in prop_oneof![0..2_usize, 0..100_usize],
            removed in 0..3_usize,
            inserted in "([A-Za-z0-9_-]|[.=+/ é]){0,2}",
        ) {
            let key = TokenKey::from_pem(&TokenKey::generate()?)?;
            let config = TokenConfig { keys: rt::Live::new(vec![key.clone()]), ..TokenConfig::default() };
            let public = key.public().unwrap();
            let public = ForeignKey::P256 { x: public.x.into(), y: public.y.into() };
            let keys = KeySet(vec![(crate::identity::token::key_id(&key), public)]);
            let verify = |token: &str| {
                [config.signed(token), keys.verify(token, &["ES256".to_owned()]).ok().map(Value::Object)]
            };
            let token = config.sign(&claims).unwrap();
            let claims = serde_json::to_value(claims)?;
            prop_assert_eq!(verify(&token), [Some(claims.clone()), Some(claims)]);

            let mut parts: Vec<String> = token.split('.').map(str::to_owned).collect();
            let end = parts[part].len().saturating_sub(from_end);
            parts[part].replace_range(end.saturating_sub(removed)..end, &inserted);
            let edited = parts.join(".");
            prop_assert!(edited == token || verify(&edited) == [None, None], "{edited}");
        }
    }
}
