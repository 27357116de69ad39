//! Refused requests, and the records of all.

use crate::world::{LOOPBACK, Pod, Wire, World, create_ingress, create_service};
use ingress::IngressConfig;
use mockapi::Api;
use serde_json::{Value, json};
use simulator::block_on;
use std::time::Duration;
use telemetry::{Registry, Text};
use tokio::io::AsyncWriteExt;

async fn world_of(pod: &Pod, config: IngressConfig) -> World {
    let api = Api::start().await;
    create_service(&api, "web", &[pod]);
    create_ingress(&api, "a/>web", json!([]), json!({"nginx.ingress.kubernetes.io/proxy-body-size": "1m"}));
    World::with(api, config).await
}

#[test]
fn a_client_that_sends_its_whole_body_first_sees_the_refusal() {
    block_on(async {
        let pod = Pod::answering(|_, _| String::new()).await;
        let world = world_of(&pod, IngressConfig::new(LOOPBACK, LOOPBACK)).await;
        let mut client = Wire::connect(world.http).await;
        client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 8000000\r\n\r\n").await;
        client.stream.write_all(&vec![b'x'; 8_000_000]).await.unwrap();
        assert!(client.message().await.unwrap().0.starts_with("HTTP/1.1 413 "));
    });
}

#[test]
fn requests_are_counted_and_logged_without_their_query() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let log = format!("{}/access.log", dir.path().display());
    block_on(async move {
        let pod = Pod::answering(|_, _| String::new()).await;
        let metrics = Registry::enabled();
        let config = IngressConfig::new(LOOPBACK, LOOPBACK);
        let config = IngressConfig { metrics: metrics.clone(), access_log: Some(log.clone()), ..config };
        let world = world_of(&pod, config).await;
        let mut client = Wire::connect(world.http).await;
        client.get("a", "/\"x?token=s3cret").await.unwrap();
        client.get("b", "/").await.unwrap();
        rt::time::sleep(Duration::from_secs(1)).await;

        let written = String::from_utf8(rt::fs::read(&log, 4096).await.unwrap()).unwrap();
        let summary = |line: Value| json!(["host", "path", "status", "ingress", "client"].map(|key| &line[key]));
        let lines = json!(Vec::from_iter(written.lines().map(|line| summary(line.parse().unwrap()))));
        assert_eq!(lines, json!([["a", "/\"x", 200, "web", "127.0.0.1"], ["b", "/", 404, "", "127.0.0.1"]]));
        let mut text = Text::default();
        metrics.write(&mut text);
        let text = text.finish();
        assert!(text.contains(r#"requests_total{namespace="default",ingress="web",code="2xx"} 1"#), "{text}");
        assert!(text.contains("seaworthy_ingress_response_duration_seconds_count 2"), "{text}");
    });
}
