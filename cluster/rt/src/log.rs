//! The log stream of a process: standard error, behind a queue.
//!
//! ```text
//! write ─▶ queue of 1 MiB ─▶ a thread of its own ─▶ standard error
//!            └─ full: the line is dropped and counted
//! ```
//!
//! A line that the stream refuses is tried again, so a short failure loses nothing.
//!
//! **Invariant:** a stream that is closed or not read delays no caller
//! (`a_stalled_log_drops_lines_and_counts_them`).

use crate::backend::{self, Statics};
use crate::lock;
use crate::time::{Instant, sleep, timeout};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// Size of the queue: several thousand lines, which is more than a server logs when it starts.
const MAX_QUEUED_BYTES: usize = 1 << 20;
/// Interval between attempts while the stream refuses a line.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a write that has not returned counts as stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The lines of a process that are not written yet.
#[derive(Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    queued: Notify,
    /// Notified when the queue is empty, or a write has failed.
    settled: Notify,
}

#[derive(Default)]
struct State {
    lines: VecDeque<String>,
    bytes: usize,
    has_writer: bool,
    /// The time at which the writer took its current line.
    writing_since: Option<Instant>,
    /// The error of the last write.
    error: Option<String>,
    dropped: u64,
}

/// Queues a line, which includes its line break. Drops it if the queue is full. Never blocks or fails.
pub fn write(line: String) {
    let statics = backend::current().statics();
    let queue = &statics.log;
    let had_writer = {
        let mut state = lock(&queue.state);
        if state.bytes > 0 && state.bytes + line.len() > MAX_QUEUED_BYTES {
            state.dropped += 1;
        } else {
            state.bytes += line.len();
            state.lines.push_back(line);
        }
        std::mem::replace(&mut state.has_writer, true)
    };
    queue.queued.notify_one();
    if !had_writer && backend::current().spawn_apart("log", Box::pin(drain(Arc::clone(&statics)))).is_err() {
        lock(&queue.state).has_writer = false;
    }
}

/// An adapter that passes each write to [`write()`] as one line, for loggers.
#[derive(Clone, Copy, Debug)]
pub struct Writer;

impl io::Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write(String::from_utf8_lossy(line).into_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits until the queued lines are written. Gives up if the stream fails, and after two seconds.
pub async fn flush() {
    let statics = backend::current().statics();
    let written = async {
        loop {
            let settled = statics.log.settled.notified();
            if lock(&statics.log.state).is_written() || trouble().is_some() {
                return;
            }
            settled.await;
        }
    };
    // There is no other place to report that lines are lost.
    let _ = timeout(STALL_TIMEOUT, written).await;
}

/// Returns the number of lines that this process has dropped.
pub fn dropped() -> u64 {
    lock(&backend::current().statics().log.state).dropped
}

/// Returns the reason why lines are not being written, if there is one.
pub fn trouble() -> Option<String> {
    let statics = backend::current().statics();
    let state = lock(&statics.log.state);
    let is_stalled = state.writing_since.is_some_and(|since| since.elapsed() >= STALL_TIMEOUT);
    state.error.clone().or_else(|| is_stalled.then(|| "nothing reads it".to_owned()))
}

/// Writes the queued lines, forever.
async fn drain(statics: Arc<Statics>) {
    let queue = &statics.log;
    let mut reported = 0;
    loop {
        let next = lock(&queue.state).take();
        if let Some(line) = next {
            queue.write_line(line.as_bytes()).await;
            continue;
        }
        let dropped = dropped();
        if dropped > reported {
            tracing::warn!(lines = dropped - reported, "dropped log lines that standard error did not accept");
            reported = dropped;
        }
        queue.settled.notify_waiters();
        queue.queued.notified().await;
    }
}

impl Queue {
    async fn write_line(&self, mut rest: &[u8]) {
        while !rest.is_empty() {
            let written = backend::current().write_log(rest).await;
            let written =
                written.and_then(|count| if count > 0 { Ok(count) } else { Err(io::ErrorKind::WriteZero.into()) });
            lock(&self.state).error = written.as_ref().err().map(io::Error::to_string);
            if let Ok(count) = written {
                rest = &rest[count..];
            } else {
                self.settled.notify_waiters();
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

impl State {
    fn take(&mut self) -> Option<String> {
        let line = self.lines.pop_front();
        self.bytes -= line.as_ref().map_or(0, String::len);
        self.writing_since = line.as_ref().map(|_| Instant::now());
        line
    }

    fn is_written(&self) -> bool {
        self.lines.is_empty() && self.writing_since.is_none()
    }
}
