//! The host of a test's processes: this machine, or a [`TestHost`] with simulated time.

use rt::process::Stream;
use rt::time::{Instant, Timestamp, sleep};
use simulator::{Environment, TestHost, World};
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

/// Timeout of every wait in simulated time. Leases expire after 15 s.
const SIMULATED_TIMEOUT: Duration = Duration::from_secs(90);

thread_local!(static HOST: RefCell<Option<TestHost>> = const { RefCell::new(None) });

/// Makes this module use a simulated host on the current thread, until it is dropped.
pub struct Simulation;

impl Simulation {
    pub fn start() -> Self {
        let logs = tracing_subscriber::fmt()
            .with_env_filter("madsim=off,mark=off,lead=off,effect=off,write=off,container=off,info");
        // Only the first test of the process succeeds in this.
        let _ = logs.with_ansi(false).without_time().with_writer(|| ProcessLog).try_init();
        assert!(HOST.replace(Some(TestHost::start())).is_none(), "a test has one simulation");
        Self
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        HOST.take();
    }
}

/// The standard error of the simulated process that is running.
struct ProcessLog;

impl Write for ProcessLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if World::current_host().is_some() { rt::log::Writer.write(bytes) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn is_simulated() -> bool {
    HOST.with_borrow(Option::is_some)
}

/// Runs a future to completion.
pub fn block_on<F: Future>(future: F) -> F::Output {
    HOST.with_borrow(|host| match host {
        Some(host) => host.block_on(future),
        None => rt::task::block_on(future),
    })
}

/// Runs a future beside the test.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    if is_simulated() {
        block_on(async { drop(rt::task::spawn("test", future)) });
    } else {
        thread::spawn(|| block_on(future));
    }
}

pub fn now() -> Instant {
    block_on(async { Instant::now() })
}

pub fn unix_seconds() -> i64 {
    block_on(async { Timestamp::now().unix_ns / 1_000_000_000 })
}

/// Sets the clock of the simulated host.
pub fn set_time(time: Timestamp) {
    simulated(|host| host.set_time(time));
}

/// Changes the simulated host.
pub fn simulated(change: impl FnOnce(&TestHost)) {
    HOST.with_borrow(|host| change(host.as_ref().unwrap()));
}

pub fn timeout() -> Duration {
    if is_simulated() { SIMULATED_TIMEOUT } else { needs::TIMEOUT }
}

/// Waits until a condition holds.
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = now();
    while !holds() {
        let waited = now() - began;
        assert!(waited < timeout(), "timed out waiting until {what}");
        // Most checks cost a TLS handshake.
        block_on(async { sleep((waited / 5).clamp(Duration::from_millis(50), Duration::from_secs(1))).await });
    }
}

/// Returns whether an address accepts connections.
pub fn accepts(address: &impl ToString) -> bool {
    block_on(async { rt::net::TcpStream::connect(&address.to_string()).await.is_ok() })
}

/// A process of `seaworthy`.
pub enum Process {
    Real(std::process::Child),
    Simulated(simulator::Child, [File; 2]),
}

impl Process {
    /// Starts a process whose standard output and error go to `files`. A simulated one ignores `program`.
    pub fn start(program: &Path, arguments: &str, directory: &Path, files: [File; 2]) -> Self {
        let arguments = arguments.split_whitespace().map(str::to_owned).collect();
        let directory = directory.to_str().unwrap().to_owned();
        let variables = [("XDG_DATA_HOME".to_owned(), directory.clone())].into();
        HOST.with_borrow(|host| {
            if let Some(host) = host {
                let main = seaworthy::cli::run_embedded(arguments);
                return Self::Simulated(host.execute(Environment { variables, directory }, main), files);
            }
            let [stdout, stderr] = files;
            let mut command = Command::new(program);
            command.args(arguments).current_dir(directory).stdin(Stdio::null()).stdout(stdout).stderr(stderr);
            Self::Real(command.env_remove("KUBECONFIG").env_remove("SEAWORTHY_TOKEN").envs(variables).spawn().unwrap())
        })
    }

    /// Brings the files of its output up to date.
    pub fn flush(&self) {
        let Self::Simulated(child, files) = self else { return };
        for (mut file, stream) in files.iter().zip([Stream::Output, Stream::Error]) {
            file.write_all(child.read(stream).as_bytes()).unwrap();
        }
    }

    pub fn kill(&mut self) {
        match self {
            Self::Real(child) => child.kill().unwrap(),
            Self::Simulated(child, _) => block_on(async { child.kill() }),
        }
        self.wait();
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        match self {
            Self::Real(child) => {
                let signal = format!("kill -TERM {}", child.id());
                assert!(Command::new("sh").args(["-c", &signal]).status().unwrap().success());
            }
            Self::Simulated(child, _) => block_on(async { child.terminate() }),
        }
    }

    pub fn has_exited(&mut self) -> bool {
        match self {
            Self::Real(child) => child.try_wait().unwrap().is_some(),
            Self::Simulated(child, _) => child.status().is_some(),
        }
    }

    /// Returns the exit code, or -1 after a signal.
    pub fn wait(&mut self) -> i32 {
        let code = match self {
            Self::Real(child) => child.wait().unwrap().code(),
            Self::Simulated(child, _) => block_on(child.wait()).code.map(i32::from),
        };
        self.flush();
        code.unwrap_or(-1)
    }
}
