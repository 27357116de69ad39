//! JSON Patch, with upstream's limits.

use crate::schema::{MAX_DEPTH, depth, too_large};
use crate::status::Status;
use json_patch::{Patch, PatchErrorKind, PatchOperation};
use mark::sometimes;
use serde_json::Value;

/// Maximum number of operations in a patch, as upstream.
pub const MAX_OPERATIONS: usize = 10_000;

/// Maximum number of times that a patch may cause the depth of the whole object to be measured. Between two
/// measurements, an upper bound grows by the maximum that each operation can add. Only deliberately nesting patches
/// need more than a few.
const MAX_MEASUREMENTS: usize = 100;

/// The reason why a JSON Patch does not apply.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPatchError {
    /// The response for the client.
    pub status: Status,
    /// The `path` of the operation that failed because the path does not exist.
    pub missing_path: Option<String>,
    /// True if the operation that failed is a `test`.
    pub is_test: bool,
}

impl From<Status> for JsonPatchError {
    fn from(status: Status) -> Self {
        Self { status, missing_path: None, is_test: false }
    }
}

/// Applies a JSON Patch, which may copy up to `max_bytes`.
///
/// # Errors
/// The patch is invalid or does not fit the object.
pub fn apply(mut object: Value, patch: Value, max_bytes: usize) -> Result<Value, JsonPatchError> {
    let operations = match patch {
        Value::Array(operations) if operations.iter().all(Value::is_object) => operations,
        Value::Array(_) => return Err(undecodable("a value other than an object", "").into()),
        Value::Object(_) => return Err(undecodable("object", "[]").into()),
        _ => return Err(undecodable("a value other than a list", "[]").into()),
    };
    let length = operations.len();
    if length > MAX_OPERATIONS {
        sometimes!("a JSON patch has too many operations");
        let why = format!("The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {length}");
        return Err(too_large(why).into());
    }
    let operations = serde_json::from_value(operations.into_iter().map(lenient).collect());
    let Patch(operations) = operations.map_err(|error| unprocessable(&error.to_string()))?;
    let mut bounds = Bounds { depth: depth(&object), measurements: 0, copied: 0 };
    for operation in operations {
        if tests_absent_field(&object, &operation) {
            continue;
        }
        bounds.before(&object, &operation, max_bytes)?;
        // A failed operation discards the object, so there is nothing to undo.
        let one = std::slice::from_ref(&operation);
        json_patch::patch_unsafe(&mut object, one).map_err(|error| JsonPatchError {
            status: unprocessable(&error.to_string()),
            missing_path: matches!(error.kind, PatchErrorKind::InvalidPointer).then(|| error.path.to_string()),
            is_test: matches!(operation, PatchOperation::Test(_)),
        })?;
        bounds.after(&object)?;
    }
    Ok(object)
}

fn undecodable(found: &str, list: &str) -> Status {
    let why = format!("json: cannot unmarshal {found} into Go value of type {list}handlers.jsonPatchOp");
    Status::bad_request(format!("error decoding patch: {why}"))
}

/// Applies upstream's extensions of RFC 6902, because clients and webhooks rely on them: `replace` creates a field that
/// is absent, and a missing `value` is null.
fn lenient(mut operation: Value) -> Value {
    let last = operation["path"].as_str().and_then(|path| path.rsplit_once('/')).map(|(_, last)| last);
    let names_field = last.is_some_and(|last| last != "-" && last.parse::<usize>().is_err());
    if let Some(fields) = operation.as_object_mut() {
        fields.entry("value").or_insert(Value::Null);
        if let Some(op) = fields.get_mut("op").filter(|op| names_field && *op == "replace") {
            *op = Value::from("add");
        }
    }
    operation
}

/// Returns whether an operation tests an absent field for null, which succeeds if the field's parent exists, as
/// upstream. Clients such as kube-rs use this test to make sure that they are the first to add a finalizer.
fn tests_absent_field(object: &Value, operation: &PatchOperation) -> bool {
    let PatchOperation::Test(test) = operation else { return false };
    let path = test.path.as_str();
    let parent = path.rsplit_once('/').and_then(|(parent, _)| object.pointer(parent));
    test.value.is_null() && parent.is_some_and(Value::is_object) && object.pointer(path).is_none()
}

/// Returns upstream's status for a patch that does not fit the object. The cause has more detail than upstream's.
fn unprocessable(why: &str) -> Status {
    Status::new(422, "Invalid", "the server rejected our request due to an error in our request").cause(
        "UnexpectedServerResponse",
        why,
        "",
    )
}

/// Limits the growth of an object: each `copy` can double its size, each `move` can nest it deeper.
struct Bounds {
    /// Upper bound of the object's depth.
    depth: usize,
    measurements: usize,
    copied: usize,
}

impl Bounds {
    fn before(&mut self, object: &Value, operation: &PatchOperation, max_bytes: usize) -> Result<(), Status> {
        let reached = match operation {
            PatchOperation::Add(add) => add.path.count() + depth(&add.value),
            PatchOperation::Replace(replace) => replace.path.count() + depth(&replace.value),
            PatchOperation::Move(r#move) => r#move.path.count() + self.depth.saturating_sub(r#move.from.count()),
            PatchOperation::Copy(copy) => {
                let size = object.pointer(copy.from.as_str()).map_or(0, size);
                self.copied = self.copied.saturating_add(size);
                if self.copied > max_bytes {
                    let copied = self.copied;
                    let why = "Unable to copy, the accumulated size increase of copy is";
                    return Err(unprocessable(&format!("{why} {copied}, exceeding the limit {max_bytes}")));
                }
                copy.path.count() + self.depth.saturating_sub(copy.from.count())
            }
            PatchOperation::Remove(_) | PatchOperation::Test(_) => 0,
        };
        self.depth = self.depth.max(reached);
        Ok(())
    }

    fn after(&mut self, object: &Value) -> Result<(), Status> {
        if self.depth <= MAX_DEPTH {
            return Ok(());
        }
        self.measurements += 1;
        self.depth = depth(object);
        if self.depth > MAX_DEPTH || self.measurements > MAX_MEASUREMENTS {
            sometimes!("a JSON patch makes an object too deep");
            return Err(unprocessable("exceeded max depth"));
        }
        Ok(())
    }
}

/// Returns the approximate number of bytes of a value as JSON.
fn size(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 8,
        Value::String(text) => text.len() + 3,
        Value::Array(items) => 2 + items.iter().map(size).sum::<usize>(),
        Value::Object(map) => 2 + map.iter().map(|(name, value)| name.len() + 4 + size(value)).sum::<usize>(),
    }
}
