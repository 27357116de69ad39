//! The apply configuration of a mutating policy: a merge without owners, which removes nothing.

use super::check::{Duplicates, check};
use super::{MAX_REPORT_BYTES, merge};
use crate::json::Form;
use crate::schema::{Node, Schema, Shape};
use serde_json::Value;

/// Merges a configuration into an object. The result still needs decoding, defaults and validation.
///
/// # Errors
/// The configuration does not fit the schema, or sets an atomic value, which would delete what the object has there.
pub fn mutate(schema: &Schema, object: &Value, configuration: &Value) -> Result<Value, String> {
    let root = schema.root();
    check(root, configuration, Duplicates::Refused)
        .map_err(|why| format!("failed to convert patch object to typed object: {why}"))?;
    let mut atomic = String::new();
    find_atomic(root, configuration, "", &mut atomic);
    if let Some(paths) = atomic.strip_prefix(", ") {
        return Err(format!("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {paths}"));
    }
    check(root, object, Duplicates::Allowed)
        .map_err(|why| format!("failed to convert original object to typed object: {why}"))?;
    Ok(merge::merge(root, object.clone(), configuration))
}

/// Appends a comma and the path for each atomic list or map. As upstream, it looks only into declared fields.
fn find_atomic(node: Node<'_>, value: &Value, path: &str, found: &mut String) {
    let mut report = |is_atomic: bool| {
        if is_atomic && found.len() < MAX_REPORT_BYTES {
            found.extend([", ", path]);
        }
    };
    match (node.shape(Form::of(value)), value) {
        (Shape::Map(map), Value::Object(members)) => {
            report(map.atomic);
            for (name, value) in members {
                if let Some((node, _)) = map.declared(name) {
                    find_atomic(node, value, &format!("{path}.{name}"), found);
                }
            }
        }
        (Shape::List(list), Value::Array(items)) => {
            report(list.atomic);
            for (index, item) in items.iter().enumerate() {
                find_atomic(list.item, item, &format!("{path}[{index}]"), found);
            }
        }
        (Shape::Scalar(_) | Shape::Map(_) | Shape::List(_), _) => {}
    }
}
