//! Tests of logs, commands, ports and proxies, through an API server on loopback to an agent there.

use crate::agent::Agent;
use crate::common::pod;
use apiserver::{
    AllowAll, ApiServer, Attributes, Authorizer, Config, Grant, MemoryStore, PeerAuthenticator, User, UserRules, handle,
};
use bytes::Bytes;
use http_body_util::BodyExt;
use rt::net::TcpStream;
use rt::time::{sleep, timeout};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use streams::Streams;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PODS: &str = "/api/v1/namespaces/a/pods";

/// Timeout that is longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(5);

struct Cluster {
    server: ApiServer,
    agent: Agent,
}

impl Cluster {
    /// Starts a server and an agent, and creates the pod `b` on the agent's node.
    async fn start() -> Self {
        // Requests of this user need seats, and there is only one.
        let ann = User::new("ann", &["system:authenticated"]);
        let authenticator = Arc::new(PeerAuthenticator::new(BTreeMap::new(), Some(ann)));
        let config = Config { max_requests_in_flight: 0, loopback_pods: true, ..Config::new("127.0.0.1:0") };
        let server = ApiServer::start(config, Arc::new(MemoryStore::new()), authenticator, Arc::new(AllowAll)).await;
        let cluster = Self { server: server.expect("a free port"), agent: Agent::start().await };
        cluster.server.bootstrapped().await;
        cluster.make("/api/v1/namespaces", r#"{"metadata":{"name":"a"}}"#).await;
        cluster.make("/api/v1/nodes", r#"{"metadata":{"name":"n1"}}"#).await;
        let address = cluster.agent.address;
        let status = json!({"status": {
            "addresses": [{"type": "InternalIP", "address": address.ip()}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": address.port()}},
        }});
        cluster.call("PATCH", "/api/v1/nodes/n1/status", &status.to_string()).await;
        cluster.run("b", &pod("b")).await;
        cluster
    }

    async fn run(&self, name: &str, pod: &str) {
        self.make(PODS, pod).await;
        let bind = json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": "n1"}});
        self.make(&format!("{PODS}/{name}/binding"), &bind.to_string()).await;
        let status = json!({"status": {"podIP": self.agent.address.ip(), "phase": "Running"}});
        assert_eq!(self.call("PATCH", &format!("{PODS}/{name}/status"), &status.to_string()).await.0, 200);
    }

    async fn make(&self, path: &str, body: &str) {
        let (code, text) = self.call("POST", path, body).await;
        assert_eq!(code, 201, "{text}");
    }

    /// Makes a request without a socket.
    async fn call(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let form = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = ::http::Request::builder().method(method).uri(path).header("content-type", form);
        let request = request.header("host", "api").body(Bytes::copy_from_slice(body.as_bytes())).expect("a request");
        let peer = SocketAddr::from(([127, 0, 0, 1], 1)).into();
        let response = handle(self.server.core(), &peer, request).await;
        let code = response.status().as_u16();
        let location = response.headers().get("location").map(|value| value.to_str().expect("text").to_owned());
        let body = timeout(TIMEOUT, response.into_body().collect()).await.expect("in time").expect("whole").to_bytes();
        let text = String::from_utf8_lossy(&body).into_owned();
        let status: Option<Value> = serde_json::from_slice(&body).ok();
        let message = status.and_then(|status| Some(status.get("message")?.as_str()?.to_owned()));
        (code, location.or(message).unwrap_or(text))
    }

    async fn dial(&self) -> TcpStream {
        TcpStream::connect(&self.server.address().to_string()).await.expect("it listens")
    }

    /// Follows the log of `b`, up to its first line.
    async fn follow(&self) -> TcpStream {
        let mut stream = self.dial().await;
        let request = format!("GET {PODS}/b/log?follow=true HTTP/1.1\r\nHost: x\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("it reads");
        let mut answer = Vec::new();
        while !answer.ends_with(b"log of b c follow=true\n\r\n") {
            answer.push(timeout(TIMEOUT, stream.read_u8()).await.expect("it is not held back").expect("it goes on"));
        }
        stream
    }
}

const BOTH: Streams = Streams { stdin: true, stdout: true, stderr: false, tty: false };

#[test]
fn a_log_is_streamed_while_it_is_written_and_takes_no_seat() {
    simulator::block_on(async {
        let cluster = Cluster::start().await;
        let mut following = cluster.follow().await;
        let short = cluster.call("GET", &format!("{PODS}/b/log?tailLines=2&container=c"), "").await;
        assert_eq!(short, (200, "log of b c tailLines=2\n".to_owned()));
        cluster.server.shutdown().await;
        let mut rest = Vec::new();
        timeout(TIMEOUT, following.read_to_end(&mut rest)).await.expect("it ends with its server").expect("cleanly");
    });
}

#[test]
fn a_log_comes_through_a_websocket_too() {
    simulator::block_on(async {
        let cluster = Cluster::start().await;
        let mut stream = cluster.dial().await;
        let request = format!(
            "GET {PODS}/b/log HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             Sec-WebSocket-Protocol: binary.k8s.io\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.expect("it reads");
        let line = b"log of b c \n";
        let end = [&[0x82, line.len() as u8], &line[..], b"\x88\x02\x03\xe8"].concat();
        let mut answer = Vec::new();
        while !answer.ends_with(&end) {
            answer.push(timeout(TIMEOUT, stream.read_u8()).await.expect("in time").expect("it goes on"));
        }
        assert!(answer.starts_with(b"HTTP/1.1 101 "));
    });
}

/// An authorizer that lets every user read everything, and do nothing else.
struct Reader;

impl Authorizer for Reader {
    fn authorize(&self, _: &User, attributes: &Attributes<'_>) -> Result<Grant, String> {
        if attributes.verb == "get" { Ok(Grant::Always) } else { Err(String::new()) }
    }

    fn rules(&self, _: &User, _: &str) -> UserRules {
        UserRules::default()
    }
}

#[test]
fn a_read_only_user_cannot_run_commands() {
    simulator::block_on(async {
        let store = Arc::new(MemoryStore::new());
        let server = ApiServer::start(Config::new("127.0.0.1:0"), store, Arc::new(AllowAll), Arc::new(Reader)).await;
        let cluster = Cluster { server: server.expect("a free port"), agent: Agent::start().await };
        assert_eq!(cluster.call("GET", &format!("{PODS}/b/log"), "").await.0, 404);
        let (code, why) = cluster.call("GET", &format!("{PODS}/b/exec"), "").await;
        assert_eq!(code, 403);
        assert!(why.contains("cannot create resource \"pods/exec\""), "{why}");
    });
}

#[test]
fn containers_for_debugging_are_only_added() {
    simulator::block_on(async {
        let cluster = Cluster::start().await;
        let at = format!("{PODS}/b/ephemeralcontainers");
        let patch = |name, image| {
            let container = json!({"name": name, "image": image, "targetContainerName": "c"});
            json!({"spec": {"ephemeralContainers": [container]}, "metadata": {"labels": {"x": "y"}}}).to_string()
        };
        let (code, text) = cluster.call("PATCH", &at, &patch("debug", "busybox")).await;
        let pod: Value = serde_json::from_str(&text).expect("a pod");
        assert_eq!((code, &pod["spec"]["ephemeralContainers"][0]["name"]), (200, &json!("debug")));
        assert_eq!(pod["metadata"]["labels"], json!({"app": "web"}));
        let (code, why) = cluster.call("PATCH", &at, &patch("debug", "other")).await;
        assert!(code == 422 && why.contains("existing ephemeral containers \"debug\" may not be changed"), "{why}");
        let (code, why) = cluster.call("PATCH", &at, &patch("next", "busybox")).await;
        assert!(code == 422 && why.contains("existing ephemeral containers \"debug\" may not be removed"), "{why}");
    });
}

#[test]
fn log_errors_are_explained() {
    simulator::block_on(async {
        let cluster = Cluster::start().await;
        let containers = json!([{"name": "c", "image": "i"}, {"name": "broken", "image": "i"}]);
        let two = json!({"metadata": {"name": "two"}, "spec": {"containers": containers}}).to_string();
        cluster.make(PODS, &two).await;
        let log = |path: &str| format!("{PODS}/{path}");
        assert_eq!(cluster.call("GET", &log("two/log?container=c"), "").await, (204, String::new()));
        let choose = "a container name must be specified for pod two, choose one of: [c broken]".to_owned();
        assert_eq!(cluster.call("GET", &log("two/log"), "").await, (400, choose));
        let unbound = "pod two does not have a host assigned".to_owned();
        assert_eq!(cluster.call("POST", &log("two/exec?container=c"), "").await, (400, unbound));
        let no_upgrade = "Upgrade request required".to_owned();
        assert_eq!(cluster.call("POST", &log("b/exec?command=x"), "").await, (400, no_upgrade));
        assert_eq!(cluster.call("POST", &log("b/log"), "").await.0, 405);
        assert_eq!(cluster.call("GET", &log("gone/log"), "").await, (404, "pods \"gone\" not found".to_owned()));
        let bind = json!({"metadata": {"name": "two"}, "target": {"kind": "Node", "name": "n1"}});
        cluster.make(&log("two/binding"), &bind.to_string()).await;
        let waiting = "container \"broken\" in pod \"b\" is waiting to start: ContainerCreating".to_owned();
        assert_eq!(cluster.call("GET", &log("two/log?container=broken"), "").await, (400, waiting));
        let address = cluster.agent.address;
        let Cluster { server, agent } = cluster;
        drop(agent);
        // The agent's task, and the listener with it, ends a moment later.
        while TcpStream::connect(&address.to_string()).await.is_ok() {
            sleep(Duration::from_millis(1)).await;
        }
        let cluster = Cluster { server, agent: Agent::start().await };
        let refused = format!("error dialing backend: dial tcp {address}: connect: connection refused");
        assert_eq!(cluster.call("GET", &log("b/log"), "").await, (500, refused));
    });
}

#[test]
fn a_command_is_run_by_the_agent() {
    simulator::block_on(async {
        let cluster = Cluster::start().await;
        let at = format!("{PODS}/b/exec?command=echo&command=a%20b&stdin=true&stdout=true");
        let opened = streams::open_session(cluster.dial().await, &at, BOTH).await;
        let (session, driver) = opened.expect("it is upgraded");
        let driver = rt::task::spawn("driver", driver);
        let mut stdin = session.stdin.expect("input");
        stdin.write_all(b"hello").await.expect("it is read");
        drop(stdin);
        let mut text = String::new();
        let read = async { session.stdout.expect("output").read_to_string(&mut text).await };
        timeout(TIMEOUT, read).await.expect("in time").expect("whole");
        assert_eq!(text, "exec command=echo&command=a%20b&input=1&output=1\nhello");
        assert_eq!(timeout(TIMEOUT, session.exit).await.expect("in time"), Ok(3));
        timeout(TIMEOUT, driver).await.expect("in time").expect("it ends");
    });
}

#[test]
fn a_terminal_ends_with_its_server() {
    simulator::block_on(async {
        let cluster = Cluster::start().await;
        let at = format!("{PODS}/b/attach?stdin=true&stdout=true");
        let opened = streams::open_session(cluster.dial().await, &at, BOTH).await;
        let (mut session, driver) = opened.expect("it is upgraded");
        rt::task::spawn("driver", driver);
        let mut first = [0; 6];
        session.stdout.as_mut().expect("output").read_exact(&mut first).await.expect("it goes on");
        assert_eq!(&first, b"attach");
        timeout(TIMEOUT, cluster.server.shutdown()).await.expect("it waits for nobody");
        assert!(timeout(TIMEOUT, session.exit).await.expect("in time").is_err());
    });
}

#[test]
fn a_port_is_forwarded_by_the_agent() {
    simulator::block_on(async {
        let cluster = Cluster::start().await;
        let opened = streams::open_port(cluster.dial().await, &format!("{PODS}/b/portforward"), 80).await;
        let (mut connection, driver) = opened.expect("it is upgraded");
        rt::task::spawn("driver", driver);
        connection.write_all(b"hello").await.expect("it is read");
        connection.shutdown().await.expect("it is read");
        let mut text = String::new();
        timeout(TIMEOUT, connection.read_to_string(&mut text)).await.expect("in time").expect("whole");
        assert_eq!(text, "port 80: hello");
    });
}

#[test]
fn requests_go_through_to_nodes_pods_and_services() {
    simulator::block_on(async {
        let cluster = Cluster::start().await;
        let port = cluster.agent.address.port();
        let own = format!("{PODS}/b:{port}/proxy");
        let told = |text: &str| (200, text.to_owned());
        assert_eq!(cluster.call("POST", &format!("{own}/x/y%2Fz/?q=1"), "body").await, told("POST /x/y%2Fz/ q=1 body"));
        assert_eq!(cluster.call("GET", &own, "").await, (301, format!("{own}/")));
        assert_eq!(cluster.call("GET", &format!("{own}/old"), "").await, (302, format!("{own}/new")));
        let page = format!("<a href='{own}/new'>");
        assert_eq!(cluster.call("GET", &format!("{own}/links"), "").await, told(&page));
        assert_eq!(cluster.call("GET", "/api/v1/nodes/n1/proxy/pods", "").await, told("GET /pods  "));
        let ports = json!([{"name": "web", "port": 80, "targetPort": port}]);
        let service = json!({"metadata": {"name": "s"}, "spec": {"ports": ports, "selector": {"app": "web"}}});
        cluster.make("/api/v1/namespaces/a/services", &service.to_string()).await;
        let nobody = (503, "no endpoints available for service \"s\"".to_owned());
        let through = "/api/v1/namespaces/a/services/s:80/proxy/x";
        assert_eq!(cluster.call("GET", through, "").await, nobody);
        let slice = json!({
            "metadata": {"name": "s-1", "labels": {"kubernetes.io/service-name": "s"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [cluster.agent.address.ip()],
                "targetRef": {"kind": "Pod", "name": "b", "namespace": "a"}}],
            "ports": [{"name": "web", "port": port, "protocol": "TCP"}],
        });
        cluster.make("/apis/discovery.k8s.io/v1/namespaces/a/endpointslices", &slice.to_string()).await;
        assert_eq!(cluster.call("GET", through, "").await, told("GET /x  "));
        // The address of a finished pod may now belong to another pod.
        cluster.call("PATCH", &format!("{PODS}/b/status"), r#"{"status":{"phase":"Succeeded"}}"#).await;
        assert_eq!(cluster.call("GET", through, "").await, nobody);
        let ended = (503, "pod b has ended, and no longer has its address".to_owned());
        assert_eq!(cluster.call("GET", &format!("{own}/x"), "").await, ended);
    });
}
