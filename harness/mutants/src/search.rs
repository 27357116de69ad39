//! The default search, in which many bugs share each run.
//!
//! ```text
//! for each method, cheapest first:   next case, with some of the bugs that are left ── holds ──▶ a larger group
//!                                      │ fails: a smaller group next time
//!                                    the likelier half of the bugs that it reached ── holds ──▶ they are less likely
//!                                      │ one fails alone, and the case holds without it
//!                                    found
//! ```
//!
//! **Invariant:** a bug is found only by a case that fails with it alone and holds without it
//! (`only_a_bug_that_fails_alone_is_found`).

use crate::bisection::Bisection;
use crate::case::{Case, HANG, Run};
use crate::cli::Method;
use crate::patch::Patch;
use crate::{RunSummary, switch};
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Number of bugs in a method's first run. Hundreds at once would leave no working cluster.
const FIRST_GROUP: f64 = 48.0;

/// The factors of the size of a group after a run that holds, and after one that fails. A third of the runs then fail.
/// In larger groups, bugs shift each other's timing so much that few failures repeat with one of them alone.
const GROWTH: f64 = 1.3;
const DECAY: f64 = 0.6;

/// A run with a single bug gets this multiple of the method's time limit, because a timeout then counts as finding the
/// bug.
const SINGLE_BUG_LIMIT_FACTOR: f64 = 4.0;

/// CPU seconds by which a bisection may exceed its method's share.
const OVERTIME_S: f64 = 20.0;

/// Factor by which a bug is a likelier cause if its patch names a guarantee that failed. It affects only the order of
/// the bisection.
const NAMED_WEIGHT: f64 = 60.0;

/// Most suspects of an abandoned bisection that no longer share runs, since they may fail only together.
const MAX_RIVALS: usize = 5;

/// Maximum number of consecutive cases that fail without bugs before a method is abandoned.
const MAX_UNSOUND: u32 = 10;

/// Progress of a search.
pub enum Event<'a> {
    /// A bug was found. The summary has its failures when run alone, the number of shared runs that included it, and
    /// the search's CPU time so far.
    Found(&'a Patch, &'a Case, &'a RunSummary),
    Note(String),
}

/// Runs a case with these bugs and this limit of CPU seconds.
type RunCase<'a> = dyn Fn(&Case, &[&str], f64) -> Result<Run> + Sync + 'a;

/// A search for a set of bugs.
pub struct Search<'a> {
    pub bugs: &'a [&'a Patch],
    pub overlaps: &'a switch::Overlaps,
    pub jobs: usize,
    pub run: &'a RunCase<'a>,
    pub report: &'a (dyn Fn(Event<'_>) -> Result<()> + Sync),
}

/// The results of a search so far.
#[derive(Default)]
pub struct Totals {
    pub cpu_s: f64,
    /// The failures of each bug that was found.
    pub found: BTreeMap<String, Vec<String>>,
    /// For each bug, the number of runs that had it and reached it.
    pub runs: BTreeMap<String, u64>,
    /// For each bug, those with which it shares no run.
    rivals: switch::Overlaps,
}

impl Search<'_> {
    /// Searches until all bugs are found or the CPU time is spent. Bisections count towards it.
    pub fn spend(&self, methods: &[Method], budget_s: f64) -> Result<Totals> {
        let mut totals = Totals { rivals: self.overlaps.clone(), ..Totals::default() };
        for (index, &method) in methods.iter().enumerate() {
            let share = method.share() / methods[index..].iter().map(|it| it.share()).sum::<f64>();
            let (begun_s, found) = (totals.cpu_s, totals.found.len());
            let mut left = self.bugs.to_vec();
            left.retain(|bug| !totals.found.contains_key(&bug.name) && method.can_reach(bug));
            if left.is_empty() || begun_s >= budget_s {
                continue;
            }
            let state = Mutex::new(State { totals, left, group_size: FIRST_GROUP, ..State::default() });
            let stage = Stage { search: self, method, until_s: begun_s + share * (budget_s - begun_s), state };
            stage.run_all()?;
            totals = std::mem::take(&mut stage.state().totals);
            let (found, cases, cpu_s) = (totals.found.len() - found, stage.state().seed, totals.cpu_s - begun_s);
            (self.report)(Event::Note(format!("{}: {found} found in {cases} cases, {cpu_s:.0} CPU s", method.name())))?;
        }
        Ok(totals)
    }
}

/// The part of a search that uses one method.
struct Stage<'a> {
    search: &'a Search<'a>,
    method: Method,
    until_s: f64,
    state: Mutex<State<'a>>,
}

#[derive(Default)]
struct State<'a> {
    totals: Totals,
    /// The bugs still to find. Those that have waited longest for a run come first.
    left: Vec<&'a Patch>,
    group_size: f64,
    /// The last seed that was handed out.
    seed: u64,
    /// True once all recordings have run.
    is_exhausted: bool,
    /// Recordings, each with the bugs that it reaches and that have not been tried on it yet.
    unfinished: VecDeque<(u64, Vec<&'a Patch>)>,
    /// For each bug, the number of runs that reached it and held.
    passes: BTreeMap<&'a str, u32>,
    /// For each case that ran without bugs, the time of its longest simulation if it held.
    clean: BTreeMap<Case, Option<f64>>,
    unsound_in_a_row: u32,
}

fn has(bugs: &[&Patch], bug: &Patch) -> bool {
    bugs.iter().any(|it| it.name == bug.name)
}

fn reached<'a>(bugs: &[&'a Patch], run: &Run) -> Vec<&'a Patch> {
    bugs.iter().copied().filter(|bug| run.reached.contains(&bug.name)).collect()
}

fn names<'a>(bugs: &[&'a Patch]) -> Vec<&'a str> {
    bugs.iter().map(|bug| bug.name.as_str()).collect()
}

impl<'a> Stage<'a> {
    fn state(&self) -> MutexGuard<'_, State<'a>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, case: &Case, text: &str) -> Result<()> {
        (self.search.report)(Event::Note(format!("`{}` {text}", case.arguments())))
    }

    fn run_all(&self) -> Result<()> {
        let case = |seed| Case { method: self.method, seed, part: None };
        let work = || std::iter::from_fn(|| self.next()).try_for_each(|(seed, bugs)| self.try_case(&case(seed), bugs));
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..self.search.jobs).map(|_| scope.spawn(work)).collect();
            threads.into_iter().try_for_each(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })
    }

    fn is_over(&self) -> bool {
        let state = self.state();
        state.totals.cpu_s >= self.until_s || state.left.is_empty() || state.unsound_in_a_row >= MAX_UNSOUND
    }

    fn next(&self) -> Option<(u64, Vec<&'a Patch>)> {
        let mut state = (!self.is_over()).then(|| self.state())?;
        if state.is_exhausted {
            return state.unfinished.pop_front();
        }
        state.seed += 1;
        Some((state.seed, state.left.clone()))
    }

    /// Runs a case with some of these bugs, and looks for the causes of its failures.
    fn try_case(&self, case: &Case, mut bugs: Vec<&'a Patch>) -> Result<()> {
        let group = self.group(&bugs);
        if group.is_empty() {
            return Ok(());
        }
        let run = self.run(case, &group)?;
        let mut state = self.state();
        state.group_size = match run.holds() {
            true => (state.group_size * GROWTH).min(self.search.bugs.len() as f64),
            false => (state.group_size.min(state.left.len() as f64) * DECAY).max(1.0),
        };
        state.is_exhausted |= self.method == Method::Kubernetes && run.summary.trials == 0;
        drop(state);
        let has_found = !run.holds() && self.attribute(case, &group, &run)?;
        if self.method == Method::Kubernetes {
            // A bug that was found may have hidden the others of its group.
            bugs.retain(|bug| run.reached.contains(&bug.name) && (has_found || !has(&group, bug)));
            self.state().unfinished.push_back((case.seed, bugs));
        }
        Ok(())
    }

    /// Chooses the bugs of a run. Rivals, such as bugs whose blocks overlap, take turns.
    fn group(&self, bugs: &[&'a Patch]) -> Vec<&'a Patch> {
        let mut state = self.state();
        let (mut group, mut hidden) = (Vec::new(), BTreeSet::<&String>::new());
        for &bug in &state.left {
            if (group.len() as f64) < state.group_size && has(bugs, bug) && !hidden.contains(&bug.name) {
                hidden.extend(state.totals.rivals.get(&bug.name).into_iter().flatten());
                group.push(bug);
            }
        }
        state.left.sort_by_cached_key(|bug| has(&group, bug));
        group
    }

    /// Looks for the causes of a failure. Returns whether it has found one.
    fn attribute(&self, case: &Case, group: &[&'a Patch], run: &Run) -> Result<bool> {
        let part = run.summary.trial.clone().filter(|_| self.method == Method::Disturbance);
        let (case, mut failed) = (Case { part, ..case.clone() }, run.summary.failed.clone());
        // The timeout proves nothing if the case is slow even without bugs.
        if failed == [HANG] && self.without_bugs(&case)?.is_none_or(|clean_s| 2.0 * clean_s > self.method.limit_s()) {
            return Ok(false);
        }
        let (mut suspects, mut has_found) = (reached(group, run), false);
        if suspects.is_empty() {
            return self.without_bugs(&case).map(|_| false);
        }
        while let Some(explained) = self.bisect(&case, run.summary.period, &suspects, &failed)? {
            has_found = true;
            // Other guarantees that failed in the same run may point to further bugs.
            failed.retain(|it| !explained.contains(it));
            let state = self.state();
            suspects
                .retain(|bug| has(&state.left, bug) && bug.guarantees.first().is_some_and(|it| failed.contains(it)));
        }
        Ok(has_found)
    }

    /// Narrows a failure down to one bug, and returns the failures of that bug alone.
    fn bisect(
        &self,
        case: &Case,
        period: Option<u64>,
        suspects: &[&'a Patch],
        failed: &[String],
    ) -> Result<Option<Vec<String>>> {
        let mut bisection = Bisection::new(case, period, self.state().weighed(suspects, failed));
        let mut failed = failed.to_vec();
        while let Some((case, half)) = self.next_half(&mut bisection) {
            let run = self.run(&case, &half)?;
            match half[..] {
                [bug] if !run.holds() => {
                    let failed = run.summary.failed.clone();
                    let is_sound = self.without_bugs(&case)?.is_some();
                    return is_sound.then(|| self.found(bug, &case, run.summary).map(|()| failed)).transpose();
                }
                [bug] if failed == [HANG] && run.longest_s > self.method.limit_s() => {
                    self.state().left.retain(|it| it.name != bug.name);
                    let text = format!("is slow with {}, which this method now skips", bug.name);
                    return self.note(&case, &text).map(|()| None);
                }
                _ if run.holds() => bisection.held(&half),
                _ => {
                    failed.clone_from(&run.summary.failed);
                    bisection.failed(case, self.state().weighed(&reached(&half, &run), &failed));
                }
            }
        }
        let names = Vec::from_iter(bisection.suspects().map(|bug| bug.name.clone()));
        if (2..=MAX_RIVALS).contains(&names.len()) {
            let rivals = &mut self.state().totals.rivals;
            names.iter().for_each(|name| rivals.entry(name.clone()).or_default().extend(names.iter().cloned()));
        }
        if !names.is_empty() {
            let (failed, names) = (failed.join(", "), names.join(","));
            self.note(case, &format!("fails ({failed}), and no single bug was confirmed; suspects: {names}"))?;
        }
        Ok(None)
    }

    fn next_half(&self, bisection: &mut Bisection<'a>) -> Option<(Case, Vec<&'a Patch>)> {
        let state = self.state();
        bisection.retain(|bug| has(&state.left, bug));
        bisection.next().filter(|_| state.totals.cpu_s <= self.until_s + OVERTIME_S)
    }

    fn found(&self, bug: &Patch, case: &Case, summary: RunSummary) -> Result<()> {
        let mut state = self.state();
        state.left.retain(|it| it.name != bug.name);
        if state.totals.found.insert(bug.name.clone(), summary.failed.clone()).is_some() {
            return Ok(());
        }
        let trials = state.totals.runs.get(&bug.name).copied().unwrap_or(0);
        let summary = RunSummary { trials, cpu_s: state.totals.cpu_s, ..summary };
        drop(state);
        (self.search.report)(Event::Found(bug, case, &summary))
    }

    /// Returns the time of the longest simulation of a case without bugs, or `None` if it fails.
    fn without_bugs(&self, case: &Case) -> Result<Option<f64>> {
        if let Some(known) = self.state().clean.get(case) {
            return Ok(*known);
        }
        let run = self.run(case, &[])?;
        self.state().clean.insert(case.clone(), run.holds().then_some(run.longest_s));
        if !run.holds() {
            self.state().unsound_in_a_row += 1;
            self.note(case, &format!("FAILS WITHOUT ANY MUTANT ({}), and is skipped", run.summary.failed.join(", ")))?;
        }
        Ok(run.holds().then_some(run.longest_s))
    }

    fn run(&self, case: &Case, bugs: &[&'a Patch]) -> Result<Run> {
        let limit_s = self.method.limit_s() * if bugs.len() == 1 { SINGLE_BUG_LIMIT_FACTOR } else { 1.0 };
        let run = (self.search.run)(case, &names(bugs), limit_s)?;
        let mut state = self.state();
        state.totals.cpu_s += run.summary.cpu_s;
        for bug in reached(bugs, &run) {
            *state.totals.runs.entry(bug.name.clone()).or_default() += 1;
            *state.passes.entry(&bug.name).or_default() += u32::from(run.holds());
        }
        if run.holds() && case.part.is_none() {
            state.unsound_in_a_row = 0;
        }
        Ok(run)
    }
}

impl State<'_> {
    /// Returns each suspect with its likelihood.
    fn weighed<'a>(&self, suspects: &[&'a Patch], failed: &[String]) -> Vec<(&'a Patch, f64)> {
        let weight = |bug: &Patch| {
            let named = bug.guarantees.iter().filter(|it| failed.contains(it)).count() as f64;
            let passes = self.passes.get(bug.name.as_str()).copied().unwrap_or(0);
            (1.0 + NAMED_WEIGHT * named / bug.guarantees.len().max(1) as f64) / f64::from(1 + passes)
        };
        suspects.iter().map(|bug| (*bug, weight(bug))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches for the bugs `0` to `39`, of which `0` hides `1`, in runs of one second. Returns the bugs found.
    fn finds(method: Method, failure: fn(u64, &[&str]) -> Option<&'static str>) -> String {
        let patches: Vec<Patch> = (0..40).map(|it| Patch { name: it.to_string(), ..Patch::default() }).collect();
        let run = |case: &Case, bugs: &[&str], limit_s| {
            assert!(!(bugs.contains(&"0") && bugs.contains(&"1")));
            let failed: Vec<String> = failure(case.seed, bugs).into_iter().map(String::from).collect();
            let longest_s = if failed == [HANG] { limit_s } else { 0.0 };
            let summary = RunSummary { trials: (case.seed <= 20).into(), cpu_s: 1.0, failed, ..RunSummary::default() };
            Ok(Run { summary, reached: patches.iter().map(|it| it.name.clone()).collect(), longest_s })
        };
        let overlaps = &[("0", "1"), ("1", "0")].map(|(a, b)| (a.to_owned(), BTreeSet::from([b.to_owned()]))).into();
        let bugs: Vec<&Patch> = patches.iter().collect();
        let search = Search { bugs: &bugs, overlaps, jobs: 1, run: &run, report: &|_| Ok(()) };
        let totals = search.spend(&[method], 300.0).unwrap();
        assert!(totals.cpu_s < 320.0);
        totals.found.into_keys().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_a_bug_that_fails_alone_is_found() {
        let found = finds(Method::Squall, |seed, bugs| {
            let on = |bug| bugs.contains(&bug);
            let fails = seed == 2 || (on("3") && on("30")) || (on("17") && seed > 4);
            on("8").then_some(HANG).or(fails.then_some("C1"))
        });
        assert_eq!(found, "17 8");
    }

    #[test]
    fn every_bug_meets_every_recording() {
        assert_eq!(finds(Method::Kubernetes, |seed, bugs| (seed == 7 && bugs.contains(&"0")).then_some("C82")), "0");
        assert_eq!(finds(Method::Kubernetes, |seed, bugs| (seed == 7 && bugs.contains(&"1")).then_some("C82")), "1");
    }
}
