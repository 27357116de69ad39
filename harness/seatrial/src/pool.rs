//! Runs trials in worker processes.
//!
//! ```text
//! seeds -> one thread per slot -> worker process: a job in, an answer out -> each(seed, Done)
//! ```
//!
//! Each job has a worker of its own, so that no global state of a library, such as tokio's random number generator,
//! passes from one simulation to the next. A worker's death is the result of its
//! seed, and does not end the run.
//!
//! **Invariant:** every seed that was handed out gets exactly one result
//! (`a_worker_that_dies_costs_its_seed_and_no_other`), unless the pool is stopped while it works on the seed
//! (`a_pool_that_is_stopped_leaves_at_once_and_says_nothing_of_what_it_was_at`).

use crate::machine;
use anyhow::Context;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{BufRead, BufReader, Read, Write};
use std::ops::ControlFlow;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Interval between checks whether the pool was stopped, too short for a person to notice.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Number of stderr lines that are kept to explain a worker's death: the place of a panic, and its message.
const KEPT_STDERR_LINES: usize = 3;

/// Does the work of a worker: answers the job that arrives as a line on standard input.
///
/// # Errors
/// Fails if a line is not a job, or if `attempt` fails. The worker ends then.
pub fn work<J: DeserializeOwned, T: Serialize>(attempt: impl FnOnce(&J) -> anyhow::Result<T>) -> anyhow::Result<()> {
    real::end_with_parent().context("cannot make this worker end with its parent")?;
    // No line means that the run was stopped before it had a job.
    let Some(line) = std::io::stdin().lock().lines().next() else { return Ok(()) };
    let job: J = serde_json::from_str(&line?).context("not a job")?;
    let mut output = std::io::stdout().lock();
    serde_json::to_writer(&mut output, &attempt(&job)?)?;
    writeln!(output)?;
    Ok(output.flush()?)
}

/// Has a job done by another process like this one, which ends with this one.
///
/// # Errors
/// Fails if that process cannot be started or gives no answer.
pub fn ask_another<J: Serialize, T: DeserializeOwned>(job: &J) -> anyhow::Result<T> {
    let program = std::env::current_exe().context("cannot find this program")?;
    let mut command = Command::new(program);
    command.args(std::env::args_os().skip(1)).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut worker = command.spawn().context("cannot start another worker")?;
    if let Some(mut jobs) = worker.stdin.take() {
        writeln!(jobs, "{}", serde_json::to_string(job)?)?;
    }
    let answer = worker.wait_with_output()?;
    serde_json::from_slice(&answer.stdout).context("another worker gave no answer")
}

/// The workers of a run.
#[derive(Clone, Copy, Debug)]
pub struct WorkerPool<'a> {
    /// Number of concurrent workers.
    pub slots: usize,
    /// Wall time after which a job counts as hung.
    pub hung_after: Duration,
    /// Stops the pool when it is set, at any time. Workers are killed, and the jobs that they were at have no result.
    pub stop: &'a AtomicBool,
}

/// CPU time that workers have spent on their jobs, user and system, including jobs over which they died or hung.
#[derive(Debug, Default)]
pub struct CpuTime(AtomicU64);

impl CpuTime {
    /// Returns the time so far, in nanoseconds.
    pub fn ns(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The result of a seed.
#[derive(Debug, PartialEq)]
pub enum JobResult<T> {
    Answered(T),
    /// The worker died, hung or sent an invalid answer; one sentence.
    Died(String),
}

/// Runs `jobs`, each under its seed, on the pool's workers. Calls `each` with every result, in any order but never
/// concurrently. Once `each` breaks, no further job is started, but the results of running jobs still arrive. Once the
/// pool is stopped, no more results arrive.
///
/// # Errors
/// Fails if a worker cannot be started at all.
pub fn run<J, T, I>(
    worker: impl Fn() -> Command + Sync,
    pool: WorkerPool<'_>,
    jobs: I,
    each: impl FnMut(u64, JobResult<T>) -> ControlFlow<()> + Send,
) -> std::io::Result<()>
where
    J: Serialize + Send,
    T: DeserializeOwned,
    I: IntoIterator<Item = (u64, J), IntoIter: Send>,
{
    run_metered(worker, pool, &CpuTime::default(), jobs, each)
}

/// Does the same, and measures the cost: whenever `each` is called, `cpu_time` includes that job. A job is taken from
/// `jobs` only when a worker is free for it, so jobs may depend on earlier results.
///
/// # Errors
/// Fails if a worker cannot be started at all.
pub fn run_metered<J, T, I>(
    worker: impl Fn() -> Command + Sync,
    pool: WorkerPool<'_>,
    cpu_time: &CpuTime,
    jobs: I,
    each: impl FnMut(u64, JobResult<T>) -> ControlFlow<()> + Send,
) -> std::io::Result<()>
where
    J: Serialize + Send,
    T: DeserializeOwned,
    I: IntoIterator<Item = (u64, J), IntoIter: Send>,
{
    let queue = Mutex::new(JobQueue { jobs: Some(jobs.into_iter()), each, failure: Ok(()) });
    std::thread::scope(|scope| {
        for _ in 0..pool.slots {
            scope.spawn(|| slot(&worker, pool, cpu_time, &queue));
        }
    });
    queue.into_inner().unwrap_or_else(PoisonError::into_inner).failure
}

/// The jobs and the results, shared by all slots.
struct JobQueue<I, E> {
    /// `None` once no further job is to be started.
    jobs: Option<I>,
    each: E,
    failure: std::io::Result<()>,
}

/// Runs one job after the other, each on a new worker, until none is left.
fn slot<J, T, I, E>(
    start: &impl Fn() -> Command,
    pool: WorkerPool<'_>,
    cpu_time: &CpuTime,
    queue: &Mutex<JobQueue<I, E>>,
) where
    J: Serialize,
    T: DeserializeOwned,
    I: Iterator<Item = (u64, J)>,
    E: FnMut(u64, JobResult<T>) -> ControlFlow<()>,
{
    let queue = || rt::lock(queue);
    loop {
        if pool.stop.load(Ordering::Relaxed) {
            return;
        }
        // A separate statement, so that the lock is released while the job runs.
        let taken = queue().jobs.as_mut().and_then(Iterator::next);
        let Some((seed, job)) = taken else { return };
        let mut at_work = match Worker::start(start()) {
            Ok(at_work) => at_work,
            Err(error) => {
                let mut queue = queue();
                queue.jobs = None;
                queue.failure = Err(error);
                return;
            }
        };
        let answered = at_work.ask::<J, T>(&job, pool);
        cpu_time.0.fetch_add(at_work.spent_ns(), Ordering::Relaxed);
        let done = match answered {
            Ok(None) => return,
            Ok(Some(answer)) => JobResult::Answered(answer),
            Err(why) => JobResult::Died(why),
        };
        let mut queue = queue();
        if (queue.each)(seed, done).is_break() {
            queue.jobs = None;
        }
    }
}

struct Worker {
    child: Child,
    jobs: ChildStdin,
    answers: Receiver<String>,
    said: Arc<Mutex<Vec<String>>>,
    /// Thread that reads stderr, and ends with it.
    listener: Option<JoinHandle<()>>,
    /// CPU time that the worker had used at the last check.
    cpu_ns: u64,
    /// True once the worker was waited for. Another process may have its ID then.
    gone: bool,
}

impl Worker {
    fn start(mut command: Command) -> std::io::Result<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (Some(jobs), Some(output), Some(errors)) = (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            unreachable!("all three streams are piped")
        };
        let (lines, answers) = mpsc::channel();
        std::thread::spawn(move || each_line(output, |line| lines.send(line).is_ok()));
        let said = Arc::new(Mutex::new(Vec::new()));
        let keep = Arc::clone(&said);
        let listener = std::thread::spawn(move || {
            each_line(errors, |line| {
                let mut kept = rt::lock(&keep);
                if kept.len() < KEPT_STDERR_LINES && !line.trim().is_empty() {
                    kept.push(line.trim().to_owned());
                }
                true
            });
        });
        Ok(Self { child, jobs, answers, said, listener: Some(listener), cpu_ns: 0, gone: false })
    }

    /// Sends a job and returns the answer, or `None` if the pool is stopped before there is one.
    fn ask<J, T>(&mut self, job: &J, pool: WorkerPool<'_>) -> Result<Option<T>, String>
    where
        J: Serialize,
        T: DeserializeOwned,
    {
        let job = serde_json::to_string(job).map_err(|error| format!("cannot serialize the job: {error}"))?;
        if writeln!(self.jobs, "{job}").and_then(|()| self.jobs.flush()).is_err() {
            return Err(self.death());
        }
        let asked = Instant::now();
        loop {
            match self.answers.recv_timeout(LOOK_EVERY.min(pool.hung_after)) {
                Ok(line) => {
                    let answer = serde_json::from_str(&line);
                    return answer.map(Some).map_err(|error| format!("cannot parse the worker's response: {error}"));
                }
                Err(_) if pool.stop.load(Ordering::Relaxed) => return Ok(None),
                Err(RecvTimeoutError::Timeout) if asked.elapsed() < pool.hung_after => {}
                Err(RecvTimeoutError::Timeout) => {
                    return Err(format!("no response within {} s of wall-clock time", pool.hung_after.as_secs()));
                }
                Err(RecvTimeoutError::Disconnected) => return Err(self.death()),
            }
        }
    }

    /// Returns the CPU time that the worker has used.
    fn spent_ns(&mut self) -> u64 {
        self.look();
        self.cpu_ns
    }

    fn look(&mut self) {
        if !self.gone {
            self.cpu_ns = machine::cpu_ns_of(self.child.id()).unwrap_or(0).max(self.cpu_ns);
        }
    }

    /// Describes how the worker, whose pipes are closed, has ended.
    fn death(&mut self) -> String {
        self.look();
        self.gone = true;
        let how = match self.child.wait() {
            Ok(status) => describe(status),
            Err(error) => format!("was lost: {error}"),
        };
        // All output has been read once stderr has ended. If the listener panicked, the lines that it had read are
        // still there.
        let _ = self.listener.take().map(JoinHandle::join);
        let said = rt::lock(&self.said);
        if said.is_empty() { format!("the worker {how}") } else { format!("the worker {how}: {}", said.join(" | ")) }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // The worker may have ended by itself, and errors make no difference here.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with code {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => "ended".to_owned(),
    }
}

fn each_line(from: impl Read, mut take: impl FnMut(String) -> bool) {
    for line in BufReader::new(from).split(b'\n') {
        let Ok(line) = line else { return };
        if !take(String::from_utf8_lossy(&line).into_owned()) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// Answers each job with the job itself, but dies on 3 and sends nonsense on 5.
    const WORKER: &str = r#"while read job; do
        [ "$job" = 3 ] && { echo "stack overflow" >&2; exit 7; }
        [ "$job" = 5 ] && { echo "?"; continue; }
        echo "$job"
    done"#;

    fn shell() -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", WORKER]);
        command
    }

    static NEVER: AtomicBool = AtomicBool::new(false);

    fn pool(slots: usize) -> WorkerPool<'static> {
        WorkerPool { slots, hung_after: Duration::from_secs(60), stop: &NEVER }
    }

    fn results(slots: usize, jobs: u64, stop_at: Option<u64>) -> BTreeMap<u64, JobResult<u64>> {
        let mut found = BTreeMap::new();
        run(shell, pool(slots), (0..jobs).map(|seed| (seed, seed)), |seed, done| {
            assert!(found.insert(seed, done).is_none(), "seed {seed} came twice");
            if Some(seed) == stop_at { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
        .expect("a shell");
        found
    }

    #[test]
    fn a_worker_that_dies_costs_its_seed_and_no_other() {
        for slots in [1, 3] {
            let found = results(slots, 8, None);
            assert_eq!(found.len(), 8);
            assert_eq!(found[&3], JobResult::Died("the worker exited with code 7: stack overflow".into()));
            assert!(matches!(&found[&5], JobResult::Died(why) if why.contains("cannot parse")));
            for seed in [0, 1, 2, 4, 6, 7] {
                assert_eq!(found[&seed], JobResult::Answered(seed));
            }
        }
    }

    #[test]
    fn a_worker_that_falls_silent_is_given_up() {
        let silent = || {
            let mut command = Command::new("sleep");
            command.arg("600");
            command
        };
        let impatient = WorkerPool { slots: 1, hung_after: Duration::from_millis(20), stop: &NEVER };
        let mut said = Vec::new();
        run(silent, impatient, [(4, 4)], |seed, done: JobResult<u64>| {
            said.push((seed, done));
            ControlFlow::Continue(())
        })
        .expect("a worker");
        assert_eq!(said, [(4, JobResult::Died("no response within 0 s of wall-clock time".into()))]);
    }

    #[test]
    fn each_job_has_a_worker_of_its_own() {
        let itself = || {
            let mut command = Command::new("sh");
            command.args(["-c", "while read job; do echo $$; done"]);
            command
        };
        let mut workers = Vec::new();
        run(itself, pool(1), [(1, 1), (2, 2)], |_, done: JobResult<u32>| {
            workers.push(done);
            ControlFlow::Continue(())
        })
        .expect("a shell");
        assert!(workers.len() == 2 && workers[0] != workers[1], "{workers:?}");
    }

    #[test]
    fn what_workers_spend_is_counted_also_when_they_die() {
        let busy = || {
            let mut command = Command::new("sh");
            // Each job takes some hundredths of a second, and the worker dies on the second one.
            command.args([
                "-c",
                r#"while read job; do
                n=0; while [ $n -lt 60000 ]; do n=$((n + 1)); done
                [ "$job" = 1 ] && exit 7
                echo "$job"
            done"#,
            ]);
            command
        };
        let cpu_time = CpuTime::default();
        let mut counted = Vec::new();
        run_metered(busy, pool(1), &cpu_time, (0..2).map(|seed| (seed, seed)), |_, _: JobResult<u64>| {
            counted.push(cpu_time.ns());
            ControlFlow::Continue(())
        })
        .expect("a shell");
        assert!(counted[0] > 0 && counted[1] > counted[0], "{counted:?}");
    }

    #[test]
    fn a_job_is_taken_only_when_a_worker_is_free_for_it() {
        let answered = AtomicU64::new(0);
        let jobs = (0..6).map(|seed| {
            assert_eq!(answered.load(Ordering::Relaxed), seed, "one worker takes one job at a time");
            (seed, 0)
        });
        run(shell, pool(1), jobs, |_, _: JobResult<u64>| {
            answered.fetch_add(1, Ordering::Relaxed);
            ControlFlow::Continue(())
        })
        .expect("a shell");
        assert_eq!(answered.into_inner(), 6);
    }

    #[test]
    fn nothing_is_begun_after_a_break() {
        assert_eq!(results(1, 8, Some(1)).len(), 2);
    }

    #[test]
    fn a_pool_that_is_stopped_leaves_at_once_and_says_nothing_of_what_it_was_at() {
        // Answers the first job, and hangs on the second one.
        let one = || {
            let mut command = Command::new("sh");
            command.args(["-c", r#"read job; echo "$job"; exec sleep 600"#]);
            command
        };
        let stop = AtomicBool::new(false);
        let mut said = Vec::new();
        let pool = WorkerPool { stop: &stop, ..pool(1) };
        run(one, pool, (0..8).map(|seed| (seed, seed)), |seed, done: JobResult<u64>| {
            stop.store(true, Ordering::Relaxed);
            said.push((seed, done));
            ControlFlow::Continue(())
        })
        .expect("a worker");
        assert_eq!(said, [(0, JobResult::Answered(0))]);
        let silent = WorkerPool { stop: &stop, ..pool };
        stop.store(false, Ordering::Relaxed);
        std::thread::scope(|scope| {
            // Returns without a result, whether or not the worker has begun by then.
            scope.spawn(|| stop.store(true, Ordering::Relaxed));
            let worker = || {
                let mut command = Command::new("sleep");
                command.arg("600");
                command
            };
            let each = |seed, _: JobResult<u64>| panic!("seed {seed} has a result");
            run(worker, silent, [(4, 4)], each).expect("a worker");
        });
    }

    #[test]
    fn a_worker_that_cannot_be_started_is_an_error() {
        let jobs = [(0, 0), (1, 1)];
        let missing = || Command::new("/nonexistent/worker");
        let each = |_, _: JobResult<u64>| panic!("there is no result");
        assert!(run(missing, pool(2), jobs, each).is_err());
    }
}
