//! `nightly`: runs trials unattended for a given time, and reports the results that need attention.
//!
//! ```text
//! the canary, which must fail ─▶ if it passes, nothing else runs        in DIR/canary
//! recorded and generated scripts ─▶ failures, unconfirmed differences   in DIR/scripts
//! earlier failures, then fresh seeds of each scenario ─▶ failures       in DIR/SCENARIO
//! some of those seeds in the baseline ─▶ slower healing
//! shrinking, and a search for the mutants ─▶ the nightly report         in DIR
//! ```

mod alarms;
mod baseline;
mod canary;
mod known;
mod repeats;
mod report;
mod results;
mod shares;
mod suite;

pub use baseline::BaselineTrial;
pub use report::remove_earlier;
pub use results::Night;

use crate::commands::scripts::{self, Baseline, NightScripts};
use crate::commands::shrink::Deadline;
use anyhow::Context;
use baseline::Comparison;
use campaign::{Exit, Flags, Interrupted, Output, Runner, Settings, is_interrupted, usage};
use clap::Args;
use report::Report;
use simulated::small;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use suite::{NightTrials, SEEDS_PER_NIGHT};
use trials::machine;
use trials::trial::BUILD;

/// The name of the suite.
const NAME: &str = "nightly";

/// The scenarios without `--scenario`.
const DEFAULT_SCENARIOS: [&str; 11] = [
    small::SCENARIO,
    "store",
    "squall",
    faults::matrix::SCENARIO,
    faults::calls::SCENARIO,
    "bad-week",
    "deployments",
    "cloud",
    "conformance-storm",
    "operations",
    scripts::NAME,
];

/// Minimum time for shrinking, which otherwise gets a tenth of the run time. A short trial needs about a CPU minute.
const MIN_SHRINKING_TIME: Duration = Duration::from_secs(180);

/// The default of `--small`.
const SMALL_PERCENT: u8 = 60;

const RETRY_HELP: &str = "First repeat the failures in the failing.toml or report.json of an earlier run, and continue \
                          its history; or repeat the shrunk trials in a directory";

#[derive(Debug, Args)]
#[command(mut_arg("out", |it| it.default_value("target/nightly")), mut_arg("shard", |it| it.requires("seed")))]
#[command(mut_arg("retry", |it| it.help(RETRY_HELP)))]
#[command(after_help = "\
Examples:
  cargo trial nightly --minutes 60
  # Repeat the trials of an earlier run
  cargo trial nightly --minutes 60 --seed 20260131
  cargo trial nightly --seed 20260131 --shard 0/4 --retry yesterday/failing.toml
  cargo trial nightly --minutes 240 --baseline last-green/seatrial --out night
  cargo trial nightly --minutes 10 \\
    --scenario store,workloads/scenarios/blackout.toml

A run begins with a canary: a trial on disks that lose synced data, which must fail. If it passes, the testbed is \
broken: nothing else runs, and the exit code is 1. Next come earlier failures, for a tenth of the time, \
and then new seeds. In `small`, each seed aims one or two faults at a few \
workloads, and a scenario with an application gets such trials too. The scenario `squall` is a short trial of a whole \
cluster. In `lasting-faults`, each seed is a matrix case of faults that never end, and in `failing-calls` the fault of \
one call to the machine. These lists of cases go on where the last run stopped.

The results are in DIR/index.html and DIR/summary.md. Failures set the exit code, as for `run`. Warnings, which are \
alarms that may be harmless, and changes from the baseline do not. See docs/testbed/nightly.md.")]
pub struct Nightly {
    /// Wall-clock time in minutes, after which no new trials start; shrinking may add a tenth, or at least 3 minutes
    #[arg(long, value_name = "M", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub minutes: u64,
    /// Number to derive new seeds from, such as the date [default: random, and printed]
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(0..NIGHTS))]
    pub seed: Option<u64>,
    /// The seatrial of an earlier build, such as that of the last passing run; a warning that it does not raise is a
    /// failure, and healing that is clearly slower than in it is reported
    #[arg(long, value_name = "PROGRAM")]
    pub baseline: Option<PathBuf>,
    /// Replay the recordings of this file, which `cargo compare` wrote, instead of the built-in ones; differences are
    /// warnings
    #[arg(long, value_name = "FILE")]
    pub recordings: Option<PathBuf>,
    /// Scenarios to run; `scripts` stands for recorded and generated scripts
    #[arg(long, value_name = "NAME|FILE.toml,...", value_delimiter = ',')]
    #[arg(default_values_t = DEFAULT_SCENARIOS.map(String::from))]
    pub scenario: Vec<String>,
    /// Percentage of the time for small trials; the other scenarios get equal shares of the rest
    #[arg(long, value_name = "PERCENT", default_value_t = SMALL_PERCENT)]
    #[arg(value_parser = clap::value_parser!(u8).range(0..=100))]
    pub small: u8,
    /// Percentage of the time to reserve for a search for the planted bugs, besides the time of their build. A
    /// flagged control or a broken patch fails the run; a bug that so short a search misses is only listed
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=90))]
    pub mutants: u8,
    #[command(flatten)]
    pub flags: Flags,
}

/// Upper bound of a nightly run's seed. It keeps all derived seeds small enough for JSON parsers to represent exactly.
pub const NIGHTS: u64 = 1 << 32;

impl Nightly {
    fn time(&self) -> Duration {
        Duration::from_secs(self.minutes * 60)
    }

    fn scripts<'a>(&'a self, baseline: Option<&'a Baseline>) -> NightScripts<'a> {
        NightScripts {
            out: &self.flags.out,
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
    let Nightly { minutes, flags, .. } = arguments;
    flags.check_out()?;
    let seed = arguments.seed.map_or_else(random_night, Ok)?;
    let baseline = arguments.baseline.as_deref().map(Baseline::open).transpose().map_err(usage)?;
    let scripts = arguments.scripts(baseline.as_ref());
    scripts.check().map_err(usage)?;
    let earlier = earlier(flags).map_err(usage)?;
    let plan = shares::Plan::new(&arguments.scenario, arguments.small).map_err(usage)?;
    let trials = NightTrials::new(&plan, seed, &earlier, arguments.time(), flags);
    let command = format!("{NAME} --seed {seed} --minutes {minutes}");
    let settings = Settings::new(&command)
        .with("--small", arguments.small)
        .with("--scenario", (&plan.trials, plan.scripts))
        .with("the seeds of --retry", &earlier.known)
        .with("the source of the test", trials::invocation::TEST_SOURCES.get())
        .with("--mutants", arguments.mutants)
        .with("--baseline", baseline.as_ref().map(|it| &it.build))
        .with("--recordings", arguments.recordings.as_ref().map(fs::read).transpose()?.map(rt::hash::fnv64));

    machine::warn_if_unoptimised();
    remove_earlier(&flags.out)?;
    let mut runner = Runner::start(&Flags { retry: None, ..flags.clone() }, BUILD, NAME)?;
    let program = trials::invocation::command();
    runner.output.line(&format!("seed {seed}; repeat this run with: {program} {command}{}", options(arguments)));
    // The report shows a failure until the run completes, in case this command is terminated early.
    let unfinished = || Report { nights: earlier.nights.clone(), ..Report::new(seed) };
    write_unfinished(&unfinished(), &earlier, &runner)?;
    earlier.write_trials(&flags.out)?;
    let report = match canary::run(&runner) {
        Ok(canary) => Report { canary, ..unfinished() },
        Err(error) => {
            error.downcast::<Interrupted>()?;
            runner.campaign.interrupted = true;
            let report = Report { exit: Exit::INTERRUPTED, interrupted: true, ..unfinished() };
            runner.output.report(&write_unfinished(&report, &earlier, &runner)?)?;
            return Ok(Exit::INTERRUPTED);
        }
    };
    write_unfinished(&report, &earlier, &runner)?;
    let mut night = match report.canary {
        Ok(canary) => Night { seed, canary, baseline: baseline.clone(), nights: earlier.nights, ..Night::default() },
        Err(why) => {
            runner.output.line(&format!("THE CANARY DID NOT FAIL: {why}; no result of this testbed can be trusted"));
            return Ok(Exit::FAILED);
        }
    };
    runner.output.line("the canary, a trial that loses data on purpose, failed as it must");

    // A nightly run is long, so each failure is printed as soon as it is found.
    let output = runner.output;
    runner.output = if output == Output::Brief { Output::Verbose } else { output };
    run_parts(arguments, (&scripts, plan.scripts), trials, &mut night, &mut runner)?;
    runner.output = output;
    night.unfinished = runner.campaign.interrupted.then_some(earlier.known);
    runner.finish(settings, &night)
}

/// Returns the failures and the history of `--retry`. Without a history there, that of the last run in `--out` goes on.
fn earlier(flags: &Flags) -> anyhow::Result<known::File> {
    let known::File { known, mut nights } =
        flags.retry.as_deref().map(known::File::read).transpose()?.unwrap_or_default();
    if nights.is_empty() {
        nights = known::File::read(&flags.out.join(known::FILE)).unwrap_or_default().nights;
    }
    Ok(known::File { known: known::distinct(known), nights: reports::last_nights(nights) })
}

/// Writes and returns the report of a run that has no results. It passes the earlier failures on to the next run.
fn write_unfinished(report: &Report, earlier: &known::File, runner: &Runner) -> anyhow::Result<campaign::Report> {
    earlier.write(&runner.out)?;
    let failing = earlier.known.iter().map(|it| serde_json::json!(it)).collect();
    let report = campaign::Report { failing, ..report.publish(&runner.out, &runner.campaign)? };
    report.write(&runner.out, NAME, &runner.campaign)?;
    Ok(report)
}

/// Runs the scripts, the trials, the shrinking and the mutants, each for its share of the time.
fn run_parts(
    arguments: &Nightly,
    (scripts, share_of_scripts): (&NightScripts<'_>, f64),
    mut trials: NightTrials,
    night: &mut Night,
    runner: &mut Runner,
) -> anyhow::Result<()> {
    let begun = Instant::now();
    let whole = arguments.time();
    let for_mutants = whole * u32::from(arguments.mutants) / 100;
    let for_scripts = (share_of_scripts > 0.0).then(|| (whole - for_mutants).mul_f64(share_of_scripts));
    if for_scripts.is_some() || !trials.known_scripts.is_empty() || arguments.recordings.is_some() {
        runner.output.line("running scripts");
        let report = scripts.run(runner, &trials.known_scripts, night.seed * SEEDS_PER_NIGHT, for_scripts)?;
        trials.retried.add_scripts(&mut night.alarms, &report);
        night.scripts = Some(report);
    }
    let for_baseline = night.baseline.as_ref().map_or(Duration::ZERO, |_| whole / 10);
    let has_failed = night.scripts.as_ref().is_some_and(|it| it.exit() != Exit::HELD);
    if !(runner.until_failure && has_failed) {
        // If the scripts exceed their share of the time, the trials still get their full share.
        let left = whole - for_mutants - begun.elapsed().min(for_scripts.unwrap_or_default());
        trials.run(runner, left.saturating_sub(for_baseline))?;
    }
    // From here on, Ctrl-C only skips the baseline, shrinking and mutants, which change no result.
    if let Some(baseline) = night.baseline.as_ref().filter(|_| !trials.fresh().is_empty() && !is_interrupted()) {
        runner.output.line(&format!("running some of those seeds in the baseline for {} s", for_baseline.as_secs()));
        let deadline = Deadline(Some(Instant::now() + for_baseline));
        night.comparison = Some(Comparison::run(baseline, trials.fresh(), &trials.retried, runner.workers, deadline)?);
    }
    trials.add_to(night, &runner.campaign);
    let for_shrinking = MIN_SHRINKING_TIME.max(whole / 10);
    alarms::shrink_all(&mut night.alarms, scripts, night.scripts.as_ref(), for_shrinking, runner);
    if arguments.mutants > 0 && !is_interrupted() {
        let Flags { jobs, shard, .. } = arguments.flags;
        let search_s = for_mutants.as_secs() * campaign::jobs(jobs) as u64;
        night.mutants = Some(mutants::search(shard.unwrap_or_default(), search_s, jobs)?);
    }
    Ok(())
}

/// Returns the other options that determine what a nightly run does, each with a leading space.
fn options(Nightly { scenario, flags, baseline, recordings, small, mutants, .. }: &Nightly) -> String {
    let path = |it: &Option<PathBuf>| it.as_ref().map(|it| it.display().to_string());
    let options = [
        ("scenario", Some(scenario.join(","))),
        ("shard", flags.shard.map(|it| it.to_string())),
        ("retry", path(&flags.retry)),
        ("baseline", path(baseline)),
        ("recordings", path(recordings)),
        ("small", (*small != SMALL_PERCENT).then(|| small.to_string())),
        ("mutants", (*mutants > 0).then(|| mutants.to_string())),
    ];
    options.into_iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", reports::quoted(&value?)))).collect()
}

/// Returns a random seed for a nightly run.
fn random_night() -> anyhow::Result<u64> {
    use std::io::Read;
    let mut bytes = [0; 8];
    let mut source = fs::File::open("/dev/urandom").context("cannot read random bytes from /dev/urandom")?;
    source.read_exact(&mut bytes).context("cannot read random bytes from /dev/urandom")?;
    Ok(u64::from_le_bytes(bytes) % NIGHTS)
}

/// Returns the directory for a scenario's report: the scenario's name, or the path of its file in one word.
fn subdirectory(scenario: &str) -> String {
    scenario.replace(['/', '\\', ':'], "_")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_scenario_has_its_own_directory() {
        let folders: BTreeSet<String> =
            ["store", "store.toml", "a/store.toml", "../a/store.toml"].map(subdirectory).into();
        assert_eq!(folders.len(), 4);
        assert!(folders.iter().all(|name| !name.contains('/')));
    }
}
