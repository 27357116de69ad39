//! Exponential backoff between attempts.

use rt::random::Random;
use std::time::Duration;

/// Exponential backoff with jitter. Half of each delay is random, so that clients that failed together do not retry
/// together.
#[derive(Clone, Debug)]
pub struct Backoff {
    base: Duration,
    limit: Duration,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff that waits about `base` at first, twice as long each time, and at most `limit`.
    pub fn new(base: Duration, limit: Duration) -> Self {
        Self { base, limit, failures: 0 }
    }

    /// Returns the time to wait after another failure.
    pub fn next(&mut self, random: &mut Random) -> Duration {
        let wait = exponential(self.base, self.limit, self.failures);
        self.failures = self.failures.saturating_add(1);
        wait / 2 + random.jitter(wait / 2)
    }

    /// Resets the delay to its base value. Called after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// Returns `base` times two to the power of `failures`, but at most `limit`.
pub fn exponential(base: Duration, limit: Duration, failures: u32) -> Duration {
    let factor = 1_u32.checked_shl(failures).unwrap_or(u32::MAX);
    base.checked_mul(factor).map_or(limit, |wait| wait.min(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_limit() {
        let waits = [0, 1, 10, 31, 32, 500]
            .map(|failures| exponential(Duration::from_millis(5), Duration::from_secs(300), failures).as_millis());
        assert_eq!(waits, [5, 10, 5120, 300_000, 300_000, 300_000]);
    }

    #[test]
    fn half_of_a_delay_is_jitter() {
        let mut random = Random::from_seed(1);
        for _ in 0..100 {
            let mut backoff = Backoff::new(Duration::from_millis(8), Duration::from_secs(1));
            let wait = backoff.next(&mut random);
            assert!(wait >= Duration::from_millis(4) && wait < Duration::from_millis(8), "{wait:?}");
            assert!(backoff.next(&mut random) >= Duration::from_millis(8));
        }
    }
}
