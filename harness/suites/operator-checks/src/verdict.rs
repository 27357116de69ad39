//! The verdict on a trial, and the rule by which an alarm is confirmed.

use crate::model::Difference;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::path::PathBuf;

/// Maximum number of runs of a trial that reach its fault. An alarm counts if two of them raise it.
const MAX_ATTEMPTS: usize = 3;

/// Number of runs after which a fault counts as not reached. A trial with an alarm gets one more.
const MAX_MISSES: usize = 2;

/// The result of a trial, or of one of its runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Verdict {
    Passed,
    /// It held, but the operator took this number of seconds to recover, and was idle for long.
    Recovered(u64),
    /// It held, but only after the operator had exited by itself this many times.
    Restarted(u32),
    /// The time of the campaign ended before the trial could start.
    LeftOut,
    /// The machine was too busy to judge the trial, even with fewer jobs. This is what the last run saw.
    Starved(String),
    /// The fault was never injected, for this reason.
    NotReached(String),
    /// One run raised this alarm, and the others did not.
    Unconfirmed(Box<Failure>),
    Failed(Box<Failure>),
}

/// The evidence of a failed run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Failure {
    /// The faults, as a sentence.
    pub fault: String,
    /// The place in the operator that the fault has hit, as far as it is known. Failures at different sites are
    /// different findings.
    pub site: String,
    /// The name of the user's object. The same failure for another name is the same finding.
    pub subject: String,
    /// The moment of the comparison, such as `after step 2 (delete Boat a)`.
    pub moment: String,
    /// The most telling difference comes first.
    pub differences: Vec<Difference>,
    /// Sentences on what to check or to try.
    pub advice: Vec<String>,
    /// The operator's writes around the fault.
    pub requests: Vec<String>,
    /// The operator's output around the fault.
    pub log: Vec<String>,
    /// Steps, requests and output of the whole run.
    pub timeline: Vec<String>,
    /// The command that repeats the trial.
    pub repeat: String,
    /// A file in the report's directory, which that command takes as `--plan`.
    pub plan: Option<PathBuf>,
    /// Further fields for the report in JSON.
    pub details: Map<String, Value>,
}

impl Verdict {
    /// Returns the verdict that follows from the runs of a trial so far, or `None` if another run is needed.
    pub fn of_attempts(attempts: &[Self]) -> Option<Self> {
        let alarms: Vec<&Failure> = attempts.iter().filter_map(Self::failure).collect();
        let misses = attempts.iter().filter(|attempt| matches!(attempt, Self::NotReached(_))).count();
        let Some((last, earlier)) = alarms.split_last() else {
            return attempts.last().filter(|last| last.has_held() || misses >= MAX_MISSES).cloned();
        };
        for other in earlier.iter().filter(|other| other.moment == last.moment) {
            let mut confirmed = (*last).clone();
            confirmed.differences.retain(|it| other.differences.iter().any(|again| again.cause() == it.cause()));
            if !confirmed.differences.is_empty() {
                return Some(Self::Failed(Box::new(confirmed)));
            }
        }
        (attempts.len() - misses >= MAX_ATTEMPTS || misses > MAX_MISSES)
            .then(|| Self::Unconfirmed(Box::new((*last).clone())))
    }

    /// Returns whether the operator has survived the fault.
    pub fn has_held(&self) -> bool {
        matches!(self, Self::Passed | Self::Recovered(_) | Self::Restarted(_))
    }

    /// Returns the evidence of a failed trial.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            Self::Failed(failure) => Some(failure),
            Self::Passed
            | Self::Recovered(_)
            | Self::Restarted(_)
            | Self::LeftOut
            | Self::Starved(_)
            | Self::NotReached(_)
            | Self::Unconfirmed(_) => None,
        }
    }
}

impl Failure {
    /// Returns the first difference.
    pub fn summary(&self) -> &str {
        self.differences.first().map_or("", |difference| &difference.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes runs as `pass`, `skip` or the letters of their differences.
    fn check(runs: &str) -> String {
        let attempt = |run: &str| match run {
            "pass" => Verdict::Passed,
            "slow" => Verdict::Recovered(60),
            "skip" => Verdict::NotReached(String::new()),
            letters => {
                let differences = letters.chars().map(|it| Difference::behavior(&it.to_string(), it.to_string()));
                Verdict::Failed(Box::new(Failure { differences: differences.collect(), ..Failure::default() }))
            }
        };
        match Verdict::of_attempts(&runs.split(' ').map(attempt).collect::<Vec<_>>()) {
            None => "again".to_owned(),
            Some(Verdict::Passed | Verdict::Recovered(_) | Verdict::Restarted(_)) => "passed".to_owned(),
            Some(Verdict::LeftOut | Verdict::Starved(_)) => unreachable!("no run has this verdict"),
            Some(Verdict::NotReached(_)) => "not reached".to_owned(),
            Some(Verdict::Unconfirmed(_)) => "unconfirmed".to_owned(),
            Some(Verdict::Failed(failure)) => failure.differences.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn only_a_difference_that_two_runs_have_is_reported() {
        assert_eq!(["a", "a pass", "a b", "a skip skip"].map(check), ["again"; 4]);
        assert_eq!(["ab bc", "b pass b", "skip b b"].map(check), ["b"; 3]);
        assert_eq!(["a pass pass", "a b c", "a skip skip skip"].map(check), ["unconfirmed"; 3]);
    }

    #[test]
    fn a_fault_that_is_not_reached_gets_a_second_run() {
        assert_eq!(["pass", "skip", "skip pass", "skip skip"].map(check), ["passed", "again", "passed", "not reached"]);
        assert_eq!(check("skip slow"), "passed");
    }
}
