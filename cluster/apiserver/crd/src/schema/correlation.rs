//! Correlation: finds the old value that a new one replaces, for `oldSelf` and for ratcheting.
//!
//! Fields correlate by name, and items of a list of type `map` by their keys. Items of other lists have no old value.

use super::Schema;
use serde_json::Value;
use std::collections::BTreeMap;

/// The items of an old list, by their keys.
pub(crate) struct OldItems<'a> {
    schema: &'a Schema,
    by_key: BTreeMap<String, &'a Value>,
}

impl<'a> OldItems<'a> {
    /// `schema` is that of the list.
    pub(crate) fn new(schema: &'a Schema, old: Option<&'a Value>) -> Self {
        let items = old.and_then(Value::as_array).filter(|_| schema.is_list_map()).into_iter().flatten();
        // In reverse, so that the first of several items with the same key wins.
        Self { schema, by_key: items.rev().filter_map(|item| Some((key(schema, item)?, item))).collect() }
    }

    pub(crate) fn get(&self, item: &Value) -> Option<&'a Value> {
        if self.by_key.is_empty() { None } else { self.by_key.get(&key(self.schema, item)?).copied() }
    }
}

/// Returns `None` unless the item has a scalar for each key.
fn key(schema: &Schema, item: &Value) -> Option<String> {
    let scalar = |name: &String| match item.get(name)? {
        Value::Null | Value::Array(_) | Value::Object(_) => None,
        scalar => Some(format!("{scalar},")),
    };
    schema.key_names.iter().map(scalar).collect()
}

/// Returns whether a value is unchanged, so that its errors are ratcheted. The order in a list of type `map` does not
/// matter. An object with a field that has no schema always counts as changed, as it does upstream.
pub(crate) fn is_unchanged(schema: &Schema, new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            let same = |(name, new): (&String, &Value)| {
                schema.field(name).zip(old.get(name)).is_some_and(|(field, old)| is_unchanged(field, new, old))
            };
            new.len() == old.len() && new.iter().all(same)
        }
        (Value::Array(items), Value::Array(before)) if schema.is_list_map() && items.len() == before.len() => {
            let before = OldItems::new(schema, Some(old));
            let same = |new: &Value| {
                schema.items.as_ref().zip(before.get(new)).is_some_and(|(items, old)| is_unchanged(items, new, old))
            };
            items.iter().all(same)
        }
        _ => new == old,
    }
}
