//! The cost of roles and quotas: the same requests, over HTTP and with a store on disk, to a server that allows everything and
//! to one that asks its roles and has a quota in the namespace. Both store the same 10,000 bindings. Prints the ratios of their
//! CPU times and of their times, and the time of a decision. The CPU time includes the client's.
//!
//! `cargo bench -p apiserver --bench access`
#![expect(clippy::expect_used, reason = "a benchmark ends at the first failure")]

use apiserver::{
    AllowAll, ApiServer, Attributes, Authenticator, Authorizer, ClusterAuthorizer, Config, ConnectionInfo, Store, User,
};
use rt::net::TcpStream;
use rt::time::Instant;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use store::server::{Member, MemberAddress, MemberConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const BINDINGS: usize = 10_000;
/// Rounds, in which both servers take turns.
const ROUNDS: usize = 101;
/// Requests of each kind in a round.
const REQUESTS: usize = 100;

/// Everybody is ann, who has a role in the namespace `shop`; the header `Admin` makes an administrator of her.
struct Ann;

impl Authenticator for Ann {
    fn authenticate(&self, connection: &ConnectionInfo<'_>) -> Result<User, api::Status> {
        let groups = if connection.headers.contains_key("admin") { vec!["system:masters"] } else { vec!["buyers"] };
        Ok(User::new("ann", &groups))
    }
}

/// A server with its store, and a connection to it.
struct Target {
    server: ApiServer,
    stream: TcpStream,
    _member: Member,
}

impl Target {
    async fn send(&mut self, admin: bool, method: &str, path: &str, body: &Value) -> u16 {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (admin, length) = (if admin { "admin: yes\r\n" } else { "" }, body.len());
        let head = format!("{method} {path} HTTP/1.1\r\nhost: x\r\n{admin}content-type: application/json\r\n");
        let request = format!("{head}content-length: {length}\r\n\r\n{body}");
        self.stream.write_all(request.as_bytes()).await.expect("it reads");
        let mut answer = Vec::new();
        loop {
            let mut chunk = [0; 8_192];
            let read = self.stream.read(&mut chunk).await.expect("it answers");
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

async fn server(name: &str, guarded: bool) -> Target {
    let dir = std::env::temp_dir().join(format!("seaworthy-access-{}-{name}", std::process::id()));
    let address = || MemberAddress { peer: "127.0.0.1:1".to_owned(), client: "127.0.0.1:2".to_owned() };
    let members = BTreeMap::from([(1, address())]);
    let mut config = MemberConfig::new(name, 1, members, dir.to_str().expect("its name is text"));
    (config.listen_peer, config.listen_client) = (None, None);
    let member = Member::start(config).await.expect("a member starts");
    let store: Arc<dyn Store> = Arc::new(member.local());
    let authorizer: Arc<dyn Authorizer> =
        if guarded { Arc::new(ClusterAuthorizer::new(Arc::clone(&store))) } else { Arc::new(AllowAll) };
    let server = ApiServer::start(Config::new("127.0.0.1:0"), store, Arc::new(Ann), authorizer).await;
    let server = server.expect("a free port");
    server.bootstrapped().await;
    let stream = TcpStream::connect(&server.address().to_string()).await.expect("it listens");
    let mut target = Target { server, stream, _member: member };
    let namespace = json!({"metadata": {"name": "shop"}});
    assert_eq!(target.send(true, "POST", "/api/v1/namespaces", &namespace).await, 201);
    let group = "rbac.authorization.k8s.io";
    for number in 0..BINDINGS {
        let user = if number == 0 { "ann".to_owned() } else { format!("user-{number}") };
        let binding = json!({
            "metadata": {"name": format!("b{number}")},
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "edit"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": user}],
        });
        let path = format!("/apis/{group}/v1/namespaces/shop/rolebindings");
        assert_eq!(target.send(true, "POST", &path, &binding).await, 201);
    }
    if guarded {
        let path = "/api/v1/namespaces/shop/resourcequotas";
        let hard = json!({"count/configmaps": "1000000"});
        let status = json!({"hard": hard, "used": {"count/configmaps": "0"}});
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": hard}, "status": status});
        assert_eq!(target.send(true, "POST", path, &quota).await, 201);
        assert_eq!(target.send(true, "PUT", &format!("{path}/q/status"), &quota).await, 200);
    }
    target
}

/// The cost of some requests, in seconds.
#[derive(Clone, Copy)]
struct Cost {
    cpu: f64,
    time: f64,
}

/// The moment at which some requests begin.
struct Began {
    cpu: f64,
    at: Instant,
}

impl Began {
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

/// Runs the requests of a round and returns the costs of reads and of writes.
async fn round(target: &mut Target, number: usize) -> [Cost; 2] {
    let maps = "/api/v1/namespaces/shop/configmaps";
    let began = Began::now();
    for place in 0..REQUESTS {
        let body = json!({"metadata": {"name": format!("m-{number}-{place}")}, "data": {"text": "x".repeat(500)}});
        assert_eq!(target.send(false, "POST", maps, &body).await, 201);
    }
    let wrote = began.cost();
    let began = Began::now();
    for place in 0..REQUESTS {
        assert_eq!(target.send(false, "GET", &format!("{maps}/m-{number}-{place}"), &Value::Null).await, 200);
    }
    [began.cost(), wrote]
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
    rt::task::block_on(async {
        let (mut open, mut guarded) = (server("open", false).await, server("guarded", true).await);
        let (mut reads, mut writes) = (Vec::new(), Vec::new());
        for number in 0..ROUNDS {
            let [open_read, open_write] = round(&mut open, number).await;
            let [read, write] = round(&mut guarded, number).await;
            reads.push([open_read, read]);
            writes.push([open_write, write]);
        }
        print("reads with roles", &reads);
        print("writes with roles and a quota", &writes);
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
