//! Bridges the differences between the Rust types and upstream's Go types, in decoding and in encoding.

use crate::resource::Resource;
use crate::schema::cannot_be_handled;
use crate::status::Status;
use serde_json::Value;

/// Go's zero time.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// Returns the object with the zero time in conditions whose `lastTransitionTime` is `null` or absent, or `None` if
/// there are none. Go accepts such conditions, but the types here require a time.
pub(super) fn with_zero_times(object: &Value) -> Option<Value> {
    let mut object = object.clone();
    let mut changed = false;
    for condition in object.pointer_mut("/status/conditions")?.as_array_mut()? {
        let time = condition.as_object_mut()?.entry("lastTransitionTime").or_insert(Value::Null);
        if time.is_null() {
            *time = ZERO_TIME.into();
            changed = true;
        }
    }
    changed.then_some(object)
}

/// Converts a serde error, such as `invalid type: string "a", expected i32`, to Go's wording.
pub(super) fn decode_error(resource: &Resource, error: &str) -> Status {
    let words = error.strip_prefix("invalid type: ").and_then(|rest| rest.split_once(", expected "));
    let Some((found, expected)) = words else { return cannot_be_handled(resource, &format!("json: {error}")) };
    let found = match found.split_whitespace().next().unwrap_or_default() {
        "integer" | "floating" | "number" => "number",
        "boolean" => "bool",
        "sequence" => "array",
        "map" => "object",
        other => other,
    };
    let expected = match expected {
        "i32" => "int32",
        "i64" => "int64",
        "a boolean" => "bool",
        "a string" => "string",
        "a map" => "map[string]string",
        "a sequence" => "[]",
        other => other,
    };
    let expected = expected.strip_prefix("struct ").unwrap_or(expected);
    cannot_be_handled(resource, &format!("json: cannot unmarshal {found} into Go value of type {expected}"))
}

/// Removes the empty names of image pull secrets, which Go omits and the types here cannot.
pub(super) fn without_empty_names(mut object: Value) -> Value {
    for pointer in ["/imagePullSecrets", "/spec/imagePullSecrets", "/spec/template/spec/imagePullSecrets"] {
        let secrets = object.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten();
        secrets.filter_map(Value::as_object_mut).for_each(|secret| secret.retain(|_, name| *name != ""));
    }
    object
}
