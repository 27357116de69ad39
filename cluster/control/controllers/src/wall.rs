//! Waits for a wall-clock time. The driver's timers follow the monotonic clock, so they miss jumps of the wall clock.

use api::{SignedDuration, Timestamp};
use std::time::Duration;

/// Maximum wait before the wall clock is read again: the resolution of a CronJob's schedule.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Returns how long to wait for the time `seconds` after `start` before checking again, or zero if it has passed.
pub(crate) fn wait(start: Timestamp, seconds: i64, now: Timestamp) -> Duration {
    let left = SignedDuration::from_secs(seconds).saturating_sub(now.duration_since(start));
    Duration::try_from(left).unwrap_or(Duration::ZERO).min(CHECK_INTERVAL)
}
