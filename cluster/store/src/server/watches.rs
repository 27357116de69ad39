//! Watches of one client connection.
//!
//! Events are never buffered for a watch. It knows its next revision, and whenever the member has applied more, it
//! reads the changes that it has not sent from the tree's history. So a slow watch delays nothing and loses nothing,
//! and it continues when a leader's snapshot replaces the whole state.
//!
//! **Invariant:** a bookmark is sent only when everything up to its revision was sent, and only by a member that knows
//! a leader. The watches of a partitioned member therefore go silent, which its clients detect (test
//! `a_bookmark_needs_silence_and_a_leader`).

use super::shared::MemberState;
use crate::protocol::{ToClient, ToClientBody};
use crate::txn;
use crate::types::{ClientError, WatchRequest, WatchResponse};
use crate::watch::{Batch, Cursor};
use rt::time::{Instant, sleep_until};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum number of watches per connection. A controller opens one per kind; a client that needs more opens another
/// connection.
const MAX_WATCHES: usize = 1_024;

/// A client's command about its watches.
pub enum Command {
    /// Open a new watch.
    Open {
        /// The client's number for the watch.
        id: u64,
        request: WatchRequest,
    },
    /// Cancel a watch.
    Cancel {
        /// The client's number for the watch.
        id: u64,
    },
}

/// An open watch.
struct Watch {
    cursor: Cursor,
    /// Time of the next bookmark, unless another message is sent before; `None` if the watch did not ask for bookmarks.
    bookmark_at: Option<Instant>,
}

/// Error after the connection has closed.
struct Closed;

/// Serves a connection's watches until the connection is dropped.
pub async fn feed(
    shared: &MemberState,
    interval: Duration,
    mut orders: mpsc::Receiver<Command>,
    responses: &mpsc::Sender<ToClient>,
) {
    let mut watches = BTreeMap::new();
    let mut revisions = shared.revisions();
    let mut alarm = sleep_until(Instant::now());
    let mut alarm_set = false;
    loop {
        // Every event postpones the next bookmark, but not the timer: resetting it costs more than a spurious wakeup.
        let next_bookmark = watches.values().filter_map(|watch: &Watch| watch.bookmark_at).min();
        if let Some(at) = next_bookmark
            && (!alarm_set || at < alarm.deadline())
        {
            alarm = sleep_until(at);
            alarm_set = true;
        }
        let fed = tokio::select! {
            biased;
            order = orders.recv() => match order {
                Some(Command::Open { id, request }) => {
                    open(&mut watches, id, &request, shared, interval, responses).await
                }
                Some(Command::Cancel { id }) => {
                    watches.remove(&id);
                    Ok(())
                }
                None => return,
            },
            () = revisions.changed(), if !watches.is_empty() => {
                pull_all(&mut watches, shared, interval, responses).await
            }
            () = &mut alarm, if alarm_set => {
                alarm_set = false;
                bookmarks(&mut watches, shared, interval, responses).await
            }
        };
        if let Err(Closed) = fed {
            return;
        }
    }
}

/// Opens a watch and sends the changes that it has already missed.
async fn open(
    watches: &mut BTreeMap<u64, Watch>,
    id: u64,
    request: &WatchRequest,
    shared: &MemberState,
    interval: Duration,
    responses: &mpsc::Sender<ToClient>,
) -> Result<(), Closed> {
    let refused = if watches.len() >= MAX_WATCHES {
        Some(ClientError::Unavailable(format!("this connection has {MAX_WATCHES} watches already")))
    } else {
        txn::check_watch(request).err().map(ClientError::Refused).or_else(|| shared.joining_error())
    };
    if let Some(error) = refused {
        return send(responses, id, ToClientBody::Error(error)).await;
    }
    let cursor = Cursor::open(request, shared.state().tree());
    shared.confirmed().await;
    let bookmark_at = request.progress_notify.then(|| Instant::now() + interval);
    let mut watch = Watch { cursor, bookmark_at };
    if pull(&mut watch, id, shared, interval, responses).await? {
        watches.insert(id, watch);
    }
    Ok(())
}

/// Sends each watch the changes that it has not received yet.
async fn pull_all(
    watches: &mut BTreeMap<u64, Watch>,
    shared: &MemberState,
    interval: Duration,
    responses: &mpsc::Sender<ToClient>,
) -> Result<(), Closed> {
    let mut over = Vec::new();
    for (id, watch) in watches.iter_mut() {
        if !pull(watch, *id, shared, interval, responses).await? {
            over.push(*id);
        }
    }
    for id in over {
        watches.remove(&id);
    }
    Ok(())
}

/// Sends a watch the changes that it has not received yet. Returns whether it continues.
async fn pull(
    watch: &mut Watch,
    id: u64,
    shared: &MemberState,
    interval: Duration,
    responses: &mpsc::Sender<ToClient>,
) -> Result<bool, Closed> {
    loop {
        let batch = watch.cursor.pull(shared.state().tree());
        match batch {
            Batch::UpToDate { .. } => return Ok(true),
            // Gives other tasks a chance to use the state or this thread.
            Batch::More => rt::task::yield_now().await,
            Batch::Events { .. } | Batch::Overtaken { .. } => {
                let over = matches!(batch, Batch::Overtaken { .. });
                if let Some(response) = batch.into_response(shared.header()) {
                    send(responses, id, ToClientBody::Watch(response)).await?;
                }
                if over {
                    return Ok(false);
                }
                watch.bookmark_at = watch.bookmark_at.map(|_| Instant::now() + interval);
            }
        }
    }
}

/// Sends bookmarks to watches that have been silent for long enough.
async fn bookmarks(
    watches: &mut BTreeMap<u64, Watch>,
    shared: &MemberState,
    interval: Duration,
    responses: &mpsc::Sender<ToClient>,
) -> Result<(), Closed> {
    // Everything that a bookmark covers must be sent before it.
    pull_all(watches, shared, interval, responses).await?;
    let now = Instant::now();
    for (id, watch) in watches.iter_mut().filter(|(_, watch)| watch.bookmark_at.is_some_and(|at| at <= now)) {
        watch.bookmark_at = Some(now + interval);
        if let Some(revision) = bookmark(&watch.cursor, shared.revision(), shared.has_leader()) {
            send(responses, *id, ToClientBody::Watch(WatchResponse::Progress { revision })).await?;
        }
    }
    Ok(())
}

/// Returns the revision for a bookmark, if one may be sent now.
fn bookmark(cursor: &Cursor, applied_revision: i64, has_leader: bool) -> Option<i64> {
    // A watch that starts at a future revision has no progress to report, and one that lags has more events to send.
    let sent = cursor.next_revision() - 1;
    (has_leader && sent == applied_revision).then_some(sent)
}

async fn send(responses: &mpsc::Sender<ToClient>, id: u64, body: ToClientBody) -> Result<(), Closed> {
    responses.send(ToClient { id, body }).await.map_err(|_| Closed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::Tree;

    #[test]
    fn a_bookmark_needs_silence_and_a_leader() {
        let tree = Tree::new();
        let request = WatchRequest { key: "a".into(), ..WatchRequest::default() };
        let from_now = Cursor::open(&request, &tree);
        assert_eq!(bookmark(&from_now, 1, true), Some(1));
        assert_eq!(bookmark(&from_now, 1, false), None, "no leader is known");
        assert_eq!(bookmark(&from_now, 2, true), None, "revision 2 is not sent yet");
        let from_later = Cursor::open(&WatchRequest { start_revision: 9, ..request }, &tree);
        assert_eq!(bookmark(&from_later, 1, true), None, "the watch has not begun");
    }
}
