//! The server in a hollow container: identifies the container in short HTTP/1.1 responses, and reports its health by
//! gRPC.
//!
//! HTTP/1.1 is implemented here rather than by a library, because it must cost next to nothing: each node gets some
//! tens of requests per simulated second.

use crate::faults::{HollowFaults, Target};
use crate::programs::Program;
use grpc::health::{Lookup, ServingStatus};
use rt::net::{TcpListener, TcpStream};
use rt::task::AbortOnDrop;
use rt::time::{Instant, sleep, timeout};
use std::future::pending;
use std::io::{self, Cursor};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;

/// Size limit of a request's head, which normally has a few hundred bytes.
const MAX_HEAD_BYTES: usize = 16 * 1024;
/// The beginning of an HTTP/2 connection, up to the end of what looks like a request's head (RFC 9113, 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\n";
/// Size limit of a request's body, which is read and dropped. A connection that sends more is closed.
const MAX_BODY_BYTES: usize = 1024 * 1024;
/// Time after which an idle connection is closed, so that peers that are gone leave nothing behind.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of concurrent connections to one port; further ones are closed. A simulated node sees a few dozen.
const MAX_CONNECTIONS: usize = 512;
/// Delay after a failed accept. The cause is a temporary lack of some resource.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The identity and health that a container's servers show.
pub(crate) struct ServerState {
    pub(crate) target: Target,
    pub(crate) program: Program,
    pub(crate) faults: HollowFaults,
    pub(crate) body: String,
    /// Time when this process began to run the container, for behaviour that changes with time.
    pub(crate) since: Instant,
    /// Time for which the container had run before that.
    pub(crate) ran: Duration,
}

impl ServerState {
    pub(crate) fn hangs(&self) -> bool {
        self.program.hangs || self.faults.lasting(&self.target).hang
    }

    pub(crate) fn is_ready(&self) -> bool {
        let lasting = self.faults.lasting(&self.target);
        let flaps = lasting.flap.or(self.program.flaps).filter(|every| !every.is_zero());
        let age = self.ran + self.since.elapsed();
        let down = flaps.is_some_and(|every| (age.as_millis() / every.as_millis().max(1)).is_multiple_of(2));
        let started = age >= self.program.starts_after;
        started && !self.program.never_ready && !lasting.unready && !down
    }

    /// Waits for as long as a response takes.
    pub(crate) async fn delay(&self) {
        let slow = self.faults.lasting(&self.target).slow.unwrap_or(self.program.slow);
        if !slow.is_zero() {
            sleep(slow).await;
        }
    }
}

/// A server on one port, which runs until this is dropped.
pub(crate) struct Server {
    drain: Option<oneshot::Sender<()>>,
    _task: AbortOnDrop<()>,
}

impl Server {
    pub(crate) fn start(listener: TcpListener, state: Arc<ServerState>) -> Server {
        let (drain, draining) = oneshot::channel();
        let task = rt::task::spawn("hollow-server", serve(listener, state, draining));
        Server { drain: Some(drain), _task: task.abort_on_drop() }
    }

    /// Stops accepting connections, and continues with the existing ones.
    pub(crate) fn drain(&mut self) {
        self.drain = None;
    }
}

async fn serve(listener: TcpListener, state: Arc<ServerState>, mut draining: oneshot::Receiver<()>) {
    let mut connections: Vec<AbortOnDrop<()>> = Vec::new();
    loop {
        let accepted = tokio::select! {
            biased;
            _ = &mut draining => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => {
                connections.retain(|connection| !connection.is_finished());
                if connections.len() < MAX_CONNECTIONS {
                    let state = state.clone();
                    let task = rt::task::spawn("hollow-connection", async move {
                        // A broken connection affects only the peer.
                        drop(serve_connection(stream, &state).await);
                    });
                    connections.push(task.abort_on_drop());
                }
            }
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
    drop(listener);
    pending::<()>().await;
    drop(connections);
}

/// Serves the requests on a connection, one after the other.
async fn serve_connection(mut stream: TcpStream, state: &ServerState) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(1024);
    loop {
        let Some(request) = read_request(&mut stream, &mut buffer).await? else { return Ok(()) };
        if request.http2 {
            let stream = with_prefix(HTTP2_PREFACE, buffer, stream);
            let lookup: Lookup<'_> = Box::new(|service| Box::pin(health(service, state)));
            return grpc::health::serve(Box::new(stream), IDLE_TIMEOUT, lookup).await.map_err(io::Error::other);
        }
        if state.hangs() {
            return pending().await;
        }
        state.delay().await;
        stream.write_all(respond(&request, state).as_bytes()).await?;
        stream.flush().await?;
        if request.close {
            return stream.shutdown().await;
        }
    }
}

/// Returns the health of a service of this server; `None` if there is no service of that name.
async fn health(service: String, state: &ServerState) -> Option<ServingStatus> {
    if state.hangs() {
        return pending().await;
    }
    state.delay().await;
    match service.as_str() {
        "liveness" => Some(ServingStatus::Serving),
        "" | "readiness" if state.is_ready() => Some(ServingStatus::Serving),
        "" | "readiness" => Some(ServingStatus::NotServing),
        _ => None,
    }
}

/// Returns a stream that starts with bytes that were read already.
fn with_prefix(head: &'static [u8], rest: Vec<u8>, stream: TcpStream) -> impl AsyncRead + AsyncWrite + Unpin {
    let (reader, writer) = tokio::io::split(stream);
    tokio::io::join(head.chain(Cursor::new(rest)).chain(reader), writer)
}

struct Request {
    /// True if this is the preface of HTTP/2, so that HTTP/2 follows.
    http2: bool,
    path: String,
    head_only: bool,
    close: bool,
}

/// Reads the next request. Returns `None` when the peer sends no more, or too much.
async fn read_request(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> io::Result<Option<Request>> {
    let end = loop {
        if let Some(at) = buffer.windows(4).position(|window| window == b"\r\n\r\n") {
            break at + 4;
        }
        if buffer.len() > MAX_HEAD_BYTES || !more(stream, buffer).await? {
            return Ok(None);
        }
    };
    let head = String::from_utf8_lossy(&buffer[..end]).into_owned();
    let mut lines = head.split("\r\n");
    let mut words = lines.next().unwrap_or_default().split(' ');
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let old = words.next() == Some("HTTP/1.0");
    let http2 = head.as_bytes() == HTTP2_PREFACE;
    let mut request = Request { http2, path: path.to_owned(), head_only: method == "HEAD", close: old };
    let mut body = 0;
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        if name.eq_ignore_ascii_case("content-length") {
            body = value.trim().parse().unwrap_or(0);
        } else if name.eq_ignore_ascii_case("connection") {
            request.close = value.trim().eq_ignore_ascii_case("close");
        }
    }
    if body > MAX_BODY_BYTES {
        return Ok(None);
    }
    while buffer.len() < end + body {
        if !more(stream, buffer).await? {
            return Ok(None);
        }
    }
    buffer.drain(..end + body);
    Ok(Some(request))
}

async fn more(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> io::Result<bool> {
    match timeout(IDLE_TIMEOUT, stream.read_buf(buffer)).await {
        Ok(read) => Ok(read? > 0),
        Err(_) => Ok(false),
    }
}

fn respond(request: &Request, state: &ServerState) -> String {
    let path = request.path.split('?').next().unwrap_or_default();
    let (line, body) = match path {
        "/healthz" | "/readyz" if !state.is_ready() => ("503 Service Unavailable", "{\"ready\":false}"),
        _ => ("200 OK", state.body.as_str()),
    };
    let close = if request.close { "Connection: close\r\n" } else { "" };
    let shown = if request.head_only { "" } else { body };
    let length = body.len();
    format!("HTTP/1.1 {line}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n{close}\r\n{shown}")
}
