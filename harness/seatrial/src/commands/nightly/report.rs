//! The nightly report. It is written as JSON, and is the input of the Markdown summary and the HTML page.

use super::baseline::Comparison;
use super::known;
use crate::commands::scripts::{self, Baseline};
use campaign::{Campaign, Exit};
use mutants::{MutationSummary, Row};
use reports::junit::{Case, Verdict};
use reports::{Alarms, Finding, Group, PastNight, Slowdown, Standing, Summary, Triage};
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;
use trials::report::{Trials, move_earlier_records};
use trials::{canary, invocation, trial};

/// The report of a nightly run.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The seed from which the seeds of all cases are derived.
    pub seed: u64,
    /// The failure that the canary has reported, or the reason why it reported none.
    #[serde(serialize_with = "either")]
    pub canary: Result<String, String>,
    pub baseline: Option<Baseline>,
    pub slowdowns: Vec<Slowdown>,
    #[serde(skip)]
    pub comparison: Option<Comparison>,
    /// The last nights, including this one if it is whole.
    pub nights: Vec<PastNight>,
    pub alarms: Alarms,
    pub scenarios: Vec<Scenario>,
    pub scripts: Option<scripts::Report>,
    /// The mutants that were tried, with their score.
    pub mutants: Option<(MutationSummary, Vec<Row>)>,
    pub exit: Exit,
    pub interrupted: bool,
    /// The failures of `--retry` that could not run or be judged.
    pub unjudged: Vec<String>,
    /// The trials of all scenarios together.
    #[serde(skip)]
    pub summary: Summary,
}

/// The summary of a scenario's trials. Their full report is in a directory of its own.
#[derive(Debug, Serialize)]
pub struct Scenario {
    name: String,
    trials: u64,
    held: u64,
    unproven: u64,
    crashed: u64,
    cpu_s: f64,
    simulated_s: f64,
    /// The first failure of each failed trial, for the lowest seeds only.
    failures: Vec<String>,
    /// Seeds whose process died or hung, or that gave two different runs.
    lost_seeds: Vec<u64>,
    /// The failures, grouped by guarantee.
    findings: Vec<Finding>,
    /// Faults that never fired and outages that nothing judged, as sentences.
    gaps: Vec<String>,
    /// Outages and times to heal over the seeds.
    distributions: BTreeMap<String, reports::Figures>,
    /// For the matrix of lasting faults, the numbers of cases by result.
    #[serde(skip_serializing_if = "Option::is_none")]
    grid: Option<String>,
    /// If the scenario is a shrunk trial, the failure for which it was shrunk.
    #[serde(skip_serializing_if = "Option::is_none")]
    shrunk_for: Option<String>,
    #[serde(skip)]
    summary: Summary,
}

impl Scenario {
    /// Summarizes trials that took `spent_ns` of CPU time.
    pub fn of(Trials { run, summary, .. }: &Trials, spent_ns: u64) -> Self {
        let failures = summary.failures.iter();
        Self {
            name: run.scenario.clone(),
            trials: summary.trials,
            held: summary.held,
            unproven: summary.unproven,
            crashed: summary.crashed,
            cpu_s: trial::seconds(spent_ns),
            simulated_s: trial::seconds(summary.simulated_ns),
            failures: failures.map(|it| format!("seed {}: {}: {}", it.seed, it.what, it.text)).collect(),
            lost_seeds: summary.lost_seeds.iter().copied().collect(),
            findings: summary.findings(),
            gaps: summary.gaps.sentences(),
            distributions: summary.figures(),
            grid: summary.matrix().map(|grid| grid.digest()),
            shrunk_for: run.shrunk_for.clone(),
            summary: summary.clone(),
        }
    }
}

impl Report {
    /// Returns the initial report of a nightly run. It shows a failure until the run completes.
    pub fn new(seed: u64) -> Self {
        let canary = Err("it has not run yet".to_owned());
        Self {
            seed,
            canary,
            baseline: None,
            slowdowns: Vec::new(),
            comparison: None,
            nights: Vec::new(),
            alarms: Alarms::default(),
            scenarios: Vec::new(),
            scripts: None,
            mutants: None,
            exit: Exit::FAILED,
            interrupted: false,
            unjudged: Vec::new(),
            summary: Summary::default(),
        }
    }

    /// Writes `nightly.json`, and returns the other forms of the report.
    ///
    /// # Errors
    /// Returns errors of the file system.
    pub fn publish(&self, out: &Path, campaign: &Campaign) -> anyhow::Result<campaign::Report> {
        let json = serde_json::to_string_pretty(self)?;
        campaign::write_file(&out.join("nightly.json"), &json)?;
        let triage = self.triage(out);
        Ok(campaign::Report {
            json,
            text: triage.text(),
            markdown: triage.markdown(),
            page: triage.page(),
            ..campaign::Report::new(super::NAME, campaign, self.exit, triage.title(), &[], self.tests())
        })
    }

    /// Returns a test case for the run's exit code, and one for each group of failures.
    fn tests(&self) -> Vec<Case> {
        let verdict = match self.exit {
            Exit::HELD => Verdict::Passed,
            Exit::NOT_EXERCISED | Exit::INTERRUPTED => Verdict::Skipped("not everything was tested".to_owned()),
            exit => Verdict::Failure("exit".to_owned(), format!("exit code {}", exit.code()), self.notes().join("\n")),
        };
        let groups = self.alarms.groups(Standing::New).chain(self.alarms.groups(Standing::Known));
        let failures = groups.filter_map(|Group { key, cases, .. }| {
            let first = cases.first()?;
            let name = format!("{} in {}, {}", reports::titled(&key.what), key.scenario, first.case);
            let text = format!("{}\n\n{} {}", first.message, invocation::command(), first.repeat);
            Some(Case {
                class: "failures",
                name: name.clone(),
                verdict: Verdict::Failure(key.what.clone(), name, text),
            })
        });
        [Case { class: "night", name: "all guarantees hold".to_owned(), verdict }].into_iter().chain(failures).collect()
    }

    /// Returns the human-readable report.
    fn triage(&self, out: &Path) -> Triage<'_> {
        let scenarios = self.scenarios.iter().filter(|it| it.trials > 0).map(|it| reports::Scenario {
            name: &it.name,
            directory: super::subdirectory(&it.name),
            summary: &it.summary,
            shrunk_for: it.shrunk_for.as_deref().filter(|it| !it.is_empty()),
        });
        Triage {
            seed: self.seed,
            exit_code: self.exit.code(),
            notes: self.notes(),
            alarms: &self.alarms,
            tables: self.tables(),
            scenarios: scenarios.collect(),
            slowdowns: &self.slowdowns,
            nights: &self.nights,
            summary: &self.summary,
            program: invocation::command(),
            directory: out.display().to_string(),
        }
    }

    fn notes(&self) -> Vec<String> {
        if self.interrupted && self.canary.is_err() {
            return vec!["The night was interrupted during the canary, so nothing was tested.".to_owned()];
        }
        if let Err(why) = &self.canary {
            return vec![format!("THE CANARY DID NOT FAIL: {why}. No result of this testbed can be trusted.")];
        }
        if self.exit == Exit::FAILED && self.scripts.is_none() {
            return vec!["The night has not ended, or ended with an error; see its output.".to_owned()];
        }
        let mut notes = vec![format!(
            "Build {}. The canary, a trial that loses data on purpose, failed as it must.",
            trial::build_name()
        )];
        notes.extend(self.baseline.as_ref().map(|Baseline { build, has_traces, .. }| match has_traces {
            true => format!("The baseline is build {build}."),
            false => format!("The baseline is build {build}, which is too old to list changes in behaviour."),
        }));
        notes.extend(self.comparison.iter().flat_map(Comparison::notes));
        notes.extend(self.scripts.iter().flat_map(scripts::Report::baseline_notes));
        notes.extend(self.interrupted.then(|| "The night was interrupted before its time was over.".to_owned()));
        notes.extend((!self.unjudged.is_empty() && !self.interrupted).then(|| {
            format!(
                "These earlier failures were not judged, and stay in {}: {}.",
                known::FILE,
                self.unjudged.join(", ")
            )
        }));
        let fresh = self.scenarios.iter().filter(|it| it.shrunk_for.is_none());
        let grids = fresh.filter_map(|it| Some((it.grid.as_ref()?, &it.name)));
        notes.extend(grids.map(|(digest, name)| format!("{digest}. The grid is in {name}/index.html.")));
        notes.extend(self.summary.calls.sentence());
        notes.extend(self.summary.small.sentence());
        let idle = self.scenarios.iter().filter(|it| it.trials == 0 && !self.interrupted);
        notes.extend(idle.map(|it| format!("No time was left for a trial of {}; increase --minutes.", it.name)));
        if let Some((score, _)) = &self.mutants {
            let MutationSummary { found, mutants, flagged, controls, broken, .. } = score;
            notes.push(format!(
                "{found} of {mutants} planted bugs found, {flagged} of {controls} harmless changes flagged, {broken} \
                 broken."
            ));
        }
        notes
    }

    fn tables(&self) -> Vec<Vec<Vec<String>>> {
        let table = |header: &[&str], rows| [vec![header.iter().copied().map(String::from).collect()], rows].concat();
        let row = |name: &str, scenarios: &[&Scenario]| {
            let count = |of: fn(&Scenario) -> u64| scenarios.iter().map(|it| of(it)).sum::<u64>().to_string();
            let seconds = |of: fn(&Scenario) -> f64| scenarios.iter().map(|it| of(it)).sum::<f64>();
            vec![
                name.to_owned(),
                count(|it| it.trials),
                count(|it| it.held),
                count(|it| it.unproven),
                count(|it| it.summary.failed()),
                format!("{:.1}", seconds(|it| it.cpu_s)),
                format!("{:.0}", seconds(|it| it.simulated_s)),
            ]
        };
        let (shrunk, fresh): (Vec<_>, Vec<_>) = self.scenarios.iter().partition(|it| it.shrunk_for.is_some());
        let repeats = (!shrunk.is_empty()).then(|| row("earlier failures", &shrunk));
        let scenarios = fresh.into_iter().map(|it| row(&it.name, &[it])).chain(repeats);
        let mutants = self.mutants.iter().flat_map(|(_, rows)| rows).map(|it| vec![it.name.clone(), it.result()]);
        let tables = [
            table(&["scenario", "trials", "held", "unproven", "failed", "CPU s", "simulated s"], scenarios.collect()),
            self.scripts.iter().flat_map(scripts::Report::table).map(Vec::from).collect(),
            table(&["mutant", "result"], mutants.collect()),
        ];
        tables.into_iter().filter(|it| it.len() > 1).collect()
    }
}

/// Removes the scenario reports of the previous nightly run from a directory, so that none is mistaken for a new
/// result. Their data, records and logs move to `earlier`.
///
/// # Errors
/// Returns errors of the file system.
pub fn remove_earlier(out: &Path) -> anyhow::Result<()> {
    let text = std::fs::read(out.join("nightly.json")).unwrap_or_default();
    let earlier: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
    if earlier["canary"].is_null() {
        for name in ["nightly.json", known::FILE] {
            campaign::move_aside(&out.join(name))?;
        }
        return Ok(());
    }
    // Earlier releases wrote a summary without the other files of a report.
    if !out.join(campaign::REPORT).exists() {
        campaign::remove_file(&out.join("summary.md"))?;
    }
    let names = earlier["scenarios"].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str());
    for directory in names.chain([scripts::NAME, canary::NAME]).map(super::subdirectory).filter(|it| it != "..") {
        move_earlier_records(&out.join(&directory))?;
        campaign::retire_report(&out.join(&directory))?;
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_night_is_reported_as_failed() {
        let report = Report::new(7);
        let json: serde_json::Value =
            serde_json::from_slice(&serde_json::to_vec(&report).expect("JSON")).expect("JSON");
        assert_eq!((&json["exit"], &json["canary"]["heard"]), (&1.into(), &false.into()));
        let triage = report.triage(Path::new("night"));
        for text in [triage.text(), triage.markdown(), triage.page()] {
            assert!(
                text.contains("THE CANARY DID NOT FAIL") && text.contains("Night 7: failed (exit code 1)"),
                "{text}"
            );
        }
    }

    #[test]
    fn the_summary_counts_the_trials_of_each_scenario() {
        let run = reports::Run { scenario: "store".into(), ..reports::Run::default() };
        let scenarios = vec![Scenario::of(&Trials { run, summary: Summary::crashed(9), sample: None }, 1_500_000_000)];
        let report = Report { canary: Ok("C1 failed".into()), scenarios, exit: Exit::SAFETY, ..Report::new(7) };
        let page = report.triage(Path::new("night")).markdown();
        assert!(page.lines().any(|it| it == "| store | 1 | 0 | 0 | 1 | 1.5 | 0 |"), "{page}");
        assert!(page.starts_with("## Night 7: failed (exit code 10)"), "{page}");
    }
}
