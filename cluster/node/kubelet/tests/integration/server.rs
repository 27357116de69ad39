//! Tests of the server on loopback, with the hollow runtime: client requests and their responses.

use api::ObjectMeta;
use api::authentication::v1::UserInfo;
use api::authorization::v1::ResourceAttributes;
use api::core::v1::{
    Container, ContainerPort, ContainerState, ContainerStateRunning, ContainerStateWaiting, ContainerStatus, Pod,
    PodSpec, PodStatus,
};
use expect_test::{Expect, expect};
use hollow::{Hollow, HollowConfig, HollowFaults, StandardPrograms};
use kubelet::runtime::{BoxFuture, ContainerConfig, PodId, SandboxConfig};
use kubelet::server::{KnownPod, Pods, Reviews, Server};
use kubelet::{AgentConfig, ContainerRuntime};
use rt::net::{TcpListener, TcpStream};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const WEB: u16 = 18_080;

/// Knows one administrator's token.
struct Administrator;

impl Reviews for Administrator {
    fn user<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<UserInfo>, String>> {
        let user = UserInfo { groups: Some(vec!["system:masters".to_owned()]), ..UserInfo::default() };
        Box::pin(async move { Ok((token == "secret").then_some(user)) })
    }

    fn may<'a>(&'a self, _: &'a UserInfo, _: ResourceAttributes) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(async { Ok(false) })
    }
}

/// A pod `a/p` whose container `web` runs, and whose container `next` has yet to start.
struct OnePod {
    hollow: Arc<Hollow>,
    id: String,
}

impl Pods for OnePod {
    fn find(&self, namespace: &str, name: &str) -> Option<KnownPod> {
        (namespace == "a" && name == "p").then(|| self.all().remove(0))
    }

    fn all(&self) -> Vec<KnownPod> {
        let text = |text: &str| Some(text.to_owned());
        let metadata = ObjectMeta { uid: text("u"), namespace: text("a"), name: text("p"), ..ObjectMeta::default() };
        let containers = ["web", "next"].map(|name| Container { name: name.to_owned(), ..Container::default() });
        let spec = PodSpec { containers: containers.to_vec(), ..PodSpec::default() };
        let running = Some(ContainerStateRunning::default());
        let waiting = Some(ContainerStateWaiting { reason: text("ContainerCreating"), message: None });
        let status = |name: &str, id: Option<String>, state| ContainerStatus {
            name: name.to_owned(),
            container_id: id,
            state: Some(state),
            ..ContainerStatus::default()
        };
        let web = Some(format!("hollow://{}", self.id));
        let statuses = vec![
            status("web", web, ContainerState { running, ..ContainerState::default() }),
            status("next", None, ContainerState { waiting, ..ContainerState::default() }),
        ];
        let listing = self.hollow.listing();
        vec![KnownPod {
            pod: Arc::new(Pod { metadata, spec: Some(spec), status: None }),
            status: PodStatus {
                container_statuses: Some(statuses),
                pod_ip: Some(listing.sandboxes[0].ips[0].to_string()),
                ..PodStatus::default()
            },
            listing,
            probed: Arc::default(),
        }]
    }
}

/// Starts a server and runs `test` with it. Each test has a number, from which its pods' addresses follow.
fn with_server<F: Future<Output = ()>>(number: u32, test: impl FnOnce(SocketAddr, Arc<Hollow>) -> F) {
    let process = std::process::id();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap().to_owned();
    simulator::block_on(async move {
        let ip = Ipv4Addr::LOCALHOST.into();
        let config = HollowConfig::new("n1", ip, &path);
        let hollow = Hollow::open(config, Arc::new(StandardPrograms), HollowFaults::new()).await.unwrap();
        let hollow = Arc::new(hollow);
        hollow.set_pod_cidr(&format!("127.{}.{number}.0/24", 20 + process % 40)).await.unwrap();
        let pod = PodId { uid: "u".to_owned(), namespace: "a".to_owned(), name: "p".to_owned() };
        let sandbox = SandboxConfig { pod: pod.clone(), ..SandboxConfig::default() };
        let container = ContainerConfig {
            sandbox_id: hollow.run_sandbox(&sandbox).await.unwrap(),
            pod,
            name: "web".to_owned(),
            image: "hollow/web:1".to_owned(),
            ports: vec![ContainerPort { container_port: WEB.into(), ..ContainerPort::default() }],
            ..ContainerConfig::default()
        };
        let id = hollow.create_container(&container, &sandbox).await.unwrap();
        hollow.start_container(&id).await.unwrap();
        wait_until_listening(SocketAddr::new(hollow.listing().sandboxes[0].ips[0], WEB)).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let pods = Arc::new(OnePod { hollow: hollow.clone(), id });
        let config = AgentConfig::new("n1", ip, &path);
        let server = Server::new(config, pods, hollow.clone(), Arc::new(Administrator));
        let _server = rt::task::spawn("server", server.run(listener)).abort_on_drop();
        test(address, hollow).await;
    });
}

/// A container opens its ports some time after it has started.
async fn wait_until_listening(address: SocketAddr) {
    let tries = async {
        while TcpStream::connect(&address.to_string()).await.is_err() {
            rt::time::sleep(Duration::from_millis(10)).await;
        }
    };
    rt::time::timeout(Duration::from_secs(30), tries).await.expect("the container listens");
}

async fn connect(address: SocketAddr, request: &str, headers: &str) -> TcpStream {
    let mut stream = TcpStream::connect(&address.to_string()).await.unwrap();
    let head = format!("{request} HTTP/1.1\r\nHost: n1\r\nAuthorization: Bearer secret\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

/// Returns the status code and the body of a response.
async fn fetch(address: SocketAddr, request: &str) -> String {
    let mut stream = connect(address, request, "Connection: close\r\n").await;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    format!("{} {body}", head.split(' ').nth(1).unwrap())
}

/// Reads until `text` has arrived.
async fn read_until(stream: &mut TcpStream, text: &str) -> String {
    let mut read = Vec::new();
    loop {
        let so_far = String::from_utf8_lossy(&read).into_owned();
        if so_far.contains(text) {
            return so_far;
        }
        assert_ne!(stream.read_buf(&mut read).await.unwrap(), 0, "{text:?} does not come: {so_far:?}");
    }
}

/// Returns the headers for an upgrade to WebSocket.
fn by_websocket(protocol: &str) -> String {
    format!(
        "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: {protocol}\r\n"
    )
}

#[test]
fn unauthenticated_requests_are_refused() {
    with_server(1, |address, _| async move {
        for path in ["/healthz", "/pods", "/containerLogs/a/p/web", "/debug/pprof/", "/checkpoint/a/p/web"] {
            let mut stream = TcpStream::connect(&address.to_string()).await.unwrap();
            let head = format!("GET {path} HTTP/1.1\r\nHost: n1\r\nAuthorization: Bearer guess\r\n\r\n");
            stream.write_all(head.as_bytes()).await.unwrap();
            let answer = read_until(&mut stream, "Unauthorized").await;
            assert!(answer.starts_with("HTTP/1.1 401 "), "{answer}");
        }
    });
}

#[test]
fn paths_that_clients_choose_add_no_series_to_the_metrics() {
    with_server(9, |address, _| async move {
        for request in ["GET /marker", "GET /containerLogs/a/marker/web", "MARKER /pods"] {
            assert!(fetch(address, request).await.starts_with("40"), "{request}");
        }
        let metrics = fetch(address, "GET /metrics").await.to_lowercase();
        assert!(metrics.starts_with("200 ") && !metrics.contains("marker"), "{metrics}");
    });
}

#[test]
fn responses_match_upstream() {
    let check = async |address, request: &str, expected: Expect| {
        expected.assert_eq(&fetch(address, request).await);
    };
    with_server(2, |address, _| async move {
        check(address, "GET /healthz", expect!["200 ok"]).await;
        check(address, "GET /nowhere", expect!["404 404: Page Not Found"]).await;
        check(address, "GET /run/a/p/web", expect!["405 405: Method Not Allowed"]).await;
        check(
            address,
            "POST /run/a/p/web?cmd=echo+hello",
            expect![[r"
            200 hello
        "]],
        )
        .await;
        check(address, "POST /run/a/p/web?cmd=false", expect!["500 command 'false' exited with 1: "]).await;
        check(address, "GET /containerLogs/a/q/web", expect![[r#"404 pod "q" does not exist"#]]).await;
        check(address, "GET /containerLogs/a/p/x", expect![[r#"404 container "x" not found in pod "p""#]]).await;
        let waits = expect![[r#"400 container "next" in pod "p" is waiting to start: ContainerCreating"#]];
        check(address, "GET /containerLogs/a/p/next", waits).await;
        let none = expect![[r#"400 previous terminated container "web" in pod "p" not found"#]];
        check(address, "GET /containerLogs/a/p/web?previous=true", none).await;
        check(address, "POST /exec/a/p/next?output=1&command=ls", expect![[r#"500 container not found ("next")"#]])
            .await;
        check(address, "POST /exec/a/p/web", expect!["400 you must specify at least 1 of stdin, stdout, stderr"]).await;
        let metrics = fetch(address, "GET /metrics/resource").await;
        assert!(metrics.contains("pod_memory_working_set_bytes{namespace=\"a\",pod=\"p\"} 8388608 "), "{metrics}");
        let summary = fetch(address, "GET /stats/summary").await;
        assert!(summary.contains("\"podRef\":{\"name\":\"p\",\"namespace\":\"a\",\"uid\":\"u\"}"), "{summary}");
    });
}

#[test]
fn a_log_is_followed_until_its_container_has_ended() {
    with_server(3, |address, hollow| async move {
        let log = fetch(address, "GET /containerLogs/a/p/web?tailLines=1").await;
        assert!(log.contains("hollow/web:1 started\n") && log.starts_with("200 "), "{log}");
        let mut stream = connect(address, "GET /containerLogs/a/p/web?follow=true", "Connection: close\r\n").await;
        read_until(&mut stream, "hollow/web:1 started\n").await;
        let id = hollow.listing().containers[0].id.clone();
        hollow.stop_container(&id, Duration::from_secs(5)).await.unwrap();
        let mut rest = String::new();
        stream.read_to_string(&mut rest).await.unwrap();
        assert!(rest.contains("ended with exit code 0\n"), "{rest}");
    });
}

#[test]
fn a_command_has_a_terminal() {
    with_server(4, |address, _| async move {
        let request = "GET /exec/a/p/web?output=1&error=1&command=echo&command=hello";
        let mut stream = connect(address, request, &by_websocket("v5.channel.k8s.io")).await;
        let read = read_until(&mut stream, "Success").await;
        assert!(read.starts_with("HTTP/1.1 101 ") && read.contains("\u{1}hello\n"), "{read:?}");
    });
}

#[test]
fn ports_of_a_pod_are_reached() {
    with_server(5, |address, _| async move {
        let request = format!("GET /portForward/a/p?port={WEB}");
        let mut stream = connect(address, &request, &by_websocket("v4.channel.k8s.io")).await;
        read_until(&mut stream, "\r\n\r\n").await;
        // A frame of the data channel whose mask is zero.
        let text = "\0GET /livez HTTP/1.1\r\nHost: p\r\n\r\n";
        let length = u8::try_from(text.len()).unwrap();
        let frame = [&[0x82, 0x80 | length, 0, 0, 0, 0], text.as_bytes()].concat();
        stream.write_all(&frame).await.unwrap();
        let read = read_until(&mut stream, "\"pod\":").await;
        assert!(read.contains("HTTP/1.1 200 OK"), "{read:?}");
    });
}

#[test]
fn an_api_server_reaches_a_pods_own_address() {
    with_server(6, |address, hollow| async move {
        let upgrade = "Connection: Upgrade\r\nUpgrade: tcp\r\n";
        let mut stream = connect(address, &format!("POST /connect/a/p/{WEB}"), upgrade).await;
        assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 101 "));
        stream.write_all(b"GET / HTTP/1.1\r\nHost: p\r\nConnection: close\r\n\r\n").await.unwrap();
        assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 200 "));
        let refused = connect(address, "POST /connect/a/p/1", upgrade).await;
        assert!(read_until(&mut { refused }, "\r\n\r\n").await.starts_with("HTTP/1.1 502 "));
        assert!(fetch(address, "POST /connect/a/other/80").await.starts_with("404 "));
        hollow.stop_sandbox(&hollow.listing().sandboxes[0].id).await.unwrap();
        let stopped = connect(address, &format!("POST /connect/a/p/{WEB}"), upgrade).await;
        assert!(read_until(&mut { stopped }, "\r\n\r\n").await.starts_with("HTTP/1.1 410 "));
    });
}
