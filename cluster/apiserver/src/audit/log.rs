//! The queue between requests and the task that writes their events.

use super::event::{Event, Level};
use super::policy::Detail;
use super::{AuditConfig, AuditMode, backups};
use api::Status;
use rbac::{Attributes, User};
use rt::lock;
use rt::process::{self, Stream};
use rt::time::{Instant, timeout};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Maximum size of the queued events: a few seconds' worth on a busy server. Further events are dropped.
const MAX_QUEUED_BYTES: usize = 32 << 20;

/// Size up to which events are written together: well below the smallest file, which has 1 MiB.
const BATCH_BYTES: usize = 128 << 10;

/// Time after which a write counts as stalled, and requests stop waiting. Leaders lose their Leases after 10 s.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Minimum time between two reports of lost events in the server's log.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Interval between checks of the backups' ages, whose limit is in days.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3_600);

/// A signal that an event is written, which is closed if the event is lost; `None` if there is nothing to wait for.
pub type Receipt = Option<oneshot::Receiver<()>>;

/// The audit log of a server.
pub struct AuditLog {
    config: AuditConfig,
    state: Mutex<State>,
    queued: Notify,
    rotated: Notify,
}

/// The values of upstream's metrics `apiserver_audit_*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditCounts {
    /// Number of events, including lost ones.
    pub events: u64,
    /// Number of events that were lost, because a write failed or the queue was full.
    pub errors: u64,
    /// Number of requests that were refused in the mode `blocking-strict`.
    pub rejected: u64,
    /// Number of requests at each level.
    pub levels: BTreeMap<Level, u64>,
}

#[derive(Default)]
struct State {
    lines: VecDeque<(Vec<u8>, oneshot::Sender<()>)>,
    bytes: usize,
    is_stalled: bool,
    reported: Option<Instant>,
    counts: AuditCounts,
}

impl AuditLog {
    /// Creates a log. Events are written while [`Self::run`] runs.
    pub fn new(config: AuditConfig) -> Self {
        config.policy.warnings.iter().for_each(|warning| tracing::warn!("audit policy: {warning}"));
        Self { config, state: Mutex::default(), queued: Notify::new(), rotated: Notify::new() }
    }

    /// Returns the current values of the metrics.
    pub fn counts(&self) -> AuditCounts {
        lock(&self.state).counts.clone()
    }

    /// Counts a request, and returns the detail in which to record it, if at all. Its level is at most `highest`.
    pub fn detail(&self, user: Option<&User>, asked: &Attributes<'_>, highest: Level) -> Option<Detail> {
        let detail = self.config.policy.detail(user, asked);
        let level = detail.map_or(Level::None, |detail| detail.level.min(highest));
        *lock(&self.state).counts.levels.entry(level).or_default() += 1;
        detail.filter(|_| level != Level::None).map(|detail| Detail { level, ..detail.clone() })
    }

    pub(super) fn queue(&self, event: &Event) -> Receipt {
        let (line, (written, receipt)) = (event.line(self.config.format), oneshot::channel());
        let mut state = lock(&self.state);
        state.counts.events += 1;
        if state.bytes < MAX_QUEUED_BYTES {
            state.bytes += line.len();
            state.lines.push_back((line, written));
            self.queued.notify_one();
        } else {
            state.record_lost(1, "events arrive faster than they can be written");
        }
        (self.config.mode != AuditMode::Batch).then_some(receipt)
    }

    /// Waits until an event is written. Returns false if it is lost, or the log is stalled.
    pub async fn written(&self, receipt: Receipt) -> bool {
        let Some(receipt) = receipt else { return true };
        if lock(&self.state).is_stalled {
            return false;
        }
        let outcome = timeout(STALL_TIMEOUT, receipt).await;
        lock(&self.state).is_stalled |= outcome.is_err();
        matches!(outcome, Ok(Ok(())))
    }

    /// Waits for the first event of a request.
    ///
    /// # Errors
    /// 500 if the mode forbids a request whose event is not written.
    pub async fn admit(&self, receipt: Receipt) -> Result<(), Status> {
        if self.written(receipt).await || self.config.mode != AuditMode::BlockingStrict {
            return Ok(());
        }
        lock(&self.state).counts.rejected += 1;
        Err(Status::internal("failed to store audit event; check the destination of --audit-log-path"))
    }

    /// Waits until all queued events are written, unless the log is stalled.
    pub async fn flush(&self) {
        let (written, receipt) = oneshot::channel();
        lock(&self.state).lines.push_back((Vec::new(), written));
        self.queued.notify_one();
        self.written(Some(receipt)).await;
    }

    /// Writes events and prunes backups, forever.
    pub async fn run(&self) {
        futures::future::join(self.write_events(), self.prune_backups()).await;
    }

    async fn write_events(&self) {
        loop {
            let (batch, receipts) = lock(&self.state).take_batch();
            if receipts.is_empty() {
                self.queued.notified().await;
                continue;
            }
            let outcome = self.write(batch).await;
            let mut state = lock(&self.state);
            state.is_stalled = false;
            match outcome {
                // The receiver may have been dropped.
                Ok(()) => receipts.into_iter().for_each(|written| _ = written.send(())),
                Err(error) => state.record_lost(receipts.len(), &error.to_string()),
            }
        }
    }

    async fn write(&self, batch: Vec<u8>) -> io::Result<()> {
        match &self.config.file {
            Some(file) => file.append(batch, &self.rotated).await,
            None => {
                let print = move || process::write(Stream::Output, &String::from_utf8_lossy(&batch));
                rt::task::unblock("audit-stdout", print).await
            }
        }
    }

    async fn prune_backups(&self) {
        let Some(file) = &self.config.file else { return };
        loop {
            if let Err(error) = backups::tidy(file).await {
                tracing::warn!(%error, path = file.path, "cannot remove or compress old audit logs");
            }
            let _ = timeout(rt::knobs::timer("audit log pruning", PRUNE_INTERVAL), self.rotated.notified()).await;
        }
    }
}

impl State {
    fn take_batch(&mut self) -> (Vec<u8>, Vec<oneshot::Sender<()>>) {
        let (mut batch, mut receipts) = (Vec::new(), Vec::new());
        while self.lines.front().is_some_and(|(line, _)| batch.is_empty() || batch.len() + line.len() <= BATCH_BYTES)
            && let Some((line, written)) = self.lines.pop_front()
        {
            batch.extend(line);
            receipts.push(written);
        }
        self.bytes -= batch.len();
        (batch, receipts)
    }

    fn record_lost(&mut self, events: usize, why: &str) {
        self.counts.errors += events as u64;
        if self.reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            self.reported = Some(Instant::now());
            let total = self.counts.errors;
            tracing::error!(total, "audit events are lost: {why}; check the destination of --audit-log-path");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::AuditFormat;

    #[test]
    fn a_full_queue_loses_events_and_counts_them() {
        simulator::block_on(async {
            let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: None}]}".parse().unwrap();
            let log = AuditLog::new(AuditConfig {
                policy,
                file: None,
                format: AuditFormat::Json,
                mode: AuditMode::BlockingStrict,
            });
            let event = Event { verb: "v".repeat(MAX_QUEUED_BYTES / 2), ..Event::default() };
            let [_, _, third] = [(); 3].map(|()| log.queue(&event));
            assert_eq!(log.admit(third).await.unwrap_err().code, 500);
            assert_eq!(log.counts(), AuditCounts { events: 3, errors: 1, rejected: 1, ..AuditCounts::default() });
        });
    }
}
