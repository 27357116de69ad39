//! `nightly`: runs trials for a given time while nobody watches, and reports whether somebody should look at the
//! results.
//!
//! ```text
//! canary: a trial that must fail -----------------> held? the alarm is silent, and nothing else is believed
//! generated scripts ------------------------------> the report of `scripts`                      in DIR/scripts
//! known seeds, then fresh ones of each scenario --> pool -> per scenario: the report of `run`    in DIR/SCENARIO
//! a sample of the mutants, if asked for ----------> board
//!                                                     '-> nightly.json, summary.md in DIR, exit code
//! ```
//!
//! **Invariant:** scenarios get equal shares of the CPU time, whatever their trials cost
//! (`the_scenario_that_has_had_least_is_next`).

mod canary;
mod report;

use crate::cli::{self, NIGHTS, Nightly, Setting};
use crate::exit::Exit;
use crate::output::Output;
use crate::pool::{self, JobResult, WorkerPool};
use crate::run::{self, Job, RunStart, TrialResult};
use crate::{interrupt, machine, search, trial};
use anstream::println;
use anyhow::Context;
use mutants::cli::MUTANT_BUDGET_S;
use mutants::{BoardSummary, SearchLimits};
use record::{Config, Guarantee, Scope};
use report::Report;
use reports::{Summary, VACUOUS_FROM};
use rt::lock;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Seeds that have failed before, each with the reason to try it again every night.
const KNOWN: &str = include_str!("../../regressions.toml");

/// Distance between the fresh seeds of two successive nights: more than a night can run.
const SEEDS_PER_NIGHT: u64 = 1 << 20;

/// Minimum time for starting another mutant, which takes minutes to build.
const LEAST_FOR_A_MUTANT: Duration = Duration::from_secs(240);

/// A seed of [`KNOWN`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Known {
    scenario: String,
    seed: u64,
    /// The bug behind it, for people.
    reason: String,
}

fn known() -> anyhow::Result<Vec<Known>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct File {
        #[serde(default)]
        known: Vec<Known>,
    }
    let file: File = toml::from_str(KNOWN).context("harness/seatrial/regressions.toml is damaged")?;
    Ok(file.known)
}

/// Runs trials for the given time, and prints the results.
///
/// # Errors
/// Fails if the machine cannot start workers or write files.
pub fn nightly(arguments: &Nightly) -> anyhow::Result<Exit> {
    let (begun, since, stop) = (Instant::now(), RunStart::now(), interrupt::listen());
    let mut scenarios = Vec::new();
    // Each scenario counts once, however often it is named.
    let names: BTreeSet<&str> = arguments.scenario.iter().map(String::as_str).collect();
    for &scenario in names.iter().filter(|it| **it != search::NAME) {
        match trial::config(&Setting { scenario: scenario.to_owned(), ..Setting::default() }) {
            Ok(config) => scenarios.push(ScenarioTrials::new(config)),
            Err(why) => {
                eprintln!("error: {why}");
                return Ok(Exit::USAGE);
            }
        }
    }
    let night = match arguments.seed {
        Some(seed) => seed,
        None => drawn()?,
    };
    machine::warn_if_unoptimised();
    println!(
        "seed {night}; repeat this run with: {} nightly --seed {night} --minutes {}",
        crate::invocation::command(),
        arguments.minutes
    );
    let whole = Duration::from_secs(arguments.minutes * 60);
    let for_mutants = whole * u32::from(arguments.mutants) / 100;
    fs::create_dir_all(&arguments.out).with_context(|| format!("cannot create {}", arguments.out.display()))?;
    let mut report = Report::new(night);

    println!("running the canary, which must fail:");
    report.canary = canary::sing(&arguments.out.join("canary"))?;
    if let Err(why) = &report.canary {
        println!("THE CANARY DID NOT FAIL: {why}; no result of this testbed can be trusted");
        report.write(&arguments.out)?;
        return Ok(Exit::FAILED);
    }
    // If something ends this command early, the report on disk is that of a failed night.
    report.write(&arguments.out)?;

    if names.contains(search::NAME) {
        let share = (whole - for_mutants) / names.len() as u32;
        report.scripts = Some(search::for_a_time(arguments, night * SEEDS_PER_NIGHT, share, stop)?);
    }
    let mut schedule = Schedule { night, scenarios, known: known()?, deadline: begun + whole - for_mutants };
    schedule.add_courses_of_known_seeds()?;
    let mut merged = Summary::default();
    let mut untried = false;
    for trials in run_all(arguments, schedule, stop)? {
        untried |= trials.results.is_empty();
        conclude(arguments, since, &trials)?;
        let summary = trials.summary();
        merged.merge(&summary);
        report.scenarios.push(report::Scenario::of(&trials.config.scenario, &summary, trials.spent_ns));
    }
    let interrupted = stop.load(Ordering::Relaxed);
    let mut exit = if interrupted { Exit::of_some(&merged) } else { exit_of(&merged) };
    if exit == Exit::HELD && untried {
        // A scenario that had no time for a trial has not held.
        exit = Exit::VACUOUS;
    }
    if matches!(exit, Exit::HELD | Exit::VACUOUS | Exit::INTERRUPTED) {
        exit = report.scripts.as_ref().map(search::Report::exit).filter(|it| *it != Exit::HELD).unwrap_or(exit);
    }
    if arguments.mutants > 0 && !interrupted {
        let rows = sample(night, arguments.jobs, begun + whole)?;
        let score = BoardSummary::of(&rows);
        if exit == Exit::HELD && !score.good() {
            exit = Exit::SAFETY;
        }
        report.mutants = Some((score, rows));
    }
    report.exit = exit;
    report.write(&arguments.out)?;
    println!("{}", report.text());
    Ok(exit)
}

/// Returns the exit code for all trials together. If only few of them had an orchestrator, its own guarantees may
/// remain untested, however many stores were tried.
fn exit_of(merged: &Summary) -> Exit {
    let few_clusters = merged.clusters.is_some_and(|clusters| clusters.trials < VACUOUS_FROM);
    let of_a_store = |id: &Guarantee| id.guaranteed().scope == Scope::Store;
    match Exit::of(merged) {
        Exit::VACUOUS if few_clusters && !merged.vacuous().iter().any(of_a_store) => Exit::HELD,
        exit => exit,
    }
}

/// Returns a random number.
fn drawn() -> anyhow::Result<u64> {
    use std::io::Read;
    let mut bytes = [0; 8];
    let mut source = fs::File::open("/dev/urandom").context("cannot read random bytes from /dev/urandom")?;
    source.read_exact(&mut bytes).context("cannot read random bytes from /dev/urandom")?;
    Ok(u64::from_le_bytes(bytes) % NIGHTS)
}

/// The trials of one scenario.
struct ScenarioTrials {
    config: Config,
    /// Number of fresh seeds handed out so far.
    fresh: u64,
    /// True if it gets fresh seeds, not only known ones.
    goes_on: bool,
    /// CPU time of its trials. A trial that did not answer counts with the time that was spent waiting for it.
    spent_ns: u64,
    results: BTreeMap<u64, TrialResult>,
}

impl ScenarioTrials {
    fn new(config: Config) -> Self {
        Self { config, fresh: 0, goes_on: true, spent_ns: 0, results: BTreeMap::new() }
    }

    fn summary(&self) -> Summary {
        let mut summary = Summary::default();
        self.results.values().for_each(|told| summary.merge(&told.summary));
        summary
    }
}

/// The choice of the next trial, until the night is over.
struct Schedule {
    night: u64,
    scenarios: Vec<ScenarioTrials>,
    known: Vec<Known>,
    deadline: Instant,
}

impl Schedule {
    /// Adds the scenarios of known seeds that get no fresh ones tonight.
    fn add_courses_of_known_seeds(&mut self) -> anyhow::Result<()> {
        for Known { scenario, .. } in &self.known {
            if !self.scenarios.iter().any(|trials| trials.config.scenario == *scenario) {
                let setting = Setting { scenario: scenario.clone(), ..Setting::default() };
                let config = trial::config(&setting).map_err(anyhow::Error::msg)?;
                self.scenarios.push(ScenarioTrials { goes_on: false, ..ScenarioTrials::new(config) });
            }
        }
        Ok(())
    }

    /// Returns the next trial: the position of its scenario, and its seed. `waiting` is the number of running trials by
    /// scenario. All known seeds come first, then fresh ones until the deadline.
    fn next(&mut self, waiting: &[u64], now: Instant) -> Option<(usize, u64)> {
        if let Some(known) = self.known.pop() {
            let at = self.scenarios.iter().position(|trials| trials.config.scenario == known.scenario)?;
            return Some((at, known.seed));
        }
        if now >= self.deadline {
            return None;
        }
        let at = least_served(&self.scenarios, waiting)?;
        let trials = &mut self.scenarios[at];
        trials.fresh += 1;
        Some((at, self.night.wrapping_mul(SEEDS_PER_NIGHT).wrapping_add(trials.fresh)))
    }
}

/// Returns the scenario that has had the least CPU time. A running trial counts with the average cost of the scenario's
/// completed ones. Without any of those the cost is unknown, and a second trial has to wait.
fn least_served(scenarios: &[ScenarioTrials], waiting: &[u64]) -> Option<usize> {
    let had = |at: usize| {
        let (trials, under_way) = (&scenarios[at], waiting.get(at).copied().unwrap_or(0));
        let ended = trials.results.len() as u64;
        match trials.spent_ns.checked_div(ended) {
            Some(each_ns) => trials.spent_ns + each_ns * under_way,
            None if under_way == 0 => 0,
            None => u64::MAX,
        }
    };
    (0..scenarios.len()).filter(|at| scenarios[*at].goes_on).min_by_key(|at| (had(*at), *at))
}

/// The schedule and the running trials, each with its scenario, its seed and its start.
struct NightlyState {
    schedule: Schedule,
    under_way: BTreeMap<u64, (usize, u64, Instant)>,
}

fn run_all(arguments: &Nightly, schedule: Schedule, stop: &AtomicBool) -> anyhow::Result<Vec<ScenarioTrials>> {
    let program = machine::this_program()?;
    let hung_after = schedule.scenarios.iter().map(|trials| run::hung_after(&trials.config)).max().unwrap_or_default();
    let pool = WorkerPool { slots: cli::jobs(arguments.jobs), hung_after, stop };
    let state = Mutex::new(NightlyState { schedule, under_way: BTreeMap::new() });
    let jobs = (0..).map_while(|number| {
        let mut state = lock(&state);
        let mut waiting = vec![0; state.schedule.scenarios.len()];
        state.under_way.values().for_each(|(at, _, _)| waiting[*at] += 1);
        let (at, seed) = state.schedule.next(&waiting, Instant::now())?;
        state.under_way.insert(number, (at, seed, Instant::now()));
        let ScenarioTrials { config, results, .. } = &state.schedule.scenarios[at];
        let job = Job::of_seed(config, seed, &arguments.out.join(folder(&config.scenario)));
        Some((number, Job { sample: results.is_empty(), ..job }))
    });
    pool::run(
        || machine::worker(&program, "worker"),
        pool,
        jobs,
        |number, done| {
            let mut state = lock(&state);
            let Some((at, seed, since)) = state.under_way.remove(&number) else { return ControlFlow::Continue(()) };
            let trials = &mut state.schedule.scenarios[at];
            let (told, spent_ns) = match done {
                JobResult::Answered(told) => {
                    let TrialResult { summary, .. } = &told;
                    let spent_ns = summary.cpu_ns;
                    (told, spent_ns)
                }
                JobResult::Died(why) => {
                    let waited_ns = u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX);
                    (run::died(&Job::of_seed(&trials.config, seed, &arguments.out), &why), waited_ns)
                }
            };
            if let Some(line) = &told.headline {
                println!("{}: {line}", trials.config.scenario);
            }
            trials.spent_ns += spent_ns;
            trials.results.insert(seed, told);
            ControlFlow::Continue(())
        },
    )
    .context("cannot start a worker")?;
    Ok(state.into_inner().unwrap_or_else(PoisonError::into_inner).schedule.scenarios)
}

/// Writes the report of one scenario's trials, as `run` does.
fn conclude(arguments: &Nightly, begun: RunStart, trials: &ScenarioTrials) -> anyhow::Result<()> {
    println!("\n{}:", trials.config.scenario);
    if trials.results.is_empty() {
        println!("no time was left for a trial; increase --minutes");
        return Ok(());
    }
    let out = arguments.out.join(folder(&trials.config.scenario));
    let asked = begun.asked(&trials.config, &out, &trials.results);
    run::conclude(Some(&out), Output::of(false, arguments.verbose), &asked, &trials.results).map(drop)
}

/// Returns the folder for a scenario's report: the scenario's name, or the path of its file in one word.
fn folder(scenario: &str) -> String {
    scenario.replace(['/', '\\'], "_")
}

/// Tries mutants for as long as there is time, in an order that is derived from the night's number.
fn sample(night: u64, jobs: Option<u16>, until: Instant) -> anyhow::Result<Vec<mutants::Row>> {
    let mut rows = Vec::new();
    for name in shuffled(mutants::names()?, night) {
        let left = until.saturating_duration_since(Instant::now());
        if left < LEAST_FOR_A_MUTANT {
            break;
        }
        let budget_s = (left.as_secs() * cli::jobs(jobs) as u64).min(MUTANT_BUDGET_S);
        let effort = SearchLimits { budget_s, ..SearchLimits::default() };
        let row = mutants::one(&name, effort, jobs)?;
        // If a bug was not found only because the night was over, that says nothing.
        if !(row.is_missed() && budget_s < MUTANT_BUDGET_S) {
            rows.push(row);
        }
    }
    Ok(rows)
}

/// Returns the names in an order that is derived from `number`.
fn shuffled(mut names: Vec<String>, number: u64) -> Vec<String> {
    let mut random = rt::random::Random::from_seed(number);
    for at in (1..names.len()).rev() {
        let other = random.below(at as u64 + 1);
        names.swap(at, usize::try_from(other).unwrap_or(at));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    fn trials(scenario: &str) -> ScenarioTrials {
        ScenarioTrials::new(
            trial::config(&Setting { scenario: scenario.into(), ..Setting::default() }).expect("there is one"),
        )
    }

    fn told() -> TrialResult {
        TrialResult {
            summary: Summary::default(),
            failed: BTreeSet::new(),
            headline: None,
            log_hash: 0,
            situations: BTreeSet::new(),
            sample: None,
        }
    }

    #[test]
    fn the_scenario_that_has_had_least_is_next() {
        let mut scenarios = vec![trials("store"), trials("squall"), trials("deployments")];
        let costs_ns = [SECOND_NS / 2, 5 * SECOND_NS, 40 * SECOND_NS];
        for number in 0..2_000 {
            let at = least_served(&scenarios, &[0, 0, 0]).expect("there are some");
            scenarios[at].spent_ns += costs_ns[at];
            scenarios[at].results.insert(number, told());
        }
        let shares: Vec<u64> = scenarios.iter().map(|trials| trials.spent_ns / SECOND_NS).collect();
        let (least, most) = (shares.iter().min().expect("three"), shares.iter().max().expect("three"));
        assert!(most - least <= 41, "no two are further apart than one trial of the costliest: {shares:?}");
    }

    #[test]
    fn what_is_under_way_counts_and_what_is_new_is_tried_once_first() {
        let mut scenarios = vec![trials("store"), trials("squall")];
        assert_eq!(least_served(&scenarios, &[0, 0]), Some(0));
        assert_eq!(least_served(&scenarios, &[1, 0]), Some(1), "the other has never been tried");
        scenarios[0].results.insert(1, told());
        scenarios[0].spent_ns = SECOND_NS;
        assert_eq!(least_served(&scenarios, &[0, 1]), Some(0), "nobody knows yet what the other costs");
        scenarios[1].results.insert(1, told());
        scenarios[1].spent_ns = 2 * SECOND_NS;
        assert_eq!(least_served(&scenarios, &[0, 0]), Some(0));
        assert_eq!(least_served(&scenarios, &[2, 0]), Some(1), "two more would make it three seconds");
        scenarios[1].goes_on = false;
        assert_eq!(least_served(&scenarios, &[2, 0]), Some(0));
    }

    #[test]
    fn known_seeds_are_tried_even_if_there_is_no_time_and_fresh_ones_differ_from_night_to_night() {
        let now = Instant::now();
        let known = vec![Known { scenario: "calm".into(), seed: 450, reason: "a test".into() }];
        let mut schedule = Schedule { night: 3, scenarios: vec![trials("store")], known, deadline: now };
        schedule.add_courses_of_known_seeds().expect("there is such a scenario");
        assert_eq!(schedule.next(&[0, 0], now), Some((1, 450)));
        assert_eq!(schedule.next(&[0, 0], now), None);
        let seeds = |night| {
            let deadline = now + Duration::from_secs(1);
            let mut schedule = Schedule { night, scenarios: vec![trials("store")], known: vec![], deadline };
            (0..50).map(|_| schedule.next(&[0], now).expect("there is time").1).collect::<BTreeSet<u64>>()
        };
        assert_eq!(seeds(3).len(), 50);
        assert!(seeds(3).is_disjoint(&seeds(4)));
        assert_eq!(seeds(3), seeds(3));
    }

    #[test]
    fn what_few_orchestrators_did_not_test_is_no_failure_of_a_night() {
        let mut merged = Summary { trials: VACUOUS_FROM + 5, ..Summary::default() };
        for guaranteed in record::GUARANTEES.iter().filter(|it| it.scope == Scope::Store) {
            merged.guarantees.entry(guaranteed.id).or_default().tested = 1;
        }
        merged.clusters.get_or_insert_default().trials = 5;
        assert_eq!((Exit::of(&merged), exit_of(&merged)), (Exit::VACUOUS, Exit::HELD));
        merged.clusters.get_or_insert_default().trials = VACUOUS_FROM;
        assert_eq!(exit_of(&merged), Exit::VACUOUS);
        merged.clusters.get_or_insert_default().trials = 5;
        merged.guarantees.remove(&Guarantee::C1);
        assert_eq!(exit_of(&merged), Exit::VACUOUS, "stores were tried often enough");
        merged.crashed = 1;
        assert_eq!(exit_of(&merged), Exit::CRASH);
    }

    #[test]
    fn every_known_seed_has_a_scenario_and_a_reason() {
        let all = known().expect("the file can be read");
        assert!(!all.is_empty());
        for Known { scenario, seed, reason } in all {
            assert!(sim::scenario(&scenario).is_some(), "seed {seed}: {scenario}");
            assert!(reason.trim().len() > 20, "seed {seed} of {scenario} is here for no reason");
        }
    }

    #[test]
    fn a_report_goes_where_no_other_one_does() {
        let folders: BTreeSet<String> = ["store", "store.toml", "a/store.toml", "../a/store.toml"].map(folder).into();
        assert_eq!(folders.len(), 4);
        assert!(folders.iter().all(|folder| !folder.contains('/')));
    }
}
