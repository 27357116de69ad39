//! The faults and steps of one trial, as its verdict lists them.

use crate::healing::seconds;
use crate::timeline::hosts;
use faults::{FaultAction, Target};
use record::{Injection, Ns, Record, SAMPLE_NS, TakenStep};
use serde::{Deserialize, Serialize};

/// A fault that was injected, or a step that was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Happening {
    /// The kind of a fault, or the verb of a step.
    pub what: String,
    pub at_ns: Ns,
    /// `None` if it never ends.
    pub for_ns: Option<Ns>,
    /// The hosts that a fault hit, with the role for which they were chosen, or the object of a step.
    pub on: String,
}

impl Happening {
    /// Returns those of a trial in order of time.
    pub(super) fn all_of(record: &Record) -> Vec<Self> {
        let steps = record.cluster.application.iter().flat_map(|it| &it.steps);
        let steps = steps.map(|TakenStep { verb, object, from_ns, until_ns }| Self {
            what: verb.clone(),
            at_ns: *from_ns,
            for_ns: Some(until_ns - from_ns),
            on: object.clone(),
        });
        let mut all = Vec::from_iter(record.injections.iter().map(|it| Self::of(record, it)).chain(steps));
        all.sort_by_key(|it| it.at_ns);
        all
    }

    /// Returns its time and its duration in words.
    pub(crate) fn times(&self) -> [String; 2] {
        // A time is no duration, so it is not rounded up.
        let rounded = |ns: Ns| seconds((ns + SAMPLE_NS / 2) / SAMPLE_NS * SAMPLE_NS);
        [rounded(self.at_ns), self.for_ns.map_or_else(|| "ever".to_owned(), rounded)]
    }

    fn of(record: &Record, injection: &Injection) -> Self {
        let role = match record.action(injection).map(FaultAction::target) {
            Some(Target::Leader) => ", which led the store",
            Some(Target::Controllers) => ", which led the controllers",
            Some(Target::Scheduler) => ", which led the scheduler",
            Some(_) | None => "",
        };
        let ends = !injection.is_frozen(record.ended_ns);
        Self {
            what: injection.kind.name().to_owned(),
            at_ns: injection.from_ns,
            for_ns: ends.then(|| injection.until_ns.saturating_sub(injection.from_ns)),
            on: hosts(injection).join(", ") + role,
        }
    }
}
