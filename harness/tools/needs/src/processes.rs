//! Real processes of tests.

use std::fs::{self, OpenOptions};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// A running program. Dropping it kills it, as `kill -9` does.
pub struct Process(Child);

impl Process {
    /// Starts a command, and appends its output to the file `log`.
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let output = || OpenOptions::new().create(true).append(true).open(log).expect("the log can be written");
        Self(command.stdin(Stdio::null()).stdout(output()).stderr(output()).spawn().expect("the program starts"))
    }

    /// Runs `program up` in `dir`, with the log `up.log`. The cluster is ready when this returns.
    pub fn up(program: &str, dir: &Path, flags: &str) -> Self {
        let log = dir.join("up.log");
        let earlier = fs::metadata(&log).map_or(0, |log| log.len() as usize);
        let process =
            Self::start(Command::new(program).arg("up").args(flags.split_whitespace()).current_dir(dir), &log);
        until(&format!("the cluster in {}", dir.display()), || {
            let printed = fs::read_to_string(&log).map_err(|error| error.to_string())?;
            printed[earlier..].contains("again to resume it.").then_some(()).ok_or(printed)
        });
        process
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A directory of one test. Dropping it removes it, unless the test has failed.
pub struct Directory(PathBuf);

impl Directory {
    /// Creates a directory below `parent` whose name is `name` and the ID of this process.
    pub fn new(parent: &str, name: &str) -> Self {
        let path = Path::new(parent).join(format!("{name}-{}", std::process::id()));
        fs::create_dir_all(&path).expect("the directory can be created");
        Self(path.canonicalize().expect("it exists"))
    }
}

impl std::ops::Deref for Directory {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("the test's files are in {}", self.0.display());
        } else {
            let _ = fs::remove_dir_all(&self.0);
        }
    }
}

/// Returns a shell command that runs in `home`, and uses this kubeconfig.
pub fn shell(line: &str, home: &Path, kubeconfig: &Path) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(home).stdin(Stdio::null()).env("HOME", home).env("KUBECONFIG", kubeconfig);
    command
}

/// Runs a command, and returns its standard output.
///
/// # Errors
/// Returns the exit status and all output of a command that has failed.
pub fn run(command: &mut Command) -> Result<String, String> {
    let Output { status, stdout, stderr } = command.output().expect("the program starts");
    let stdout = String::from_utf8_lossy(&stdout).into_owned();
    if status.success() { Ok(stdout) } else { Err(format!("{status}\n{stdout}{}", String::from_utf8_lossy(&stderr))) }
}

/// Waits until `attempt` succeeds, and returns its result.
pub fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(found) => return found,
            Err(why) => assert!(began.elapsed() < crate::TIMEOUT, "{what}: {why}"),
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// Returns distinct free ports; tests with different `number`s try different ones first. They are below the range that
/// the system uses for outgoing connections, one of which could otherwise take a port while the process is down.
pub fn free_ports(number: u32, count: usize) -> Vec<u16> {
    let candidates = (0..12_000).map(|step| 20_000 + (number.wrapping_mul(7).wrapping_add(step) % 12_000) as u16);
    // Held until all ports are found.
    let listeners = candidates.filter_map(|port| Some((port, TcpListener::bind(("127.0.0.1", port)).ok()?)));
    Vec::from_iter(listeners.take(count)).into_iter().map(|(port, _)| port).collect()
}
