//! Finds the loops of a component that have stopped making progress.
//!
//! ```text
//! Watchdog::check ──wakes──▶ each loop that is in Progress::wait ──responds──▶ healthy
//!                            a loop that is stuck elsewhere, crashed or starved ──▶ one more missed check
//! ```
//!
//! The owner of the watchdog decides what follows: a leader gives up its Lease, and an agent reports its node as not
//! ready. Checks are counted instead of time, so a process that was paused as a whole suspects none of its loops.

use rt::lock;
use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::task::Waker;

/// Listed objects for which one check is skipped. A starved server needs that long to cache and plan them, and a
/// successor would only begin again.
const OBJECTS_PER_CHECK: usize = 2_500;

/// The watched loops of a component. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Watchdog {
    loops: Arc<Mutex<Vec<Weak<Mutex<Watched>>>>>,
    /// Listed objects for which no check was skipped yet.
    listed: Arc<AtomicUsize>,
    checks: Arc<AtomicUsize>,
}

/// A loop or a piece of work, which is watched until the last clone is dropped. The default is not watched.
///
/// Create it outside the task that does the work, so that a task that never runs is noticed too.
#[derive(Clone, Debug, Default)]
pub struct Progress(Option<Arc<Mutex<Watched>>>);

#[derive(Debug)]
struct Watched {
    name: String,
    unanswered: u32,
    waker: Option<Waker>,
}

/// A loop that has missed its last checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    pub name: String,
    pub missed: u32,
}

impl Watchdog {
    /// The reason in the condition `Ready` of a Node whose agent has a stalled loop.
    pub const STALLED: &str = "KubeletStalled";

    /// Begins to watch a loop. `name` stands for it in messages.
    pub fn watch(&self, name: &str) -> Progress {
        let watched = Arc::new(Mutex::new(Watched { name: name.to_owned(), unanswered: 0, waker: None }));
        let mut all = lock(&self.loops);
        // An agent without a server makes no checks, which otherwise remove finished work.
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&watched));
        Progress(Some(watched))
    }

    /// Gives all loops time for the objects that a list adds to a cache.
    pub(crate) fn allow_for(&self, objects: usize) {
        self.listed.fetch_add(objects, Relaxed);
    }

    /// Returns the number of checks so far.
    pub(crate) fn checks(&self) -> usize {
        self.checks.load(Relaxed)
    }

    /// Returns the loop that has missed the most checks in a row, and begins the next check.
    pub fn check(&self) -> Option<Stall> {
        if self.listed.load(Relaxed) >= OBJECTS_PER_CHECK {
            self.listed.fetch_sub(OBJECTS_PER_CHECK, Relaxed);
            return None;
        }
        self.checks.fetch_add(1, Relaxed);
        let mut worst: Option<Stall> = None;
        let mut wakers = Vec::new();
        lock(&self.loops).retain(|watched| {
            let Some(watched) = watched.upgrade() else { return false };
            let mut watched = lock(&watched);
            if watched.unanswered > worst.as_ref().map_or(0, |stall| stall.missed) {
                worst = Some(Stall { name: watched.name.clone(), missed: watched.unanswered });
            }
            watched.unanswered = watched.unanswered.saturating_add(1);
            wakers.extend(watched.waker.take());
            true
        });
        wakers.into_iter().for_each(Waker::wake);
        worst
    }
}

impl Progress {
    /// Responds to checks while awaiting `future`, which must wait for more work or have timeouts of its own.
    pub async fn wait<F: Future>(&self, future: F) -> F::Output {
        let mut future = std::pin::pin!(future);
        poll_fn(|context| {
            if let Some(watched) = &self.0 {
                let mut watched = lock(watched);
                watched.unanswered = 0;
                watched.waker = Some(context.waker().clone());
            }
            future.as_mut().poll(context)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Context;

    #[test]
    fn a_loop_is_stalled_until_it_waits_for_work_again() {
        let watchdog = Watchdog::default();
        let progress = watchdog.watch("loop");
        let missed = || watchdog.check().map(|stall| stall.missed);
        assert_eq!([missed(), missed(), missed()], [None, Some(1), Some(2)]);
        let waiting = std::pin::pin!(progress.wait(std::future::pending::<()>()));
        assert!(waiting.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(missed(), None);
    }

    #[test]
    fn the_longest_stall_is_named_until_its_work_is_done() {
        let watchdog = Watchdog::default();
        let older = watchdog.watch("older");
        watchdog.check();
        let _newer = watchdog.watch("newer");
        watchdog.check();
        assert_eq!(watchdog.check().unwrap().name, "older");
        drop(older);
        assert_eq!(watchdog.check().unwrap().name, "newer");
    }

    #[test]
    fn a_large_list_delays_the_checks_in_proportion() {
        let watchdog = Watchdog::default();
        let _busy = watchdog.watch("busy");
        watchdog.allow_for(3 * OBJECTS_PER_CHECK + 1);
        assert_eq!((0..10).position(|_| watchdog.check().is_some()), Some(4));
    }
}
