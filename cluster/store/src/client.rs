//! A client of the store that spreads its requests over all members.
//!
//! ```text
//! Client ── one connection per member, opened on demand, shared by all requests and watches ──▶ members
//! ```
//!
//! Every request completes within a bounded time, with a response or with one of three errors ([`ClientError`]). The
//! error states what is known about the effect: a refused or unavailable request certainly had none, an unknown one may
//! have had one. A request that certainly had no effect is sent to the next member after a jittered backoff, until it
//! times out. One that may have had an effect is retried only if that is safe: reads and keep-alives.
//!
//! **Invariant:** a write is sent again only if no member can have accepted it before
//! (`a_write_of_unknown_outcome_is_not_sent_again` in `tests/integration/client.rs`).

mod connection;
mod watch;

pub use watch::{ResumingWatch, Watcher};

use crate::types::*;
use connection::Connection;
use rt::random::Random;
use rt::task::BoxFuture;
use rt::time::{Instant, sleep, timeout};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Timeouts and backoff of a client.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Seed of this client's random numbers, so that the clients of one process behave differently.
    pub name: String,
    /// Timeout of a request, including retries. Longer than an election and the first responses after it.
    pub request_timeout: Duration,
    /// Time after which a repeatable request is sent to the next member.
    pub attempt_timeout: Duration,
    /// Time limit for opening a connection.
    pub dial_timeout: Duration,
    /// A watch that receives nothing for this long, not even a bookmark, is considered broken.
    pub watch_idle: Duration,
    /// Initial backoff before a retry, which doubles with each attempt. Half of every backoff is jitter.
    pub backoff: Duration,
    /// Maximum backoff between retries.
    pub backoff_max: Duration,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            name: "store client".to_owned(),
            request_timeout: Duration::from_secs(5),
            attempt_timeout: Duration::from_millis(1500),
            dial_timeout: Duration::from_secs(1),
            watch_idle: Duration::from_secs(5),
            backoff: Duration::from_millis(25),
            backoff_max: Duration::from_millis(500),
        }
    }
}

/// A client of the store that spreads its requests over all members. Clones share connections.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<ClientState>,
}

#[derive(Debug)]
struct ClientState {
    config: ClientConfig,
    members: Vec<Member>,
    /// Index of the member to try next: the last one known to have responded.
    preferred: AtomicUsize,
    random: Mutex<Random>,
}

#[derive(Debug)]
struct Member {
    endpoint: String,
    /// Locked while dialling, so that concurrent callers share one attempt.
    slot: tokio::sync::Mutex<Slot>,
}

#[derive(Debug, Default)]
struct Slot {
    connection: Option<Connection>,
    /// Time and reason of the last failure to connect.
    failed: Option<(Instant, String)>,
}

/// Defines one method per kind of request, which sends it and unwraps the matching response.
macro_rules! requests {
    ($($(#[$doc:meta])* $method:ident($variant:ident: $request:ty) -> $response:ty;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $method(&self, request: $request) -> Result<$response, ClientError> {
                    match self.call(Request::$variant(request)).await? {
                        Response::$variant(response) => Ok(response),
                        other => Err(ClientError::Unknown(format!("unexpected response: {other:?}"))),
                    }
                }
            )*
        }
    };
}

requests! {
    /// Reads keys.
    ///
    /// # Errors
    /// See [`ClientError`]; never [`ClientError::Unknown`].
    range(Range: RangeRequest) -> RangeResponse;
    /// Sets a key.
    ///
    /// # Errors
    /// See [`ClientError`].
    put(Put: PutRequest) -> PutResponse;
    /// Deletes keys.
    ///
    /// # Errors
    /// See [`ClientError`].
    delete_range(DeleteRange: DeleteRangeRequest) -> DeleteRangeResponse;
    /// Runs one of two lists of operations, chosen by comparisons.
    ///
    /// # Errors
    /// See [`ClientError`].
    txn(Txn: TxnRequest) -> TxnResponse;
    /// Discards history before a revision.
    ///
    /// # Errors
    /// See [`ClientError`].
    compact(Compact: CompactRequest) -> CompactResponse;
    /// Grants a lease.
    ///
    /// # Errors
    /// See [`ClientError`].
    lease_grant(LeaseGrant: LeaseGrantRequest) -> LeaseGrantResponse;
    /// Revokes a lease.
    ///
    /// # Errors
    /// See [`ClientError`].
    lease_revoke(LeaseRevoke: LeaseRevokeRequest) -> LeaseRevokeResponse;
    /// Renews a lease. On success, the lease lives for at least its time to live, counted from this call.
    ///
    /// # Errors
    /// See [`ClientError`]. Repeating the call is harmless.
    lease_keep_alive(LeaseKeepAlive: LeaseKeepAliveRequest) -> LeaseKeepAliveResponse;
    /// Returns the remaining time of a lease.
    ///
    /// # Errors
    /// See [`ClientError`]; never [`ClientError::Unknown`].
    lease_time_to_live(LeaseTimeToLive: LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse;
}

impl Client {
    /// Creates a client of the members at `endpoints`, each `host:port`. Connects only when the first request is made.
    ///
    /// # Panics
    /// If `endpoints` is empty.
    pub fn new(endpoints: Vec<String>, config: ClientConfig) -> Self {
        assert!(!endpoints.is_empty(), "a client needs the address of a member");
        let mut random = rt::random::stream(&config.name);
        // Clients start with different members, which spreads the load.
        let preferred = AtomicUsize::new(random.below(endpoints.len() as u64) as usize);
        let slot = tokio::sync::Mutex::default;
        let members = endpoints.into_iter().map(|endpoint| Member { endpoint, slot: slot() }).collect();
        Self { shared: Arc::new(ClientState { config, members, preferred, random: Mutex::new(random) }) }
    }

    /// Returns the status of the member at `endpoint`, which must be one of this client's. Does not retry.
    ///
    /// # Errors
    /// See [`ClientError`]; never [`ClientError::Unknown`].
    pub fn status<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Result<StatusResponse, ClientError>> {
        Box::pin(async move {
            let Some(member) = self.shared.members.iter().position(|member| member.endpoint == endpoint) else {
                let text = format!("{endpoint} is not an endpoint of this client");
                return Err(RefusedKind::InvalidArgument(text).into());
            };
            let until = Instant::now() + self.shared.config.attempt_timeout;
            match self.attempt(member, Request::Status(StatusRequest {}), until).await {
                Ok(Response::Status(status)) => Ok(status),
                Ok(other) => Err(ClientError::Unavailable(format!("unexpected response: {other:?}"))),
                Err(ClientError::Unknown(why)) => Err(ClientError::Unavailable(why)),
                Err(error) => Err(error),
            }
        })
    }

    /// Creates a watch at one member. The first [`Watcher::next`] opens it; the caller resumes it after a failure.
    pub fn watch(&self, request: WatchRequest) -> Watcher {
        Watcher::new(self.clone(), request)
    }

    /// Creates a watch that moves to another member after a failure, without gaps or repetitions.
    pub fn resuming_watch(&self, request: WatchRequest) -> ResumingWatch {
        ResumingWatch::new(self.clone(), request)
    }

    /// Sends a request, with retries, until it succeeds, is refused, has an unknown outcome, or times out.
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Response, ClientError>> {
        Box::pin(async move {
            let config = &self.shared.config;
            let repeat = Repeat::of(&request);
            let deadline = Instant::now() + config.request_timeout;
            let mut backoff = self.backoff();
            let mut doubted = false;
            loop {
                let member = self.preferred();
                let until = match repeat {
                    Repeat::Read | Repeat::Idempotent => deadline.min(Instant::now() + config.attempt_timeout),
                    Repeat::Never => deadline,
                };
                let (why, doubt) = match self.attempt(member, request.clone(), until).await {
                    Ok(response) => return Ok(response),
                    Err(ClientError::Refused(kind)) => return Err(ClientError::Refused(kind)),
                    Err(ClientError::Unavailable(why)) => (why, false),
                    Err(ClientError::Unknown(why)) => (why, true),
                };
                self.avoid(member);
                doubted |= doubt && repeat != Repeat::Read;
                let pause = backoff.next(self);
                let over = Instant::now() + pause >= deadline;
                if doubted && repeat == Repeat::Never {
                    mark::sometimes!("outcome of a write unknown to its client");
                    return Err(ClientError::Unknown(why));
                }
                if over {
                    return Err(if doubted { ClientError::Unknown(why) } else { ClientError::Unavailable(why) });
                }
                mark::sometimes!("request asked of another member");
                sleep(pause).await;
            }
        })
    }

    /// Sends a request to one member, once, and waits for the response until `until`.
    async fn attempt(&self, member: usize, request: Request, until: Instant) -> Result<Response, ClientError> {
        let connection = match timeout(until - Instant::now(), self.connect(member)).await {
            Ok(connection) => connection?,
            Err(_) => {
                return Err(ClientError::Unavailable(format!("{}: timed out while connecting", self.endpoint(member))));
            }
        };
        connection.request(request, until).await
    }

    /// Returns the connection to a member, and opens a new one if there is none or it broke.
    async fn connect(&self, member: usize) -> Result<Connection, ClientError> {
        let requested_at = Instant::now();
        let Member { endpoint, slot } = &self.shared.members[member];
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.connection.as_ref().filter(|connection| connection.is_usable()) {
            return Ok(connection.clone());
        }
        if let Some((_, why)) = slot.failed.as_ref().filter(|(at, _)| *at >= requested_at) {
            // Another caller tried and failed while this one waited for the lock.
            return Err(ClientError::Unavailable(why.clone()));
        }
        let why = match timeout(self.shared.config.dial_timeout, rt::net::TcpStream::connect(endpoint)).await {
            Ok(Ok(stream)) => {
                let connection = Connection::over(stream);
                slot.connection = Some(connection.clone());
                return Ok(connection);
            }
            Ok(Err(error)) => format!("{endpoint}: {error}"),
            Err(_) => format!("{endpoint}: timed out while connecting"),
        };
        slot.failed = Some((Instant::now(), why.clone()));
        Err(ClientError::Unavailable(why))
    }

    fn endpoint(&self, member: usize) -> &str {
        &self.shared.members[member].endpoint
    }

    fn preferred(&self) -> usize {
        self.shared.preferred.load(Ordering::Relaxed)
    }

    /// Moves on to the next member, unless another request has done so already.
    fn avoid(&self, member: usize) {
        let next = (member + 1) % self.shared.members.len();
        // If the exchange fails, another request was first, and its choice is as good.
        let _ = self.shared.preferred.compare_exchange(member, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn backoff(&self) -> Backoff {
        Backoff { pause: self.shared.config.backoff }
    }
}

/// Whether a request may be retried although its outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repeat {
    /// The request has no effect.
    Read,
    /// The request is idempotent.
    Idempotent,
    Never,
}

impl Repeat {
    fn of(request: &Request) -> Self {
        match request {
            Request::Range(_) | Request::LeaseTimeToLive(_) | Request::Status(_) => Repeat::Read,
            Request::LeaseKeepAlive(_) => Repeat::Idempotent,
            Request::Txn(txn) => {
                let mut ops = txn.success.iter().chain(&txn.failure);
                if ops.all(|op| matches!(op, RequestOp::Range(_))) { Repeat::Read } else { Repeat::Never }
            }
            Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke(_) => Repeat::Never,
        }
    }
}

/// Exponential backoff between attempts.
#[derive(Debug)]
struct Backoff {
    pause: Duration,
}

impl Backoff {
    fn next(&mut self, client: &Client) -> Duration {
        let half = self.pause / 2;
        self.pause = (self.pause * 2).min(client.shared.config.backoff_max);
        let mut random = rt::lock(&client.shared.random);
        half + random.jitter(half)
    }
}
