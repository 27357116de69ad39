//! A mutation run: one build, and the default search. Every result is saved at once.

use crate::case::Runner;
use crate::mirror::Mirror;
use crate::patch::Patch;
use crate::score::{Row, SavedResults};
use crate::search::{Event, Search};
use crate::{Planted, RunSummary, SearchSetting, build, patch_hash, source_hash, switch};
use anyhow::{Context, Result};
use record::Case;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

/// The CPU time for the controls, as a share of that for the bugs. Controls get a separate search, because they change
/// the timing of every run.
const CONTROLS_SHARE: f64 = 0.08;

/// Maximum number of attempts when a failing trial is shrunk. The largest reductions need only a few dozen.
const SHRINK_TRIES: u32 = 120;

/// Tries `patches`, and returns their rows in order of name. When resuming, skips those that have a saved result.
pub(crate) fn try_all(root: &Path, all: &[Patch], patches: &[Patch], setting: SearchSetting<'_>) -> Result<Vec<Row>> {
    // The lock on the copy also protects the result files and the log.
    let mirror = Mirror::open(root, &root.join("target/mutants/copy"))?;
    let mut results = Results::open(root, setting.round)?;
    let mut pending = Vec::new();
    for patch in patches {
        let saved = results.saved.row(&patch.name, &patch_hash(root, patch)?);
        match saved.filter(|row| setting.resume && row.covers(setting.search_s)) {
            Some(row) => _ = results.rows.insert(row.name.clone(), row.clone()),
            None => pending.push(patch),
        }
    }
    if !pending.is_empty() {
        results.log(&format!("building one program with {} mutants", all.len()));
        let program = build(root, &mirror, all)?;
        for (name, why) in &program.broken {
            match pending.iter().find(|patch| patch.name == *name) {
                Some(patch) => results.add(Row::broken(patch, &patch_hash(root, patch)?, why.clone()))?,
                None => results.log(&format!("{name} does not compile, so every run builds twice; repair its patch")),
            }
        }
        pending.retain(|patch| !program.broken.contains_key(&patch.name));
        let (controls, bugs): (Vec<&Patch>, Vec<&Patch>) = pending.into_iter().partition(|patch| patch.is_control());
        search(root, &program, &bugs, setting, 1.0, &mut results)?;
        let share = if patches.iter().all(Patch::is_control) { 1.0 } else { CONTROLS_SHARE };
        search(root, &program, &controls, setting, share, &mut results)?;
    }
    Ok(results.rows.into_values().collect())
}

/// Runs the default search with a share of its CPU time, and adds a row for each of these mutants.
fn search(
    root: &Path,
    program: &Planted,
    bugs: &[&Patch],
    setting: SearchSetting<'_>,
    share: f64,
    results: &mut Results,
) -> Result<()> {
    let results = Mutex::new(results);
    let results = || results.lock().unwrap_or_else(PoisonError::into_inner);
    let directory = root.join("target/mutants/trials");
    let runner = Runner::new(&program.path, &directory);
    let row_of = |bug: &Patch, summary: &RunSummary| anyhow::Ok(Row::tried(bug, &patch_hash(root, bug)?, summary));
    let finds = Mutex::new(Vec::new());
    let report = |event: Event<'_>| match event {
        Event::Found(bug, case, summary) => {
            let row =
                Row { method: Some(case.method.name().into()), case: Some(case.arguments()), ..row_of(bug, summary)? };
            finds
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .extend(summary.trial.clone().map(|it| (row.clone(), it)));
            results().add(row)
        }
        Event::Note(text) => {
            results().log(&text);
            Ok(())
        }
    };
    let search = Search {
        bugs,
        overlaps: &program.overlaps,
        jobs: campaign::jobs(setting.jobs),
        run: &|case, bugs, limit_s| runner.run(case, bugs, limit_s),
        report: &report,
    };
    let totals = search.spend(setting.methods, share * setting.search_s as f64)?;
    for bug in bugs.iter().filter(|bug| !totals.found.contains_key(&bug.name)) {
        let trials = totals.runs.get(&bug.name).copied().unwrap_or(0);
        let row = row_of(bug, &RunSummary { trials, cpu_s: totals.cpu_s, ..RunSummary::default() })?;
        results().save(Row { missed_in_s: setting.search_s, ..row })?;
    }
    // Shrinking comes last, so that it takes nothing from the search's CPU time.
    for (row, trial) in finds.into_inner().unwrap_or_else(PoisonError::into_inner) {
        let record = directory.join(&row.name).join(format!("{trial}.json"));
        if setting.shrink && record.is_file() {
            results()
                .save(Row { shrunk_to: shrink(&program.path, &row, &record, campaign::jobs(setting.jobs))?, ..row })?;
        }
    }
    Ok(())
}

/// Shrinks a failing trial, and returns the number of faults that are left. Returns `None` if it does not fail again.
fn shrink(program: &Path, row: &Row, record: &Path, jobs: usize) -> Result<Option<usize>> {
    let small = record.with_extension("toml");
    let mut command = Command::new(program);
    command.env(switch::BUG, &row.name).arg("shrink").arg(record).arg("--out").arg(&small);
    command.args(row.failure_to_keep().iter().flat_map(|what| ["--guarantee", what]));
    command.args(["--tries", &SHRINK_TRIES.to_string(), "--jobs", &jobs.to_string()]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    if !command.status().with_context(|| format!("cannot run {}", program.display()))?.success() {
        return Ok(None);
    }
    let case = Case::read(&small).with_context(|| format!("{} did not write a trial", program.display()))?;
    Ok(Some(case.faults.len()))
}

/// The rows of this run, with the result file and the log that they are written to.
struct Results {
    rows: BTreeMap<String, Row>,
    saved: SavedResults,
    log: File,
}

impl Results {
    fn open(root: &Path, round: Option<u32>) -> Result<Self> {
        let path =
            root.join("target/mutants").join(round.map_or_else(|| "board".to_owned(), |it| format!("round-{it}")));
        let saved = SavedResults::open(&path.with_extension("json"), &source_hash(root)?)?;
        let log = path.with_extension("log");
        let log = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        Ok(Self { rows: BTreeMap::new(), saved, log })
    }

    fn add(&mut self, row: Row) -> Result<()> {
        self.log(&format!("{}: {} ({} trials, {:.1} CPU s)", row.name, row.result(), row.trials, row.cpu_s));
        row.broken.iter().for_each(|why| self.log(why));
        self.save(row)
    }

    fn save(&mut self, row: Row) -> Result<()> {
        self.rows.insert(row.name.clone(), row.clone());
        self.saved.add(row)
    }

    fn log(&mut self, text: &str) {
        eprintln!("{text}");
        // A full disk must not abort a run whose results can still be printed.
        let _ = writeln!(self.log, "{text}");
    }
}
