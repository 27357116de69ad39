//! The JSON Patch of a mutating webhook or policy.

use api::patch::{self, JsonPatchError};
use serde_json::Value;

/// Maximum size of a patched object, and of the values that a patch copies. It is upstream's limit on a request body.
pub const MAX_OBJECT_BYTES: usize = 3 << 20;

/// Returns the operations of a patch. Webhooks in Go send `null` for none.
pub fn operations(patch: Value) -> Result<Vec<Value>, String> {
    match patch {
        Value::Null => Ok(Vec::new()),
        Value::Array(operations) if operations.iter().all(Value::is_object) => Ok(operations),
        _ => Err("a JSON patch must be a list of objects".to_owned()),
    }
}

/// The reason why a patch does not apply.
pub struct Failure {
    pub why: String,
    /// True if a `test` has failed.
    pub is_test: bool,
}

/// Returns the patched object, which has the same version and kind.
pub fn apply(object: &Value, operations: &[Value]) -> Result<Value, Failure> {
    let patched = patch::apply_json(object.clone(), operations.into(), MAX_OBJECT_BYTES)
        .map_err(|error| Failure { is_test: error.is_test, why: explain(error, operations) })?;
    match ["apiVersion", "kind"].into_iter().find(|field| patched[field] != object[field]) {
        Some(field) => Err(Failure { why: format!("the patch changes the {field} of the object"), is_test: false }),
        None => Ok(patched),
    }
}

/// Checks the size of a patched object. Without this limit, each patch could grow the output of the previous one.
pub fn check_size(patched: &Value) -> Result<(), String> {
    if patched.to_string().len() > MAX_OBJECT_BYTES {
        return Err(format!("the patched object is larger than {MAX_OBJECT_BYTES} bytes"));
    }
    Ok(())
}

/// Returns the reason why a patch does not apply; for a path that does not exist, in upstream's words.
fn explain(JsonPatchError { status, missing_path, .. }: JsonPatchError, operations: &[Value]) -> String {
    let why = status.details.causes.into_iter().flatten().find_map(|cause| cause.message).unwrap_or(status.message);
    let path = missing_path.as_deref();
    let op = path.and_then(|path| operations.iter().find(|it| it["path"] == path)?["op"].as_str());
    match (op, path) {
        (Some(op @ ("add" | "remove")), Some(path)) => {
            format!("{op} operation does not apply: doc is missing path: \"{path}\": missing value")
        }
        (Some(op), Some(path)) => format!("{op} operation does not apply: doc is missing path: {path}: missing value"),
        _ => why,
    }
}
