//! Tests which credentials allow fetching keys from a server.

use crate::fixture::Cluster;
use crate::host::{block_on, unix_seconds};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{Client, ClientConfig, JSON, Method, Token};
use rt::time::Timestamp;
use rt::tls::{CertificateRequest, ClientTls, Pair, Usage, Validity};
use serde_json::json;
use std::fs;

const JOIN_SERVER: &str = "/seaworthy/join/server";
const JOIN_AGENT: &str = "/seaworthy/join/agent";

fn subject(user: &str, group: &str) -> CertificateRequest {
    let organization = Some(group.to_owned());
    CertificateRequest { common_name: user.to_owned(), organization, names: Vec::new(), usage: Usage::Client }
}

/// Returns the status code of a request to join as n1.
fn join(config: ClientConfig, path: &str) -> u16 {
    let body = r#"{"name": "n1"}"#;
    block_on(async { Client::new(config).request(Method::POST, path, JSON, body.into()).await.unwrap().code })
}

fn secret(c: &Cluster, file: &str) -> ClientConfig {
    let token = fs::read_to_string(c.path(file)).unwrap().trim().rsplit('.').next().unwrap().to_owned();
    ClientConfig { token: Some(Token(token)), ..c.client_config("s1") }
}

#[test]
fn a_name_alone_yields_no_keys() {
    let mut c = Cluster::new("key-access");
    c.found(&["s1"], "");

    // Certificates as the signers of earlier releases issued them.
    let authority = c.authority("s1");
    for (user, group, path, days) in [
        ("seaworthy:join:server", "dev", JOIN_SERVER, 365),
        ("seaworthy:join:server", "dev", JOIN_SERVER, 400),
        ("seaworthy:join:agent", "dev", JOIN_AGENT, 365),
        ("system:node:n1", "system:nodes", JOIN_AGENT, 365),
    ] {
        let from = unix_seconds() - 300;
        let [from, until] = [from, from + days * 86_400].map(|seconds| Timestamp { unix_ns: seconds * 1_000_000_000 });
        let pair: Pair = rt::tls::issue(&authority, &subject(user, group), Validity { from, until }).unwrap();
        let tls = ClientTls::new(&authority.certificate, Some(&pair)).unwrap();
        assert_eq!(join(ClientConfig { tls, token: None, ..c.client_config("s1") }, path), 403, "{user}");
    }

    for (user, group, method, path) in [
        ("seaworthy:join:server", "dev", Method::POST, JOIN_SERVER),
        ("seaworthy:join:agent", "dev", Method::POST, JOIN_AGENT),
        ("system:node:n1", "system:nodes", Method::POST, JOIN_AGENT),
        ("ann", "system:masters", Method::POST, JOIN_SERVER),
        ("seaworthy:keys", "system:masters", Method::GET, "/seaworthy/keys/keyring"),
    ] {
        let mut headers = http::HeaderMap::new();
        headers.insert("impersonate-user", user.parse().unwrap());
        headers.insert("impersonate-group", group.parse().unwrap());
        let body = r#"{"name": "n1"}"#.into();
        let client = async { Client::new(c.client_config("s1")).request_with(method, path, headers, body).await };
        assert_eq!(block_on(client).unwrap().code, 403, "{user}");
    }

    for (user, group) in [("seaworthy:join:server", "dev"), ("ann", "seaworthy:members")] {
        let request = STANDARD.encode(rt::tls::request(&subject(user, group)).unwrap().certificate);
        let spec =
            json!({"request": request, "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]});
        let object = json!({"metadata": {"generateName": "r-"}, "spec": spec}).to_string();
        assert_eq!(c.request("s1", "POST", "/apis/certificates.k8s.io/v1/certificatesigningrequests", &object).0, 403);
        let refused = c.run(&format!("kubeconfig --data-dir s1 --user {user} --group {group}"));
        assert!(refused.stdout.is_empty() && refused.stderr.contains("is reserved"), "{refused:?}");
    }

    assert_eq!([JOIN_SERVER, JOIN_AGENT].map(|path| join(secret(&c, "agent-token"), path)), [403, 200]);
    assert_eq!([secret(&c, "server-token"), c.client_config("s1")].map(|config| join(config, JOIN_SERVER)), [200; 2]);
}

#[test]
fn the_join_tokens_are_retired_with_the_authority() {
    let mut c = Cluster::new("retired-tokens");
    c.found(&["s1", "s2"], "");
    c.ok("snapshot save before --data-dir s1");
    c.rotate_authority("s2");
    assert_eq!([join(secret(&c, "server-token"), JOIN_SERVER), join(secret(&c, "agent-token"), JOIN_AGENT)], [401; 2]);
    assert_eq!(join(secret(&c, "s1/server-token"), JOIN_SERVER), 200);
    assert_eq!(fs::read(c.path("s1/former-server-tokens")).unwrap(), fs::read(c.path("server-token")).unwrap());
    c.ok("snapshot status before --token-file s2/former-server-tokens");
    c.ok("status --data-dir s1");
}
