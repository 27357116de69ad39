//! Writes the report of a run as files: for people, for CI, and for the next run, which compares itself with this one.
//!
//! ```text
//! previous report.json, records and shrunk trials of failures -> reports -> report.json, junit.xml,
//!                                                                           summary.md, index.html
//! ```

use crate::exit::Exit;
use crate::invocation;
use crate::output::Output;
use crate::trial::{BUILD, MARKS};
use anyhow::Context;
use mutants::patch::STORE_FOLDERS;
use record::Case;
use reports::{Previous, Report, Run, Shrunk, Summary, Timeline, Trial};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Maximum number of failed trials that are drawn: each takes about 200 kB of a page that phones open, too.
const MAX_DRAWN: usize = 10;

/// The results of trials with one configuration.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Trials {
    pub run: Run,
    pub summary: Summary,
    /// The timeline of a trial that held.
    pub sample: Option<Timeline>,
}

impl Trials {
    /// Adds the trials of another shard.
    pub fn merge(&mut self, other: Self) {
        self.run.merge(&other.run);
        self.summary.merge(&other.summary);
        self.sample = self.sample.take().into_iter().chain(other.sample).min_by_key(|it| it.seed);
    }

    /// Returns the names of the files that the reported failures may have.
    pub fn files(&self) -> BTreeSet<PathBuf> {
        let seeds = self.summary.failing.values().flatten();
        seeds.flat_map(|seed| ["json", "log", "toml"].map(|extension| format!("{seed}.{extension}").into())).collect()
    }

    /// Prints the summary, writes the report to `out` if that is given, and returns the exit code.
    ///
    /// # Errors
    /// Fails if the report cannot be written.
    pub fn conclude(&self, out: Option<&Path>, output: Output) -> anyhow::Result<Exit> {
        let folder = out.map(|it| it.display().to_string()).unwrap_or_default();
        let run = Run { program: Some(invocation::command().to_owned()), folder, ..self.run.clone() };
        let mut summary = self.summary.clone();
        let orchestrates = summary.clusters.is_some();
        let expected =
            MARKS.iter().filter(|(_, place)| orchestrates || STORE_FOLDERS.iter().any(|it| place.starts_with(it)));
        summary.expect_marks(expected.map(|(text, _)| *text));
        summary.leave_out_untestable_failover();
        let headline = Report { run: &run, summary: &summary, previous: None }.headline();
        output.summary(&summary, &headline, &|seed| run.replay(seed));
        if let Some(out) = out {
            let page = write(out, &run, &summary, self.sample.as_ref())?;
            output.line(&format!("report: {}", page.display()));
        }
        Ok(if run.interrupted { Exit::of_some(&summary) } else { Exit::of(&summary) })
    }
}

/// Writes the report of a run into its folder, each file completely or not at all. Returns the path of the page.
///
/// # Errors
/// Fails if the folder cannot be made, or if a file cannot be written.
pub fn write(out: &Path, run: &Run, summary: &Summary, sample: Option<&Timeline>) -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    let facts = out.join("report.json");
    // A new folder has none, and one of another format counts as none.
    let previous = std::fs::read_to_string(&facts).ok().and_then(|text| Previous::parse(&text));
    let report = Report { run, summary, previous: previous.as_ref() };
    let trials: Vec<Trial> =
        summary.failures.iter().take(MAX_DRAWN).filter_map(|failure| drawn(out, failure.seed)).collect();
    let page = out.join("index.html");
    let files = [
        (out.join("junit.xml"), report.junit()),
        (out.join("summary.md"), report.markdown()),
        (page.clone(), report.page(&trials, sample)),
        // Last, so that after a failure the next run still compares itself with the run before.
        (facts, report.json() + "\n"),
    ];
    for (path, text) in files {
        write_file(&path, &text)?;
    }
    Ok(page)
}

/// Writes a file completely or not at all.
///
/// # Errors
/// Returns errors of the file system.
pub fn write_file(path: &Path, text: &str) -> anyhow::Result<()> {
    record::write_whole(path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the timeline of a failed trial from the files that its worker left, or `None` if somebody has removed them.
fn drawn(out: &Path, seed: u64) -> Option<Trial> {
    let record = record::read(&out.join(format!("{seed}.json")), BUILD).ok()?;
    let case = Case::read(&out.join(format!("{seed}.toml"))).ok().filter(|case| case.seed == record.seed);
    let shrunk = case.map(|case| Shrunk { fails: case.fails, faults: case.faults });
    Some(Trial { timeline: Timeline::of(&record), shrunk })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trial;
    use record::{CASE_FORMAT, Panic};
    use std::fs;

    #[test]
    fn a_failed_trial_is_drawn_with_what_shrinking_left_of_it_unless_another_build_wrote_it() {
        let out = std::env::temp_dir().join(format!("seatrial-report-{}", std::process::id()));
        fs::create_dir_all(&out).unwrap();
        let mut record = storms::run(storms::trial(storms::scenario("calm").unwrap(), 5)).record;
        record.panics.push(Panic { at_ns: 7, host: "s1".into(), message: "gone".into() });
        let (config, executor_seed) = (record.config.clone(), record.executor_seed);
        let (fails, twin, faults) = (trial::CRASH.to_owned(), false, vec![]);
        let case = Case { format: CASE_FORMAT, fails, seed: 5, executor_seed, twin, config, faults };
        case.write(&out.join("5.toml")).unwrap();
        let summary = Summary::of(&record, 0);
        let mut page = |build: &str| {
            build.clone_into(&mut record.build);
            record::write(&out.join("5.json"), &record).unwrap();
            fs::read_to_string(write(&out, &Run::default(), &summary, None).unwrap()).unwrap()
        };
        let (own, other) = (page(BUILD), page("another"));
        fs::remove_dir_all(&out).unwrap();
        assert!(own.contains("id=\"first-5\"") && own.contains("crash still fails with no faults"), "{own}");
        assert!(other.contains("seed 5") && !other.contains("id=\"first-5\""), "{other}");
    }
}
