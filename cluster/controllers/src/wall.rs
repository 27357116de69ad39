//! Waits for a time of the wall clock. The driver's timers follow the monotonic clock, and miss it when the other is set.

use api::{SignedDuration, Timestamp};
use std::time::Duration;

/// Longest wait before the wall clock is read again: the resolution of a CronJob's schedule.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// Returns how long to wait for the time `seconds` after `start` before checking again, or zero if it has come.
pub(crate) fn wait(start: Timestamp, seconds: i64, now: Timestamp) -> Duration {
    let left = SignedDuration::from_secs(seconds).saturating_sub(now.duration_since(start));
    Duration::try_from(left).unwrap_or(Duration::ZERO).min(CHECK_EVERY)
}
