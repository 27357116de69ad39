//! Notices within seconds that an API server has fallen silent, by the heartbeats that it streams.
//!
//! Requests and watches are cut short only at the moment at which a server falls silent. If all servers are silent, for example
//! behind a very slow link, requests get their whole time. A server of an older release is left by their timeouts alone.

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

/// Time without a heartbeat, of which there is one a second, until a server counts as silent. It is waited for in two parts,
/// so that a process that was paused reads what has arrived meanwhile.
const SILENT_AFTER: [Duration; 2] = [Duration::from_millis(2250), Duration::from_millis(250)];
/// Pause before the stream is opened again.
const AFTER_END: Duration = Duration::from_millis(200);
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// Pause after a refusal, as from a release that lacks the path.
const AFTER_REFUSAL: Duration = Duration::from_secs(60);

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

/// Reads one stream of heartbeats to its end. Returns the pause before the next.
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
        // Requests notice a refused connection by themselves, and a server that stops still answers those in progress.
        Some(None) => return AFTER_FAILURE,
        None => {
            set(true);
            return AFTER_FAILURE;
        }
    };
    if !response.status().is_success() {
        set(false);
        return AFTER_REFUSAL;
    }
    while let Some(frame) = unless_silent(response.body_mut().frame()).await {
        if !matches!(frame, Some(Ok(_))) {
            return AFTER_END;
        }
        set(false);
    }
    set(true);
    AFTER_FAILURE
}

/// Waits for `answer`, for [`SILENT_AFTER`] at most.
async fn unless_silent<T>(answer: impl Future<Output = T>) -> Option<T> {
    let mut answer = std::pin::pin!(answer);
    for limit in SILENT_AFTER {
        if let Ok(answer) = timeout(limit, &mut answer).await {
            return Some(answer);
        }
    }
    None
}
