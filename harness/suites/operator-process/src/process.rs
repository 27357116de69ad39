//! The operator as a process group: its files and environment, its end, and what /proc shows of it.

use crate::timeline::{Source, Timeline};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rt::tls::Pair;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, PipeReader, Read};
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// Variables by which clients find a cluster without `KUBECONFIG`.
const CLUSTER_VARIABLES: [&str; 3] = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT", "KUBERNETES_MASTER"];

/// Maximum length of a line of output. A longer one is split.
const MAX_LINE_BYTES: u64 = 16 << 10;

/// Interval between searches for the processes of the group, which read all of /proc.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// Time in which killed processes must be gone, and their output read.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A private temporary directory, which is removed on drop.
pub struct Directory(PathBuf);

impl Directory {
    /// Creates a directory with a random name, which only this user can read.
    pub fn create(purpose: &str) -> io::Result<Self> {
        let name = format!("seatrial-{purpose}-{}", hex::encode(rt::random::secret::<6>("directory")));
        let path = std::path::absolute(env::temp_dir())?.join(name);
        fs::DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    /// Returns its absolute path.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // A leftover does not change the result of the run.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// The operator's `HOME`, which is also its `TMPDIR`. Programs that read `~/.kube/config` find the trial's cluster.
pub struct Home(PathBuf);

impl Home {
    /// Writes the kubeconfig, and the certificate of webhooks where controller-runtime expects it.
    pub fn create(path: PathBuf, kubeconfig: &str, webhooks: &Pair) -> io::Result<Self> {
        let certificates = path.join("k8s-webhook-server/serving-certs");
        fs::create_dir_all(&certificates)?;
        fs::write(certificates.join("tls.crt"), &webhooks.certificate)?;
        fs::write(certificates.join("tls.key"), &webhooks.key)?;
        fs::create_dir_all(path.join(".kube"))?;
        fs::write(path.join(".kube/config"), kubeconfig)?;
        Ok(Self(path))
    }

    fn configure(&self, command: &mut Command) {
        command.env("KUBECONFIG", self.0.join(".kube/config")).env("HOME", &self.0).env("TMPDIR", &self.0);
        for name in CLUSTER_VARIABLES {
            command.env_remove(name);
        }
        for name in ["NO_PROXY", "no_proxy"] {
            command
                .env(name, format!("127.0.0.1,localhost,{}", env::var(name).unwrap_or_default()).trim_end_matches(','));
        }
        // Otherwise the end of the log is lost when the process is killed.
        command.env("PYTHONUNBUFFERED", "1");
        if let (None, Some(home)) = (env::var_os("PYTHONUSERBASE"), env::home_dir()) {
            command.env("PYTHONUSERBASE", home.join(".local"));
        }
    }
}

/// Returns a kubeconfig in JSON.
pub fn kubeconfig(server: SocketAddr, authority: &str, token: &str, namespace: &str) -> String {
    let cluster =
        json!({"server": format!("https://{server}"), "certificate-authority-data": STANDARD.encode(authority)});
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "trial", "cluster": cluster}],
        "users": [{"name": "operator", "user": {"token": token}}],
        "contexts": [{"name": "trial", "context": {"cluster": "trial", "user": "operator", "namespace": namespace}}],
        "current-context": "trial",
    });
    format!("{config:#}\n")
}

/// One start of the operator. Dropping it kills all its processes.
pub struct Process {
    child: Child,
    /// The leader of the group. It kills the group when its input closes, which happens even if this process is killed.
    guard: Child,
    reader: thread::JoinHandle<()>,
    members: Vec<PathBuf>,
    scanned: Instant,
}

impl Process {
    /// Starts the operator, and copies its output to the timeline.
    pub fn start(command: &[String], home: &Home, timeline: &Timeline) -> io::Result<Self> {
        let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut guard = Command::new("/bin/sh");
        // Wrapper scripts often end with `kill 0`.
        guard.args(["-c", "trap '' TERM INT HUP; read _; kill -9 0"]).process_group(0);
        let mut guard = guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let (output, input) = io::pipe()?;
        let mut operator = Command::new(program);
        operator.args(arguments).process_group(guard.id().cast_signed());
        operator.stdin(Stdio::null()).stdout(input.try_clone()?).stderr(input);
        home.configure(&mut operator);
        let child = operator.spawn().inspect_err(|_| drop(guard.wait()))?;
        let timeline = timeline.clone();
        let reader = thread::spawn(move || copy_lines(output, &timeline));
        let members = vec![PathBuf::from(format!("/proc/{}", child.id()))];
        Ok(Self { child, guard, reader, members, scanned: Instant::now() })
    }

    /// Returns the ID of the process group.
    pub fn group(&self) -> Pid {
        Pid::from_child(&self.guard)
    }

    /// Returns the exit status, if the operator has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Returns whether a thread of the operator computes, or waits for a core or a disk.
    pub fn is_busy(&mut self) -> bool {
        if self.scanned.elapsed() >= SCAN_INTERVAL {
            self.scan();
        }
        self.members.iter().any(|process| busy_threads(process) > 0)
    }

    /// Returns the directories of its processes in /proc, as of the last scan.
    pub fn members(&self) -> &[PathBuf] {
        &self.members
    }

    fn scan(&mut self) {
        let group = self.guard.id().to_string();
        let is_member = |process: &PathBuf| stat(process).is_some_and(|(state, its)| its == group && state != "Z");
        self.members = entries(Path::new("/proc")).filter(is_member).collect();
        self.scanned = Instant::now();
    }

    /// Returns the TCP ports on which the operator listens, except those that the kernel has chosen.
    pub fn fixed_ports(&mut self) -> BTreeSet<u16> {
        self.scan();
        let descriptors = self.members.iter().flat_map(|process| entries(&process.join("fd")));
        let open: BTreeSet<PathBuf> = descriptors.filter_map(|path| fs::read_link(path).ok()).collect();
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let range = read("/proc/sys/net/ipv4/ip_local_port_range");
        let ephemeral: Vec<u16> = range.split_whitespace().filter_map(|port| port.parse().ok()).collect();
        let port_of = |line: &str| {
            // The state 0A is LISTEN, see proc_net(5).
            let [_, local, _, "0A", _, _, _, _, _, inode, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
                return None;
            };
            let port = u16::from_str_radix(local.rsplit(':').next()?, 16).ok()?;
            let is_chosen = matches!(ephemeral[..], [first, last] if (first..=last).contains(&port));
            (!is_chosen && open.contains(Path::new(&format!("socket:[{inode}]")))).then_some(port)
        };
        (read("/proc/net/tcp") + &read("/proc/net/tcp6")).lines().filter_map(port_of).collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if the processes are gone. The child itself may have left the group.
        let _ = kill_process_group(self.group(), Signal::KILL);
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = self.guard.wait();
        // The output ends once all processes have closed their files, which also frees their ports.
        let killed = Instant::now();
        while !self.reader.is_finished() && killed.elapsed() < EXIT_TIMEOUT {
            thread::sleep(Duration::from_millis(2));
        }
    }
}

fn copy_lines(output: PipeReader, timeline: &Timeline) {
    let mut output = BufReader::new(output);
    let mut line = Vec::new();
    while output.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
        timeline.add(Source::Output, String::from_utf8_lossy(&line).trim_end());
        line.clear();
    }
}

/// Returns whether another thread of this process, and so the cluster, computes or waits for a core or a disk.
pub fn is_cluster_busy() -> bool {
    busy_threads(Path::new("/proc/self")) > 1
}

fn busy_threads(process: &Path) -> usize {
    entries(&process.join("task"))
        .filter_map(|task| stat(&task))
        .filter(|(state, _)| state == "R" || state == "D")
        .count()
}

/// Returns the paths in a directory, or none if it cannot be read.
pub fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Returns the state and the process group of a process or thread, see proc_pid_stat(5).
fn stat(directory: &Path) -> Option<(String, String)> {
    let text = fs::read(directory.join("stat")).ok()?;
    let text = String::from_utf8_lossy(&text);
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    Some((fields.next()?.to_owned(), fields.nth(1)?.to_owned()))
}
