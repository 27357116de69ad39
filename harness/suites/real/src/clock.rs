//! The time of a trial on real hosts. It is the testbed's monotonic clock, which no fault changes.

use faults::Ns;
use std::time::Instant;

pub(crate) const SECOND: Ns = 1_000_000_000;

/// Minimum tolerance for delays of observations and actions. On a machine that compiles at the same time, a process may
/// wait for tenths of a second.
pub const SLACK_NS: Ns = SECOND;

/// A clock that counts from the start of the trial.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    begun: Instant,
}

impl Clock {
    /// Starts the clock at 0.
    pub(crate) fn begin() -> Self {
        Self { begun: Instant::now() }
    }

    /// Returns the time since the trial began.
    pub(crate) fn now_ns(self) -> Ns {
        self.of(Instant::now())
    }

    /// Converts an instant to trial time. Returns 0 for instants before the trial.
    pub(crate) fn of(self, instant: Instant) -> Ns {
        Ns::try_from(instant.saturating_duration_since(self.begun).as_nanos()).unwrap_or(Ns::MAX)
    }
}
