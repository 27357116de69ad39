//! Defaulting: fills in absent fields and replaces nulls that are not allowed, from the outside in.

use super::prune::{self, Unknown};
use super::{Additional, META_FIELDS, Schema, embedded};
use crate::metadata;
use serde_json::Value;

/// Maximum size that defaults may add to one object: the size of the largest request. Defaults apply to the items of
/// other defaults, so a small schema can describe an object of any size.
pub(crate) const MAX_ADDED_BYTES: usize = 3 * 1024 * 1024;

/// Sets the defaults. Returns false if it stopped at [`MAX_ADDED_BYTES`].
pub(crate) fn apply(schema: &Schema, value: &mut Value) -> bool {
    let mut bytes_left = MAX_ADDED_BYTES;
    fill(schema, value, &mut bytes_left).is_some()
}

fn fill(schema: &Schema, value: &mut Value, bytes_left: &mut usize) -> Option<()> {
    if !schema.contains.defaults {
        return Some(());
    }
    if let Some(default) = schema.default.as_ref().filter(|_| value.is_null() && !schema.nullable) {
        *bytes_left = bytes_left.checked_sub(schema.default_bytes)?;
        *value = default.clone();
    }
    match (value, &schema.items) {
        (Value::Object(map), _) => {
            for name in &schema.defaulted {
                if !map.contains_key(name) {
                    let property = schema.properties.get(name)?;
                    *bytes_left = bytes_left.checked_sub(name.len() + property.default_bytes)?;
                    map.insert(name.clone(), property.default.clone()?);
                }
            }
            for (name, value) in map {
                if let Some(field) = schema.field(name) {
                    fill(field, value, bytes_left)?;
                }
            }
        }
        (Value::Array(items), Some(schema)) => items.iter_mut().try_for_each(|item| fill(schema, item, bytes_left))?,
        _ => {}
    }
    Some(())
}

/// Prunes the defaults themselves. Validation allows unknown fields in those of embedded metadata, and an older release
/// allowed them anywhere.
pub(crate) fn prune_all(schema: &mut Schema) {
    if !schema.contains.defaults {
        return;
    }
    if let Some(mut default) = schema.default.take() {
        prune::unknown_fields(schema, &mut default, &mut Unknown::ignored());
        embedded::repair(schema, &mut default);
        schema.default = Some(default);
    }
    let is_resource = schema.is_resource();
    for (name, property) in &mut schema.properties {
        if !is_resource || !META_FIELDS.contains(&name.as_str()) {
            prune_all(property);
        } else if let Some(default) = property.default.as_mut().filter(|_| name == "metadata") {
            *default = metadata::decode_valid_fields(default.take());
        }
    }
    if let Some(items) = &mut schema.items {
        prune_all(items);
    }
    if let Additional::Schema(values) = &mut schema.additional {
        prune_all(values);
    }
}
