//! Batches the changes of keys that are expensive to reconcile.
//!
//! A controller computes a plan from all objects of its key. If each of a ReplicaSet's n pods caused a plan, a rollout
//! would read n² pods and write n statuses. So each plan starts a batch period proportional to the number of objects
//! that it read, and changes are delayed until the period ends. The first change after an idle period is not delayed,
//! and neither are timers and retries.
//!
//! The cost is measured in reads, not in time, so that trials behave like production.

use crate::controller::Key;
use std::collections::BTreeMap;
use std::time::Duration;

/// Number of objects that a plan may read without a batch period. Reading them costs less than one request.
const FREE_READS: usize = 64;
/// Additional free reads for each independent write. A plan that creates hundreds of pods is already a batch.
const READS_PER_WRITE: usize = 100;
/// Period added for each further object. A plan takes microseconds per object, so a busy key uses a few percent of a
/// core.
const PERIOD_PER_READ: Duration = Duration::from_micros(250);
/// Maximum period. Kubernetes' Job controller and kube-proxy always batch for this long.
const MAX_PERIOD: Duration = Duration::from_secs(1);

/// The batch periods of a controller's keys.
#[derive(Default)]
pub(crate) struct Batching {
    ends: BTreeMap<Key, Duration>,
    next_sweep: Duration,
}

impl Batching {
    /// Begins the period after a plan that has read `reads` objects and makes `writes` independent writes.
    pub(crate) fn begin(&mut self, key: &Key, reads: usize, writes: usize, now: Duration) {
        if now >= self.next_sweep {
            self.ends.retain(|_, end| *end > now);
            self.next_sweep = now + MAX_PERIOD;
        }
        let (free, per_read) = rt::knob("batch period", (FREE_READS, PERIOD_PER_READ), (0, MAX_PERIOD / 20));
        let charged = u32::try_from(reads.saturating_sub(free + writes * READS_PER_WRITE)).unwrap_or(u32::MAX);
        if charged > 0 {
            self.ends.insert(key.clone(), now + (per_read * charged).min(MAX_PERIOD));
        }
    }

    /// Returns the earliest time at which a change makes `key` due.
    pub(crate) fn end(&self, key: &Key) -> Duration {
        self.ends.get(key).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of plans for a key whose objects each change once, one per millisecond.
    fn plans(objects: usize, writes: usize) -> usize {
        let (mut batching, key, mut plans) = (Batching::default(), Key::new("", "a"), 0);
        for now in (0..).map(Duration::from_millis).take(objects) {
            if batching.end(&key) <= now {
                batching.begin(&key, objects, writes, now);
                plans += 1;
            }
        }
        plans
    }

    #[test]
    fn ten_times_the_objects_take_no_more_plans() {
        assert_eq!([plans(400, 0), plans(4_000, 0)], [5, 5]);
    }

    #[test]
    fn small_keys_and_large_plans_do_not_wait() {
        assert_eq!([plans(60, 0), plans(10_000, 500)], [60, 10_000]);
    }

    #[test]
    fn a_period_is_bounded_and_then_forgotten() {
        let (mut batching, key) = (Batching::default(), Key::new("", "a"));
        batching.begin(&key, usize::MAX, 0, Duration::ZERO);
        assert_eq!(batching.end(&key), MAX_PERIOD);
        batching.begin(&Key::new("", "b"), 0, 0, MAX_PERIOD);
        assert!(batching.ends.is_empty());
    }
}
