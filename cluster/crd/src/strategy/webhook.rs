//! Validates the conversion webhook of a definition.

use crate::conversion::REVIEW_VERSIONS;
use crate::errors::{Errors, Path};
use crate::json::{list, text};
use crate::lifecycle::is_established;
use api::go::Json;
use api::go::url::Url;
use api::names;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std::collections::BTreeSet;

/// Validates `spec.conversion.webhook`. `old` is the stored definition, or null.
pub(super) fn validate(webhook: &Value, old: &Value, path: &Path<'_>, errors: &mut Errors) {
    let (config, config_path) = (&webhook["clientConfig"], path.child("webhookClientConfig"));
    match (config["url"].as_str(), &config["service"]) {
        _ if config.is_null() => errors.required(&config_path, "required when strategy is set to Webhook"),
        (Some(url), Value::Null) => validate_url(url, &config_path.child("url"), errors),
        (None, service @ Value::Object(_)) => validate_service(service, &config_path.child("service"), errors),
        _ => errors.required(&config_path, "exactly one of url or service is required"),
    }
    // A new definition often has a placeholder that another controller replaces. It is not established until then.
    if is_established(old)
        && check_ca_bundle(&old["spec"]["conversion"]["webhook"]).is_ok()
        && let Err(why) = check_ca_bundle(webhook)
    {
        let why = format_args!("unable to load root certificates: {why}");
        errors.invalid(&config_path.child("caBundle"), &Json(&config["caBundle"]), why);
    }
    validate_review_versions(&webhook["conversionReviewVersions"], &path.child("conversionReviewVersions"), errors);
}

fn validate_url(url: &str, path: &Path<'_>, errors: &mut Errors) {
    const FORM: &str = "; desired format: https://host[/path]";
    let url = match Url::parse(url) {
        Ok(url) => url,
        Err(why) => return errors.required(path, &format!("url must be a valid URL: {why}{FORM}")),
    };
    if url.scheme != "https" {
        errors.invalid_text(path, &url.scheme, format_args!("'https' is the only allowed URL scheme{FORM}"));
    }
    if url.host.is_empty() {
        errors.invalid_text(path, "", format_args!("host must be specified{FORM}"));
    }
    if let Some(user) = url.user {
        errors.invalid_text(path, user, "user information is not permitted in the URL");
    }
    for (part, name) in [(url.fragment, "fragments"), (url.query, "query parameters")] {
        if !part.is_empty() {
            errors.invalid_text(path, part, format_args!("{name} are not permitted in the URL"));
        }
    }
}

fn validate_service(service: &Value, path: &Path<'_>, errors: &mut Errors) {
    // Upstream confuses the two, and reports each under the other's path.
    for (name, reported) in [("namespace", "name"), ("name", "namespace")] {
        if text(&service[name]).is_empty() {
            errors.required(&path.child(reported), "");
        }
    }
    let port = service["port"].as_i64().unwrap_or_default();
    for why in names::port_number(port) {
        errors.invalid(&path.child("port"), &port, format_args!("port is not valid: {why}"));
    }
    let (value, path) = (text(&service["path"]), path.child("path"));
    let mut rest = value.chars();
    match rest.next() {
        None => return,
        Some('/') if value.len() == 1 => return,
        Some('/') => {}
        Some(_) => errors.invalid_text(&path, value, "must start with a '/'"),
    }
    let rest = rest.as_str();
    for (i, segment) in rest.strip_suffix('/').unwrap_or(rest).split('/').enumerate() {
        if segment.is_empty() {
            errors.invalid_text(&path, value, format_args!("segment[{i}] may not be empty"));
            continue;
        }
        for why in names::dns1123_subdomain(segment) {
            errors.invalid_text(&path, value, format_args!("segment[{i}]: {why}"));
        }
    }
}

fn validate_review_versions(versions: &Value, path: &Path<'_>, errors: &mut Errors) {
    if list(versions).is_empty() {
        return errors.required(path, "");
    }
    let mut seen = BTreeSet::new();
    for (i, version) in list(versions).iter().map(text).enumerate() {
        let reasons =
            if seen.insert(version) { names::dns1035_label(version) } else { vec!["duplicate version".into()] };
        reasons.iter().for_each(|why| errors.invalid_text(&path.index(i), version, why));
    }
    if !REVIEW_VERSIONS.iter().any(|known| seen.contains(known)) {
        errors.invalid(
            path,
            &Json(versions),
            format_args!("must include at least one of {}", REVIEW_VERSIONS.join(", ")),
        );
    }
}

/// Returns the CA bundle of a webhook, decoded from base64.
pub(crate) fn ca_bundle(webhook: &Value) -> Vec<u8> {
    STANDARD.decode(text(&webhook["clientConfig"]["caBundle"])).unwrap_or_default()
}

/// Checks that a webhook's CA bundle is empty or has a certificate. Of that, only the outer frame of DER is checked.
pub(crate) fn check_ca_bundle(webhook: &Value) -> Result<(), &'static str> {
    let bundle = ca_bundle(webhook);
    let mut error = "unable to parse bytes as PEM block";
    for block in String::from_utf8_lossy(&bundle).split("-----BEGIN ").skip(1) {
        let Some((label, rest)) = block.split_once("-----") else { continue };
        let body = rest.split_once("-----END ").map(|(body, _)| body.split_whitespace().collect::<String>());
        match body.and_then(|body| STANDARD.decode(body).ok()) {
            Some(der) if label == "CERTIFICATE" && is_der_sequence(&der) => return Ok(()),
            Some(_) if label == "CERTIFICATE" => error = "failed to parse certificate: x509: malformed certificate",
            Some(_) | None => {}
        }
    }
    if bundle.is_empty() { Ok(()) } else { Err(error) }
}

fn is_der_sequence(der: &[u8]) -> bool {
    match der {
        [0x30, 0x81, length, rest @ ..] => rest.len() == usize::from(*length),
        [0x30, 0x82, high, low, rest @ ..] => rest.len() == usize::from(u16::from_be_bytes([*high, *low])),
        _ => false,
    }
}
