//! Tests of metrics of nodes and pods, read from an agent whose counters advance.

use crate::common::pod;
use apiserver::{AllowAll, ApiServer, Config, MemoryStore, handle};
use bytes::Bytes;
use http_body_util::BodyExt;
use rt::net::TcpListener;
use rt::time::Timestamp;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const METRICS: &str = "/apis/metrics.k8s.io/v1beta1";

/// Responds as an agent whose node uses half a core, and whose container has just started and uses a quarter.
async fn agent(listener: TcpListener) {
    let began_ms = Timestamp::now().unix_ns / 1_000_000;
    loop {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            assert_ne!(stream.read_buf(&mut request).await.expect("a request"), 0);
        }
        assert!(request.starts_with(b"GET /metrics/resource HTTP/1.1\r\n"));
        // Readings are a second apart. With this delay, the container has started after the previous one.
        rt::time::sleep(std::time::Duration::from_millis(10)).await;
        let ms = Timestamp::now().unix_ns / 1_000_000;
        let labels = "{container=\"c\",namespace=\"a\",pod=\"b\"}";
        let text = format!(
            "node_cpu_usage_seconds_total {} {ms}\nnode_memory_working_set_bytes 2097152 {ms}\n\
             container_cpu_usage_seconds_total{labels} 0.25 {ms}\n\
             container_memory_working_set_bytes{labels} 1048576 {ms}\n\
             container_start_time_seconds{labels} {}\n",
            (ms - began_ms) as f64 / 2e3,
            (ms - 1000) as f64 / 1e3,
        );
        let head = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", text.len());
        stream.write_all((head + &text).as_bytes()).await.expect("a client");
    }
}

async fn call(server: &ApiServer, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let form = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request = ::http::Request::builder().method(method).uri(path).header("content-type", form);
    let request = request.body(Bytes::from(body.to_string())).expect("a request");
    let response = handle(server.core(), &SocketAddr::from(([127, 0, 0, 1], 1)).into(), request).await;
    let code = response.status().as_u16();
    let body = response.into_body().collect().await.expect("whole").to_bytes();
    (code, serde_json::from_slice(&body).expect("JSON"))
}

#[test]
fn node_and_pod_usage_is_read_on_demand() {
    simulator::block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let _agent = rt::task::spawn("agent", agent(listener)).abort_on_drop();
        let store = Arc::new(MemoryStore::new());
        let server = ApiServer::start(Config::new("127.0.0.1:0"), store, Arc::new(AllowAll), Arc::new(AllowAll)).await;
        let server = server.expect("a free port");
        server.bootstrapped().await;
        let made = async |path: &str, body: &Value| assert_eq!(call(&server, "POST", path, body).await.0, 201);
        made("/api/v1/namespaces", &json!({"metadata": {"name": "a"}})).await;
        made("/api/v1/nodes", &json!({"metadata": {"name": "n1", "labels": {"zone": "x"}}})).await;
        made("/api/v1/namespaces/a/pods", &serde_json::from_str(&pod("b")).expect("JSON")).await;
        let status = json!({"status": {
            "addresses": [{"type": "InternalIP", "address": address.ip()}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": address.port()}},
        }});
        call(&server, "PATCH", "/api/v1/nodes/n1/status", &status).await;

        let get = async |path: &str| call(&server, "GET", &format!("{METRICS}{path}"), &json!({})).await;
        let (code, nodes) = get("/nodes").await;
        assert_eq!(
            (code, &nodes["kind"], &nodes["items"][0]["metadata"]["name"]),
            (200, &json!("NodeMetricsList"), &json!("n1"))
        );
        assert_eq!(nodes["items"][0]["usage"], json!({"cpu": "500000000n", "memory": "2Mi"}));
        assert_eq!(get("/nodes?labelSelector=zone%3Dy").await.1["items"], json!([]));
        assert_eq!(get("/namespaces/a/pods/b").await.0, 404, "the readings are of an earlier pod of this name");
        made("/api/v1/namespaces/a/pods/b/binding", &json!({"metadata": {"name": "b"}, "target": {"name": "n1"}}))
            .await;
        let (_, pod) = get("/namespaces/a/pods/b").await;
        assert_eq!(pod["containers"], json!([{"name": "c", "usage": {"cpu": "250000000n", "memory": "1Mi"}}]));
        assert_eq!((&pod["kind"], &pod["window"]), (&json!("PodMetrics"), &json!("1s")));
        let (_, stable) = call(&server, "GET", "/apis/metrics.k8s.io/v1/namespaces/a/pods/b", &json!({})).await;
        assert_eq!((&stable["apiVersion"], &stable["containers"]), (&json!("metrics.k8s.io/v1"), &pod["containers"]));
        let (code, status) = get("/namespaces/a/pods/x").await;
        assert_eq!((code, &status["message"]), (404, &json!("pods.metrics.k8s.io \"x\" not found")));
        assert_eq!(call(&server, "POST", &format!("{METRICS}/nodes"), &json!({})).await.0, 405);
        assert_eq!(get("").await.1["resources"][1]["verbs"], json!(["get", "list"]));
    });
}
