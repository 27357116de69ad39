//! `Status`: the API's form of errors, with upstream's codes and reasons.

use crate::go::Quoted;
use crate::meta::v1::{self, StatusCause, StatusDetails};
use crate::resource::Resource;
use std::fmt::{self, Display, Write};

/// Maximum total size of the errors of a request. Each error repeats a path and often a value, so a body could
/// otherwise cause a response that is thousands of times larger.
pub const MAX_ERROR_BYTES: usize = 1024 * 1024;

/// An error as the API returns it: HTTP status code, machine-readable reason, message for users, details.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub struct Status {
    pub code: u16,
    /// Upstream's `metav1.StatusReason`.
    pub reason: &'static str,
    /// A sentence for users.
    pub message: String,
    /// Group (omitted for the core group), kind or resource, name, causes, and seconds to wait before a retry.
    pub details: Box<StatusDetails>,
    /// True if the request was refused only because a quota has not been counted yet, so that the server may wait and
    /// decide again. Clients do not get it.
    pub awaits_quota: bool,
}

impl Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// A validation error of a field. Upstream's `field.Error`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// Path of the field, such as `spec.containers[0].name`.
    pub field: String,
    /// Upstream's cause, such as `FieldValueRequired`.
    pub reason: &'static str,
    /// Upstream's message: `Required value: ...`, `Invalid value: "x": ...`.
    pub message: String,
}

impl FieldError {
    /// Creates any error. The path and the message are truncated at [`MAX_ERROR_BYTES`].
    pub(crate) fn new(field: &dyn Display, reason: &'static str, message: fmt::Arguments<'_>) -> Self {
        let field = bounded(field);
        Self { field: if field.is_empty() { "<nil>".to_owned() } else { field }, reason, message: bounded(&message) }
    }
    /// Creates the error for a missing value.
    pub fn required(field: impl Display, why: &str) -> Self {
        let colon = if why.is_empty() { "" } else { ": " };
        Self::new(&field, "FieldValueRequired", format_args!("Required value{colon}{why}"))
    }
    /// Creates the error for an invalid value. `value` is written as in JSON: strings have quotes.
    pub fn invalid(field: impl Display, value: impl Display, why: &str) -> Self {
        Self::new(&field, "FieldValueInvalid", format_args!("Invalid value: {value}: {why}"))
    }
    /// Creates the error for a value that is not one of those allowed. `value` is written as in JSON.
    pub fn not_supported(field: impl Display, value: impl Display, allowed: &[impl AsRef<str>]) -> Self {
        let allowed: Vec<String> = allowed.iter().map(|text| Quoted(text.as_ref()).to_string()).collect();
        let message = format_args!("Unsupported value: {value}: supported values: {}", allowed.join(", "));
        Self::new(&field, "FieldValueNotSupported", message)
    }
    /// Creates the error for a forbidden value.
    pub fn forbidden(field: impl Display, why: &str) -> Self {
        Self::new(&field, "FieldValueForbidden", format_args!("Forbidden: {why}"))
    }
    /// Creates the error for a value of more than `limit` bytes. A negative limit is not printed.
    pub fn too_long(field: impl Display, limit: impl TryInto<usize>) -> Self {
        let why = match limit.try_into() {
            Ok(1) => "may not be more than 1 byte".to_owned(),
            Ok(limit) => format!("may not be more than {limit} bytes"),
            Err(_) => "value is too long".to_owned(),
        };
        Self::new(&field, "FieldValueTooLong", format_args!("Too long: {why}"))
    }
}

/// Formats a value, and stops at [`MAX_ERROR_BYTES`].
pub(crate) fn bounded(value: &dyn Display) -> String {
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

impl Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

impl Status {
    /// Creates any error, without details.
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self { code, reason, message: message.into(), details: Box::default(), awaits_quota: false }
    }
    /// Creates a 400: the request is malformed.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }
    /// Creates a 401: the client is not authenticated.
    pub fn unauthorized() -> Self {
        Self::new(401, "Unauthorized", "Unauthorized")
    }
    /// Creates a 403: the request is not allowed.
    pub fn forbidden(resource: &Resource, name: &str, why: &str) -> Self {
        let message = if name.is_empty() {
            format!("{} is forbidden: {why}", resource.qualified())
        } else {
            format!("{} {name:?} is forbidden: {why}", resource.qualified())
        };
        Self::new(403, "Forbidden", message).about(resource, name)
    }
    /// Creates a 404: the object does not exist.
    pub fn not_found(resource: &Resource, name: &str) -> Self {
        Self::new(404, "NotFound", format!("{} {name:?} not found", resource.qualified())).about(resource, name)
    }
    /// Creates a 409: an object of this name exists.
    pub fn already_exists(resource: &Resource, name: &str) -> Self {
        let message = format!("{} {name:?} already exists", resource.qualified());
        Self::new(409, "AlreadyExists", message).about(resource, name)
    }
    /// Creates a 409: the object is not in the state that the client assumes.
    pub fn conflict(resource: &Resource, name: &str, why: &str) -> Self {
        let message = format!("Operation cannot be fulfilled on {} {name:?}: {why}", resource.qualified());
        Self::new(409, "Conflict", message).about(resource, name)
    }
    /// Creates a 410: the requested version has been compacted.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(410, "Expired", message)
    }
    /// Creates a 422: fields are invalid. `errors` must not be empty.
    pub fn invalid(resource: &Resource, name: &str, errors: &[FieldError]) -> Self {
        let group_kind = if resource.group.is_empty() {
            resource.kind.to_string()
        } else {
            format!("{}.{}", resource.kind, resource.group)
        };
        // Upstream repeats an error in the causes, but not in the message.
        let mut seen = std::collections::BTreeSet::new();
        let texts: Vec<String> =
            errors.iter().map(ToString::to_string).filter(|text| seen.insert(text.clone())).collect();
        let text = if texts.len() == 1 { texts[0].clone() } else { format!("[{}]", texts.join(", ")) };
        let mut status = Self::new(422, "Invalid", format!("{group_kind} {name:?} is invalid: {text}"));
        let cause = |error: &FieldError| StatusCause {
            field: Some(error.field.clone()),
            message: Some(error.message.clone()),
            reason: Some(error.reason.to_owned()),
        };
        status.details = Box::new(StatusDetails {
            group: (!resource.group.is_empty()).then(|| resource.group.to_string()),
            kind: Some(resource.kind.to_string()),
            name: (!name.is_empty()).then(|| name.to_owned()),
            causes: Some(errors.iter().map(cause).collect()),
            ..StatusDetails::default()
        });
        status
    }
    /// Creates a 429: the client has to retry later.
    pub fn too_many_requests(message: impl Into<String>, retry_after_s: i32) -> Self {
        let mut status = Self::new(429, "TooManyRequests", message);
        status.details.retry_after_seconds = Some(retry_after_s);
        status
    }
    /// Creates a 500: an error of this server.
    pub fn internal(message: impl Display) -> Self {
        Self::new(500, "InternalError", format!("Internal error occurred: {message}"))
    }
    /// Creates a 503: the request cannot be served now, and had no effect.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(503, "ServiceUnavailable", message)
    }
    /// Creates a 504: the request timed out, and may have had an effect.
    pub fn timeout(message: impl Into<String>) -> Self {
        Self::new(504, "Timeout", message)
    }

    /// Adds details about the object.
    pub fn about(mut self, resource: &Resource, name: &str) -> Self {
        self.details.group = (!resource.group.is_empty()).then(|| resource.group.to_string());
        self.details.kind = Some(resource.plural.to_string());
        self.details.name = (!name.is_empty()).then(|| name.to_owned());
        self
    }

    /// Adds a cause.
    pub fn cause(mut self, reason: &str, message: &str, field: &str) -> Self {
        self.details.causes.get_or_insert_default().push(StatusCause {
            field: (!field.is_empty()).then(|| field.to_owned()),
            message: Some(message.to_owned()),
            reason: Some(reason.to_owned()),
        });
        self
    }

    /// Returns the body of the response.
    pub fn body(&self) -> v1::Status {
        v1::Status {
            code: Some(i32::from(self.code)),
            // kubectl reads the details of a 404 or 422 without checking that there are any.
            details: (matches!(self.code, 404 | 422) || *self.details != StatusDetails::default())
                .then(|| (*self.details).clone()),
            message: Some(self.message.clone()),
            metadata: v1::ListMeta::default(),
            reason: (!self.reason.is_empty()).then(|| self.reason.to_owned()),
            status: Some("Failure".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::find;
    use expect_test::{Expect, expect};

    fn check(status: &Status, expect: Expect) {
        expect.assert_eq(&serde_json::to_string(&status.body()).expect("plain JSON"));
    }

    #[test]
    fn status_bodies_match_upstream() {
        let pod = find("", "Pod").expect("served");
        let deployment = find("apps", "Deployment").expect("served");
        check(
            &Status::not_found(deployment, "a"),
            expect![[
                r#"{"apiVersion":"v1","kind":"Status","code":404,"details":{"group":"apps","kind":"deployments","name":"a"},"message":"deployments.apps \"a\" not found","metadata":{},"reason":"NotFound","status":"Failure"}"#
            ]],
        );
        assert_eq!(Status::already_exists(pod, "a").message, "pods \"a\" already exists");
        assert_eq!(Status::forbidden(pod, "", "no").message, "pods is forbidden: no");
        assert_eq!(Status::conflict(pod, "a", "stale").message, "Operation cannot be fulfilled on pods \"a\": stale");
        assert_eq!(
            Status::too_many_requests("later", 3).body().details.and_then(|details| details.retry_after_seconds),
            Some(3)
        );
        assert_eq!(Status::bad_request("x").body().details, None);
    }

    #[test]
    fn every_wrong_field_is_a_cause() {
        let deployment = find("apps", "Deployment").expect("served");
        let errors = [
            FieldError::required("spec.a", ""),
            FieldError::invalid("spec.b", -1, "must be positive"),
            FieldError::not_supported("spec.c", "\"x\"", &["y", "z"]),
        ];
        let one = Status::invalid(deployment, "d", &errors[..1]);
        assert_eq!(one.message, "Deployment.apps \"d\" is invalid: spec.a: Required value");
        let status = Status::invalid(deployment, "d", &errors);
        expect![[r#"Deployment.apps "d" is invalid: [spec.a: Required value, spec.b: Invalid value: -1: must be positive, spec.c: Unsupported value: "x": supported values: "y", "z"]"#]]
            .assert_eq(&status.message);
        let reasons: Vec<_> =
            status.details.causes.iter().flatten().filter_map(|cause| cause.reason.as_deref()).collect();
        assert_eq!(reasons, ["FieldValueRequired", "FieldValueInvalid", "FieldValueNotSupported"]);
        assert_eq!(status.clone().cause("StaleFence", "old", "").details.causes.map(|causes| causes.len()), Some(4));
    }
}
