//! A node with pods and neighbours in network namespaces, and Services in a short notation.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

pub mod services;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use proxy::Tables;

/// Environment variable with the test's name, set in processes that have their own namespaces.
const INSIDE: &str = "PROXY_TEST_INSIDE";
/// Environment variable with the role of a process that was started in one of the namespaces.
const ROLE: &str = "PROXY_TEST_ROLE";
/// Flags that run only the test that is named before them.
const SINGLE_TEST_FLAGS: [&str; 3] = ["--exact", "--ignored", "--nocapture"];
/// Timeout for a response.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a node to repair its rules by itself.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs `body` in a process with its own namespaces, by starting the calling test again. A process that `body` starts
/// in one of its namespaces runs that test too, and performs its role here.
pub fn isolated(body: impl FnOnce()) {
    if let Ok(role) = std::env::var(ROLE) {
        return play(&role);
    }
    if std::env::var_os(INSIDE).is_some() {
        return body();
    }
    needs::root();
    needs::programs(&["ip", "nft"]);
    let thread = thread::current();
    let test = thread.name().unwrap();
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command.arg(std::env::current_exe().unwrap()).arg(test).args(SINGLE_TEST_FLAGS).env(INSIDE, test);
    assert!(command.status().unwrap().success());
}

/// Runs a shell script and returns its output.
pub fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-exc", script]).output().unwrap();
    // The last lines are the command that failed and its error.
    let errors = String::from_utf8_lossy(&output.stderr);
    let last: Vec<&str> = errors.lines().rev().take(2).collect();
    assert!(output.status.success(), "{last:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The namespaces around the node, which is this process's own, with a server in each pod.
pub struct Lan(Vec<Child>);

impl Lan {
    pub fn new() -> Lan {
        sh(r#"
            mount -t tmpfs run /run
            ip link set lo up
            ip netns add lan
            ip -n lan link add name lan type bridge
            ip -n lan link set lan up
            echo 1 >/proc/sys/net/ipv4/ip_forward
            echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
            ip link add name uplink type veth peer name node netns lan
            ip -n lan link set node master lan up
            ip addr add 10.9.0.1/24 dev uplink
            ip link set uplink up
            for host in client far; do
                ip netns add $host
                ip -n $host link set lo up
                ip -n lan link add name $host type veth peer name eth0 netns $host
                ip -n lan link set $host master lan up
                ip -n $host link set eth0 up
            done
            ip -n client addr add 10.9.0.2/24 dev eth0
            ip -n far addr add 10.9.0.3/24 dev eth0
            ip -n far addr add 10.42.1.2/32 dev lo
            for to in 10.96.0.0/16 203.0.113.0/24; do ip -n client route add $to via 10.9.0.1; done
            ip -n far route add 10.42.0.0/24 via 10.9.0.1
            ip route add 10.42.1.0/24 via 10.9.0.3
            ip route add default via 10.9.0.3
            # Addresses are usable at once, without a search for others that have them.
            now='echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad'
            eval "$now"
            for pod in a:2 b:3; do
                name=${pod%:*}
                ip netns add $name
                ip netns exec $name sh -c "$now"
                ip -n $name link set lo up
                ip link add name $name type veth peer name eth0 netns $name
                ip addr add 10.42.0.1/32 dev $name
                ip addr add fd00:42::1/128 dev $name nodad
                ip link set dev $name up
                ip -n $name addr add 10.42.0.${pod#*:}/32 dev eth0
                ip -n $name addr add fd00:42::${pod#*:}/128 dev eth0 nodad
                ip -n $name link set eth0 up
                for gateway in 10.42.0.1 fd00:42::1; do
                    ip -n $name route add $gateway dev eth0
                    ip -n $name route add default via $gateway dev eth0
                done
                ip route add 10.42.0.${pod#*:} dev $name
                ip route add fd00:42::${pod#*:} dev $name
            done
        "#);
        let serve = |name: &str, addresses: &str| {
            let mut server = inside(name, &format!("serve {name} {addresses}")).stdout(Stdio::piped()).spawn().unwrap();
            // The server prints this once it listens.
            wait_for_output(&mut server, "READY");
            server
        };
        Lan(vec![serve("a", "10.42.0.2 fd00:42::2"), serve("b", "10.42.0.3 fd00:42::3"), serve("far", "10.42.1.2")])
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        for server in &mut self.0 {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

fn wait_for_output(process: &mut Child, word: &str) {
    let (mut printed, mut byte) = (Vec::new(), [0]);
    let output = process.stdout.as_mut().unwrap();
    while !printed.ends_with(word.as_bytes()) {
        assert_eq!(output.read(&mut byte).unwrap(), 1, "{}", String::from_utf8_lossy(&printed));
        printed.push(byte[0]);
    }
}

/// Returns the command that plays `role` in a namespace.
fn inside(namespace: &str, role: &str) -> Command {
    let binary = std::env::current_exe().unwrap();
    let mut command = if namespace == "node" {
        Command::new(binary)
    } else {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", namespace]).arg(binary);
        command
    };
    command.arg(std::env::var(INSIDE).unwrap()).args(SINGLE_TEST_FLAGS).env(ROLE, role);
    command
}

/// Sends a request `times` times from a namespace, `protocol address [from=port]`, and returns the distinct responses.
pub fn ask(from: &str, question: &str, times: usize) -> String {
    tell(from, &format!("ask {times} {question}"))
}

/// Plays a role in a namespace: `ask times protocol address [from=port]`; `time times protocol address`, which returns
/// the median in microseconds; or `send seconds address`, which returns Gbit/s.
pub fn tell(from: &str, role: &str) -> String {
    let output = inside(from, role).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let answer = output.split_once("ANSWER ").unwrap_or_else(|| panic!("{from} {role}: {output}")).1;
    answer.lines().next().unwrap().to_owned()
}

/// Waits until `ask` returns the expected response.
pub fn until(answer: &str, mut ask: impl FnMut() -> String) {
    deadline(answer, || ask() == answer);
}

/// Waits until a condition holds.
fn deadline(what: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < REPAIR_TIMEOUT, "waited too long for {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

/// Plays the role for which this process was started.
fn play(role: &str) {
    let words: Vec<&str> = role.split(' ').collect();
    match words[..] {
        ["serve", name, ref addresses @ ..] => serve(name, addresses),
        ["ask", times, protocol, to, ref options @ ..] => {
            let port = options.first().and_then(|it| it.strip_prefix("from=")).map_or(0, |it| it.parse().unwrap());
            let once = || answer(protocol, to.parse().unwrap(), port).unwrap_or_else(|error| what(&error));
            let answers: BTreeSet<String> = (0..times.parse().unwrap()).map(|_: u32| once()).collect();
            println!("ANSWER {}", answers.into_iter().collect::<Vec<_>>().join(", "));
        }
        ["time", times, protocol, to] => {
            let once = |_: u32| {
                let started = Instant::now();
                answer(protocol, to.parse().unwrap(), 0).unwrap();
                started.elapsed()
            };
            let mut all: Vec<Duration> = (0..times.parse().unwrap()).map(once).collect();
            all.sort();
            println!("ANSWER {}", all[all.len() / 2].as_secs_f64() * 1e6);
        }
        ["send", seconds, to] => {
            let mut stream = TcpStream::connect(to).unwrap();
            let (started, limit) = (Instant::now(), Duration::from_secs(seconds.parse().unwrap()));
            let (chunk, mut sent) = (vec![0; 1 << 17], 0.0);
            while started.elapsed() < limit {
                stream.write_all(&chunk).unwrap();
                sent += 131_072.0;
            }
            println!("ANSWER {}", sent * 8e-9 / started.elapsed().as_secs_f64());
        }
        _ => panic!("{role}"),
    }
    std::process::exit(0);
}

fn what(error: &io::Error) -> String {
    match error.kind() {
        // A sender on the node itself gets an immediate error if its datagram is rejected.
        ErrorKind::ConnectionRefused | ErrorKind::PermissionDenied => "refused".to_owned(),
        ErrorKind::TimedOut | ErrorKind::WouldBlock => "silence".to_owned(),
        _ => error.to_string(),
    }
}

/// Responds to every connection and datagram at port 8080.
fn serve(name: &str, addresses: &[&str]) {
    for address in addresses {
        let at = SocketAddr::new(address.parse().unwrap(), 8080);
        let (tcp, udp) = (TcpListener::bind(at).unwrap(), UdpSocket::bind(at).unwrap());
        let names = [name.to_owned(), name.to_owned()];
        let [first, second] = names;
        thread::spawn(move || {
            for stream in tcp.incoming() {
                let mut stream = stream.unwrap();
                let answer = format!("{first} {}", stream.peer_addr().unwrap().ip());
                thread::spawn(move || {
                    let _ = stream.write_all(answer.as_bytes());
                    // Discard the client's data until it closes the connection.
                    let _ = io::copy(&mut stream, &mut io::sink());
                });
            }
        });
        thread::spawn(move || {
            loop {
                let (_, client) = udp.recv_from(&mut [0; 16]).unwrap();
                let _ = udp.send_to(format!("{second} {}", client.ip()).as_bytes(), client);
            }
        });
    }
    println!("READY");
    loop {
        thread::park();
    }
}

fn answer(protocol: &str, to: SocketAddr, port: u16) -> io::Result<String> {
    let mut answer = [0; 1000];
    let length = if protocol == "udp" {
        let any = if to.is_ipv4() { "0.0.0.0" } else { "::" };
        let socket = UdpSocket::bind(SocketAddr::new(any.parse().unwrap(), port))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.connect(to)?;
        socket.send(b"?")?;
        socket.recv(&mut answer)?
    } else {
        let mut stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        if protocol == "http" {
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            let mut response = String::new();
            stream.read_to_string(&mut response)?;
            let count = response.split("localEndpoints\": ").nth(1).unwrap_or_default();
            return Ok(format!("{} localEndpoints {}", &response[9..12], &count[..1]));
        }
        stream.read(&mut answer)?
    };
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}

/// Returns the tables of the node for Services in the notation of [`services::parse`].
pub fn tables_of(all: &[&str]) -> Tables {
    let mut tables = Tables::new("node", "cluster.local");
    tables.set_pods(services::pods_of_node());
    for text in all {
        let (key, service, slice) = services::parse(text);
        tables.update(&key, Some(&service), [&slice].into_iter());
    }
    tables
}
