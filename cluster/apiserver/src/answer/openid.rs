//! The subset of OpenID Connect Discovery 1.0 that upstream serves. External systems use it to verify service account
//! tokens.

use crate::config::Config;
use crate::identity::token::key_id;
use crate::reply::Reply;
use crate::storage::stored::write;
use api::Status;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::CACHE_CONTROL;
use rt::tls::TokenKey;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};

/// Path of the public keys.
const KEYS: &str = "/openid/v1/jwks";

/// Caching policy for clients, the same as upstream's.
const CACHE: &str = "public, max-age=3600";

/// Returns the document at `/.well-known/openid-configuration`.
///
/// # Errors
/// 404 if this server has no key.
pub fn configuration(config: &Config) -> Result<Reply, Status> {
    public_keys(config)?;
    let body = json!({
        "issuer": config.tokens.issuer,
        "jwks_uri": config.tokens.jwks_uri.clone().unwrap_or_else(|| format!("https://{}{KEYS}", address(config))),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["ES256"],
    });
    Ok(document("application/json", &body))
}

/// Returns the document at `/openid/v1/jwks`.
///
/// # Errors
/// 404 if this server has no key.
pub fn keys(config: &Config) -> Result<Reply, Status> {
    Ok(document("application/jwk-set+json", &json!({"keys": public_keys(config)?})))
}

/// Returns the keys that verify tokens, as JSON Web Keys.
///
/// # Errors
/// 404 if this server has no key.
pub fn public_keys(config: &Config) -> Result<Vec<Value>, Status> {
    let jwk = |key: &TokenKey| {
        let public = key.public()?;
        Some(json!({
            "use": "sig",
            "kty": "EC",
            "kid": key_id(key),
            "crv": "P-256",
            "alg": "ES256",
            "x": URL_SAFE_NO_PAD.encode(public.x),
            "y": URL_SAFE_NO_PAD.encode(public.y),
        }))
    };
    let keys: Vec<Value> = config.tokens.keys.get().iter().filter_map(jwk).collect();
    if keys.is_empty() { Err(path_not_found()) } else { Ok(keys) }
}

/// Returns the address at which clients reach this server.
fn address(config: &Config) -> String {
    let listen = config.listen.parse::<SocketAddr>().ok();
    match (config.advertise, listen) {
        (Some(ip), Some(listen)) => SocketAddr::new(IpAddr::V4(ip), listen.port()).to_string(),
        (None, _) | (_, None) => config.listen.clone(),
    }
}

fn document(content_type: &'static str, body: &Value) -> Reply {
    let mut bytes = Vec::new();
    write(body, &mut bytes);
    Reply::document(200, content_type, bytes).with_header(CACHE_CONTROL, CACHE)
}

fn path_not_found() -> Status {
    Status::new(404, "NotFound", "the server could not find the requested resource")
}
