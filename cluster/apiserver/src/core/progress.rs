//! The evidence that this server makes progress, and its withdrawal from service when it does not.

use super::Core;
use crate::txn::pending::PendingTxn;
use rt::time::{Instant, sleep, timeout};
use rt::{Live, lock};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use store::ClientError;

/// Path at which other servers read a server's [`Pace`].
pub const PACE_PATH: &str = "/seaworthy/pace";
/// Delay before a step of a check is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time and number of failed writes in a row that make a stall. An election fails writes for a shorter time.
const FAILING_TIME: Duration = Duration::from_secs(3);
const FAILING_WRITES: u32 = 3;
/// Timeout of a write that tests whether writes still fail.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after which failed writes are forgotten. A withdrawn server gets none from clients.
const FAILURE_TTL: Duration = Duration::from_secs(20);

/// A step of a check. A server makes progress if it completes all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckStep {
    /// The store's leader confirms the newest revision, and the local store applies it.
    Store,
    /// The server's view of the store has that revision.
    View,
    /// Watches can deliver it.
    Watches,
}

/// A server's report to the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    /// The server's ID.
    pub member: u64,
    /// True if its checks are late, or its writes fail.
    pub slow: bool,
    /// Number of its checks. It stands still with the server's timers.
    #[serde(default)]
    pub checks: u64,
    /// True if all other servers respond to it slowly.
    #[serde(default)]
    pub far: bool,
}

/// The state of a server's checks.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) pace: Mutex<Pace>,
    /// The reason why the server is withdrawn. Set only when it is withdrawn or returns.
    withdrawn: Live<Option<String>>,
    /// The writes that have failed since the last successful one, by resource.
    failures: Mutex<BTreeMap<String, Failures>>,
}

#[derive(Debug)]
struct Failures {
    /// A key among those of the resource that no object has.
    unused_key: bytes::Bytes,
    first: Instant,
    last: Instant,
    count: u32,
}

impl Failures {
    fn is_lasting(&self) -> bool {
        self.count >= FAILING_WRITES && self.last - self.first >= FAILING_TIME
    }

    /// Returns whether these failures still count. A server that has stayed in service recovers sooner, because a
    /// server that is really stalled does not withdraw until another one works.
    fn is_current(&self, now: Instant, is_withdrawn: bool) -> bool {
        now - self.last < if self.is_lasting() && !is_withdrawn { FAILING_TIME } else { FAILURE_TTL }
    }
}

impl Progress {
    /// Returns the reason why clients should use another server, if they should.
    pub(crate) fn withdrawn(&self) -> Option<String> {
        self.withdrawn.get()
    }

    /// Completes when the server is next withdrawn.
    pub(crate) async fn withdrawal(&self) {
        loop {
            self.withdrawn.changed().await;
            if self.withdrawn().is_some() {
                return;
            }
        }
    }

    /// Records the store's response to a write. A refusal shows that the store works.
    pub(super) fn wrote(&self, resource: &api::Resource, error: Option<&ClientError>) {
        let mut failures = lock(&self.failures);
        match error {
            None | Some(ClientError::Refused(_)) => drop(failures.remove(&*resource.plural)),
            Some(ClientError::Unavailable(_) | ClientError::Unknown(_)) => {
                let now = Instant::now();
                let unused_key = crate::storage::keys::collection(resource, "").0;
                let entry = failures.entry(resource.plural.to_string()).or_insert(Failures {
                    unused_key,
                    first: now,
                    last: now,
                    count: 0,
                });
                entry.last = now;
                entry.count = entry.count.saturating_add(1);
            }
        }
    }
}

impl Core {
    /// Completes once this server has caught up with the cluster. Keeps the step that it waits for in `step`.
    pub async fn check_progress(&self, step: &Live<CheckStep>) {
        step.set(CheckStep::Store);
        let revision = loop {
            match self.store.tree().await.map(|tree| tree.revision()) {
                Ok(revision) => break revision,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        };
        while self.hub.sorted() < revision {
            step.set(if self.store.latest().revision() < revision { CheckStep::View } else { CheckStep::Watches });
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns a resource whose writes keep failing, if there is one. Tries a write that changes nothing, so that the
    /// server does not return to service while they would still fail.
    pub async fn failing_writes(&self) -> Option<String> {
        let is_withdrawn = self.progress.withdrawn().is_some();
        let (resource, unused_key) = {
            let mut failures = lock(&self.progress.failures);
            failures.retain(|_, it| it.is_current(Instant::now(), is_withdrawn));
            failures
                .iter()
                .find(|(_, it)| it.is_lasting())
                .map(|(resource, it)| (resource.clone(), it.unused_key.clone()))?
        };
        let mut probe = PendingTxn::new();
        probe.remove(unused_key);
        if !matches!(timeout(PROBE_TIMEOUT, self.store.txn(probe.into_txn())).await, Ok(Ok(_))) {
            lock(&self.progress.failures).entry(resource.clone()).and_modify(|it| it.last = Instant::now());
        }
        Some(resource)
    }

    /// Forgets the failed writes, because an outage of the store explains them.
    pub fn forget_failed_writes(&self) {
        lock(&self.progress.failures).clear();
    }

    /// Sets the report to other servers.
    pub fn set_pace(&self, member: u64, slow: bool) {
        let mut pace = lock(&self.progress.pace);
        *pace = Pace { member, slow, checks: pace.checks + 1, ..*pace };
    }

    /// Sets [`Pace::far`].
    pub fn set_far(&self, far: bool) {
        lock(&self.progress.pace).far = far;
    }

    /// Withdraws the server for a reason, or returns it to service. A withdrawn server fails `/readyz`, sends no
    /// heartbeats, ends and refuses watches, and asks its clients to reconnect.
    pub fn set_withdrawn(&self, reason: Option<String>) {
        if self.progress.withdrawn().is_some() != reason.is_some() {
            self.progress.withdrawn.set(reason);
            self.hub.wake_all();
        }
    }
}
