//! Endpoints that come, go and fail while clients ask.

use crate::world::{Pod, Wire, World, add_pod, remove_pod};
use mockapi::until;
use rt::task::{JoinHandle, block_on, spawn};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// What clients that ask without a pause have heard: pods answer with their numbers.
#[derive(Default)]
struct Heard {
    newest: AtomicU32,
    answers: AtomicU32,
}

/// Sends requests on one connection until a pod with the number `last` answers. Panics if one fails.
fn ask_until(last: u32, method: &'static str, world: &World, heard: &Arc<Heard>) -> JoinHandle<()> {
    let (heard, http) = (heard.clone(), world.http);
    spawn("client", async move {
        let mut client = Wire::connect(http).await;
        while heard.newest.load(Ordering::Relaxed) < last {
            client.send(&format!("{method} / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\n\r\nbody")).await;
            let (head, body) = client.message().await.expect("the connection is kept");
            assert!(head.starts_with("HTTP/1.1 200 "), "{method} {head}{body}");
            heard.newest.fetch_max(body.parse().unwrap(), Ordering::Relaxed);
            heard.answers.fetch_add(1, Ordering::Relaxed);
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
        let heard = Arc::default();
        let clients = ["GET", "PUT"].map(|method| ask_until(LAST, method, &world, &heard));
        for number in 1..=LAST {
            let new = pod(number).await;
            add_pod(&world.api, "web", &new);
            until("the new pod is asked", || heard.newest.load(Ordering::Relaxed) >= number).await;
            remove_pod(&world.api, "web", &old);
            // The old one ends here, with the requests that it has, and before the controller knows.
            old = new;
        }
        for client in clients {
            client.await.unwrap();
        }
        assert!(heard.answers.load(Ordering::Relaxed) > LAST);
    });
}

#[test]
fn pods_that_are_drained_lose_no_request_at_all() {
    const LAST: u32 = 20;
    block_on(async {
        let mut old = pod(0).await;
        let mut drained = None;
        let world = World::start(&[&old]).await;
        let heard = Arc::default();
        let clients = ["GET", "POST", "POST"].map(|method| ask_until(LAST, method, &world, &heard));
        for number in 1..=LAST {
            let new = pod(number).await;
            add_pod(&world.api, "web", &new);
            until("the new pod is asked", || heard.newest.load(Ordering::Relaxed) >= number).await;
            remove_pod(&world.api, "web", &old);
            until("kept connections are closed", || old.open.load(Ordering::Relaxed) == 0).await;
            // It ends a round later: a request may be on its way to it, without a connection that it has accepted.
            drop(drained.replace(old));
            old = new;
        }
        for client in clients {
            client.await.unwrap();
        }
    });
}

#[test]
fn without_endpoints_a_request_is_refused_and_the_connection_goes_on() {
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
