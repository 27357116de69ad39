//! Functions for CertificateSigningRequests and ClusterTrustBundles.

use super::super::walk::{Place, at, get, is_empty, items, plain};
use crate::field::{Errors, METADATA, Path, SPEC, STATUS};
use crate::names;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// Conditions that cannot be removed once set.
const FINAL: [&str; 3] = ["Approved", "Denied", "Failed"];
/// The final conditions that only the subresource `approval` adds.
const DECISIONS: [&str; 2] = ["Approved", "Denied"];

/// Checks that the value is a certificate request in PEM. The signer verifies its signature.
pub(super) fn request(place: &Place<'_>, errors: &mut Errors) {
    let bytes = STANDARD.decode(&*plain(place.value)).unwrap_or_default();
    if !pem::parse_many(bytes).unwrap_or_default().iter().any(|block| block.tag() == "CERTIFICATE REQUEST") {
        errors.invalid(&place.path(), place.value, "PEM block type must be CERTIFICATE REQUEST");
    }
}

/// Checks the name of a signer, such as `example.com/signer`.
pub(super) fn signer(place: &Place<'_>, errors: &mut Errors) {
    let (path, name) = (place.path(), plain(place.value));
    let parts: Vec<&str> = name.split('/').collect();
    let [domain, rest] = parts[..] else {
        if !is_empty(place.value) {
            let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
            errors.invalid_text(&path, &name, why);
        }
        return;
    };
    errors.each(&path, domain, names::dns1123_subdomain(domain));
    if !domain.contains('.') {
        errors.invalid_text(&path, domain, "should be a domain with at least two segments separated by dots");
    }
    for label in rest.split('.') {
        errors.each(&path, label, names::dns1123_subdomain(label));
    }
}

/// Checks that the name of a ClusterTrustBundle begins with that of its signer, and that it has certificates in PEM.
pub(super) fn trust_bundle(place: &Place<'_>, errors: &mut Errors) {
    let name = plain(at(place.value, "metadata.name"));
    let signer = plain(at(place.value, "spec.signerName"));
    let prefix = if signer.is_empty() { String::new() } else { format!("{}:", signer.replace('/', ":")) };
    let reasons = match name.strip_prefix(&prefix) {
        Some(rest) => names::dns1123_subdomain(rest),
        None => vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}")],
    };
    errors.each(&METADATA.child("name"), &name, reasons);
    let blocks = pem::parse_many(&*plain(at(place.value, "spec.trustBundle"))).unwrap_or_default();
    let why = match blocks.iter().position(|block| block.tag() != "CERTIFICATE") {
        Some(index) => format!("entry {index} has bad block type: {}", blocks[index].tag()),
        None if !blocks.is_empty() => return,
        None => "at least one trust anchor must be provided".to_owned(),
    };
    errors.invalid_text(&SPEC.child("trustBundle"), "<value omitted>", &why);
}

/// Preserves the spec of a certificate request. After creation, only its subresources change.
pub(super) fn prepare(new: &mut Value, old: Option<&Value>) {
    if let Some(old) = old {
        new["spec"] = get(old, "spec").clone();
    }
}

/// Checks that a request is not both approved and denied.
pub(super) fn one_decision(place: &Place<'_>, errors: &mut Errors) {
    let mut seen = Vec::new();
    for condition in items(place.value) {
        let kind = plain(get(condition, "type")).into_owned();
        if !DECISIONS.contains(&&*kind) {
            continue;
        }
        if seen.iter().any(|other| *other != kind) {
            errors.invalid_text(&place.path(), &kind, "Approved and Denied conditions are mutually exclusive");
        }
        seen.push(kind);
    }
}

/// Checks that an issued certificate is in PEM.
pub(super) fn certificate(place: &Place<'_>, errors: &mut Errors) {
    if is_empty(place.value) {
        return;
    }
    let bytes = STANDARD.decode(&*plain(place.value)).unwrap_or_default();
    let blocks = pem::parse_many(bytes).unwrap_or_default();
    let why = match blocks.iter().map(pem::Pem::tag).find(|label| *label != "CERTIFICATE") {
        Some(other) => format!("only CERTIFICATE PEM blocks are allowed, found {other:?}"),
        None if !blocks.is_empty() => return,
        None => "must contain at least one CERTIFICATE PEM block".to_owned(),
    };
    errors.invalid_text(&place.path(), "<certificate data>", &why);
}

/// Checks that final conditions and an issued certificate are preserved.
pub(super) fn compare(new: &Value, old: &Value, errors: &mut Errors) {
    let (new, old) = (get(new, "status"), get(old, "status"));
    let conditions = STATUS.child("conditions");
    for kind in FINAL {
        if of_kind(new, kind).count() < of_kind(old, kind).count() {
            errors.forbidden(&conditions, format!("updates may not remove a condition of type {kind:?}"));
        }
    }
    let (before, after) = (get(old, "certificate"), get(new, "certificate"));
    if !is_empty(before) && before != after {
        errors.forbidden(&STATUS.child("certificate"), "updates may not modify existing certificate content");
    }
}

/// Preserves the decisions in a status that is not written through `approval`, and rejects new ones.
pub(in super::super) fn keep_decisions(status: &mut Value, old: &Value, errors: &mut Errors) {
    let path: Path<'_> = STATUS.child("conditions");
    for kind in DECISIONS {
        let (before, after) = (of_kind(old, kind).count(), of_kind(status, kind).count());
        if after > before {
            errors.forbidden(&path, format!("updates may not add a condition of type {kind:?}"));
        }
        if after != before {
            continue;
        }
        let mut kept = of_kind(old, kind).cloned();
        let conditions = status.get_mut("conditions").and_then(Value::as_array_mut);
        for condition in conditions.into_iter().flatten().filter(|condition| get(condition, "type") == kind) {
            if let Some(decided) = kept.next() {
                *condition = decided;
            }
        }
    }
}

/// Returns the conditions of a type in a status.
fn of_kind<'a>(status: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    items(at(status, "conditions")).iter().filter(move |condition| get(condition, "type") == kind)
}
