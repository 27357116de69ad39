//! The loop's management of snapshots: when to save one, and which are saved, received, installed and sent.

use super::input::Input;
use super::peer::Route;
use super::shared::MemberState;
use super::{Backlog, MemberConfig, StopReason, snapshot_transfer};
use crate::snapshot_file::SnapshotDir;
use crate::state::StateMachine;
use raft::{Body, Index, Message, NodeId, SnapshotMeta};
use rt::task::AbortOnDrop;
use rt::time::Instant;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Size of a state up to which a snapshot is saved as soon as there are enough entries, because that costs almost
/// nothing.
const SMALL_STATE_BYTES: u64 = 16 << 20;

/// Factor by which a larger state may exceed the configured number of entries, so that a restart stays quick.
const LARGE_STATE_FACTOR: u64 = 10;

/// Size of applied entries, in bytes, at which a snapshot is due regardless of their number. For a very large state,
/// the threshold is higher.
const MAX_LOG_BYTES: u64 = 64 << 20;

/// Maximum size of applied entries, in bytes, that stay in memory and in the log for longer than [`LARGE_LOG_MAX_AGE`],
/// unless the state is larger. Without this limit, a burst of writes would hold memory until the next such burst.
const LARGE_LOG_BYTES: u64 = 4 << 20;
const LARGE_LOG_MAX_AGE: Duration = Duration::from_secs(120);

/// The snapshots of a member's loop.
pub struct Snapshots {
    config: Arc<MemberConfig>,
    dir: Arc<SnapshotDir>,
    inbox: mpsc::Sender<Input>,
    /// Index of the newest durable snapshot.
    last: Index,
    saving: Option<AbortOnDrop<()>>,
    /// A purge that waits for the snapshot being saved.
    purge: Option<oneshot::Sender<()>>,
    /// Size of the state, in bytes, in the snapshot that was last started, installed or loaded.
    held: u64,
    /// Index of the snapshot that was last started, and the time.
    begun: Index,
    begun_at: Instant,
    /// Size of the entries applied since `last`, and the part of it that `begun` covers, in bytes.
    logged: u64,
    covered: u64,
    /// Index that must be applied before the next attempt, after a failure.
    retry: Index,
    /// The last snapshot received from a leader. Raft decides if it is installed.
    received: Option<(SnapshotMeta, StateMachine)>,
    shipments: BTreeMap<NodeId, AbortOnDrop<()>>,
}

impl Snapshots {
    /// Creates the state for a member whose newest snapshot has index `last` and a state of `held` bytes.
    pub fn new(
        config: Arc<MemberConfig>,
        dir: Arc<SnapshotDir>,
        inbox: mpsc::Sender<Input>,
        (last, held): (Index, u64),
    ) -> Self {
        Self {
            config,
            dir,
            inbox,
            last,
            saving: None,
            purge: None,
            held,
            begun: last,
            begun_at: Instant::now(),
            logged: 0,
            covered: 0,
            retry: 0,
            received: None,
            shipments: BTreeMap::new(),
        }
    }

    /// Records that entries of `bytes` in total led to `state`, and starts to save a snapshot if one is due.
    pub fn applied(&mut self, bytes: u64, state: &StateMachine, voters: &[NodeId]) {
        self.logged += bytes;
        let since = SinceSnapshot {
            entries: state.index().saturating_sub(self.last),
            bytes: self.logged,
            held: self.held,
            age: self.begun_at.elapsed(),
        };
        let due = since.is_worth_saving(self.config.snapshot_entries, state.tree().bytes());
        if due && state.index() >= self.retry && self.saving.is_none() {
            self.begin(state, voters);
        }
    }

    /// Returns the part of the backlog that a snapshot of `state` would remove.
    pub fn backlog(&self, state: &StateMachine) -> Backlog {
        let factor = if state.tree().bytes() <= SMALL_STATE_BYTES { 1 } else { LARGE_STATE_FACTOR };
        let max_entries = self.config.snapshot_entries.saturating_mul(factor).max(self.retry.saturating_sub(self.last));
        Backlog { entries: state.index().saturating_sub(self.last), max_entries, proposals: 0 }
    }

    /// Saves a snapshot even if none is due, and notifies `to` when it is durable. Drops `to` if another is being
    /// saved.
    pub fn save_now(&mut self, state: &StateMachine, voters: &[NodeId], to: oneshot::Sender<()>) {
        if self.saving.is_none() {
            self.purge = Some(to);
            self.begin(state, voters);
        }
    }

    fn begin(&mut self, state: &StateMachine, voters: &[NodeId]) {
        (self.begun, self.covered, self.held) = (state.index(), self.logged, state.tree().bytes());
        self.begun_at = Instant::now();
        let meta = meta_of(state, voters);
        let save = save(Arc::clone(&self.dir), meta, state.pin(), self.inbox.clone());
        self.saving = Some(rt::task::spawn("snapshot-save", save).abort_on_drop());
    }

    /// Records that a snapshot of this member's own state is durable. Returns its metadata if it is the newest.
    pub fn saved(&mut self, meta: SnapshotMeta) -> Option<SnapshotMeta> {
        self.saving = None;
        if let Some(to) = self.purge.take() {
            _ = to.send(());
        }
        let is_newest = meta.index > self.last;
        self.last = self.last.max(meta.index);
        self.logged = self.logged.saturating_sub(self.covered);
        is_newest.then_some(meta)
    }

    /// Records that a snapshot could not be saved for lack of space. It is tried again a little later.
    pub fn not_saved(&mut self) {
        self.saving = None;
        self.purge = None;
        self.retry = self.begun + self.config.snapshot_entries.div_ceil(10);
    }

    /// Records that a leader's snapshot was received and is durable.
    pub fn received(&mut self, meta: SnapshotMeta, state: StateMachine) {
        mark::sometimes!("snapshot received");
        self.received = Some((meta, state));
    }

    /// Replaces the state by the snapshot that Raft has accepted.
    ///
    /// # Errors
    /// The snapshot is not the one received last, so the right state is unknown.
    pub fn install(&mut self, meta: &SnapshotMeta, shared: &MemberState) -> Result<(), StopReason> {
        let Some((_, state)) = self.received.take_if(|(received, _)| received == meta) else {
            return Err(StopReason::Bug(format!("snapshot {} must be installed, but was never received", meta.index)));
        };
        mark::sometimes!("snapshot installed");
        tracing::info!(index = meta.index, revision = state.revision(), "installed a snapshot from the leader");
        let revision = state.revision();
        self.held = state.tree().bytes();
        *shared.state_mut() = state;
        // Watches continue from the new state with whatever they have not sent yet.
        shared.announce(revision);
        self.last = self.last.max(meta.index);
        self.logged = 0;
        Ok(())
    }

    /// Sends `state`, which has these voters, with the Raft message `message`. The snapshot's file is not used, because
    /// it may have been damaged since it was written.
    pub fn ship(&mut self, mut message: Message, route: Route, state: StateMachine, voters: &[NodeId]) {
        mark::sometimes!("snapshot sent");
        let (to, inbox) = (message.to, self.inbox.clone());
        message.body = Body::Snapshot { meta: meta_of(&state, voters) };
        self.shipments.retain(|_, shipment| !shipment.is_finished());
        let shipment = async move {
            let shipped = snapshot_transfer::ship(route, message, state).await;
            match &shipped {
                Ok(()) => tracing::info!(peer = to, "sent a snapshot"),
                Err(error) => tracing::warn!(peer = to, %error, "cannot send a snapshot"),
            }
            drop(inbox.send(Input::Shipped { to, delivered: shipped.is_ok() }).await);
        };
        self.shipments.insert(to, rt::task::spawn("snapshot-ship", shipment).abort_on_drop());
    }
}

/// The entries applied since the last snapshot.
#[derive(Clone, Copy, Debug)]
struct SinceSnapshot {
    entries: u64,
    bytes: u64,
    /// Size of the state in the last snapshot, in bytes.
    held: u64,
    age: Duration,
}

impl SinceSnapshot {
    /// Returns whether a snapshot of a state of `state_bytes` is due. A large state waits until enough has changed, so
    /// that small changes do not cause it to be written again and again. A large snapshot is replaced if the state has
    /// shrunk to less than half of it.
    fn is_worth_saving(self, snapshot_entries: u64, state_bytes: u64) -> bool {
        let worth = if state_bytes <= SMALL_STATE_BYTES { 0 } else { state_bytes / 4 };
        let shrunk = self.held > SMALL_STATE_BYTES && state_bytes < self.held / 2;
        let many = self.entries >= snapshot_entries && self.bytes >= worth;
        let lingers = self.age >= rt::knobs::timer("age of a large log", LARGE_LOG_MAX_AGE)
            && self.bytes >= state_bytes.max(LARGE_LOG_BYTES);
        let large = self.bytes >= worth.max(MAX_LOG_BYTES)
            || self.entries >= snapshot_entries.saturating_mul(LARGE_STATE_FACTOR);
        shrunk || many || lingers || large
    }
}

fn meta_of(state: &StateMachine, voters: &[NodeId]) -> SnapshotMeta {
    SnapshotMeta { index: state.index(), term: state.term(), voters: voters.to_vec() }
}

/// Saves a pinned state durably, and notifies the loop.
async fn save(dir: Arc<SnapshotDir>, meta: SnapshotMeta, state: StateMachine, inbox: mpsc::Sender<Input>) {
    let measured = rt::task::unblock("measure a snapshot", move || (state.verify(), state.snapshot_bytes(), state));
    let (verified, bytes, state) = measured.await;
    if let Err(broken) = verified {
        // The log still holds the entries from which a restart computes the state again.
        return drop(inbox.send(Input::Failed(StopReason::Bug(broken.to_owned()))).await);
    }
    let input = match dir.save(&meta, bytes, state.snapshot()).await.map_err(io::Error::from) {
        Ok(()) => Input::Saved(meta),
        Err(error) if error.kind() == ErrorKind::StorageFull => {
            mark::sometimes!("snapshot not saved for want of space");
            tracing::warn!("not enough disk space for a snapshot");
            Input::NotSaved
        }
        // The log task reports a directory that is gone. Stopping would lose the only copy of the state.
        Err(error) if error.kind() == ErrorKind::NotFound => Input::NotSaved,
        Err(error) => Input::Failed(StopReason::Disk(format!("cannot save a snapshot: {error}"))),
    };
    drop(inbox.send(input).await);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_for_many_entries_for_large_ones_and_rarely_for_a_large_state() {
        let due = |entries, bytes, state| {
            SinceSnapshot { entries, bytes, held: state, age: Duration::ZERO }.is_worth_saving(10_000, state)
        };
        assert!(!due(9_999, 1 << 20, 1 << 20));
        assert!(due(10_000, 0, SMALL_STATE_BYTES));
        assert!(!due(10_000, 1 << 20, 200 << 20));
        assert!(due(10_000, 50 << 20, 200 << 20));
        assert!(due(64, MAX_LOG_BYTES, 0));
        assert!(!due(64, MAX_LOG_BYTES, 4 << 30));
        assert!(due(1_024, 1 << 30, 4 << 30));
        assert!(due(100_000, 1 << 20, 4 << 30), "so many entries take long to apply again");
        let after_compaction = |state| {
            SinceSnapshot { entries: 1, bytes: 9, held: 200 << 20, age: Duration::ZERO }.is_worth_saving(10_000, state)
        };
        assert_eq!([150 << 20, 50 << 20].map(after_compaction), [false, true]);
        let after_burst =
            |age, bytes| SinceSnapshot { entries: 9, bytes, held: 0, age }.is_worth_saving(10_000, 1 << 20);
        assert_eq!(
            [(119, 9 << 20), (120, 9 << 20), (999, 1 << 20)]
                .map(|(age, bytes)| after_burst(Duration::from_secs(age), bytes)),
            [false, true, false]
        );
    }
}
