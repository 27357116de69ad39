//! The checks of metadata for objects that have no type here: custom objects, and the resources embedded in them.

use super::meta;
use crate::ObjectMeta;
use crate::codec::Decode;
use crate::field::{Errors, list};
use crate::status::FieldError;
use serde_json::Value;

/// Parses metadata that has been through [`crate::schema::decode`]. Anything else counts as empty.
pub fn parse(metadata: &Value) -> ObjectMeta {
    ObjectMeta::from_value(metadata).unwrap_or_default()
}

/// Validates metadata. `check` validates names. All paths begin with `metadata`.
pub fn validate(metadata: &ObjectMeta, namespaced: bool, check: fn(&str) -> Vec<String>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    meta::validate_identity(metadata, namespaced, check, &mut errors);
    meta::validate_common(metadata, &mut errors);
    meta::validate_finalizers(list(&metadata.finalizers), false, &mut errors);
    errors.into_unique()
}

/// Validates an update of metadata: immutable fields, labels, annotations and owners.
pub fn validate_update(new: &ObjectMeta, old: &ObjectMeta) -> Vec<FieldError> {
    let mut errors = Errors::default();
    meta::validate_changes(new, old, &mut errors);
    meta::validate_common(new, &mut errors);
    errors.into_unique()
}
