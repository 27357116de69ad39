//! Limits the rate at which a watch writes. A write to a socket costs both ends far more than the event in it, so the
//! watches of a busy feed send batches. A change after an idle period is sent at once.

use std::time::Duration;

/// Average time between two writes of a watch, for each watch of its feed: together they write 10,000 times a second.
const INTERVAL_PER_WATCH: Duration = Duration::from_micros(100);
/// Bounds of that time. A shorter one is not worth a timer, and a longer one would slow controllers down.
const MIN_INTERVAL: Duration = Duration::from_millis(3);
const MAX_INTERVAL: Duration = Duration::from_millis(40);
/// Time by which a watch may be ahead of its rate, so that the few changes of one operation do not wait.
const BURST: Duration = Duration::from_millis(30);

/// The rate limit of one watch. Times are relative to its start.
#[derive(Debug, Default)]
pub struct Pacing {
    /// Time of the next write, if none were allowed to be early.
    next: Duration,
}

impl Pacing {
    /// Counts a write. Returns the time until which it must wait, if any.
    pub fn next_write(&mut self, now: Duration, watches: u32) -> Option<Duration> {
        let due = self.next.saturating_sub(BURST);
        self.next = self.next.max(now) + (INTERVAL_PER_WATCH * watches).clamp(MIN_INTERVAL, MAX_INTERVAL);
        (due > now).then_some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how long each of 14 writes waits, in milliseconds, if each is wanted `pause_ms` after the last.
    fn waits(watches: u32, pause_ms: u64) -> [u128; 14] {
        let (mut pacing, mut now) = (Pacing::default(), Duration::from_secs(60));
        std::array::from_fn(|_| {
            let wanted = now + Duration::from_millis(pause_ms);
            now = pacing.next_write(wanted, watches).unwrap_or(wanted);
            now.saturating_sub(wanted).as_millis()
        })
    }

    #[test]
    fn only_a_sustained_stream_of_changes_is_delayed() {
        assert_eq!(waits(1, 0), [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3, 3, 3]);
        assert_eq!(waits(1, 3), [0; 14]);
        assert_eq!(waits(5_000, 40), [0; 14]);
    }

    #[test]
    fn more_watches_wait_longer_up_to_a_limit() {
        assert_eq!([100, 400, 5_000].map(|watches| waits(watches, 0).into_iter().max().unwrap()), [10, 40, 40]);
    }
}
