//! A mutation run: one build, the default search, and then each missed bug alone. Every result is saved at once.

use crate::alone::{Alone, Pending};
use crate::case::Runner;
use crate::mirror::Mirror;
use crate::patch::Patch;
use crate::score::{Row, SavedResults, SearchOutcome};
use crate::search::{Event, Search};
use crate::{Planted, Rows, RunSummary, SearchLimits, SearchSetting, Variant};
use crate::{build, patch_hash, results_path, source_hash, trials_of};
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// The CPU time for the controls, as a share of that for the bugs. Controls get a separate search, because they change
/// the timing of every run.
const CONTROLS_SHARE: f64 = 0.08;

/// The effort of a mutant that was not tried alone.
const NO_EFFORT: SearchLimits = SearchLimits { seeds: 0, budget_s: 0 };

/// Tries `patches` in each variant. When resuming, skips those that already have a saved result for the variant.
pub(crate) fn try_all(
    root: &Path,
    all: &[Patch],
    patches: &[Patch],
    variants: &[Variant],
    setting: SearchSetting<'_>,
) -> Result<Rows> {
    // The lock on the copy also protects the result files and the log.
    let mirror = Mirror::open(root, &root.join("target/mutants/copy"))?;
    let mut results = Results::open(root, variants, setting.round)?;
    let mut pending: Vec<Pending<'_>> = Vec::new();
    for patch in patches {
        let hash = patch_hash(root, patch)?;
        for (variant, saved) in &results.saved {
            if let Some(row) = saved.row(&patch.name, &hash).filter(|row| setting.resume && row.broken.is_none()) {
                results.rows.insert((*variant, row.name.clone()), row.clone());
            }
            pending.push((patch, hash.clone(), *variant));
        }
    }
    pending.retain(|it| results.needs_search(it, setting) || results.needs_scenario(it, setting));
    if !pending.is_empty() {
        results.log(&format!("building one program with {} mutants", all.len()));
        let program = build(root, &mirror, all)?;
        for (patch, hash, variant) in &pending {
            if let Some(why) = program.broken.get(&patch.name) {
                results.add(*variant, Row::broken(patch, hash, setting.effort, why.clone()))?;
            }
        }
        for name in program.broken.keys().filter(|name| patches.iter().all(|patch| patch.name != **name)) {
            results.log(&format!("{name} does not compile, so every run builds twice; repair its patch"));
        }
        pending.retain(|(patch, ..)| !program.broken.contains_key(&patch.name));
        let shared = pending.iter().filter(|it| results.needs_search(it, setting)).map(|(patch, ..)| *patch);
        let (controls, bugs): (Vec<&Patch>, Vec<&Patch>) = shared.partition(|patch| patch.is_control());
        search(root, &program, &bugs, setting, 1.0, &mut results)?;
        let share = if patches.iter().all(Patch::is_control) { 1.0 } else { CONTROLS_SHARE };
        search(root, &program, &controls, setting, share, &mut results)?;
        pending.retain(|it| results.needs_scenario(it, setting));
        results.log(&format!("{} mutants are left to try alone", pending.len()));
        Alone::new(root, &program.path, setting, pending.len()).run_all(&pending, |variant, mut row| {
            if let Some(earlier) = results.rows.get(&(variant, row.name.clone())) {
                (row.missed_in_s, row.reached) = (earlier.missed_in_s, row.reached || earlier.reached);
            }
            results.add(variant, row)
        })?;
    }
    let mut rows: Rows = variants.iter().map(|variant| (*variant, Vec::new())).collect();
    results.rows.into_iter().for_each(|((variant, _), row)| rows.entry(variant).or_default().push(row));
    Ok(rows)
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
    let (variant, results) = (Variant::default(), Mutex::new(results));
    let results = || results.lock().unwrap_or_else(PoisonError::into_inner);
    let directory = trials_of(root, variant);
    let runner = Runner::new(&program.path, &directory);
    let row_of = |bug: &Patch, summary: &RunSummary| -> Result<Row> {
        Ok(Row { reached: summary.trials > 0, ..Row::tried(bug, &patch_hash(root, bug)?, NO_EFFORT, summary) })
    };
    let finds = Mutex::new(Vec::new());
    let report = |event: Event<'_>| match event {
        Event::Found(bug, case, summary) => {
            let row =
                Row { method: Some(case.method.name().into()), case: Some(case.arguments()), ..row_of(bug, summary)? };
            finds
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .extend(summary.trial.clone().map(|it| (row.clone(), it)));
            results().add(variant, row)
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
        results().save(variant, Row { missed_in_s: setting.search_s, ..row })?;
    }
    // Shrinking comes last, so that it takes nothing from the search's CPU time.
    for (row, trial) in finds.into_inner().unwrap_or_else(PoisonError::into_inner) {
        if let Some(faults) =
            Alone::new(root, &program.path, setting, 1).shrink(&row, &directory.join(&row.name), &trial)?
        {
            results().save(variant, Row { shrunk_to: Some(faults), ..row })?;
        }
    }
    Ok(())
}

/// The rows of this run, with the result files and the log that they are written to.
struct Results {
    rows: BTreeMap<(Variant, String), Row>,
    saved: BTreeMap<Variant, SavedResults>,
    log: File,
}

impl Results {
    fn open(root: &Path, variants: &[Variant], round: Option<u32>) -> Result<Self> {
        let path = |variant| {
            round.map_or_else(|| results_path(root, variant), |it| root.join(format!("target/mutants/round-{it}.json")))
        };
        let (sources, log) = (source_hash(root)?, path(Variant::default()).with_extension("log"));
        let saved =
            variants.iter().map(|it| Ok((*it, SavedResults::open(&path(*it), &sources)?))).collect::<Result<_>>()?;
        let log = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        Ok(Self { rows: BTreeMap::new(), saved, log })
    }

    fn needs_search(&self, (patch, _, variant): &Pending<'_>, setting: SearchSetting<'_>) -> bool {
        let row = self.rows.get(&(*variant, patch.name.clone()));
        row.is_none_or(|row| row.found == SearchOutcome::No) && row.map_or(0, |row| row.missed_in_s) < setting.search_s
    }

    fn needs_scenario(&self, (patch, _, variant): &Pending<'_>, setting: SearchSetting<'_>) -> bool {
        let row = self.rows.get(&(*variant, patch.name.clone()));
        let is_only_searched = setting.round.is_some() || (patch.is_control() && setting.search_s > 0);
        // A bug that the default search found is never rerun just to shrink it, because its own scenario might miss it.
        !is_only_searched
            && row.is_none_or(|row| !row.covers(setting.effort, setting.shrink && row.effort != NO_EFFORT))
    }

    fn add(&mut self, variant: Variant, row: Row) -> Result<()> {
        let name = if self.saved.len() == 1 { row.name.clone() } else { format!("{}, {}", row.name, variant.name()) };
        self.log(&format!("{name}: {} ({} trials, {:.1} CPU s)", row.result(), row.trials, row.cpu_s));
        row.broken.iter().for_each(|why| self.log(why));
        self.save(variant, row)
    }

    fn save(&mut self, variant: Variant, row: Row) -> Result<()> {
        self.rows.insert((variant, row.name.clone()), row.clone());
        self.saved.get_mut(&variant).map_or(Ok(()), |saved| saved.add(row))
    }

    fn log(&mut self, text: &str) {
        eprintln!("{text}");
        // A full disk must not abort a run whose results can still be printed.
        let _ = writeln!(self.log, "{text}");
    }
}
