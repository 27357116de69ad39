//! Policies against the real kernel, as root: a node and its pods in network namespaces of their own, and real packets
//! between them.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::env;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, UdpSocket};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread;

use api::core::v1::Pod;
use api::networking::v1::NetworkPolicy;
use linux::Linux;
use networkpolicy::{Compiler, HostFilter, Nftables};
use rt::net::Filter;
use rt::task::block_on;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Environment variable with the role of a process that the test starts.
const ROLE_VARIABLE: &str = "POLICY_TEST_PART";
const TEST: &str = "kernel::policies_hold_for_real_packets";
const TABLE: &str = "seaworthy-policy";

/// Sets the node up as the CNI plugin `ptp` does: a veth pair and a route for each pod. Cluster DNS has an address of
/// the node, and the Service at 10.96.0.7 is redirected to the pod `web`.
const NODE: &str = "
mount -t tmpfs test /run; mkdir /run/netns
ip link set lo up; ip addr add 10.96.0.10/32 dev lo
echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
# Otherwise an address is of no use during its first second, while others are asked for it.
no_dad='echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad'; sh -c \"$no_dad\"
n=1
for pod in web client other; do
    n=$((n + 1))
    ip netns add $pod; ip netns exec $pod sh -c \"$no_dad\"
    ip link add veth$n type veth peer name eth0 netns $pod
    ip addr add 10.1.0.1/32 dev veth$n; ip addr add fd00::1/128 dev veth$n nodad; ip link set veth$n up
    ip route add 10.1.0.$n/32 dev veth$n; ip route add fd00::$n/128 dev veth$n
    ip -n $pod link set lo up; ip -n $pod addr add 10.1.0.$n/32 dev eth0
    ip -n $pod addr add fd00::$n/128 dev eth0 nodad; ip -n $pod link set eth0 up
    ip -n $pod route add 10.1.0.1 dev eth0; ip -n $pod route add default via 10.1.0.1
    ip -n $pod route add fd00::1 dev eth0; ip -n $pod route add default via fd00::1
done
nft -f - <<END
table ip services {
    chain before { type nat hook prerouting priority dstnat; ip daddr 10.96.0.7 tcp dport 80 dnat to 10.1.0.2:8080; }
    chain after { type nat hook postrouting priority srcnat; ip saddr 10.1.0.2 ip daddr 10.1.0.2 masquerade; }
}
END";

fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the words of a listing without the numbers in names. They are sorted, since sets are unordered.
fn sorted(listing: &str) -> Vec<&str> {
    let name = |word| ["pods", "@pods", "rules"].into_iter().find(|name| str::starts_with(word, name)).unwrap_or(word);
    let mut words: Vec<&str> = listing.split([' ', ',', '\n', '\t']).map(name).collect();
    words.sort_unstable();
    words.retain(|word| !word.is_empty());
    words
}

fn object<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Echoes data on two TCP ports and a UDP port, until the process is killed.
fn serve(address: &str) {
    for port in [80, 8080] {
        let listener = TcpListener::bind((address, port)).unwrap();
        let echo = move || {
            for stream in listener.incoming().flatten() {
                thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
            }
        };
        thread::spawn(echo);
    }
    let datagrams = UdpSocket::bind((address, 53)).unwrap();
    println!("ready");
    let mut buffer = [0; 100];
    while let Ok((length, from)) = datagrams.recv_from(&mut buffer) {
        let _ = datagrams.send_to(&buffer[..length], from);
    }
}

/// A process that is killed at the end of the test.
struct Process {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Process {
    fn start(command: &mut Command) -> Process {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (input, output) = (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()));
        Process { child, input, output }
    }

    /// Starts the servers of a pod, or those of the node if `pod` is empty.
    fn servers(pod: &str, address: &str) -> Process {
        let binary = env::current_exe().unwrap();
        let mut command = Command::new(if pod.is_empty() { binary.to_str().unwrap() } else { "ip" });
        if !pod.is_empty() {
            command.args(["netns", "exec", pod]).arg(binary);
        }
        let mut servers =
            Process::start(command.args([TEST, "--exact", "--ignored", "--nocapture"]).env(ROLE_VARIABLE, address));
        while !servers.line().contains("ready") {}
        servers
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert!(self.output.read_line(&mut line).unwrap() > 0, "the process has ended");
        line
    }

    /// Sends a line through an open connection. Returns whether it comes back.
    fn is_open(&mut self) -> bool {
        self.input.write_all(b"hello\n").unwrap();
        self.line() == "hello\n"
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends a line from a pod, or from the node if `pod` is empty, to each target: `tcp/ADDRESS/PORT` or
/// `udp/ADDRESS/PORT`. Returns the targets that echo it.
fn reached<'a>(pod: &str, to: &[&'a str]) -> Vec<&'a str> {
    let start = |to: &&'a str| {
        let script = format!("exec 3<>/dev/{to}; echo hello >&3; test \"$(head -n1 <&3)\" = hello");
        let enter: &[&str] = if pod.is_empty() { &[] } else { &["ip", "netns", "exec", pod] };
        let words = [enter, &["timeout", "0.5", "bash", "-c", &script]].concat();
        (*to, Command::new(words[0]).args(&words[1..]).stderr(Stdio::null()).spawn().unwrap())
    };
    let all: Vec<(&str, Child)> = to.iter().map(start).collect();
    all.into_iter().filter_map(|(to, mut child)| child.wait().unwrap().success().then_some(to)).collect()
}

/// The node, with its current policies.
struct Node {
    compiler: Compiler,
    host: Nftables,
    filter: Filter,
}

impl Node {
    fn new() -> Node {
        let mut compiler = Compiler::new("n", &["10.96.0.10".parse().unwrap()]);
        for (n, name) in ["web", "client", "other"].into_iter().enumerate() {
            let ips = [format!("10.1.0.{}", n + 2), format!("fd00::{}", n + 2)];
            compiler.set_pod(&object::<Pod>(json!({
                "metadata": {"namespace": "default", "name": name, "labels": {"app": name}},
                "spec": {"nodeName": "n", "containers": []},
                "status": {"podIPs": ips.map(|ip| json!({"ip": ip}))}
            })));
        }
        Node { compiler, host: Nftables::new(Linux::real().network, TABLE), filter: Filter::default() }
    }

    /// Replaces the policy `name` and loads the rules.
    fn set(&mut self, name: &str, spec: &str) {
        let (spec, _) = api::yaml::parse(spec.as_bytes(), 1 << 20).unwrap();
        let policy = json!({"metadata": {"namespace": "default", "name": name}, "spec": spec});
        self.compiler.set_policy(&object::<NetworkPolicy>(policy));
        self.filter = self.compiler.filter().unwrap();
        block_on(self.host.set(&self.filter)).unwrap();
    }
}

#[test]
#[ignore = "needs root, iproute2, nftables and bash"]
fn policies_hold_for_real_packets() {
    match env::var(ROLE_VARIABLE).as_deref() {
        Ok("node") => run_scenarios(),
        Ok(address) => serve(address),
        Err(_) => start_node(),
    }
}

/// Runs this test again as the node, in namespaces of its own.
fn start_node() {
    needs::root();
    needs::programs(&["ip", "nft", "bash"]);
    assert_eq!(std::thread::current().name(), Some(TEST), "with another name, the child would run no test and pass");
    let mut node = Command::new("unshare");
    node.args(["--mount", "--net"]).arg(env::current_exe().unwrap()).args([
        TEST,
        "--exact",
        "--ignored",
        "--nocapture",
    ]);
    assert!(node.env(ROLE_VARIABLE, "node").status().unwrap().success());
}

fn run_scenarios() {
    sh(NODE);
    let _servers = [Process::servers("web", "::"), Process::servers("other", "::"), Process::servers("", "10.96.0.10")];
    let mut node = Node::new();
    let (web, web_8080, web_udp, web_6) = ("tcp/10.1.0.2/80", "tcp/10.1.0.2/8080", "udp/10.1.0.2/53", "tcp/fd00::2/80");
    let (other, other_6) = ("tcp/10.1.0.4/80", "tcp/fd00::4/80");
    let (service, dns, dns_80) = ("tcp/10.96.0.7/80", "udp/10.96.0.10/53", "tcp/10.96.0.10/80");
    let all = [web, web_8080, web_udp, web_6, other, other_6, service, dns, dns_80];

    // Without policies, the table restricts nothing.
    block_on(node.host.set(&node.filter)).unwrap();
    // Include the table's handle, which changes if the table is replaced.
    let table = || sh(&format!("nft -a list tables | grep {TABLE}; nft -a list table inet {TABLE} | head -n1"));
    let first = table();
    assert_eq!(reached("client", &all), all);
    let mut open = Process::start(Command::new("ip").args(["netns", "exec", "client", "bash", "-c"]).arg(
        "exec 3<>/dev/tcp/10.1.0.2/80
        while read line; do echo $line >&3; read -t 0.5 line <&3 || line=silence; echo $line; done",
    ));
    assert!(open.is_open());

    // Default deny also breaks open connections. The node reaches its pods, and a pod reaches itself.
    node.set("web", "{podSelector: {matchLabels: {app: web}}}");
    assert!(!open.is_open());
    assert_eq!(reached("client", &all), [other, other_6, dns, dns_80]);
    assert_eq!(reached("", &[web, web_udp, web_6]), [web, web_udp, web_6]);
    assert_eq!(reached("web", &all), all);

    // Allow only a selected pod and port. The rule applies after the Service maps its port 80 to the pod's 8080.
    let from = |peer: &str, port: u16| {
        format!(
            "{{podSelector: {{matchLabels: {{app: web}}}}, ingress: [{{from: [{peer}], ports: [{{port: {port}}}]}}]}}"
        )
    };
    let client = "{podSelector: {matchLabels: {app: client}}}";
    node.set("web", &from(client, 80));
    assert_eq!(reached("client", &all), [web, web_6, other, other_6, dns, dns_80]);
    assert_eq!(reached("other", &[web, web_6]), [""; 0]);
    node.set("web", &from(client, 8080));
    assert_eq!(reached("client", &all), [web_8080, other, other_6, service, dns, dns_80]);

    // An address range with an exception.
    node.set("web", &from("{ipBlock: {cidr: 10.1.0.9/24, except: [10.1.0.3/32]}}", 80));
    assert_eq!(reached("client", &[web, web_6]), [""; 0]);
    assert_eq!(reached("other", &[web, web_6]), [web]);

    // Without egress there is no DNS either, until the usual rule allows it.
    let to = |rules: &str| {
        format!("{{podSelector: {{matchLabels: {{app: other}}}}, policyTypes: [Egress], egress: [{rules}]}}")
    };
    node.set("other", &to(""));
    assert_eq!(reached("other", &[web, web_6, dns]), [""; 0]);
    let usual = "{to: [{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}],
        ports: [{port: 53, protocol: UDP}]}";
    node.set("other", &to(usual));
    assert_eq!(reached("other", &[web, web_6, dns, dns_80]), [dns]);
    assert_eq!(reached("client", &[other, other_6]), [other, other_6]);

    // All of these updates modified the original table, without replacing it.
    assert_eq!(table(), first);

    // The rules come back after a flush, and nothing is left in the end.
    let rules = || sh("nft list ruleset");
    let others = || sh("nft list table ip services");
    let (before, of_others) = (rules(), others());
    block_on(node.host.restore(&node.filter)).unwrap();
    assert_eq!(rules(), before);
    for flush in ["flush", "delete"] {
        sh(&format!("nft {flush} table inet {TABLE}"));
        assert_eq!(reached("client", &[web]), [web]);
        block_on(node.host.restore(&node.filter)).unwrap();
        assert_eq!(reached("client", &[web]), [""; 0]);
        // Incremental updates and a full load give the same table.
        assert_eq!(sorted(&rules()), sorted(&before));
    }
    block_on(node.host.remove()).unwrap();
    block_on(node.host.remove()).unwrap();
    assert_eq!(reached("client", &all), all);
    assert_eq!(rules(), of_others);
}
