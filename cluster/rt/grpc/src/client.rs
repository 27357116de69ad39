//! A client that shares one HTTP/2 connection to a Unix socket among its calls.
//!
//! After the connection breaks, the next call reconnects. Failed attempts are followed by exponential backoff.

use crate::{CallError, Responses, call, channel, wire};
use bytes::Bytes;
use h2::client::SendRequest;
use prost::Message;
use rt::net::UnixStream;
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::{Instant, timeout};
use std::time::Duration;
use tokio::sync::Mutex;

/// Maximum size of a response, as in the upstream kubelet.
const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// Time limit for connecting. A process that takes longer to accept a connection is considered hung.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff after the first failed attempt to connect. It doubles up to the maximum. Both values are upstream's.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// Largest value of a `grpc-timeout` header.
const MAX_TIMEOUT_MS: u128 = 99_999_999;

/// A gRPC client for one socket.
pub struct Client {
    /// Name of the server in messages.
    peer: &'static str,
    socket: String,
    metadata: Vec<(&'static str, &'static str)>,
    connection: Mutex<Connection>,
}

#[derive(Default)]
struct Connection {
    open: Option<OpenConnection>,
    /// Number of the latest connection, from 1.
    number: u64,
    backoff: Option<Backoff>,
}

struct OpenConnection {
    number: u64,
    sender: SendRequest<Bytes>,
    driver: AbortOnDrop<()>,
}

/// A backoff after a failed attempt to connect, and the error that caused it.
struct Backoff {
    until: Instant,
    length: Duration,
    error: String,
}

impl Client {
    /// Returns a client that connects at its first call. `peer` names the server in messages.
    pub fn new(peer: &'static str, socket: &str) -> Self {
        Self { peer, socket: socket.to_owned(), metadata: Vec::new(), connection: Mutex::default() }
    }

    /// Adds a key and a value to the metadata of every call.
    #[must_use]
    pub fn with_metadata(mut self, pair: (&'static str, &'static str)) -> Self {
        self.metadata.push(pair);
        self
    }

    /// Calls a method, such as `runtime.v1.RuntimeService/Version`, and waits for its response.
    pub async fn call<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<R, CallError> {
        wire::decode(self.call_encoded(method, wire::encode(request), limit).await?)
    }

    /// Calls a method that returns a stream of responses.
    pub async fn stream(&self, method: &str, request: &impl Message) -> Result<Responses, CallError> {
        self.send(method, wire::encode(request), None).await
    }

    fn call_encoded<'a>(
        &'a self,
        method: &'a str,
        message: Bytes,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let exchange = async { self.send(method, message, Some(limit)).await?.single().await };
            let late = || format!("{method} timed out after {} s", limit.as_secs());
            timeout(limit, exchange).await.unwrap_or_else(|_| Err(CallError::Unanswered(late())))
        })
    }

    fn send<'a>(
        &'a self,
        method: &'a str,
        message: Bytes,
        limit: Option<Duration>,
    ) -> BoxFuture<'a, Result<Responses, CallError>> {
        Box::pin(async move {
            let (number, sender) = self.sender().await?;
            let sender = match sender.ready().await {
                Ok(sender) => sender,
                Err(error) => {
                    // Nothing was sent yet: the server was restarted since the last call.
                    tracing::debug!(%error, peer = self.peer, "reconnecting");
                    self.forget(number).await;
                    self.sender().await?.1.ready().await?
                }
            };
            let mut head = call::head("localhost", method, "seaworthy");
            for (key, value) in &self.metadata {
                head = head.header(*key, *value);
            }
            if let Some(limit) = limit {
                head = head.header("grpc-timeout", format!("{}m", limit.as_millis().min(MAX_TIMEOUT_MS)));
            }
            call::start(sender, head, message, MAX_MESSAGE_BYTES)
        })
    }

    /// Returns the connection and its number. Connects first if there is none.
    async fn sender(&self) -> Result<(u64, SendRequest<Bytes>), CallError> {
        let mut connection = self.connection.lock().await;
        if let Some(open) = &connection.open
            && !open.driver.is_finished()
        {
            return Ok((open.number, open.sender.clone()));
        }
        connection.open = None;
        if let Some(backoff) = &connection.backoff
            && Instant::now() < backoff.until
        {
            return Err(CallError::Unanswered(backoff.error.clone()));
        }
        match self.dial().await {
            Ok((sender, driver)) => {
                connection.number += 1;
                connection.backoff = None;
                let number = connection.number;
                connection.open = Some(OpenConnection { number, sender: sender.clone(), driver });
                Ok((number, sender))
            }
            Err(error) => {
                let before = connection.backoff.take();
                let length = before.map_or(INITIAL_BACKOFF, |backoff| (backoff.length * 2).min(MAX_BACKOFF));
                let error = format!("cannot connect to {} at {}: {error}", self.peer, self.socket);
                connection.backoff = Some(Backoff { until: Instant::now() + length, length, error: error.clone() });
                Err(CallError::Unanswered(error))
            }
        }
    }

    async fn dial(&self) -> Result<(SendRequest<Bytes>, AbortOnDrop<()>), String> {
        let connected = async {
            let stream = UnixStream::connect(&self.socket).await.map_err(|error| error.to_string())?;
            channel::handshake(Box::new(stream)).await.map_err(|error| error.to_string())
        };
        timeout(DIAL_TIMEOUT, connected).await.unwrap_or_else(|_| Err("connecting timed out".to_owned()))
    }

    async fn forget(&self, number: u64) {
        let mut connection = self.connection.lock().await;
        connection.open.take_if(|open| open.number == number);
    }
}
