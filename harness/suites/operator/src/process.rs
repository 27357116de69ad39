//! Runs each simulation in a process of its own.
//!
//! An operator is somebody else's program. What it keeps in statics must not reach the next run, and hash tables that
//! are seeded by an address (ahash's, which kube-rs uses) must be the same each time. So every run gets a new process,
//! and the kernel is asked to turn off address space randomization.

use crate::Subject;
use crate::run::{self, Ran};
use crate::trials::Plan;
use crate::users::Step;
use nix::sys::personality::{self, Persona};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Time limit of a run. A run takes a second, so one that reaches the limit hangs.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Interval between checks whether a run has ended.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// A single run, as it is passed to its process.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct One {
    plan: Plan,
    /// The file for the result. Standard output is left to the operator.
    into: PathBuf,
}

/// Parses the argument of a process that is to do a single run. Returns `None` for any other argument.
pub fn of(argument: &str) -> Option<One> {
    serde_json::from_str(argument).ok()
}

impl One {
    /// Does the run in this process and writes its result to the file.
    pub fn play(&self, subject: Subject, steps: Arc<[Step]>) -> ExitCode {
        let ran = run::run(subject, steps, &self.plan.strikes, self.plan.seed);
        let written =
            serde_json::to_vec(&ran).map_err(std::io::Error::from).and_then(|text| fs::write(&self.into, text));
        if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// Turns off address space randomization for all processes that this one starts from now on, if the system allows it.
pub fn fix_addresses() {
    let fixed = personality::get().and_then(|persona| personality::set(persona | Persona::ADDR_NO_RANDOMIZE));
    if let Err(error) = fixed {
        eprintln!("warning: cannot disable address space randomization ({error}); trials may not be reproducible");
    }
}

/// The way in which a run's process ended.
#[derive(Debug)]
pub enum Ended {
    /// It ended normally, with this result.
    Ran(Box<Ran>),
    /// It crashed or hung because of the operator; the text says how.
    Broke(String),
}

/// Runs a plan in a process of its own.
///
/// # Errors
/// The simulation itself panicked, or the machine is out of resources.
pub fn run(plan: &Plan) -> Result<Ended, String> {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let into = std::env::temp_dir().join(format!("operator-{}-{number}.json", std::process::id()));
    let one = One { plan: plan.clone(), into: into.clone() };
    let ended = serde_json::to_string(&one).map_err(|error| error.to_string()).and_then(|argument| wait(&argument));
    let text = fs::read(&into);
    drop(fs::remove_file(&into));
    let seed = plan.seed;
    match (ended, text) {
        (Ok(None), Ok(text)) => {
            let ran = serde_json::from_slice::<Result<Ran, String>>(&text).map_err(|error| error.to_string())?;
            ran.map(|ran| Ended::Ran(Box::new(ran)))
        }
        (Ok(None), Err(error)) => Err(format!("the process of seed {seed} wrote no result: {error}")),
        (Ok(Some(broke)), _) => Ok(Ended::Broke(broke)),
        (Err(why), _) => Err(format!("seed {seed}: {why}")),
    }
}

/// Starts this program with an argument and waits for its end. Returns a description of the failure if it crashed or
/// hung.
fn wait(argument: &str) -> Result<Option<String>, String> {
    let program = std::env::current_exe().map_err(|error| format!("cannot start the operator's process: {error}"))?;
    let mut child = Command::new(program)
        .arg(argument)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .map_err(|error| format!("cannot start the operator's process: {error}"))?;
    let begun = Instant::now();
    loop {
        match child.try_wait() {
            Ok(Some(status)) if status.success() => return Ok(None),
            Ok(Some(status)) => return Ok(Some(format!("the operator's process died: {status}"))),
            Ok(None) if begun.elapsed() < TIMEOUT => thread::sleep(LOOK_EVERY),
            Ok(None) => {
                drop(child.kill());
                drop(child.wait());
                return Ok(Some(format!(
                    "no result after {} s: the operator may be in a loop that never awaits",
                    TIMEOUT.as_secs()
                )));
            }
            Err(error) => return Err(format!("cannot wait for the operator's process: {error}")),
        }
    }
}
