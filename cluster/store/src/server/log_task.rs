//! The log task: persists the jobs that the member's loop queues, and batches all waiting jobs into one sync.
//!
//! ```text
//! loop ─ Job, Job, Mark ─▶ queue ─▶ append all ─▶ one sync ─▶ messages that had to wait for it ─▶ links
//!                                                         └─▶ Persisted(last number) ─▶ loop
//! ```
//!
//! **Invariant:** a message that promises durability is sent only after its job is durable
//! (`tests/integration/member.rs`: `acknowledged_writes_survive_total_power_loss`).

use super::StopReason;
use super::input::Input;
use super::peer::{Frame, Links};
use super::purge::{self, LogStep};
use super::shared::MemberState;
use crate::wal::{SPACE_RETRY, Wal, WalError};
use raft::{Entry, HardState, Index, Message, SnapshotMeta};
use rt::time::{Instant, sleep, sleep_until};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

/// Maximum number of jobs waiting for the disk. The task takes all of them at once, so the limit is only reached if the
/// disk stalls. Then the member should fall behind instead of accumulating work.
const QUEUE_CAPACITY: usize = 128;

/// Slots reserved for marks, of which one is in progress at a time.
const RESERVED_SLOTS: usize = 2;

/// Maximum number of jobs per sync: the whole queue.
const MAX_BATCH: usize = QUEUE_CAPACITY;

/// The parts of one Ready that have to become durable.
#[derive(Debug)]
pub struct Job {
    /// Number of the Ready.
    pub number: u64,
    /// Written if present.
    pub hard_state: Option<HardState>,
    /// Recorded before the entries; the snapshot itself is already durable.
    pub snapshot: Option<SnapshotMeta>,
    pub entries: Vec<Entry>,
    /// Messages to send once everything above is durable.
    pub messages: Vec<Message>,
}

/// Work for the log task.
#[derive(Debug)]
pub enum Work {
    /// Make a job durable.
    Job(Job),
    /// Perform a step of a purge, after the rest of its batch.
    Purge(LogStep),
    /// Record that a snapshot of this member's own state is durable, and release entries older than the `keep` before
    /// it.
    Mark {
        meta: SnapshotMeta,
        /// Number of entries before the snapshot to keep.
        keep: u64,
    },
}

/// The loop's end of the queue to the log task.
pub struct LogQueue {
    work: mpsc::Sender<Work>,
    /// Numbers of the queued jobs that are not yet durable, each with the time at which it was queued.
    queued: VecDeque<(u64, Instant)>,
    /// A hard state in which only the commit index changed. It is written together with the next job.
    lazy: Option<HardState>,
    has_space: bool,
    /// The number of the newest Ready with a hard state, and that state.
    newest: Option<(u64, HardState)>,
    /// Ticks since the last job, unless the log is sealed.
    idle_ticks: Option<u32>,
}

impl LogQueue {
    /// Creates a queue. Returns its other end for [`run`].
    pub fn new() -> (Self, mpsc::Receiver<Work>) {
        let (work, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self { work, queued: VecDeque::new(), lazy: None, has_space: true, newest: None, idle_ticks: None }, receiver)
    }

    /// Returns whether another Ready may be taken from Raft.
    pub fn has_room(&self) -> bool {
        self.work.capacity() > RESERVED_SLOTS
    }

    /// Queues the job of a Ready. To be called for each Ready, in order, and only if [`Self::has_room`].
    pub fn push(&mut self, job: Job, must_persist: bool, now: Instant) {
        self.newest = job.hard_state.map(|state| (job.number, state)).or(self.newest);
        self.lazy = job.hard_state.or(self.lazy);
        if !must_persist && job.messages.is_empty() {
            return;
        }
        self.idle_ticks = Some(0);
        self.queued.push_back((job.number, now));
        let job = Job { hard_state: self.lazy.take(), ..job };
        // If the queue is closed, the disk has failed, and the loop is about to be notified.
        if let Err(TrySendError::Full(_)) = self.work.try_send(Work::Job(job)) {
            unreachable!("the loop takes nothing from Raft without room for it here");
        }
    }

    /// Seals the log if it has been idle for a whole tick.
    pub fn tick(&mut self) {
        self.idle_ticks = self.idle_ticks.map(|ticks| ticks.saturating_add(1));
        if self.idle_ticks > Some(1) && self.queued.is_empty() {
            self.seal();
        }
    }

    /// Writes the hard state again. Without a later record, damage to the last entries would look like a torn write,
    /// and they would be dropped although they were acknowledged.
    pub fn seal(&mut self) {
        if self.has_space
            && self.has_room()
            && let Some((number, state)) = self.newest
            && self.idle_ticks.take().is_some()
        {
            let number = self.queued.back().map_or(number, |(last, _)| *last);
            let job =
                Job { number, hard_state: Some(state), snapshot: None, entries: Vec::new(), messages: Vec::new() };
            drop(self.work.try_send(Work::Job(job)));
        }
    }

    /// Queues a record of a durable snapshot of this member's own state. The last `keep` entries before it stay in the
    /// log.
    pub fn mark(&mut self, meta: SnapshotMeta, keep: u64) {
        // One snapshot is saved at a time, and two slots are reserved. If a stalled disk has left none, the next mark
        // also does the work of this one.
        drop(self.work.try_send(Work::Mark { meta, keep }));
    }

    /// Queues a step of a purge, or drops it if there is no room.
    pub fn purge(&mut self, step: LogStep) {
        if self.has_room() {
            drop(self.work.try_send(Work::Purge(step)));
        }
    }

    /// Removes the jobs up to Ready `number` from the queue: they are durable.
    pub fn persisted(&mut self, number: u64) {
        while self.queued.pop_front_if(|(first, _)| *first <= number).is_some() {}
    }

    /// Returns the time since which the oldest queued job has been waiting to become durable.
    pub fn waiting_since(&self) -> Option<Instant> {
        self.queued.front().map(|(_, since)| *since)
    }

    /// Returns whether the disk has space for requests that need more of it.
    pub fn has_space(&self) -> bool {
        self.has_space
    }

    /// Records the state of the disk's space, as reported by the log task.
    pub fn set_space(&mut self, has_space: bool) {
        self.has_space = has_space;
    }
}

/// Writes queued work until the loop exits or the disk fails. If the loop has exited, everything queued is durable on
/// return.
pub async fn run(
    mut wal: Wal,
    mut queue: mpsc::Receiver<Work>,
    links: Links,
    inbox: mpsc::Sender<Input>,
    shared: Arc<MemberState>,
) {
    let mut starved = false;
    // A deadline, not a delay: requests that free space may arrive more often than this.
    let mut retry_at = Instant::now();
    loop {
        let first = tokio::select! {
            biased;
            () = sleep_until(retry_at), if starved => {
                retry_at = Instant::now() + SPACE_RETRY;
                wal.prepare_next();
                None
            }
            work = queue.recv() => match work {
                Some(work) => Some(work),
                None => return,
            },
        };
        let mut batch: Vec<Work> = first.into_iter().collect();
        while batch.len() < MAX_BATCH
            && !batch.is_empty()
            && let Ok(work) = queue.try_recv()
        {
            batch.push(work);
        }
        let steps = batch.extract_if(.., |work| matches!(work, Work::Purge(_))).filter_map(Work::into_step).collect();
        let keep_from = batch.iter().rev().find_map(Work::as_mark);
        let began = Instant::now();
        let written = write(&mut wal, &batch, &mut starved, &inbox).await;
        if !batch.is_empty() {
            shared.health().syncs.record(began.elapsed());
        }
        let done = match written {
            Ok(()) => {
                if let Some(number) = release(batch, &links)
                    && inbox.send(Input::Persisted(number)).await.is_err()
                {
                    return;
                }
                match keep_from {
                    Some(index) => wal.release(index).await,
                    None => Ok(()),
                }
            }
            Err(error) => Err(error),
        };
        let done = if done.is_ok() { purge::take(steps, &mut wal).await } else { done };
        if let Err(error) = done {
            tracing::error!(%error, "cannot write to the log");
            return drop(inbox.send(Input::Failed(StopReason::Disk(error.to_string()))).await);
        }
        let now_starved = wal.is_starved();
        if now_starved && !starved {
            retry_at = Instant::now() + SPACE_RETRY;
        }
        report_space(&mut starved, now_starved, &inbox).await;
    }
}

impl Work {
    fn into_step(self) -> Option<LogStep> {
        match self {
            Work::Purge(step) => Some(step),
            Work::Job(_) | Work::Mark { .. } => None,
        }
    }

    /// Returns the first index that a mark retains.
    fn as_mark(&self) -> Option<Index> {
        match self {
            Work::Mark { meta, keep } => Some((meta.index + 1).saturating_sub(*keep)),
            Work::Job(_) | Work::Purge(_) => None,
        }
    }
}

/// Appends all of `batch` and makes it durable. Waits while the disk is full.
async fn write(wal: &mut Wal, batch: &[Work], starved: &mut bool, inbox: &mpsc::Sender<Input>) -> Result<(), WalError> {
    for work in batch {
        while let Err(error) = append(wal, work).await {
            let WalError::NoSpace = error else { return Err(error) };
            // The part already appended may become durable early: nothing has been promised about it yet.
            mark::sometimes!("log waits for space");
            report_space(starved, true, inbox).await;
            sleep(SPACE_RETRY).await;
            wal.prepare_next();
        }
    }
    wal.sync().await
}

async fn append(wal: &mut Wal, work: &Work) -> Result<(), WalError> {
    match work {
        Work::Job(job) => {
            if let Some(meta) = &job.snapshot {
                wal.snapshot(meta).await?;
            }
            wal.append(job.hard_state.as_ref(), &job.entries).await
        }
        Work::Mark { meta, .. } => wal.snapshot(meta).await,
        Work::Purge(_) => Ok(()),
    }
}

/// Notifies the loop and logs when the disk becomes full, and when it has space again.
async fn report_space(starved: &mut bool, now: bool, inbox: &mpsc::Sender<Input>) {
    if *starved == now {
        return;
    }
    *starved = now;
    if now {
        mark::sometimes!("disk full");
        tracing::warn!("no disk space, quota or open files are left: only requests that free space are accepted");
    } else {
        tracing::info!("the disk has space again");
    }
    drop(inbox.send(Input::LogSpace(!now)).await);
}

/// Sends the messages that waited for `batch` to be durable. Returns the last job's number, if there was one.
fn release(batch: Vec<Work>, links: &Links) -> Option<u64> {
    let mut last = None;
    for work in batch {
        let Work::Job(job) = work else { continue };
        last = Some(job.number);
        for message in job.messages {
            // Raft tolerates the loss of any message.
            let _ = links.send(message.to, Frame::Raft(message));
        }
    }
    last
}
