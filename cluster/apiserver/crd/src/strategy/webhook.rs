//! Validates the conversion webhook of a definition.

use crate::conversion::REVIEW_VERSIONS;
use crate::json::{list, text};
use crate::lifecycle::is_established;
use api::field::{Errors, Path};
use api::go::Json;
use api::names;
use api::webhook::{service_path, validate_url};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use der::{AnyRef, Decode};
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
        errors.invalid(&config_path.child("caBundle"), Json(&config["caBundle"]), why);
    }
    validate_review_versions(&webhook["conversionReviewVersions"], &path.child("conversionReviewVersions"), errors);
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
        errors.invalid(&path.child("port"), port, format_args!("port is not valid: {why}"));
    }
    let value = text(&service["path"]);
    errors.each(&path.child("path"), value, service_path(value));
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
            Json(versions),
            format_args!("must include at least one of {}", REVIEW_VERSIONS.join(", ")),
        );
    }
}

/// Returns the CA bundle of a webhook, decoded from base64.
pub(crate) fn ca_bundle(webhook: &Value) -> Vec<u8> {
    STANDARD.decode(text(&webhook["clientConfig"]["caBundle"])).unwrap_or_default()
}

/// Checks that a webhook's CA bundle is empty or has a certificate. Any sequence of three DER values counts as one.
pub(crate) fn check_ca_bundle(webhook: &Value) -> Result<(), &'static str> {
    let bundle = ca_bundle(webhook);
    let mut error = "unable to parse bytes as PEM block";
    for block in pem::parse_many(&bundle).unwrap_or_default().iter().filter(|block| block.tag() == "CERTIFICATE") {
        if Vec::<AnyRef<'_>>::from_der(block.contents()).is_ok_and(|parts| parts.len() == 3) {
            return Ok(());
        }
        error = "failed to parse certificate: x509: malformed certificate";
    }
    if bundle.is_empty() { Ok(()) } else { Err(error) }
}
