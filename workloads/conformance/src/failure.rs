//! The reason and source location of a test failure.

use serde_json::Value;
use std::fmt;
use std::panic::Location;

/// The reason why a test failed, with the source line that detected it.
#[derive(Clone, Debug)]
pub struct Failure {
    why: String,
    at: &'static Location<'static>,
}

/// The result of a test, or of a step of it.
pub type Outcome<T = ()> = Result<T, Failure>;

/// Maximum length of an object in a message.
const MAX_SHOWN_LENGTH: usize = 2000;

impl Failure {
    /// Attributes a failure within a helper to the line that called it.
    pub(crate) fn seen_at(self, at: &'static Location<'static>) -> Self {
        Self { at, ..self }
    }

    /// Appends the last observed state.
    pub(crate) fn with(mut self, last: &Value) -> Self {
        let text = last.to_string();
        let shown: String = text.chars().take(MAX_SHOWN_LENGTH).collect();
        self.why = format!("{}; last seen: {shown}", self.why);
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.at.file().rsplit("conformance/src/").next().unwrap_or_default();
        write!(f, "{file}:{}: {}", self.at.line(), self.why)
    }
}

impl From<client::Error> for Failure {
    #[track_caller]
    fn from(error: client::Error) -> Self {
        Self::from(error.to_string())
    }
}

impl From<String> for Failure {
    #[track_caller]
    fn from(why: String) -> Self {
        Self { why, at: Location::caller() }
    }
}

impl From<&str> for Failure {
    #[track_caller]
    fn from(why: &str) -> Self {
        Self::from(why.to_owned())
    }
}

/// Fails with `why` unless `holds`.
///
/// # Errors
/// Fails if the condition does not hold.
#[track_caller]
pub fn ensure(holds: bool, why: impl Into<String>) -> Outcome {
    if holds { Ok(()) } else { Err(Failure::from(why.into())) }
}

/// Fails unless both values are equal. `what` names the value in the message.
///
/// # Errors
/// Fails if the values differ.
#[track_caller]
pub fn equal(what: &str, actual: &Value, expected: impl Into<Value>) -> Outcome {
    let expected = expected.into();
    ensure(*actual == expected, format!("{what} is {actual}, not {expected}"))
}
