//! Decides whether a request is retried, and waits between attempts.

use super::Client;
use crate::backoff::Backoff;
use crate::error::{Error, is_refusal, status_of};
use crate::request::ApiRequest;
use crate::transport::Answer;
use http::Method;
use mark::sometimes;
use rt::lock;
use std::time::Duration;
use tokio::sync::MutexGuard;

/// Initial delay between attempts. Short, because another API server is probably healthy.
const BASE_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum delay between attempts.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum `Retry-After` that the client honors. A response with a longer one is returned to the caller.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(10);
/// Maximum wait for a turn, so that an informer that hangs with the turn does not stop the others.
const MAX_TURN_WAIT: Duration = Duration::from_secs(30);

/// Retry decision for a response.
pub(super) enum RetryDecision {
    /// The response is final.
    Final,
    /// This API server cannot handle the request now. It had no effect, or may be repeated.
    Elsewhere,
    /// No API server can handle the request for a while, and it had no effect.
    Later,
    /// The API server does not know the outcome.
    Unknown,
}

pub(super) fn retry_decision(answer: &Answer, call: &ApiRequest) -> RetryDecision {
    match answer.code {
        503 => RetryDecision::Elsewhere,
        // The server has checked with the store's leader, so no other server has this version either.
        504 if Error::Status(Box::new(status_of(504, &answer.body))).is_too_large() => RetryDecision::Final,
        504 if call.method == Method::GET || call.repeatable => RetryDecision::Elsewhere,
        504 => RetryDecision::Unknown,
        // An eviction refused by a PodDisruptionBudget is final: its caller decides when to retry.
        429 if answer.retry_after_s.is_some() && !call.path.ends_with("/eviction") => RetryDecision::Later,
        _ => RetryDecision::Final,
    }
}

/// Retry state of one request.
pub(super) struct Retry<'a> {
    client: &'a Client,
    attempts: u32,
    backoff: Backoff,
    /// True if an attempt at a write may have taken effect.
    pub(super) dirty: bool,
    /// True if an overloaded server has refused an attempt.
    was_shed: bool,
}

impl<'a> Retry<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        let backoff = Backoff::new(BASE_RETRY_DELAY, MAX_RETRY_DELAY);
        Self { client, attempts: 1, backoff, dirty: false, was_shed: false }
    }

    /// Waits until the next attempt may begin. Hold the result until the backoff after that attempt has passed.
    ///
    /// Once a server has shed one of their requests, the informers of a process send one at a time until none waits.
    /// Otherwise the refusals of all nodes' informers after a restart would leave servers no time for their lists.
    pub(super) async fn turn(&self) -> Option<MutexGuard<'a, ()>> {
        let turn = self.client.servers().turn();
        if !self.client.takes_turns || (!self.was_shed && turn.try_lock().is_ok()) {
            return None;
        }
        sometimes!("informers take turns after a refusal");
        rt::time::timeout(MAX_TURN_WAIT, turn.lock()).await.ok()
    }

    /// Returns the last response, or an error if an attempt may have taken effect or may still do so.
    pub(super) fn conclude(&self, answer: Answer) -> Result<Answer, Error> {
        if self.dirty && answer.code >= 400 && !is_refusal(answer.code) {
            return Err(Error::Unknown(status_of(answer.code, &answer.body).message));
        }
        Ok(answer)
    }

    /// Like [`wait`](Self::wait), but one server's `Retry-After` does not delay the first attempt at another server.
    pub(super) async fn wait_elsewhere(&mut self, retry_after_s: Option<u32>) -> bool {
        let has_tried_all = self.attempts as usize >= self.client.servers().addresses().len();
        self.wait(retry_after_s.filter(|_| has_tried_all)).await
    }

    /// Like [`wait`](Self::wait), after an overloaded server has refused an attempt.
    pub(super) async fn wait_later(&mut self, retry_after_s: Option<u32>) -> bool {
        self.was_shed = true;
        self.wait(retry_after_s).await
    }

    /// Waits for the next attempt. Returns false if no attempts are left.
    pub(super) async fn wait(&mut self, retry_after_s: Option<u32>) -> bool {
        let asked = retry_after_s.map_or(Duration::ZERO, |seconds| Duration::from_secs(seconds.into()));
        if self.attempts >= self.client.max_attempts || asked > MAX_RETRY_AFTER {
            return false;
        }
        self.attempts += 1;
        let wait = self.backoff.next(&mut lock(&self.client.shared.random));
        rt::time::sleep(asked + wait).await;
        true
    }
}
