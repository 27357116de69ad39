//! Logs warnings for writes that the API server refuses as invalid or forbidden. Retrying such a write does not help,
//! so without a warning its component would stall silently.

use crate::error::Error;
use crate::request::ApiRequest;
use rt::lock;
use rt::time::Instant;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// The `tracing` target of warnings about invalid writes. Any of them fails a trial (C81).
pub const INVALID_WRITE: &str = "client::invalid";

/// Minimum interval between two warnings of one category. A full quota can refuse many pods each second.
const INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of warnings per interval. Webhooks can name arbitrary kinds in their refusals.
const MAX_CATEGORIES: usize = 32;
/// Enough for the first causes of a refusal.
const MAX_MESSAGE_BYTES: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Refusal {
    Invalid,
    Forbidden,
}

/// The times of a client's recent warnings, by category: the refusal and the kind of object.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<(Refusal, String), Instant>>);

impl Refusals {
    /// Logs the failure of a write, if it deserves a warning.
    pub(crate) fn report(&self, component: &str, call: &ApiRequest, error: &Error) {
        let Some(refusal) = self.admit(error, Instant::now()) else { return };
        let (ApiRequest { method, path, .. }, why) = (call, error.to_string());
        let why = &why[..why.floor_char_boundary(MAX_MESSAGE_BYTES)];
        match refusal {
            Refusal::Invalid => {
                tracing::warn!(target: INVALID_WRITE, "{method} {path} by {component} is invalid: {why}")
            }
            Refusal::Forbidden => tracing::warn!("{method} {path} by {component} is forbidden: {why}"),
        }
    }

    fn admit(&self, error: &Error, now: Instant) -> Option<Refusal> {
        let refusal = classify(error)?;
        let sort = (refusal, error.status()?.details.kind.clone().unwrap_or_default());
        let mut recent = lock(&self.0);
        recent.retain(|_, warned| now < *warned + INTERVAL);
        if recent.len() >= MAX_CATEGORIES || recent.contains_key(&sort) {
            return None;
        }
        recent.insert(sort, now);
        Some(refusal)
    }
}

fn classify(error: &Error) -> Option<Refusal> {
    let status = error.status()?;
    // By default webhooks deny with 400 and policies with 422. Only the message distinguishes them from validation
    // errors.
    let is_denied = ["admission webhook ", "ValidatingAdmissionPolicy '"].iter().any(|it| status.message.contains(it));
    match status.code {
        // Every deletion of a namespace races with its controllers.
        403 if error.has_cause("NamespaceTerminating") => None,
        400 | 422 if !is_denied => Some(Refusal::Invalid),
        400 | 403 | 422 => Some(Refusal::Forbidden),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::status_of;
    use serde_json::{Value, json};

    fn refused(code: u16, message: &str, details: &Value) -> Error {
        let body = json!({"apiVersion": "v1", "kind": "Status", "message": message, "details": details});
        Error::Status(Box::new(status_of(code, body.to_string().as_bytes())))
    }

    #[test]
    fn only_validation_makes_a_write_invalid() {
        for (code, message, cause, expected) in [
            (422, "Pod \"a\" is invalid", "", Some(Refusal::Invalid)),
            (400, "cannot be handled as a Pod", "", Some(Refusal::Invalid)),
            (403, "exceeded quota", "", Some(Refusal::Forbidden)),
            (400, "admission webhook \"w\" denied the request", "", Some(Refusal::Forbidden)),
            (422, "ValidatingAdmissionPolicy 'p' denied request", "", Some(Refusal::Forbidden)),
            (403, "being terminated", "NamespaceTerminating", None),
            (409, "modified", "", None),
        ] {
            assert_eq!(
                classify(&refused(code, message, &json!({"causes": [{"reason": cause}]}))),
                expected,
                "{message}"
            );
        }
    }

    #[test]
    fn warnings_are_rate_limited_per_category() {
        rt::task::block_on(async {
            let (refusals, start) = (Refusals::default(), Instant::now());
            let warns =
                |code, kind: &str, now| refusals.admit(&refused(code, "", &json!({"kind": kind})), now).is_some();
            let writes = [(403, "pods"), (403, "pods"), (422, "pods"), (403, "jobs")];
            assert_eq!(writes.map(|(code, kind)| warns(code, kind, start)), [true, false, true, true]);
            assert_eq!((0..100).filter(|kind: &u32| warns(403, &kind.to_string(), start)).count(), MAX_CATEGORIES - 3);
            assert!(warns(403, "pods", start + INTERVAL));
        });
    }
}
