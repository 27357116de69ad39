//! Three servers and three nodes with real containers, each on its own host, and a host outside the cluster that runs
//! kubectl and curl.
//!
//! ```text
//! outside: 192.168.77.1 ─┐                   ┌─ n1: 192.168.77.11, agent, containerd, pods
//!   kubectl, curl,       ├─ bridge, nftables ┼─ n2, n3, and nodes that tests add
//!   a name server        │     (a host)      └─ s1: 192.168.77.21, server; s2, s3
//! ```
//!
//! All tests share one cluster, which stops with the test process. Addresses need not differ from those of other
//! clusters on this machine, since no host is connected to it.

use crate::host::Host;
use crate::machine::{FULL_MACHINE, archives, copy_kubeconfig, needs_containers};
use needs::processes::{run, until};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::thread;
use std::time::Instant;

/// Prefix of all hosts' addresses, and the address from which tests access the cluster.
const SEGMENT: &str = "192.168.77";
const OUTSIDE: &str = "192.168.77.1";

/// The program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_seaworthy");

/// Programs that the tests use, besides those of nodes.
const PROGRAMS: [&str; 8] = ["busybox", "ip", "nft", "nsenter", "unshare", "curl", "openssl", "python3"];

/// Images that pods use: `busybox:1` and `nginx:1`.
const IMAGES: [&str; 2] = ["busybox.tar", "nginx.tar"];

/// Seconds after which a hung command is killed. Commands that wait have shorter timeouts of their own.
const COMMAND_TIMEOUT_SECONDS: &str = "100";

/// Rules that drop packets between pairs of ports of the bridge. ARP still passes, as if the packets were lost further
/// away.
const SWITCH: &str = "table bridge cut {
    set pairs { type ifname . ifname; }
    chain forward { type filter hook forward priority 0; ether type ip iifname . oifname @pairs drop; }
}";

/// The hosts that all tests share.
pub struct Shared {
    pub dir: PathBuf,
    switch: Host,
    pub outside: Host,
    /// Held to keep the servers running.
    _servers: Vec<Host>,
    /// `n1` to `n3`.
    pub nodes: Vec<Host>,
}

static SHARED: LazyLock<Shared> = LazyLock::new(Shared::start);

impl Shared {
    fn start() -> Self {
        let began = Instant::now();
        let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("network-{}", std::process::id()));
        fs::create_dir_all(dir.join("switch/images")).unwrap();
        for image in IMAGES {
            symlink(archives().join(image), dir.join("switch/images").join(image)).unwrap();
        }
        fs::write(dir.join("switch/resolv.conf"), format!("nameserver {OUTSIDE}\n")).unwrap();
        let switch = Host::start(&dir, "switch");
        switch.check(&format!("ip link add br0 type bridge && ip link set br0 up && nft '{SWITCH}'"));
        let outside = Host::start(&dir, "outside");
        connect(&switch, &outside, OUTSIDE);
        outside.spawn("names", &format!("python3 {}/tests/network/outside.py {OUTSIDE}", env!("CARGO_MANIFEST_DIR")));
        outside.check("mkdir -p outside/www && echo outside the cluster >outside/www/index.html");
        outside.spawn("web", "busybox httpd -f -p 80 -h outside/www");

        let all: Vec<String> = (1..=3)
            .map(|number| format!("--server s{number}={SEGMENT}.2{number}:2380,{SEGMENT}.2{number}:6443"))
            .collect();
        let servers = ["s1", "s2", "s3"].map(|name| {
            let host = Host::start(&dir, name);
            connect(&switch, &host, &format!("{SEGMENT}.2{}", &name[1..]));
            // Only the first server creates tokens.
            let token = if name == "s1" { "" } else { "--token-file s1/server-token" };
            let arguments = format!("server --name {name} --data-dir {name} --pod-cidr 10.244.0.0/16 {token}");
            host.spawn("log", &format!("{} {arguments} {}", env!("CARGO_BIN_EXE_seaworthy"), all.join(" ")));
            let made = dir.join("s1/agent-token");
            until("tokens", || if made.exists() { Ok(()) } else { Err(host.output("log")) });
            host
        });
        let mut shared = Self { dir, switch, outside, _servers: servers.into(), nodes: Vec::new() };
        let names = ["n1", "n2", "n3"];
        shared.nodes = thread::scope(|scope| {
            let nodes = names.map(|name| scope.spawn(|| shared.start_node(name)));
            nodes.into_iter().map(|node| node.join().unwrap()).collect()
        });
        println!("{:6.1} s  three servers and three nodes are ready", began.elapsed().as_secs_f64());
        shared
    }

    /// Starts a node, which is ready when this returns.
    fn start_node(&self, name: &str) -> Host {
        let host = Host::start(&self.dir, name);
        connect(&self.switch, &host, &address(name));
        start_agent(&host);
        until(name, || {
            let ready = self.kubectl(&format!("kubectl wait --for=condition=Ready node/{name} --timeout=10s"));
            ready.map_err(|why| format!("{why}{}", host.output("log")))
        });
        host
    }

    /// Runs a command for an administrator, and returns its output, or that of a command that failed.
    fn kubectl(&self, line: &str) -> Result<String, String> {
        run(self.outside_shell(line).env("KUBECONFIG", self.dir.join("s1/kubeconfig")))
    }

    /// Returns a shell command that runs on this machine, but in the network of the host outside the cluster.
    fn outside_shell(&self, line: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.outside.network()));
        command
            .args(["timeout", COMMAND_TIMEOUT_SECONDS, "sh", "-c", line])
            .stdin(Stdio::null())
            .current_dir(&self.dir);
        command
    }

    /// Drops all packets between two nodes from now on.
    pub fn cut(&self, one: &str, other: &str) {
        self.switch.check(&format!("nft 'add element bridge cut pairs {{ {one} . {other}, {other} . {one} }}'"));
    }

    /// Lets packets between the two nodes pass again.
    pub fn heal(&self, one: &str, other: &str) {
        self.switch.check(&format!("nft 'delete element bridge cut pairs {{ {one} . {other}, {other} . {one} }}'"));
    }

    /// Saves diagnostics for a failure, and keeps all logs.
    fn keep_logs(&self) {
        for node in &self.nodes {
            let look = "ip route; ip -s link; nft list ruleset";
            // A test may have broken the node.
            let _ = node.command(&format!("{{ {look}; }} >{}.network 2>&1", node.name)).output();
        }
        let objects = "kubectl get pods,services,endpointslices,ingresses,networkpolicies,nodes,events -A -o wide";
        let objects = self.kubectl(objects).unwrap_or_else(|error| error);
        fs::write(self.dir.join("failed"), objects).unwrap();
        eprintln!("logs, objects and packet filters are in {}", self.dir.display());
    }
}

/// Connects a host to the switch, and through it to the outside host.
fn connect(switch: &Host, host: &Host, address: &str) {
    let name = &host.name;
    let made = Command::new("nsenter")
        .arg(format!("--net={}", switch.network()))
        .args(["ip", "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns"])
        .arg(host.process().to_string())
        .status();
    assert!(made.unwrap().success(), "{name} cannot be connected");
    switch.check(&format!("ip link set {name} master br0 up"));
    host.check(&format!("ip address add {address}/24 dev eth0 && ip link set eth0 up"));
    if address != OUTSIDE {
        host.check(&format!("ip route add default via {OUTSIDE}"));
    }
}

/// Returns the address of a node.
pub fn address(node: &str) -> String {
    format!("{SEGMENT}.1{}", &node[1..])
}

/// Starts a node's agent, with a containerd of its own.
pub fn start_agent(host: &Host) {
    start_agent_of(host, PROGRAM);
}

/// Starts a node's agent from this program, with a containerd of its own.
pub fn start_agent_of(host: &Host, program: &str) {
    let name = &host.name;
    spawn_agent(
        host,
        program,
        &format!("--runtime containerd --data-dir {name}/data --root-dir {name}/pods --image-archive switch/images"),
    );
}

/// Starts a node's agent with these flags for its runtime and directories.
pub fn start_agent_with(host: &Host, flags: &str) {
    spawn_agent(host, PROGRAM, flags);
}

fn spawn_agent(host: &Host, program: &str, flags: &str) {
    let (name, ip) = (&host.name, address(&host.name));
    let servers = [1, 2, 3].map(|number| format!("--server {SEGMENT}.2{number}:6443")).join(" ");
    let arguments = format!(
        "agent --node {name} --ip {ip} {flags} {servers} --token-file s1/agent-token --pod-cidr 10.244.0.0/16 \
         {FULL_MACHINE}"
    );
    host.spawn("log", &format!("{program} {arguments}"));
}

/// A namespace for one test.
pub struct Cluster {
    pub shared: &'static Shared,
    pub namespace: String,
}

impl Cluster {
    /// Returns a namespace named after the test. All nodes are ready when this returns.
    pub fn start(name: &str) -> Self {
        needs_containers(&PROGRAMS);
        let cluster = Self { shared: &SHARED, namespace: name.replace('_', "-") };
        let home = cluster.home();
        fs::create_dir_all(&home).unwrap();
        copy_kubeconfig(&cluster.shared.dir.join("s1/kubeconfig"), &home.join("kubeconfig"), &cluster.namespace);
        cluster.check(&format!("kubectl create namespace {}", cluster.namespace));
        cluster
    }

    fn home(&self) -> PathBuf {
        self.shared.dir.join("switch").join(&self.namespace)
    }

    /// Returns a shell command for this cluster and namespace. Its network is outside the cluster, and the prefix
    /// `$ON_N1` runs a command on the node `n1`.
    pub fn command(&self, line: &str) -> Command {
        let home = self.home();
        let mut command = self.shared.outside_shell(line);
        command.current_dir(&home).env("HOME", &home).env("KUBECONFIG", home.join("kubeconfig"));
        command.env("NAMESPACE", &self.namespace);
        command.env("MANIFESTS", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/network/manifests"));
        for node in &self.shared.nodes {
            let name = node.name.to_uppercase();
            command.env(&name, address(&node.name)).env(format!("ON_{name}"), node.enter());
        }
        command
    }

    /// Runs a command, which must succeed, and returns its output.
    pub fn check(&self, line: &str) -> String {
        self.run(line).unwrap_or_else(|why| panic!("{line}: {why}"))
    }

    /// Runs a command, and returns its output, or that of a command that failed.
    pub fn run(&self, line: &str) -> Result<String, String> {
        let began = Instant::now();
        let output = run(&mut self.command(line));
        let first = line.lines().next().unwrap_or_default();
        println!("{:6.1} s  {}: {first}", began.elapsed().as_secs_f64(), self.namespace);
        output
    }

    /// Adds a node on which no pods of other tests run. It leaves the cluster when the returned host is dropped.
    pub fn add_node(&self, name: &str) -> Host {
        self.reserve_node(name);
        self.shared.start_node(name)
    }

    /// Creates a Node with a taint that keeps the pods of other tests off it.
    pub fn reserve_node(&self, name: &str) {
        let taint = format!("{{key: test, value: {}, effect: NoSchedule}}", self.namespace);
        self.check(&format!(
            "kubectl apply -f - <<'END'\napiVersion: v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{taints: \
             [{taint}]}}\nEND"
        ));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            self.shared.keep_logs();
        }
        // Frees the resources of the test's pods for the other tests.
        let _ = self.command(&format!("kubectl delete namespace {} --wait=false", self.namespace)).output();
    }
}
