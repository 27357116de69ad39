//! Programs that the node agent starts: a container runtime, and helper commands whose output it reads.

mod daemon;
mod inheritance;
mod real;
mod run;
mod stat;

pub use daemon::Daemon;
pub use real::Real;
pub(crate) use run::{find, run};

use crate::BoxFuture;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

/// An interface for starting and controlling other processes.
pub trait Processes: Send + Sync {
    /// Starts a program and returns at once.
    ///
    /// # Errors
    /// `NotFound`, naming the program; `PermissionDenied`.
    fn start<'a>(&'a self, program: &'a Program) -> BoxFuture<'a, io::Result<Process>>;

    /// Runs a program to completion with `input` as its standard input, for at most `limit`.
    ///
    /// # Errors
    /// Those of [`start`](Self::start); `TimedOut` after `limit`, when the program is killed. A program that fails is
    /// not an error here.
    fn run<'a>(&'a self, program: &'a Program, input: &'a [u8], limit: Duration) -> BoxFuture<'a, io::Result<Output>>;

    /// Returns whether `process` is still running. Another process that has reused its PID does not count.
    fn is_running(&self, process: Process) -> BoxFuture<'_, bool>;

    /// Sends a signal.
    ///
    /// # Errors
    /// `NotFound` if `process` has exited, even if another process has reused its PID.
    fn signal(&self, process: Process, signal: Signal) -> BoxFuture<'_, io::Result<()>>;

    /// Returns the exit status of a process, or `None` while it is running.
    ///
    /// # Errors
    /// `NotFound` for a process that was started by an earlier agent and not by this one.
    fn exit(&self, process: Process) -> BoxFuture<'_, io::Result<Option<Exit>>>;
}

/// A program to start, with its arguments and environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// Path of the program, or a name that is looked up in `PATH` and the system directories.
    pub name: String,
    /// Arguments, without the program's name.
    pub arguments: Vec<String>,
    /// Environment variables, in addition to the few that every child gets from this process, such as `PATH`.
    pub environment: BTreeMap<String, String>,
    /// Working directory; that of this process if empty.
    pub folder: String,
    /// File to which output and errors are appended. If empty, both are discarded.
    pub log: String,
    /// Starts the program in a session of its own, so that it also outlives this process when a terminal closes.
    pub detached: bool,
}

/// Identity of a process until the next boot. The kernel reuses PIDs, but not with the same start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    pub pid: u32,
    /// Start time in the kernel's ticks since boot.
    pub started: u64,
}

/// A signal to send to a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGHUP: asks a process to reload its configuration.
    Hangup,
    /// SIGTERM: asks a process to exit.
    Terminate,
    /// SIGKILL: terminates a process unconditionally.
    Kill,
}

/// Exit status of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The process exited with this code.
    Code(i32),
    /// The process was terminated by this signal.
    Signal(i32),
}

/// Exit status and output of a finished program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    pub exit: Exit,
    /// Standard output.
    pub output: Vec<u8>,
    /// Standard error.
    pub errors: Vec<u8>,
}

impl Output {
    /// Returns the standard output if the program succeeded.
    ///
    /// # Errors
    /// The name `program`, the exit status and the standard error of a program that failed.
    pub fn success(self, program: &str) -> io::Result<Vec<u8>> {
        match self.exit {
            Exit::Code(0) => Ok(self.output),
            Exit::Code(_) | Exit::Signal(_) => {
                let errors = String::from_utf8_lossy(&self.errors);
                Err(io::Error::other(format!("{program}: {:?}: {}", self.exit, errors.trim())))
            }
        }
    }
}
