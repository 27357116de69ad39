//! Measures the cost of RBAC and quotas. Sends the same requests, over HTTP and with a store on disk, to a server that
//! allows everything and to one that checks roles and has a quota in the namespace. Both store the same 10,000
//! bindings. Prints the ratios of their CPU times and elapsed times, and the time of one decision. The CPU time
//! includes the client's.
//!
//! `cargo bench -p apiserver --bench access`
#![expect(clippy::expect_used, reason = "a benchmark ends at the first failure")]

use apiserver::{
    AllowAll, ApiServer, Attributes, Authenticator, Authorizer, ClusterAuthorizer, Config, ConnectionInfo, Store, User,
};
use futures::future::join_all;
use rt::net::TcpStream;
use rt::time::Instant;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use store::server::{Member, MemberAddress, MemberConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const BINDINGS: usize = 10_000;
/// Number of rounds. The two servers alternate in each.
const ROUNDS: usize = 201;
/// Requests of each kind in a round.
const REQUESTS: usize = 48;
/// Clients that create objects at the same time, in the last part of a round.
const CLIENTS: usize = 8;
const MAPS: &str = "/api/v1/namespaces/shop/configmaps";

/// Authenticates every request as ann, who has a role in the namespace `shop`. The header `Admin` makes her an
/// administrator.
struct Ann;

impl Authenticator for Ann {
    fn authenticate(&self, connection: &ConnectionInfo<'_>) -> Result<User, api::Status> {
        let groups = if connection.headers.contains_key("admin") { vec!["system:masters"] } else { vec!["buyers"] };
        Ok(User::new("ann", &groups))
    }
}

/// A server with its store, and connections to it.
struct Target {
    server: ApiServer,
    clients: Vec<Client>,
    _member: Member,
}

struct Client(TcpStream);

impl Client {
    async fn send(&mut self, admin: bool, method: &str, path: &str, body: &Value) -> u16 {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (admin, length) = (if admin { "admin: yes\r\n" } else { "" }, body.len());
        let head = format!("{method} {path} HTTP/1.1\r\nhost: x\r\n{admin}content-type: application/json\r\n");
        let request = format!("{head}content-length: {length}\r\n\r\n{body}");
        self.0.write_all(request.as_bytes()).await.expect("it reads");
        let mut answer = Vec::new();
        loop {
            let mut chunk = [0; 8_192];
            let read = self.0.read(&mut chunk).await.expect("it answers");
            answer.extend_from_slice(&chunk[..read]);
            let text = String::from_utf8_lossy(&answer);
            let Some((head, rest)) = text.split_once("\r\n\r\n") else { continue };
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            if length.and_then(|length| length.parse().ok()) == Some(rest.len()) {
                return head[9..12].parse().expect("a status");
            }
        }
    }
}

async fn server(parent: &Path, name: &str, guarded: bool) -> Target {
    let dir = parent.join(name);
    let address =
        || MemberAddress { name: "s1".to_owned(), peer: "127.0.0.1:1".to_owned(), client: "127.0.0.1:2".to_owned() };
    let members = BTreeMap::from([(1, address())]);
    let mut config = MemberConfig::new(1, members, dir.to_str().expect("its name is text"));
    (config.listen_peer, config.listen_client) = (None, None);
    let member = Member::start(config).await.expect("a member starts");
    let store: Arc<dyn Store> = Arc::new(member.local());
    let authorizer: Arc<dyn Authorizer> =
        if guarded { Arc::new(ClusterAuthorizer::new(Arc::clone(&store))) } else { Arc::new(AllowAll) };
    let server = ApiServer::start(Config::new("127.0.0.1:0"), store, Arc::new(Ann), authorizer).await;
    let server = server.expect("a free port");
    server.bootstrapped().await;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(Client(TcpStream::connect(&server.address().to_string()).await.expect("it listens")));
    }
    let client = &mut clients[0];
    let namespace = json!({"metadata": {"name": "shop"}});
    assert_eq!(client.send(true, "POST", "/api/v1/namespaces", &namespace).await, 201);
    let group = "rbac.authorization.k8s.io";
    for number in 0..BINDINGS {
        let user = if number == 0 { "ann".to_owned() } else { format!("user-{number}") };
        let binding = json!({
            "metadata": {"name": format!("b{number}")},
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "edit"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": user}],
        });
        let path = format!("/apis/{group}/v1/namespaces/shop/rolebindings");
        assert_eq!(client.send(true, "POST", &path, &binding).await, 201);
    }
    if guarded {
        let path = "/api/v1/namespaces/shop/resourcequotas";
        let hard = json!({"count/configmaps": "1000000"});
        let status = json!({"hard": hard, "used": {"count/configmaps": "0"}});
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": hard}, "status": status});
        assert_eq!(client.send(true, "POST", path, &quota).await, 201);
        assert_eq!(client.send(true, "PUT", &format!("{path}/q/status"), &quota).await, 200);
    }
    Target { server, clients, _member: member }
}

/// The cost of some requests, in seconds.
#[derive(Clone, Copy)]
struct Cost {
    cpu: f64,
    time: f64,
}

/// Start time of a measurement.
struct Stopwatch {
    cpu: f64,
    at: Instant,
}

impl Stopwatch {
    fn now() -> Self {
        Self { cpu: cpu_seconds(), at: Instant::now() }
    }

    fn cost(&self) -> Cost {
        Cost { cpu: cpu_seconds() - self.cpu, time: self.at.elapsed().as_secs_f64() }
    }
}

/// Returns the CPU time that this process has used.
fn cpu_seconds() -> f64 {
    let now = clock_gettime(ClockId::ProcessCPUTime);
    now.tv_sec as f64 + now.tv_nsec as f64 / 1e9
}

/// The rows of the output, in the order of the costs that [`round`] returns.
const ROWS: [&str; 6] =
    ["reads", "writes", "  creations", "  updates", "  deletions", "creations by 8 clients at once"];

/// Sends a request for each of the ConfigMaps with these numbers.
async fn send_all(client: &mut Client, method: &str, round: usize, numbers: Range<usize>) -> Cost {
    let began = Stopwatch::now();
    for number in numbers {
        let name = format!("m-{round}-{number}");
        let map = |letter: &str| json!({"metadata": {"name": name}, "data": {"text": letter.repeat(500)}});
        let (path, body, expected) = match method {
            "POST" => (MAPS.to_owned(), map("x"), 201),
            "PUT" => (format!("{MAPS}/{name}"), map("y"), 200),
            _ => (format!("{MAPS}/{name}"), Value::Null, 200),
        };
        assert_eq!(client.send(false, method, &path, &body).await, expected);
    }
    began.cost()
}

/// Runs the requests of a round and returns the cost of each of [`ROWS`].
async fn round(target: &mut Target, round: usize) -> [Cost; 6] {
    let client = &mut target.clients[0];
    let created = send_all(client, "POST", round, 0..REQUESTS).await;
    let read = send_all(client, "GET", round, 0..REQUESTS).await;
    let updated = send_all(client, "PUT", round, 0..REQUESTS).await;
    let deleted = send_all(client, "DELETE", round, 0..REQUESTS).await;
    let mean = |of: fn(&Cost) -> f64| [created, updated, deleted].iter().map(of).sum::<f64>() / 3.0;
    let written = Cost { cpu: mean(|cost| cost.cpu), time: mean(|cost| cost.time) };
    let (began, share) = (Stopwatch::now(), REQUESTS / CLIENTS);
    let clients = target.clients.iter_mut().enumerate();
    join_all(clients.map(|(index, client)| send_all(client, "POST", round, index * share..(index + 1) * share))).await;
    [read, written, created, updated, deleted, began.cost()]
}

/// Prints the median of the rounds' ratios. `rounds` has the costs without and with roles.
fn print(what: &str, rounds: &[[Cost; 2]]) {
    let median = |of: fn(&Cost) -> f64, ratio: fn(f64, f64) -> f64| {
        let mut all: Vec<f64> = rounds.iter().map(|[open, guarded]| ratio(of(open), of(guarded))).collect();
        all.sort_by(f64::total_cmp);
        all[all.len() / 2]
    };
    let ratio = |open: f64, guarded: f64| guarded / open;
    println!(
        "{what}: {:.3} of the CPU time without, which is {:.0} us; {:.3} of the time (medians of {ROUNDS} rounds)",
        median(|cost| cost.cpu, ratio),
        median(|cost| cost.cpu, |open, _| open) * 1e6 / REQUESTS as f64,
        median(|cost| cost.time, ratio),
    );
}

fn main() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    rt::task::block_on(async {
        let (mut open, mut guarded) =
            (server(dir.path(), "open", false).await, server(dir.path(), "guarded", true).await);
        let mut rounds = Vec::new();
        for number in 0..ROUNDS {
            rounds.push([round(&mut open, number).await, round(&mut guarded, number).await]);
        }
        for (index, what) in ROWS.iter().enumerate() {
            print(what, &rounds.iter().map(|both| both.map(|costs| costs[index])).collect::<Vec<_>>());
        }
        let user = User::new("ann", &["buyers"]);
        let asked = Attributes { verb: "get", resource: "configmaps", namespace: "shop", ..Attributes::default() };
        let began = Instant::now();
        for _ in 0..100_000 {
            assert!(guarded.server.core().authorizer.authorize(&user, &asked).is_ok());
        }
        let ns = began.elapsed().as_nanos() / 100_000;
        println!("a decision with {BINDINGS} bindings: {ns} ns");
    });
}
