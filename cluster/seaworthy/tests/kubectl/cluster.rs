//! A cluster in one process, which kubectl uses.

use needs::processes::{Directory, Process, free_ports, run, shell};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// The program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_seaworthy");

/// The directory of the charts and programs that use a cluster.
pub const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients");

/// Creates a directory for a test, and returns it with a number that no other test has.
pub fn place(name: &str) -> (Directory, u32) {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    needs::programs(&["kubectl"]);
    let number = std::process::id().wrapping_mul(101).wrapping_add(COUNT.fetch_add(1, Ordering::Relaxed));
    (Directory::new(env!("CARGO_TARGET_TMPDIR"), &format!("kubectl-{name}-{number}")), number)
}

/// A cluster in one process. Dropping it kills the process; its directory stays if the test fails.
pub struct Cluster {
    process: Option<Process>,
    dir: Directory,
    number: u32,
    arguments: String,
}

impl Cluster {
    /// Starts a cluster with two nodes, which are ready when this returns.
    pub fn start(name: &str) -> Self {
        let (dir, number) = place(name);
        let port = free_ports(number, 1)[0];
        let pods = format!("127.{}.0.0/16", 1 + number % 250);
        let arguments = format!("--hollow-nodes 2 --data-dir data --listen 127.0.0.1:{port} --pod-cidr {pods}");
        let mut cluster = Self { dir, number, arguments, process: None };
        cluster.restart();
        cluster
    }

    /// Kills the process as `kill -9` does.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Runs the same command again.
    pub fn restart(&mut self) {
        self.process = Some(Process::up(PROGRAM, &self.dir, &self.arguments));
    }

    /// Returns a shell command for this cluster.
    pub fn command(&self, line: &str) -> Command {
        let mut command = shell(line, &self.dir, &self.dir.join("data/kubeconfig"));
        command.env("SEAWORTHY", PROGRAM).env("CLIENTS", CLIENTS);
        command
    }

    /// Returns free ports for programs beside the cluster, next to its own.
    pub fn more_ports(&self, count: usize) -> Vec<u16> {
        free_ports(self.number, count)
    }

    /// Starts a program that runs until the result is dropped. Its output goes to `NAME.log`.
    pub fn spawn(&self, name: &str, line: &str) -> Process {
        Process::start(&mut self.command(&format!("exec env {line}")), &self.dir.join(format!("{name}.log")))
    }

    /// Runs a command, which must succeed, and returns its output.
    pub fn check(&self, line: &str) -> String {
        run(&mut self.command(line)).unwrap_or_else(|why| panic!("{line}: {why}"))
    }
}
