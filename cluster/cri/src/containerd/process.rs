//! The containerd process, which outlives the agent that started it.

use super::{ContainerdConfig, StartError, socket};
use crate::files;
use linux::Linux;
use linux::processes::{Daemon, Exit, Process, Program};
use rt::net::UnixStream;
use rt::time::sleep;
use std::sync::Arc;
use std::time::Duration;

/// File name of the configuration.
pub(super) const CONFIG: &str = "config.toml";
/// File that names the process that was started last.
const NOTE: &str = "process";
/// Interval of checks whether containerd has ended.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Interval of checks while something waits for the process to end.
const LOOK_SOON: Duration = Duration::from_millis(20);
/// Time to stop before containerd is killed. Containers are not affected.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// Size above which the log is emptied.
const LOG_BYTES: u64 = 10 << 20;
/// Size of the log's end that is searched for the reason why containerd ended.
const LAST_WORDS_BYTES: usize = 4096;

pub(super) fn config_path(dir: &str) -> String {
    format!("{dir}/{CONFIG}")
}

fn log_path(dir: &str) -> String {
    format!("{dir}/containerd.log")
}

/// A supervisor of containerd: starts it, and restarts it when it ends.
pub(super) struct Supervisor {
    dir: String,
    run_dir: String,
    daemon: Daemon,
}

impl Supervisor {
    pub(super) fn new(config: &ContainerdConfig, linux: &Linux) -> Self {
        let ContainerdConfig { dir, run_dir, .. } = config.clone();
        let program = Program {
            name: "containerd".to_owned(),
            arguments: vec!["--config".to_owned(), config_path(&dir), "--log-level".to_owned(), "warn".to_owned()],
            log: log_path(&dir),
            ..Program::default()
        };
        let daemon = Daemon::new(Arc::clone(&linux.processes), program, &format!("{run_dir}/{NOTE}"));
        Self { dir, run_dir, daemon }
    }

    pub(super) fn process(&self) -> Option<Process> {
        self.daemon.process()
    }

    pub(super) fn log(&self) -> String {
        log_path(&self.dir)
    }

    /// Finds the process or starts it. With `anew`, restarts a running process so that it reads its configuration
    /// again.
    pub(super) async fn start(&self, anew: bool) -> Result<(), StartError> {
        if anew {
            self.stop().await;
        } else {
            self.daemon.find().await;
        }
        if !self.is_running().await {
            self.spawn().await?;
        }
        Ok(())
    }

    async fn is_running(&self) -> bool {
        match self.process() {
            Some(_) => self.daemon.is_running().await,
            // containerd may answer although the note about its process is lost.
            None => UnixStream::connect(&socket(&self.run_dir)).await.is_ok(),
        }
    }

    async fn spawn(&self) -> Result<(), StartError> {
        self.daemon.start().await.map_err(|error| StartError::Containerd(error.to_string()))
    }

    /// Stops the process if it runs. Its containers keep running.
    pub(super) async fn stop(&self) {
        self.daemon.find().await;
        self.daemon.stop(STOP_LIMIT).await;
    }

    /// Returns whether `process` is still the current containerd and running.
    pub(super) async fn is_still(&self, process: Option<Process>) -> bool {
        self.process() == process && self.is_running().await
    }

    /// Restarts containerd whenever it was killed. Returns its last log line once it exits by itself.
    pub(super) async fn keep_until_it_fails(&self) -> String {
        loop {
            while self.is_running().await {
                sleep(LOOK_SOON).await;
            }
            if matches!(self.daemon.exit().await, Some(Exit::Code(_))) {
                return self.last_words().await;
            }
            if let Err(error) = self.spawn().await {
                return error.to_string();
            }
        }
    }

    async fn last_words(&self) -> String {
        let log = files::tail(&self.log(), LAST_WORDS_BYTES).await.unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let last = log.trim_end().lines().next_back().unwrap_or("it exited without any output");
        format!("{last} (see {})", self.log())
    }

    /// Restarts containerd whenever it ends.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            sleep(LOOK_EVERY).await;
            if !self.is_running().await {
                tracing::warn!("containerd exited; restarting it while containers keep running");
                if let Err(error) = self.spawn().await {
                    tracing::warn!(%error, "cannot restart containerd");
                }
            }
            self.daemon.trim_log(LOG_BYTES).await;
        }
    }
}
