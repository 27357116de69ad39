//! The server side of a connection, served by hyper with HTTP/1.1 or, if the client chooses it, HTTP/2.
//!
//! A connection is closed when the client closes it, when it is idle, or when the server stops. In the last two cases,
//! requests in progress complete first.

use super::{Executor, Io};
use crate::lock;
use crate::net::TcpStream;
use crate::task::BoxFuture;
use crate::time::{Instant, sleep, timeout};
use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::Notify;

/// Time allowed for a slow client to read a response after the response's deadline.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for a client to disconnect after the graceful shutdown of its idle connection has started.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Connection settings of a server.
#[derive(Clone, Debug)]
pub struct Connections {
    pub http1: http1::Builder,
    pub http2: http2::Builder<Executor>,
    /// Time after which a connection without requests is closed.
    pub idle_timeout: Duration,
    /// Whether to use HTTP/2 without negotiation, for a client that has sent the HTTP/2 preface.
    pub prior_knowledge: bool,
}

/// The result of handling one request.
pub struct Answer<B> {
    pub response: Response<B>,
    /// Deadline of the response, if known. The body is produced only as it is read, so without a deadline an unread
    /// response would never finish.
    pub ends_by: Option<Instant>,
    /// The session that takes over the connection after an upgrade response.
    pub upgraded: Option<BoxFuture<'static, ()>>,
}

type AnyBody = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;
type Handler = Box<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Answer<AnyBody>> + Send>;

impl Connections {
    /// Creates the settings of a server, with hyper's default limits. Responses have no `Date` header, which would show
    /// the time of the real machine.
    pub fn new(idle_timeout: Duration) -> Self {
        let (mut http1, mut http2) = (http1::Builder::new(), http2::Builder::new(Executor));
        http1.auto_date_header(false);
        http2.auto_date_header(false);
        Self { http1, http2, idle_timeout, prior_knowledge: false }
    }

    /// Serves a connection, and then the session that its last request may have opened. When `stop` completes, the
    /// connection closes after the requests in progress.
    ///
    /// # Errors
    /// The connection failed. The server does not need to act on this.
    pub fn serve<B, F>(
        &self,
        stream: TcpStream,
        answer: impl Fn(Request<Incoming>) -> F + Send + 'static,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'_, hyper::Result<()>>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static,
        F: Future<Output = Answer<B>> + Send + 'static,
    {
        let erased = move |request| -> BoxFuture<'static, Answer<AnyBody>> {
            let answer = answer(request);
            Box::pin(async move {
                let Answer { response, ends_by, upgraded } = answer.await;
                Answer { response: response.map(|body| body.map_err(Into::into).boxed_unsync()), ends_by, upgraded }
            })
        };
        self.serve_erased(stream, Box::new(erased), Box::pin(stop))
    }

    /// Not generic, so that hyper's servers are compiled once.
    fn serve_erased(
        &self,
        stream: TcpStream,
        answer: Handler,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'_, hyper::Result<()>> {
        Box::pin(async move {
            let activity = Arc::new(Activity::new(self.idle_timeout, UNREAD_TIMEOUT));
            let upgraded: Arc<Mutex<Option<BoxFuture<'static, ()>>>> = Arc::default();
            let (watched, next) = (Arc::clone(&activity), Arc::clone(&upgraded));
            let service = service_fn(move |request: Request<Incoming>| {
                let (busy, next, answer) = (watched.begin(), Arc::clone(&next), answer(request));
                async move {
                    let Answer { response, ends_by, upgraded } = answer.await;
                    if upgraded.is_some() {
                        *lock(&next) = upgraded;
                    }
                    if let Some(end) = ends_by {
                        busy.ends_by(end);
                    }
                    Ok::<_, Infallible>(response.map(|body| Tracked { body, _busy: busy }))
                }
            });
            if self.prior_knowledge || stream.speaks_http2() {
                let connection = self.http2.serve_connection(Io::new(stream), service);
                run(connection, http2::Connection::graceful_shutdown, activity, stop).await?;
            } else {
                let connection = self.http1.serve_connection(Io::new(stream), service).with_upgrades();
                run(connection, http1::UpgradeableConnection::graceful_shutdown, activity, stop).await?;
            }
            let upgraded = lock(&upgraded).take();
            if let Some(session) = upgraded {
                session.await;
            }
            Ok(())
        })
    }
}

/// Runs a connection until the client closes it, the server stops, or it is unused ([`Activity::until_unused`]).
/// `shut_down` starts a graceful shutdown, which lets the requests in progress complete.
fn run<C>(
    connection: C,
    shut_down: fn(Pin<&mut C>),
    activity: Arc<Activity>,
    stop: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, hyper::Result<()>>
where
    C: Future<Output = hyper::Result<()>> + Send + 'static,
{
    Box::pin(async move {
        let mut connection = pin!(connection);
        tokio::select! {
            biased;
            ended = connection.as_mut() => ended,
            () = stop => {
                shut_down(connection.as_mut());
                connection.await
            }
            () = activity.until_unused() => {
                mark::sometimes!("unused connection closed by a server");
                shut_down(connection.as_mut());
                timeout(SHUTDOWN_TIMEOUT, connection).await.unwrap_or(Ok(()))
            }
        }
    })
}

/// The requests in progress on a connection.
#[derive(Debug)]
struct Activity {
    requests: Mutex<Requests>,
    /// Notifies [`Activity::until_unused`] that a request has set its deadline.
    deadline_set: Notify,
    idle_timeout: Duration,
    unread_timeout: Duration,
}

#[derive(Debug)]
struct Requests {
    /// Deadline of each response, by request number; `None` for responses without one.
    in_flight: BTreeMap<u64, Option<Instant>>,
    next: u64,
    /// Time at which the connection became idle.
    idle_since: Instant,
}

/// A request in progress.
struct Busy {
    activity: Arc<Activity>,
    number: u64,
}

impl Activity {
    fn new(idle_timeout: Duration, unread_timeout: Duration) -> Self {
        let requests = Requests { in_flight: BTreeMap::new(), next: 0, idle_since: Instant::now() };
        Self { requests: Mutex::new(requests), deadline_set: Notify::new(), idle_timeout, unread_timeout }
    }

    fn begin(self: &Arc<Self>) -> Busy {
        let mut requests = lock(&self.requests);
        let number = requests.next;
        requests.next += 1;
        requests.in_flight.insert(number, None);
        Busy { activity: Arc::clone(self), number }
    }

    /// Completes when the connection has been idle too long, or a response is still unread after its deadline.
    async fn until_unused(&self) {
        loop {
            let deadline_set = self.deadline_set.notified();
            let expires_at = {
                let requests = lock(&self.requests);
                let unread = requests.in_flight.values().flatten().min().map(|end| *end + self.unread_timeout);
                unread.or(requests.in_flight.is_empty().then(|| requests.idle_since + self.idle_timeout))
            };
            let now = Instant::now();
            if expires_at.is_some_and(|expires_at| expires_at <= now) {
                return;
            }
            // Starting or finishing a request need not wake this task: it checks again after the wait.
            let wait = expires_at.map_or(self.idle_timeout, |expires_at| expires_at - now);
            tokio::select! {
                biased;
                () = deadline_set => {}
                () = sleep(wait) => {}
            }
        }
    }
}

impl Busy {
    /// Sets the deadline of the response.
    fn ends_by(&self, end: Instant) {
        lock(&self.activity.requests).in_flight.insert(self.number, Some(end));
        self.activity.deadline_set.notify_waiters();
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut requests = lock(&self.activity.requests);
        requests.in_flight.remove(&self.number);
        requests.idle_since = Instant::now();
    }
}

/// The body of a response, which marks its connection as busy until it is sent.
struct Tracked<B> {
    body: B,
    _busy: Busy,
}

impl<B: Body<Data = Bytes> + Unpin> Body for Tracked<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        Pin::new(&mut self.get_mut().body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(50);
    const LONG: Duration = Duration::from_secs(600);

    #[test]
    fn unread_response_closes_its_connection_after_the_deadline() {
        crate::task::block_on(async {
            let activity = Arc::new(Activity::new(LONG, 2 * SHORT));
            let is_over = async || timeout(SHORT, activity.until_unused()).await.is_ok();
            let (watch, _other) = (activity.begin(), activity.begin());
            assert!(!is_over().await);
            watch.ends_by(Instant::now() + SHORT);
            assert!(!is_over().await, "it may be read for a while");
            let end_is_set = async {
                sleep(SHORT).await;
                watch.ends_by(Instant::now());
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                over = timeout(LONG, activity.until_unused()) => over.expect("nobody reads it"),
                () = end_is_set => {}
            }
            drop(watch);
            assert!(!is_over().await, "it was read");
        });
    }

    #[test]
    fn idle_connection_is_closed() {
        crate::task::block_on(async {
            let activity = Arc::new(Activity::new(SHORT, LONG));
            let request = activity.begin();
            assert!(timeout(3 * SHORT, activity.until_unused()).await.is_err());
            drop(request);
            let ended = Instant::now();
            timeout(LONG, activity.until_unused()).await.expect("nobody uses it");
            assert!(ended.elapsed() >= SHORT);
        });
    }
}
