//! Runs the program with all mutants: with one of them, or with none for comparison.
//!
//! A bug that no trial found may never have been reached, or may have changed nothing that a guarantee is about. So the
//! logs of its trials are compared with those of the same seeds without it. And a failure counts as a find only if its seed
//! holds without the bug, or one false alarm would find every bug of its scenario.

use crate::board::{Row, SearchOutcome};
use crate::cli;
use crate::patch::Patch;
use crate::{RunSummary, SearchLimits, SearchMethod, SearchSetting, switch, trials_of};
use anyhow::Context;
use record::Case;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError, mpsc};
use std::{fs, iter, thread};

/// Maximum number of smaller trials for shrinking one. The largest reductions need only a few dozen.
const SHRINK_TRIES: u32 = 120;

/// Number of changed trials that are named for a survivor. Finding all of them would cost as much as its search.
const MOST_CHANGED: usize = 5;

/// A search to do: a patch, its hash, and the method.
pub type Pending<'a> = (&'a Patch, String, SearchMethod);

/// Trials of one program.
pub struct Search<'a> {
    root: &'a Path,
    program: &'a Path,
    setting: SearchSetting,
    /// Number of searches that run at once, and of workers for each.
    shares: (usize, usize),
    /// Results of trials without any bug, by method, scenario and seed.
    originals: Mutex<BTreeMap<(SearchMethod, String, u64), RunSummary>>,
}

impl<'a> Search<'a> {
    /// Creates the searches of a board that has `count` to do.
    pub fn new(root: &'a Path, program: &'a Path, setting: SearchSetting, count: usize) -> Self {
        Self { root, program, setting, shares: shares(cli::jobs(setting.jobs), count), originals: Mutex::default() }
    }

    /// Does the searches side by side, and passes each result to `done` as it comes.
    ///
    /// # Errors
    /// Fails if the program cannot be run or writes no result, or if `done` fails. Searches that have begun end first.
    pub fn run_all(
        &self,
        pending: &[Pending<'_>],
        mut done: impl FnMut(SearchMethod, Row) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let next = AtomicUsize::new(0);
        thread::scope(|scope| {
            let (sender, results) = mpsc::sync_channel(0);
            for _ in 0..self.shares.0 {
                let sender = sender.clone();
                let taken = iter::from_fn(|| pending.get(next.fetch_add(1, Ordering::Relaxed)));
                let mut rows = taken.map(|(patch, hash, method)| (*method, self.run(patch, hash, *method)));
                scope.spawn(move || rows.try_for_each(|row| sender.send(row).ok()));
            }
            drop(sender);
            results.into_iter().try_for_each(|(method, row)| done(method, row?))
        })
    }

    /// Searches for a mutant with one method.
    fn run(&self, patch: &Patch, hash: &str, method: SearchMethod) -> anyhow::Result<Row> {
        let folder = trials_of(self.root, method).join(&patch.name);
        let reached = folder.join("reached");
        // A file of an earlier search would say that this one reached the bug.
        let _ = fs::remove_file(&reached);
        let mut command = self.command(&patch.scenario, method, &folder);
        command.env(switch::BUG, &patch.name).env(switch::REACHED, &reached).arg("--until-failure");
        let SearchLimits { seeds, budget_s } = self.setting.effort;
        command.args(["--seeds", &seeds.to_string(), "--budget", &budget_s.to_string()]);
        let summary = finish(command, &folder)?;
        if let Some(seed) = summary.trial.as_ref().and_then(|trial| trial.parse().ok()) {
            let failed = self.original(patch, method, seed)?.failed.join(", ");
            if !failed.is_empty() {
                let why =
                    format!("seed {seed} of {} fails without any mutant ({failed}); fix that first", patch.scenario);
                return Ok(Row::broken(patch, hash, self.setting.effort, why));
            }
        }
        let mut row = Row::tried(patch, hash, self.setting.effort, &summary);
        row.reached = reached.is_file();
        if row.is_missed() && row.reached {
            row.changed = self.changed(patch, method, &summary.logs)?;
        }
        if self.setting.shrink
            && let (Some(trial), Some(what), SearchOutcome::Expected | SearchOutcome::Otherwise) =
                (&summary.trial, row.telling(), row.found)
        {
            row.shrunk_to = self.shrink(patch, &folder, trial, &what)?;
        }
        Ok(row)
    }

    /// Returns the first seeds whose log differs from that without any bug.
    fn changed(&self, patch: &Patch, method: SearchMethod, logs: &BTreeMap<u64, u64>) -> anyhow::Result<Vec<u64>> {
        let mut changed = Vec::new();
        for (seed, log) in logs {
            if changed.len() < MOST_CHANGED && self.original(patch, method, *seed)?.logs.get(seed) != Some(log) {
                changed.push(*seed);
            }
        }
        Ok(changed)
    }

    /// Returns the result of a trial of the patch's scenario without any bug.
    fn original(&self, patch: &Patch, method: SearchMethod, seed: u64) -> anyhow::Result<RunSummary> {
        let originals = || self.originals.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (method, patch.scenario.clone(), seed);
        if let Some(known) = originals().get(&key) {
            return Ok(known.clone());
        }
        let folder = trials_of(self.root, method).join(&patch.name).join("original");
        let mut command = self.command(&patch.scenario, method, &folder);
        command.env_remove(switch::BUG).args(["--seed", &seed.to_string(), "--seeds", "1"]);
        let summary = finish(command, &folder)?;
        originals().insert(key, summary.clone());
        Ok(summary)
    }

    /// Returns the command for trials whose results go to `folder`.
    fn command(&self, scenario: &str, method: SearchMethod, folder: &Path) -> Command {
        let mut command = Command::new(self.program);
        // The scenario may be a file in the checkout.
        command.current_dir(self.root).args(["run", "--scenario", scenario]);
        command.args(["--policy", method.policy.name(), "--backend", method.backend.name()]);
        command.args(["--jobs", &self.shares.1.to_string()]).arg("--out").arg(folder);
        command
    }

    /// Shrinks a failing trial, and returns the number of faults that are left. Returns `None` if the trial has left no
    /// record or does not fail again.
    fn shrink(&self, patch: &Patch, folder: &Path, trial: &str, what: &str) -> anyhow::Result<Option<usize>> {
        let record = folder.join(format!("{trial}.json"));
        if !record.is_file() {
            return Ok(None);
        }
        let small = folder.join(format!("{trial}.toml"));
        let mut command = Command::new(self.program);
        command.env(switch::BUG, &patch.name);
        command.arg("shrink").arg(&record).arg("--out").arg(&small);
        command.args(["--guarantee", what, "--tries", &SHRINK_TRIES.to_string(), "--jobs", &self.shares.1.to_string()]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let status = command.status().with_context(|| format!("cannot run {}", self.program.display()))?;
        if !status.success() {
            return Ok(None);
        }
        let case = Case::read(&small).with_context(|| format!("{} did not write a trial", self.program.display()))?;
        Ok(Some(case.faults.len()))
    }
}

/// Divides `jobs` workers among `count` searches: returns how many run at once, and the workers of each. Most bugs show in their
/// first trial, which makes a second worker's trial useless, so a search gets several only if there are too few searches.
fn shares(jobs: usize, count: usize) -> (usize, usize) {
    let at_once = count.clamp(1, jobs);
    (at_once, jobs / at_once)
}

/// Runs the trials of `command`, and returns their short result.
fn finish(mut command: Command, folder: &Path) -> anyhow::Result<RunSummary> {
    let brief = folder.join("brief.json");
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    command.arg("--brief").arg(&brief).stdin(Stdio::null()).stdout(Stdio::null());
    let status = command.status().with_context(|| format!("cannot run {}", command.get_program().display()))?;
    let text = fs::read(&brief).with_context(|| format!("{command:?} did not write a result ({status})"))?;
    // The next run must not find this result.
    fs::remove_file(&brief).with_context(|| format!("cannot remove {}", brief.display()))?;
    serde_json::from_slice(&text).with_context(|| format!("cannot read {}", brief.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_gets_several_workers_only_if_there_are_few_searches() {
        assert_eq!([179, 8, 3, 1, 0].map(|count| shares(8, count)), [(8, 1), (8, 1), (3, 2), (1, 8), (1, 8)]);
    }
}
