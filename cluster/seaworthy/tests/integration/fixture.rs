//! Clusters of processes, operated through the command line.
//!
//! A process has a name such as `s2`, which is also its data directory. The number in the name selects its ports.
//! Arguments are split at white space, and paths in them are relative to the cluster's directory.

use crate::host::{self, Process, Simulation, block_on, until};
use api::ObjectExt;
use api::core::v1::{ConfigMap, Node};
use client::{Client, ClientConfig, JSON, ListOptions, MERGE_PATCH, Method};
use needs::processes::Directory;
use rt::time::Instant;
use seaworthy::PodRange;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// The first port of a cluster. Its ports are below the ephemeral ones, so they stay free while a process is down.
const FIRST_PORT: u16 = 9300;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Processes with their own directory and loopback address. Dropping it kills them; the directory stays if the test
/// fails.
pub struct Cluster {
    /// The program for later starts and commands.
    pub program: PathBuf,
    pub pods: PodRange,
    ip: Ipv4Addr,
    /// Keeps other tests from taking the address of a real cluster.
    _claim: Option<TcpListener>,
    _simulation: Option<Simulation>,
    /// The last process of each name, with its arguments.
    processes: BTreeMap<String, (Process, String)>,
    dir: Directory,
}

/// The result of a command.
#[derive(Debug)]
pub struct Output {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Cluster {
    /// Returns a cluster whose processes, network and time are simulated.
    pub fn new(test: &str) -> Self {
        Self::at(test, Ipv4Addr::new(127, 0, 2, 1), "127.1.0.0/16".parse().unwrap(), None)
    }

    /// Returns a cluster of real processes.
    pub fn real(test: &str) -> Self {
        let subnet = (std::process::id() % 250 + 2) as u8;
        let mut addresses = (1..255).map(|host| Ipv4Addr::new(127, 0, subnet, host));
        let (ip, claim) = addresses.find_map(|ip| Some((ip, TcpListener::bind((ip, FIRST_PORT)).ok()?))).unwrap();
        Self::at(test, ip, crate::pod_range(), Some(claim))
    }

    fn at(test: &str, ip: Ipv4Addr, pods: PodRange, claim: Option<TcpListener>) -> Self {
        Self {
            program: env!("CARGO_BIN_EXE_seaworthy").into(),
            pods,
            dir: Directory::new(env!("CARGO_TARGET_TMPDIR"), &format!("cluster-{test}")),
            ip,
            _simulation: claim.is_none().then(Simulation::start),
            _claim: claim,
            processes: BTreeMap::new(),
        }
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.join(file)
    }

    /// Returns a server's address for clients.
    pub fn api(&self, name: &str) -> String {
        self.address(name, 1)
    }

    /// Returns a server's address for other servers.
    pub fn peer(&self, name: &str) -> String {
        self.address(name, 2)
    }

    fn address(&self, name: &str, offset: u16) -> String {
        let number: u16 = name.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap_or(0);
        format!("{}:{}", self.ip, FIRST_PORT + 10 * number + offset)
    }

    /// Returns the `--server` flags for these servers.
    pub fn list(&self, names: &[&str]) -> String {
        let flag = |name: &&str| format!("--server {name}={},{}", self.peer(name), self.api(name));
        names.iter().map(flag).collect::<Vec<_>>().join(" ")
    }

    /// Founds a cluster, copies its tokens to `server-token` and `agent-token`, and waits until all servers are ready.
    pub fn found(&mut self, names: &[&str], flags: &str) {
        self.server(names[0], names, flags);
        for token in ["server-token", "agent-token"] {
            until("there are tokens", || fs::copy(self.path(names[0]).join(token), self.path(token)).is_ok());
        }
        for name in &names[1..] {
            self.server(name, names, &format!("--token-file server-token {flags}"));
        }
        names.iter().for_each(|name| self.ready(name));
    }

    /// Starts a server with a list of servers.
    pub fn server(&mut self, name: &str, list: &[&str], flags: &str) {
        let (list, pods) = (self.list(list), self.pods);
        self.start(name, &format!("server --name {name} --data-dir {name} --pod-cidr {pods} {list} {flags}"));
    }

    /// Starts an agent that joins through a server, with `agent-token`.
    pub fn agent(&mut self, name: &str, server: &str, flags: &str) {
        let joining = format!("--server {} --token-file agent-token", self.api(server));
        self.start(name, &format!("agent --node {name} --data-dir {name} {joining} {flags}"));
    }

    /// Starts a whole cluster in one process.
    pub fn up(&mut self, name: &str, flags: &str) {
        self.start(name, &format!("up --data-dir {name} --listen {} --pod-cidr {} {flags}", self.api(name), self.pods));
    }

    /// Runs an Ingress controller in this process, at the addresses of `s3`, and returns the one for HTTP.
    pub fn start_ingress(&self, server: &str) -> std::net::SocketAddr {
        // It outlives this cluster, whose ports the next one gets.
        let any_port = "127.0.0.1:0".parse().unwrap();
        let config = ingress::IngressConfig::new(any_port, any_port);
        let (view, settings) = (config.view.clone(), self.client_config(server));
        crate::host::spawn(async move { ingress::run(config, client::Client::new(settings)).await });
        block_on(view.opened()).0
    }

    /// Starts a process, after killing the last one of that name.
    pub fn start(&mut self, name: &str, arguments: &str) {
        self.kill(name);
        let log = File::create(self.path(&format!("{name}.log"))).unwrap();
        let child = Process::start(&self.program, arguments, &self.dir, [log.try_clone().unwrap(), log]);
        self.processes.insert(name.to_owned(), (child, arguments.to_owned()));
    }

    /// Starts a process again with the same arguments.
    pub fn restart(&mut self, name: &str) {
        self.start(name, &self.processes[name].1.clone());
    }

    pub fn kill(&mut self, name: &str) {
        if let Some((child, _)) = self.processes.get_mut(name) {
            child.kill();
        }
    }

    /// Stops a process with SIGTERM.
    #[track_caller]
    pub fn stop(&mut self, name: &str) {
        self.processes[name].0.terminate();
        assert_eq!(self.exited(name), 0);
    }

    /// Kills a process and removes its data directory.
    pub fn wipe(&mut self, name: &str) {
        self.kill(name);
        fs::remove_dir_all(self.path(name)).unwrap();
    }

    pub fn has_exited(&mut self, name: &str) -> bool {
        self.processes.get_mut(name).unwrap().0.has_exited()
    }

    /// Waits until a process has exited, and returns its exit code, or -1 after a signal.
    #[track_caller]
    pub fn exited(&mut self, name: &str) -> i32 {
        let (child, _) = self.processes.get_mut(name).unwrap();
        until(&format!("{name} exits"), || child.has_exited());
        child.wait()
    }

    /// Waits until a process has exited with this code, and checks that it has printed `text`.
    #[track_caller]
    pub fn refused(&mut self, name: &str, code: i32, text: &str) {
        let (exited, log) = (self.exited(name), self.log(name));
        assert!(exited == code && log.contains(text), "{name} has exited with {exited}: {log}");
    }

    /// Returns the output of a process since its last start.
    pub fn log(&self, name: &str) -> String {
        self.processes[name].0.flush();
        String::from_utf8_lossy(&fs::read(self.path(&format!("{name}.log"))).unwrap()).into_owned()
    }

    /// Waits until a process has printed `text`.
    #[track_caller]
    pub fn logged(&self, name: &str, text: &str) {
        until(&format!("{name} logs {text:?}"), || self.log(name).contains(text));
    }

    /// Waits until a server serves objects.
    #[track_caller]
    pub fn ready(&self, name: &str) {
        until(&format!("{name} is ready"), || {
            assert!(!self.log(name).lines().any(|line| line.starts_with("seaworthy: ")), "{name} has failed");
            let serves = |path| self.request(name, "GET", path, "").0 == 200;
            self.path(name).join("kubeconfig").exists() && serves("/readyz") && serves("/api/v1/namespaces/default")
        });
    }

    /// Waits until a server reports a node as ready.
    #[track_caller]
    pub fn node_ready(&self, server: &str, node: &str) {
        until(&format!("{node} is ready"), || {
            let read = block_on(async { Client::new(self.client_config(server)).get::<Node>("", node).await });
            read.is_ok_and(|node| api::is_node_ready(&node))
        });
    }

    /// Creates a pod through a server, and waits until a node runs it.
    #[track_caller]
    pub fn run_pod(&self, server: &str, name: &str) {
        let path = "/api/v1/namespaces/default/pods";
        let spec = r#"{"containers": [{"name": "web", "image": "nginx"}]}"#;
        let pod = format!(r#"{{"apiVersion": "v1", "kind": "Pod", "metadata": {{"name": "{name}"}}, "spec": {spec}}}"#);
        until("the pod is created", || matches!(self.request(server, "POST", path, &pod).0, 201 | 409));
        let read = || self.request(server, "GET", &format!("{path}/{name}"), "").1;
        until(&format!("pod {name} runs"), || read().contains(r#""phase":"Running""#));
    }

    /// Runs a command to completion.
    pub fn run(&self, arguments: &str) -> Output {
        let paths = ["stdout", "stderr"].map(|stream| self.dir.with_extension(stream));
        let files = paths.each_ref().map(|path| File::create(path).unwrap());
        let code = Process::start(&self.program, arguments, &self.dir, files).wait();
        let [stdout, stderr] = paths.each_ref().map(|path| fs::read_to_string(path).unwrap());
        paths.iter().for_each(|path| fs::remove_file(path).unwrap());
        Output { code, stdout, stderr }
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn ok(&self, arguments: &str) -> String {
        let Output { code, stdout, stderr } = self.run(arguments);
        assert_eq!(code, 0, "seaworthy {arguments}\n{stdout}{stderr}");
        stdout
    }

    /// Takes all three steps of a rotation of the authority.
    #[track_caller]
    pub fn rotate_authority(&self, server: &str) {
        for step in ["trust", "switch", "retire --yes"] {
            self.ok(&format!("rotate authority {step} --data-dir {server}"));
        }
    }

    /// Returns the authority in a server's data directory, with its key.
    pub fn authority(&self, server: &str) -> rt::tls::Pair {
        let text = fs::read_to_string(self.path(server).join("authority.pem")).unwrap();
        let (certificate, key) = text.split_at(text.find("-----BEGIN PRIVATE KEY-----").unwrap());
        rt::tls::Pair { certificate: certificate.to_owned(), key: key.to_owned() }
    }

    /// Returns the settings in a server's kubeconfig.
    pub fn client_config(&self, server: &str) -> ClientConfig {
        let text = fs::read(self.path(server).join("kubeconfig")).unwrap();
        client::kubeconfig::parse(&text, &|path| Err(path.to_owned())).unwrap()
    }

    /// Sends one request as the administrator. Returns the status code and the body, or 0 and the error.
    pub fn request(&self, server: &str, method: &str, path: &str, json: &str) -> (u16, String) {
        block_on(self.send(server, method, path, json))
    }

    /// Like [`Self::request`], for concurrent requests.
    pub async fn send(&self, server: &str, method: &str, path: &str, json: &str) -> (u16, String) {
        let client = Client::new(ClientConfig { max_attempts: 1, ..self.client_config(server) });
        let content_type = if method == "PATCH" { MERGE_PATCH } else { JSON };
        match client.request(method.parse().unwrap(), path, content_type, json.to_owned().into()).await {
            Ok(response) => (response.code, String::from_utf8_lossy(&response.body).into_owned()),
            Err(error) => (0, error.to_string()),
        }
    }

    /// Creates the ConfigMaps `PREFIX-0`, `PREFIX-1` and so on.
    pub fn create(&self, server: &str, prefix: &str, count: usize) {
        block_on(async {
            let (client, began) = (Client::new(self.client_config(server)), Instant::now());
            for name in (0..count).map(|number| format!("{prefix}-{number}")) {
                while let Err(error) = create(&client, &name).await
                    && !error.is_already_exists()
                {
                    assert!(began.elapsed() < host::timeout(), "cannot create {name}: {error}");
                }
            }
        });
    }

    /// Returns the names of the ConfigMaps that begin with a prefix.
    pub fn names(&self, server: &str, prefix: &str) -> BTreeSet<String> {
        let all = ListOptions::default();
        let list = block_on(async { Client::new(self.client_config(server)).list::<ConfigMap>("default", &all).await });
        list.unwrap().items.iter().map(|map| map.name().to_owned()).filter(|name| name.starts_with(prefix)).collect()
    }

    /// Starts creating ConfigMaps named `load-N` sequentially, through any of the servers that responds.
    pub fn load(&self, servers: &[&str]) -> Load {
        let endpoints = servers.iter().map(|server| self.api(server)).collect();
        let config = ClientConfig { endpoints, max_attempts: 1, ..self.client_config(servers[0]) };
        let written = Arc::new(Mutex::new(Written::default()));
        let shared = Arc::clone(&written);
        let (sender, result) = tokio::sync::oneshot::channel();
        host::spawn(async move {
            let (client, mut last) = (Client::new(config), Instant::now());
            // Stops once the `Load` has dropped its reference.
            for number in (0..u64::MAX).take_while(|_| Arc::strong_count(&shared) > 1) {
                rt::time::sleep(Duration::from_millis(10)).await;
                let name = format!("load-{number}");
                let created = create(&client, &name).await;
                let mut written = shared.lock().unwrap();
                written.longest_pause = written.longest_pause.max(last.elapsed());
                if created.is_ok() {
                    written.names.insert(name);
                    last = Instant::now();
                }
            }
            let _ = sender.send(shared.lock().unwrap().clone());
        });
        Load { written, result }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for name in self.processes.keys().cloned().collect::<Vec<_>>() {
            self.kill(&name);
            if thread::panicking() {
                let log = self.log(&name);
                let end: Vec<&str> = log.lines().skip(log.lines().count().saturating_sub(15)).collect();
                eprintln!("--- {}.log\n{}", self.path(&name).display(), end.join("\n"));
            }
        }
    }
}

/// A file system that is mounted on a new directory until this is dropped.
pub struct Mount(PathBuf);

impl Mount {
    pub fn new(arguments: &[&str], target: PathBuf) -> Self {
        needs::root();
        fs::create_dir(&target).unwrap();
        assert!(Command::new("mount").args(arguments).arg(&target).status().unwrap().success());
        Self(target)
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).status());
    }
}

async fn create(client: &Client, name: &str) -> Result<(), client::Error> {
    let body = format!(r#"{{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {{"name": "{name}"}}}}"#);
    client.request(Method::POST, CONFIG_MAPS, JSON, body.into()).await?.success().map(drop)
}

/// A client that writes until this is dropped.
pub struct Load {
    written: Arc<Mutex<Written>>,
    result: tokio::sync::oneshot::Receiver<Written>,
}

/// The writes of a [`Load`].
#[derive(Clone, Default)]
pub struct Written {
    /// The ConfigMaps whose creation was acknowledged.
    pub names: BTreeSet<String>,
    /// The longest time without an acknowledgement.
    pub longest_pause: Duration,
}

impl Load {
    /// Returns the names that have been acknowledged so far.
    pub fn acknowledged(&self) -> BTreeSet<String> {
        self.written.lock().unwrap().names.clone()
    }

    pub fn finish(self) -> Written {
        drop(self.written);
        block_on(self.result).unwrap()
    }
}
