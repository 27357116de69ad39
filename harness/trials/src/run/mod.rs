//! `run`: runs and checks a simulated trial for each seed. A trial that fails runs again, for its record and log.
//!
//! **Invariant:** the summary does not depend on the order in which workers respond: results are added by seed.

mod both;

use crate::report::{Trials, is_record, move_earlier_records};
use crate::setting::{Backend, DEFAULT_SCENARIO, Setting, default_scenario};
use crate::trial::{self, BUILD, CRASH, JudgedTrial};
use crate::{cost, machine};
use anyhow::Context;
use campaign::trial::RunSummary;
use campaign::{Campaign, Exit, Flags, Outcome, Results, Runner, Settings, Suite, Verdict, usage};
use clap::Args;
use clap::builder::ArgPredicate;
use faults::matrix;
use record::{Config, Record};
use reports::{Previous, Seeds, Summary, Timeline};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Number of trials without `--seeds` and `--seed`.
pub const DEFAULT_SEEDS: u64 = 4;

/// The scenario of a run that chooses neither seeds nor a size. Its trials take about a minute on two slow cores in the
/// development build, where those of the default scenario take many minutes.
const QUICK_SCENARIO: &str = "squall";

/// The options that choose seeds or a size. They refer to the same default scenario in every command.
const CHOICES: [&str; 5] = ["seed", "seeds", "nodes", "pods", "rate"];

fn with_quick_default(scenario: clap::Arg) -> clap::Arg {
    if default_scenario() != DEFAULT_SCENARIO {
        return scenario;
    }
    let options = CHOICES.map(|name| format!("--{name}")).join(", ");
    let help = scenario.get_help().map(ToString::to_string).unwrap_or_default();
    scenario
        .default_value(QUICK_SCENARIO)
        .default_value_ifs(CHOICES.map(|name| (name, ArgPredicate::IsPresent, DEFAULT_SCENARIO)))
        .hide_default_value(true)
        .help(format!("{help} [default: {QUICK_SCENARIO}, or {DEFAULT_SCENARIO} with any of {options}]"))
}

/// Run a simulated cluster under random faults for each seed, and check the guarantees
#[derive(Debug, Args)]
#[command(mut_arg("out", |it| it.default_value("target/trials")), mut_arg("scenario", with_quick_default))]
#[command(after_help = "\
Examples:
  # Four short trials of a small cluster, seeds 1 to 4
  cargo trial run
  # Four standard trials: 13 hosts and 100 pods for ten minutes
  cargo trial-optimised run --scenario deployments
  # One fault of each type, and the loss of a node
  cargo trial run --scenario self-healing
  # Every fault that can last, on every role, never ended
  cargo trial run --scenario lasting-faults
  # The store alone, which takes seconds
  cargo trial run --scenario store --seeds 50
  # Seeds 1 to 200, eight at a time
  cargo trial run --seeds 200 --jobs 8
  # Only seed 17
  cargo trial run --seed 17
  # Seeds 1000 to 1049
  cargo trial run --seed 1000 --seeds 50
  cargo trial run --scenario workloads/scenarios/blackout.toml
  # How often a shrunk trial fails on this build
  cargo trial run --scenario target/trials/17.toml --seeds 20
  # Compare two simulators
  cargo trial run --scenario store --backend both --seeds 50
  cargo trial run --json > trials.json
  # Write the report to nightly/index.html
  cargo trial run --out nightly

Press Ctrl-C to stop early with a report of the trials completed so far. Press it again to quit immediately.")]
pub struct Run {
    /// Number of seeds [default: 4, one for each case of `lasting-faults`, or 1 with --seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub seeds: Option<u64>,
    /// First seed; without --seeds, the only one [default: 1]
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,
    #[command(flatten)]
    pub setting: Setting,
    #[command(flatten)]
    pub flags: Flags,
    /// File for a short result, for `mutants`
    #[arg(long, hide = true)]
    pub brief: Option<PathBuf>,
}

impl Run {
    /// Returns the requested seeds.
    pub fn seeds(&self) -> Range<u64> {
        let first = self.seed.unwrap_or(1);
        let usual = match self.setting.scenario.as_str() {
            matrix::SCENARIO => matrix::cases().count() as u64,
            faults::calls::SCENARIO => faults::calls::trials(),
            _ => DEFAULT_SEEDS,
        };
        let count = self.seeds.unwrap_or(if self.seed.is_some() { 1 } else { usual });
        first..first.saturating_add(count)
    }
}

/// A trial for a worker to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Job {
    pub seed: u64,
    pub config: Config,
    /// Directory for the record and the log, if the trial fails.
    pub out: PathBuf,
    /// True in a mutation run, which expects failures. A failed trial then leaves its record, and does not run again.
    pub for_mutants: bool,
    /// True for a trial that has failed and is run again, for its record and log.
    pub again: bool,
    /// True for the trial whose timeline the report shows if nothing fails.
    pub sample: bool,
}

impl Job {
    /// Returns the job for the trial of a seed.
    pub fn of_seed(config: &Config, seed: u64, out: &Path) -> Self {
        Self { seed, config: config.clone(), out: out.to_owned(), for_mutants: false, again: false, sample: false }
    }
}

impl campaign::Job for Job {
    type Output = TrialResult;

    fn run(&self) -> anyhow::Result<TrialResult> {
        attempt(self, campaign::call)
    }

    fn timeout(&self) -> Duration {
        trial::timeout(&self.config)
    }
}

/// The result of a trial.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TrialResult {
    /// Summary of this one trial.
    pub summary: Summary,
    /// Names of the failures.
    pub failed: BTreeSet<String>,
    /// The failure line to print, if the trial failed.
    pub headline: Option<String>,
    /// Hash of the log.
    pub log_hash: u64,
    /// The timeline, if the job asked for it and the trial held.
    pub sample: Option<Timeline>,
    /// Problems with saving the record and the log. They do not change the verdict.
    pub warnings: Vec<String>,
}

impl TrialResult {
    /// Returns the result of a trial whose worker did not respond.
    pub fn died(config: &Config, seed: u64, why: &str) -> Self {
        let repeat = trial::repeat(config, seed);
        Self {
            summary: Summary { death: Some((seed, why.to_owned())), ..Summary::crashed(seed) },
            failed: BTreeSet::from([CRASH.to_owned()]),
            headline: Some(format!("{CRASH} of seed {seed}: {}; repeat it with: {repeat}", why.replace('\n', " "))),
            ..Self::default()
        }
    }
}

/// Runs the trials and reports the results.
///
/// # Errors
/// Fails if the settings are invalid, or if the machine cannot start workers or write files.
pub fn run(arguments: &Run) -> anyhow::Result<Exit> {
    arguments.flags.check_out()?;
    trial::check_seeds(arguments.seeds().start, arguments.seeds.unwrap_or(1))?;
    if arguments.setting.backend == Backend::Both {
        return both::run(arguments);
    }
    let config = trial::config(&arguments.setting).map_err(usage)?;
    Ok(run_config(arguments, config, &arguments.flags)?.0)
}

/// Runs the trials of one configuration, and reports and returns the results.
fn run_config(arguments: &Run, config: Config, flags: &Flags) -> anyhow::Result<(Exit, ScenarioTrials)> {
    flags.retry.iter().try_for_each(|path| check_retry(path, &config.scenario))?;
    let start = if arguments.brief.is_some() { Runner::without_report } else { Runner::start };
    let mut runner = start(flags, BUILD, Trials::SUITE)?;
    let mut suite = ScenarioTrials {
        for_mutants: arguments.brief.is_some(),
        ..ScenarioTrials::new(config, arguments.seeds(), &flags.out)
    };
    if !suite.for_mutants {
        move_earlier_records(&flags.out)?;
        let trials = (suite.seeds.end - suite.seeds.start).div_ceil(flags.shard.unwrap_or_default().count);
        let busy_cores = campaign::jobs(flags.jobs).min(campaign::jobs(None));
        anstream::eprintln!("{}", cost::announcement(&suite.config, trials, busy_cores));
    }
    let totals = runner.run(&mut suite)?;
    let mut trials = suite.trials(&runner.campaign);
    trials.run.asked = totals.cases;
    trials.run.interrupted = runner.campaign.interrupted;
    if let Some(path) = &arguments.brief {
        campaign::write_file(path, &serde_json::to_string(&suite.brief(totals.cpu))?)?;
        return Ok((Exit::of(&trials.summary).or_interrupted(trials.run.interrupted), suite));
    }
    let Range { start, end } = suite.seeds;
    let settings = Settings::new(format!("run --seed {start} --seeds {}{}", end - start, trials.run.setting));
    let settings = settings.with("the source of the test", crate::invocation::TEST_SOURCES.get());
    Ok((runner.finish(settings.with("the content of --scenario", &suite.config), &trials)?, suite))
}

/// Refuses the report of another scenario, in which the same seeds are other trials. The runner checks all else.
fn check_retry(path: &Path, scenario: &str) -> anyhow::Result<()> {
    let Some(Previous { run, .. }) = std::fs::read_to_string(path).ok().and_then(|text| Previous::parse(&text)) else {
        return Ok(());
    };
    // A scenario's file may be in another directory on this machine.
    if Path::new(&run.scenario).file_name() == Path::new(scenario).file_name() {
        return Ok(());
    }
    let other = reports::quoted(&run.scenario);
    Err(usage(format!(
        "cannot retry {}: its seeds belong to another scenario; pass --scenario {other}",
        path.display()
    )))
}

/// The simulated trials of one configuration.
pub struct ScenarioTrials {
    pub config: Config,
    seeds: Range<u64>,
    /// The directory for the records and logs of failures.
    out: PathBuf,
    for_mutants: bool,
    /// True once a trial has been asked for its timeline.
    has_sample: bool,
    pub results: BTreeMap<u64, TrialResult>,
}

impl ScenarioTrials {
    /// Returns the suite of these seeds.
    pub fn new(config: Config, seeds: Range<u64>, out: &Path) -> Self {
        let out = out.to_owned();
        Self { config, seeds, out, for_mutants: false, has_sample: false, results: BTreeMap::new() }
    }

    /// Adds up the results, assuming that no other trials were requested.
    pub fn trials(&self, campaign: &Campaign) -> Trials {
        let run = reports::Run {
            scenario: self.config.scenario.clone(),
            setting: trial::setting_arguments(&self.config),
            build: BUILD.to_owned(),
            commit: record::commit(),
            shrunk_for: self.config.shrunk.as_ref().map(|it| it.fails.clone()),
            begun_unix_s: campaign.begun_unix_s,
            took_s: campaign.took_s,
            asked: self.results.len() as u64,
            seeds: Seeds::of(self.results.keys().copied()),
            ..reports::Run::default()
        };
        let mut summary = Summary::default();
        self.results.values().for_each(|result| summary.merge(&result.summary));
        Trials { run, summary, sample: self.results.values().find_map(|result| result.sample.clone()) }
    }

    /// Returns the short result that the `mutants` command reads.
    fn brief(&self, cpu: Duration) -> RunSummary {
        let first = self.results.iter().find(|(_, result)| !result.failed.is_empty());
        RunSummary {
            trials: self.results.len() as u64,
            cpu_s: cpu.as_secs_f64(),
            failed: first.map(|(_, result)| result.failed.iter().cloned().collect()).unwrap_or_default(),
            trial: first.map(|(seed, _)| seed.to_string()),
            period: simulated::period(&self.config),
        }
    }
}

impl Suite for ScenarioTrials {
    type Case = u64;
    type Job = Job;
    const CASES: &'static str = "trials";

    fn cases(&self) -> Box<dyn Iterator<Item = u64>> {
        Box::new(self.seeds.clone())
    }

    fn job(&mut self, seed: &u64) -> Option<Job> {
        let sample = !std::mem::replace(&mut self.has_sample, true) && !self.for_mutants;
        Some(Job { for_mutants: self.for_mutants, sample, ..Job::of_seed(&self.config, *seed, &self.out) })
    }

    fn add(&mut self, seed: &u64, outcome: Outcome<Job>) -> anyhow::Result<Verdict> {
        let result = outcome.unwrap_or_else(|why| TrialResult::died(&self.config, *seed, &why));
        result.warnings.iter().for_each(|it| campaign::warn(it));
        let verdict = result.headline.clone().map_or(Verdict::Passed, Verdict::Failed);
        self.results.insert(*seed, result);
        Ok(verdict)
    }

    fn shard_key(seed: &u64) -> u64 {
        *seed
    }
}

/// Runs a trial, and writes its record and log if it fails. If the log was not kept, `repeat` reruns it to get one.
fn attempt(job: &Job, repeat: fn(&Job) -> anyhow::Result<TrialResult>) -> anyhow::Result<TrialResult> {
    let begun_ns = machine::cpu_ns();
    let trial = simulated::Trial { keep_log: job.again, ..simulated::trial(job.config.clone(), job.seed) };
    let JudgedTrial { record, log, .. } = trial::judged(trial);
    let mut summary = Summary::of(&record, machine::cpu_ns() - begun_ns);
    let mut headline = reports::failure_line(&record, &trial::repeat(&job.config, job.seed));
    let mut warnings = Vec::new();
    if job.again || (job.for_mutants && headline.is_some()) {
        // An error of a job would count as a crash of the product.
        if let Err(error) = save(job, &record, log.as_deref(), &mut warnings) {
            warnings.push(format!("the files of seed {} were not saved: {error:#}", job.seed));
        }
    } else if let Some(line) = &mut headline {
        let again = repeat(&Job { again: true, ..job.clone() })?;
        if again.log_hash != record.log_hash {
            line.push_str(" (but running it again gave a different log)");
            summary.merge(&Summary::diverged(job.seed));
        }
        warnings = again.warnings;
    }
    let sample = (job.sample && headline.is_none()).then(|| Timeline::of(&record));
    let failed = trial::failed(&record);
    Ok(TrialResult { summary, failed, headline, log_hash: record.log_hash, sample, warnings })
}

/// Writes the record and the log of a failed trial. Other files with their names are moved aside.
fn save(job: &Job, record: &Record, log: Option<&str>, warnings: &mut Vec<String>) -> anyhow::Result<()> {
    let paths = ["json", "log"].map(|extension| job.out.join(format!("{}.{extension}", job.seed)));
    if !is_record(&paths[0]) {
        for path in &paths {
            warnings.extend(campaign::move_aside_quietly(path)?);
        }
    }
    write(&job.out, &job.seed.to_string(), record, log)
}

/// Writes `STEM.json` and `STEM.log`.
///
/// # Errors
/// Fails if the directory or a file cannot be written.
pub fn write(out: &Path, stem: &str, record: &Record, log: Option<&str>) -> anyhow::Result<()> {
    assert_eq!(record.build, BUILD, "a record names its build");
    campaign::create_directory(out)?;
    let path = out.join(format!("{stem}.json"));
    record::write(&path, record).with_context(|| format!("cannot write {}", path.display()))?;
    log.map_or(Ok(()), |log| campaign::write_file(&out.join(format!("{stem}.log")), &trial::signed(log)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn job(out: impl AsRef<std::path::Path>) -> Job {
        Job::of_seed(&crate::canary::config(), 1, out.as_ref())
    }

    fn never(job: &Job) -> anyhow::Result<TrialResult> {
        panic!("seed {} ran once too often", job.seed)
    }

    #[test]
    fn a_failing_trial_leaves_its_record_and_its_log() {
        let out = tempfile::tempdir().unwrap();
        check_failure(&job(&out), |again| attempt(again, never));
    }

    #[test]
    fn a_failing_trial_of_a_mutation_run_runs_only_once() {
        let out = tempfile::tempdir().unwrap();
        check_failure(&Job { for_mutants: true, ..job(&out) }, never);
    }

    #[test]
    fn a_failure_whose_record_cannot_be_saved_keeps_its_verdict() {
        let job = job("/dev/null/out");
        let result = attempt(&job, |again| attempt(again, never)).unwrap();
        assert_eq!(Exit::of(&result.summary), Exit::SAFETY);
        assert!(result.warnings[0].starts_with("the files of seed 1 were not saved"), "{result:?}");
    }

    fn check_failure(job: &Job, repeat: fn(&Job) -> anyhow::Result<TrialResult>) {
        let result = attempt(job, repeat).expect("a folder");
        let file = |extension: &str| job.out.join(format!("{}.{extension}", job.seed));
        let record = record::read(&file("json"), BUILD).expect("a record");
        assert_eq!((record.seed, record.log_hash), (job.seed, result.log_hash));
        assert_eq!(fs::read(file("log")).is_ok_and(|log| !log.is_empty()), !job.for_mutants);
        let (line, end) =
            (result.headline.expect("it failed"), format!("replay --seed {} --scenario canary", job.seed));
        assert!(line.contains(&format!(" of seed {}: ", job.seed)) && line.ends_with(&end), "{line}");
        assert_eq!(result.summary.failures[0].seed, job.seed);
    }

    #[test]
    fn a_worker_that_dies_leaves_the_command_that_repeats_its_trial() {
        let result =
            TrialResult::died(&simulated::scenario(trial::STORE).unwrap(), 9, "the worker\nwas killed by signal 9");
        assert_eq!(
            result.headline.expect("it failed"),
            "crash of seed 9: the worker was killed by signal 9; repeat it with: cargo trial replay --seed 9 \
             --scenario store"
        );
    }
}
