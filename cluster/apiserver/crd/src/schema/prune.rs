//! Pruning: drops the fields that a schema does not declare, and nulls that it does not allow.

use super::{Additional, META_FIELDS, Schema};
use api::field::{Path, ROOT};
use api::status::MAX_ERROR_BYTES;
use serde_json::Value;

/// The paths of dropped fields, up to [`MAX_ERROR_BYTES`].
#[derive(Debug)]
pub(crate) struct Unknown {
    paths: Vec<String>,
    bytes_left: usize,
}

impl Unknown {
    pub(crate) fn recorded() -> Self {
        Self { paths: Vec::new(), bytes_left: MAX_ERROR_BYTES }
    }

    pub(crate) fn ignored() -> Self {
        Self { paths: Vec::new(), bytes_left: 0 }
    }

    pub(crate) fn record(&mut self, path: &Path<'_>) {
        if self.bytes_left > 0 {
            let path = path.to_string();
            self.bytes_left = self.bytes_left.saturating_sub(path.len() + 1);
            self.paths.push(path);
        }
    }

    /// Removes and returns the paths so far, sorted.
    pub(crate) fn take_sorted(&mut self) -> Vec<String> {
        self.paths.sort();
        std::mem::take(&mut self.paths)
    }
}

/// Drops unknown fields. The type and metadata of resources are left alone.
pub(crate) fn unknown_fields(schema: &Schema, value: &mut Value, unknown: &mut Unknown) {
    prune(Some(schema), false, value, &ROOT, unknown);
}

/// `keep` is true for the items of a list that preserves unknown fields.
fn prune(schema: Option<&Schema>, keep: bool, value: &mut Value, path: &Path<'_>, unknown: &mut Unknown) {
    let keep = keep || schema.is_some_and(|schema| schema.preserve_unknown_fields);
    match value {
        _ if keep && schema.is_none() => {}
        Value::Object(map) => map.retain(|name, value| {
            let path = path.child(name);
            match schema {
                Some(schema) if schema.is_resource() && META_FIELDS.contains(&name.as_str()) => {}
                Some(schema)
                    if schema.properties.contains_key(name) || !matches!(schema.additional, Additional::Absent) =>
                {
                    prune(schema.field(name), false, value, &path, unknown);
                }
                _ if keep => {}
                _ => {
                    unknown.record(&path);
                    return false;
                }
            }
            true
        }),
        Value::Array(items) => {
            for (i, item) in items.iter_mut().enumerate() {
                prune(schema.and_then(|schema| schema.items.as_deref()), keep, item, &path.index(i), unknown);
            }
        }
        _ => {}
    }
}

/// Drops fields that are null although they are not nullable. Those with a default stay, to be replaced by it.
pub(crate) fn nulls(schema: &Schema, value: &mut Value) {
    match (value, &schema.items) {
        (Value::Object(map), _) => map.retain(|name, value| {
            let Some(field) = schema.field(name) else { return true };
            nulls(field, value);
            !value.is_null() || field.nullable || field.default.is_some()
        }),
        (Value::Array(items), Some(schema)) => items.iter_mut().for_each(|item| nulls(schema, item)),
        _ => {}
    }
}
