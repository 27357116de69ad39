//! Exit status of a command, as the error channel reports it.

use serde::{Deserialize, Serialize};

const EXIT_CODE: &str = "ExitCode";
const NON_ZERO_EXIT_CODE: &str = "NonZeroExitCode";

/// The parts of a `Status` of `meta/v1` that are used here.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Status {
    metadata: Metadata,
    status: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<Details>,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<u16>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
struct Metadata {}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Details {
    causes: Vec<Cause>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Cause {
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    message: String,
}

impl Status {
    fn of(exit: &Result<i32, String>) -> Self {
        let failure = |reason: &str, message: String, cause: Cause| Self {
            status: "Failure".to_owned(),
            message,
            reason: reason.to_owned(),
            details: Some(Details { causes: vec![cause] }),
            ..Self::default()
        };
        match exit {
            Ok(0) => Self { status: "Success".to_owned(), ..Self::default() },
            Ok(code) => {
                let message = format!("command terminated with non-zero exit code: exit status {code}");
                let cause = Cause { reason: EXIT_CODE.to_owned(), message: code.to_string() };
                failure(NON_ZERO_EXIT_CODE, message, cause)
            }
            Err(why) => {
                let cause = Cause { reason: String::new(), message: why.clone() };
                let status = failure("InternalError", format!("Internal error occurred: {why}"), cause);
                Self { code: Some(500), ..status }
            }
        }
    }
}

/// Writes the exit status of a command. From v4 of the protocol on it is a document; before, it is text, which is empty
/// for success.
pub(crate) fn write(exit: &Result<i32, String>, as_document: bool) -> Vec<u8> {
    let status = Status::of(exit);
    if as_document {
        // Texts and numbers always serialize.
        serde_json::to_vec(&status).unwrap_or_default()
    } else {
        status.message.into_bytes()
    }
}

/// Reads the exit status of a command from the document that `write` makes.
pub(crate) fn read(document: &[u8]) -> Result<i32, String> {
    let status: Status = serde_json::from_slice(document)
        .map_err(|_| format!("the runtime returned an invalid exit status: {:?}", String::from_utf8_lossy(document)))?;
    if status.status == "Success" {
        return Ok(0);
    }
    let causes = status.details.unwrap_or_default().causes;
    if status.reason == NON_ZERO_EXIT_CODE {
        let code = causes.iter().find(|cause| cause.reason == EXIT_CODE).and_then(|cause| cause.message.parse().ok());
        return code.ok_or(status.message);
    }
    // The cause lacks the words that `write` puts before the message.
    Err(causes.into_iter().next().map_or(status.message, |cause| cause.message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_upstreams_and_read_back() {
        let documents = [
            (Ok(0), r#"{"metadata":{},"status":"Success"}"#),
            (
                Ok(3),
                r#"{"metadata":{},"status":"Failure","message":"command terminated with non-zero exit code: exit status 3","reason":"NonZeroExitCode","details":{"causes":[{"reason":"ExitCode","message":"3"}]}}"#,
            ),
            (
                Err("no shell".to_owned()),
                r#"{"metadata":{},"status":"Failure","message":"Internal error occurred: no shell","reason":"InternalError","details":{"causes":[{"message":"no shell"}]},"code":500}"#,
            ),
        ];
        for (exit, document) in documents {
            assert_eq!(String::from_utf8(write(&exit, true)).unwrap(), document);
            assert_eq!(read(document.as_bytes()), exit);
        }
        assert!(read(b"").is_err());
        assert_eq!(write(&Ok(0), false), b"");
    }
}
