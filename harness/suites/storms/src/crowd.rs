//! Anonymous clients that flood an API server: each sends its next request as soon as it has any response.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use client::{Client, ClientConfig, ListOptions};
use rt::task::AbortOnDrop;
use simulator::{HostId, World};

/// Maximum number of requests of one flood. Its effect shows within the first seconds, and each request costs
/// simulation time.
const MAX_REQUESTS: u32 = 3_000;

/// Time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Pause after the server was unreachable.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The clients of a flood. Dropping them ends it.
pub(crate) type Callers = Vec<AbortOnDrop<()>>;

/// Starts `callers` clients on `host` that flood the API server at `address` until they are dropped.
pub(crate) fn flood(world: &World, host: HostId, address: &str, callers: u32) -> Callers {
    let sent = Arc::new(AtomicU32::new(0));
    let address = address.to_owned();
    (0..callers)
        .map(|_| {
            let call = call(address.clone(), sent.clone());
            world.spawn_on(host, "crowd", call).abort_on_drop()
        })
        .collect()
}

async fn call(address: String, sent: Arc<AtomicU32>) {
    let client = Client::new(ClientConfig::new(vec![address], "crowd")).with_limits(TIMEOUT, 1);
    let one = ListOptions { limit: 1, ..ListOptions::default() };
    while sent.fetch_add(1, Ordering::Relaxed) < MAX_REQUESTS {
        let answer = client.list::<api::core::v1::ConfigMap>("default", &one).await;
        if let Err(client::Error::Unreachable(_)) = answer {
            rt::time::sleep(RETRY_DELAY).await;
        }
    }
}
