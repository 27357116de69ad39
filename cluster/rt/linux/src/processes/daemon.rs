//! A program that outlives the agent that started it, and that a later agent adopts.
//!
//! The process is recorded in a PID file, which belongs in a directory that is cleared on reboot.

use super::{Exit, Process, Processes, Program, Signal};
use rt::fs;
use rt::task::BoxFuture;
use rt::time::{Instant, sleep};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Interval between checks whether a signalled process has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum size of the PID file: a PID and a start time.
const MAX_PID_FILE_BYTES: usize = 100;
/// Separator between the PID file's name and the PID, in the file names of retired processes.
const RETIRED: &str = ".retired-";
const PID_FILE_MODE: u32 = 0o644;
const LOG_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o755;

/// A program, and the process that runs it.
pub struct Daemon {
    processes: Arc<dyn Processes>,
    program: Program,
    /// Path of the PID file of the last started process.
    note: String,
    process: Mutex<Option<Process>>,
}

impl Daemon {
    /// Creates the daemon of `program`, which runs in its own session. It is neither looked up nor started yet. `note`
    /// is the path of the PID file, whose directory is created if necessary.
    pub fn new(processes: Arc<dyn Processes>, program: Program, note: &str) -> Daemon {
        let program = Program { detached: true, ..program };
        Daemon { processes, program, note: note.to_owned(), process: Mutex::default() }
    }

    /// Returns the process that was found or started last.
    pub fn process(&self) -> Option<Process> {
        *rt::lock(&self.process)
    }

    /// Looks up the process in the PID file, which this agent or an earlier one wrote.
    pub fn find(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let note = fs::read(&self.note, MAX_PID_FILE_BYTES).await.unwrap_or_default();
            let found = match parse(&String::from_utf8_lossy(&note)) {
                Some(process) if self.processes.is_running(process).await => Some(process),
                _ => None,
            };
            *rt::lock(&self.process) = found;
        })
    }

    /// Returns whether the process is running.
    pub async fn is_running(&self) -> bool {
        let Some(process) = self.process() else { return false };
        // An exited child of this agent remains a zombie until its exit status is read.
        let has_ended = self.processes.exit(process).await.is_ok_and(|exit| exit.is_some());
        !has_ended && self.processes.is_running(process).await
    }

    /// Returns the exit status, if the process has exited and this agent started it.
    pub async fn exit(&self) -> Option<Exit> {
        self.processes.exit(self.process()?).await.ok().flatten()
    }

    /// Starts the program, even if it is already running, and writes the PID file.
    ///
    /// # Errors
    /// Fails if [`Processes::start`] does, or if the PID file cannot be written.
    pub fn start(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let process = self.processes.start(&self.program).await?;
            *rt::lock(&self.process) = Some(process);
            let unfinished = format!("{}.tmp", self.note);
            let text = format!("{} {}\n", process.pid, process.started);
            let noted = async {
                if let Some((folder, _)) = self.note.rsplit_once('/') {
                    fs::create_dir_all(folder, DIR_MODE).await?;
                }
                fs::write(&unfinished, text, PID_FILE_MODE).await?;
                fs::rename(&unfinished, &self.note).await
            };
            noted.await.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.note)))
        })
    }

    /// Lets the process keep running alongside the next one, as one of the [`predecessors`](Self::predecessors).
    ///
    /// # Errors
    /// Fails if the PID file cannot be renamed.
    pub async fn retire(&self) -> io::Result<()> {
        if let Some(process) = self.process() {
            fs::rename(&self.note, &format!("{}{RETIRED}{}", self.note, process.pid)).await?;
            *rt::lock(&self.process) = None;
        }
        Ok(())
    }

    /// Returns the retired processes that are still running, and removes the PID files of the others.
    pub fn predecessors(&self) -> BoxFuture<'_, Vec<Daemon>> {
        Box::pin(async move {
            let Some((folder, name)) = self.note.rsplit_once('/') else { return Vec::new() };
            let (entries, prefix) = (fs::read_dir(folder).await.unwrap_or_default(), format!("{name}{RETIRED}"));
            let mut running = Vec::new();
            for entry in entries.iter().filter(|entry| entry.name.starts_with(&prefix)) {
                let note = format!("{folder}/{}", entry.name);
                let daemon = Daemon::new(self.processes.clone(), self.program.clone(), &note);
                daemon.find().await;
                if daemon.process().is_some() {
                    running.push(daemon);
                } else {
                    // If it fails, the next call tries again.
                    let _ = fs::remove_file(&note).await;
                }
            }
            running
        })
    }

    /// Truncates the program's log if it has grown beyond `limit` bytes.
    pub fn trim_log(&self, limit: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let log = &self.program.log;
            if fs::metadata(log).await.is_ok_and(|log| log.length > limit) {
                // If it fails, the next call tries again.
                let _ = fs::write(log, "", LOG_MODE).await;
            }
        })
    }

    /// Sends SIGTERM, and kills the process after `limit`. Returns when it has exited.
    pub fn stop(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(process) = self.process() else { return };
            let began = Instant::now();
            // It may have just exited.
            let _ = self.processes.signal(process, Signal::Terminate).await;
            while self.is_running().await {
                sleep(EXIT_POLL_INTERVAL).await;
                if began.elapsed() >= limit {
                    let _ = self.processes.signal(process, Signal::Kill).await;
                }
            }
            *rt::lock(&self.process) = None;
        })
    }
}

fn parse(note: &str) -> Option<Process> {
    let (pid, started) = note.trim().split_once(' ')?;
    Some(Process { pid: pid.parse().ok()?, started: started.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::processes::Real;

    #[test]
    #[ignore = "needs setsid"]
    fn a_later_agent_finds_the_process_and_stops_it() {
        needs::programs(&["setsid"]);
        rt::task::block_on(async {
            let dir = tempfile::tempdir().unwrap();
            let note = format!("{}/note", dir.path().display());
            let arguments = vec!["1000".to_owned()];
            let program = Program { name: "sleep".to_owned(), arguments, ..Program::default() };
            let daemon = || Daemon::new(Arc::new(Real::default()), program.clone(), &note);
            let first = daemon();
            first.find().await;
            assert!(!first.is_running().await && first.exit().await.is_none());
            first.start().await.unwrap();
            let later = daemon();
            later.find().await;
            assert!(later.is_running().await && later.process() == first.process());
            // The process is a child of this test, which has to read its exit status.
            let ended = async {
                while first.is_running().await {
                    sleep(EXIT_POLL_INTERVAL).await
                }
            };
            tokio::join!(later.stop(Duration::from_secs(60)), ended);
            assert_eq!((later.process(), first.exit().await), (None, Some(Exit::Signal(15))));
            fs::remove_file(&note).await.unwrap();
        });
    }
}
