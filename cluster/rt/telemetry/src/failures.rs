//! Lasting failures. Every loop that retries records its attempts here, so none can keep failing in silence.
//!
//! ```text
//! a loop ─▶ Attempts ──failing for 15 s──▶ one warning
//!                                          Failures::lasting ─▶ `seaworthy status`, the metric of problems
//! ```
//!
//! **Invariant:** no loop logs its errors only at a low level (`no_failure_is_only_logged_quietly` in harness/xtask).

use crate::Jobs;
use rt::lock;
use rt::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// Time without a success after which a failure lasts: longer than an election, or the restart of a server.
const PATIENCE: Duration = Duration::from_secs(15);
/// Maximum number of failing subjects that are tracked for one action, and of those that a message names.
const MAX_SUBJECTS: usize = 256;
const NAMED_SUBJECTS: usize = 5;
/// A cause may quote a webhook's response.
const MAX_CAUSE_CHARS: usize = 600;

/// The actions of a process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    actions: Arc<Mutex<Vec<Weak<Mutex<Action>>>>>,
    jobs: Jobs,
}

/// The attempts at one action, on any number of subjects. Its failures end when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Attempts(Arc<Mutex<Action>>);

/// An action that keeps failing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Continues "cannot", and is followed by the subjects.
    pub action: String,
    pub subjects: Vec<String>,
    /// The last error of the first subject.
    pub cause: String,
}

#[derive(Debug)]
struct Action {
    name: String,
    patience: Duration,
    expiry: Option<Duration>,
    streaks: BTreeMap<String, Streak>,
    /// The time and the subjects of the last warning, until the failure ends.
    warned: Option<(Instant, Vec<String>)>,
}

#[derive(Debug)]
struct Streak {
    first: Instant,
    last: Instant,
    cause: String,
}

impl Failures {
    /// Registers an action, such as "renew the Lease".
    pub fn attempts(&self, action: impl Into<String>) -> Attempts {
        let attempts = Attempts::new(action);
        let mut all = lock(&self.actions);
        all.retain(|action| action.strong_count() > 0);
        all.push(Arc::downgrade(&attempts.0));
        attempts
    }

    /// Returns the periodic jobs of the same process.
    pub fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// Returns the failures that last.
    pub fn lasting(&self) -> Vec<Failure> {
        lock(&self.actions).iter().filter_map(|action| lock(&*action.upgrade()?).failure()).collect()
    }
}

impl Attempts {
    /// Creates attempts that only the log shows.
    pub fn new(action: impl Into<String>) -> Self {
        let name = action.into();
        Self(Arc::new(Mutex::new(Action {
            name,
            patience: PATIENCE,
            expiry: None,
            streaks: BTreeMap::new(),
            warned: None,
        })))
    }

    /// Sets the time after which a failure lasts.
    #[must_use]
    pub fn with_patience(self, patience: Duration) -> Self {
        lock(&self.0).patience = patience;
        self
    }

    /// Forgets a failure after this time without an attempt, for actions that nobody has to retry.
    #[must_use]
    pub fn with_expiry(self, expiry: Duration) -> Self {
        lock(&self.0).expiry = Some(expiry);
        self
    }

    /// Records the result of an action without a subject.
    pub fn record<T, E: Display>(&self, result: &Result<T, E>) {
        self.record_for("", result.as_ref().err());
    }

    /// Records an attempt, which has succeeded if there is no error.
    pub fn record_for(&self, subject: &str, error: Option<impl Display>) {
        match error {
            Some(error) => self.failed(subject, &error),
            None => self.succeeded(subject),
        }
    }

    /// Records an error.
    pub fn failed(&self, subject: &str, error: &dyn Display) {
        let mut action = lock(&self.0);
        action.expire();
        action.fail(subject, &error.to_string());
        action.log();
    }

    /// Records a success, or that a subject needs no further attempt.
    pub fn succeeded(&self, subject: &str) {
        let mut action = lock(&self.0);
        if action.streaks.remove(subject).is_some() {
            action.log();
        }
    }

    /// Returns whether the last attempt has failed for any subject.
    pub fn has_failures(&self) -> bool {
        !lock(&self.0).streaks.is_empty()
    }

    /// Records a round over all subjects, given the errors of those that failed.
    pub fn record_all(&self, errors: &BTreeMap<String, String>) {
        let mut action = lock(&self.0);
        action.streaks.retain(|subject, _| errors.contains_key(subject));
        errors.iter().for_each(|(subject, error)| action.fail(subject, error));
        action.log();
    }
}

impl Action {
    fn fail(&mut self, subject: &str, error: &str) {
        tracing::debug!(subject, error, "cannot {}", self.name);
        let last = Instant::now();
        let first = self.streaks.remove(subject).map_or(last, |streak| streak.first);
        if self.streaks.len() < MAX_SUBJECTS {
            let cause = error.chars().take(MAX_CAUSE_CHARS).collect();
            self.streaks.insert(subject.to_owned(), Streak { first, last, cause });
        }
    }

    fn expire(&mut self) {
        self.streaks.retain(|_, streak| self.expiry.is_none_or(|expiry| streak.last.elapsed() < expiry));
    }

    fn failure(&mut self) -> Option<Failure> {
        self.expire();
        let lasting = || self.streaks.iter().filter(|(_, streak)| streak.last - streak.first >= self.patience);
        let cause = lasting().next()?.1.cause.clone();
        let subjects = lasting().map(|(subject, _)| subject.clone()).filter(|it| !it.is_empty()).collect();
        Some(Failure { action: self.name.clone(), subjects, cause })
    }

    /// Warns when a failure begins to last, and again only if it has spread.
    fn log(&mut self) {
        let Some(failure) = self.failure() else {
            if let Some((_, subjects)) = self.warned.take() {
                tracing::info!(action = with_subjects(&self.name, &subjects), "a failure has ended");
            }
            return;
        };
        let has_spread = |(at, known): &(Instant, Vec<String>)| {
            at.elapsed() >= PATIENCE && failure.subjects.iter().take(NAMED_SUBJECTS).any(|it| !known.contains(it))
        };
        if self.warned.as_ref().is_none_or(has_spread) {
            tracing::warn!("{failure}");
            self.warned = Some((Instant::now(), failure.subjects));
        }
    }
}

/// One line, without the control characters that a node or a webhook may have sent.
impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = self.cause.replace(char::is_control, " ");
        write!(f, "cannot {}: {cause}", with_subjects(&self.action, &self.subjects))
    }
}

/// Returns an action with its first subjects, in one line.
fn with_subjects(action: &str, subjects: &[String]) -> String {
    let (named, others) = subjects.split_at(subjects.len().min(NAMED_SUBJECTS));
    let more = if others.is_empty() { "" } else { " and others" };
    format!("{action} {}{more}", named.join(", ")).trim_end().replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rt::time::sleep;

    fn shown(failures: &Failures) -> Vec<String> {
        failures.lasting().iter().map(Failure::to_string).collect()
    }

    #[test]
    fn only_an_unbroken_streak_lasts_and_is_logged_once() {
        simulator::block_on(async {
            let failures = Failures::default();
            let attempts = failures.attempts("call").with_expiry(2 * PATIENCE);
            let began = Instant::now();
            for round in 0..10 {
                attempts.failed("dead", &"no\n\x1broute");
                attempts.record_for("flaky", (round % 2 == 1).then_some("timeout"));
                assert_eq!(shown(&failures), Vec::from_iter((round > 0).then_some("cannot call dead: no  route")));
                sleep(PATIENCE).await;
            }
            assert!(lock(&attempts.0).warned.as_ref().is_some_and(|(at, _)| *at - began < 2 * PATIENCE));
            sleep(PATIENCE).await;
            assert!(shown(&failures).is_empty());
        });
    }

    #[test]
    fn many_subjects_make_one_short_failure_that_ends_with_its_loop() {
        simulator::block_on(async {
            let failures = Failures::default();
            let attempts = failures.attempts("use").with_patience(Duration::ZERO);
            attempts.record_all(&(100..999).map(|it| (format!("n{it}"), "down".to_owned())).collect());
            assert_eq!(shown(&failures), ["cannot use n100, n101, n102, n103, n104 and others: down"]);
            assert_eq!(failures.lasting()[0].subjects.len(), MAX_SUBJECTS);
            drop(attempts);
            assert!(shown(&failures).is_empty());
        });
    }
}
