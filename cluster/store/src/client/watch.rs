//! Watches that stay on one member, and watches that resume on any reachable member.

use super::{Backoff, Client, Connection};
use crate::types::{ClientError, RangeRequest, WatchRequest, WatchResponse};
use rt::task::BoxFuture;
use rt::time::{sleep, timeout};
use tokio::sync::mpsc;

/// A watch at one member. It ends when it breaks; the caller can resume after the last revision that it received.
#[derive(Debug)]
pub struct Watcher {
    client: Client,
    request: WatchRequest,
    /// Whether the caller requested bookmarks. The member always sends them, so that silence means a broken watch.
    bookmarks: bool,
    state: State,
}

#[derive(Debug)]
enum State {
    Unopened,
    Open { connection: Connection, messages: mpsc::Receiver<Result<WatchResponse, ClientError>> },
    Over,
}

impl Watcher {
    pub(super) fn new(client: Client, mut request: WatchRequest) -> Self {
        let bookmarks = std::mem::replace(&mut request.progress_notify, true);
        Self { client, request, bookmarks, state: State::Unopened }
    }

    /// Returns the next message; [`WatchResponse::Canceled`] is the last. Cancel-safe: no message is lost.
    ///
    /// # Errors
    /// The watch has ended. [`ClientError::Refused`] if the request is invalid. [`ClientError::Unavailable`] if no
    /// member could be reached, the connection broke, or nothing was received for [`super::ClientConfig::watch_idle`],
    /// not even a bookmark.
    pub async fn next(&mut self) -> Result<WatchResponse, ClientError> {
        loop {
            let (connection, messages) = match &mut self.state {
                State::Open { connection, messages } => (connection, messages),
                State::Over => return Err(ClientError::Unavailable("the watch has ended".to_owned())),
                State::Unopened => {
                    self.open().await?;
                    continue;
                }
            };
            let frames_received = connection.frames_received();
            let message = match timeout(self.client.shared.config.watch_idle, messages.recv()).await {
                Ok(Some(message)) => message,
                Ok(None) => Err(ClientError::Unavailable("lost the connection, or the reader was too slow".to_owned())),
                Err(_) => {
                    mark::sometimes!("watch fell silent");
                    connection.timed_out(frames_received);
                    Err(ClientError::Unavailable("the watch received nothing for too long".to_owned()))
                }
            };
            match message {
                Ok(WatchResponse::Progress { .. }) if !self.bookmarks => {}
                Ok(WatchResponse::Canceled { compact_revision, reason }) => {
                    self.state = State::Over;
                    return Ok(WatchResponse::Canceled { compact_revision, reason });
                }
                Ok(message) => return Ok(message),
                Err(error) => return Err(self.end(error)),
            }
        }
    }

    fn open(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let member = self.client.preferred();
            let opened = timeout(self.client.shared.config.attempt_timeout, async {
                let connection = self.client.connect(member).await?;
                let messages = connection.watch(self.request.clone()).await?;
                Ok(State::Open { connection, messages })
            });
            match opened.await {
                Ok(Ok(open)) => {
                    self.state = open;
                    Ok(())
                }
                Ok(Err(error)) => Err(self.end(error)),
                Err(_) => Err(self.end(ClientError::Unavailable("timed out while opening the watch".to_owned()))),
            }
        })
    }

    /// Marks the watch as ended, and makes the client prefer another member for the next one.
    fn end(&mut self, error: ClientError) -> ClientError {
        self.state = State::Over;
        self.client.avoid(self.client.preferred());
        error
    }
}

/// A watch that moves to another member when it breaks. It delivers every change from its first revision on, once and
/// in order.
///
/// Without a first revision in the request, it starts after the revision that a consistent read returns when it opens.
#[derive(Debug)]
pub struct ResumingWatch {
    client: Client,
    request: WatchRequest,
    /// Whether the caller requested bookmarks. The watch always uses them, so that compaction does not overtake keys
    /// that rarely change.
    bookmarks: bool,
    watcher: Option<Watcher>,
    backoff: Backoff,
}

impl ResumingWatch {
    pub(super) fn new(client: Client, mut request: WatchRequest) -> Self {
        let backoff = client.backoff();
        let bookmarks = std::mem::replace(&mut request.progress_notify, true);
        Self { client, request, bookmarks, watcher: None, backoff }
    }

    /// Returns the next message. [`WatchResponse::Canceled`] is the last: the history that the watch still needed is
    /// compacted, and the caller has to start over with a read. Cancel-safe: no message is lost.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if the request is invalid.
    pub async fn next(&mut self) -> Result<WatchResponse, ClientError> {
        loop {
            let error = match self.attempt().await {
                Ok(WatchResponse::Canceled { compact_revision: 0, reason }) => ClientError::Unavailable(reason),
                Ok(message) => {
                    self.backoff = self.client.backoff();
                    if self.bookmarks || !matches!(message, WatchResponse::Progress { .. }) {
                        return Ok(message);
                    }
                    continue;
                }
                Err(error) => error,
            };
            self.watcher = None;
            match error {
                ClientError::Refused(kind) => return Err(ClientError::Refused(kind)),
                ClientError::Unavailable(_) | ClientError::Unknown(_) => {
                    mark::sometimes!("watch resumed");
                    sleep(self.backoff.next(&self.client)).await;
                }
            }
        }
    }

    async fn attempt(&mut self) -> Result<WatchResponse, ClientError> {
        if self.request.start_revision == 0 {
            let range_end = self.request.range_end.clone();
            let now =
                RangeRequest { key: self.request.key.clone(), range_end, count_only: true, ..RangeRequest::default() };
            self.request.start_revision = self.client.range(now).await?.header.revision + 1;
        }
        let watcher = self.watcher.get_or_insert_with(|| self.client.watch(self.request.clone()));
        let message = watcher.next().await?;
        match &message {
            WatchResponse::Events { revision, .. } | WatchResponse::Progress { revision } => {
                // A bookmark from a lagging member may be older than the requested start revision.
                self.request.start_revision = self.request.start_revision.max(revision + 1);
            }
            WatchResponse::Canceled { .. } => {}
        }
        Ok(message)
    }
}
