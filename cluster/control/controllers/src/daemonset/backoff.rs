//! Slows down the replacement of pods on a node that keeps refusing them.

use std::collections::BTreeMap;
use std::time::Duration;

/// Minimum and maximum time between two replacements on a node, as upstream.
const MIN_DELAY: Duration = Duration::from_secs(1);
fn max_delay() -> Duration {
    rt::knobs::timer("daemon pod backoff", Duration::from_secs(15 * 60))
}

/// The recent failures of one generation of a set, by node.
#[derive(Default)]
pub(super) struct Backoff {
    generation: i64,
    nodes: BTreeMap<String, Replaced>,
}

struct Replaced {
    pod_uid: String,
    at: Duration,
    pause: Duration,
}

impl Backoff {
    /// Forgets old failures, and all failures of another generation.
    pub(super) fn expire(&mut self, generation: i64, now: Duration) {
        self.nodes.retain(|_, last| generation == self.generation && now < last.at + 2 * max_delay());
        self.generation = generation;
    }

    /// Returns the time until a failed pod may be replaced. If that is zero, the next one waits twice as long.
    pub(super) fn wait(&mut self, node: &str, pod_uid: &str, now: Duration) -> Duration {
        let pause = match self.nodes.get(node) {
            None => MIN_DELAY,
            Some(last) if last.pod_uid == pod_uid => return Duration::ZERO,
            Some(last) if now < last.at + last.pause => return last.at + last.pause - now,
            Some(last) => (2 * last.pause).min(max_delay()),
        };
        self.nodes.insert(node.to_owned(), Replaced { pod_uid: pod_uid.to_owned(), at: now, pause });
        Duration::ZERO
    }
}
