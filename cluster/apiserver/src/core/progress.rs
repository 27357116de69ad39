//! The evidence that this server makes progress, and its withdrawal from service when it does not.

use super::Core;
use crate::txn::pending::PendingTxn;
use health::Report;
use rt::time::sleep;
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

/// A step of a check. A server makes progress if it completes all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckStep {
    /// The store's leader confirms the newest revision, and the local store applies it.
    Store,
    /// The server's view of the store has that revision.
    View,
    /// Watches can deliver it.
    Watches,
    /// A write of this resource succeeds, after the last one has failed.
    Writes(String),
}

/// A server's reports to the others, for each role that it can take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    /// Number of its reports. It stands still with the server's timers.
    pub checks: u64,
    pub api: Option<Report>,
    pub controllers: Option<Report>,
    pub scheduler: Option<Report>,
}

/// The state of a server's checks.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) pace: Mutex<Pace>,
    /// The reason why the server is withdrawn. Set only when it is withdrawn or returns.
    withdrawn: Live<Option<String>>,
    /// The resources whose last write has failed, each with a key among its own that no object has.
    failures: Mutex<BTreeMap<String, bytes::Bytes>>,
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
                failures.insert(resource.plural.to_string(), crate::storage::keys::collection(resource, "").0);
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
        let failures = lock(&self.progress.failures).clone();
        for (resource, unused_key) in failures {
            step.set(CheckStep::Writes(resource.clone()));
            while lock(&self.progress.failures).contains_key(&resource) {
                // A withdrawn server gets no writes from clients, so it tries one that changes nothing.
                let mut probe = PendingTxn::new();
                probe.remove(unused_key.clone());
                match self.store.txn(probe.into_txn()).await {
                    Ok(_) | Err(ClientError::Refused(_)) => drop(lock(&self.progress.failures).remove(&resource)),
                    Err(ClientError::Unavailable(_) | ClientError::Unknown(_)) => sleep(RETRY_DELAY).await,
                }
            }
        }
    }

    /// Sets the reports to other servers.
    pub fn set_pace(&self, pace: Pace) {
        *lock(&self.progress.pace) = pace;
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
