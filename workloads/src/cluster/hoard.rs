//! A client that tries to store as much as the servers have memory, and deletes it again once the store refuses.

use client::{Client, JSON, Method};
use mark::sometimes;
use rt::time::sleep;
use serde_json::json;
use std::time::Duration;

/// No other simulated user touches this namespace.
const MAPS: &str = "/api/v1/namespaces/kube-public/configmaps";
const OBJECT_BYTES: u64 = 512 << 10;
/// Pause after each request, which leaves the servers time for others.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn hoard(client: Client, memory_megabytes: u32) {
    let padding = "x".repeat(OBJECT_BYTES as usize);
    let mut stored = 0;
    while stored * OBJECT_BYTES < u64::from(memory_megabytes) << 20 {
        let map = json!({"metadata": {"name": format!("hoard-{stored}")}, "data": {"padding": padding}});
        match client.request(Method::POST, MAPS, JSON, map.to_string().into()).await {
            Ok(response) if matches!(response.code, 201 | 409) => stored += 1,
            Ok(response) if String::from_utf8_lossy(&response.body).contains("out of space") => {
                sometimes!("store refuses to outgrow the memory");
                break;
            }
            Ok(_) | Err(_) => {}
        }
        sleep(PAUSE).await;
    }
    for number in 0..=stored {
        let path = format!("{MAPS}/hoard-{number}");
        let delete = || client.request(Method::DELETE, &path, JSON, <_>::default());
        while !delete().await.is_ok_and(|response| matches!(response.code, 200 | 404)) {
            sleep(PAUSE).await;
        }
    }
}
