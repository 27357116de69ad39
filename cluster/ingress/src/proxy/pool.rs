//! Connections to pods: which endpoint gets a request, and which connections are kept for later ones.
//!
//! An HTTP/2 connection also carries one request at a time, so that a slow client stalls nobody else.
//!
//! **Invariant:** no connection is kept to an endpoint that the table does not have (`Pool::retain` after each change,
//! `Lease::finish` after each request).

use super::upload::Upload;
use crate::table::{Backend, Routes};
use api::ingress::PACKET_MARK;
use futures::FutureExt;
use hyper::client::conn::{http1, http2};
use rt::http::{Executor, Io};
use rt::net::TcpStream;
use rt::task::AbortOnDrop;
use rt::time::{Instant, timeout};
use rt::tls::ClientTls;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Time limit for making a connection to a pod, which takes a round trip, and a few milliseconds more with TLS.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which an endpoint that refused a connection comes last.
const AVOID_FOR: Duration = Duration::from_secs(5);
/// Unused connections kept to each endpoint; as many as nginx keeps to a whole Service.
const MAX_IDLE: usize = 32;
/// Time for which an unused connection is kept. Most servers close theirs after 60 s or more, or after 5 s.
const KEEP_FOR: Duration = Duration::from_secs(55);
/// Requests per second and endpoint that must not be repeated and get a connection of their own. A kept one might be
/// closed by its pod at the very moment. Each leaves a port in use for a minute, and there are 28,000 by default.
const FRESH_PER_SECOND: u32 = 200;
/// Time for which an unused connection serves such requests if there are more of them: few servers close it this early.
const SURE_FOR: Duration = Duration::from_secs(1);
/// Time for a connection to become ready again after a response. Usually it is at once, but not if the pod has answered
/// before the request was sent completely.
const READY_TIMEOUT: Duration = Duration::from_millis(5);
/// Largest header of a response, and buffer for its body.
const BUFFER_BYTES: usize = 64 << 10;
/// Bytes of an HTTP/2 response that a pod may send before the client has taken them.
const WINDOW_BYTES: u32 = 256 << 10;

/// Endpoints that have or had connections.
#[derive(Default)]
pub(crate) struct Pool {
    state: Mutex<State>,
    /// For pods that are spoken to over TLS. Their certificates are seldom for their addresses.
    tls: ClientTls,
    tls_http2: ClientTls,
    marks_packets: bool,
}

#[derive(Default)]
struct State {
    backends: BTreeMap<Backend, BTreeMap<SocketAddr, Endpoint>>,
    /// Number of requests so far, which tells who was least recently used.
    turn: u64,
}

#[derive(Default)]
struct Endpoint {
    idle: Vec<(Instant, Connection)>,
    /// Requests in progress.
    busy: u32,
    /// Turn of the last request.
    last: u64,
    refused_at: Option<Instant>,
    /// Connections that were made for requests which must not be repeated, since a time less than a second ago.
    fresh: (u32, Option<Instant>),
}

impl Endpoint {
    /// Returns whether there may be another connection for a request which must not be repeated.
    fn takes_fresh(&mut self) -> bool {
        if self.fresh.1.is_none_or(|since| since.elapsed() >= Duration::from_secs(1)) {
            self.fresh = (0, Some(Instant::now()));
        }
        self.fresh.0 += 1;
        self.fresh.0 <= FRESH_PER_SECOND
    }

    /// Returns the most recently used connection that is kept, unless a new one is better.
    fn reuse(&mut self, repeatable: bool) -> Option<Connection> {
        let limit = if repeatable { KEEP_FOR } else { SURE_FOR };
        let is_good = self.idle.last().is_some_and(|(since, _)| since.elapsed() < limit);
        let is_good = is_good && (repeatable || !self.takes_fresh());
        if is_good { self.idle.pop().map(|(_, connection)| connection) } else { None }
    }
}

/// A connection to a pod. It is closed when this is dropped.
pub(crate) struct Connection {
    pub(crate) sender: Sender,
    /// Ends with the connection.
    pub(crate) task: AbortOnDrop<()>,
}

pub(crate) enum Sender {
    Http1(http1::SendRequest<Upload>),
    Http2(http2::SendRequest<Upload>),
}

impl Sender {
    fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender) => sender.is_closed(),
        }
    }

    async fn ready(&mut self) -> hyper::Result<()> {
        match self {
            Self::Http1(sender) => sender.ready().await,
            Self::Http2(sender) => sender.ready().await,
        }
    }
}

/// An endpoint that was chosen for a request, which counts as busy until this is dropped.
pub(crate) struct Lease {
    pool: Arc<Pool>,
    backend: Backend,
    pub(crate) address: SocketAddr,
}

impl Pool {
    pub(crate) fn new(marks_packets: bool) -> Self {
        // Without TLS, as in the simulator, connections are plain.
        let tls = ClientTls::without_verification().unwrap_or_default();
        Self { state: Mutex::default(), tls_http2: tls.for_http2(), tls, marks_packets }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        rt::lock(&self.state)
    }

    /// Chooses the endpoint with the fewest requests in progress, and of these the least recently used one. Endpoints
    /// that refused a connection lately come last.
    pub(crate) fn choose<'a>(
        self: &Arc<Self>,
        backend: &Backend,
        among: impl Iterator<Item = &'a SocketAddr>,
    ) -> Option<Lease> {
        let mut state = self.state();
        let state = &mut *state;
        if !state.backends.contains_key(backend) {
            state.backends.insert(backend.clone(), BTreeMap::new());
        }
        let known = state.backends.get_mut(backend)?;
        let load = |address: &&SocketAddr| {
            known.get(*address).map_or((false, 0, 0), |endpoint| {
                (endpoint.refused_at.is_some_and(|at| at.elapsed() < AVOID_FOR), endpoint.busy, endpoint.last)
            })
        };
        let address = *among.min_by_key(load)?;
        state.turn += 1;
        let endpoint = known.entry(address).or_default();
        endpoint.busy += 1;
        endpoint.last = state.turn;
        Some(Lease { pool: self.clone(), backend: backend.clone(), address })
    }

    /// Closes unused connections to endpoints that are not in `routes`, and forgets those that are closed or too old.
    pub(crate) fn retain(&self, routes: &Routes) {
        let mut closed = Vec::new();
        self.state().backends.retain(|backend, endpoints| {
            let current = routes.endpoints(backend);
            endpoints.retain(|address, endpoint| {
                if current.binary_search(address).is_err() {
                    closed.append(&mut endpoint.idle);
                    return endpoint.busy > 0;
                }
                let is_over =
                    |(since, kept): &mut (Instant, Connection)| kept.sender.is_closed() || since.elapsed() >= KEEP_FOR;
                closed.extend(endpoint.idle.extract_if(.., is_over));
                true
            });
            !endpoints.is_empty()
        });
        // Outside of the lock.
        drop(closed);
    }
}

impl Lease {
    fn with<T>(&self, act: impl FnOnce(&mut Endpoint) -> T) -> Option<T> {
        self.pool.state().backends.get_mut(&self.backend)?.get_mut(&self.address).map(act)
    }

    /// Returns a connection, and whether it was kept from an earlier request. `repeatable` tells whether the request can
    /// be repeated if the pod has just closed such a one.
    ///
    /// # Errors
    /// If the pod accepts no connection. Another endpoint may.
    pub(crate) async fn connection(&self, repeatable: bool) -> io::Result<(Connection, bool)> {
        match self.reuse(repeatable).await {
            Some(connection) => Ok((connection, true)),
            None => self.connect().await.map(|connection| (connection, false)),
        }
    }

    async fn reuse(&self, repeatable: bool) -> Option<Connection> {
        loop {
            let mut connection = self.with(|endpoint| endpoint.reuse(repeatable))??;
            if let Ok(Ok(())) = timeout(READY_TIMEOUT, connection.sender.ready()).await {
                return Some(connection);
            }
        }
    }

    /// Makes a connection.
    ///
    /// # Errors
    /// Those of [`Lease::connection`].
    pub(crate) async fn connect(&self) -> io::Result<Connection> {
        let connected = timeout(DIAL_TIMEOUT, self.dial()).await;
        let connected = connected.unwrap_or_else(|elapsed| Err(io::Error::new(io::ErrorKind::TimedOut, elapsed)));
        self.with(|endpoint| endpoint.refused_at = connected.as_ref().err().map(|_| Instant::now()));
        connected
    }

    async fn dial(&self) -> io::Result<Connection> {
        let address = self.address.to_string();
        let stream = if self.pool.marks_packets {
            TcpStream::connect_marked(self.address, PACKET_MARK).await?
        } else {
            TcpStream::connect(&address).await?
        };
        stream.set_nodelay(true)?;
        let tls = if self.backend.http2 { &self.pool.tls_http2 } else { &self.pool.tls };
        let stream = Io::new(if self.backend.secured { tls.secure(&address, stream).await? } else { Box::new(stream) });
        let (sender, connection) = if self.backend.http2 {
            let handshake = http2::Builder::new(Executor)
                .initial_stream_window_size(WINDOW_BYTES)
                .max_send_buf_size(BUFFER_BYTES)
                .max_header_list_size(BUFFER_BYTES as u32)
                .handshake(stream);
            let (sender, connection) = handshake.await.map_err(io::Error::other)?;
            (Sender::Http2(sender), connection.boxed())
        } else {
            let handshake =
                http1::Builder::new().max_buf_size(BUFFER_BYTES).max_headers(super::MAX_HEADERS).handshake(stream);
            let (sender, connection) = handshake.await.map_err(io::Error::other)?;
            (Sender::Http1(sender), connection.with_upgrades().boxed())
        };
        let run = async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a connection to a pod ended");
            }
        };
        Ok(Connection { sender, task: rt::task::spawn("ingress-pod", run).abort_on_drop() })
    }

    /// Keeps the connection for later requests, unless the endpoint is gone or has enough of them.
    pub(crate) fn finish(self, connection: Connection, routes: &Routes) {
        if connection.sender.is_closed() || routes.endpoints(&self.backend).binary_search(&self.address).is_err() {
            return;
        }
        let surplus = self.with(|endpoint| {
            endpoint.idle.push((Instant::now(), connection));
            (endpoint.idle.len() > MAX_IDLE).then(|| endpoint.idle.remove(0))
        });
        drop(surplus);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.with(|endpoint| endpoint.busy -= 1);
    }
}
