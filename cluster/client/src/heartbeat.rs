//! Detects within seconds that an API server is unresponsive, from the heartbeats that it streams.
//!
//! Requests and watches are aborted only at the moment when a server's heartbeats stop. If all servers are silent, for
//! example behind a very slow link, requests get their full timeout; those for a Lease also end when another server is
//! heard again. With a server of an older release, only timeouts cause a failover.

use crate::transport::Dialer;
use http::Request;
use http::header::HOST;
use http_body_util::{BodyExt, Full};
use rt::Live;
use rt::task::AbortOnDrop;
use rt::time::{sleep, timeout};
use rt::watch;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const PATH: &str = "/seaworthy/heartbeats";

/// Time without a heartbeat after which a server counts as silent. Heartbeats are sent once a second. The wait has two
/// parts, so that a process that was paused first reads any data that arrived in the meantime.
const HEARTBEAT_TIMEOUT: [Duration; 2] = [Duration::from_millis(2250), Duration::from_millis(250)];
/// Delay before the stream is reopened.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
const FAILURE_DELAY: Duration = Duration::from_secs(1);
/// Delay after a refusal, for example by a release that lacks the path.
const REFUSAL_DELAY: Duration = Duration::from_secs(60);

/// Age from which a stream is opened again on request. It bounds the cost for a server that lets requests time out.
const MIN_STREAM_AGE: Duration = Duration::from_secs(10);

/// The monitor of one server, which all clients of a process share.
#[derive(Debug)]
pub(crate) struct Monitor {
    is_silent: Arc<watch::Sender<bool>>,
    /// True while heartbeats arrive. A server that refuses connections is neither silent nor heard.
    pub(crate) is_heard: Live<bool>,
    reopen: Arc<Notify>,
    _task: AbortOnDrop<()>,
}

impl Monitor {
    pub(crate) fn start(dialer: Dialer) -> Self {
        let is_silent = Arc::new(watch::Sender::new(false));
        let sender = Arc::clone(&is_silent);
        let is_heard = Live::new(false);
        let heard = is_heard.clone();
        let reopen = Arc::new(Notify::new());
        let requested = Arc::clone(&reopen);
        let monitor = async move {
            loop {
                let must_reopen = async {
                    sleep(MIN_STREAM_AGE).await;
                    requested.notified().await;
                };
                let delay = tokio::select! {
                    biased;
                    delay = listen(&dialer, &sender, &heard) => delay,
                    () = must_reopen => continue,
                };
                heard.set(false);
                sleep(delay).await;
            }
        };
        Self { is_silent, is_heard, reopen, _task: rt::task::spawn("client-heartbeats", monitor).abort_on_drop() }
    }

    /// Asks for the heartbeats again. An open stream does not show whether requests still reach the server.
    pub(crate) fn reopen(&self) {
        self.reopen.notify_waiters();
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

/// Completes when the heartbeats are no longer silent.
pub(crate) async fn resumed(mut receiver: watch::Receiver<bool>) {
    if receiver.wait_for(|is_silent| !is_silent).await.is_err() {
        std::future::pending().await
    }
}

/// Reads one stream of heartbeats to its end. Returns the delay before reconnecting.
async fn listen(dialer: &Dialer, is_silent: &watch::Sender<bool>, is_heard: &Live<bool>) -> Duration {
    let address = &dialer.address;
    let open = async {
        let request = Request::get(PATH).header(HOST, address).body(Full::default()).ok()?;
        let mut connection = dialer.open().await.ok()?;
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
    let mut open = std::pin::pin!(open);
    let opened = match unless_silent(&mut open).await {
        Some(opened) => opened,
        // Opening takes three round trips, so a server behind a slow link is heard only after that.
        None => {
            set(true);
            timeout(2 * HEARTBEAT_TIMEOUT[0], open).await.ok().flatten()
        }
    };
    // Requests detect a refused connection by themselves, and a server that shuts down still completes those in
    // progress.
    let Some((connection, mut response)) = opened else { return FAILURE_DELAY };
    if !response.status().is_success() {
        set(false);
        return REFUSAL_DELAY;
    }
    while let Some(frame) = unless_silent(response.body_mut().frame()).await {
        if !matches!(frame, Some(Ok(_))) {
            return RECONNECT_DELAY;
        }
        set(false);
        is_heard.set(true);
    }
    connection.retire();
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
