//! Paths of fields and lists of their validation errors, as in upstream's package `field`.

use crate::go::Quoted;
use crate::status::{FieldError, MAX_ERROR_BYTES, bounded};
use std::collections::BTreeSet;
use std::fmt::{self, Display};

/// The path of a field, such as `spec.containers[0].name`. It is a chain of references on the stack, which costs
/// nothing until it is printed.
#[derive(Clone, Copy, Debug)]
pub enum Path<'a> {
    /// A field of the object, or the object itself if the name is empty.
    Root(&'a str),
    /// A field of another field. The name can have dots, for the fields in between.
    Child(&'a Path<'a>, &'a str),
    /// A child that prints a dot before its name even at the root, as keys of maps do in OpenAPI's messages.
    Dotted(&'a Path<'a>, &'a str),
    Index(&'a Path<'a>, usize),
    Key(&'a Path<'a>, &'a str),
}

/// The object itself.
pub const ROOT: Path<'static> = Path::Root("");
pub(crate) const METADATA: Path<'static> = Path::Root("metadata");
pub(crate) const SPEC: Path<'static> = Path::Root("spec");
pub(crate) const STATUS: Path<'static> = Path::Root("status");

impl<'a> Path<'a> {
    /// Returns the path of a field of this one.
    pub fn child(&'a self, name: &'a str) -> Path<'a> {
        Path::Child(self, name)
    }
    /// Returns the path of an element of this list.
    pub fn index(&'a self, index: usize) -> Path<'a> {
        Path::Index(self, index)
    }
    /// Returns the path of an entry of this map.
    pub fn key(&'a self, key: &'a str) -> Path<'a> {
        Path::Key(self, key)
    }
    /// Returns whether this is [`ROOT`].
    pub fn is_root(&self) -> bool {
        matches!(self, Path::Root(""))
    }
}

impl Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Root(name) | Path::Child(Path::Root(""), name) => f.write_str(name),
            Path::Child(parent, name) | Path::Dotted(parent, name) => write!(f, "{parent}.{name}"),
            Path::Index(parent, index) => write!(f, "{parent}[{index}]"),
            Path::Key(parent, key) => write!(f, "{parent}[{key}]"),
        }
    }
}

/// Message for a changed field that is immutable.
pub(crate) const IMMUTABLE: &str = "field is immutable";

/// Errors in the order in which they were found. Those beyond [`MAX_ERROR_BYTES`] are dropped without being formatted.
#[derive(Debug, Default)]
pub struct Errors {
    list: Vec<FieldError>,
    bytes: usize,
}

impl Errors {
    /// Returns whether nothing was reported.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
    /// Returns the number of errors that were kept.
    pub fn len(&self) -> usize {
        self.list.len()
    }
    /// Returns the length of all paths and messages.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
    /// Returns whether further errors are dropped.
    pub fn is_full(&self) -> bool {
        self.bytes >= MAX_ERROR_BYTES
    }
    /// Returns the errors so far.
    pub fn as_slice(&self) -> &[FieldError] {
        &self.list
    }
    /// Returns the errors, including duplicates.
    pub fn into_vec(self) -> Vec<FieldError> {
        self.list
    }
    /// Returns the errors without duplicates.
    pub(crate) fn into_unique(self) -> Vec<FieldError> {
        let mut seen = BTreeSet::new();
        self.list.into_iter().filter(|error| seen.insert((error.field.clone(), error.message.clone()))).collect()
    }
    /// Returns `value` if there are no errors.
    pub fn or_ok<T>(self, value: T) -> Result<T, Vec<FieldError>> {
        if self.list.is_empty() { Ok(value) } else { Err(self.list) }
    }

    fn add(&mut self, error: impl FnOnce() -> FieldError) {
        if !self.is_full() {
            let error = error();
            self.bytes += error.field.len() + error.message.len();
            self.list.push(error);
        }
    }
    /// Appends errors until the list is full.
    pub fn extend(&mut self, errors: Vec<FieldError>) {
        errors.into_iter().for_each(|error| self.add(|| error));
    }
    /// Reports an error with any reason and message.
    pub fn push(&mut self, path: &dyn Display, reason: &'static str, message: fmt::Arguments<'_>) {
        self.add(|| FieldError::new(path, reason, message));
    }

    /// Reports that a value is missing.
    pub fn required(&mut self, path: &dyn Display, why: &str) {
        self.add(|| FieldError::required(path, why));
    }
    /// Reports an invalid value, which is printed as given.
    pub fn invalid(&mut self, path: &dyn Display, value: impl Display, why: impl Display) {
        self.add(|| FieldError::invalid(path, value, &bounded(&why)));
    }
    /// Reports an invalid string, which is printed in quotes.
    pub fn invalid_text(&mut self, path: &dyn Display, value: &str, why: impl Display) {
        self.invalid(path, Quoted(value), why);
    }
    /// Reports an invalid value without printing it.
    pub(crate) fn invalid_omitted(&mut self, path: &dyn Display, why: &str) {
        self.push(path, "FieldValueInvalid", format_args!("Invalid value: {why}"));
    }
    /// Reports each reason why a string is invalid.
    pub fn each(&mut self, path: &dyn Display, value: &str, reasons: Vec<String>) {
        reasons.iter().for_each(|why| self.invalid_text(path, value, why));
    }
    /// Reports all reasons why a string is invalid as one error, if there are any.
    pub fn joined(&mut self, path: &dyn Display, value: &str, reasons: &[String]) {
        if !reasons.is_empty() {
            self.invalid_text(path, value, reasons.join(","));
        }
    }
    /// Reports a string as missing if it is empty, and as invalid otherwise.
    pub fn required_or_invalid(&mut self, path: &dyn Display, value: &str, why: &str) {
        if value.is_empty() { self.required(path, why) } else { self.invalid_text(path, value, why) }
    }
    /// Reports that a string is not one of the allowed values.
    pub(crate) fn not_supported(&mut self, path: &dyn Display, value: &str, allowed: &[&str]) {
        self.not_supported_value(path, Quoted(value), allowed);
    }
    /// Reports that a value, which is printed as given, is not one of the allowed values.
    pub fn not_supported_value(&mut self, path: &dyn Display, value: impl Display, allowed: &[impl AsRef<str>]) {
        self.add(|| FieldError::not_supported(path, value, allowed));
    }
    /// Reports a duplicate string.
    pub fn duplicate(&mut self, path: &dyn Display, value: &str) {
        self.duplicate_value(path, Quoted(value));
    }
    /// Reports a duplicate value, which is printed as given.
    pub fn duplicate_value(&mut self, path: &dyn Display, value: impl Display) {
        self.push(path, "FieldValueDuplicate", format_args!("Duplicate value: {value}"));
    }
    /// Reports that a value is forbidden, entirely or in this form.
    pub fn forbidden(&mut self, path: &dyn Display, why: impl Display) {
        self.add(|| FieldError::forbidden(path, &bounded(&why)));
    }
    /// Reports that a value refers to something that does not exist.
    pub(crate) fn not_found(&mut self, path: &dyn Display, value: &str) {
        self.push(path, "FieldValueNotFound", format_args!("Not found: {}", Quoted(value)));
    }
    /// Reports that a value is too long. A negative limit, which a schema can have, is not printed.
    pub fn too_long(&mut self, path: &dyn Display, limit: impl TryInto<usize>) {
        self.add(|| FieldError::too_long(path, limit));
    }
    /// Reports that a list has too many items. A negative limit is not printed.
    pub fn too_many(&mut self, path: &dyn Display, count: usize, limit: impl TryInto<usize>) {
        let why = match limit.try_into() {
            Ok(1) => "must have at most 1 item".to_owned(),
            Ok(limit) => format!("must have at most {limit} items"),
            Err(_) => "has too many items".to_owned(),
        };
        self.push(path, "FieldValueTooMany", format_args!("Too many: {count}: {why}"));
    }

    /// Checks that a string is one of those allowed.
    pub fn supported(&mut self, path: &dyn Display, value: &str, allowed: &[&str]) {
        if !allowed.contains(&value) {
            self.not_supported(path, value, allowed);
        }
    }
    /// Checks that a string is present and one of those allowed.
    pub fn one_of(&mut self, path: &dyn Display, value: &str, allowed: &[&str]) {
        if value.is_empty() { self.required(path, "") } else { self.supported(path, value, allowed) }
    }
    /// Checks that a number is not negative.
    pub(crate) fn non_negative(&mut self, path: &dyn Display, value: impl Into<i64>) {
        let value = value.into();
        if value < 0 {
            self.invalid(path, value, "must be greater than or equal to 0");
        }
    }
    /// Checks that a string has not changed.
    pub(crate) fn unchanged(&mut self, path: &dyn Display, new: &str, old: &str) {
        if new != old {
            self.invalid_text(path, new, IMMUTABLE);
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
