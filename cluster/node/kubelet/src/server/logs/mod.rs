//! `/containerLogs/NAMESPACE/POD/CONTAINER`: the log of a container.
//!
//! ```text
//! status ─which─▶ container ─read_log─▶ tail: starting point ─read_log─▶ select ─▶ client
//!                                                                ▲───────────┘ while it runs, if the client follows
//! ```
//!
//! A log is read in parts, and is never in memory as a whole.
//!
//! **Limit:** when a log starts over, a client that follows it misses what was written since the last read.

mod options;
mod select;
mod tail;
mod which;

use super::pods::Pods;
use super::query::Query;
use super::reply::Reply;
use super::route::Target;
use crate::runtime::{ContainerRuntime, LogPart, RuntimeError};
use bytes::Bytes;
use options::Options;
use rt::time::sleep;
use select::Select;
use std::sync::Arc;
use std::time::Duration;
use tail::Tail;
use tokio::sync::mpsc;

/// Size of one read.
const CHUNK_BYTES: usize = 64 * 1024;

/// Initial and maximum wait for more log output. The first is imperceptible; the maximum is Kubernetes' interval.
const WAIT: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Handles a request for a container's log.
pub(super) async fn respond(
    pods: &Arc<dyn Pods>,
    runtime: &Arc<dyn ContainerRuntime>,
    target: &Target<'_>,
    query: &Query,
) -> Reply {
    let options = match Options::parse(query, client::clock::wall()) {
        Ok(options) => options,
        Err((code, text)) => return Reply::text(code, text),
    };
    let Target { namespace, pod, container, .. } = *target;
    let Some(found) = pods.find(namespace, pod) else {
        return Reply::text(404, format!("pod {pod:?} does not exist"));
    };
    if !which::is_known(&found.pod, container) {
        return Reply::text(404, format!("container {container:?} not found in pod {pod:?}"));
    }
    let id = match which::container(pod, &found.status, container, options.previous) {
        Ok(id) => id,
        Err(text) => return Reply::text(400, text),
    };
    let (pods, namespace, pod) = (pods.clone(), namespace.to_owned(), pod.to_owned());
    let mut log = Log { runtime: runtime.clone(), id: id.clone(), at: 0, end: 0, generation: 0 };
    if let Err(error) = log.begin(&options).await {
        return Reply::text(400, format!("failed to read the log of container {id:?}: {error}"));
    }
    let runs = move || pods.find(&namespace, &pod).is_some_and(|found| found.is_running(&id));
    Reply::stream("text/plain; charset=utf-8", |parts| log.copy(options, runs, parts))
}

/// A log that is being read.
struct Log {
    runtime: Arc<dyn ContainerRuntime>,
    /// Id of the container.
    id: String,
    /// Position of the next byte to read.
    at: u64,
    /// Length of the log at the time of the request.
    end: u64,
    /// Changes when the log starts over.
    generation: u64,
}

impl Log {
    async fn read(&self, from: u64, limit: usize) -> Result<LogPart, RuntimeError> {
        self.runtime.read_log(&self.id, from, limit).await
    }

    /// Finds the position to begin at.
    async fn begin(&mut self, options: &Options) -> Result<(), RuntimeError> {
        let LogPart { size, generation, .. } = self.read(0, 0).await?;
        (self.end, self.generation) = (size, generation);
        let Some(lines) = options.tail else { return Ok(()) };
        let mut tail = Tail::new(lines, size);
        let mut end = size;
        loop {
            let from = end.saturating_sub(CHUNK_BYTES as u64);
            let part = self.range(from, end).await?;
            if let Some(start) = tail.take(from, &part) {
                self.at = start;
                return Ok(());
            }
            end = from;
        }
    }

    /// Reads a range. The result is shorter only if the log started over.
    async fn range(&self, mut from: u64, to: u64) -> Result<Vec<u8>, RuntimeError> {
        let mut bytes = Vec::new();
        while from < to {
            let part = self.read(from, usize::try_from(to - from).unwrap_or(CHUNK_BYTES)).await?;
            if part.bytes.is_empty() || part.generation != self.generation {
                break;
            }
            from += part.bytes.len() as u64;
            bytes.extend_from_slice(&part.bytes);
        }
        Ok(bytes)
    }

    /// Sends the selected part of the log: up to the end that it had at first or, if the client follows it, until the
    /// container has terminated.
    async fn copy(mut self, options: Options, runs: impl Fn() -> bool, parts: mpsc::Sender<Bytes>) {
        let mut select = Select::new(&options);
        let mut wait = WAIT.0;
        let mut has_ended = false;
        while !select.is_full() && (options.follow || self.at < self.end) {
            let left = if options.follow { u64::MAX } else { self.end - self.at };
            let limit = usize::try_from(left).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            let part = match self.read(self.at, limit).await {
                Ok(part) => part,
                Err(error) => {
                    tracing::debug!(id = self.id, %error, "cannot continue to read a container's log");
                    return;
                }
            };
            if part.generation != self.generation {
                mark::sometimes!("log begun anew while somebody reads it");
                if !options.follow {
                    return;
                }
                (self.at, self.generation) = (0, part.generation);
                select.restart();
            } else if !part.bytes.is_empty() {
                self.at += part.bytes.len() as u64;
                wait = WAIT.0;
                let selected = select.take(&part.bytes);
                if !selected.is_empty() && parts.send(selected.into()).await.is_err() {
                    return;
                }
            } else if has_ended || !options.follow {
                return;
            } else if !runs() {
                // Read once more: the last output of the container is in the log by now.
                has_ended = true;
            } else {
                sleep(wait).await;
                wait = (wait * 2).min(WAIT.1);
            }
        }
    }
}
