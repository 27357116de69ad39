//! The cases of the default search, and the processes that run them.

use crate::cli::Method;
use crate::{CRASH, RunSummary, switch};
use anyhow::Context;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Failure name of a simulation that exceeded its time limit.
pub const HANG: &str = "hang";

/// Memory limit of a process, many times what a short trial needs. A bug that leaks memory must not stop the mutation
/// run.
const MEMORY_BYTES: u64 = 6 << 30;

/// Interval between checks whether a run has ended. A script takes tens of milliseconds.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Interval between measurements of a run's CPU time.
const MEASURE_INTERVAL: Duration = Duration::from_millis(250);

/// A case with many simulations is abandoned, without a failure, after this multiple of one simulation's time limit.
const CASE_LIMIT_FACTOR: f64 = 3.0;

/// A recording, script or trial.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Case {
    pub method: Method,
    pub seed: u64,
    /// The name of a single disturbance of the script.
    pub part: Option<String>,
}

impl Case {
    /// Returns the arguments of `seatrial` that run it, with spaces between them.
    pub fn arguments(&self) -> String {
        let (name, seed) = (self.method.name(), self.seed);
        match &self.part {
            Some(part) => format!("scripts --case {part}"),
            None if self.method.has_scripts() => format!("scripts --oracle {name} --seed {seed} --count 1"),
            None => format!("run --scenario {name} --seed {seed} --seeds 1"),
        }
    }
}

/// The result of running a case with a set of bugs.
#[derive(Clone, Debug, Default)]
pub struct Run {
    pub summary: RunSummary,
    /// The bugs whose blocks ran, including those that were switched off.
    pub reached: BTreeSet<String>,
    /// CPU time of its longest simulation.
    pub longest_s: f64,
}

impl Run {
    /// Returns whether nothing failed.
    pub fn holds(&self) -> bool {
        self.summary.failed.is_empty()
    }
}

/// Runs cases with the program that has all mutants.
pub struct Runner<'a> {
    program: &'a Path,
    directory: &'a Path,
    runs: AtomicU64,
    /// CPU time of all children that were waited for.
    children_s: Mutex<f64>,
}

impl<'a> Runner<'a> {
    /// Creates a runner that keeps the records of single bugs in `directory`.
    pub fn new(program: &'a Path, directory: &'a Path) -> Self {
        Self { program, directory, runs: AtomicU64::new(0), children_s: Mutex::new(cpu_s(std::process::id()).1) }
    }

    /// Runs a case. A process that hangs or leaves no result counts as a failure of the case, not as an error.
    pub fn run(&self, case: &Case, bugs: &[&str], limit_s: f64) -> anyhow::Result<Run> {
        let scratch = self.directory.join(format!(".run-{}", self.runs.fetch_add(1, Ordering::Relaxed)));
        // An interrupted mutation run may have left this directory behind.
        let _ = fs::remove_dir_all(&scratch);
        fs::create_dir_all(&scratch).with_context(|| format!("cannot create {}", scratch.display()))?;
        let (brief, reached) = (scratch.join("brief.json"), scratch.join("reached"));
        let out = if let [bug] = bugs { self.directory.join(bug) } else { scratch.clone() };
        let mut command = Command::new(self.program);
        command.args(case.arguments().split(' ')).args(["--jobs", "1", "--until-failure"]);
        command.arg("--brief").arg(&brief).arg("--out").arg(out);
        command.env(switch::BUG, bugs.join(",")).env(switch::REACHED, &reached);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let ended = command.spawn().and_then(|child| self.wait(child, limit_s));
        let (status, Usage { total_s, longest_s }) =
            ended.with_context(|| format!("cannot run {}", self.program.display()))?;
        let mut summary = fs::read(brief).ok().and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_else(|| {
            // A usage error means that there is no recording with this number.
            if case.method == Method::Kubernetes && status.code() == Some(campaign::Exit::USAGE.code().into()) {
                return RunSummary::default();
            }
            let failure = if longest_s > limit_s {
                Some(HANG)
            } else {
                (total_s <= CASE_LIMIT_FACTOR * limit_s).then_some(CRASH)
            };
            RunSummary { trials: 1, failed: failure.into_iter().map(String::from).collect(), ..RunSummary::default() }
        });
        summary.cpu_s = summary.cpu_s.max(total_s);
        let reached = switch::reached(&reached);
        // A dying worker may still write there, and what it leaves does no harm.
        let _ = fs::remove_dir_all(&scratch);
        Ok(Run { summary, reached, longest_s })
    }

    /// Waits for a process, and kills it at the limit. Its workers end with it.
    fn wait(&self, mut child: Child, limit_s: f64) -> std::io::Result<(ExitStatus, Usage)> {
        let limit = Rlimit { current: Some(MEMORY_BYTES), maximum: Some(MEMORY_BYTES) };
        // This fails if the limit is lower already.
        let _ = prlimit(Some(Pid::from_child(&child)), Resource::Data, limit);
        let (mut usage, mut measured, mut progressed) = (Usage::default(), Instant::now(), Instant::now());
        loop {
            thread::sleep(POLL_INTERVAL);
            let mut waited_s = self.children_s.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(status) = child.try_wait()? {
                let before_s = std::mem::replace(&mut *waited_s, cpu_s(std::process::id()).1);
                return Ok((status, Usage { total_s: usage.total_s.max(*waited_s - before_s), ..usage }));
            }
            if measured.elapsed() < MEASURE_INTERVAL {
                continue;
            }
            measured = Instant::now();
            let now = Usage::of(child.id());
            if now.total_s > usage.total_s {
                (usage.total_s, progressed) = (now.total_s, measured);
            }
            usage.longest_s = usage.longest_s.max(now.longest_s).max(progressed.elapsed().as_secs_f64());
            if usage.longest_s > limit_s || usage.total_s > CASE_LIMIT_FACTOR * limit_s {
                child.kill()?;
            }
        }
    }
}

/// The CPU time of a process and its descendants. Unlike wall time, it does not depend on the machine's load.
#[derive(Default)]
struct Usage {
    total_s: f64,
    /// The highest CPU time of a single process, or the longest time without progress.
    longest_s: f64,
}

impl Usage {
    fn of(pid: u32) -> Self {
        let (own_s, waited_s) = cpu_s(pid);
        let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let children: String = threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok()).collect();
        let add = |a: Self, b: Self| Self { total_s: a.total_s + b.total_s, longest_s: a.longest_s.max(b.longest_s) };
        children
            .split_whitespace()
            .filter_map(|it| it.parse().ok())
            .map(Self::of)
            .fold(Self { total_s: own_s + waited_s, longest_s: own_s }, add)
    }
}

/// Returns the CPU seconds of a process, and those of the children that it has waited for.
fn cpu_s(pid: u32) -> (f64, f64) {
    let (own, children) = campaign::process_cpu(pid).unwrap_or_default();
    (own.as_secs_f64(), children.as_secs_f64())
}
