//! Lets typed kinds use parts of the table, for rare fields and for fields that they share with kinds in the table.

use super::walk::Place;
use super::{Rules, table};
use crate::codec::Decode;
use crate::field::{Errors, Path};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// Validates a value by the rows of a part.
pub(in crate::kinds) fn check(part: &str, value: &impl Serialize, path: &Path<'_>, errors: &mut Errors) {
    // Converts via text, for which `codec` has already compiled the serializer.
    let value = serde_json::to_vec(value).and_then(|json| Value::from_json(&json)).unwrap_or_default();
    rules(part).checks.visit(&Place::at(&value, *path), &mut |rule, place| rule.run(place, errors));
}

/// Adds the warnings that the rows of a part have for a value.
pub(in crate::kinds) fn warn(part: &str, value: &Value, path: &Path<'_>, warnings: &mut Vec<String>) {
    rules(part).warn(&Place::at(value, *path), warnings);
}

fn rules(part: &str) -> &'static Rules {
    static PARTS: OnceLock<BTreeMap<&'static str, Rules>> = OnceLock::new();
    let parse =
        || table().typed_parts().iter().map(|(name, _)| (*name, Rules::from_rows(&table().rows(name)))).collect();
    PARTS.get_or_init(parse).get(part).expect("code names only parts that rules.tsv lists with their type")
}
