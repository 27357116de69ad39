//! `run`: runs many seeds in worker processes, and summarizes them. `worker`: the work of those processes.
//!
//! ```text
//! seeds -> pool -> worker: run, judge; if it failed, run again with its log and write both
//!           ^ <- TrialResult { summary of one trial, failures }  -> lines for people, summary, verdict, report, exit code
//! ```
//!
//! Ctrl-C ends the run early: workers are stopped, and the results so far are reported as usual.
//!
//! **Invariant:** the summary does not depend on the order in which workers answer: results are added by seed.

mod both;

use crate::exit::Exit;
use crate::output::Output;
use crate::pool::{self, CpuTime, JobResult, WorkerPool};
use crate::progress::Progress;
use crate::report::Trials;
use crate::setting::{Backend, Setting};
use crate::shard::{self, Campaign, Shard};
use crate::trial::{self, BUILD, CRASH, Clock, JudgedTrial};
use crate::{interrupt, machine};
use anyhow::Context;
use clap::Args;
use mutants::RunSummary;
use record::{Config, Record};
use reports::{Seeds, Summary, Timeline};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storms::DiskLies;

/// Number of trials without `--seeds` and `--seed`: a minute's work on two cores.
pub const DEFAULT_SEEDS: u64 = 4;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial run                            four standard trials of a whole orchestrator, seeds 1 to 4
  cargo trial run --scenario self-healing    one fault of each family, and the loss of a node
  cargo trial run --scenario store --seeds 50   the store alone, which takes seconds
  cargo trial run --seeds 200 --jobs 8       seeds 1 to 200, eight at a time
  cargo trial run --seed 17                  only seed 17
  cargo trial run --seed 1000 --seeds 50     seeds 1000 to 1049
  cargo trial run --scenario workloads/scenarios/blackout.toml
  cargo trial run --scenario store --backend both --seeds 50   compare two simulators
  cargo trial run --json > trials.json
  cargo trial run --out nightly              write the report to nightly/index.html

Press Ctrl-C to stop early and get the verdict and report for the trials completed so far. Press it again to quit immediately.")]
pub struct Run {
    /// Number of seeds [default: 4, or 1 with --seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub seeds: Option<u64>,
    /// First seed; without --seeds, the only one [default: 1]
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,
    /// Run only share I of N of the seeds, counted from 0; `merge` combines the results
    #[arg(long, value_name = "I/N")]
    pub shard: Option<Shard>,
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
    #[command(flatten)]
    pub setting: Setting,
    /// Directory for the report (index.html, summary.md, junit.xml, report.json) and the records and logs of failed
    /// trials
    #[arg(long, value_name = "DIR", default_value = "target/trials")]
    pub out: PathBuf,
    /// Print JSON instead of the verdict
    #[arg(long)]
    pub json: bool,
    /// Also print the tables of all guarantees and faults, and a line for every failed trial
    #[arg(long, short, conflicts_with = "json")]
    pub verbose: bool,
    /// Stop starting trials after the first failure
    #[arg(long)]
    pub until_failure: bool,
    /// File for a short result, for `mutants`
    #[arg(long, hide = true)]
    pub brief: Option<PathBuf>,
    /// CPU seconds of the workers after which no further trial is started, for `mutants`
    #[arg(long, hide = true)]
    pub budget: Option<u64>,
}

impl Run {
    /// Returns the requested seeds.
    pub fn seeds(&self) -> std::ops::Range<u64> {
        let first = self.seed.unwrap_or(1);
        let count = self.seeds.unwrap_or(if self.seed.is_some() { 1 } else { DEFAULT_SEEDS });
        first..first.saturating_add(count)
    }
}

/// A trial for a worker to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Job {
    pub seed: u64,
    pub config: Config,
    /// Folder for the record and the log, if the trial fails.
    pub out: PathBuf,
    /// True for the board of mutants, which counts situations and expects failures. The log is then kept from the start, so
    /// that a failed trial need not run again.
    pub for_board: bool,
    /// True for the trial that must fail.
    pub canary: bool,
    /// True for a trial that has failed and is run again, for its record and log.
    pub again: bool,
    /// True for the trial whose timeline the report shows if nothing fails.
    pub sample: bool,
}

/// The disk's lies that make a canary fail: after a loss of power, neither the content nor the names of synced files
/// are there. If only content were lost, members would notice and refuse to start.
pub const CANARY_LIES: DiskLies = DiskLies { synced_is_lost: true, synced_names_are_lost: true, ..DiskLies::NONE };

impl Job {
    /// Returns the job for the trial of a seed.
    pub fn of_seed(config: &Config, seed: u64, out: &Path) -> Self {
        Self {
            seed,
            config: config.clone(),
            out: out.to_owned(),
            for_board: false,
            canary: false,
            again: false,
            sample: false,
        }
    }

    fn trial(&self) -> storms::Trial {
        let disk_lies = if self.canary { CANARY_LIES } else { DiskLies::NONE };
        storms::Trial {
            disk_lies,
            keep_log: self.for_board || self.again,
            ..storms::trial(self.config.clone(), self.seed)
        }
    }
}

/// A worker's answer about a trial.
#[derive(Debug, Serialize, Deserialize)]
pub struct TrialResult {
    /// Summary of this one trial.
    pub summary: Summary,
    /// Names of the failures.
    pub failed: BTreeSet<String>,
    /// The line for people, if the trial failed.
    pub headline: Option<String>,
    /// Hash of the log.
    pub log_hash: u64,
    /// The situations that it reached, if the job is for the board of mutants.
    pub situations: BTreeSet<String>,
    /// The timeline, if the job asked for it and the trial held.
    pub sample: Option<Timeline>,
}

/// Runs the trials and prints the results.
///
/// # Errors
/// Fails if the machine cannot start workers or write files.
pub fn run(arguments: &Run) -> anyhow::Result<Exit> {
    if arguments.setting.backend == Backend::Both {
        return both::run(arguments);
    }
    match trial::config(&arguments.setting) {
        Ok(config) => Ok(tried(arguments, &config, &arguments.out, interrupt::listen())?.0),
        Err(why) => {
            eprintln!("error: {why}");
            Ok(Exit::USAGE)
        }
    }
}

/// Runs the trials of one configuration, and prints and returns the results.
///
/// # Errors
/// Fails if the machine cannot start workers or write files.
pub fn tried(
    arguments: &Run,
    config: &Config,
    out: &Path,
    stop: &'static AtomicBool,
) -> anyhow::Result<(Exit, BTreeMap<u64, TrialResult>)> {
    shard::begin(out)?;
    let seeds = arguments.seeds().filter(|seed| arguments.shard.unwrap_or_default().has(*seed));
    let (first, asked) = (seeds.clone().next(), seeds.clone().count() as u64);
    let program = machine::this_program()?;
    let worker = || machine::worker(&program, "worker");
    let begun = RunStart::now();
    let mut progress = Progress::of(asked, "trials");
    let (mut results, mut situations) = (BTreeMap::new(), BTreeSet::new());
    let pool = WorkerPool { slots: machine::jobs(arguments.jobs), hung_after: hung_after(config), stop };
    let cpu_time = CpuTime::default();
    let spent = || arguments.budget.is_some_and(|budget| cpu_time.ns() >= budget * 1_000_000_000);
    let for_board = arguments.brief.is_some();
    let output = Output::of(arguments.json, arguments.verbose);
    let mut announced = BTreeSet::new();
    let job = |seed| Job { for_board, sample: Some(seed) == first && !for_board, ..Job::of_seed(config, seed, out) };
    let jobs = seeds.map(|seed| (seed, job(seed)));
    pool::run_metered(worker, pool, &cpu_time, jobs, |seed, done| {
        progress.step();
        let has_died = matches!(done, JobResult::Died(_));
        let mut told = match done {
            JobResult::Answered(told) => told,
            JobResult::Died(why) => died(&job(seed), &why),
        };
        // The verdict sums up the failures. Until then, the first failed trial and the first dead worker are enough.
        if let Some(line) = &told.headline
            && (announced.insert(has_died) || output != Output::Verdict)
        {
            progress.suspend(|| output.line(line));
        }
        let over = (arguments.until_failure && told.headline.is_some()) || spent();
        situations.append(&mut told.situations);
        results.insert(seed, told);
        if over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })
    .context("cannot start a worker")?;
    progress.end();
    let mut trials = begun.trials(config, &results);
    trials.run.asked = asked;
    // A signal that came after the last trial interrupted nothing.
    trials.run.interrupted = stop.load(Ordering::Relaxed) && (results.len() as u64) < asked;
    if let Some(path) = &arguments.brief {
        brief(path, situations.len() as u64, &results, &cpu_time)?;
    }
    let mut exit = trials.conclude(arguments.brief.is_none().then_some(out), output)?;
    if let Some(shard) = arguments.shard.filter(|_| !trials.run.interrupted) {
        let all = arguments.seeds();
        let description = format!("run --seed {} --seeds {}{}", all.start, all.end - all.start, trials.run.setting);
        let campaign = Campaign::new(description, &(config, arguments.until_failure));
        exit = shard::finish(out, shard, campaign, "run", &trials, exit)?;
    }
    Ok((exit, results))
}

/// The start of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunStart {
    unix_s: u64,
    clock: Clock,
}

impl RunStart {
    /// Returns the current time.
    pub fn now() -> Self {
        Self { unix_s: machine::unix_s(), clock: Clock::begin() }
    }

    /// Adds up the results of the trials since then, assuming that no others were requested.
    pub fn trials(self, config: &Config, results: &BTreeMap<u64, TrialResult>) -> Trials {
        let run = reports::Run {
            scenario: config.scenario.clone(),
            setting: trial::setting_words(config),
            build: BUILD.to_owned(),
            begun_unix_s: self.unix_s,
            took_s: trial::seconds(self.clock.now_ns()),
            asked: results.len() as u64,
            seeds: Seeds::of(results.keys().copied()),
            ..reports::Run::default()
        };
        let mut summary = Summary::default();
        results.values().for_each(|result| summary.merge(&result.summary));
        Trials { run, summary, sample: results.values().find_map(|result| result.sample.clone()) }
    }
}

/// Writes the short result for the board of mutants.
fn brief(path: &Path, situations: u64, results: &BTreeMap<u64, TrialResult>, cpu_time: &CpuTime) -> anyhow::Result<()> {
    let first = results.iter().find(|(_, told)| !told.failed.is_empty());
    let brief = RunSummary {
        trials: results.len() as u64,
        cpu_s: trial::seconds(cpu_time.ns()),
        failed: first.map(|(_, told)| told.failed.iter().cloned().collect()).unwrap_or_default(),
        trial: first.map(|(seed, _)| seed.to_string()),
        situations,
        logs: results.iter().map(|(seed, told)| (*seed, told.log_hash)).collect(),
    };
    std::fs::write(path, serde_json::to_vec(&brief)?).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the wall time after which a trial counts as hung. A trial of a store takes a second at most, the standard
/// trial of an orchestrator half a minute. The rest is for loaded machines.
pub fn hung_after(config: &Config) -> Duration {
    let pods = config.cluster.as_ref().map_or(0, |cluster| cluster.pods);
    Duration::from_secs(300) + Duration::from_secs(10) * pods
}

/// Returns the result of a trial whose worker did not answer.
pub fn died(job: &Job, why: &str) -> TrialResult {
    let (seed, why, repeat) = (job.seed, why.replace('\n', " "), trial::repeat(&job.config, job.seed));
    TrialResult {
        summary: Summary::crashed(seed),
        failed: BTreeSet::from([CRASH.to_owned()]),
        headline: Some(format!("{CRASH} of seed {seed}: {why}; repeat it with: {repeat}")),
        log_hash: 0,
        situations: BTreeSet::new(),
        sample: None,
    }
}

/// Runs the trials that arrive as lines on standard input, until there are no more.
///
/// # Errors
/// Fails if a line is not a job.
pub fn worker() -> anyhow::Result<()> {
    pool::work(|job| attempt(job, pool::ask_another))
}

/// Runs a trial, and writes its record and log if it fails. If the log was not kept, `repeat` runs it again for that.
fn attempt(job: &Job, repeat: fn(&Job) -> anyhow::Result<TrialResult>) -> anyhow::Result<TrialResult> {
    let begun_ns = machine::cpu_ns();
    let JudgedTrial { record, log, .. } = trial::judged(job.trial());
    let mut summary = Summary::of(&record, machine::cpu_ns() - begun_ns);
    let situations = if job.for_board { reports::situations(&record) } else { BTreeSet::new() };
    let mut headline = reports::failure_line(&record, &trial::repeat(&job.config, job.seed));
    if job.again || (job.for_board && headline.is_some()) {
        write(&job.out, &job.seed.to_string(), &record, log.as_deref())?;
    } else if let Some(line) = &mut headline
        && repeat(&Job { again: true, ..job.clone() })?.log_hash != record.log_hash
    {
        line.push_str(" (but running it again gave a different log)");
        summary.merge(&Summary::diverged(job.seed));
    }
    let sample = (job.sample && headline.is_none()).then(|| Timeline::of(&record));
    Ok(TrialResult { summary, failed: trial::failed(&record), headline, log_hash: record.log_hash, situations, sample })
}

/// Writes `STEM.json` and `STEM.log`.
///
/// # Errors
/// Fails if the folder or a file cannot be written.
pub fn write(out: &Path, stem: &str, record: &Record, log: Option<&str>) -> anyhow::Result<()> {
    assert_eq!(record.build, BUILD, "a record names its build");
    std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    let path = out.join(format!("{stem}.json"));
    record::write(&path, record).with_context(|| format!("cannot write {}", path.display()))?;
    if let Some(log) = log {
        let path = out.join(format!("{stem}.log"));
        std::fs::write(&path, log).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::replay;
    use std::fs;

    fn job(name: &str, seed: u64) -> Job {
        let out = std::env::temp_dir().join(format!("seatrial-run-{name}-{}", std::process::id()));
        Job::of_seed(&storms::scenario(trial::STORE).expect("there is one"), seed, &out)
    }

    fn never(job: &Job) -> anyhow::Result<TrialResult> {
        panic!("seed {} ran once too often", job.seed)
    }

    #[test]
    fn a_failing_trial_leaves_its_record_and_its_log() {
        check_failure(&job("left", 0), |again| attempt(again, never));
    }

    #[test]
    fn a_failing_trial_of_the_board_runs_only_once() {
        check_failure(&Job { for_board: true, ..job("board", 0) }, never);
    }

    fn check_failure(template: &Job, repeat: fn(&Job) -> anyhow::Result<TrialResult>) {
        let failing = (2..20).find_map(|seed| {
            let job = Job { canary: true, seed, ..template.clone() };
            let told = attempt(&job, repeat).expect("a folder");
            told.headline.is_some().then_some((job, told))
        });
        let (job, told) = failing.expect("a store on disks that lie fails in one of them");
        let file = |extension: &str| job.out.join(format!("{}.{extension}", job.seed));
        let (again, recorded) = replay::given(&file("json")).expect("a record");
        let log = fs::read_to_string(file("log")).expect("a log");
        fs::remove_dir_all(&job.out).expect("it is there");
        assert_eq!((again.seed, recorded.expect("a record").log_hash), (job.seed, told.log_hash));
        assert!(!log.is_empty());
        assert_eq!(told.situations.is_empty(), !job.for_board);
        let (line, end) = (told.headline.expect("it failed"), format!("replay --seed {} --scenario store", job.seed));
        assert!(line.contains(&format!(" of seed {}: ", job.seed)) && line.ends_with(&end), "{line}");
        assert_eq!(told.summary.failures[0].seed, job.seed);
    }

    #[test]
    fn a_worker_that_dies_leaves_the_command_that_repeats_its_trial() {
        let told = died(&job("died", 9), "the worker\nwas killed by signal 9");
        assert_eq!(
            told.headline.expect("it failed"),
            "crash of seed 9: the worker was killed by signal 9; repeat it with: cargo trial replay --seed 9 --scenario \
             store"
        );
    }
}
