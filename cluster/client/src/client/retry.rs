//! Decides whether a request is repeated, and waits between its attempts.

use super::Client;
use crate::backoff::Backoff;
use crate::error::{Error, is_refusal, status_of};
use crate::request::ApiRequest;
use crate::transport::Answer;
use http::Method;
use rt::lock;
use std::time::Duration;

/// First wait between attempts. Short, because another API server is probably healthy.
const RETRY_BASE: Duration = Duration::from_millis(50);
/// Longest wait between attempts.
const RETRY_LIMIT: Duration = Duration::from_secs(2);
/// Longest `Retry-After` that the client waits for. If it is longer, the caller gets the answer instead.
const RETRY_AFTER_LIMIT: Duration = Duration::from_secs(10);

/// Consequence of an answer for the request.
pub(super) enum Judged {
    /// The answer is final.
    Answered,
    /// This API server cannot handle the request now. It had no effect, or may be repeated.
    Elsewhere,
    /// No API server can handle the request for a while, and it had no effect.
    Later,
    /// The API server does not know the outcome.
    Unknown,
}

pub(super) fn judge(answer: &Answer, call: &ApiRequest) -> Judged {
    match answer.code {
        503 => Judged::Elsewhere,
        // The server has asked the store's leader, so no other has this version either.
        504 if Error::Status(Box::new(status_of(504, &answer.body))).is_too_large() => Judged::Answered,
        504 if call.method == Method::GET || call.repeatable => Judged::Elsewhere,
        504 => Judged::Unknown,
        // An eviction refused by a PodDisruptionBudget is final: its caller decides when to retry.
        429 if answer.retry_after_s.is_some() && !call.path.ends_with("/eviction") => Judged::Later,
        _ => Judged::Answered,
    }
}

/// State of the attempts at one request.
pub(super) struct Retry<'a> {
    client: &'a Client,
    attempts: u32,
    backoff: Backoff,
    /// True if an attempt at a write may have taken effect.
    pub(super) dirty: bool,
}

impl<'a> Retry<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, attempts: 1, backoff: Backoff::new(RETRY_BASE, RETRY_LIMIT), dirty: false }
    }

    /// Returns the last answer, unless it leaves open whether an attempt has taken effect or still will.
    pub(super) fn conclude(&self, answer: Answer) -> Result<Answer, Error> {
        if self.dirty && answer.code >= 400 && !is_refusal(answer.code) {
            return Err(Error::Unknown(status_of(answer.code, &answer.body).message));
        }
        Ok(answer)
    }

    /// Does the same as [`wait`](Self::wait), but one server's `Retry-After` does not delay the first attempt at
    /// another.
    pub(super) async fn wait_elsewhere(&mut self, retry_after_s: Option<u32>) -> bool {
        let has_tried_all = self.attempts as usize >= self.client.servers().addresses().len();
        self.wait(retry_after_s.filter(|_| has_tried_all)).await
    }

    /// Waits for the next attempt. Returns false if the limit of attempts is reached.
    pub(super) async fn wait(&mut self, retry_after_s: Option<u32>) -> bool {
        let asked = retry_after_s.map_or(Duration::ZERO, |seconds| Duration::from_secs(seconds.into()));
        if self.attempts >= self.client.max_attempts || asked > RETRY_AFTER_LIMIT {
            return false;
        }
        self.attempts += 1;
        let wait = self.backoff.next(&mut lock(&self.client.shared.random));
        rt::time::sleep(asked + wait).await;
        true
    }
}
