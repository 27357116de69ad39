//! The results of a search with scripts: for people, as JSON and JUnit, and for the board of mutants.

use super::case::{Case, Checked, Failure, Oracle, PANIC};
use crate::exit::Exit;
use crate::machine;
use mutants::RunSummary;
use reports::junit::{self, Suite, Verdict};
use serde::Serialize;
use std::collections::BTreeMap;

/// Number of further cases that the verdict names for a cause. The JSON has all.
const NAMED: usize = 5;

/// The results of a search.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    begun_unix_s: u64,
    /// Number of scripts under each oracle.
    scripts: BTreeMap<Oracle, u64>,
    /// Number of simulations under each oracle.
    runs: BTreeMap<Oracle, u64>,
    pub(super) took_s: f64,
    pub(super) cpu_s: f64,
    pub(super) interrupted: bool,
    pub(super) failures: Vec<Failure>,
}

impl Report {
    pub(super) fn new() -> Self {
        Self { begun_unix_s: machine::unix_s(), ..Self::default() }
    }

    pub(super) fn add(&mut self, oracle: Oracle, checked: Checked) {
        *self.scripts.entry(oracle).or_default() += 1;
        *self.runs.entry(oracle).or_default() += checked.runs;
        self.failures.extend(checked.failures);
    }

    /// Returns the exit code. A failure counts more than an interruption.
    pub fn exit(&self) -> Exit {
        match self.failures.as_slice() {
            [] if self.interrupted => Exit::INTERRUPTED,
            [] => Exit::HELD,
            failures if failures.iter().any(|it| it.cause == PANIC) => Exit::CRASH,
            _ => Exit::SAFETY,
        }
    }

    pub(super) fn by_cause(&self) -> BTreeMap<&str, Vec<&Failure>> {
        let mut groups: BTreeMap<&str, Vec<&Failure>> = BTreeMap::new();
        self.failures.iter().for_each(|it| groups.entry(&it.cause).or_default().push(it));
        groups
    }

    /// Returns the result in one line.
    pub fn headline(&self) -> String {
        let causes: Vec<_> = self.by_cause().into_keys().collect();
        let result = match self.exit() {
            Exit::HELD => "all held".to_owned(),
            Exit::INTERRUPTED => "interrupted before any failed".to_owned(),
            _ => format!("FAILED: {}", causes.join(", ")),
        };
        format!("{} cases, {:.1} CPU s: {result}", self.scripts.values().sum::<u64>(), self.cpu_s)
    }

    pub(super) fn verdict(&self, repeat: &dyn Fn(&Case) -> String) -> String {
        let mut lines = Vec::new();
        for (cause, failures) in self.by_cause() {
            let Failure { case, detail, .. } = failures[0];
            lines.push(format!(
                "{cause} in {case}:\n  {}\n  repeat it with: {}",
                detail.replace('\n', "\n  "),
                repeat(case)
            ));
            if failures.len() > 1 {
                let others: Vec<_> = failures[1..].iter().take(NAMED).map(|it| it.case.to_string()).collect();
                lines.push(format!("  {} more, such as {}", failures.len() - 1, others.join(" ")));
            }
            lines.push(String::new());
        }
        lines.push("oracle       scripts  simulations  failures".to_owned());
        for (oracle, scripts) in &self.scripts {
            let failures = self.failures.iter().filter(|it| it.case.oracle == *oracle).count();
            lines.push(format!("{oracle:<12} {scripts:>7} {:>12} {failures:>9}", self.runs[oracle]));
        }
        lines.push(self.headline());
        lines.join("\n")
    }

    /// Returns a test case for each failure, and for each oracle that has none.
    pub(super) fn junit(&self, repeat: &dyn Fn(&Case) -> String) -> String {
        let held = self.scripts.keys().filter(|oracle| self.failures.iter().all(|it| it.case.oracle != **oracle));
        let held = held.map(|it| junit::Case { class: "oracles", name: it.to_string(), verdict: Verdict::Passed });
        let failed = self.failures.iter().map(|Failure { case, cause, detail }| {
            let verdict =
                Verdict::Failure(cause.clone(), format!("{cause} in {case}"), format!("{detail}\n\n{}", repeat(case)));
            junit::Case { class: "cases", name: case.to_string(), verdict }
        });
        let suite = Suite {
            name: super::NAME,
            started_unix_s: self.begun_unix_s,
            took_s: self.took_s,
            properties: Vec::new(),
            cases: held.chain(failed).collect(),
            output: self.headline(),
        };
        suite.to_xml()
    }

    pub(super) fn brief(&self) -> RunSummary {
        let first = self.failures.first().map(|it| &it.case);
        RunSummary {
            trials: self.runs.values().sum(),
            cpu_s: self.cpu_s,
            failed: self.failures.iter().filter(|it| Some(&it.case) == first).map(|it| it.cause.clone()).collect(),
            trial: first.map(Case::to_string),
            ..RunSummary::default()
        }
    }
}
