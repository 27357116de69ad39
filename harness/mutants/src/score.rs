//! The mutant results: rows that are kept from one mutation run to the next, the table, and the score.
//!
//! **Invariant:** a row is reused only for the same sources and patch, and a miss only for a search that is no
//! longer (`a_miss_is_reused_only_for_a_search_that_is_no_longer`).
//! **Invariant:** whenever a mutation run is stopped, all results so far are on disk
//! (`added_rows_survive_reopening_the_file`).

use crate::RunSummary;
use crate::cli::Method;
use crate::patch::{ANY, Patch};
use anyhow::Context;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use tabled::builder::Builder;
use tabled::settings::object::Columns;
use tabled::settings::{Alignment, Padding, Style};

/// Minimum share of the bugs that must be found, in percent.
const FOUND_PERCENT: usize = 90;

/// The outcome of the search for a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SearchOutcome {
    /// A guarantee that the patch names failed.
    Expected,
    /// Only other guarantees failed.
    Otherwise,
    /// Nothing failed.
    No,
}

/// The result of one mutant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    pub name: String,
    /// Hash of the patch.
    pub patch: String,
    /// The guarantees that may find it; none for a control.
    pub named: Vec<String>,
    /// The outcome of its first failing trial.
    pub found: SearchOutcome,
    /// Names of the failures in that trial.
    pub found_by: Vec<String>,
    /// The method of the default search that found the bug.
    pub method: Option<String>,
    /// The arguments of `seatrial` that repeat the failure.
    pub case: Option<String>,
    /// CPU time in seconds of the search that missed it.
    pub missed_in_s: u64,
    /// Number of runs that had it and reached its code.
    pub trials: u64,
    /// CPU time of the search in seconds, user and system, for all bugs up to this result.
    pub cpu_s: f64,
    /// Number of faults that are left in the failing trial, if it was shrunk.
    pub shrunk_to: Option<usize>,
    /// The error of the compiler, if the mutant does not build.
    pub broken: Option<String>,
}

impl Row {
    /// Returns the row of a mutant whose trials ran.
    pub fn tried(patch: &Patch, hash: &str, brief: &RunSummary) -> Self {
        // The guarantees that compare runs of scripts count as expected for every bug.
        let general =
            || record::GUARANTEES.iter().filter(|it| it.scope == record::Scope::Scripts).map(|it| it.id.to_string());
        let is_expected = |what: &String| {
            patch.guarantees.iter().any(|it| it == what || it == ANY) || general().any(|id| what.starts_with(&id))
        };
        let found = if brief.failed.iter().any(is_expected) {
            SearchOutcome::Expected
        } else if brief.failed.is_empty() {
            SearchOutcome::No
        } else {
            SearchOutcome::Otherwise
        };
        Self {
            name: patch.name.clone(),
            patch: hash.to_owned(),
            named: patch.guarantees.clone(),
            found,
            found_by: brief.failed.clone(),
            method: None,
            case: None,
            missed_in_s: 0,
            trials: brief.trials,
            cpu_s: brief.cpu_s,
            shrunk_to: None,
            broken: None,
        }
    }

    /// Returns the row of a mutant that could not be tried.
    pub fn broken(patch: &Patch, hash: &str, why: String) -> Self {
        Self { broken: Some(why), ..Self::tried(patch, hash, &RunSummary::default()) }
    }

    /// Returns whether the row can be reused instead of a search of this length. A broken row never can, because the
    /// mutant may build next time.
    pub fn covers(&self, search_s: u64) -> bool {
        self.broken.is_none() && (self.found != SearchOutcome::No || self.missed_in_s >= search_s)
    }

    /// Returns the failure that has to remain when the failing trial is shrunk.
    pub fn failure_to_keep(&self) -> Option<String> {
        self.found_by.iter().find(|by| self.named.contains(by)).or(self.found_by.first()).cloned()
    }

    /// Returns the method of the default search that found this bug.
    fn default_method(&self) -> Option<Method> {
        Method::ALL.into_iter().find(|it| !self.is_control() && self.method.as_deref() == Some(it.name()))
    }

    /// Returns whether it is a harmless change.
    pub fn is_control(&self) -> bool {
        self.named.is_empty()
    }

    /// Describes the result in words.
    pub fn result(&self) -> String {
        let by = self.found_by.join(", ") + &self.method.as_ref().map_or_else(String::new, |it| format!(" in {it}"));
        match (&self.broken, self.is_control(), self.found) {
            (Some(_), _, _) => "broken".into(),
            (None, true, SearchOutcome::No) => "not flagged, as expected".into(),
            (None, true, SearchOutcome::Expected | SearchOutcome::Otherwise) => format!("FLAGGED by {by}"),
            (None, false, SearchOutcome::No) if self.trials == 0 => "NOT FOUND, never reached".into(),
            (None, false, SearchOutcome::No) => "NOT FOUND, although reached".into(),
            (None, false, SearchOutcome::Expected) => format!("found by {by}"),
            (None, false, SearchOutcome::Otherwise) => format!("found by {by}, not as expected"),
        }
    }
}

/// The mutant results for one version of the sources, stored on disk.
#[derive(Debug)]
pub struct SavedResults {
    path: PathBuf,
    kept: ResultFile,
}

/// The content of the file.
#[derive(Debug, Serialize, Deserialize)]
struct ResultFile {
    /// Hash of the sources without any planted bug.
    sources: String,
    rows: Vec<Row>,
}

impl SavedResults {
    /// Reads the results at `path`. Returns empty results if there is no file, or if it is for other sources.
    ///
    /// # Errors
    /// Fails if there is a file that cannot be read.
    pub fn open(path: &Path, sources: &str) -> anyhow::Result<Self> {
        let empty = ResultFile { sources: sources.to_owned(), rows: Vec::new() };
        let kept = match fs::read(path) {
            Ok(text) => serde_json::from_slice(&text).with_context(|| {
                format!("{} has no results of mutants; delete it and run the command again", path.display())
            })?,
            Err(error) if error.kind() == ErrorKind::NotFound => empty,
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        // Rows of other sources could only be reused by chance, and keeping them all would let the file grow forever.
        let kept =
            if kept.sources == sources { kept } else { ResultFile { sources: sources.to_owned(), rows: Vec::new() } };
        Ok(Self { path: path.to_owned(), kept })
    }

    /// Returns the row of a patch, given the hash of its content.
    pub fn row(&self, name: &str, patch: &str) -> Option<&Row> {
        self.kept.rows.iter().find(|row| row.name == name && row.patch == patch)
    }

    /// Adds a row, which replaces an earlier one of the same name, and writes the results to disk.
    ///
    /// # Errors
    /// Returns errors of the file system; the file then stays as it was.
    pub fn add(&mut self, row: Row) -> anyhow::Result<()> {
        self.kept.rows.retain(|it| it.name != row.name);
        self.kept.rows.push(row);
        self.kept.rows.sort_by(|a, b| a.name.cmp(&b.name));
        record::write_whole(&self.path, &serde_json::to_vec_pretty(&self.kept)?)
            .with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// The summary of a mutation run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct MutationSummary {
    /// Number of bugs.
    pub mutants: usize,
    /// Number of bugs that were found, by any guarantee.
    pub found: usize,
    /// Number of found bugs that only guarantees not named in the patch detected.
    pub found_otherwise: usize,
    /// Number of harmless changes.
    pub controls: usize,
    /// Number of harmless changes that were flagged.
    pub flagged: usize,
    /// Number of bugs and harmless changes that could not be tried.
    pub broken: usize,
}

impl MutationSummary {
    /// Returns the score of these rows.
    pub fn of(rows: &[Row]) -> Self {
        let mut score = Self::default();
        for row in rows {
            let found = usize::from(row.broken.is_none() && row.found != SearchOutcome::No);
            score.broken += usize::from(row.broken.is_some());
            if row.is_control() {
                score.controls += 1;
                score.flagged += found;
            } else {
                score.mutants += 1;
                score.found += found;
                score.found_otherwise += usize::from(row.found == SearchOutcome::Otherwise);
            }
        }
        score
    }

    /// Returns whether the testbed finds enough bugs, and flags nothing else.
    pub fn good(&self) -> bool {
        self.is_sound() && self.found * 100 >= self.mutants * FOUND_PERCENT
    }

    /// Returns whether every mutant was built and no control was flagged, which even a short search must show.
    pub fn is_sound(&self) -> bool {
        self.broken == 0 && self.flagged == 0
    }
}

/// Formats all results as JSON.
///
/// # Errors
/// Returns errors of the JSON writer, of which there are none for these types.
pub fn json(rows: &[Row], score: &MutationSummary) -> serde_json::Result<String> {
    #[derive(Serialize)]
    struct All<'a> {
        score: &'a MutationSummary,
        good: bool,
        rows: &'a [Row],
    }
    serde_json::to_string_pretty(&All { score, good: score.good(), rows })
}

/// Formats all results as a table for people.
pub fn table(rows: &[Row]) -> String {
    let mut table = Builder::default();
    table.push_record(["mutant", "named", "trials", "CPU s", "faults", "result"]);
    for row in rows {
        let named = if row.is_control() { "none".to_owned() } else { row.named.join(", ") };
        let faults = row.shrunk_to.map_or_else(|| "-".to_owned(), |count| count.to_string());
        let (trials, cpu_s) = (row.trials.to_string(), format!("{:.1}", row.cpu_s));
        table.push_record([row.name.clone(), named, trials, cpu_s, faults, row.result()]);
    }
    if rows.iter().all(|row| row.shrunk_to.is_none()) {
        table.remove_column(4);
    }
    let mut table = table.build();
    table.with(Style::empty()).with(Padding::new(0, 2, 0, 0)).modify(Columns::new(2..4), Alignment::right());
    let mut lines = Vec::from_iter(table.to_string().lines().map(|line| line.trim_end().to_owned()));
    let mut counts: BTreeMap<Method, usize> = BTreeMap::new();
    rows.iter().filter_map(Row::default_method).for_each(|method| *counts.entry(method).or_default() += 1);
    let counts: Vec<String> = counts.iter().map(|(method, count)| format!("{} {count}", method.name())).collect();
    lines.extend((!counts.is_empty()).then(|| format!("found first by {}", counts.join(", "))));
    let MutationSummary { mutants, found, found_otherwise, controls, flagged, broken } = MutationSummary::of(rows);
    lines.push(format!(
        "{found} of {mutants} mutants found ({found_otherwise} only by an unexpected guarantee), {flagged} of \
         {controls} controls flagged, {broken} broken"
    ));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patch(named: &[&str]) -> Patch {
        Patch { name: "m".into(), guarantees: named.iter().map(ToString::to_string).collect(), ..Patch::default() }
    }

    fn row(named: &[&str], found_by: &[&str], trials: u64) -> Row {
        let failed = found_by.iter().map(ToString::to_string).collect();
        Row::tried(&patch(named), "p", &RunSummary { trials, cpu_s: 1.0, failed, ..RunSummary::default() })
    }

    fn good(rows: &[Row]) -> bool {
        MutationSummary::of(rows).good()
    }

    #[test]
    fn enough_bugs_must_be_found_by_whatever_guarantee() {
        let (found, another, missed) = (row(&["C1"], &["C1"], 3), row(&["C1"], &["C7"], 3), row(&["C1"], &[], 400));
        assert!(good(std::slice::from_ref(&found)) && good(std::slice::from_ref(&another)));
        let with_found = |count| Vec::from_iter((0..100).map(|at| if at < count { &found } else { &missed }.clone()));
        assert!(good(&with_found(FOUND_PERCENT)));
        assert!(!good(&with_found(FOUND_PERCENT - 1)));
    }

    #[test]
    fn a_control_must_not_be_flagged() {
        assert!(good(&[row(&[], &[], 400)]));
        assert!(!good(&[row(&[], &["C1"], 3)]));
    }

    #[test]
    fn a_broken_mutant_is_neither_found_nor_a_good_control() {
        for named in [&["C1"][..], &[]] {
            let broken = Row::broken(&patch(named), "p", "it does not build".into());
            let score = MutationSummary::of(std::slice::from_ref(&broken));
            assert_eq!((score.found, score.broken, score.is_sound()), (0, 1, false));
            assert!(!broken.covers(0), "it may build the next time");
        }
    }

    #[test]
    fn a_miss_is_reused_only_for_a_search_that_is_no_longer() {
        let missed = Row { missed_in_s: 60, ..row(&["C1"], &[], 400) };
        assert!(missed.covers(60) && !missed.covers(61));
        assert!(row(&["C1"], &["C1"], 30).covers(61), "a longer search finds it too");
    }

    #[test]
    fn added_rows_survive_reopening_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("board.json");
        let open = |sources: &str| SavedResults::open(&path, sources).expect("results");
        let mut saved = open("s1");
        let (first, second) = (row(&["C1"], &[], 400), Row { patch: "q".into(), ..row(&["C1"], &["C1"], 3) });
        saved.add(first.clone()).expect("a folder for temporary files");
        assert_eq!(open("s1").row("m", "p"), Some(&first));
        assert_eq!(open("s1").row("m", "q"), None, "the patch was another one");
        saved.add(second.clone()).expect("a folder for temporary files");
        assert_eq!((open("s1").row("m", "p"), open("s1").row("m", "q")), (None, Some(&second)));
        assert_eq!(open("s2").row("m", "q"), None, "the sources were others");
        fs::write(&path, "{\"rows\": [").expect("a file");
        let error = SavedResults::open(&path, "s1").expect_err("is damaged").to_string();
        assert!(error.contains("has no results of mutants; delete it"), "{error}");
    }

    #[test]
    fn the_table_lists_each_mutant_with_its_result() {
        let found = Row { shrunk_to: Some(2), method: Some("small".into()), ..row(&["C1"], &["C1"], 3) };
        let rows = [found, row(&[], &[], 400)];
        let expected = [
            "mutant  named  trials  CPU s  faults  result",
            "m       C1          3    1.0  2       found by C1 in small",
            "m       none      400    1.0  -       not flagged, as expected",
            "found first by small 1",
            "1 of 1 mutants found (0 only by an unexpected guarantee), 0 of 1 controls flagged, 0 broken",
        ];
        assert_eq!(table(&rows).lines().collect::<Vec<_>>(), expected);
        assert!(!table(&rows[1..]).contains("faults"), "nothing was shrunk");
    }
}
