//! Tests processes that outlive their certificates, by shifting the clocks of real processes.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// Processes check their clocks every ten seconds, and compilers may be running on the same machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A directory, and processes in it that share a clock.
struct Sandbox {
    dir: PathBuf,
    library: PathBuf,
    processes: Vec<Child>,
}

impl Sandbox {
    fn new(test: &str) -> Self {
        let folders = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
        let library =
            libraries.find(|library| library.exists()).expect("this test needs libfaketime, of the package faketime");
        let dir =
            PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("certificates-{test}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let place = Self { dir, library, processes: Vec::new() };
        place.move_clocks("+0");
        place
    }

    /// Shifts the clocks of all processes relative to the machine's.
    fn move_clocks(&self, by: &str) {
        fs::write(self.dir.join("new"), by).unwrap();
        fs::rename(self.dir.join("new"), self.dir.join("clock")).unwrap();
    }

    /// Returns a command that runs in the directory, with the shifted clock.
    fn program(&self, program: &str, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace()).current_dir(&self.dir).stdin(Stdio::null());
        command.env("LD_PRELOAD", &self.library).env("FAKETIME_TIMESTAMP_FILE", self.dir.join("clock"));
        for setting in ["FAKETIME_NO_CACHE", "FAKETIME_DONT_FAKE_MONOTONIC", "FAKETIME_DISABLE_SHM", "NO_FAKE_STAT"] {
            command.env(setting, "1");
        }
        command
    }

    fn start(&mut self, log: &str, arguments: &str) {
        let log = File::create(self.dir.join(log)).unwrap();
        let mut command = self.program(env!("CARGO_BIN_EXE_seaworthy"), arguments);
        self.processes.push(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap_or_default()
    }

    /// Waits until the output of a program or the text of a file contains `what`.
    fn until(&self, what: &str, read_output: impl Fn() -> String) {
        let began = Instant::now();
        while !read_output().contains(what) {
            assert!(
                began.elapsed() < TIMEOUT,
                "nobody says {what:?}, but {}; see {}",
                read_output(),
                self.dir.display()
            );
            thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
        if !thread::panicking() {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

#[test]
#[ignore = "needs faketime and curl"]
fn certificates_are_renewed_while_their_processes_run() {
    needs::programs(&["curl"]);
    let mut place = Sandbox::new("renewal");
    let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [api, peer] = ports.map(|port| port.local_addr().unwrap());
    let pods = crate::pod_range();
    place.start("server.log", &format!("server --name s1 --data-dir s1 --server s1={peer},{api} --pod-cidr {pods}"));
    place.until("sw1.", || place.read("s1/agent-token"));
    place.start("agent.log", &format!("agent --node n1 --data-dir n1 --server {api} --token-file s1/agent-token"));
    fs::write(place.dir.join("authority"), place.read("s1/authority.pem")).unwrap();
    let header = format!("Authorization: Bearer {}", place.read("s1/token").trim());
    // Uses a new connection, and the clock of the other processes.
    let ask = |path: &str| {
        let mut curl = place.program("curl", "--silent --show-error --max-time 5 --cacert authority");
        let output = curl.args(["--header", &header, &format!("https://{api}{path}")]).output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let agent = || ask("/api/v1/nodes/n1/proxy/healthz");
    place.until("ok", agent);
    let joined = place.read("n1/agent.json");

    // Certificates are valid for a year, and renewed when a third of it is left.
    place.move_clocks("+300d");
    place.until("renewed this server's certificates", || place.read("server.log"));
    place.until("renewed this agent's certificates", || place.read("agent.log"));
    assert_ne!(place.read("n1/agent.json"), joined);
    place.move_clocks("+400d");
    place.until("ok", agent);
    assert_eq!(ask("/livez"), "ok");

    // After a suspend longer than any certificate's lifetime, the agent needs its token again.
    place.move_clocks("+900d");
    place.until("ok", agent);
}

#[test]
#[ignore = "needs faketime"]
fn an_agent_with_a_wrong_clock_names_it_and_pauses_between_renewals() {
    let mut place = Sandbox::new("skew");
    let mut cluster = crate::fixture::Cluster::real("skew");
    cluster.found(&["s1"], "");
    fs::copy(cluster.path("agent-token"), place.dir.join("token")).unwrap();
    let agent =
        |node: &str| format!("agent --node {node} --data-dir {node} --server {} --token-file token", cluster.api("s1"));
    for (node, by) in [("behind", "-2h"), ("beyond", "+400d")] {
        place.move_clocks(by);
        place.start("refused.log", &agent(node));
        place.until("by this machine's clock", || place.read("refused.log"));
    }
    place.move_clocks("+250d");
    place.start("ahead.log", &agent("ahead"));
    place.until("compare the clock", || place.read("ahead.log"));
    cluster.node_ready("s1", "ahead");
    assert_eq!(place.read("ahead.log").matches("renewed this agent's").count(), 1);
}
