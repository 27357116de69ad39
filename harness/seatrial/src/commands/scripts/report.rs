//! The results of a search with scripts: for people, as JSON and JUnit, and for the board of mutants.

use super::Scripts;
use super::case::{Case, Checked, Failure, Oracle, PANIC};
use crate::exit::Exit;
use crate::output::Output;
use crate::report::write_file;
use crate::{invocation, machine};
use anstream::println;
use mutants::RunSummary;
use reports::junit::{self, Suite, Verdict};
use reports::{Standing, counted, titled};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use storms::small::changes::CHANGE;

/// Number of further cases that the verdict names for a cause. The JSON has all.
const NAMED: usize = 5;

/// The results of a search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    begun_unix_s: u64,
    /// The path of `--file`.
    file: Option<String>,
    /// The path of `--recordings`.
    recordings: Option<String>,
    /// The path of `--baseline`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    baseline: Option<String>,
    /// Number of scripts under each oracle.
    scripts: BTreeMap<Oracle, u64>,
    /// Number of simulations under each oracle.
    runs: BTreeMap<Oracle, u64>,
    pub(super) took_s: f64,
    pub(super) cpu_s: f64,
    pub(super) interrupted: bool,
    pub(super) failures: Vec<Failure>,
    /// The alarms that do not fail a night. Outside a night, all are failures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    leads: Vec<Failure>,
    /// Number of scripts that the baseline could not play, and the reason for one of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    not_compared: Option<(u64, String)>,
    /// True if the baseline was removed or replaced during the run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) lost_baseline: bool,
}

impl Report {
    pub(super) fn new(arguments: &Scripts) -> Self {
        let [file, recordings, baseline] = [&arguments.file, &arguments.recordings, &arguments.baseline]
            .map(|it| Some(it.as_ref()?.display().to_string()));
        Self { begun_unix_s: machine::unix_s(), file, recordings, baseline, ..Self::default() }
    }

    /// Turns changes into leads, and the alarms that may be harmless, unless the baseline does not raise them.
    pub(super) fn set_leads_apart(&mut self) {
        let is_lead = |it: &mut Failure| {
            it.cause == CHANGE || (it.may_be_harmless(self.recordings.is_some()) && !it.is_regression())
        };
        self.leads.extend(self.failures.extract_if(.., is_lead));
    }

    /// Returns the failures, and then the leads with their standing.
    pub fn alarms(&self) -> impl Iterator<Item = (&Failure, Option<Standing>)> {
        let standing = |it: &Failure| if it.cause == CHANGE { Standing::Change } else { Standing::Lead };
        self.failures.iter().map(|it| (it, None)).chain(self.leads.iter().map(move |it| (it, Some(standing(it)))))
    }

    pub(super) fn add(&mut self, oracle: Oracle, checked: Checked) {
        *self.scripts.entry(oracle).or_default() += 1;
        *self.runs.entry(oracle).or_default() += checked.runs;
        self.failures.extend(checked.failures);
        self.count_not_compared(checked.not_compared.map(|why| (1, why)));
    }

    fn count_not_compared(&mut self, more: Option<(u64, String)>) {
        let all = self.not_compared.take().into_iter().chain(more);
        self.not_compared = all.reduce(|(count, why), (more, other)| (count + more, why.min(other)));
    }

    /// Returns a sentence for each way in which the comparison with the baseline is incomplete.
    pub fn warnings(&self) -> Vec<String> {
        let skipped = self.not_compared.iter().map(|(count, why)| {
            format!("NOT COMPARED: the baseline could not play {}. For one of them, {why}", counted(*count, "script"))
        });
        let lost = self.lost_baseline.then(|| "The baseline was removed or replaced during the run.".to_owned());
        skipped.chain(lost).collect()
    }

    /// Adds the results of another shard.
    pub fn merge(&mut self, other: Self) {
        self.begun_unix_s = self.begun_unix_s.min(other.begun_unix_s);
        for (sums, more) in [(&mut self.scripts, other.scripts), (&mut self.runs, other.runs)] {
            more.into_iter().for_each(|(oracle, count)| *sums.entry(oracle).or_default() += count);
        }
        self.took_s = self.took_s.max(other.took_s);
        self.cpu_s += other.cpu_s;
        self.failures.extend(other.failures);
        self.leads.extend(other.leads);
        self.count_not_compared(other.not_compared);
        self.lost_baseline |= other.lost_baseline;
        self.sort();
    }

    /// Makes the report independent of the order in which results arrived.
    pub(super) fn sort(&mut self) {
        for list in [&mut self.failures, &mut self.leads] {
            list.sort_by_key(|it| (it.case.seed, it.case.oracle));
        }
    }

    pub(super) fn cases(&self) -> u64 {
        self.scripts.values().sum()
    }

    /// Returns the lowest failing seeds of each cause.
    pub fn failing(&self) -> BTreeMap<String, BTreeSet<u64>> {
        let seeds = |failures: Vec<&Failure>| failures.iter().take(1 + NAMED).map(|it| it.case.seed).collect();
        self.by_cause().into_iter().map(|(cause, failures)| (cause.to_owned(), seeds(failures))).collect()
    }

    /// Returns the names of the files that the failures and leads may have.
    pub fn files(&self) -> BTreeSet<PathBuf> {
        self.alarms().flat_map(|(it, _)| it.files()).collect()
    }

    /// Prints the results, writes them into an existing directory, and returns the exit code.
    ///
    /// # Errors
    /// Returns errors of the file system.
    pub fn conclude(&self, out: &Path, output: Output) -> anyhow::Result<Exit> {
        let json = serde_json::to_string_pretty(self)?;
        write_file(&out.join("report.json"), &json)?;
        write_file(&out.join("junit.xml"), &self.junit())?;
        if output == Output::Json {
            println!("{json}")
        } else {
            output.line(&self.verdict())
        }
        Ok(self.exit())
    }

    fn repeat(&self, case: &Case) -> String {
        self.repeat_from(self.file.as_deref(), case)
    }

    /// Returns the command that runs a case, with the script of a file if one is given.
    pub(super) fn repeat_from(&self, file: Option<&str>, case: &Case) -> String {
        format!("{} {}", invocation::command(), self.arguments(file, case))
    }

    /// Returns the same without the program.
    pub fn arguments(&self, file: Option<&str>, case: &Case) -> String {
        let flag = |flag, path: Option<&str>| path.map(|it| format!(" --{flag} {}", reports::quoted(it)));
        let sources = match case.oracle {
            Oracle::Kubernetes => [flag("recordings", self.recordings.as_deref()), None],
            Oracle::Rest | Oracle::Disturbance => [flag("file", file), None],
            Oracle::Baseline => [flag("file", file), flag("baseline", self.baseline.as_deref())],
        };
        let sources: String = sources.into_iter().flatten().collect();
        format!("scripts{sources} --case {}", reports::quoted(&case.to_string()))
    }

    /// Returns the exit code. A failure counts more than an interruption.
    pub fn exit(&self) -> Exit {
        match self.failures.as_slice() {
            [] if self.interrupted => Exit::INTERRUPTED,
            [] if self.lost_baseline => Exit::FAILED,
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
    fn headline(&self) -> String {
        let causes: Vec<_> = self.by_cause().into_keys().collect();
        let result = match self.exit() {
            Exit::HELD => "all held".to_owned(),
            Exit::INTERRUPTED => "interrupted before any failed".to_owned(),
            Exit::FAILED => "incomplete".to_owned(),
            _ => format!("FAILED: {}", causes.join(", ")),
        };
        format!("{}, {:.1} CPU s: {result}", counted(self.cases(), "case"), self.cpu_s)
    }

    pub(super) fn verdict(&self) -> String {
        let mut lines = Vec::new();
        for (cause, failures) in self.by_cause() {
            let (cause, case, detail) = (titled(cause), &failures[0].case, failures[0].message());
            lines.push(format!(
                "{cause} in {case}:\n  {}\n  repeat it with: {}",
                detail.replace('\n', "\n  "),
                self.repeat(case)
            ));
            if failures.len() > 1 {
                let others: Vec<_> = failures[1..].iter().take(NAMED).map(|it| it.case.to_string()).collect();
                lines.push(format!("  {} more, such as {}", failures.len() - 1, others.join(" ")));
            }
            lines.push(String::new());
        }
        for [oracle, scripts, runs, failures, _] in self.table() {
            lines.push(format!("{oracle:<12} {scripts:>7} {runs:>12} {failures:>9}"));
        }
        lines.extend(self.warnings());
        lines.push(self.headline());
        lines.join("\n")
    }

    /// Returns a header, and a row for each oracle.
    pub fn table(&self) -> Vec<[String; 5]> {
        let row = |(oracle, scripts): (&Oracle, &u64)| {
            let count = |list: &[Failure]| list.iter().filter(|it| it.case.oracle == *oracle).count().to_string();
            let runs = self.runs[oracle].to_string();
            [oracle.to_string(), scripts.to_string(), runs, count(&self.failures), count(&self.leads)]
        };
        let header = ["oracle", "scripts", "simulations", "failures", "leads"].map(String::from);
        [header].into_iter().chain(self.scripts.iter().map(row)).collect()
    }

    /// Returns a test case for each failure, and for each oracle that has none.
    fn junit(&self) -> String {
        let held = self.scripts.keys().filter(|oracle| self.failures.iter().all(|it| it.case.oracle != **oracle));
        let verdict = |oracle: Oracle| match self.warnings().join(" ") {
            warnings if oracle == Oracle::Baseline && !warnings.is_empty() => Verdict::Skipped(warnings),
            _ => Verdict::Passed,
        };
        let held = held.map(|it| junit::Case { class: "oracles", name: it.to_string(), verdict: verdict(*it) });
        let failed = self.failures.iter().map(|Failure { case, cause, detail, .. }| {
            let verdict = Verdict::Failure(
                cause.clone(),
                format!("{cause} in {case}"),
                format!("{detail}\n\n{}", self.repeat(case)),
            );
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

#[cfg(test)]
mod tests {
    use super::super::case::InBaseline;
    use super::*;

    /// Returns the exit code of a night with one alarm.
    fn exit(cause: &str, baseline: Option<InBaseline>, recordings: Option<&str>) -> u8 {
        let (case, cause) = ("rest/1".parse().unwrap(), cause.to_owned());
        let failures = vec![Failure { case, cause, detail: String::new(), subject: None, baseline }];
        let mut report = Report { failures, recordings: recordings.map(String::from), ..Report::default() };
        assert_ne!(report.exit(), Exit::HELD, "outside a night, every alarm is a failure");
        report.set_leads_apart();
        assert_eq!(report.alarms().count(), 1);
        assert_eq!(report.failing().is_empty(), report.exit() == Exit::HELD, "only failures are retried");
        report.exit().code()
    }

    #[test]
    fn comparisons_give_leads_unless_the_baseline_lacks_them() {
        assert_eq!(["C82", "C85", "C48", PANIC].map(|cause| exit(cause, None, None)), [10, 10, 10, 12]);
        assert_eq!(["C83", "C84", CHANGE].map(|cause| exit(cause, None, None)), [0, 0, 0]);
        for cause in ["C82", "C83", "C84"] {
            let results = [InBaseline::Fails, InBaseline::Unknown("old".into()), InBaseline::Holds];
            assert_eq!(results.map(|it| exit(cause, Some(it), Some("fresh.bin"))), [0, 0, 10]);
        }
    }
}
