//! Converts the times of a host to the testbed's monotonic clock.

use rustix::time::{ClockId, clock_gettime};
use std::collections::VecDeque;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Maximum number of wall clock steps that are kept: several minutes at the highest rate.
const MAX_EPOCHS: usize = 8192;
/// A step is reported a moment after it happened, so a time this close to an epoch counts as inside it.
const TOLERANCE_NS: u64 = 20_000_000;

/// One moment, both as an `Instant` and in nanoseconds. The two clocks are read without an interruption between them.
static ORIGIN: LazyLock<(Instant, i64)> = LazyLock::new(|| {
    let readings = (0..5).map(|_| (monotonic_ns(), Instant::now(), monotonic_ns()));
    let (before_ns, instant, _) = readings.min_by_key(|it| it.2 - it.0).expect("there are five");
    (instant, before_ns)
});

/// The relation of a host's clocks to that of the testbed.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    /// The testbed's monotonic clock minus the host's. On a shared kernel it stays 0, which is exact.
    offset_ns: i64,
    epochs: VecDeque<Epoch>,
}

/// The time between two steps of a host's wall clock.
#[derive(Debug)]
struct Epoch {
    /// The start, on the testbed's clock.
    from_ns: i64,
    /// The host's wall clock minus the testbed's clock.
    ahead_ns: i64,
}

impl Timeline {
    /// Records that the host's monotonic clock showed `at_ns` between two times of the testbed. The estimate moves only
    /// as far as necessary, so its error is at most the shortest delay of a message.
    pub(crate) fn observe(&mut self, sent_ns: Option<i64>, at_ns: i64, received_ns: i64) {
        let least_ns = sent_ns.map_or(i64::MIN, |sent_ns| sent_ns - at_ns);
        let offset_ns = self.offset_ns.max(least_ns).min(received_ns - at_ns);
        if let Some(epoch) = self.epochs.back_mut() {
            epoch.ahead_ns -= offset_ns - self.offset_ns;
        }
        self.offset_ns = offset_ns;
    }

    /// Records that the host's monotonic clock has restarted. The next message refines the estimated offset.
    pub(crate) fn rebooted(&mut self, now_ns: i64) {
        self.offset_ns = now_ns;
        // Start a new epoch, because corrections apply to the last one and must not change the previous boot.
        self.stepped(0, 0);
    }

    /// Records that from `at_ns` on, the host's wall clock is `wall_offset_ns` ahead of its monotonic clock.
    pub(crate) fn stepped(&mut self, at_ns: i64, wall_offset_ns: i64) {
        if self.epochs.len() == MAX_EPOCHS {
            self.epochs.pop_front();
        }
        let from_ns = if self.epochs.is_empty() { 0 } else { self.of_monotonic(at_ns) };
        self.epochs.push_back(Epoch { from_ns, ahead_ns: wall_offset_ns - self.offset_ns });
    }

    pub(crate) fn of_monotonic(&self, at_ns: i64) -> i64 {
        at_ns + self.offset_ns
    }

    /// Returns the latest time up to `seen_ns` at which the host's wall clock showed `wall_ns`, or came closest to it.
    pub(crate) fn of_wall(&self, wall_ns: i64, seen_ns: i64) -> i64 {
        let mut until_ns = seen_ns;
        let candidates = self.epochs.iter().rev().map(|epoch| {
            let exact_ns = wall_ns.saturating_sub(epoch.ahead_ns);
            let nearest_ns = exact_ns.max(epoch.from_ns).min(until_ns);
            until_ns = until_ns.min(epoch.from_ns);
            (exact_ns.abs_diff(nearest_ns).saturating_sub(TOLERANCE_NS), nearest_ns)
        });
        candidates.min_by_key(|(error_ns, _)| *error_ns).map_or(seen_ns, |(_, at_ns)| at_ns)
    }
}

pub(crate) fn monotonic_ns() -> i64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

pub(crate) fn to_instant(at_ns: i64) -> Instant {
    let (origin, origin_ns) = *ORIGIN;
    let distance = Duration::from_nanos(at_ns.abs_diff(origin_ns));
    if at_ns >= origin_ns { origin + distance } else { origin - distance }
}

pub(crate) fn from_instant(at: Instant) -> i64 {
    i64::try_from(at.duration_since(to_instant(0)).as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: i64 = 1_000_000_000;

    #[test]
    fn slow_messages_do_not_move_the_estimate() {
        let mut timeline = Timeline::default();
        timeline.observe(Some(1000), 101, 1002);
        timeline.observe(Some(2000), 1500, 2401);
        assert_eq!(timeline.of_monotonic(200), 1099);
    }

    #[test]
    fn steps_and_reboots_are_undone() {
        let mut timeline = Timeline::default();
        timeline.stepped(0, 1000 * S);
        timeline.stepped(20 * S, 990 * S);
        timeline.stepped(30 * S, 1000 * S);
        timeline.rebooted(50 * S);
        timeline.observe(None, 10 * S, 50 * S);
        timeline.stepped(10 * S, 1041 * S);
        // The clock showed 1015 twice.
        let times = [(1015, 16), (1015, 26), (1005, 60), (1035, 60), (1056, 60), (9999, 60)];
        assert_eq!(times.map(|(wall, seen)| timeline.of_wall(wall * S, seen * S) / S), [15, 25, 5, 35, 55, 60]);
    }
}
