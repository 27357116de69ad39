//! The fields that field selectors support.

use super::{find, rules};
use crate::resource::Resource;
use serde_json::Value;
use std::collections::BTreeMap;

/// A field that selectors can use.
pub(crate) struct Field {
    label: &'static str,
    read: Read,
}

enum Read {
    /// The value at the path that equals the label, or this text if it is absent.
    Path(&'static str),
    /// The value at another path.
    Other(&'static str),
    /// The result of a function that reads the values at these paths.
    With(fn(&Value) -> String, &'static [&'static str]),
}

impl Field {
    /// Creates a string field. It reads as empty if it is absent.
    pub(crate) const fn text(label: &'static str) -> Self {
        Self { label, read: Read::Path("") }
    }
    /// Creates a boolean field. It reads as false if it is absent.
    pub(crate) const fn flag(label: &'static str) -> Self {
        Self { label, read: Read::Path("false") }
    }
    /// Creates a number field. It reads as 0 if it is absent.
    pub(crate) const fn number(label: &'static str) -> Self {
        Self { label, read: Read::Path("0") }
    }
    /// Creates another name for the field at `path`.
    pub(crate) const fn alias(label: &'static str, path: &'static str) -> Self {
        Self { label, read: Read::Other(path) }
    }
    /// Creates a field whose value a function computes from the values at `paths`, and from no others.
    pub(crate) const fn with(label: &'static str, read: fn(&Value) -> String, paths: &'static [&'static str]) -> Self {
        Self { label, read: Read::With(read, paths) }
    }

    fn paths(&self) -> &[&'static str] {
        match &self.read {
            Read::Path(_) => std::slice::from_ref(&self.label),
            Read::Other(path) => std::slice::from_ref(path),
            Read::With(_, paths) => paths,
        }
    }

    fn read(&self, object: &Value) -> String {
        match self.read {
            Read::Path(absent) => at(object, self.label, absent),
            Read::Other(path) => at(object, path, ""),
            Read::With(read, _) => read(object),
        }
    }
}

static METADATA: &[Field] = &[Field::text("metadata.name"), Field::text("metadata.namespace")];

/// Returns the value at a dotted path, or `absent`.
pub(crate) fn at(object: &Value, path: &str, absent: &str) -> String {
    let found = path.split('.').try_fold(object, |value, name| value.get(name));
    match found {
        Some(Value::String(text)) if !text.is_empty() => text.clone(),
        Some(Value::Bool(flag)) => flag.to_string(),
        Some(Value::Number(number)) => number.to_string(),
        Some(Value::String(_) | Value::Null | Value::Array(_) | Value::Object(_)) | None => absent.to_owned(),
    }
}

/// Returns every field of an object that selectors can use, by its label.
pub fn selectable_fields(resource: &Resource, object: &Value) -> BTreeMap<&'static str, String> {
    match find(resource) {
        Some(row) => METADATA.iter().chain(row.fields).map(|field| (field.label, field.read(object))).collect(),
        None => rules::of(resource).selectable_fields(object),
    }
}

/// Returns the paths of all values that [`selectable_fields`] reads, with dots between names.
pub fn selectable_paths(resource: &Resource) -> Vec<&'static str> {
    match find(resource) {
        Some(row) => METADATA.iter().chain(row.fields).flat_map(Field::paths).copied().collect(),
        None => rules::of(resource).selectable_paths().collect(),
    }
}

/// Returns a field of an object, or `None` if the kind does not support it in selectors.
pub fn field(resource: &Resource, label: &str, object: &Value) -> Option<String> {
    match find(resource) {
        Some(row) => {
            let known = METADATA.iter().chain(row.fields).find(|field| field.label == label);
            known.map(|field| field.read(object))
        }
        None => rules::of(resource).field(label, object),
    }
}

/// Checks that a kind supports a field in selectors.
///
/// # Errors
/// The kind does not support it. The message is upstream's.
pub fn check_field(resource: &Resource, label: &str) -> Result<(), String> {
    match find(resource) {
        Some(row) => {
            check_label(label, METADATA.iter().chain(row.fields).map(|field| field.label), row.fields.is_empty())
        }
        None => rules::of(resource).check_field(label),
    }
}

/// Checks that a label is one of `known`. `only_metadata` is true for kinds without fields of their own.
pub(super) fn check_label<'a>(
    label: &str,
    mut known: impl Iterator<Item = &'a str>,
    only_metadata: bool,
) -> Result<(), String> {
    if known.any(|known| known == label) {
        Ok(())
    } else if only_metadata {
        Err(format!("{label:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\""))
    } else {
        Err(format!("field label not supported: {label}"))
    }
}
