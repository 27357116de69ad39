//! JSON Web Tokens of service accounts and OIDC providers: only a signed token is accepted.
//!
//! An input has three lines: header, claims and a provider's keys. The first two are signed after the mutation, because
//! no mutated token would get past its signature.

use super::Outcome;
use api::Timestamp;
use apiserver::{OidcConfig, OidcKeys, TokenConfig};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use rt::tls::{ClientTls, TokenKey};
use serde_json::json;
use std::sync::LazyLock;

const ISSUER: &str = "https://issuer.example";

/// The key is random, but no outcome depends on it.
static KEY: LazyLock<TokenKey> =
    LazyLock::new(|| TokenKey::generate().and_then(|pem| TokenKey::from_pem(&pem)).expect("a key can be generated"));

/// Returns a token that suits both verifiers, with keys of each type.
pub fn samples() -> Vec<Vec<u8>> {
    let claims = json!({
        "iss": ISSUER, "aud": ["a"], "exp": 2000, "iat": 0, "nbf": 0, "jti": "j", "sub": "s",
        "email": "a@b", "email_verified": true, "groups": ["g"],
        "kubernetes.io": {"namespace": "n", "serviceaccount": {"name": "a", "uid": "u"}, "warnafter": 1},
    });
    let number = |bytes| BASE64.encode(vec![0x81_u8; bytes]);
    let keys = [
        ("ES256", json!({"kty": "EC", "crv": "P-256", "x": number(32), "y": number(32)})),
        ("ES512", json!({"kty": "EC", "crv": "P-521", "x": number(66), "y": number(66)})),
        ("RS256", json!({"kty": "RSA", "use": "sig", "n": number(256), "e": "AQAB"})),
    ];
    keys.map(|(alg, key)| format!("{}\n{claims}\n{}", json!({"alg": alg}), json!({"keys": [key]})).into_bytes()).into()
}

/// Checks a token with both verifiers.
pub fn check(input: &[u8]) -> Outcome {
    let mut lines = input.split(|byte| *byte == b'\n');
    let [header, claims, foreign] = [(); 3].map(|()| lines.next().unwrap_or_default());
    let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let token = format!("{signed}.{}", BASE64.encode(KEY.sign(signed.as_bytes()).expect("the key signs")));

    let (provider, now) = (provider(), Timestamp::UNIX_EPOCH);
    let keys = rt::Live::new(vec![KEY.clone()]);
    let cluster = TokenConfig { keys, issuer: ISSUER.to_owned(), ..TokenConfig::default() };
    let as_account = |token: &str| cluster.verify(token, &["a".to_owned()], now).is_ok();
    let keys = provider_keys();
    for forged in [String::from_utf8_lossy(input).into_owned(), format!("{signed}."), signed] {
        assert!(!as_account(&forged) && keys.verify(&forged, &provider.signing_algs).is_err());
    }
    assert!(!OidcKeys::parse(foreign).is_ok_and(|keys| keys.verify(&token, &provider.signing_algs).is_ok()));

    let is_account = as_account(&token);
    let claims = keys.verify(&token, &provider.signing_algs).map_err(|error| format!("{error:?}"))?;
    provider.user(&claims, now)?;
    Ok(is_account.to_string())
}

fn provider_keys() -> OidcKeys {
    let public = KEY.public().expect("the key has a public part");
    let key = json!({"kty": "EC", "crv": "P-256", "x": BASE64.encode(public.x), "y": BASE64.encode(public.y)});
    OidcKeys::parse(json!({"keys": [key]}).to_string().as_bytes()).expect("the key is usable")
}

fn provider() -> OidcConfig {
    OidcConfig {
        issuer_url: ISSUER.to_owned(),
        client_id: "a".to_owned(),
        username_claim: "email".to_owned(),
        username_prefix: String::new(),
        groups_claim: "groups".to_owned(),
        groups_prefix: String::new(),
        required_claims: [("sub".to_owned(), "s".to_owned())].into(),
        signing_algs: ["ES256", "ES512", "RS256"].map(str::to_owned).into(),
        tls: ClientTls::default(),
        proxy: None,
    }
}
