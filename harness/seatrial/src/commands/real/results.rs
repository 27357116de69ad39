//! The results of real trials, and their report.

use campaign::{Exit, Report, Results, Runner};
use reports::junit::{Case, Verdict};
use reports::{Block, Summary, counted};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use trials::invocation;
use trials::report::with_details;

/// The result of one trial.
#[derive(Serialize, Deserialize)]
pub struct Judged {
    /// Empty if the trial could not run.
    pub summary: Summary,
    /// The exit code. It also covers failures that are not in the summary, such as those of the simulated rerun.
    pub exit: Exit,
    /// Lines to print, failures first.
    pub notes: Vec<String>,
}

/// The results of real trials with the same flags.
#[derive(Serialize, Deserialize)]
pub struct RealTrials {
    /// The arguments that run such a trial, without its seed.
    command: String,
    /// The result of each seed, with the name of its directory if that was kept.
    trials: BTreeMap<u64, (Judged, Option<String>)>,
}

impl RealTrials {
    pub(super) fn new(command: String) -> Self {
        Self { command, trials: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, seed: u64, judged: Judged, directory: Option<String>) {
        self.trials.insert(seed, (judged, directory));
    }

    /// Returns the arguments that run the trial of a seed.
    pub(super) fn arguments(&self, seed: u64) -> String {
        format!("{} --seed {seed}", self.command)
    }

    /// Returns the notes of all trials. If there are several trials, each note names its seed.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let notes = self.trials.iter().flat_map(|(seed, (judged, _))| judged.notes.iter().map(move |it| (seed, it)));
        notes.map(|(seed, note)| if self.trials.len() == 1 { note.clone() } else { format!("seed {seed}: {note}") })
    }

    /// Returns a warning if the trials of an earlier `report.json` had other flags, which give a seed another meaning.
    pub(super) fn retry_warning(&self, report: &Path) -> Option<String> {
        let fields: serde_json::Value = serde_json::from_slice(&std::fs::read(report).ok()?).ok()?;
        let earlier = fields["command"].as_str().filter(|it| *it != self.command)?;
        Some(format!("{} is of `{earlier}`; to repeat its trials, give the same flags", report.display()))
    }

    /// Returns the summary's JSON object, with the command as its first field.
    fn json(&self, summary: &Summary) -> String {
        let command = serde_json::Value::from(self.command.as_str());
        summary.json().replacen('{', &format!("{{\n  \"command\": {command},"), 1)
    }

    fn repeat(&self, seed: u64) -> String {
        format!("{} {}", invocation::command(), self.arguments(seed))
    }

    fn test(&self, seed: u64, Judged { exit, notes, .. }: &Judged) -> Case {
        let message = notes.first().cloned().unwrap_or_default();
        let text = format!("{}\n\n{}", notes.join("\n"), self.repeat(seed));
        let verdict = match *exit {
            Exit::HELD => Verdict::Passed,
            Exit::FAILED => Verdict::Error("error".to_owned(), message, text),
            _ => Verdict::Failure(format!("exit code {}", exit.code()), message, text),
        };
        Case { class: "seeds", name: format!("seed {seed}"), verdict }
    }
}

impl Results for RealTrials {
    const SUITE: &'static str = "real";

    fn merge(&mut self, other: Self) {
        self.trials.extend(other.trials);
    }

    fn files(&self) -> BTreeSet<PathBuf> {
        let mut files = BTreeSet::new();
        for (seed, (_, directory)) in &self.trials {
            for name in ["record.json", "report.html", &format!("{seed}.json")] {
                files.extend(directory.as_ref().map(|it| Path::new(it).join(name)));
            }
        }
        files
    }

    fn report(&self, runner: &Runner) -> anyhow::Result<Report> {
        let mut summary = Summary::default();
        self.trials.values().for_each(|(judged, _)| summary.merge(&judged.summary));
        let exits = self.trials.iter().map(|(seed, (judged, _))| (*seed, judged.exit));
        let failed: BTreeMap<u64, Exit> = exits.filter(|(_, exit)| *exit != Exit::HELD).collect();
        // A violation takes precedence over a trial that could not run.
        let exit = failed.values().copied().min_by_key(|exit| (*exit == Exit::FAILED, exit.code()));
        let headline = if failed.len() as u64 == summary.failed() {
            summary.headline()
        } else {
            format!("{} of {} failed or could not run", failed.len(), counted(self.trials.len() as u64, "trial"))
        };
        let headline = if runner.campaign.interrupted { format!("{headline}; interrupted") } else { headline };
        let verdict = summary.verdict(&headline, &|seed| self.repeat(seed));

        let mut blocks = vec![Block::Code(anstream::adapter::strip_str(&verdict).to_string())];
        blocks.extend(self.notes().map(Block::Text));
        for page in self.files().iter().filter(|it| it.ends_with("report.html") && runner.out.join(it).exists()) {
            let path = page.display().to_string();
            blocks.push(Block::Link(format!("Timeline in {path}"), path));
        }
        blocks.push(Block::Folded("All guarantees and faults".to_owned(), vec![Block::Code(summary.table())]));
        let tests = self.trials.iter().map(|(seed, (judged, _))| self.test(*seed, judged)).collect();
        let notes = self.notes().map(|note| reports::printable(&note));
        let lines: Vec<String> = [with_details(&summary, &verdict, runner.output)].into_iter().chain(notes).collect();
        Ok(Report {
            failing: failed.into_keys().map(Into::into).collect(),
            text: lines.join("\n"),
            json: self.json(&summary),
            ..Report::new(Self::SUITE, &runner.campaign, exit.unwrap_or(Exit::HELD), headline, &blocks, tests)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_with_other_flags_names_the_earlier_ones() {
        let light = RealTrials::new("real --minutes 1 --light".to_owned());
        let report = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&report, light.json(&Summary::default())).unwrap();
        assert_eq!(light.retry_warning(report.path()), None);
        let warning = RealTrials::new("real --minutes 1".to_owned()).retry_warning(report.path()).unwrap();
        assert!(warning.contains("`real --minutes 1 --light`"), "{warning}");
    }
}
