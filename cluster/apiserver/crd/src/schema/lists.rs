//! Uniqueness in lists whose `x-kubernetes-list-type` is `set` or `map`.

use super::Schema;
use api::field::{Errors, Path};
use api::go::Shown;
use serde_json::Value;
use std::collections::BTreeMap;

/// Reports the second occurrence of every item of a set, and of every key of a map.
pub(crate) fn validate(schema: &Schema, value: &Value, path: &Path<'_>, errors: &mut Errors) {
    if !schema.contains.list_types {
        return;
    }
    match (value, schema.list_type.as_deref()) {
        (Value::Array(items), Some("set")) => report_duplicates(items, path, errors),
        (Value::Array(items), Some("map")) => {
            match items.iter().position(|item| !item.is_object() && !item.is_null()) {
                Some(i) => {
                    errors.invalid(&path.index(i), Shown(&items[i]), "must be an object for an array of list-type map");
                }
                None => {
                    let keys: Vec<Value> = items.iter().map(|item| key(schema, item)).collect();
                    report_duplicates(&keys, path, errors);
                }
            }
        }
        _ => {}
    }
    schema.for_children(value, path, &mut |schema, value, path| validate(schema, value, path, errors));
}

/// Returns the key fields of an item. Iterates over the item, as the schema can name many more keys than it has fields.
fn key(schema: &Schema, item: &Value) -> Value {
    let fields = item.as_object().into_iter().flatten().filter(|(name, _)| schema.key_names.contains(*name));
    Value::Object(fields.map(|(name, value)| (name.clone(), value.clone())).collect())
}

fn report_duplicates(items: &[Value], path: &Path<'_>, errors: &mut Errors) {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for (i, item) in items.iter().enumerate() {
        let count = counts.entry(item.to_string()).or_default();
        *count += 1;
        if *count == 2 {
            errors.duplicate_value(&path.index(i), Shown(item));
        }
    }
}
