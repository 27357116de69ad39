//! The metadata of definitions and custom objects: the fields that a write keeps, and the order of the checks.

use crate::json::{entry, remove, text};
use api::field::Errors;
use api::kinds::untyped;
use api::names;
use api::schema::{self, Decoded};
use serde_json::{Map, Value};

const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// Decodes metadata as upstream does. The unknown fields are returned as paths within the metadata.
pub(crate) fn decode(metadata: Value) -> Result<Decoded, String> {
    let ty = schema::find(OBJECT_META).expect("the type table has ObjectMeta");
    let metadata = if metadata.is_null() { Value::Object(Map::new()) } else { metadata };
    let mut decoded = schema::decode(ty, metadata).map_err(|error| error.message)?;
    if decoded.value["creationTimestamp"].is_null() {
        remove(&mut decoded.value, "creationTimestamp");
    }
    for unknown in &mut decoded.unknown {
        *unknown = unknown.trim_start_matches("unknown field ").trim_matches('"').to_owned();
    }
    Ok(decoded)
}

/// Removes the fields of a new object that only the server may set, and sets the first generation.
pub(crate) fn before_create(object: &mut Value) {
    let metadata = entry(object, "metadata");
    for name in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
        remove(metadata, name);
    }
    *entry(metadata, "generation") = 1.into();
}

/// Copies the fields that an update may omit or must not change. The generation grows if the spec has `changed`.
pub(crate) fn before_update(object: &mut Value, old: &Value, changed: bool) {
    let (metadata, old) = (entry(object, "metadata"), &old["metadata"]);
    remove(metadata, "selfLink");
    let generation = old["generation"].as_i64().unwrap_or_default();
    *entry(metadata, "generation") = generation.saturating_add(changed.into()).into();
    let omitted = |name: &&str| metadata[*name].is_null() || metadata[*name] == "";
    let omitted: Vec<&str> =
        ["name", "namespace", "uid", "deletionGracePeriodSeconds"].into_iter().filter(omitted).collect();
    for name in omitted.into_iter().chain(["creationTimestamp", "deletionTimestamp"]) {
        if !old[name].is_null() {
            *entry(metadata, name) = old[name].clone();
        }
    }
}

pub(crate) fn validate_create(object: &Value, namespaced: bool, errors: &mut Errors) {
    errors.extend(untyped::validate(&untyped::parse(&object["metadata"]), namespaced, names::dns1123_subdomain));
}

/// Validates an update. Upstream checks the change twice, once for all kinds and once for the kind, and reports both.
pub(crate) fn validate_update(object: &Value, old: &Value, namespaced: bool, errors: &mut Errors) {
    let (new, old) = (untyped::parse(&object["metadata"]), untyped::parse(&old["metadata"]));
    errors.extend(untyped::validate(&new, namespaced, names::path_segment));
    let changes = untyped::validate_update(&new, &old);
    errors.extend(changes.clone());
    errors.extend(changes);
}

/// Returns the names of an object's finalizers.
pub(crate) fn finalizers(object: &Value) -> impl Iterator<Item = &str> {
    crate::json::list(&object["metadata"]["finalizers"]).iter().map(text)
}

/// Checks the name of a kind, which is a DNS label that may have upper-case letters.
pub(crate) fn validate_kind(kind: &str, path: &dyn std::fmt::Display, errors: &mut Errors) {
    let reasons = names::dns1035_label(&kind.to_lowercase());
    if !reasons.is_empty() {
        let why = format!("may have mixed case, but should otherwise match: {}", reasons.join(","));
        errors.invalid_text(path, kind, why);
    }
}

/// Decodes metadata, and drops the fields that are malformed.
pub(crate) fn decode_valid_fields(metadata: Value) -> Value {
    let mut valid = Map::new();
    let Value::Object(fields) = metadata else { return Value::Object(valid) };
    for field in fields {
        if let Ok(Decoded { value: Value::Object(decoded), .. }) = decode(Value::Object(Map::from_iter([field]))) {
            valid.extend(decoded);
        }
    }
    Value::Object(valid)
}
