//! `nightly`: runs trials for a given time while nobody watches, and reports whether somebody should look at the
//! results.
//!
//! ```text
//! canary: a trial that must fail -----------------> held? the alarm is silent, and nothing else is believed
//! recorded and generated scripts -----------------> failures and leads, the report of `scripts`  in DIR/scripts
//! known seeds, then fresh ones of each scenario --> pool -> per scenario: the report of `run`    in DIR/SCENARIO
//! shrinking, and a sample of the mutants if asked for
//!                                  '-> index.html, summary.md, nightly.json, failing.toml in DIR, exit code
//! ```
//!
//! **Invariant:** scenarios get equal shares of the CPU time, whatever their trials cost
//! (`the_scenario_that_has_had_least_is_next`).

mod alarms;
mod canary;
mod known;
mod report;
mod results;

pub use results::Night;

use crate::commands::run::{self, Job, RunStart, TrialResult};
use crate::commands::scripts::{self, Baseline, NightScripts};
use crate::exit::Exit;
use crate::pool::{self, JobResult, WorkerPool};
use crate::setting::Setting;
use crate::shard::{self, Campaign, Shard};
use crate::{interrupt, machine, trial};
use alarms::Retried;
use anstream::println;
use anyhow::Context;
use clap::Args;
use known::Known;
use mutants::SearchLimits;
use mutants::cli::MUTANT_BUDGET_S;
use record::Config;
use report::Report;
use reports::Alarms;
use rt::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Distance between the fresh seeds of two successive nights: more than a night can run.
const SEEDS_PER_NIGHT: u64 = 1 << 20;

/// Minimum of the time for shrinking, which is a tenth of the night. One squall takes about a minute of CPU time.
const LEAST_FOR_SHRINKING: Duration = Duration::from_secs(180);

/// Minimum time for starting another mutant, which takes minutes to build.
const LEAST_FOR_A_MUTANT: Duration = Duration::from_secs(240);

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial nightly --minutes 60
  cargo trial nightly --minutes 60 --seed 20260131           repeat the trials of an earlier night
  cargo trial nightly --seed 20260131 --shard 0/4 --retry yesterday/failing.toml
  cargo trial nightly --minutes 240 --baseline last-green/seatrial --out night
  cargo trial nightly --minutes 10 --scenario store,workloads/scenarios/blackout.toml

Begins with a canary: a trial on disks that lose synced data, which must fail. If it passes, the testbed is broken: nothing else
runs, and the exit code is 1. After the canary come the seeds listed in harness/seatrial/regressions.toml, then new ones.

The results are in DIR/index.html and DIR/summary.md. Failures set the exit code, as for `run`; leads and changes do not.
docs/testbed/nightly.md describes them.")]
pub struct Nightly {
    /// Wall-clock time in minutes, after which no new trials start; shrinking may add a tenth, or at least 3 minutes
    #[arg(long, value_name = "M", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub minutes: u64,
    /// Number to derive new seeds from, such as the date [default: random, and printed]
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(0..NIGHTS))]
    pub seed: Option<u64>,
    /// Run only share I of N of the seeds, counted from 0; `merge` combines the results
    #[arg(long, value_name = "I/N", requires = "seed")]
    pub shard: Option<Shard>,
    /// Also run the seeds in this file: the failing.toml of an earlier night
    #[arg(long, value_name = "FILE")]
    pub retry: Option<PathBuf>,
    /// The seatrial of an earlier build, such as that of the last green night; a lead that it does not raise is a failure
    #[arg(long, value_name = "PROGRAM")]
    pub baseline: Option<PathBuf>,
    /// Replay the recordings of this file, which `cargo compare` wrote, instead of the built-in ones; differences are leads
    #[arg(long, value_name = "FILE")]
    pub recordings: Option<PathBuf>,
    /// Scenarios to run, with equal shares of the CPU time; `scripts` stands for recorded and generated scripts
    #[arg(long, value_name = "NAME|FILE.toml,...", value_delimiter = ',', default_values_t = ["store", "squall", "deployments", "operations", scripts::NAME].map(String::from))]
    pub scenario: Vec<String>,
    /// Percentage of the time to reserve for a sample of the mutants; `mutants` runs the whole board
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=90))]
    pub mutants: u8,
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
    /// Directory for reports, and for records and logs of failed trials
    #[arg(long, value_name = "DIR", default_value = "target/nightly")]
    pub out: PathBuf,
    /// Also print the tables of all guarantees and faults
    #[arg(long, short)]
    pub verbose: bool,
}

/// Limit for the number of a night. It keeps all seeds small enough for readers of JSON to represent them exactly.
pub const NIGHTS: u64 = 1 << 32;

impl Nightly {
    fn scripts<'a>(&'a self, baseline: Option<&'a Baseline>) -> NightScripts<'a> {
        NightScripts {
            shard: self.shard,
            jobs: self.jobs,
            out: &self.out,
            recordings: self.recordings.as_ref(),
            baseline_program: self.baseline.as_ref(),
            baseline,
        }
    }
}

/// Runs trials for the given time, and prints the results.
///
/// # Errors
/// Fails if the machine cannot start workers or write files.
pub fn nightly(arguments: &Nightly) -> anyhow::Result<Exit> {
    let (begun, since, stop) = (Instant::now(), RunStart::now(), interrupt::listen());
    let Nightly { minutes, out, .. } = arguments;
    let seed = arguments.seed.map_or_else(drawn, Ok)?;
    let whole = Duration::from_secs(minutes * 60);
    let for_trials = whole - whole * u32::from(arguments.mutants) / 100;
    let inputs = || {
        let baseline = arguments.baseline.as_deref().map(Baseline::open).transpose()?;
        arguments.scripts(None).check()?;
        anyhow::Ok((Schedule::new(arguments, seed, begun + for_trials)?, baseline))
    };
    let (mut schedule, baseline) = match inputs() {
        Ok(inputs) => inputs,
        Err(error) => {
            eprintln!("error: {error:#}");
            return Ok(Exit::USAGE);
        }
    };
    let has_scripts = arguments.scenario.iter().any(|it| it == scripts::NAME);
    let for_scripts = has_scripts.then(|| for_trials / (schedule.scenarios.len() as u32 + 1));
    let configs: Vec<&Config> = schedule.scenarios.iter().map(|it| &it.config).collect();
    let recordings = arguments.recordings.as_ref().map(fs::read).transpose()?.map(rt::hash::fnv64);
    let build = baseline.as_ref().map(|it| &it.build);
    let inputs = (configs, has_scripts, &schedule.known, arguments.mutants, build, recordings);
    let campaign = Campaign::new(format!("nightly --seed {seed} --minutes {minutes}"), &inputs);
    let known_scripts = schedule.restrict(arguments.shard.unwrap_or_default());

    machine::warn_if_unoptimised();
    let (program, options) = (crate::invocation::command(), options(arguments));
    println!("seed {seed}; repeat this run with: {program} {}{options}", campaign.description);
    fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    shard::begin(out)?;
    report::remove_earlier(out)?;
    let report = Report { canary: canary::sing(&out.join("canary"))?, ..Report::new(seed) };
    // If something ends this command early, the report on disk is that of a failed night.
    report.write(out)?;
    let mut night = match report.canary {
        Ok(canary) => Night { seed, canary, baseline: baseline.clone(), ..Night::default() },
        Err(why) => {
            println!("THE CANARY DID NOT FAIL: {why}; no result of this testbed can be trusted");
            return Ok(Exit::FAILED);
        }
    };
    println!("the canary failed, as it must");

    let scripts = arguments.scripts(baseline.as_ref());
    if has_scripts || !known_scripts.is_empty() || recordings.is_some() {
        let report = scripts.run(&known_scripts, seed * SEEDS_PER_NIGHT, for_scripts, stop)?;
        schedule.retried.add_scripts(&mut night.alarms, &report);
        night.scripts = Some(report);
    }
    // Scripts that run over their time take none from the trials.
    schedule.deadline = schedule.deadline.max(Instant::now() + for_trials - for_scripts.unwrap_or_default());
    let retried = schedule.retried.0.clone();
    for it in run_all(arguments, schedule, &mut night.alarms, stop)? {
        night.add(since.trials(&it.config, &it.results), it.spent_ns);
    }
    // Ctrl-C after this point only skips work that changes no result.
    let interrupted = stop.load(Ordering::Relaxed);
    let for_shrinking = LEAST_FOR_SHRINKING.max(whole / 10);
    alarms::shrink_all(&mut night.alarms, &scripts, night.scripts.as_ref(), for_shrinking, stop);
    if arguments.mutants > 0 && !stop.load(Ordering::Relaxed) {
        night.mutants = Some(sample(arguments, seed, Instant::now() + (whole - for_trials))?);
    }
    night.unfinished = interrupted.then_some(retried);
    let exit = night.conclude(out, arguments.verbose)?;
    let Some(shard) = arguments.shard.filter(|_| !interrupted) else { return Ok(exit) };
    shard::finish(out, shard, campaign, "nightly", &night, exit)
}

/// Returns the other options that decide what a night runs, each with a space in front.
fn options(Nightly { scenario, shard, retry, baseline, recordings, mutants, .. }: &Nightly) -> String {
    let path = |it: &Option<PathBuf>| it.as_ref().map(|it| it.display().to_string());
    let options = [
        ("scenario", Some(scenario.join(","))),
        ("shard", shard.map(|it| it.to_string())),
        ("retry", path(retry)),
        ("baseline", path(baseline)),
        ("recordings", path(recordings)),
        ("mutants", (*mutants > 0).then(|| mutants.to_string())),
    ];
    options.into_iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", reports::quoted(&value?)))).collect()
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
    /// Number of fresh seeds handed out so far, or left to other shards.
    fresh: u64,
    /// True if it gets fresh seeds, not only known ones.
    goes_on: bool,
    /// CPU time of its trials. A trial that did not answer counts with the time that was spent waiting for it.
    spent_ns: u64,
    results: BTreeMap<u64, TrialResult>,
}

impl ScenarioTrials {
    fn new(scenario: &str) -> anyhow::Result<Self> {
        let setting = Setting { scenario: scenario.to_owned(), ..Setting::default() };
        let config = trial::config(&setting).map_err(anyhow::Error::msg)?;
        Ok(Self { config, fresh: 0, goes_on: true, spent_ns: 0, results: BTreeMap::new() })
    }
}

/// The choice of the next trial, until the night is over.
struct Schedule {
    night: u64,
    shard: Shard,
    scenarios: Vec<ScenarioTrials>,
    known: Vec<Known>,
    retried: Retried,
    deadline: Instant,
}

impl Schedule {
    /// Returns the schedule of the whole campaign.
    fn new(arguments: &Nightly, night: u64, deadline: Instant) -> anyhow::Result<Self> {
        // Each scenario counts once, however often it is named.
        let names: BTreeSet<&str> = arguments.scenario.iter().map(String::as_str).collect();
        let scenarios = names.iter().filter(|it| **it != scripts::NAME).map(|it| ScenarioTrials::new(it));
        let scenarios = scenarios.collect::<anyhow::Result<_>>()?;
        let earlier = arguments.retry.as_deref().map(known::read).transpose()?.unwrap_or_default();
        let retried = Retried(earlier.clone());
        let known = known::with_built_in(earlier, |scenario| names.contains(scenario));
        Ok(Self { night, shard: Shard::default(), scenarios, known, retried, deadline })
    }

    /// Restricts the schedule to a shard, and adds the scenarios of known seeds that get no fresh ones. Returns the
    /// known seeds of scripts.
    fn restrict(&mut self, shard: Shard) -> Vec<u64> {
        self.shard = shard;
        let mut scripts = Vec::new();
        for known in std::mem::take(&mut self.known).into_iter().filter(|it| shard.has(it.seed)) {
            if known.scenario == scripts::NAME {
                scripts.push(known.seed);
                continue;
            }
            match ScenarioTrials::new(&known.scenario) {
                Ok(trials) => {
                    self.known.push(Known { scenario: trials.config.scenario.clone(), ..known });
                    if self.scenarios.iter().all(|it| it.config.scenario != trials.config.scenario) {
                        self.scenarios.push(ScenarioTrials { goes_on: false, ..trials });
                    }
                }
                // A scenario that was renamed since its seed failed must not stop every later night.
                Err(why) => eprintln!("warning: skipping seed {} of {}: {why}", known.seed, known.scenario),
            }
        }
        scripts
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
        let first = self.night * SEEDS_PER_NIGHT;
        trials.fresh = (trials.fresh + 1..).find(|it| self.shard.has(first + it))?;
        Some((at, first + trials.fresh))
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

fn run_all(
    arguments: &Nightly,
    schedule: Schedule,
    alarms: &mut Alarms,
    stop: &AtomicBool,
) -> anyhow::Result<Vec<ScenarioTrials>> {
    let program = machine::this_program()?;
    let hung_after = schedule.scenarios.iter().map(|trials| run::hung_after(&trials.config)).max().unwrap_or_default();
    let pool = WorkerPool { slots: machine::jobs(arguments.jobs), hung_after, stop };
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
            let Schedule { scenarios, retried, .. } = &mut state.schedule;
            let trials = &mut scenarios[at];
            let (told, spent_ns, death) = match done {
                JobResult::Answered(told) => {
                    let TrialResult { summary, .. } = &told;
                    let spent_ns = summary.cpu_ns;
                    (told, spent_ns, None)
                }
                JobResult::Died(why) => {
                    let waited_ns = u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX);
                    (run::died(&Job::of_seed(&trials.config, seed, &arguments.out), &why), waited_ns, Some(why))
                }
            };
            if let Some(line) = &told.headline {
                println!("{}: {line}", trials.config.scenario);
            }
            retried.add_trial(alarms, &trials.config, seed, &told, death);
            trials.spent_ns += spent_ns;
            trials.results.insert(seed, told);
            ControlFlow::Continue(())
        },
    )
    .context("cannot start a worker")?;
    Ok(state.into_inner().unwrap_or_else(PoisonError::into_inner).schedule.scenarios)
}

/// Returns the folder for a scenario's report: the scenario's name, or the path of its file in one word.
fn folder(scenario: &str) -> String {
    scenario.replace(['/', '\\'], "_")
}

/// Tries mutants for as long as there is time, in an order that is derived from the night's number.
fn sample(arguments: &Nightly, night: u64, until: Instant) -> anyhow::Result<Vec<mutants::Row>> {
    let (jobs, shard, mut rows) = (arguments.jobs, arguments.shard.unwrap_or_default(), Vec::new());
    for (_, name) in (0..).zip(shuffled(mutants::names()?, night)).filter(|(at, _)| shard.has(*at)) {
        let left = until.saturating_duration_since(Instant::now());
        if left < LEAST_FOR_A_MUTANT {
            break;
        }
        let budget_s = (left.as_secs() * machine::jobs(jobs) as u64).min(MUTANT_BUDGET_S);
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
        ScenarioTrials::new(scenario).expect("there is one")
    }

    fn told() -> TrialResult {
        TrialResult {
            summary: reports::Summary::default(),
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
        let schedule = |night, known, deadline| Schedule {
            night,
            shard: Shard::default(),
            scenarios: vec![trials("store")],
            known,
            retried: Retried::default(),
            deadline,
        };
        let known = [("calm", 450), ("calm", 451), ("renamed", 2), ("scripts", 4)];
        let known = known.map(|(scenario, seed)| Known { scenario: scenario.into(), seed, reason: "a test".into() });
        let mut late = schedule(3, known.into(), now);
        assert_eq!(late.restrict(Shard { index: 0, count: 2 }), [4]);
        assert_eq!(late.next(&[0, 0], now), Some((1, 450)));
        assert_eq!(late.next(&[0, 0], now), None);
        let seeds = |night, index, count| {
            let mut schedule = schedule(night, vec![], now + Duration::from_secs(1));
            schedule.restrict(Shard { index, count });
            (0..50 / count).map(|_| schedule.next(&[0], now).expect("there is time").1).collect::<BTreeSet<u64>>()
        };
        assert_eq!(seeds(3, 0, 1).len(), 50);
        assert!(seeds(3, 0, 1).is_disjoint(&seeds(4, 0, 1)));
        assert_eq!(seeds(3, 0, 1), &seeds(3, 0, 2) | &seeds(3, 1, 2));
    }

    #[test]
    fn a_report_goes_where_no_other_one_does() {
        let folders: BTreeSet<String> = ["store", "store.toml", "a/store.toml", "../a/store.toml"].map(folder).into();
        assert_eq!(folders.len(), 4);
        assert!(folders.iter().all(|folder| !folder.contains('/')));
    }
}
