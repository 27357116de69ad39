//! The default search, in which many bugs share each run.
//!
//! ```text
//! for each method, cheapest first:   next case, with the bugs that are left ── holds ──▶ next case
//!                                      │ fails, and holds without bugs
//!                                    bisect the bugs that it reached ── one fails alone ──▶ found; repeat the case
//!                                      │ none does
//!                                    next case, with fewer bugs
//! ```
//!
//! **Invariant:** a bug is found only by a case that fails with it alone and holds without it
//! (`only_a_bug_that_fails_alone_is_found`).

use crate::case::{Case, HANG, Run};
use crate::cli::Method;
use crate::patch::Patch;
use crate::{RunSummary, switch};
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Number of bugs in a method's first run. Hundreds at once would leave no working cluster.
const FIRST_GROUP: usize = 48;

/// A run with a single bug gets this multiple of the method's time limit, because a timeout then counts as finding the
/// bug.
const SINGLE_BUG_LIMIT_FACTOR: f64 = 4.0;

/// CPU seconds by which a bisection may exceed its method's share.
const OVERTIME_S: f64 = 20.0;

/// Factor by which a bug is a likelier cause if its patch names a guarantee that failed. It affects only the order of
/// the bisection.
const NAMED_WEIGHT: f64 = 60.0;

/// Number of suspects that are tried alone if the failure disappears during a bisection. That can happen because other
/// bugs shift the timing of a race.
const LAST_SUSPECTS: usize = 3;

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
}

impl Search<'_> {
    /// Searches until all bugs are found or the CPU time is spent. Bisections count towards it.
    pub fn spend(&self, methods: &[Method], budget_s: f64) -> Result<Totals> {
        let mut totals = Totals::default();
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
    group_size: usize,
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

    /// Repeats a case for as long as it finds some of these bugs.
    fn try_case(&self, case: &Case, mut bugs: Vec<&'a Patch>) -> Result<()> {
        while !self.is_over() {
            let group = self.group(&bugs);
            if group.is_empty() {
                break;
            }
            let run = self.run(case, &group)?;
            if run.holds() {
                let mut state = self.state();
                state.group_size = (2 * state.group_size).min(self.search.bugs.len());
                state.is_exhausted |= self.method == Method::Kubernetes && run.summary.trials == 0;
            } else {
                let part = run.summary.trial.clone().filter(|_| self.method == Method::Disturbance);
                let failed = Case { part, ..case.clone() };
                let Some(clean_s) = self.without_bugs(&failed)? else { break };
                // The timeout proves nothing if the case is slow even without bugs.
                if run.summary.failed == [HANG] && 2.0 * clean_s > self.method.limit_s() {
                    break;
                }
                if self.attribute(&failed, &group, &run)? {
                    continue;
                }
                self.state().group_size = group.len().div_ceil(2);
            }
            if self.method == Method::Kubernetes {
                bugs.retain(|bug| run.reached.contains(&bug.name) && !has(&group, bug));
                self.state().unfinished.push_back((case.seed, bugs));
            }
            break;
        }
        Ok(())
    }

    /// Chooses the bugs of a run. Bugs whose blocks overlap would hide each other, so they take turns.
    fn group(&self, bugs: &[&'a Patch]) -> Vec<&'a Patch> {
        let mut state = self.state();
        let (mut group, mut hidden) = (Vec::new(), BTreeSet::<&String>::new());
        for &bug in &state.left {
            if group.len() < state.group_size && has(bugs, bug) && !hidden.contains(&bug.name) {
                hidden.extend(self.search.overlaps.get(&bug.name).into_iter().flatten());
                group.push(bug);
            }
        }
        state.left.sort_by_cached_key(|bug| has(&group, bug));
        group
    }

    /// Looks for the causes of a failure. Returns whether any bug of the group is no longer being searched for.
    fn attribute(&self, case: &Case, group: &[&'a Patch], run: &Run) -> Result<bool> {
        let mut failed = run.summary.failed.clone();
        let mut suspects = reached(group, run);
        while self.bisect(case, suspects.clone(), &failed)? && !self.is_over() {
            // Other guarantees that failed in the same run may point to further bugs.
            let state = self.state();
            let explained: Vec<_> =
                group.iter().filter_map(|bug| state.totals.found.get(&bug.name)).flatten().collect();
            failed.retain(|it| !explained.contains(&it));
            suspects
                .retain(|bug| has(&state.left, bug) && bug.guarantees.first().is_some_and(|it| failed.contains(it)));
        }
        let state = self.state();
        Ok(group.iter().any(|bug| !has(&state.left, bug)))
    }

    /// Narrows a failure down to one bug. Returns whether one was found, here or by another thread.
    fn bisect(&self, case: &Case, mut suspects: Vec<&'a Patch>, failed: &[String]) -> Result<bool> {
        let (mut failed, mut untried) = (failed.to_vec(), suspects.clone());
        let mut smallest = suspects.clone();
        let mut last_tries = 0..LAST_SUSPECTS;
        loop {
            let state = self.state();
            let mut known = smallest.iter().filter_map(|bug| state.totals.found.get(&bug.name)).flatten();
            if known.any(|it| failed.contains(it)) {
                return Ok(true);
            }
            suspects.retain(|bug| has(&state.left, bug));
            untried.retain(|bug| has(&state.left, bug) && has(&smallest, bug));
            let half: Vec<_> = if state.totals.cpu_s > self.until_s + OVERTIME_S {
                break;
            } else if !suspects.is_empty() {
                let count = state.likelier_half(&mut suspects, &failed);
                suspects.drain(..count).collect()
            } else if !untried.is_empty() && last_tries.next().is_some() {
                state.likelier_half(&mut untried, &failed);
                vec![untried[0]]
            } else {
                break;
            };
            drop(state);
            let run = self.run(case, &half)?;
            match half[..] {
                [bug] if !run.holds() => return self.found(bug, case, run.summary).map(|()| true),
                [bug] if failed == [HANG] && run.longest_s > self.method.limit_s() => {
                    self.state().left.retain(|it| it.name != bug.name);
                    return self
                        .note(case, &format!("is slow with {}, which this method now skips", bug.name))
                        .map(|()| false);
                }
                [bug] => untried.retain(|it| it.name != bug.name),
                _ if run.holds() => {}
                _ => {
                    suspects = reached(&half, &run);
                    (smallest, failed) = (suspects.clone(), run.summary.failed);
                }
            }
        }
        if !smallest.is_empty() {
            let (failed, names) = (failed.join(", "), names(&smallest).join(","));
            self.note(case, &format!("fails ({failed}), and no single bug was confirmed; suspects: {names}"))?;
        }
        Ok(false)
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
    /// Sorts suspects, the likeliest first, and returns how many of the first ones make up about half of the total
    /// likelihood.
    fn likelier_half(&self, suspects: &mut [&Patch], failed: &[String]) -> usize {
        let weight = |bug: &Patch| {
            let named = bug.guarantees.iter().filter(|it| failed.contains(it)).count() as f64;
            let passes = self.passes.get(bug.name.as_str()).copied().unwrap_or(0);
            (1.0 + NAMED_WEIGHT * named / bug.guarantees.len().max(1) as f64) / f64::from(1 + passes)
        };
        suspects.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
        let mut room = suspects.iter().map(|bug| weight(bug)).sum::<f64>() / 2.0;
        let fits = |bug: &&&Patch| {
            room -= weight(bug);
            room >= 0.0
        };
        suspects.iter().take_while(fits).count().max(1)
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
