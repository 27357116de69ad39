//! Ratcheting: an update is refused only for errors that the stored object does not have already.
//!
//! Validation gets stricter over time, and objects that an earlier release accepted still have to be relabelled, scaled
//! and have their finalizers removed. If an update has errors, the same validation therefore runs for an update that
//! changes nothing, and the errors of that run are subtracted. No rule needs to know when it was introduced.
//!
//! **Invariant:** a stored object that has become invalid can be updated (`stored_objects_outlive_stricter_rules`).

use super::rules::at;
use super::{as_written, template_path};
use crate::field::Errors;
use crate::resource::Resource;
use crate::status::FieldError;
use serde_json::Value;
use std::collections::BTreeMap;

/// Returns the `errors` of `new` without those that it has `inherited` from `old`.
///
/// A pod template that changes inherits nothing, because its controller would delete pods that it cannot replace.
pub(super) fn new_errors(
    resource: &Resource,
    (new, errors): (&Value, Errors),
    (old, inherited): (&Value, Errors),
) -> Errors {
    // A full list may have dropped a new error.
    if errors.is_full() {
        return errors;
    }
    let template = |object: &Value, path: &str| as_written(at(object, path), "io.k8s.api.core.v1.PodTemplateSpec");
    let changed = template_path(resource).filter(|path| template(new, path) != template(old, path));
    let mut counts = BTreeMap::<_, usize>::new();
    for error in inherited.as_slice().iter().filter(|error| changed.is_none_or(|path| !is_within(error, path))) {
        *counts.entry(identity(error)).or_default() += 1;
    }
    let mut errors = errors.into_vec();
    errors.retain(|error| match counts.get_mut(&identity(error)) {
        None | Some(0) => true,
        Some(count) => {
            *count -= 1;
            false
        }
    });
    let mut remaining = Errors::default();
    remaining.extend(errors);
    remaining
}

/// Returns whether an error is about the field at `path` or about a part of it.
pub(super) fn is_within(error: &FieldError, path: &str) -> bool {
    error.field.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Returns an error's path without indexes, which shift when other items are removed, and its message.
fn identity(error: &FieldError) -> (String, String) {
    let parts = error.field.split(['[', ']']).filter(|part| part.parse::<usize>().is_err());
    (parts.collect(), error.message.clone())
}
