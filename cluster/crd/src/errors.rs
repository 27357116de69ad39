//! Paths of fields, a bounded list of their errors, and the bound on the work of validation.

use api::go::Quoted;
use api::status::FieldError;
use std::fmt::{self, Display, Write};

/// Limit on the text of all errors of a request. Each error repeats a path and often a value, so a body could otherwise
/// cause an answer that is thousands of times larger.
pub(crate) const MAX_ERROR_BYTES: usize = 1024 * 1024;

/// Limit on the steps of validating one request, about a second of work. A step is a value that meets a keyword, or a
/// byte of a string. The largest body takes a few million with any schema that was not built to be slow.
const MAX_STEPS: usize = 50_000_000;

/// The path of a field: a chain of references on the stack, which costs nothing until it is printed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Path<'a> {
    /// The object itself. It prints as an empty string.
    Root,
    Child(&'a Path<'a>, &'a str),
    /// A child that prints a dot before its name even at the root, as keys of maps do in OpenAPI's messages.
    Dotted(&'a Path<'a>, &'a str),
    Index(&'a Path<'a>, usize),
    Key(&'a Path<'a>, &'a str),
}

pub(crate) const ROOT: Path<'static> = Path::Root;

impl<'a> Path<'a> {
    /// Returns the path of a field. The name can have dots, for the fields in between.
    pub(crate) fn child(&'a self, name: &'a str) -> Path<'a> {
        Path::Child(self, name)
    }
    pub(crate) fn index(&'a self, index: usize) -> Path<'a> {
        Path::Index(self, index)
    }
    pub(crate) fn key(&'a self, key: &'a str) -> Path<'a> {
        Path::Key(self, key)
    }
    pub(crate) fn is_root(&self) -> bool {
        matches!(self, Path::Root)
    }
}

impl Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Root => Ok(()),
            Path::Child(Path::Root, name) => f.write_str(name),
            Path::Child(parent, name) | Path::Dotted(parent, name) => write!(f, "{parent}.{name}"),
            Path::Index(parent, index) => write!(f, "{parent}[{index}]"),
            Path::Key(parent, key) => write!(f, "{parent}[{key}]"),
        }
    }
}

/// Errors in the order in which they were found. Those beyond [`MAX_ERROR_BYTES`] are dropped without being formatted.
#[derive(Debug, Default)]
pub(crate) struct Errors {
    list: Vec<FieldError>,
    bytes: usize,
}

impl Errors {
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= MAX_ERROR_BYTES
    }
    pub(crate) fn as_slice(&self) -> &[FieldError] {
        &self.list
    }
    pub(crate) fn into_vec(self) -> Vec<FieldError> {
        self.list
    }
    /// Returns `value` if there are no errors.
    pub(crate) fn or_ok<T>(self, value: T) -> Result<T, Vec<FieldError>> {
        if self.list.is_empty() { Ok(value) } else { Err(self.list) }
    }

    pub(crate) fn extend(&mut self, errors: Vec<FieldError>) {
        for error in errors {
            self.push(&error.field, error.reason, format_args!("{}", error.message));
        }
    }

    pub(crate) fn push(&mut self, path: &dyn Display, reason: &'static str, message: fmt::Arguments<'_>) {
        if self.is_full() {
            return;
        }
        let (mut field, message) = (bounded(path), bounded(&message));
        if field.is_empty() {
            field.push_str("<nil>");
        }
        self.bytes += field.len() + message.len();
        self.list.push(FieldError { field, reason, message });
    }

    pub(crate) fn required(&mut self, path: &dyn Display, why: &str) {
        let colon = if why.is_empty() { "" } else { ": " };
        self.push(path, "FieldValueRequired", format_args!("Required value{colon}{why}"));
    }
    /// Reports a value that is printed as given.
    pub(crate) fn invalid(&mut self, path: &dyn Display, value: &dyn Display, why: impl Display) {
        self.push(path, "FieldValueInvalid", format_args!("Invalid value: {value}: {why}"));
    }
    pub(crate) fn invalid_text(&mut self, path: &dyn Display, value: &str, why: impl Display) {
        self.invalid(path, &Quoted(value), why);
    }
    /// Reports a string as missing if it is empty, and as invalid otherwise.
    pub(crate) fn required_or_invalid(&mut self, path: &dyn Display, value: &str, why: &str) {
        if value.is_empty() { self.required(path, why) } else { self.invalid_text(path, value, why) }
    }
    /// Reports all reasons why a string is invalid as one error, if there are any.
    pub(crate) fn joined(&mut self, path: &dyn Display, value: &str, reasons: &[String]) {
        if !reasons.is_empty() {
            self.invalid_text(path, value, reasons.join(","));
        }
    }
    pub(crate) fn forbidden(&mut self, path: &dyn Display, why: impl Display) {
        self.push(path, "FieldValueForbidden", format_args!("Forbidden: {why}"));
    }
    pub(crate) fn duplicate(&mut self, path: &dyn Display, value: &dyn Display) {
        self.push(path, "FieldValueDuplicate", format_args!("Duplicate value: {value}"));
    }
    pub(crate) fn not_supported(&mut self, path: &dyn Display, value: &dyn Display, allowed: &[impl AsRef<str>]) {
        let allowed = fmt::from_fn(|f| {
            let mut quoted = allowed.iter().map(|text| Quoted(text.as_ref())).enumerate();
            quoted.try_for_each(|(i, text)| write!(f, "{}{text}", if i == 0 { "" } else { ", " }))
        });
        let reason = "FieldValueNotSupported";
        self.push(path, reason, format_args!("Unsupported value: {value}: supported values: {allowed}"));
    }
    /// Checks that a string is one of those allowed.
    pub(crate) fn one_of(&mut self, path: &dyn Display, value: &str, allowed: &[&str]) {
        if !allowed.contains(&value) {
            self.not_supported(path, &Quoted(value), allowed);
        }
    }
    pub(crate) fn too_long(&mut self, path: &dyn Display, limit: i64) {
        let why = match limit {
            ..=-1 => "value is too long".to_owned(),
            1 => "may not be more than 1 byte".to_owned(),
            _ => format!("may not be more than {limit} bytes"),
        };
        self.push(path, "FieldValueTooLong", format_args!("Too long: {why}"));
    }
    pub(crate) fn too_many(&mut self, path: &dyn Display, count: usize, limit: i64) {
        let why = match limit {
            ..=-1 => "has too many items".to_owned(),
            1 => "must have at most 1 item".to_owned(),
            _ => format!("must have at most {limit} items"),
        };
        self.push(path, "FieldValueTooMany", format_args!("Too many: {count}: {why}"));
    }
}

/// Formats a value, and stops at [`MAX_ERROR_BYTES`].
fn bounded(value: &dyn Display) -> String {
    struct Bounded(String);
    impl Write for Bounded {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            let end = text.floor_char_boundary(MAX_ERROR_BYTES - self.0.len());
            self.0.push_str(&text[..end]);
            if end == text.len() { Ok(()) } else { Err(fmt::Error) }
        }
    }
    let mut out = Bounded(String::new());
    if write!(out, "{value}").is_err() {
        out.0.push_str("...");
    }
    out.0
}

/// The steps that the validation of a request has taken.
#[derive(Debug, Default)]
pub(crate) struct Steps(usize);

impl Steps {
    /// Counts steps, and returns whether they are within [`MAX_STEPS`].
    pub(crate) fn take(&mut self, steps: usize) -> bool {
        self.0 = self.0.saturating_add(steps);
        self.0 <= MAX_STEPS
    }

    /// Reports an error if validation was cut short. Upstream has no such limit.
    pub(crate) fn report(&self, errors: &mut Errors) {
        if self.0 > MAX_STEPS {
            errors.forbidden(&ROOT, format_args!("validation takes more than {MAX_STEPS} steps; simplify the schema"));
        }
    }
}
