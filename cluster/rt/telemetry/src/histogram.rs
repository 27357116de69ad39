//! Histograms of durations. Their buckets are upper bounds in seconds, in ascending order.

use std::time::Duration;

/// The default buckets of Prometheus' client libraries.
pub const DEFAULT_BUCKETS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// Returns `N` buckets, each `factor` times the previous one.
pub const fn exponential<const N: usize>(first: f64, factor: f64) -> [f64; N] {
    let (mut buckets, mut index) = ([first; N], 1);
    while index < N {
        buckets[index] = buckets[index - 1] * factor;
        index += 1;
    }
    buckets
}

/// The observations of one series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    /// Observations in each bucket that are in no earlier one.
    pub counts: Vec<u64>,
    /// All observations, including those above the last bucket.
    pub count: u64,
    pub sum: Duration,
}

impl Histogram {
    /// Adds an observation. `buckets` must be the same in every call.
    pub fn observe(&mut self, buckets: &[f64], duration: Duration) {
        let seconds = duration.as_secs_f64();
        self.counts.resize(buckets.len(), 0);
        if let Some(count) = self.counts.get_mut(buckets.partition_point(|bound| *bound < seconds)) {
            *count += 1;
        }
        self.count += 1;
        self.sum = self.sum.saturating_add(duration);
    }
}
