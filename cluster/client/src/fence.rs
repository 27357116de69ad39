//! Fencing of a leader's writes: their epoch and round, and the deadline after which none are sent.

use rt::time::Instant;
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The epoch of a Lease to which a write belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    pub namespace: String,
    pub name: String,
    /// The `spec.leaseTransitions` of the Lease.
    pub transitions: i32,
}

/// Format of the header: `kube-system/controllers=3`.
impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}={}", self.namespace, self.name, self.transitions)
    }
}

/// The rounds of an epoch. Once a write of one round is stored, the API server refuses creates of earlier ones.
#[derive(Default)]
pub(crate) struct Rounds(AtomicU64);

impl Rounds {
    pub(crate) fn current(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Ends a round in which a create has had an unknown outcome.
    pub(crate) fn end(&self, round: u64) {
        self.0.fetch_max(round.saturating_add(1), Ordering::Relaxed);
    }

    /// Skips a round that the API server has refused. If it is the current one, an earlier leader had the same epoch,
    /// because the Lease was deleted. Doubling overtakes that leader's rounds in a few steps.
    pub(crate) fn skip(&self, refused: u64) {
        if self.current() == refused {
            self.end(refused.saturating_mul(2));
        }
    }
}

/// Time until which this process believes that it leads.
pub(crate) struct LeaderDeadline {
    until: Mutex<Instant>,
}

impl LeaderDeadline {
    pub(crate) fn holds(&self) -> bool {
        Instant::now() < self.until()
    }

    pub(crate) fn new(until: Instant) -> Self {
        Self { until: Mutex::new(until) }
    }

    pub(crate) fn until(&self) -> Instant {
        *rt::lock(&self.until)
    }

    pub(crate) fn set(&self, until: Instant) {
        *rt::lock(&self.until) = until;
    }
}
