//! `scripts`: plays scripts in the simulator under several oracles, and shrinks those that fail.
//!
//! ```text
//! seeds ─▶ cases ─▶ pool ─▶ worker: one case ─▶ a process for each of its simulations
//!                     └─▶ failures by cause ─▶ the first of each is shrunk ─▶ script, kubectl commands, reports
//! ```

mod baseline;
mod case;
mod night;
mod report;

pub use baseline::Baseline;
pub use case::{log, worker};
pub use night::NightScripts;
pub use report::Report;

use crate::commands::shrink::Deadline;
use crate::exit::Exit;
use crate::output::Output;
use crate::pool::{self, CpuTime, JobResult, WorkerPool};
use crate::progress::Progress;
use crate::report::write_file;
use crate::shard::{self, Campaign, Shard};
use crate::{interrupt, machine, trial};
use anstream::{print, println};
use anyhow::Context;
use case::{Case, Check, Checked, Failure, Job, Oracle};
use scripts::{Packed, Script};
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The name under which `nightly` and `determinism` take scripts in place of a scenario.
pub const NAME: &str = "scripts";
/// Seeds without `--count`: about a minute's work.
const DEFAULT_COUNT: u64 = 20;
/// More seeds than a night can run.
const MAX_COUNT: u64 = 10_000_000;
/// A case takes seconds, or minutes with all its disturbances.
const HUNG_AFTER: Duration = Duration::from_secs(1800);
/// Limit on the candidates for one failure. A generated script needs about 40.
const MAX_CANDIDATES: usize = 200;
/// Limit on the failures that are shrunk. More causes than this usually have one bug in common.
const MAX_SHRUNK: usize = 3;

const EXAMPLES: &str = "\
Examples:
  cargo trial scripts                          seeds 1 to 20 under all oracles
  cargo trial scripts --seed 1000 --count 50   seeds 1000 to 1049
  cargo trial scripts --seconds 600 --oracle rest,disturbance
  cargo trial scripts --oracle kubernetes      replay all recordings of Kubernetes
  cargo trial scripts --case rest/17           repeat and shrink one failure
  cargo trial scripts --seed 17 --print yaml > mine.yaml
  cargo trial scripts --file mine.yaml
  cargo trial scripts --oracle baseline --baseline old/seatrial --seconds 300

docs/testbed/scripts.md describes scripts and oracles. The exit code is 10 if a script fails, and 12 after a panic.";

/// Arguments of `scripts`.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Scripts {
    /// First seed, which also numbers the recordings and the scripts of a file [default: 1]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Number of seeds [default: 20, or 1 with --seed, or all scripts of a file, or as many as fit into --seconds]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=MAX_COUNT))]
    count: Option<u64>,
    /// Run only share I of N of the seeds, counted from 0; `merge` combines the results
    #[arg(long, value_name = "I/N", conflicts_with_all = ["case", "print"])]
    shard: Option<Shard>,
    /// Wall-clock time after which no further script starts
    #[arg(long, value_name = "T", value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Oracles to use [default: all; `baseline` only with --baseline]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    oracle: Vec<Oracle>,
    /// Maximum number of disturbances for each script
    #[arg(long, value_name = "N", default_value_t = storms::disturb::DEFAULT_LIMIT)]
    disturbances: usize,
    /// Play the scripts of this file instead of generated ones
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Replay the recordings of this file, which `cargo compare` wrote, instead of the built-in ones
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    recordings: Option<PathBuf>,
    /// The seatrial of an earlier build, to compare with
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// Run only this case, as named by a failure
    #[arg(long, conflicts_with_all = ["seed", "count", "oracle"])]
    case: Option<Case>,
    /// Print the scripts instead of judging them
    #[arg(long, value_name = "FORM", conflicts_with_all = ["json", "seconds"])]
    print: Option<Form>,
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Stop starting scripts after the first failure
    #[arg(long)]
    until_failure: bool,
    /// Report failures without shrinking them
    #[arg(long)]
    no_shrink: bool,
    /// Directory for report.json, junit.xml and the shrunk scripts
    #[arg(long, value_name = "DIR", default_value = "target/scripts")]
    out: PathBuf,
    /// Print JSON instead of the verdict
    #[arg(long)]
    json: bool,
    /// File for a short result, for `mutants`
    #[arg(long, hide = true)]
    brief: Option<PathBuf>,
    /// CPU seconds after which no further script starts, for `mutants`
    #[arg(long, hide = true)]
    budget: Option<u64>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Form {
    /// A file for --file
    Yaml,
    /// Manifests and kubectl commands, for bash
    Kubectl,
    /// The events and objects of the first script's run without restarts or disturbances
    Log,
    /// The result and the course of each of its steps, as JSON
    Trace,
}

/// Runs the command.
///
/// # Errors
/// Fails if the machine cannot start workers or write files.
pub fn command(arguments: &Scripts) -> anyhow::Result<Exit> {
    let baseline = arguments.baseline.as_deref().map(Baseline::open).transpose();
    let search = match baseline.and_then(|it| Search::new(arguments, it.as_ref())) {
        Ok(search) => search,
        Err(error) => {
            eprintln!("error: {error:#}");
            return Ok(Exit::USAGE);
        }
    };
    let Some(form) = arguments.print else { return search.judge() };
    let oracle = search.cases().take(Oracle::ALL.len()).map(|it| it.oracle).max();
    for case in search.cases().filter(|it| Some(it.oracle) == oracle) {
        let script = search.script(&case)?;
        match form {
            Form::Yaml => print!("{script}"),
            Form::Kubectl => print!("{}", scripts::kubectl(&script)),
            Form::Log => {
                print!("{}", log(&script, case.seed)?);
                break;
            }
            Form::Trace => {
                println!("{}", serde_json::to_string(&storms::small::changes::trace(&script, case.seed))?);
                break;
            }
        }
    }
    Ok(Exit::HELD)
}

struct Search<'a> {
    arguments: &'a Scripts,
    /// The scripts of `--file`, if it is given.
    file: Vec<Script>,
    oracles: Vec<Oracle>,
    baseline: Option<Baseline>,
    /// Seeds that have failed before. They come first, and the time limit does not apply to them.
    known: Vec<u64>,
    seeds: Range<u64>,
    /// The number of recordings to choose from.
    recordings: u64,
}

impl<'a> Search<'a> {
    fn new(arguments: &'a Scripts, baseline: Option<&Baseline>) -> anyhow::Result<Self> {
        let read = |path: &Path| -> anyhow::Result<_> {
            let scripts = Script::parse(&std::fs::read_to_string(path)?)?;
            anyhow::ensure!(!scripts.is_empty(), "it has no script; `--print yaml` shows examples");
            Ok(scripts)
        };
        let file = match &arguments.file {
            Some(path) => read(path).with_context(|| format!("cannot read {}", path.display()))?,
            None => Vec::new(),
        };
        let count = |path: &Path| -> anyhow::Result<_> {
            let bytes = std::fs::read(path)?;
            Ok(Packed::split(&bytes)?.iter().try_fold(0, |count, it| it.unpack().map(|_| count + 1))?)
        };
        let recordings = match &arguments.recordings {
            Some(path) => count(path).with_context(|| format!("cannot read {}", path.display()))?,
            None if file.is_empty() => Packed::built_in().len() as u64,
            None => 0,
        };
        let case = arguments.case.as_ref();
        let chosen = case.map_or(arguments.oracle.clone(), |it| vec![it.oracle]);
        let compares = baseline.is_some_and(|it| it.has_traces);
        if chosen.contains(&Oracle::Baseline) && !compares {
            anyhow::ensure!(baseline.is_none(), "the baseline is too old to compare its behaviour; name a later build");
            anyhow::bail!("the oracle `baseline` needs an earlier build; name its seatrial with --baseline");
        }
        let is_chosen =
            |it: &Oracle| chosen.contains(it) || (chosen.is_empty() && (*it != Oracle::Baseline || compares));
        let oracles: Vec<_> = Oracle::ALL.into_iter().filter(is_chosen).collect();
        let count = match arguments.count {
            Some(count) => count,
            None if case.is_some() => 1,
            None if arguments.seconds.or(arguments.budget).is_some() => MAX_COUNT,
            None if arguments.seed.is_some() => 1,
            None if !file.is_empty() => file.len() as u64,
            None if oracles == [Oracle::Kubernetes] => recordings,
            None => DEFAULT_COUNT,
        };
        let first = case.map(|it| it.seed).or(arguments.seed).unwrap_or(1);
        let end = first.checked_add(count).context("the seed is too large; choose a smaller one")?;
        let baseline = baseline.cloned();
        let search = Self { arguments, file, oracles, baseline, known: Vec::new(), seeds: first..end, recordings };
        if search.cases().next().is_none() {
            anyhow::ensure!(search.file.is_empty(), "the scripts of a file have no recordings; choose another oracle");
            anyhow::bail!("there is no recording {first}; their numbers are 1 to {recordings}");
        }
        Ok(search)
    }

    fn script(&self, case: &Case) -> anyhow::Result<Script> {
        Ok(match case.oracle {
            Oracle::Kubernetes => case.recording(self.arguments.recordings.as_deref())?.script,
            Oracle::Rest | Oracle::Disturbance | Oracle::Baseline => case.script(&self.file),
        })
    }

    fn cases(&self) -> impl Iterator<Item = Case> + Send {
        let disturbance = || self.arguments.case.as_ref().and_then(|it| it.disturbance.clone());
        let of_seed =
            move |seed| self.oracles.iter().map(move |&oracle| Case { oracle, seed, disturbance: disturbance() });
        let exists = |it: &Case| it.oracle != Oracle::Kubernetes || (1..=self.recordings).contains(&it.seed);
        let fresh = self.seeds.clone().filter(|seed| !self.known.contains(seed));
        self.known.iter().copied().chain(fresh).flat_map(of_seed).filter(exists)
    }

    /// Runs all cases, leaves the results of a shard for `merge`, and returns the exit code.
    fn judge(&self) -> anyhow::Result<Exit> {
        let Scripts { out, shard, seconds, disturbances, until_failure, recordings, .. } = self.arguments;
        shard::begin(out)?;
        let report = self.run(interrupt::listen())?;
        let exit = report.exit();
        let Some(shard) = shard.filter(|_| !report.interrupted) else { return Ok(exit) };
        let Range { start, end } = self.seeds;
        let limit = seconds.map_or_else(|| format!("--count {}", end - start), |it| format!("--seconds {it}"));
        let scripts: Vec<String> = self.file.iter().map(Script::to_string).collect();
        let recordings = recordings.as_ref().map(std::fs::read).transpose()?.map(rt::hash::fnv64);
        let baseline = self.baseline.as_ref().map(|it| &it.build);
        let inputs = (end, &self.oracles, disturbances, until_failure, scripts, recordings, baseline);
        let campaign = Campaign::new(format!("{NAME} --seed {start} {limit}"), &inputs);
        shard::finish(out, shard, campaign, NAME, &report, exit)
    }

    /// Runs all cases, and prints and writes the results.
    fn run(&self, stop: &AtomicBool) -> anyhow::Result<Report> {
        let Scripts { out, brief, json, no_shrink, .. } = self.arguments;
        if let Some(path) = brief {
            let report = self.search(stop)?;
            write_file(path, &serde_json::to_string(&report.brief())?)?;
            println!("{}", report.verdict());
            return Ok(report);
        }
        std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
        let (report, output) = (self.search(stop)?, Output::of(*json, false));
        report.conclude(out, output)?;
        for failures in report.by_cause().values().take(if *no_shrink { 0 } else { MAX_SHRUNK }) {
            output.line(&format!("\nreducing {} ({}); Ctrl-C skips this", failures[0].case, failures[0].cause));
            let (script, Failure { case, detail, .. }) = self.shrink(failures[0], Deadline { at: None, stop })?;
            let [yaml, shell] = failures[0].files().map(|name| out.join(name));
            let again = report.repeat_from(Some(&yaml.to_string_lossy()), &case);
            output.line(&format!("{script}{detail}\nrepeat it with: {again}"));
            output.line(&format!("as manifests and kubectl commands: {}", shell.display()));
        }
        Ok(report)
    }

    fn search(&self, stop: &AtomicBool) -> anyhow::Result<Report> {
        let Scripts { seconds, budget, until_failure, shard, .. } = *self.arguments;
        let cases = || self.cases().filter(move |it| shard.unwrap_or_default().has(it.seed));
        let known = cases().take_while(|it| self.known.contains(&it.seed)).count() as u64;
        let (begun, mut report) = (Instant::now(), Report::new(self.arguments));
        let mut progress = match seconds.or(budget) {
            Some(seconds) => Progress::of(seconds, "seconds"),
            None => Progress::of(cases().count() as u64, "cases"),
        };
        let mut shown = 0;
        let checks = cases().map(|case| self.check(case.of_file(&self.file).cloned(), case));
        self.on_workers(checks, stop, |oracle, checked, cpu_ns| {
            if let Some(first) = checked.failures.first().filter(|_| report.failures.is_empty()) {
                progress.suspend(|| eprintln!("alarm in {}: {}", first.case, reports::titled(&first.cause)));
            }
            report.add(oracle, checked);
            (report.cpu_s, report.took_s) = (trial::seconds(cpu_ns), begun.elapsed().as_secs_f64());
            let done = if seconds.or(budget).is_some() { begun.elapsed().as_secs() } else { shown + 1 };
            (std::mem::replace(&mut shown, done)..done).for_each(|_| progress.step());
            let is_over = seconds.is_some_and(|it| report.took_s >= it as f64 && report.cases() >= known)
                || budget.is_some_and(|it| report.cpu_s >= it as f64)
                || (until_failure && !report.failures.is_empty());
            if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        progress.end();
        report.sort();
        report.lost_baseline = self.baseline.as_ref().is_some_and(|it| !it.is_intact());
        report.interrupted = stop.load(Ordering::Relaxed);
        Ok(report)
    }

    fn check(&self, script: Option<Script>, case: Case) -> Check {
        let Scripts { recordings, disturbances, .. } = self.arguments;
        Check {
            case,
            script,
            recordings: recordings.clone(),
            disturbances: *disturbances,
            baseline: self.baseline.clone(),
        }
    }

    /// Calls `each` with the result of every check, and the CPU time of all so far.
    fn on_workers(
        &self,
        checks: impl Iterator<Item = Check> + Send,
        stop: &AtomicBool,
        mut each: impl FnMut(Oracle, Checked, u64) -> ControlFlow<()> + Send,
    ) -> anyhow::Result<()> {
        let (program, cpu_time) = (machine::this_program()?, CpuTime::default());
        let pool = WorkerPool { slots: machine::jobs(self.arguments.jobs), hung_after: HUNG_AFTER, stop };
        let running = std::sync::Mutex::new(std::collections::BTreeMap::new());
        let jobs = (0..).zip(checks).map(|(number, check)| {
            rt::lock(&running).insert(number, check.case.clone());
            (number, Job::Check(check))
        });
        let done = |number, result| {
            let case = rt::lock(&running).remove(&number).expect("each job has one result");
            let checked = match result {
                JobResult::Answered(checked) => checked,
                JobResult::Died(why) => Checked::died(&case, why),
            };
            each(case.oracle, checked, cpu_time.ns())
        };
        let worker = || machine::worker(&program, "script-worker");
        pool::run_metered(worker, pool, &cpu_time, jobs, done).context("cannot start a worker")
    }

    /// Returns the smallest script that fails for the same cause, and its failure. Writes the script's files.
    fn shrink(&self, original: &Failure, deadline: Deadline<'_>) -> anyhow::Result<(Script, Failure)> {
        let (mut script, mut failure) = (self.script(&original.case)?, original.clone());
        let (mut candidates, mut result) = (0..MAX_CANDIDATES, Ok(()));
        // A smaller script would need a new recording.
        if failure.case.oracle != Oracle::Kubernetes {
            script = scripts::shrink(script, |script, removed| {
                let may_try = result.is_ok() && !deadline.has_passed() && candidates.next().is_some();
                let Some(case) = failure.case.without_step(removed).filter(|_| may_try) else { return false };
                let mut check = self.check(Some(script.clone()), case);
                // A smaller script must not turn a regression into an alarm that the baseline raises too.
                check.baseline.take_if(|_| check.case.oracle != Oracle::Baseline && !original.is_regression());
                let is_same =
                    |it: &Failure| it.cause == original.cause && it.is_regression() == original.is_regression();
                let mut same = None;
                result = self.on_workers(std::iter::once(check), deadline.stop, |_, checked, _| {
                    same = checked.failures.into_iter().find(is_same);
                    ControlFlow::Continue(())
                });
                same.map(|same| failure = same).is_some()
            });
        }
        result?;
        let out = &self.arguments.out;
        std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
        let [yaml, shell] = original.files().map(|name| out.join(name));
        write_file(&yaml, &script.to_string())?;
        write_file(&shell, &scripts::kubectl(&script))?;
        Ok((script, failure))
    }
}
