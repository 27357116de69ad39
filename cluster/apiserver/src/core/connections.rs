//! The pool of idle connections to webhooks.

use crate::request::body::Upload;
use admission::Client;
use hyper::client::conn::http1;
use rt::lock;
use rt::task::AbortOnDrop;
use rt::time::Instant;
use std::sync::Mutex;
use std::time::Duration;

/// Number of idle connections to all webhooks together: enough for the writes that a busy server has under way.
const MAX_IDLE: usize = 64;

/// Time for which an idle connection is used again. It is less than the minute after which many servers close it.
const IDLE_FOR: Duration = Duration::from_secs(30);

/// The sender of requests, and the task that drives the connection.
pub type Conversation = (http1::SendRequest<Upload>, AbortOnDrop<()>);

/// Idle connections to webhooks, the oldest first.
#[derive(Default)]
pub struct Connections(Mutex<Vec<Idle>>);

struct Idle {
    client: Client,
    address: String,
    since: Instant,
    conversation: Conversation,
}

impl Connections {
    /// Takes the newest open connection to a webhook out of the pool.
    pub fn take(&self, client: &Client, address: &str) -> Option<Conversation> {
        let mut idle = lock(&self.0);
        idle.retain(|it| it.since.elapsed() < IDLE_FOR && !it.conversation.0.is_closed());
        let newest = idle.iter().rposition(|it| it.address == address && it.client == *client)?;
        Some(idle.remove(newest).conversation)
    }

    /// Adds a connection. Closes the oldest if the pool is full.
    pub fn keep(&self, client: &Client, address: String, conversation: Conversation) {
        let mut idle = lock(&self.0);
        if idle.len() == MAX_IDLE {
            idle.remove(0);
        }
        idle.push(Idle { client: client.clone(), address, since: Instant::now(), conversation });
    }
}
