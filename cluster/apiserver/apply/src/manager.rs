//! The field manager of a write, and the rules for its name.

use crate::entries::{Operation, Owner};
use api::Timestamp;
use api::go;
use api::status::FieldError;
use std::borrow::Cow;

/// Maximum length of a manager's name in bytes, the same as upstream's.
const MAX_NAME_BYTES: usize = 128;

/// The manager and the context of a write.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// See [`manager_name`]. An empty name is recorded as `unknown`.
    pub manager: &'a str,
    /// Group and version of the request, such as `apps/v1`.
    pub api_version: &'a str,
    /// Empty for the object itself.
    pub subresource: &'a str,
    /// Fields that this endpoint cannot change, as paths with dots: `status`, or `spec` and `metadata.labels`.
    pub reset: &'a [&'a str],
    pub time: Timestamp,
}

impl<'a> Writer<'a> {
    pub(crate) fn owner(&self, operation: Operation) -> Owner<'a> {
        let Self { manager, api_version, subresource, time, .. } = *self;
        let manager = if manager.is_empty() { "unknown" } else { manager };
        Owner { manager, operation, api_version, subresource, time: Some(time.as_second()) }
    }
}

/// Returns the name of a request's manager: its `fieldManager`, or else the beginning of its user agent.
pub fn manager_name<'a>(field_manager: &'a str, user_agent: &'a str) -> Cow<'a, str> {
    if !field_manager.is_empty() {
        return field_manager.into();
    }
    let product = user_agent.split('/').next().unwrap_or_default();
    if product.len() <= MAX_NAME_BYTES && product.chars().all(go::is_printable) {
        return product.into();
    }
    let mut name: String =
        product.chars().filter(|character| go::is_printable(*character)).take(MAX_NAME_BYTES).collect();
    name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
    name.into()
}

/// Validates the parameter `fieldManager`. An empty one is valid, although an apply requires one.
pub fn validate_manager(field_manager: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if field_manager.len() > MAX_NAME_BYTES {
        errors.push(FieldError::too_long("fieldManager", MAX_NAME_BYTES));
    }
    // Each error repeats the name, so only the characters within the limit are reported.
    for (position, character) in field_manager.char_indices().take(MAX_NAME_BYTES) {
        if !go::is_printable(character) {
            let why = format!("invalid character U+{:04X} (at position {position})", u32::from(character));
            errors.push(FieldError::invalid("fieldManager", go::Quoted(field_manager), &why));
        }
    }
    errors
}
