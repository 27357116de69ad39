//! The probe that calls a Service by its name.

use super::Attempts;
use crate::cluster::Probing;
use crate::cluster::network::service_calls::call;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use record::{PROBE_NAMESPACE, PROBE_SERVICE, Probe};
use rt::time::{sleep, timeout};
use std::time::Duration;

/// Time between the starts of two calls. One that hangs does not delay the next.
const INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of a call: enough for TCP to repeat a lost packet of the handshake.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn call_service(probing: Probing) {
    let address = &format!("{PROBE_SERVICE}.{PROBE_NAMESPACE}.svc.{}:80", probing.domain);
    let mut attempts = Attempts::new(&probing, Probe::Call, 0);
    let mut calls = FuturesUnordered::new();
    while !attempts.is_finished() {
        let from_ns = probing.recorder.now_ns();
        calls.push(async move { (from_ns, call(address, TIMEOUT).await) });
        let pause = attempts.pause(INTERVAL);
        let next = sleep(pause);
        let collect = async {
            while let Some((from_ns, result)) = calls.next().await {
                attempts.record(from_ns, result);
            }
        };
        let _ = timeout(pause, collect).await;
        next.await;
    }
}
