//! HTTP to one endpoint: reusable connections, single exchanges, and errors that tell whether a request may have
//! had an effect.
//!
//! **Invariant:** a failure is [`Failed::NoEffect`] only if the server cannot have seen the whole request
//! (`a_write_is_repeated_only_if_it_had_no_effect` in tests/integration/client.rs).

use crate::error::{Error, status_of};
use crate::heartbeat::{self, Monitor};
use crate::multiplexer::{self, Multiplexer, Session};
use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use rt::net::TcpStream;
use rt::task::AbortOnDrop;
use rt::time::{Instant, sleep, timeout};
use rt::tls::{ClientTls, is_outside_validity};
use rt::watch;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Timeout for each round trip of connecting. A reachable host needs less, and a dead one must not use up the
/// request's timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which an idle connection is closed, before servers or middleboxes drop it, which happens after minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of idle connections that are kept after a burst. Each takes a file descriptor in a server that may have
/// thousands of nodes. A node writes a pod's status and its Events at the same time, so a single connection would cost
/// a TLS handshake per pod.
const KEPT_IDLE_CONNECTIONS: usize = 2;
/// Idle timeout of the other connections of a burst.
const BURST_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of concurrent requests per endpoint. Further ones would only queue in the server instead of here. As
/// many connections may be idle, so that a burst does not repeat its TLS handshakes.
const MAX_CONNECTIONS: usize = 64;
/// Maximum size of a response body. Our API servers end a page of a list after 16 MiB.
const MAX_BODY_BYTES: usize = 256 << 20;
/// Bytes of a body that earn a request another period of its timeout. A server that sends less counts as stalled.
const PROGRESS_BYTES: usize = 256 << 10;

/// Response of an API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub code: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The `Retry-After` header, in seconds.
    pub retry_after_s: Option<u32>,
}

impl Answer {
    /// Returns the body.
    ///
    /// # Errors
    /// `Status` if the server responded with a failure.
    pub fn success(self) -> Result<Bytes, Error> {
        if self.code < 400 {
            return Ok(self.body);
        }
        Err(Error::Status(Box::new(status_of(self.code, &self.body))))
    }
}

/// Reason why there is no response.
#[derive(Debug)]
pub(crate) enum Failed {
    /// The request certainly had no effect.
    NoEffect(String),
    /// The request may have had an effect.
    MaybeEffect(String),
}

/// A connection for one request at a time. Dropping it ends the request.
pub(crate) enum Connection {
    /// Has the task that drives the connection.
    Own {
        sender: SendRequest<Full<Bytes>>,
        _task: AbortOnDrop<()>,
    },
    Shared(multiplexer::Sender, Arc<Session>),
}

/// The way to one endpoint.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) address: String,
    pub(crate) tls: ClientTls,
    /// Set if the process shares its connections.
    pub(crate) shared: Option<Arc<Multiplexer>>,
}

impl Dialer {
    /// Returns the shared connection if there is one, or else opens one with HTTP/1.1.
    pub(crate) async fn open(&self) -> Result<Connection, String> {
        if let Some(shared) = &self.shared
            && let Some((sender, session)) = shared.open().await?
        {
            return Ok(Connection::Shared(sender, session));
        }
        let opened = rt::http::handshake("client-connection", connect(&self.address, &self.tls).await?).await;
        let (sender, task) = opened.map_err(|error| format!("{}: {error}", self.address))?;
        Ok(Connection::Own { sender, _task: task })
    }
}

/// Connects to the API server at `address`, secured as `tls` configures.
pub(crate) async fn connect(address: &str, tls: &ClientTls) -> Result<TcpStream, String> {
    let secured = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => timeout(CONNECT_TIMEOUT, stream.secure_to(address, tls)).await,
        failed => failed,
    };
    let stream = match secured {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if is_outside_validity(&error) => {
            return Err(format!("{address}: {error}; compare the clock of this machine with the server's"));
        }
        Ok(Err(error)) => return Err(format!("{address}: {error}")),
        Err(elapsed) => return Err(format!("{address}: connecting {elapsed}")),
    };
    // The cluster's CA also signs the certificates of nodes, for addresses of their choice.
    if let Some(node) = stream.peer_subject().filter(|it| it.organizations.iter().any(|it| it == "system:nodes")) {
        return Err(format!("{address}: the certificate is that of {}, not of an API server", node.common_name));
    }
    // Without it small requests may wait for an acknowledgement, but the connection works.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

impl Connection {
    pub(crate) fn is_closed(&self) -> bool {
        match self {
            Self::Own { sender, .. } => sender.is_closed(),
            Self::Shared(sender, _) => sender.is_closed(),
        }
    }

    /// Keeps other requests away from this connection, because a response on it has stalled.
    pub(crate) fn retire(&self) {
        if let Self::Shared(_, session) = self {
            session.retire();
        }
    }

    /// Sends a request and waits for the response headers. `sent` is set once the server may have seen the request, and
    /// is valid even if this future is dropped.
    pub(crate) async fn send(
        &mut self,
        mut request: Request<Full<Bytes>>,
        sent: &mut bool,
    ) -> Result<Response<Incoming>, Failed> {
        let response = match self {
            Self::Own { sender, .. } => {
                sender.ready().await.map_err(|error| Failed::NoEffect(error.to_string()))?;
                *sent = true;
                sender.try_send_request(request).await
            }
            Self::Shared(sender, session) => {
                let unanswered = session.begin(&mut request);
                *sent = true;
                let response = sender.try_send_request(request).await;
                unanswered.end(response.as_ref().ok().map(|it| it.status().as_u16()));
                response
            }
        };
        response.map_err(|error| {
            *sent = error.message().is_none();
            let why = error.error().to_string();
            if *sent { Failed::MaybeEffect(why) } else { Failed::NoEffect(why) }
        })
    }
}

/// A connection that waits for its next request.
struct Idle {
    connection: Connection,
    since: Instant,
}

/// Connections to one endpoint.
pub(crate) struct Pool {
    dialer: Dialer,
    /// The least recently used connection comes first.
    idle: Arc<Mutex<Vec<Idle>>>,
    trimming: Mutex<Option<AbortOnDrop<()>>>,
    permits: Semaphore,
    silent: Arc<SilenceSender>,
    /// Set once the client has several endpoints, if it monitors their heartbeats.
    pub(crate) monitor: OnceLock<Arc<Monitor>>,
}

/// Sender of the time since which an endpoint has been unresponsive.
pub(crate) type SilenceSender = watch::Sender<Option<Instant>>;

/// Detects for a request or a watch that its endpoint has stopped responding.
pub(crate) struct Silence {
    timeouts: Option<watch::Receiver<Option<Instant>>>,
    heartbeats: Option<watch::Receiver<bool>>,
}

impl Silence {
    /// Completes when the heartbeats stop, or when a request times out that was sent after `last_received`, the time of
    /// the last data from the endpoint.
    pub(crate) async fn since(&mut self, last_received: Instant) {
        let timed_out = async {
            while let Some(timeouts) = &mut self.timeouts
                && timeouts.changed().await.is_ok()
            {
                if timeouts.borrow_and_update().is_some_and(|since| since >= last_received) {
                    return;
                }
            }

            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = timed_out => {}
            () = heartbeat::stopped(self.heartbeats.as_mut()) => {}
        }
    }
}

impl Pool {
    pub(crate) fn new(dialer: Dialer, silent: Arc<SilenceSender>) -> Self {
        let (idle, permits) = (Arc::default(), Semaphore::new(MAX_CONNECTIONS));
        Self { dialer, idle, trimming: Mutex::default(), permits, silent, monitor: OnceLock::new() }
    }

    /// Returns a receiver that reports when the endpoint stops responding. Without a better server to go to, timeouts
    /// do not count.
    pub(crate) fn silence(&self, has_alternative: bool) -> Silence {
        Silence { timeouts: has_alternative.then(|| self.silent.subscribe()), heartbeats: self.heartbeats() }
    }

    /// Returns whether the endpoint's heartbeats are monitored, and have stopped.
    pub(crate) fn is_silent(&self) -> bool {
        self.monitor.get().is_some_and(|monitor| monitor.is_silent())
    }

    fn heartbeats(&self) -> Option<watch::Receiver<bool>> {
        self.monitor.get().map(|monitor| monitor.subscribe())
    }

    /// Runs `attempt` for `limit`, and again for as long as it adds enough bytes to `received`. Aborts it if the
    /// endpoint's heartbeats stop.
    ///
    /// # Errors
    /// Returns the reason why it was aborted.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        attempt: impl Future<Output = T>,
        received: &AtomicUsize,
    ) -> Result<T, String> {
        let asked = Instant::now();
        let mut heartbeats = self.heartbeats();
        let mut attempt = std::pin::pin!(attempt);
        let limited = async {
            loop {
                let result = timeout(limit, &mut attempt).await;
                if result.is_ok() || received.swap(0, Relaxed) < PROGRESS_BYTES {
                    return result;
                }
            }
        };
        tokio::select! {
            biased;
            result = limited => result.map_err(|_| {
                self.record_silence(asked);
                format!("{}: timed out after {} ms", self.address(), limit.as_millis())
            }),
            () = heartbeat::stopped(heartbeats.as_mut()) => {
                Err(format!("{}: the server has fallen silent", self.address()))
            }
        }
    }

    /// Records that a request sent at `asked` got no response. Drops the idle connections, because they lead to the
    /// same server.
    fn record_silence(&self, asked: Instant) {
        self.close_idle();
        self.silent.send_replace(Some(asked));
    }

    pub(crate) fn close_idle(&self) {
        self.lock().clear();
    }

    pub(crate) fn address(&self) -> &str {
        &self.dialer.address
    }

    /// Returns a connection that no other request has to wait for.
    pub(crate) async fn open(&self) -> Result<Connection, String> {
        self.dialer.open().await
    }

    /// Sends a request and returns the complete response, unless it makes no progress for `limit`.
    pub(crate) async fn exchange(&self, request: Request<Full<Bytes>>, limit: Duration) -> Result<Answer, Failed> {
        let mut sent = false;
        let received = &AtomicUsize::new(0);
        let result = self.within(limit, self.exchange_whole(request, &mut sent, received), received).await;
        result.unwrap_or_else(|why| Err(if sent { Failed::MaybeEffect(why) } else { Failed::NoEffect(why) }))
    }

    async fn exchange_whole(
        &self,
        request: Request<Full<Bytes>>,
        sent: &mut bool,
        received: &AtomicUsize,
    ) -> Result<Answer, Failed> {
        let _permit = self.permits.acquire().await.map_err(|closed| Failed::NoEffect(closed.to_string()))?;
        // The peer may have closed an idle connection. Then only the attempt on it fails, not the request.
        while let Some(mut connection) = self.take() {
            match connection.send(request.clone(), sent).await {
                Ok(response) => return self.finish(connection, response, received).await,
                Err(Failed::NoEffect(_)) => {}
                Err(Failed::MaybeEffect(why)) => return Err(Failed::MaybeEffect(format!("{}: {why}", self.address()))),
            }
        }
        let mut connection = self.open().await.map_err(Failed::NoEffect)?;
        let response = connection.send(request, sent).await?;
        self.finish(connection, response, received).await
    }

    /// Reads the body and keeps the connection for reuse.
    async fn finish(
        &self,
        connection: Connection,
        response: Response<Incoming>,
        received: &AtomicUsize,
    ) -> Result<Answer, Failed> {
        let response = whole(response, received).await?;
        if matches!(connection, Connection::Shared(..)) {
            return Ok(response);
        }
        let mut idle = self.lock();
        // A connection keeps the certificate that was refused, even after its renewal.
        let is_refused = response.code == 401 && !self.dialer.tls.is_plain();
        if !is_refused && !connection.is_closed() && idle.len() < MAX_CONNECTIONS {
            idle.push(Idle { connection, since: Instant::now() });
        }
        if idle.len() > KEPT_IDLE_CONNECTIONS {
            let mut trimming = rt::lock(&self.trimming);
            if trimming.as_ref().is_none_or(AbortOnDrop::is_finished) {
                *trimming = Some(rt::task::spawn("client-pool", trim(Arc::clone(&self.idle))).abort_on_drop());
            }
        }
        Ok(response)
    }

    /// Takes the most recently used connection, so that surplus ones become idle and are closed.
    fn take(&self) -> Option<Connection> {
        let mut idle = self.lock();
        idle.retain(|Idle { connection, since }| {
            !connection.is_closed()
                && since.elapsed() < rt::knob("idle connection timeout", IDLE_TIMEOUT, Duration::from_secs(1))
        });
        idle.pop().map(|it| it.connection)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Idle>> {
        rt::lock(&self.idle)
    }
}

/// Closes the surplus connections of a burst, and returns when none are left.
async fn trim(idle: Arc<Mutex<Vec<Idle>>>) {
    while rt::lock(&idle).len() > KEPT_IDLE_CONNECTIONS {
        sleep(BURST_IDLE_TIMEOUT / 2).await;
        let mut idle = rt::lock(&idle);
        while idle.len() > KEPT_IDLE_CONNECTIONS && idle[0].since.elapsed() >= BURST_IDLE_TIMEOUT {
            idle.remove(0);
        }
    }
}

/// Returns the value of a header that is a number.
pub(crate) fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Reads the complete body of a response, and counts its bytes in `received` as they arrive.
pub(crate) async fn whole(response: Response<Incoming>, received: &AtomicUsize) -> Result<Answer, Failed> {
    let (head, body) = response.into_parts();
    let retry_after = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    let retry_after_s = retry_after.and_then(|seconds| seconds.trim().parse().ok());
    let counted = body.map_frame(|frame| {
        received.fetch_add(frame.data_ref().map_or(0, Bytes::len), Relaxed);
        frame
    });
    let body = Limited::new(counted, MAX_BODY_BYTES)
        .collect()
        .await
        .map_err(|error| Failed::MaybeEffect(error.to_string()))?;
    Ok(Answer { code: head.status.as_u16(), headers: head.headers, body: body.to_bytes(), retry_after_s })
}
