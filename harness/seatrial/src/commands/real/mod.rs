//! `real`: trials with real processes, of a store ([`store`]) or of an orchestrator ([`orchestra`]).
//!
//! They are checked like simulated trials. A real machine does not repeat a run, so a failure keeps its directory, with
//! the record, the data and the logs.

mod arguments;
mod observe;
mod orchestra;
mod results;
mod store;

pub use arguments::Real;
pub use orchestra::kubernetes_programs;
pub use results::RealTrials;

use anstream::println;
use anyhow::Context;
use campaign::cargo;
use campaign::{Exit, Interrupted, Outcome, Output, Results, Runner, Settings, Suite, Verdict, usage};
use results::Judged;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use trials::invocation;
use trials::trial::BUILD;

/// Time allowed beyond the fault phase, for starting, healing and checking. Long enough for emulated machines.
const OVERHEAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// Runs the command.
///
/// # Errors
/// Fails if the arguments are invalid, or if a build or a host does not work.
pub fn real(arguments: &Real) -> anyhow::Result<Exit> {
    if !arguments.dry_run {
        arguments.flags.check_out()?;
    }
    if let Some(path) = arguments.program.as_ref().filter(|path| !path.is_file()) {
        let advice = "pass the path of a seaworthy binary, or omit --program to build one";
        return Err(usage(format!("no program at {}; {advice}", path.display())));
    }
    if arguments.program.is_none() && !arguments.mutants.is_empty() {
        mutants::check_names(&arguments.mutants)?;
    }
    if arguments.minutes.is_none() && arguments.runtime != real::Runtime::Hollow {
        return Err(usage("a trial of the store runs no containers; omit --runtime, or use --minutes"));
    }
    if let Some(file) = arguments.hosts.as_ref().filter(|_| arguments.clean) {
        return orchestra::clean(file);
    }
    if let Some(record) = &arguments.judge {
        return orchestra::judge(record);
    }
    // Checks the hosts before the build, which takes minutes.
    if let Some(minutes) = arguments.minutes {
        let (order, plan) = orchestra::plan(arguments, minutes, &arguments.flags.out)?;
        if arguments.dry_run {
            println!("{plan}\n{}", orchestra::left_out(&plan));
            if let Some(note) = orchestra::light_note(&order.config) {
                println!("{note}");
            }
            println!("This was a dry run: nothing was changed.");
            return Ok(Exit::HELD);
        }
    }
    let results = RealTrials::new(arguments.command() + &arguments.paths());
    if let Some(warning) = arguments.flags.retry.as_deref().and_then(|report| results.retry_warning(report)) {
        eprintln!("warning: {}", reports::printable(&warning));
    }
    let mut suite = RealSuite { arguments: Real { program: program(arguments)?, ..arguments.clone() }, results };
    let mut runner = Runner::start(&arguments.flags, BUILD, RealTrials::SUITE)?;
    // Trials on the same machines disturb each other's timing, and `--hosts` machines run only one trial at a time.
    if arguments.flags.jobs.is_none() || arguments.hosts.is_some() {
        runner.workers.count = 1;
    }
    runner.run(&mut suite)?;
    if runner.output == Output::Json {
        suite.results.notes().for_each(|note| runner.output.line(&reports::printable(&note)));
    }
    let command = format!("{} --seed {} --seeds {}", arguments.command(), arguments.seed, arguments.seeds);
    runner.finish(Settings::new(command).with("--etcd", arguments.etcd.is_some()), &suite.results)
}

/// Returns the path of `seaworthy` if the trials need it, and builds it unless it was given.
fn program(arguments: &Real) -> anyhow::Result<Option<PathBuf>> {
    if arguments.program.is_some() || arguments.system == arguments::System::Kubernetes {
        Ok(arguments.program.clone())
    } else if arguments.mutants.is_empty() {
        cargo::build_seaworthy(&cargo::root()?).map(Some)
    } else {
        mutants::build_seaworthy(&arguments.mutants).map(Some)
    }
}

struct RealSuite {
    /// The flags, with the program that was built.
    arguments: Real,
    results: RealTrials,
}

impl RealSuite {
    /// Returns the name of a trial's directory.
    fn directory(&self, seed: u64) -> String {
        let is_only = self.arguments.seeds == 1 && seed == self.arguments.seed;
        let name = format!("real-{}", std::process::id());
        if is_only { name } else { format!("{name}-{seed}") }
    }
}

impl Suite for RealSuite {
    type Case = u64;
    type Job = Job;
    const CASES: &'static str = "trials";

    fn cases(&self) -> Box<dyn Iterator<Item = u64>> {
        let Real { seed, seeds, .. } = self.arguments;
        Box::new(seed..=seed.saturating_add(seeds - 1))
    }

    fn job(&mut self, &seed: &u64) -> Option<Job> {
        Some(Job {
            arguments: Real { seed, ..self.arguments.clone() },
            directory: self.arguments.flags.out.join(self.directory(seed)),
            repeat: format!("{} {}", invocation::command(), self.results.arguments(seed)),
        })
    }

    fn add(&mut self, &seed: &u64, outcome: Outcome<Job>) -> anyhow::Result<Verdict> {
        let judged = outcome.unwrap_or_else(|why| {
            eprintln!("error: {}", reports::printable(&why));
            Judged { summary: reports::Summary::default(), exit: Exit::FAILED, notes: vec![why] }
        });
        let verdict = match judged.exit {
            Exit::HELD => Verdict::Passed,
            exit => Verdict::Failed(format!("seed {seed} failed with exit code {}", exit.code())),
        };
        let directory = Some(self.directory(seed)).filter(|it| self.arguments.flags.out.join(it).exists());
        self.results.add(seed, judged, directory);
        Ok(verdict)
    }

    fn shard_key(seed: &u64) -> u64 {
        *seed
    }
}

/// One real trial.
#[derive(Serialize, Deserialize)]
pub struct Job {
    /// The flags, with the seed of this trial.
    arguments: Real,
    /// A new directory for its data and logs.
    directory: PathBuf,
    /// The command that runs it again.
    repeat: String,
}

impl Job {
    /// Runs a trial to its end. If a signal arrives first, stops its processes and removes its directory.
    fn until_signal<T>(&self, trial: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let result = rt::task::block_on(async {
            tokio::select! {
                biased;
                () = rt::task::shutdown_signal() => None,
                result = trial => Some(result),
            }
        });
        result.unwrap_or_else(|| self.remove_directory().and(Err(Interrupted.into())))
    }

    fn remove_directory(&self) -> anyhow::Result<()> {
        std::fs::remove_dir_all(&self.directory).with_context(|| format!("cannot remove {}", self.directory.display()))
    }
}

impl campaign::Job for Job {
    type Output = Judged;

    /// Remote hosts need time to end their faults and processes.
    const GRACE_PERIOD: Duration = Duration::from_secs(120);
    const SHOWS_STDERR: bool = true;

    fn run(&self) -> anyhow::Result<Judged> {
        match self.arguments.minutes {
            Some(minutes) => orchestra::run(self, minutes),
            None => store::run(self),
        }
    }

    fn timeout(&self) -> Duration {
        let Real { minutes, seconds, kills, .. } = self.arguments;
        let of_store = seconds.map_or(Duration::from_nanos(real::SLOT_NS) * kills, Duration::from_secs);
        // The time to check a record grows with the length of its history.
        2 * minutes.map_or(of_store, |minutes| Duration::from_secs(60) * minutes) + OVERHEAD_TIMEOUT
    }
}
