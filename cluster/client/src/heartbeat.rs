//! Detects within seconds that an API server is unresponsive, from the heartbeats that it streams.
//!
//! Requests and watches are aborted only at the moment when a server's heartbeats stop. If all servers are silent, for
//! example behind a very slow link, requests get their full timeout. With a server of an older release, only timeouts
//! cause a failover.

use crate::transport::Connection;
use http::Request;
use http::header::HOST;
use http_body_util::{BodyExt, Full};
use rt::task::AbortOnDrop;
use rt::time::{sleep, timeout};
use rt::tls::ClientTls;
use rt::watch;
use std::sync::Arc;
use std::time::Duration;

const PATH: &str = "/seaworthy/heartbeats";

/// Time without a heartbeat after which a server counts as silent. Heartbeats are sent once a second. The wait has two
/// parts, so that a process that was paused first reads any data that arrived in the meantime.
const HEARTBEAT_TIMEOUT: [Duration; 2] = [Duration::from_millis(2250), Duration::from_millis(250)];
/// Delay before the stream is reopened.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
const FAILURE_DELAY: Duration = Duration::from_secs(1);
/// Delay after a refusal, for example by a release that lacks the path.
const REFUSAL_DELAY: Duration = Duration::from_secs(60);

/// The monitor of one server, which all clients of a process share.
#[derive(Debug)]
pub(crate) struct Monitor {
    is_silent: Arc<watch::Sender<bool>>,
    _task: AbortOnDrop<()>,
}

impl Monitor {
    pub(crate) fn start(address: String, tls: ClientTls) -> Self {
        let is_silent = Arc::new(watch::Sender::new(false));
        let sender = Arc::clone(&is_silent);
        let monitor = async move {
            loop {
                sleep(listen(&address, &tls, &sender).await).await;
            }
        };
        Self { is_silent, _task: rt::task::spawn("client-heartbeats", monitor).abort_on_drop() }
    }

    /// Returns whether the heartbeats have stopped, and not resumed.
    pub(crate) fn is_silent(&self) -> bool {
        *self.is_silent.borrow()
    }

    /// Returns a receiver for [`stopped`].
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.is_silent.subscribe()
    }
}

/// Completes when the heartbeats stop after `receiver` was subscribed. Cancel safe.
pub(crate) async fn stopped(receiver: Option<&mut watch::Receiver<bool>>) {
    if let Some(receiver) = receiver {
        while receiver.changed().await.is_ok() {
            if *receiver.borrow_and_update() {
                return;
            }
        }
    }
    std::future::pending().await
}

/// Reads one stream of heartbeats to its end. Returns the delay before reconnecting.
async fn listen(address: &str, tls: &ClientTls, is_silent: &watch::Sender<bool>) -> Duration {
    let open = async {
        let request = Request::get(PATH).header(HOST, address).body(Full::default()).ok()?;
        let mut connection = Connection::open(address, tls).await.ok()?;
        let response = connection.send(request, &mut false).await.ok()?;
        Some((connection, response))
    };
    let set = |value: bool| {
        if value && !*is_silent.borrow() {
            mark::sometimes!("heartbeats of an API server stopped");
            tracing::info!(address, "an API server is silent; preferring the others");
        }
        is_silent.send_if_modified(|known| std::mem::replace(known, value) != value);
    };
    let (_connection, mut response) = match unless_silent(open).await {
        Some(Some(opened)) => opened,
        // Requests detect a refused connection by themselves, and a server that shuts down still completes those in
        // progress.
        Some(None) => return FAILURE_DELAY,
        None => {
            set(true);
            return FAILURE_DELAY;
        }
    };
    if !response.status().is_success() {
        set(false);
        return REFUSAL_DELAY;
    }
    while let Some(frame) = unless_silent(response.body_mut().frame()).await {
        if !matches!(frame, Some(Ok(_))) {
            return RECONNECT_DELAY;
        }
        set(false);
    }
    set(true);
    FAILURE_DELAY
}

/// Waits for `future`, for at most [`HEARTBEAT_TIMEOUT`].
async fn unless_silent<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut future = std::pin::pin!(future);
    for limit in HEARTBEAT_TIMEOUT {
        if let Ok(output) = timeout(limit, &mut future).await {
            return Some(output);
        }
    }
    None
}
