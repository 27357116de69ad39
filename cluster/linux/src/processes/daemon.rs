//! A program that outlives the agent that started it, and that a later agent finds again.
//!
//! The process is noted in a file, which belongs in a folder that a reboot clears.

use super::{Exit, Process, Processes, Program, Signal};
use rt::fs;
use rt::task::BoxFuture;
use rt::time::{Instant, sleep};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Interval of checks whether a process that was told to stop has ended.
const LOOK_SOON: Duration = Duration::from_millis(20);
/// Maximum size of the PID file: a PID and a start time.
const NOTE_BYTES: usize = 100;
/// What follows the name of the note in those of retired processes, before their PIDs.
const RETIRED: &str = ".retired-";
const NOTE_MODE: u32 = 0o644;
const LOG_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o755;

/// A program, and the process that runs it.
pub struct Daemon {
    processes: Arc<dyn Processes>,
    program: Program,
    /// Path of the file that names the process that was started last.
    note: String,
    process: Mutex<Option<Process>>,
}

impl Daemon {
    /// Creates the daemon of `program`, which is started in a session of its own. It is neither looked up nor started
    /// yet. `note` is the path of a file, whose folder is created if necessary.
    pub fn new(processes: Arc<dyn Processes>, program: Program, note: &str) -> Daemon {
        let program = Program { detached: true, ..program };
        Daemon { processes, program, note: note.to_owned(), process: Mutex::default() }
    }

    /// Returns the process that was found or started last.
    pub fn process(&self) -> Option<Process> {
        *rt::lock(&self.process)
    }

    /// Looks up the process that was noted last, by this agent or an earlier one.
    pub fn find(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let note = fs::read(&self.note, NOTE_BYTES).await.unwrap_or_default();
            let found = match parse(&String::from_utf8_lossy(&note)) {
                Some(process) if self.processes.is_running(process).await => Some(process),
                _ => None,
            };
            *rt::lock(&self.process) = found;
        })
    }

    /// Returns whether the process runs.
    pub async fn is_running(&self) -> bool {
        let Some(process) = self.process() else { return false };
        // A child of this agent that has ended remains as a zombie until its exit status is read.
        let has_ended = self.processes.exit(process).await.is_ok_and(|exit| exit.is_some());
        !has_ended && self.processes.is_running(process).await
    }

    /// Returns how the process has ended, if it has and this agent started it.
    pub async fn exit(&self) -> Option<Exit> {
        self.processes.exit(self.process()?).await.ok().flatten()
    }

    /// Starts the program, whether or not it runs already, and notes its process.
    ///
    /// # Errors
    /// Those of [`Processes::start`], and those of writing the note.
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
                fs::write(&unfinished, text, NOTE_MODE).await?;
                fs::rename(&unfinished, &self.note).await
            };
            noted.await.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.note)))
        })
    }

    /// Lets the process run on beside the next one, as one of the [`predecessors`](Self::predecessors).
    ///
    /// # Errors
    /// Those of renaming the note.
    pub async fn retire(&self) -> io::Result<()> {
        if let Some(process) = self.process() {
            fs::rename(&self.note, &format!("{}{RETIRED}{}", self.note, process.pid)).await?;
            *rt::lock(&self.process) = None;
        }
        Ok(())
    }

    /// Returns the processes that were retired and still run, and forgets the others.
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

    /// Empties the program's log if it has grown beyond `limit` bytes.
    pub fn trim_log(&self, limit: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let log = &self.program.log;
            if fs::metadata(log).await.is_ok_and(|log| log.length > limit) {
                // If it fails, the next look tries again.
                let _ = fs::write(log, "", LOG_MODE).await;
            }
        })
    }

    /// Asks the process to end, and kills it after `limit`. Returns when it has ended.
    pub fn stop(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(process) = self.process() else { return };
            let began = Instant::now();
            // It may have ended just now.
            let _ = self.processes.signal(process, Signal::Terminate).await;
            while self.is_running().await {
                sleep(LOOK_SOON).await;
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
    fn a_later_agent_finds_the_process_and_ends_it() {
        needs::programs(&["setsid"]);
        rt::task::block_on(async {
            let note = std::env::temp_dir().join(format!("daemon-{}", std::process::id()));
            let note = note.to_string_lossy().into_owned();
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
                    sleep(LOOK_SOON).await
                }
            };
            tokio::join!(later.stop(Duration::from_secs(60)), ended);
            assert_eq!((later.process(), first.exit().await), (None, Some(Exit::Signal(15))));
            fs::remove_file(&note).await.unwrap();
        });
    }
}
