//! Requests of any kind. In a storm, one whose outcome is unknown is sent again.

use crate::context::Context;
use bytes::Bytes;
use client::{Error, Method, Response};
use http::header::{HeaderMap, HeaderName, HeaderValue};
use rt::time::{Instant, sleep};
use serde_json::Value;
use std::time::Duration;

/// Pause before a request is repeated in a storm.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// Time for which a request is repeated in a storm, in addition to the patience that the settings ask for.
const REPEAT_FOR: Duration = Duration::from_secs(60);

/// An answer to a request that was maybe sent several times.
pub(crate) struct Sent {
    pub(crate) answer: Response,
    /// True if an earlier attempt may have taken effect.
    pub(crate) again: bool,
}

impl Context {
    /// Sends a request that no method of [`Objects`](crate::Objects) makes, and returns the answer, whatever its status code.
    ///
    /// # Errors
    /// Nobody answers.
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        content: impl Into<Bytes>,
    ) -> Result<Response, Error> {
        let mut all = HeaderMap::new();
        for (name, value) in headers {
            let value = HeaderValue::from_str(value).map_err(|error| Error::Unreachable(error.to_string()))?;
            all.append(name, value);
        }
        self.send(method, path, all, content.into()).await.map(|sent| sent.answer)
    }

    /// Reads what is at any path, such as `/version`.
    ///
    /// # Errors
    /// The API refuses it, or the answer is not JSON.
    pub async fn read(&self, path: &str) -> Result<Value, Error> {
        body(self.request(Method::GET, path, &[], Bytes::new()).await?)
    }

    /// Sends a request. In a storm, it is repeated until somebody answers for certain.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        content: Bytes,
    ) -> Result<Sent, Error> {
        let deadline = Instant::now() + self.patient(REPEAT_FOR);
        let mut again = false;
        loop {
            let answer = self.api.request_with(method.clone(), path, headers.clone(), content.clone()).await;
            let is_final = match &answer {
                Ok(answer) if answer.code == 404 => !is_unknown_group(path, &String::from_utf8_lossy(&answer.body)),
                Ok(answer) => !matches!(answer.code, 401 | 500 | 503 | 504) && answer.retry_after_s.is_none(),
                Err(_) => false,
            };
            if is_final || !self.is_stormy() || Instant::now() >= deadline {
                return answer.map(|answer| Sent { answer, again });
            }
            // Whatever is not refused for certain may have taken effect.
            again = true;
            sleep(REPEAT_AFTER).await;
        }
    }
}

/// Returns whether an answer of code 404 may come from a server that has not yet heard of an API group that a test has
/// added. One about a missing object names it.
pub(crate) fn is_unknown_group(path: &str, message: &str) -> bool {
    let group = path.strip_prefix("/apis/").and_then(|rest| rest.split('/').next());
    group.is_some_and(|group| group.ends_with(".example.com")) && !message.contains("\" not found")
}

/// Returns the JSON of an answer.
///
/// # Errors
/// `Status` if the server answered with a failure.
pub(crate) fn body(answer: Response) -> Result<Value, Error> {
    let body = answer.success()?;
    serde_json::from_slice(&body).map_err(|error| Error::Malformed(format!("the answer is not JSON: {error}")))
}
