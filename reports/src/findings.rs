//! Compares the failures of a run with those of the previous run.

use crate::run::Run;
use crate::summary::{CRASH, DIVERGENCE, Summary};
use record::Guarantee;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A failure of a run: a violated guarantee, [`CRASH`] or [`DIVERGENCE`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Id of the guarantee, or [`CRASH`] or [`DIVERGENCE`].
    pub what: String,
    /// Number of trials in which it failed.
    pub trials: u64,
    /// Seeds of these trials; only the lowest ones.
    pub seeds: BTreeSet<u64>,
}

/// The previous run, as read from its `report.json`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Previous {
    pub run: Run,
    pub findings: Vec<Finding>,
}

impl Previous {
    /// Parses a `report.json`. Returns `None` if the text is not one.
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// Returns whether both runs had the same settings, apart from the seeds.
    pub fn comparable(&self, run: &Run) -> bool {
        let tried = |run: &Run| (run.scenario.clone(), run.setting.clone());
        tried(&self.run) == tried(run)
    }
}

/// The status of a finding compared with the previous run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Status {
    /// It did not fail in the previous run, or there is no run to compare with.
    New,
    /// It failed in the previous run, too.
    Known,
    /// It failed in the previous run, but not in this one with the same seeds. This does not prove a fix, because any
    /// change of the source changes the trial of every seed.
    Resolved,
    /// It failed in the previous run, but not in this one, which did not repeat all of the failing seeds.
    Untried,
}

/// A finding and its status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub status: Status,
    /// The current finding; for one that no longer fails, the previous one.
    pub finding: Finding,
}

impl Summary {
    /// Returns all failures: guarantees in their order, then crashes, then divergences.
    pub fn findings(&self) -> Vec<Finding> {
        let trials = |what: &str| match what {
            CRASH => self.crashed,
            DIVERGENCE => self.diverged,
            _ => self.guarantees.iter().find(|(id, _)| id.to_string() == what).map_or(0, |(_, tally)| tally.failed),
        };
        let finding = |(what, seeds): (&String, &BTreeSet<u64>)| Finding {
            what: what.clone(),
            trials: trials(what),
            seeds: seeds.clone(),
        };
        let mut findings: Vec<Finding> = self.failing.iter().map(finding).collect();
        findings.sort_by_key(|finding| rank(&finding.what));
        findings
    }
}

/// Returns a sort key that puts guarantees first, in their order.
fn rank(what: &str) -> (usize, String) {
    let place = record::GUARANTEES.iter().position(|g| g.id.to_string() == what);
    (place.unwrap_or(usize::MAX), what.to_owned())
}

/// Returns a sentence that explains the finding.
pub(crate) fn sentence(what: &str) -> &'static str {
    match what {
        CRASH => "Product code panicked, or a worker died.",
        DIVERGENCE => "Two runs of the same seed differed.",
        _ => Guarantee::find(what).map_or("", |id| id.guaranteed().text),
    }
}

/// Returns the id of a guarantee with its name, or any other failure as it is.
pub fn titled(what: &str) -> String {
    Guarantee::find(what).map_or_else(|| what.to_owned(), Guarantee::titled)
}

/// Returns the seeds of a finding as text for reports.
pub(crate) fn seeds(finding: &Finding) -> String {
    let seeds: Vec<String> = finding.seeds.iter().map(u64::to_string).collect();
    let more = if finding.trials > seeds.len() as u64 { " and more" } else { "" };
    format!("{}{more}", seeds.join(", "))
}

/// Compares a run with the previous one. Returns all findings of both, new ones first.
pub(crate) fn changes(summary: &Summary, run: &Run, previous: Option<&Previous>) -> Vec<Change> {
    let before = previous.filter(|it| it.comparable(run)).map_or(&[][..], |it| &it.findings);
    let now = summary.findings();
    let failed_before = |what: &str| before.iter().any(|it| it.what == what);
    let fails = |what: &str| now.iter().any(|it| it.what == what);
    let gone = before.iter().filter(|it| !fails(&it.what)).cloned().map(|finding| {
        let again = finding.seeds.iter().all(|seed| run.seeds.contains(*seed));
        Change { status: if again { Status::Resolved } else { Status::Untried }, finding }
    });
    let here = now.iter().cloned().map(|finding| {
        let status = if failed_before(&finding.what) { Status::Known } else { Status::New };
        Change { status, finding }
    });
    let mut changes: Vec<Change> = here.chain(gone).collect();
    // A stable sort, so that guarantees stay in their order.
    changes.sort_by_key(|change| change.status);
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::Seeds;
    use crate::summary::tests::{record, violated};
    use expect_test::expect;

    fn run(seeds: std::ops::RangeInclusive<u64>) -> Run {
        Run { scenario: "store".into(), seeds: Seeds::of(seeds), ..Run::default() }
    }

    fn failing(pairs: &[(u64, Guarantee)]) -> Summary {
        let mut summary = Summary::default();
        for (seed, guarantee) in pairs {
            let mut record = record(*seed);
            violated(&mut record, *guarantee, 5, "so");
            summary.add(&record, 7);
        }
        summary
    }

    fn check(summary: &Summary, run: &Run, previous: Option<&Previous>) -> String {
        let line = |it: &Change| {
            format!("{:?} {} in {} {:?}", it.status, it.finding.what, it.finding.trials, it.finding.seeds)
        };
        changes(summary, run, previous).iter().map(line).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn without_a_previous_run_all_findings_are_new() {
        let mut summary = failing(&[(3, Guarantee::C10), (4, Guarantee::C2), (9, Guarantee::C2)]);
        summary.merge(&Summary::crashed(7));
        summary.merge(&Summary::diverged(8));
        expect![[r#"
            New C2 in 2 {4, 9}
            New C10 in 1 {3}
            New crash in 1 {7}
            New divergence in 1 {8}"#]]
        .assert_eq(&check(&summary, &run(1..=9), None));
    }

    #[test]
    fn a_finding_is_resolved_only_if_its_seeds_ran_again() {
        let findings = failing(&[(3, Guarantee::C10), (4, Guarantee::C2), (12, Guarantee::C7)]).findings();
        let previous = Previous { run: run(1..=20), findings };
        let now = failing(&[(5, Guarantee::C2), (6, Guarantee::C1)]);
        expect![[r#"
            New C1 in 1 {6}
            Known C2 in 1 {5}
            Resolved C10 in 1 {3}
            Untried C7 in 1 {12}"#]]
        .assert_eq(&check(&now, &run(1..=9), Some(&previous)));
    }

    #[test]
    fn a_run_with_other_settings_is_not_compared() {
        let findings = failing(&[(3, Guarantee::C10), (4, Guarantee::C2)]).findings();
        let previous = Previous { run: Run { scenario: "squall".into(), ..run(1..=20) }, findings };
        let now = failing(&[(5, Guarantee::C2)]);
        assert_eq!(check(&now, &run(1..=9), Some(&previous)), "New C2 in 1 {5}");
    }
}
