//! Validation errors of an object, each with the path of its field.
//!
//! A [`Path`] is a chain of references on the stack, so it costs nothing until there is an error to report.

use crate::status::FieldError;
use std::fmt;

/// The path of a field, such as `spec.containers[0].name`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Path<'a> {
    /// A field of the object itself.
    Root(&'a str),
    /// A field of another field. The name can have dots, for the fields in between.
    Child(&'a Path<'a>, &'a str),
    Index(&'a Path<'a>, usize),
    Key(&'a Path<'a>, &'a str),
}

impl<'a> Path<'a> {
    /// Returns the path of a field of this one.
    pub(crate) fn child(&'a self, name: &'a str) -> Path<'a> {
        Path::Child(self, name)
    }
    /// Returns the path of an element of this list.
    pub(crate) fn index(&'a self, index: usize) -> Path<'a> {
        Path::Index(self, index)
    }
    /// Returns the path of an entry of this map.
    pub(crate) fn key(&'a self, key: &'a str) -> Path<'a> {
        Path::Key(self, key)
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Root(name) => f.write_str(name),
            Path::Child(parent, name) => write!(f, "{parent}.{name}"),
            Path::Index(parent, index) => write!(f, "{parent}[{index}]"),
            Path::Key(parent, key) => write!(f, "{parent}[{key}]"),
        }
    }
}

pub(crate) const METADATA: Path<'static> = Path::Root("metadata");
pub(crate) const SPEC: Path<'static> = Path::Root("spec");
pub(crate) const STATUS: Path<'static> = Path::Root("status");

/// Message for a negative number.
const NEGATIVE: &str = "must be greater than or equal to 0";
/// Message for a changed field that is immutable.
pub(crate) const IMMUTABLE: &str = "field is immutable";

/// The validation errors of an object.
#[derive(Debug, Default)]
pub(crate) struct Errors(Vec<FieldError>);

impl Errors {
    /// Returns all errors in the order in which they were found, without duplicates.
    pub(crate) fn into_vec(self) -> Vec<FieldError> {
        let mut seen = std::collections::BTreeSet::new();
        self.0.into_iter().filter(|error| seen.insert((error.field.clone(), error.message.clone()))).collect()
    }
    /// Returns the number of errors so far.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
    /// Reports that a value is missing.
    pub(crate) fn required(&mut self, path: &Path<'_>, why: &str) {
        self.0.push(FieldError::required(path.to_string(), why));
    }
    /// Reports that a value other than a string is invalid.
    pub(crate) fn invalid(&mut self, path: &Path<'_>, value: impl fmt::Display, why: &str) {
        self.0.push(FieldError::invalid(path.to_string(), value, why));
    }
    /// Reports that a string is invalid.
    pub(crate) fn text(&mut self, path: &Path<'_>, value: &str, why: &str) {
        self.0.push(FieldError::invalid(path.to_string(), format_args!("{value:?}"), why));
    }
    /// Reports that a value is invalid, without showing it.
    pub(crate) fn wrong(&mut self, path: &Path<'_>, why: &str) {
        let message = format!("Invalid value: {why}");
        self.0.push(FieldError { field: path.to_string(), reason: "FieldValueInvalid", message });
    }
    /// Reports each reason why a string is invalid.
    pub(crate) fn texts(&mut self, path: &Path<'_>, value: &str, wrong: Vec<String>) {
        for why in wrong {
            self.text(path, value, &why);
        }
    }
    /// Reports that a string is none of those allowed.
    pub(crate) fn not_supported(&mut self, path: &Path<'_>, value: &str, allowed: &[&str]) {
        self.0.push(FieldError::not_supported(path.to_string(), format_args!("{value:?}"), allowed));
    }
    /// Reports that a value other than a string is none of those allowed.
    pub(crate) fn not_supported_value(&mut self, path: &Path<'_>, value: impl fmt::Display, allowed: &[&str]) {
        self.0.push(FieldError::not_supported(path.to_string(), value, allowed));
    }
    /// Checks that a string is present and one of those allowed.
    pub(crate) fn one_of(&mut self, path: &Path<'_>, value: &str, allowed: &[&str]) {
        if value.is_empty() {
            self.required(path, "");
        } else if !allowed.contains(&value) {
            self.not_supported(path, value, allowed);
        }
    }
    /// Reports a duplicate string.
    pub(crate) fn duplicate(&mut self, path: &Path<'_>, value: &str) {
        self.0.push(FieldError::duplicate(path.to_string(), format_args!("{value:?}")));
    }
    /// Reports a duplicate value other than a string.
    pub(crate) fn duplicate_value(&mut self, path: &Path<'_>, value: impl fmt::Display) {
        self.0.push(FieldError::duplicate(path.to_string(), value));
    }
    /// Reports that a value may not be there, or not in this form.
    pub(crate) fn forbidden(&mut self, path: &Path<'_>, why: &str) {
        self.0.push(FieldError::forbidden(path.to_string(), why));
    }
    /// Reports that a value is too long.
    pub(crate) fn too_long(&mut self, path: &Path<'_>, limit: usize) {
        self.0.push(FieldError::too_long(path.to_string(), limit));
    }
    /// Reports that a value refers to something that does not exist.
    pub(crate) fn not_found(&mut self, path: &Path<'_>, value: &str) {
        self.0.push(FieldError {
            field: path.to_string(),
            reason: "FieldValueNotFound",
            message: format!("Not found: {value:?}"),
        });
    }
    /// Reports that a list has too many items.
    pub(crate) fn too_many(&mut self, path: &Path<'_>, count: usize, limit: usize) {
        self.0.push(FieldError {
            field: path.to_string(),
            reason: "FieldValueTooMany",
            message: format!("Too many: {count}: must have at most {limit} items"),
        });
    }
    /// Checks that a number is not negative.
    pub(crate) fn non_negative(&mut self, path: &Path<'_>, value: impl Into<i64>) {
        let value = value.into();
        if value < 0 {
            self.invalid(path, value, NEGATIVE);
        }
    }
    /// Checks that a string has not changed.
    pub(crate) fn unchanged(&mut self, path: &Path<'_>, new: &str, old: &str) {
        if new != old {
            self.text(path, new, IMMUTABLE);
        }
    }
}

/// Formats a value as JSON, for a message.
pub(crate) fn shown(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// Returns an optional string, or an empty one if it is absent.
pub(crate) fn text(value: &Option<String>) -> &str {
    value.as_deref().unwrap_or_default()
}

/// Returns an optional list, or an empty one if it is absent.
pub(crate) fn list<T>(value: &Option<Vec<T>>) -> &[T] {
    value.as_deref().unwrap_or_default()
}
