//! Decides when a recurring step is retried, and when its failure is reported as an event.

use crate::Timing;
use crate::plan::{Action, Step};
use client::backoff::exponential;
use rt::random::Random;
use std::collections::BTreeMap;
use std::time::Duration;

/// Backoff after the first failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
/// Interval between equal warnings, which is the rate at which an object may have events.
const WARN_INTERVAL: Duration = Duration::from_secs(300);
/// Number of consecutive failures that a stale listing or cache can explain.
const QUIET_FAILURES: u32 = 4;

/// The failure of a step.
pub(crate) struct Failure {
    pub message: String,
    /// True if it usually resolves by itself.
    pub is_transient: bool,
}

/// The recent attempts, by [`Step::key`].
pub(crate) struct Retries {
    timing: Timing,
    random: Random,
    attempts: BTreeMap<String, Attempts>,
}

#[derive(Default)]
struct Attempts {
    due: Duration,
    failures: u32,
}

impl Retries {
    pub(crate) fn new(timing: Timing, random: Random) -> Self {
        Self { timing, random, attempts: BTreeMap::new() }
    }

    pub(crate) fn is_due(&self, step: &Step, now: Duration) -> bool {
        self.attempts.get(&step.key()).is_none_or(|attempts| attempts.due <= now)
    }

    /// Records an attempt. Returns the message of its warning, if it gets one.
    pub(crate) fn attempted(&mut self, step: &Step, failure: Option<Failure>, now: Duration) -> Option<String> {
        let Timing { poll, idle, .. } = self.timing;
        self.attempts.retain(|_, attempts| now < attempts.due + idle);
        let attempts = self.attempts.entry(step.key()).or_default();
        let mut backoff = |limit| {
            let wait = exponential(INITIAL_BACKOFF, limit, attempts.failures);
            wait / 2 + self.random.jitter(wait / 2)
        };
        let wait = match (&step.action, &failure) {
            (Action::Warn(_), _) => rt::knobs::timer("cloud warning", WARN_INTERVAL),
            (Action::Write(_), None) => Duration::ZERO,
            // An eviction must not miss the moment at which its budget allows it.
            (Action::Write(_), Some(_)) => backoff(poll),
            // The next listings may not show the change yet.
            (Action::Change(_), None) => poll,
            (Action::Change(_), Some(_)) => backoff(idle),
        };
        *attempts = Attempts { due: now + wait, failures: failure.as_ref().map_or(0, |_| attempts.failures + 1) };
        failure.filter(|it| !it.is_transient || attempts.failures > QUIET_FAILURES).map(|it| it.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloud::Change;

    /// Returns the seconds within an hour at which a failing change is tried, and the number of its warnings.
    fn attempts(is_transient: bool) -> (Vec<u64>, usize) {
        let action = Action::Change(Change::DeleteVolume { volume: "vol-1".to_owned() });
        let step =
            Step { regarding: crate::plan::cluster(), action, failure: "Failed", success: None, premises: vec![] };
        let mut retries = Retries::new(Timing::default(), Random::from_seed(1));
        let (mut times, mut warnings) = (Vec::new(), Vec::new());
        for now in (0..3600).map(Duration::from_secs) {
            if retries.is_due(&step, now) {
                times.push(now.as_secs());
                warnings.extend(retries.attempted(&step, Some(Failure { message: String::new(), is_transient }), now));
            }
        }
        (times, warnings.len())
    }

    #[test]
    fn a_refused_change_backs_off_to_two_minutes_and_is_reported_each_time() {
        let (times, warnings) = attempts(false);
        assert!(times[1] <= 2 && times[6..].windows(2).all(|it| (60..=120).contains(&(it[1] - it[0]))), "{times:?}");
        assert_eq!(warnings, times.len());
    }

    #[test]
    fn a_transient_failure_is_reported_only_if_it_lasts() {
        let (times, warnings) = attempts(true);
        assert_eq!(warnings, times.len() - 4);
    }
}
