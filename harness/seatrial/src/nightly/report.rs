//! The report of a night: for the terminal, as JSON for machines, and as Markdown for a page of CI.

use crate::exit::Exit;
use crate::report::write_file;
use crate::trial;
use mutants::{BoardSummary, Row};
use reports::{Finding, Seeds, Summary};
use serde::Serialize;
use std::path::Path;

/// Limit on the ranges of seeds that the page names for one kind of failure.
const NAMED_SEEDS: usize = 10;

/// The report of a night.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Number from which its seeds are derived.
    pub seed: u64,
    /// The failure that the canary has reported, or the reason why it was silent.
    #[serde(serialize_with = "either")]
    pub canary: Result<String, String>,
    pub scenarios: Vec<Scenario>,
    pub scripts: Option<crate::search::Report>,
    /// The mutants that were tried, with their score.
    pub mutants: Option<(BoardSummary, Vec<Row>)>,
    #[serde(serialize_with = "code")]
    pub exit: Exit,
}

/// The summary of a scenario's trials. Their full report is in a folder of its own.
#[derive(Debug, Serialize)]
pub struct Scenario {
    name: String,
    trials: u64,
    held: u64,
    crashed: u64,
    cpu_s: f64,
    simulated_s: f64,
    /// The first failure of each failed trial, for those with the lowest seeds.
    failures: Vec<String>,
    /// Seeds whose process died or hung, or that gave two different runs.
    lost_seeds: Vec<u64>,
    /// The failures, grouped by guarantee.
    findings: Vec<Finding>,
}

impl Scenario {
    /// Summarizes trials that took `spent_ns` of CPU time.
    pub fn of(name: &str, summary: &Summary, spent_ns: u64) -> Self {
        let failures = summary.failures.iter();
        Self {
            name: name.to_owned(),
            trials: summary.trials,
            held: summary.held,
            crashed: summary.crashed,
            cpu_s: trial::seconds(spent_ns),
            simulated_s: trial::seconds(summary.simulated_ns),
            failures: failures.map(|it| format!("seed {}: {}: {}", it.seed, it.what, it.text)).collect(),
            lost_seeds: summary.lost_seeds.iter().copied().collect(),
            findings: summary.findings(),
        }
    }
}

impl Report {
    /// Returns the report of a night that has not begun. It shows a failure until the night is over.
    pub fn new(seed: u64) -> Self {
        let canary = Err("it has not run yet".to_owned());
        Self { seed, canary, scenarios: Vec::new(), scripts: None, mutants: None, exit: Exit::FAILED }
    }

    /// Writes `nightly.json` and `summary.md`.
    ///
    /// # Errors
    /// Returns errors of the file system.
    pub fn write(&self, out: &Path) -> anyhow::Result<()> {
        write_file(&out.join("nightly.json"), &serde_json::to_string_pretty(self)?)?;
        write_file(&out.join("summary.md"), &self.markdown())
    }

    /// Formats the report for a terminal.
    pub fn text(&self) -> String {
        let mut lines = vec![String::new(), format!("night {}", self.seed)];
        lines.extend(self.scenarios.iter().map(|it| {
            format!("{:<34} {:>6} trials, {:>6} held, {:>8.1} CPU s", it.name, it.trials, it.held, it.cpu_s)
        }));
        lines.extend(self.scripts.iter().map(|it| format!("scripts: {}", it.headline())));
        if let Some((score, _)) = &self.mutants {
            lines.push(format!("mutants: {} of {} found", score.found, score.mutants));
        }
        lines.push(format!("canary: {}", if self.canary.is_ok() { "failed, as it must" } else { "DID NOT FAIL" }));
        lines.push(format!("exit code: {}", self.exit.code()));
        lines.join("\n")
    }

    /// Formats the report for a page.
    fn markdown(&self) -> String {
        let verdict = if self.exit == Exit::HELD { "all guarantees held" } else { "failed" };
        let mut lines = vec![
            format!("## Night {}: {verdict} (exit code {})", self.seed, self.exit.code()),
            String::new(),
            match &self.canary {
                Ok(_) => "The canary failed, as it must: the checkers detect disks that lose synced data.".to_owned(),
                Err(why) => format!(
                    "**The canary did not fail**: {why}. Nothing else was run, and no result of this testbed can be trusted."
                ),
            },
            String::new(),
            "| scenario | trials | held | crashed | CPU s | simulated s |".to_owned(),
            "|---|---:|---:|---:|---:|---:|".to_owned(),
        ];
        lines.extend(self.scenarios.iter().map(|it| {
            let Scenario { name, trials, held, crashed, cpu_s, simulated_s, .. } = it;
            format!("| {name} | {trials} | {held} | {crashed} | {cpu_s:.1} | {simulated_s:.0} |")
        }));
        lines.push(String::new());
        for it in &self.scenarios {
            lines.extend(it.findings.iter().map(|finding| {
                let seeds = Seeds::of(finding.seeds.iter().copied()).named(NAMED_SEEDS);
                format!("- {}: {} in {} of {} trials; seeds: {seeds}", it.name, finding.what, finding.trials, it.trials)
            }));
        }
        lines.push(String::new());
        for it in &self.scenarios {
            lines.extend(it.failures.iter().map(|failure| format!("- {}, {}", it.name, failure.replace('\n', " "))));
            lines.extend(
                it.lost_seeds.iter().map(|seed| format!("- {}, seed {seed}: crashed or not deterministic", it.name)),
            );
        }
        lines.extend(self.scripts.iter().map(|it| format!("\nScripts: {}", it.headline())));
        if let Some((score, rows)) = &self.mutants {
            lines.push(format!(
                "\n{} of {} mutants found, {} of {} controls flagged, {} broken",
                score.found, score.mutants, score.flagged, score.controls, score.broken
            ));
            lines.extend(rows.iter().map(|row| format!("- {}: {}", row.name, row.result())));
        }
        lines.push(String::new());
        lines.join("\n")
    }
}

fn either<S: serde::Serializer>(canary: &Result<String, String>, to: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Canary<'a> {
        heard: bool,
        text: &'a str,
    }
    let (Ok(text) | Err(text)) = canary;
    Canary { heard: canary.is_ok(), text }.serialize(to)
}

fn code<S: serde::Serializer>(exit: &Exit, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u8(exit.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_night_that_was_cut_short_is_no_good_one() {
        let report = Report::new(7);
        let json: serde_json::Value =
            serde_json::from_slice(&serde_json::to_vec(&report).expect("JSON")).expect("JSON");
        assert_eq!((&json["exit"], &json["canary"]["heard"]), (&1.into(), &false.into()));
        assert!(report.markdown().contains("**The canary did not fail**"));
        assert!(report.text().contains("canary: DID NOT FAIL"));
    }

    #[test]
    fn what_failed_and_what_never_answered_is_on_the_page() {
        let mut summary = Summary::crashed(9);
        let (what, text) = ("C2".to_owned(), "lost\n17".to_owned());
        summary.failures.push(reports::Failure { seed: 3, what, at_ns: 5, text });
        let scenarios = vec![Scenario::of("store", &summary, 1_500_000_000)];
        let report = Report { canary: Ok("C1 failed".into()), scenarios, exit: Exit::SAFETY, ..Report::new(7) };
        let page = report.markdown();
        for line in [
            "| store | 1 | 0 | 1 | 1.5 | 0 |",
            "- store: crash in 1 of 1 trials; seeds: 9",
            "- store, seed 3: C2: lost 17",
            "- store, seed 9: crashed or not deterministic",
        ] {
            assert!(page.lines().any(|it| it == line), "{line}\n{page}");
        }
        assert!(page.starts_with("## Night 7: failed (exit code 10)"), "{page}");
    }
}
