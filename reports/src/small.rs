//! The coverage of the cases of [small trials](record::Small).

use faults::Trigger;
use record::{Record, Small};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Number of cases that the sentence names. `report.json` has all.
const NAMED_CASES: usize = 3;

/// The cases of small trials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SmallCases {
    /// The number of cases of each scenario.
    cases: BTreeMap<String, u64>,
    /// The cases that were tried, and whether each has occurred.
    occurred: BTreeMap<String, bool>,
    #[serde(default)]
    has_application: bool,
}

impl SmallCases {
    /// Says how many cases were tried, and names some that never occurred. Returns `None` without a small trial.
    pub fn sentence(&self) -> Option<String> {
        let unchecked =
            " Small trials check that an application recovers, and not the limits or conditions of its file.";
        Some(self.tried()? + if self.has_application { unchecked } else { "" })
    }

    fn tried(&self) -> Option<String> {
        let missed = Vec::from_iter(self.occurred.iter().filter(|(_, it)| !**it).map(|(case, _)| case.as_str()));
        let (tried, all) = (self.occurred.len(), self.cases.values().sum::<u64>());
        if let (1, Some((case, has_occurred))) = (tried, self.occurred.first_key_value()) {
            return Some(format!(
                "This small trial is {case}{}.",
                if *has_occurred { "" } else { ", which never occurred" }
            ));
        }
        let mut text = format!("Small trials tried {tried} of {all} cases");
        if !missed.is_empty() {
            let named = missed[..missed.len().min(NAMED_CASES)].join("; ");
            text +=
                &format!(". In {}, the fault met no work or the mark never occurred, such as {named}", missed.len());
        }
        (!self.is_empty()).then_some(text + ".")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.occurred.is_empty()
    }

    pub(crate) fn add(&mut self, record: &Record) {
        if let Some(small) = record.config.small.as_ref().filter(|_| record.repetition.is_none()) {
            self.cases.insert(record.config.scenario.clone(), small.cases);
            self.has_application |= record.config.application.is_some();
            *self.occurred.entry(small.case.clone()).or_default() |= has_occurred(small, record);
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.cases.extend(other.cases.clone());
        self.has_application |= other.has_application;
        other.occurred.iter().for_each(|(case, has)| *self.occurred.entry(case.clone()).or_default() |= has);
    }
}

fn has_occurred(small: &Small, record: &Record) -> bool {
    let Some(awaited) = &small.mark else {
        return record.injections.iter().any(|it| Some(it.kind) == small.kind && it.busy);
    };
    let mut fired = record.schedule.faults.iter().filter(|it| record.injections.iter().any(|of| of.fault == it.id));
    fired.any(|it| matches!(&it.when, Trigger::Marked { mark, .. } if mark == awaited))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probes::tests::probed;

    #[test]
    fn cases_whose_fault_or_mark_never_occurred_are_named() {
        let mut all = SmallCases::default();
        for (case, is_busy, mark) in [("a", false, None), ("a", true, None), ("b", false, None), ("c", true, Some("m"))]
        {
            let mut trial = probed(1);
            trial.injections.iter_mut().for_each(|it| it.busy = is_busy);
            let (kind, mark) = (Some(trial.injections[0].kind), mark.map(String::from));
            trial.config.small = Some(Small { case: case.into(), cases: 9, kind, mark, is_timed: false });
            all.merge(&crate::Summary::of(&trial, 0).small);
        }
        let expected =
            "Small trials tried 3 of 9 cases. In 2, the fault met no work or the mark never occurred, such as b; c.";
        assert_eq!(all.sentence().unwrap(), expected);
    }
}
