//! The containerd process, which outlives the agent that started it.

use super::{ContainerdConfig, StartError, socket};
use crate::files;
use linux::Linux;
use linux::processes::{Daemon, Exit, Process, Program};
use rt::fs;
use rt::net::UnixStream;
use rt::time::sleep;
use std::sync::Arc;
use std::time::Duration;

/// File name of the configuration.
pub(super) const CONFIG: &str = "config.toml";
/// File that names the process that was started last.
const PROCESS_FILE: &str = "process";
/// Interval between checks whether containerd has exited.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks while waiting for the process to exit.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time to stop before containerd is killed. Containers are not affected.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Size above which the log is emptied.
const MAX_LOG_BYTES: u64 = 10 << 20;
/// Size of the log's tail that is searched for the reason why containerd exited.
const LOG_TAIL_BYTES: usize = 4096;

pub(super) fn config_path(dir: &str) -> String {
    format!("{dir}/{CONFIG}")
}

fn log_path(dir: &str) -> String {
    format!("{dir}/containerd.log")
}

/// A supervisor of containerd: starts it, and restarts it when it exits.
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
        let daemon = Daemon::new(Arc::clone(&linux.processes), program, &format!("{run_dir}/{PROCESS_FILE}"));
        Self { dir, run_dir, daemon }
    }

    pub(super) fn process(&self) -> Option<Process> {
        self.daemon.process()
    }

    pub(super) fn log(&self) -> String {
        log_path(&self.dir)
    }

    /// Finds the process or starts it. With `restart`, restarts a running process so that it rereads its configuration.
    pub(super) async fn start(&self, restart: bool) -> Result<(), StartError> {
        if restart {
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
            // containerd may be running although its process file is lost.
            None => UnixStream::connect(&socket(&self.run_dir)).await.is_ok(),
        }
    }

    async fn spawn(&self) -> Result<(), StartError> {
        self.daemon.start().await.map_err(|error| StartError::Containerd(error.to_string()))
    }

    /// Stops the process if it runs. Its containers keep running.
    pub(super) async fn stop(&self) {
        self.daemon.find().await;
        self.daemon.stop(STOP_TIMEOUT).await;
    }

    /// Returns whether `process` is still the current containerd and running.
    pub(super) async fn is_still(&self, process: Option<Process>) -> bool {
        self.process() == process && self.is_running().await
    }

    /// Restarts containerd whenever it was killed. Returns its last log line once it exits by itself.
    pub(super) async fn keep_until_it_fails(&self) -> String {
        loop {
            while self.is_running().await {
                sleep(FAST_POLL_INTERVAL).await;
            }
            if matches!(self.daemon.exit().await, Some(Exit::Code(_))) {
                return self.last_log_line().await;
            }
            if let Err(error) = self.spawn().await {
                return error.to_string();
            }
        }
    }

    async fn last_log_line(&self) -> String {
        let log = files::tail(&self.log(), LOG_TAIL_BYTES).await.unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let last = log.trim_end().lines().next_back().unwrap_or("it exited without any output");
        format!("{last} (see {})", self.log())
    }

    /// Returns whether the process runs a program file that an upgrade has replaced. It would lack the upgrade's fixes,
    /// and might fail to start the new shim.
    async fn is_outdated(&self) -> bool {
        let Some(process) = self.process() else { return false };
        let program = fs::read_link(&format!("/proc/{}/exe", process.pid)).await.unwrap_or_default();
        match program.strip_suffix(" (deleted)") {
            Some(path) => fs::metadata(path).await.is_ok(),
            None => false,
        }
    }

    /// Restarts containerd whenever it exits or is upgraded.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            sleep(POLL_INTERVAL).await;
            let is_outdated = self.is_outdated().await;
            if is_outdated {
                self.daemon.stop(STOP_TIMEOUT).await;
            }
            if is_outdated || !self.is_running().await {
                let cause = if is_outdated { "was upgraded" } else { "exited" };
                tracing::warn!("containerd {cause}; restarting it while containers keep running");
                if let Err(error) = self.spawn().await {
                    tracing::warn!(%error, "cannot restart containerd");
                }
            }
            self.daemon.trim_log(MAX_LOG_BYTES).await;
        }
    }
}
