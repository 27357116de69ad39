//! Measures the time for which a run waits for a core, so that a busy machine is not blamed on the operator.
//!
//! That time does not count against any timeout. A run that loses nearly all of its time is starved: the timeouts
//! within the operator and the cluster may have passed, so nothing that goes wrong in it is evidence.

use crate::process::entries;
use rt::lock;
use rt::task::AbortOnDrop;
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Time over which starvation is judged: the shortest common timeout, that of webhooks and of a leader's renewal.
const WINDOW: Duration = Duration::from_secs(10);

/// Share of a window that a starved run has lost. The default number of jobs loses 5/6 if all of them compute.
const STARVED_SHARE: f64 = 0.9;

/// The time that a run has lost.
pub struct Load {
    meter: Arc<Mutex<Meter>>,
    _sampling: AbortOnDrop<()>,
}

/// The start of a wait.
#[derive(Clone, Copy)]
pub struct Stopwatch {
    pub begun: Instant,
    lost: Duration,
}

struct Meter {
    sampled: Instant,
    /// The directories of the operator's processes in /proc.
    operator: Vec<PathBuf>,
    /// The total wait of each thread at the last sample.
    waits: BTreeMap<PathBuf, Duration>,
    losses: Losses,
}

#[derive(Default)]
struct Losses {
    /// The length and the lost time of the latest samples.
    window: VecDeque<(Duration, Duration)>,
    total: Duration,
    is_starved: bool,
}

impl Load {
    /// Starts to measure this process.
    pub fn start() -> Self {
        let meter =
            Meter { sampled: Instant::now(), operator: Vec::new(), waits: BTreeMap::new(), losses: Losses::default() };
        let meter = Arc::new(Mutex::new(meter));
        let shared = Arc::clone(&meter);
        let sampling = rt::task::spawn("load", async move {
            loop {
                rt::time::sleep(SAMPLE_INTERVAL / 4).await;
                lock(&shared).sample();
            }
        });
        Self { meter, _sampling: sampling.abort_on_drop() }
    }

    /// Measures these processes as well, in place of those of the last call.
    pub fn follow(&self, operator: &[PathBuf]) {
        operator.clone_into(&mut lock(&self.meter).operator);
    }

    /// Returns whether the run has been starved at any time.
    pub fn is_starved(&self) -> bool {
        self.meter().losses.is_starved
    }

    /// Begins a wait.
    pub fn stopwatch(&self) -> Stopwatch {
        Stopwatch { begun: Instant::now(), lost: self.meter().losses.total }
    }

    /// Returns whether a wait has lasted for `limit`. Lost time counts only in a starved run, which has to end.
    pub fn has_passed(&self, since: Stopwatch, limit: Duration) -> bool {
        let losses = &self.meter().losses;
        let excused = if losses.is_starved { Duration::ZERO } else { losses.total.saturating_sub(since.lost) };
        since.begun.elapsed() >= limit + excused
    }

    /// Samples first, because after a stall the caller may run before the task that does.
    fn meter(&self) -> MutexGuard<'_, Meter> {
        let mut meter = lock(&self.meter);
        meter.sample();
        meter
    }
}

impl Meter {
    fn sample(&mut self) {
        let elapsed = self.sampled.elapsed();
        // A sample that comes late shows a stall that the scheduler does not count, such as a limit on CPU time.
        let Some(lateness) = elapsed.checked_sub(SAMPLE_INTERVAL) else { return };
        self.sampled = Instant::now();
        let processes = self.operator.iter().map(PathBuf::as_path).chain([Path::new("/proc/self")]);
        let threads = processes.flat_map(|process| entries(&process.join("task")));
        let waits: BTreeMap<_, _> = threads.filter_map(|thread| total_wait(&thread).map(|it| (thread, it))).collect();
        let growth = |(thread, wait): (&PathBuf, &Duration)| {
            wait.saturating_sub(self.waits.get(thread).copied().unwrap_or_default())
        };
        let longest = waits.iter().map(growth).max().unwrap_or_default();
        self.waits = waits;
        self.losses.add(elapsed, longest.max(lateness).min(elapsed));
    }
}

impl Losses {
    fn add(&mut self, elapsed: Duration, lost: Duration) {
        self.total += lost;
        self.window.push_back((elapsed, lost));
        while self.window.iter().skip(1).map(|it| it.0).sum::<Duration>() >= WINDOW {
            self.window.pop_front();
        }
        let length: Duration = self.window.iter().map(|it| it.0).sum();
        let lost: Duration = self.window.iter().map(|it| it.1).sum();
        self.is_starved |= length >= WINDOW && lost >= length.mul_f64(STARVED_SHARE);
    }
}

/// Returns the time for which a thread has waited for a core, see the kernel's sched-stats.rst.
fn total_wait(thread: &Path) -> Option<Duration> {
    let text = fs::read_to_string(thread.join("schedstat")).ok()?;
    text.split_whitespace().nth(1)?.parse().ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes samples as their length and their lost time, in milliseconds.
    fn is_starved(samples: &[(u64, u64)]) -> bool {
        let mut losses = Losses::default();
        for (elapsed, lost) in samples {
            losses.add(Duration::from_millis(*elapsed), Duration::from_millis(*lost));
        }
        losses.is_starved
    }

    #[test]
    fn only_a_long_and_nearly_complete_loss_is_starvation() {
        assert!(!is_starved(&[(1_000, 830); 60]) && !is_starved(&[(1_000, 1_000); 9]));
        assert!(is_starved(&[(1_000, 950); 10]));
        assert!(is_starved(&[(1_000, 0), (13_000, 12_000), (1_000, 0), (30_000, 0)]));
    }
}
