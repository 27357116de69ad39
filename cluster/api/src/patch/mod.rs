//! Patches: JSON Patch (RFC 6902), JSON Merge Patch (RFC 7386) and Kubernetes' strategic merge patch.
//!
//! ```text
//! stored object ──apply(patch)──▶ Value ──schema::decode──▶ defaults, validation, as for an update
//! ```
//!
//! All three are functions from an object and a patch to an object. The result can have unknown fields or wrong types,
//! which the decoding finds.

mod json_patch;
mod strategic;

pub use json_patch::{JsonPatchError, MAX_OPERATIONS, apply as apply_json};
pub use strategic::StrategicError;

use crate::schema::Type;
use crate::status::Status;
use serde_json::{Map, Value};

/// Kinds of patches, by content type. Server-side apply is in the crate `apply`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchKind {
    /// `application/json-patch+json`.
    Json,
    /// `application/merge-patch+json`.
    Merge,
    /// `application/strategic-merge-patch+json`.
    Strategic,
}

impl PatchKind {
    /// All kinds, in upstream's order.
    pub const ALL: [Self; 3] = [Self::Json, Self::Merge, Self::Strategic];

    /// Returns its content type.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json-patch+json",
            Self::Merge => "application/merge-patch+json",
            Self::Strategic => "application/strategic-merge-patch+json",
        }
    }

    /// Returns the kind for a content type, which can have parameters.
    pub fn of(content_type: &str) -> Option<Self> {
        let media = content_type.split(';').next().unwrap_or_default().trim();
        Self::ALL.into_iter().find(|kind| kind.content_type().eq_ignore_ascii_case(media))
    }
}

/// Applies a patch to an object. `max_bytes` limits the bytes that a JSON Patch may copy; use the size limit of a body.
///
/// # Errors
/// The patch is invalid or does not fit the object: a `Status` for the client.
pub fn apply(kind: PatchKind, ty: &Type, object: Value, patch: Value, max_bytes: usize) -> Result<Value, Status> {
    match kind {
        PatchKind::Json => apply_json(object, patch, max_bytes).map_err(|error| error.status),
        PatchKind::Merge if patch.is_object() => {
            let mut object = object;
            merge(&mut object, patch);
            Ok(object)
        }
        PatchKind::Merge => Err(Status::bad_request("Invalid JSON Patch")),
        PatchKind::Strategic => strategic::apply(ty, object, patch).map_err(StrategicError::into_status),
    }
}

/// Applies a JSON Merge Patch: objects are merged, `null` removes a field, everything else replaces it.
pub fn merge(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else {
        *target = patch;
        return;
    };
    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    let Value::Object(map) = target else { return };
    for (name, value) in patch {
        if value.is_null() {
            map.remove(&name);
        } else {
            merge(map.entry(name).or_insert(Value::Null), value);
        }
    }
}

/// Returns the JSON Merge Patch that turns `old` into `new`, which is `{}` if they are equal. It replaces lists as a
/// whole. `null` in `new` counts as absent.
pub fn diff(old: &Value, new: &Value) -> Value {
    let (Value::Object(old), Value::Object(new)) = (old, new) else { return new.clone() };
    let mut patch = Map::new();
    for (name, value) in new.iter().filter(|(_, value)| !value.is_null()) {
        match old.get(name) {
            Some(before) if before == value => {}
            Some(before) if before.is_object() && value.is_object() => {
                patch.insert(name.clone(), diff(before, value));
            }
            Some(_) | None => {
                patch.insert(name.clone(), value.clone());
            }
        }
    }
    for name in old.keys().filter(|name| new.get(*name).is_none_or(Value::is_null)) {
        patch.insert(name.clone(), Value::Null);
    }
    Value::Object(patch)
}

#[cfg(test)]
mod tests;
