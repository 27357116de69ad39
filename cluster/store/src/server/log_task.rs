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
use super::lost_files::Files;
use super::peer::{Frame, Links};
use super::purge::{self, LogStep};
use crate::wal::{SPACE_RETRY, Wal, WalError};
use health::Gauge;
use raft::{Entry, HardState, Index, Message, SnapshotMeta};
use rt::time::{Instant, sleep, sleep_until};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

/// Maximum number of jobs waiting for the disk. The task takes all of them at once, so the limit is only reached if the
/// disk stalls. Then the member should fall behind instead of accumulating work.
const QUEUE_CAPACITY: usize = 128;

/// Slots reserved for marks, of which one is in progress at a time.
const RESERVED_SLOTS: usize = 2;

/// Maximum number of jobs per sync: the whole queue.
const MAX_BATCH: usize = QUEUE_CAPACITY;
/// Interval between checks of all files, which cost a system call for each.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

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
    queued: VecDeque<(u64, Duration)>,
    /// The time that jobs take to become durable, and the time at which the last one did.
    syncs: Gauge,
    synced_at: Duration,
    /// A hard state in which only the commit index changed. It is written together with the next job.
    lazy: Option<HardState>,
    has_space: bool,
    /// The number of the newest Ready with a hard state, and that state.
    newest: Option<(u64, HardState)>,
    /// Ticks since the last job, unless the log is sealed.
    idle_ticks: Option<u32>,
}

impl LogQueue {
    /// Creates a queue. Returns its other end for the [`LogTask`].
    pub fn new() -> (Self, mpsc::Receiver<Work>) {
        let (work, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (
            Self {
                work,
                queued: VecDeque::new(),
                syncs: Gauge::default(),
                synced_at: Duration::ZERO,
                lazy: None,
                has_space: true,
                newest: None,
                idle_ticks: None,
            },
            receiver,
        )
    }

    /// Returns whether another Ready may be taken from Raft.
    pub fn has_room(&self) -> bool {
        self.work.capacity() > RESERVED_SLOTS
    }

    /// Queues the job of a Ready. To be called for each Ready, in order, and only if [`Self::has_room`].
    pub fn push(&mut self, job: Job, must_persist: bool, now: Duration) {
        self.newest = job.hard_state.map(|state| (job.number, state)).or(self.newest);
        self.lazy = job.hard_state.or(self.lazy);
        if !must_persist && job.messages.is_empty() {
            return;
        }
        self.idle_ticks = Some(0);
        self.queued.push_back((job.number, now));
        self.syncs.begin(now);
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
    pub fn persisted(&mut self, number: u64, now: Duration) {
        let Some((_, queued_at)) = self.queued.pop_front_if(|(first, _)| *first <= number) else { return };
        while self.queued.pop_front_if(|(first, _)| *first <= number).is_some() {}
        self.syncs.finish(queued_at, now);
        self.synced_at = now;
        self.queued.front().into_iter().for_each(|(_, queued_at)| self.syncs.begin(*queued_at));
    }

    /// Returns the time that a job takes. On an idle log, the last one counts only for as long again as it took,
    /// because no other would show that the disk has recovered.
    pub fn delay(&self, now: Duration) -> Duration {
        let is_outdated = self.queued.is_empty() && now > self.synced_at + self.syncs.last();
        if is_outdated { Duration::ZERO } else { self.syncs.delay(now) }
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

/// The task that owns the log.
pub struct LogTask {
    pub wal: Wal,
    pub files: Files,
    pub queue: mpsc::Receiver<Work>,
    pub links: Links,
    pub inbox: mpsc::Sender<Input>,
    /// True if the loop was told that the disk is full.
    pub starved: bool,
}

impl LogTask {
    /// Writes queued work until the loop exits or the disk fails. If the loop has exited, everything queued is durable
    /// on return.
    pub async fn run(mut self) {
        if let Err(error) = self.serve().await {
            tracing::error!(%error, "cannot write to the log");
            drop(self.inbox.send(Input::Failed(StopReason::Disk(error.to_string()))).await);
        }
    }

    async fn serve(&mut self) -> Result<(), WalError> {
        // Deadlines, not delays: work may arrive more often.
        let mut retry_at = Instant::now();
        let mut check = sleep(CHECK_INTERVAL);
        loop {
            tokio::select! {
                biased;
                () = &mut check => {
                    self.check_files().await?;
                    self.files.check_space().await;
                    check = sleep(CHECK_INTERVAL);
                }
                () = sleep_until(retry_at), if self.starved => {
                    retry_at = Instant::now() + SPACE_RETRY;
                    self.wal.prepare_next();
                }
                work = self.queue.recv() => match work {
                    Some(work) => self.persist(work).await?,
                    None => return self.check_files().await,
                },
            }
            let now_starved = self.wal.is_starved();
            if now_starved && !self.starved {
                retry_at = Instant::now() + SPACE_RETRY;
            }
            report_space(&mut self.starved, now_starved, &self.inbox).await;
        }
    }

    /// Makes `first` durable, together with the work that waits behind it.
    async fn persist(&mut self, first: Work) -> Result<(), WalError> {
        let mut batch = Vec::new();
        self.add(first, &mut batch);
        while batch.len() < MAX_BATCH
            && let Ok(work) = self.queue.try_recv()
        {
            self.add(work, &mut batch);
        }
        match self.write_and_release(&mut batch).await {
            Err(WalError::Io(error)) if error.kind() == ErrorKind::NotFound => self.write_again("wal-*", batch).await,
            done => done,
        }
    }

    fn add(&mut self, work: Work, batch: &mut Vec<Work>) {
        if let Work::Job(job) = &work {
            self.files.tail.record(job.hard_state, job.snapshot.as_ref(), &job.entries);
        }
        batch.push(work);
    }

    /// After an error, `batch` has the jobs that were not acknowledged.
    async fn write_and_release(&mut self, batch: &mut Vec<Work>) -> Result<(), WalError> {
        let steps = batch.extract_if(.., |work| matches!(work, Work::Purge(_))).filter_map(Work::into_step).collect();
        let keep_from = batch.iter().rev().find_map(Work::as_mark);
        let began = Instant::now();
        write(&mut self.wal, batch, &mut self.starved, &self.inbox).await?;
        if !batch.is_empty() {
            self.files.shared.health().syncs.record(began.elapsed());
        }
        self.acknowledge(std::mem::take(batch)).await;
        if let Some(index) = keep_from {
            self.wal.release(index).await?;
        }
        purge::take(steps, &mut self.wal).await
    }

    async fn acknowledge(&self, batch: Vec<Work>) {
        if let Some(number) = release(batch, &self.links) {
            drop(self.inbox.send(Input::Persisted(number)).await);
        }
    }

    async fn check_files(&mut self) -> Result<(), WalError> {
        let Some(name) = self.files.find_lost(&mut self.wal).await else { return Ok(()) };
        self.write_again(&name, Vec::new()).await
    }

    /// Writes all files again as soon as that is safe, and then acknowledges `batch`. Fails if the member stops first.
    async fn write_again(&mut self, name: &str, mut batch: Vec<Work>) -> Result<(), WalError> {
        mark::sometimes!("a member loses its files");
        let path = format!("{}/{name}", self.files.data.dir().path());
        tracing::warn!("{path} was deleted, truncated, replaced or mounted over; never change the files of a server");
        while let Err(why) = self.try_to_write_again(&mut batch).await {
            self.files.report(&why);
            if self.inbox.is_closed() {
                return Err(WalError::Io(ErrorKind::NotFound.into()));
            }
        }
        mark::sometimes!("a member writes its files again");
        tracing::warn!("wrote the store's files again from memory; no write was lost");
        self.files.shared.lost_files.set(None);
        self.acknowledge(batch).await;
        Ok(())
    }

    async fn try_to_write_again(&mut self, batch: &mut Vec<Work>) -> Result<(), String> {
        self.files.obstacle().await.map_or(Ok(()), Err)?;
        let state = self.files.shared.state().pin();
        while !self.files.tail.forget_applied(&state) {
            let work = self.queue.try_recv().map_err(|_| "a snapshot is being installed")?;
            self.add(work, batch);
        }
        self.files.write(&mut self.wal, &state).await.map_err(|error| error.to_string())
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
