//! Past Kubernetes vulnerabilities that need whole processes to test. docs/cluster/advisories.md lists the advisories.

use crate::fixture::Cluster;
use crate::host::{block_on, until};
use client::{Client, ClientConfig, JSON, Method, Token};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;

#[test]
fn a_node_cannot_name_a_server_as_its_agent() {
    let mut c = Cluster::new("node-address");
    c.found(&["s1"], "");
    for (node, address) in [("api", c.api("s1")), ("store", c.peer("s1"))] {
        let address: SocketAddr = address.parse().unwrap();
        let status = json!({
            "addresses": [{"type": "InternalIP", "address": address.ip()}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": address.port()}},
        });
        let object = json!({"metadata": {"name": node}, "status": status}).to_string();
        assert_eq!(c.request("s1", "POST", "/api/v1/nodes", &object).0, 201);
        let (code, text) = c.request("s1", "GET", &format!("/api/v1/nodes/{node}/proxy/version"), "");
        assert!(code != 200 && text.contains("is not that of a node"), "{node}: {code} {text}");
    }
}

#[test]
fn the_most_verbose_logs_have_no_credentials() {
    let mut c = Cluster::real("verbose-logs");
    c.found(&["s1"], "--log trace");
    c.agent("n1", "s1", "--log trace");
    c.node_ready("s1", "n1");
    let post = |below: &str, body: Value| {
        let send = || c.request("s1", "POST", &format!("/api/v1/namespaces/default/{below}"), &body.to_string());
        let (code, text) = send();
        assert_eq!(code, 201, "{text}");
        serde_json::from_str::<Value>(&text).unwrap()
    };
    let file = json!({"auths": {"registry.example": {"auth": "marker-in-a-malformed-file"}}}).to_string();
    let secret = json!({
        "metadata": {"name": "pull"},
        "type": "kubernetes.io/dockerconfigjson",
        "stringData": {".dockerconfigjson": file},
    });
    let stored = post("secrets", secret)["data"][".dockerconfigjson"].as_str().unwrap().to_owned();
    let container = json!({"name": "c", "image": "registry.example/web:1"});
    let spec = json!({"containers": [container], "imagePullSecrets": [{"name": "pull"}]});
    post("pods", json!({"metadata": {"name": "p"}, "spec": spec}));
    let reports = || c.request("s1", "GET", "/api/v1/namespaces/default/events", "").1;
    until("the node has read the Secret", || reports().contains("unable to parse auth field"));

    let valid =
        post("serviceaccounts/default/token", json!({"spec": {}}))["status"]["token"].as_str().unwrap().to_owned();
    for (token, code) in [(&*valid, 200), ("marker-in-a-wrong-token", 401)] {
        let (admin, token) = (c.client_config("s1"), Some(Token(token.to_owned())));
        let tls = rt::tls::ClientTls::without_verification().unwrap();
        let ask = async {
            Client::new(ClientConfig { tls, token, ..admin }).request(Method::GET, "/api", JSON, "".into()).await
        };
        assert_eq!(block_on(ask).unwrap().code, code);
    }

    let joining = fs::read_to_string(c.path("agent-token")).unwrap();
    let ends = [&valid, &stored, &joining].map(|secret| &secret.trim()[secret.trim().len() - 16..]);
    for text in [c.log("s1"), c.log("n1"), reports()] {
        let leak = text.lines().find(|line| line.contains("marker-in-") || ends.iter().any(|end| line.contains(end)));
        assert_eq!(leak, None);
    }
    assert!(c.log("s1").contains("DEBUG"));
}
