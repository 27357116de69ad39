//! The identity of nodes, and agents whose servers change or go back in time.

use crate::fixture::Cluster;
use crate::host::{accepts, block_on, until};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{Client, ClientConfig, JSON, Method};
use rt::time::timeout;
use rt::tls::{CertificateRequest, ClientTls, Pair, ServerTls, Usage};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;
use tokio::io::AsyncReadExt;

const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/services";

#[track_caller]
fn call(c: &Cluster, server: &str, method: &str, path: &str, body: &Value) -> Value {
    let (code, text) = c.request(server, method, path, &if body.is_null() { String::new() } else { body.to_string() });
    assert!((200..300).contains(&code), "{method} {path}: {code} {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

/// Returns the contents of an agent's `agent.json`.
fn agent_state(c: &Cluster, dir: &str) -> Value {
    serde_json::from_slice(&fs::read(c.path(dir).join("agent.json")).unwrap()).unwrap()
}

/// Returns a client with one of an agent's certificates.
fn client(agent_state: &Value, identity: &str, address: String) -> Client {
    let [certificate, key] =
        ["certificate", "key"].map(|field| agent_state[identity][field].as_str().unwrap().to_owned());
    let tls = ClientTls::new(agent_state["authority"].as_str().unwrap(), Some(&Pair { certificate, key })).unwrap();
    Client::new(ClientConfig { tls, ..ClientConfig::new(vec![address], "test") })
}

/// Waits until both servers return this status to both identities of a node.
#[track_caller]
fn await_status(c: &Cluster, agent_state: &Value, code: u16) {
    for (server, identity) in ["s1", "s2"].into_iter().flat_map(|it| [(it, "agent"), (it, "agent_network")]) {
        let ask =
            async || client(agent_state, identity, c.api(server)).request(Method::GET, SERVICES, JSON, "".into()).await;
        until(&format!("{server} answers {identity} with {code}"), || block_on(ask()).is_ok_and(|it| it.code == code));
    }
}

fn serving_names(c: &Cluster, dir: &str) -> Vec<String> {
    rt::tls::read(agent_state(c, dir)["agent_server"]["certificate"].as_str().unwrap()).unwrap().names
}

/// Starts an agent for `node` in another directory.
fn join_as(c: &mut Cluster, dir: &str, node: &str, ip: &str) {
    c.start(
        dir,
        &format!("agent --node {node} --data-dir {dir} --ip {ip} --server {} --token-file agent-token", c.api("s2")),
    );
}

#[track_caller]
fn refused(c: &mut Cluster, dir: &str, why: &str) {
    assert_eq!(c.exited(dir), 1);
    assert!(c.log(dir).contains(why), "{}", c.log(dir));
}

/// Runs a pod on a node, and returns the address at which it serves.
pub fn run_pod(c: &Cluster, server: &str, node: &str, name: &str) -> SocketAddr {
    let container = json!({"name": "web", "image": "hollow/web:1", "ports": [{"containerPort": 8080}]});
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {"nodeName": node, "containers": [container]},
    });
    until("the pod is created", || matches!(c.request(server, "POST", PODS, &pod.to_string()).0, 201 | 409));
    let path = format!("{PODS}/{name}");
    until(&format!("{name} runs"), || c.request(server, "GET", &path, "").1.contains(r#""phase":"Running""#));
    format!("{}:8080", call(c, server, "GET", &path, &Value::Null)["status"]["podIP"].as_str().unwrap())
        .parse()
        .unwrap()
}

fn run(c: &Cluster, program: &str, arguments: &str) -> Vec<u8> {
    let output = Command::new(program).args(arguments.split(' ')).current_dir(c.path("")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

#[test]
fn a_name_belongs_to_one_machine_until_it_is_deleted_or_revoked() {
    let mut c = Cluster::new("node-names");
    c.found(&["s1", "s2"], "");
    let ip = c.pods.node(7).to_string();
    c.agent("n1", "s1", "");
    c.node_ready("s1", "n1");
    let first = agent_state(&c, "n1");
    join_as(&mut c, "second", "n1", &ip);
    refused(&mut c, "second", "the name n1 belongs to another machine");

    // The machine lacks its certificates, as after a lost response.
    c.kill("n1");
    fs::remove_file(c.path("n1/agent.json")).unwrap();
    c.restart("n1");
    until("n1 has joined again", || c.path("n1/agent.json").exists());
    await_status(&c, &first, 200);

    // A past certificate identifies a machine too, but only with its key.
    for (key_of, code) in [("agent_network", 409), ("agent", 200)] {
        let past = json!({"certificate": first["agent"]["certificate"], "key": first[key_of]["key"]});
        let request = json!({"name": "n1", "past": past}).to_string();
        assert_eq!(c.request("s1", "POST", "/seaworthy/join/agent", &request).0, code);
    }

    let join = async |server, machine| {
        c.send(server, "POST", "/seaworthy/join/agent", &json!({"name": "n9", "machine": machine}).to_string()).await.0
    };
    let mut codes = block_on(futures::future::join_all([join("s1", "a"), join("s2", "b")]));
    codes.sort_unstable();
    assert_eq!(codes, [200, 409]);

    c.kill("n1");
    call(&c, "s1", "DELETE", "/api/v1/nodes/n1", &Value::Null);
    c.restart("second");
    c.node_ready("s1", "n1");
    await_status(&c, &first, 401);
    c.restart("n1");
    c.logged("n1", "the name n1 belongs to another machine");

    run_pod(&c, "s1", "n1", "web");
    let bound = json!({"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "web"}}});
    let token = call(&c, "s1", "POST", "/api/v1/namespaces/default/serviceaccounts/default/token", &bound);
    let review = json!({"spec": {"token": token["status"]["token"]}});
    let counts = || {
        call(&c, "s2", "POST", "/apis/authentication.k8s.io/v1/tokenreviews", &review)["status"]["authenticated"]
            == true
    };
    assert!(counts());
    assert!(c.run("node revoke n2 --data-dir s1").stderr.contains("there is no node n2"));
    let second = agent_state(&c, "second");
    let limit = Duration::from_secs(20);
    let watching = block_on(async {
        let client = client(&second, "agent_network", c.api("s2"));
        let watch = client.lines(&format!("{SERVICES}?watch=true"), 2 * limit).await.unwrap();
        (client, watch)
    });
    assert!(c.ok("node revoke n1 --data-dir s1").contains("rotate agent-token"));
    block_on(async move {
        let (_client, mut watch) = watching;
        timeout(limit, async { while watch.next_line().await.is_some() {} }).await.expect("the watch ends");
    });
    assert!(!counts());
    await_status(&c, &second, 401);
    c.logged("second", "node n1 was revoked");
    call(&c, "s1", "DELETE", "/api/v1/nodes/n1", &Value::Null);
    c.ok("node revoke n1 --data-dir s2");
    fs::remove_file(c.path("second/agent.json")).unwrap();
    c.restart("second");
    refused(&mut c, "second", "node n1 was revoked");

    join_as(&mut c, "third", "n1", &ip);
    c.node_ready("s1", "n1");
    await_status(&c, &first, 401);
    await_status(&c, &second, 401);
}

#[test]
#[ignore = "needs openssl"]
fn no_node_certificate_is_accepted_as_a_server_certificate() {
    needs::programs(&["openssl"]);
    let mut c = Cluster::real("node-certificates");
    c.found(&["s1", "s2"], "--tls-name api.example");
    let (shared, own) = (c.api("s1").parse::<SocketAddr>().unwrap().ip(), c.pods.node(7));
    join_as(&mut c, "beside", "api.example", &shared.to_string());
    join_as(&mut c, "n1", "n1", &own.to_string());
    for node in ["api.example", "n1"] {
        c.node_ready("s1", node);
        call(&c, "s1", "GET", &format!("/api/v1/nodes/{node}/proxy/metrics/resource"), &Value::Null);
    }
    assert_eq!(serving_names(&c, "beside"), [apiserver::node_alias(shared)]);
    assert_eq!(serving_names(&c, "n1"), [own.to_string(), "n1".to_owned()]);

    let node = call(&c, "s1", "GET", "/api/v1/nodes/n1", &Value::Null);
    let agent = format!("{own}:{}", node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"]);
    let misled = block_on(async {
        client(&agent_state(&c, "beside"), "agent", agent).request(Method::GET, "/healthz", JSON, "".into()).await
    });
    assert!(misled.unwrap_err().to_string().contains("not of an API server"));

    let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    for (names, code) in [("IP:10.96.0.1", 403), ("DNS:n1,DNS:*.example", 403), ("DNS:n1", 200)] {
        let subject = format!("-subj /O=system:nodes/CN=system:node:n1 -addext subjectAltName={names}");
        let request =
            STANDARD.encode(run(&c, "openssl", &format!("req -new -newkey ed25519 -nodes -keyout key {subject}")));
        let spec = json!({
            "request": request,
            "signerName": "kubernetes.io/kubelet-serving",
            "usages": ["digital signature", "server auth"],
        });
        let created = call(&c, "s1", "POST", path, &json!({"metadata": {"generateName": "n1-"}, "spec": spec}));
        let approval = format!("{path}/{}/approval", created["metadata"]["name"].as_str().unwrap());
        let approved = c.request(
            "s1",
            "PATCH",
            &approval,
            r#"{"status": {"conditions": [{"type": "Approved", "status": "True"}]}}"#,
        );
        assert_eq!(approved.0, code, "{names}: {}", approved.1);
    }

    // A member does not respond to a node's certificate at another member's address.
    c.kill("s1");
    block_on(async {
        let authority = fs::read_to_string(c.path("s2/authority.pem")).unwrap();
        let wanted = CertificateRequest {
            common_name: "system:node:n1".to_owned(),
            organization: Some("system:nodes".to_owned()),
            names: vec![shared.to_string()],
            usage: Usage::Server,
        };
        let (certificate, key) = authority.split_at(authority.find("-----BEGIN PRIVATE").unwrap());
        let issuer = Pair { certificate: certificate.to_owned(), key: key.to_owned() };
        let pair = rt::tls::issue(&issuer, &wanted, rt::tls::read(certificate).unwrap().validity).unwrap();
        let listener = rt::net::TcpListener::bind(&c.peer("s1")).await.unwrap();
        let (stream, _) = timeout(Duration::from_secs(30), listener.accept()).await.unwrap().unwrap();
        if let Ok(mut stream) = stream.secure(&ServerTls::new(&pair, certificate).unwrap()).await {
            assert!(stream.read_u8().await.is_err());
        }
    });

    c.server("s1", &["s1", "s2"], &format!("--tls-name {own}"));
    until("n1 gives up the address", || !serving_names(&c, "n1").contains(&own.to_string()));
}

#[test]
fn agents_follow_a_server_whose_older_copy_is_put_back() {
    let mut c = Cluster::new("node-rewind");
    c.found(&["s1"], "");
    c.agent("n1", "s1", "");
    c.node_ready("s1", "n1");
    let stays = run_pod(&c, "s1", "n1", "stays");
    run_pod(&c, "s1", "n1", "returns");
    c.stop("s1");
    run(&c, "cp", "-a s1 copy");
    c.restart("s1");
    c.ready("s1");
    c.create("s1", "later", 300);
    c.agent("n2", "s1", "");
    c.node_ready("s1", "n2");
    call(&c, "s1", "DELETE", &format!("{PODS}/returns"), &Value::Null);
    let lost = run_pod(&c, "s1", "n1", "lost");
    until("the deleted pod is gone", || c.request("s1", "GET", &format!("{PODS}/returns"), "").0 == 404);

    c.wipe("s1");
    run(&c, "mv", "copy s1");
    c.restart("s1");
    c.ready("s1");
    run_pod(&c, "s1", "n1", "new");
    until("the unknown pod has stopped", || !accepts(&lost));
    until("the deleted pod serves again", || {
        c.request("s1", "GET", &format!("{PODS}/returns:8080/proxy/"), "").0 == 200
    });
    assert_eq!(run_pod(&c, "s1", "n1", "stays"), stays);
    call(&c, "s1", "GET", &format!("{PODS}/stays/log"), &Value::Null);
    c.node_ready("s1", "n2");
}

#[test]
fn a_majority_of_former_servers_neither_keeps_nor_wins_back_an_agent() {
    let mut c = Cluster::new("node-fencing");
    c.found(&["s1", "s2", "s3"], "");
    c.agent("n1", "s1", "");
    c.node_ready("s3", "n1");
    c.stop("s3");
    let former = run_pod(&c, "s1", "n1", "former");
    c.stop("s1");
    c.kill("s2");
    c.ok("recover --data-dir s3 --yes --force");
    c.restart("s1");
    c.restart("s2");
    run_pod(&c, "s1", "n1", "attached");

    // The former servers have a majority, and keep running.
    c.start("s3", &format!("server --name s3 --data-dir s3 --address {},{}", c.peer("s4"), c.api("s3")));
    c.ready("s3");
    let current = run_pod(&c, "s3", "n1", "current");
    until("the former cluster's pod has stopped", || !accepts(&former));

    c.kill("s3");
    c.restart("n1");
    c.logged("n1", "no server is available");
    c.ready("s1");
    assert!(accepts(&current));
}

#[test]
fn an_agent_holds_one_connection_for_each_certificate_and_one_for_its_lease() {
    let mut cluster = Cluster::new("connections");
    cluster.found(&["s1"], "");
    let connections = |cluster: &Cluster| -> usize {
        // Idle connections close meanwhile.
        crate::host::block_on(async { rt::time::sleep(std::time::Duration::from_secs(150)).await });
        let metrics = cluster.request("s1", "GET", "/metrics", "").1;
        metrics.lines().find_map(|line| line.strip_prefix("apiserver_open_connections ")?.parse().ok()).unwrap()
    };
    let before = connections(&cluster);
    cluster.agent("n1", "s1", "");
    cluster.node_ready("s1", "n1");
    assert_eq!(connections(&cluster) - before, 3);
}
