//! Time on this node: the monotonic clock, the wall clock, sleeping and timeouts.
//!
//! [`Instant`] and [`Timestamp`] are distinct types, so that they cannot be mixed with the machine's clocks by
//! accident. In the simulator each host has a monotonic clock with its own rate (0 = frozen) and a wall clock with its
//! own offset. Sleeps follow the node's clock: when its rate changes, pending sleeps complete earlier or later.

use std::fmt;
use std::future::{Future, poll_fn};
use std::ops::{Add, Sub};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use crate::backend::{self, Timer};

/// A point on this node's monotonic clock. The clock never goes back while the process lives. An instant means nothing
/// to another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant {
    /// Nanoseconds since an origin that the node chooses.
    ns: u64,
}

impl Instant {
    /// Reads this node's monotonic clock.
    pub fn now() -> Instant {
        Instant { ns: backend::current().monotonic_ns() }
    }

    /// Returns the time since this instant, or zero if it is in the future.
    pub fn elapsed(self) -> Duration {
        Instant::now() - self
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    /// Saturates at the largest instant.
    fn add(self, duration: Duration) -> Instant {
        Instant { ns: self.ns.saturating_add(nanoseconds(duration)) }
    }
}

impl Sub for Instant {
    type Output = Duration;

    /// Returns zero if `earlier` is later.
    fn sub(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.ns.saturating_sub(earlier.ns))
    }
}

/// A point on this node's wall clock, which may be wrong, jump and go back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp {
    /// Nanoseconds since 1970 in UTC.
    pub unix_ns: i64,
}

impl Timestamp {
    /// Reads this node's wall clock.
    pub fn now() -> Timestamp {
        Timestamp { unix_ns: backend::current().wall_ns() }
    }
}

/// Completes when `duration` has passed on this node's monotonic clock since this call. The clock is that of the
/// calling task, even if another task awaits the result.
pub fn sleep(duration: Duration) -> Sleep {
    sleep_until(Instant::now() + duration)
}

/// Completes when this node's monotonic clock reaches `deadline`.
pub fn sleep_until(deadline: Instant) -> Sleep {
    Sleep { deadline, timer: Some(backend::current().timer(deadline.ns)) }
}

/// Future returned by [`sleep`] and [`sleep_until`]. Dropping it leaves no timer behind.
#[must_use = "it sleeps only while it is awaited"]
pub struct Sleep {
    deadline: Instant,
    /// `None` once the timer has fired.
    timer: Option<Timer>,
}

impl fmt::Debug for Sleep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sleep").field("deadline", &self.deadline).finish_non_exhaustive()
    }
}

impl Sleep {
    /// Returns the instant at which the sleep completes.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(timer) = &mut self.timer {
            ready!(timer.as_mut().poll(cx));
            self.timer = None;
        }
        Poll::Ready(())
    }
}

/// Error of a [`timeout`] that expired before its future completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timed out")]
pub struct Elapsed;

/// Polls `future` for at most `duration` on this node's monotonic clock. If the future completes at the moment at which
/// the time expires, its output is returned.
///
/// # Errors
/// [`Elapsed`] if the time expires. The future is then dropped, with any work that it had begun.
pub async fn timeout<F: Future>(duration: Duration, future: F) -> Result<F::Output, Elapsed> {
    let mut future = pin!(future);
    let mut sleep = sleep(duration);
    poll_fn(|cx| {
        if let Poll::Ready(output) = future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(&mut sleep).poll(cx).map(|()| Err(Elapsed))
    })
    .await
}

/// Returns `duration` in nanoseconds. 64 bits hold 584 years; anything longer becomes `u64::MAX`.
pub(crate) fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
