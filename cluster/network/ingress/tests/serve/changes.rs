//! Endpoints that are added, removed and fail under load.

use crate::world::{LOOPBACK, Pod, Wire, World, add_pod, create_ingress, create_service, remove_pod};
use ingress::IngressConfig;
use mockapi::{Api, until};
use rt::task::{JoinHandle, spawn};
use serde_json::json;
use simulator::block_on;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The responses that clients under continuous load have received. Pods respond with their numbers.
#[derive(Default)]
struct Responses {
    newest: AtomicU32,
    answers: AtomicU32,
}

/// Sends requests on one connection until the pod with the number `last` responds. Panics if one fails.
fn request_until(last: u32, method: &'static str, world: &World, responses: &Arc<Responses>) -> JoinHandle<()> {
    let (responses, http) = (responses.clone(), world.http);
    spawn("client", async move {
        let mut client = Wire::connect(http).await;
        while responses.newest.load(Ordering::Relaxed) < last {
            client.send(&format!("{method} / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\n\r\nbody")).await;
            let (head, body) = client.message().await.expect("the connection is kept");
            assert!(head.starts_with("HTTP/1.1 200 "), "{method} {head}{body}");
            responses.newest.fetch_max(body.parse().unwrap(), Ordering::Relaxed);
            responses.answers.fetch_add(1, Ordering::Relaxed);
            // Requests take almost no simulated time.
            rt::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    })
}

async fn pod(number: u32) -> Pod {
    Pod::answering(move |_, body| if body == "body" { number.to_string() } else { format!("not a {body}") }).await
}

#[test]
fn pods_that_are_killed_a_hundred_times_lose_no_request_that_can_be_repeated() {
    const LAST: u32 = 100;
    block_on(async {
        let mut old = pod(0).await;
        let world = World::start(&[&old]).await;
        let responses = Arc::default();
        let clients = ["GET", "PUT"].map(|method| request_until(LAST, method, &world, &responses));
        for number in 1..=LAST {
            let new = pod(number).await;
            add_pod(&world.api, "web", &new);
            until("the new pod is asked", || responses.newest.load(Ordering::Relaxed) >= number).await;
            remove_pod(&world.api, "web", &old);
            // The old pod stops here, with its requests in progress, before the controller knows.
            old = new;
        }
        for client in clients {
            client.await.unwrap();
        }
        assert!(responses.answers.load(Ordering::Relaxed) > LAST);
    });
}

#[test]
fn pods_that_are_drained_lose_no_request_at_all() {
    const LAST: u32 = 20;
    block_on(async {
        let mut old = pod(0).await;
        let mut drained = None;
        let world = World::start(&[&old]).await;
        let responses = Arc::default();
        let clients = ["GET", "POST", "POST"].map(|method| request_until(LAST, method, &world, &responses));
        for number in 1..=LAST {
            let new = pod(number).await;
            add_pod(&world.api, "web", &new);
            until("the new pod is asked", || responses.newest.load(Ordering::Relaxed) >= number).await;
            remove_pod(&world.api, "web", &old);
            until("kept connections are closed", || old.open.load(Ordering::Relaxed) == 0).await;
            // Stop it a round later: a request may be in transit on a connection that it has not accepted yet.
            drop(drained.replace(old));
            old = new;
        }
        for client in clients {
            client.await.unwrap();
        }
    });
}

#[test]
fn without_endpoints_a_request_is_refused_and_the_connection_stays_open() {
    block_on(async {
        let (first, second) = (pod(1).await, pod(2).await);
        let world = World::start(&[&first]).await;
        let mut client = Wire::connect(world.http).await;
        for _ in 0..10 {
            assert_eq!(client.get("a", "/").await.unwrap(), (200, "not a ".to_owned()));
            assert_eq!(first.open.load(Ordering::Relaxed), 1, "the connection is used again");
        }
        remove_pod(&world.api, "web", &first);
        until("the kept connection is closed", || first.open.load(Ordering::Relaxed) == 0).await;
        assert_eq!(client.get("a", "/").await.unwrap(), (503, "no pod is ready for this request\n".to_owned()));
        add_pod(&world.api, "web", &second);
        while client.get("a", "/").await.unwrap().0 != 200 {}
    });
}

#[test]
fn requests_that_wait_for_an_avoided_node_are_repeated_elsewhere_or_ended() {
    for (request, expected) in [
        ("GET / HTTP/1.1", Some("HTTP/1.1 200")),
        ("POST / HTTP/1.1", Some("HTTP/1.1 502")),
        ("GET / HTTP/1.1\r\nconnection: upgrade\r\nupgrade: websocket", None),
    ] {
        block_on(async move {
            let silent = Pod::start(async |mut wire: Wire| {
                if wire.message().await.unwrap().0.contains("upgrade") {
                    wire.send("HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n").await;
                }
                std::future::pending::<()>().await;
            })
            .await;
            let api = Api::start().await;
            create_service(&api, "web", &[&silent]);
            create_ingress(&api, "a/>web", json!([]), json!({}));
            let config = IngressConfig::new(LOOPBACK, LOOPBACK);
            let avoided = config.avoided.clone();
            let world = World::with(api, config).await;
            let mut client = Wire::connect(world.http).await;
            client.send(&format!("{request}\r\nhost: a\r\n\r\n")).await;
            until("the request waits", || silent.open.load(Ordering::Relaxed) == 1).await;
            if expected.is_none() {
                client.message().await.unwrap();
            }
            let sound = pod(1).await;
            add_pod(&world.api, "web", &sound);
            avoided.set([silent.address.to_string()].into());
            assert_eq!(client.message().await.as_ref().map(|(head, _)| &head[..12]), expected, "{request}");
        });
    }
}
