//! Runs one job in a process of its own.
//!
//! A worker is this program, started as `PROGRAM worker TYPE`. Its standard input is a socket, on which it reads the
//! job and writes the response, each as a line of JSON. A new process for each job keeps the global state of libraries,
//! such as tokio's random number generator, from passing between simulations.
//!
//! **Invariant:** a worker's process group ends with its job (`a_job_leaves_no_process_behind`). It also ends with the
//! runner, even if that is killed (`workers_end_with_a_run_that_is_killed`).

use anyhow::Context;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, getpid, kill_process, kill_process_group, waitid};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::type_name;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Barrier, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

/// The first argument of a worker.
const ARGUMENT: &str = "worker";

/// Interval between checks whether a job is cancelled, too short for a person to notice.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Limits on the start of standard error that explains a worker's death: the location of a panic, and its message.
const MAX_STDERR_LINES: usize = 3;
const MAX_STDERR_BYTES: u64 = 4096;

/// Timeout for the end of a dead worker's standard error, which a process outside its group may hold open.
const STDERR_TIMEOUT: Duration = Duration::from_secs(5);

/// Work for a worker process. Its standard output is discarded.
pub trait Job: Serialize + DeserializeOwned + Send + 'static {
    /// The result of the work.
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// Time between SIGTERM and SIGKILL for a job that is cancelled and has to clean up. If zero, it gets no SIGTERM.
    const GRACE_PERIOD: Duration = Duration::ZERO;

    /// True to show the worker's standard error. Otherwise its first lines only explain the worker's death.
    const SHOWS_STDERR: bool = false;

    /// Prepares the worker while it has only one thread, as entering a user namespace requires.
    ///
    /// # Errors
    /// The same as those of [`Job::run`], which is then skipped.
    fn prepare(&self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Does the work.
    ///
    /// # Errors
    /// An error reaches the runner as text, like the worker's death.
    fn run(&self) -> anyhow::Result<Self::Output>;

    /// Returns the wall-clock time after which the job counts as hung.
    fn timeout(&self) -> Duration;
}

/// The output of a job, or a sentence on how its worker failed, died or hung.
pub type Outcome<J> = Result<<J as Job>::Output, String>;

/// Runs a job and exits, if this process is a worker for jobs of this type. Otherwise does nothing.
pub fn serve<J: Job>() {
    if !std::env::args_os().skip(1).eq([ARGUMENT, type_name::<J>()]) {
        return;
    }
    match respond::<J>() {
        Ok(()) => std::process::exit(0),
        Err(error) => {
            anstream::eprintln!("error: {error:#}");
            kill_own_group()
        }
    }
}

fn respond<J: Job>() -> anyhow::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut line = String::new();
    BufReader::new(&socket).read_line(&mut line)?;
    let job: J = serde_json::from_slice(line.as_bytes()).context("cannot parse the job")?;
    let prepared = job.prepare();
    end_with_runner(socket.try_clone()?, J::GRACE_PERIOD);
    let outcome: Outcome<J> = prepared.and_then(|()| job.run()).map_err(|error| format!("{error:#}"));
    Ok(send(&socket, &outcome)?)
}

fn send(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    socket.write_all(&line)
}

/// Ends this worker's process group once the runner closes the socket.
fn end_with_runner(mut socket: UnixStream, grace_period: Duration) {
    // If the thread started beside the job, the addresses of the job's memory would differ from run to run.
    let started = Arc::new(Barrier::new(2));
    let barrier = Arc::clone(&started);
    thread::spawn(move || {
        barrier.wait();
        // The runner sends nothing more, so this returns only when the socket is closed.
        let _ = socket.read_exact(&mut [0]);
        if !grace_period.is_zero() && kill_process(getpid(), Signal::TERM).is_ok() {
            thread::sleep(grace_period);
        }
        kill_own_group()
    });
    started.wait();
}

fn kill_own_group() -> ! {
    // This fails only if no runner started the process, which then leads no group.
    let _ = kill_process_group(getpid(), Signal::KILL);
    std::process::exit(1)
}

/// Runs a job in a new worker, and waits for it. Jobs use this for further simulations.
///
/// # Errors
/// Fails if the worker cannot start, or fails, dies or hangs.
pub fn call<J: Job>(job: &J) -> anyhow::Result<J::Output> {
    let (outcome, _) = supervise(command::<J>()?, job, &|| false)?;
    outcome.map_err(anyhow::Error::msg)
}

/// Returns the command that starts a worker.
pub(crate) fn command<J: Job>() -> anyhow::Result<Command> {
    // Read once, because the system reports another path after a build has replaced the file.
    static PROGRAM: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::current_exe().ok());
    let mut command = Command::new(PROGRAM.as_ref().context("cannot find the path of this program")?);
    // Hints from the worker then name the program as the user called it.
    command.arg0(std::env::args_os().next().unwrap_or_default()).args([ARGUMENT, type_name::<J>()]);
    Ok(command)
}

/// Runs a job in a worker, and returns its outcome and CPU time. Fails if the worker cannot start.
pub(crate) fn supervise<J: Job>(
    mut command: Command,
    job: &J,
    is_cancelled: &dyn Fn() -> bool,
) -> anyhow::Result<(Outcome<J>, Duration)> {
    let (socket, worker_socket) = UnixStream::pair().context("cannot create a socket for a worker")?;
    socket.set_read_timeout(Some(POLL_INTERVAL))?;
    socket.set_write_timeout(Some(job.timeout().max(POLL_INTERVAL)))?;
    // With a process group of its own, the worker does not get the terminal's Ctrl-C.
    command.process_group(0).stdin(OwnedFd::from(worker_socket)).stdout(Stdio::null());
    command.stderr(if J::SHOWS_STDERR { Stdio::inherit() } else { Stdio::piped() });
    let mut child = command.spawn().context("cannot start a worker")?;
    // The command holds the worker's end of the socket open.
    drop(command);
    let stderr = child.stderr.take().map(read_start);
    let response = exchange(&socket, &child, job, is_cancelled);
    let cpu = process_cpu(child.id()).map_or(Duration::ZERO, |(own, children)| own + children);
    // The worker has not been waited for, so no other process can have its ID. It may have exited already.
    let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    let status = child.wait().context("cannot wait for a worker")?;
    Ok((response.unwrap_or_else(|| Err(describe_death(status, stderr))), cpu))
}

/// Sends the job and waits for the response. Returns `None` if the worker dies first.
fn exchange<J: Job>(
    socket: &UnixStream,
    child: &Child,
    job: &J,
    is_cancelled: &dyn Fn() -> bool,
) -> Option<Outcome<J>> {
    let started = Instant::now();
    match send(socket, job) {
        Ok(()) => {}
        Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => return None,
        Err(error) => return Some(Err(format!("cannot send the job: {error}"))),
    }
    let mut reader = BufReader::new(socket);
    let mut line = Vec::new();
    while !is_cancelled() && started.elapsed() < job.timeout() {
        // The socket stays open after the worker's death if one of its children has inherited it.
        let was_running = is_running(child);
        match reader.read_until(b'\n', &mut line) {
            Ok(_) if line.ends_with(b"\n") => {
                let invalid = |error| Err(format!("cannot parse the worker's response: {error}"));
                return Some(serde_json::from_slice(&line).unwrap_or_else(invalid));
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock && was_running => {}
            Ok(_) | Err(_) => return None,
        }
    }
    if !J::GRACE_PERIOD.is_zero() {
        // Whatever the result, the worker is killed next.
        let closed = socket.shutdown(Shutdown::Write).and_then(|()| socket.set_read_timeout(Some(J::GRACE_PERIOD)));
        let _ = closed.and_then(|()| reader.read_until(b'\n', &mut line));
    }
    Some(Err(format!("no response within {} s of wall-clock time", job.timeout().as_secs())))
}

/// Returns whether a child still runs, without reaping it.
fn is_running(child: &Child) -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    matches!(waitid(WaitId::Pid(Pid::from_child(child)), options), Ok(None))
}

/// Returns a channel for the start of a worker's standard error, and discards the rest.
fn read_start(mut stderr: ChildStderr) -> Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        // The text only adds to a message, so errors do not matter.
        let mut start = Vec::new();
        let _ = stderr.by_ref().take(MAX_STDERR_BYTES).read_to_end(&mut start);
        let _ = sender.send(start);
        let _ = io::copy(&mut stderr, &mut io::sink());
    });
    receiver
}

fn describe_death(status: ExitStatus, stderr: Option<Receiver<Vec<u8>>>) -> String {
    let how = match status.signal() {
        Some(signal) if signal == Signal::KILL.as_raw() => {
            "was killed by signal 9, probably for lack of memory; lower --jobs, or the size of the case".to_owned()
        }
        Some(signal) => format!("was killed by signal {signal}"),
        None => format!("exited with code {}", status.code().unwrap_or_default()),
    };
    let stderr = stderr.and_then(|it| it.recv_timeout(STDERR_TIMEOUT).ok()).unwrap_or_default();
    let stderr = String::from_utf8_lossy(&stderr);
    let lines: Vec<&str> = stderr.lines().map(str::trim).filter(|it| !it.is_empty()).take(MAX_STDERR_LINES).collect();
    if lines.is_empty() { format!("the worker {how}") } else { format!("the worker {how}: {}", lines.join(" | ")) }
}

/// Returns the CPU time of a process, and that of the children that it has waited for, with the resolution of the
/// system's tick. Returns `None` once the process itself has been waited for.
pub fn process_cpu(pid: u32) -> Option<(Duration, Duration)> {
    /// Number of fields between the program's name and its user time (proc_pid_stat(5)).
    const FIELDS_BEFORE_CPU: usize = 11;
    let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The program's name, in parentheses, may contain any character.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(FIELDS_BEFORE_CPU);
    let tick_ns = 1_000_000_000 / rustix::param::clock_ticks_per_second();
    let mut time = || Some(Duration::from_nanos(fields.next()?.parse::<u64>().ok()? * tick_ns));
    Some((time()? + time()?, time()? + time()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    /// A job with a timeout in milliseconds, whose worker is a shell script.
    #[derive(Serialize, Deserialize)]
    struct Shell(u64);

    impl Job for Shell {
        type Output = u32;

        fn run(&self) -> anyhow::Result<u32> {
            unreachable!("the script responds")
        }

        fn timeout(&self) -> Duration {
            Duration::from_millis(self.0)
        }
    }

    fn run(script: &str, timeout_ms: u64, is_cancelled: bool) -> (Outcome<Shell>, Duration) {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("read job; {script}")]);
        supervise(command, &Shell(timeout_ms), &|| is_cancelled).unwrap()
    }

    #[test]
    fn the_outcome_says_how_a_worker_ended() {
        let outcome = |script| run(script, 600_000, false).0;
        assert_eq!(outcome(r#"echo noise; echo "{\"Ok\": $job}" >&0"#), Ok(600_000));
        assert_eq!(outcome("echo overflow >&2; exit 7"), Err("the worker exited with code 7: overflow".into()));
        assert!(outcome("kill -9 $$").unwrap_err().contains("signal 9, probably for lack of memory"));
        assert_eq!(outcome("exec 3<&0; sleep 600 & exit 3"), Err("the worker exited with code 3".into()));
        assert!(outcome("echo ? >&0").unwrap_err().starts_with("cannot parse the worker's response"));
    }

    #[test]
    fn a_silent_worker_ends_at_its_timeout_or_when_it_is_cancelled() {
        assert_eq!(run("sleep 600", 20, false).0, Err("no response within 0 s of wall-clock time".into()));
        assert!(run("sleep 600", 600_000, true).0.is_err());
    }

    #[test]
    fn a_job_leaves_no_process_behind() {
        let pid = run(r#"sleep 600 & echo "{\"Ok\": $!}" >&0; wait"#, 600_000, false).0.unwrap();
        let is_sleeping = || std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|it| !it.contains(") Z "));
        let mut attempts = 0..6_000;
        while is_sleeping() {
            assert!(attempts.next().is_some(), "process {pid} still runs");
            thread::sleep(Duration::from_millis(10));
        }
    }

    #[test]
    fn the_cpu_time_of_a_dead_worker_counts() {
        let (outcome, cpu) = run("n=0; while [ $n -lt 60000 ]; do n=$((n + 1)); done; exit 7", 600_000, false);
        assert!(outcome.is_err() && !cpu.is_zero());
    }

    #[test]
    fn a_worker_that_cannot_start_is_an_error() {
        assert!(supervise(Command::new("/nonexistent/worker"), &Shell(1), &|| false).is_err());
    }
}
