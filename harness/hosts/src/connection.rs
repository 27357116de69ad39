//! The connection to an agent. Each message is a line of JSON, followed by `size` bytes.

use crate::timeline::monotonic_ns;
use crate::{Lease, lock};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// The agent's modules, each after those that it imports.
const MODULES: [(&str, &str); 9] = [
    ("channel", include_str!("../agent/channel.py")),
    ("system", include_str!("../agent/system.py")),
    ("journal", include_str!("../agent/journal.py")),
    ("facts", include_str!("../agent/facts.py")),
    ("namespaces", include_str!("../agent/namespaces.py")),
    ("programs", include_str!("../agent/programs.py")),
    ("slowness", include_str!("../agent/slowness.py")),
    ("leases", include_str!("../agent/leases.py")),
    ("agent", include_str!("../agent/agent.py")),
];
/// Loads the modules from the first line of the input. Must not contain single quotes, because it is single-quoted.
const LOADER: &str = concat!(
    r#"import sys,json;sys.version_info<(3,9) and sys.exit("python3 is older than 3.9");"#,
    r#"[exec(compile(s,n,"exec"),vars(sys.modules.setdefault(n,type(sys)(n))))"#,
    r#" for n,s in json.loads(sys.stdin.buffer.readline())];sys.modules["agent"].main()"#
);
/// The agent's first line. A login script may print others before it.
const GREETING: &[u8] = b"seatrial agent\n";
/// Disables connection sharing, which would outlive a reboot of the host, and forwarding of the user's keys.
const SSH_OPTIONS: [&str; 6] = [
    "-T",
    "-oBatchMode=yes",
    "-oConnectTimeout=20",
    "-oControlPath=none",
    "-oForwardAgent=no",
    "-oClearAllForwardings=yes",
];
/// Timeout for an agent's response. The agent allows its own commands two minutes.
pub(crate) const AGENT_TIMEOUT: Duration = Duration::from_secs(150);
/// Capacity of the message queue in each direction: enough for many seconds.
const BACKLOG: usize = 4096;
/// Limits of a message's line and data, and of the error output that is kept.
const MAX_LINE_BYTES: u64 = 1 << 16;
const MAX_DATA_BYTES: usize = 64 << 20;
const MAX_ERROR_BYTES: usize = 4096;

/// The transport to an agent.
#[derive(Clone, Debug)]
pub(crate) enum Route {
    Local,
    /// The arguments of `ssh`, up to the destination.
    Ssh(Vec<String>),
}

/// A message from an agent.
#[derive(Debug, Deserialize)]
pub(crate) struct Message {
    /// The host's monotonic clock.
    pub(crate) at_ns: i64,
    /// The testbed's monotonic clock.
    #[serde(skip, default = "monotonic_ns")]
    pub(crate) received_ns: i64,
    size: usize,
    #[serde(skip)]
    pub(crate) data: Vec<u8>,
    #[serde(flatten)]
    pub(crate) kind: Kind,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub(crate) enum Kind {
    Ready,
    Pong { sent_ns: i64 },
    Clock { offset_ns: i64 },
    Response { call: u64, found: bool, error: Option<String> },
    Data { stream: u64 },
    Started { process: String },
    Lines { process: String },
    Ended { process: String, status: i32, expected: bool },
    Injected { lease: Lease },
    Healed { lease: Lease },
    Rebooting,
    Failed { cause: String },
}

/// A running agent. It exits when all request senders are dropped.
#[derive(Debug)]
pub(crate) struct Connection {
    child: Child,
    pub(crate) requests: SyncSender<Vec<u8>>,
    pub(crate) messages: Receiver<Message>,
    errors: Arc<Mutex<Vec<u8>>>,
    /// A channel that disconnects when the agent's error output has been read to its end.
    errors_read: Receiver<()>,
}

impl Route {
    fn command(&self) -> Command {
        match self {
            Self::Local => {
                let mut command = Command::new("python3");
                command.args(["-ISBc", LOADER]);
                command
            }
            Self::Ssh(arguments) => {
                let mut command = Command::new("ssh");
                command.args(SSH_OPTIONS).args(arguments);
                command.arg(format!(r#"sudo -n python3 -ISBc '{LOADER}' "$SSH_CONNECTION""#));
                command
            }
        }
    }

    /// Runs an agent for a single request.
    pub(crate) fn ask<T: DeserializeOwned>(&self, request: Value) -> Result<T, String> {
        let (connection, answer) = self.connect(request)?;
        connection.finish(AGENT_TIMEOUT).map(|()| answer)
    }

    /// Starts an agent, and returns its response to the first request.
    pub(crate) fn connect<T: DeserializeOwned>(&self, request: Value) -> Result<(Connection, T), String> {
        let mut command = self.command();
        let program = command.get_program().display().to_string();
        let connection = Connection::spawn(&mut command).map_err(|error| format!("cannot run {program}: {error}"))?;
        // If the agent has exited, its error output has the reason.
        let _ = connection.requests.send([format!("{}\n", json!(MODULES)).into_bytes(), encode(request, &[])].concat());
        let (cause, timeout) = match connection.messages.recv_timeout(AGENT_TIMEOUT) {
            Ok(message) => match serde_json::from_slice(&message.data) {
                Ok(answer) => return Ok((connection, answer)),
                Err(error) => (format!("the agent's answer is invalid: {error}"), AGENT_TIMEOUT),
            },
            Err(RecvTimeoutError::Disconnected) => (format!("{program} ended without an answer"), AGENT_TIMEOUT),
            Err(RecvTimeoutError::Timeout) => (format!("{program} does not answer"), Duration::ZERO),
        };
        Err(connection.finish(timeout).err().unwrap_or(cause))
    }
}

impl Connection {
    fn spawn(command: &mut Command) -> io::Result<Self> {
        // In a process group of its own, the agent survives signals to the testbed's group, and cleans up.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        let mut child = command.spawn()?;
        let pipes = child.stdin.take().zip(child.stdout.take()).zip(child.stderr.take());
        let ((mut stdin, stdout), mut stderr) = pipes.expect("all three are piped");
        let (requests, outgoing) = mpsc::sync_channel::<Vec<u8>>(BACKLOG);
        thread::spawn(move || outgoing.iter().try_for_each(|request| stdin.write_all(&request)));
        let (incoming, messages) = mpsc::sync_channel(BACKLOG);
        thread::spawn(move || receive(BufReader::new(stdout), &incoming));
        let errors: Arc<Mutex<Vec<u8>>> = Arc::default();
        let (kept, (reading, errors_read)) = (errors.clone(), mpsc::channel());
        thread::spawn(move || {
            let mut buffer = [0; MAX_ERROR_BYTES];
            while let Ok(count @ 1..) = stderr.read(&mut buffer) {
                let mut kept = lock(&kept);
                kept.extend(&buffer[..count]);
                let excess = kept.len().saturating_sub(MAX_ERROR_BYTES);
                kept.drain(..excess);
            }
            drop(reading);
        });
        Ok(Self { child, requests, messages, errors, errors_read })
    }

    /// Closes the agent's input and waits for it to exit. Returns its error output if it failed.
    pub(crate) fn finish(self, timeout: Duration) -> Result<(), String> {
        let Self { mut child, requests, errors, errors_read, .. } = self;
        drop(requests);
        let begun = Instant::now();
        while matches!(child.try_wait(), Ok(None)) {
            if begun.elapsed() >= timeout {
                let _ = child.kill().and_then(|()| child.wait());
                return Err("the agent does not answer".to_owned());
            }
            thread::sleep(Duration::from_millis(10));
        }
        let status = child.wait().map_err(|error| error.to_string())?;
        if status.success() {
            return Ok(());
        }
        // A proxy of ssh may keep the pipe open.
        let _ = errors_read.recv_timeout(Duration::from_secs(1));
        let errors = String::from_utf8_lossy(&lock(&errors)).trim().lines().collect::<Vec<_>>().join("; ");
        Err(if errors.is_empty() { format!("the agent has ended ({status})") } else { errors })
    }
}

pub(crate) fn encode(mut request: Value, data: &[u8]) -> Vec<u8> {
    request["size"] = data.len().into();
    [request.to_string().as_bytes(), b"\n", data].concat()
}

/// Forwards messages until the output ends or is invalid.
fn receive(mut output: impl BufRead, messages: &SyncSender<Message>) -> Option<()> {
    while read_line(&mut output)? != GREETING {}
    loop {
        let mut message: Message = serde_json::from_slice(&read_line(&mut output)?).ok()?;
        message.data = (message.size <= MAX_DATA_BYTES).then(|| vec![0; message.size])?;
        output.read_exact(&mut message.data).ok()?;
        messages.send(message).ok()?;
    }
}

fn read_line(output: &mut impl BufRead) -> Option<Vec<u8>> {
    let mut line = Vec::new();
    (output.take(MAX_LINE_BYTES).read_until(b'\n', &mut line).ok()? > 0).then_some(line)
}
