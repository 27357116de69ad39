//! A time-ordered queue of future events, and the driver task that handles them.
//!
//! ```text
//! at(time, event) -> heap -> earliest: one madsim timer -> driver task -> next_due(), until none is left
//! ```
//!
//! madsim's timers can neither be cancelled nor carry a value, and each costs an allocation and a wake-up. An agenda
//! therefore keeps its events itself and asks madsim only for a timer at its earliest time. Events at the same instant
//! share a timer, and an event after the earliest one needs none. Nothing polls: an empty agenda has no timer.
//!
//! **Invariant:** events at the same instant are handled in the order in which they were added
//! (`events_are_ordered_by_time_then_insertion`).

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use madsim::time::{Instant, TimeHandle};

/// True time since the simulation began, in nanoseconds.
pub(crate) type Ns = u64;

/// Events in order of time. The owner's driver task handles them when they are due.
pub(crate) struct Agenda<E> {
    time: TimeHandle,
    /// madsim's instant at time 0.
    origin: Instant,
    heap: BinaryHeap<Entry<E>>,
    /// Sequence number of the last entry added.
    sequence: u64,
    /// Times with a pending madsim timer, the earliest on top.
    armed: BinaryHeap<Reverse<Ns>>,
    /// Waker of the driver task, once that runs.
    driver: Option<Waker>,
    /// True while the driver is handling events. The timer is then set only once, when it has finished.
    driving: bool,
}

struct Entry<E> {
    at: Ns,
    sequence: u64,
    event: E,
}

impl<E> Agenda<E> {
    /// Creates an empty agenda on madsim's clock.
    pub(crate) fn new(time: TimeHandle) -> Self {
        let origin = time.now_instant() - time.elapsed();
        Agenda {
            time,
            origin,
            heap: BinaryHeap::new(),
            sequence: 0,
            armed: BinaryHeap::new(),
            driver: None,
            driving: false,
        }
    }

    /// Returns the current true time.
    pub(crate) fn now(&self) -> Ns {
        self.time.elapsed().as_nanos() as Ns
    }

    /// Adds `event` for time `at`.
    pub(crate) fn at(&mut self, at: Ns, event: E) {
        self.sequence += 1;
        self.heap.push(Entry { at, sequence: self.sequence, event });
        if !self.driving {
            self.arm();
        }
    }

    /// Begins a round of event handling. `waker` wakes the driver for the next round.
    pub(crate) fn begin(&mut self, waker: &Waker) {
        if !self.driver.as_ref().is_some_and(|driver| driver.will_wake(waker)) {
            self.driver = Some(waker.clone());
        }
        self.driving = true;
        let now = self.now();
        while self.armed.peek().is_some_and(|at| at.0 <= now) {
            self.armed.pop();
        }
    }

    /// Removes and returns the next event that is due at `now`, with its time.
    pub(crate) fn next_due(&mut self, now: Ns) -> Option<(Ns, E)> {
        if self.heap.peek()?.at > now {
            return None;
        }
        self.heap.pop().map(|entry| (entry.at, entry.event))
    }

    /// Ends a round of event handling.
    pub(crate) fn end(&mut self) {
        self.driving = false;
        self.arm();
    }

    /// Removes the earliest events while they are not `alive`, so that the driver does not wake for them.
    pub(crate) fn drop_stale_front(&mut self, alive: impl Fn(&E) -> bool) {
        while self.heap.peek().is_some_and(|entry| !alive(&entry.event)) {
            self.heap.pop();
        }
    }

    /// Removes all events that are not `alive`.
    pub(crate) fn retain(&mut self, alive: impl Fn(&E) -> bool) {
        self.heap.retain(|entry| alive(&entry.event));
    }

    /// Returns the number of events in the agenda.
    pub(crate) fn len(&self) -> usize {
        self.heap.len()
    }

    /// Removes everything and returns the driver's waker, for the caller to drop without holding a lock.
    pub(crate) fn clear(&mut self) -> Option<Waker> {
        self.heap = BinaryHeap::new();
        self.driver.take()
    }

    /// Ensures that a madsim timer wakes the driver for the earliest event.
    fn arm(&mut self) {
        let (Some(earliest), Some(driver)) = (self.heap.peek(), &self.driver) else {
            return;
        };
        let at = earliest.at;
        if self.armed.peek().is_some_and(|armed| armed.0 <= at) {
            return;
        }
        let deadline = self.origin + Duration::from_nanos(at);
        let mut sleep = self.time.sleep_until(deadline);
        // A timer from `sleep_until` alone never waits less than a millisecond.
        Pin::new(&mut sleep).reset(deadline);
        if Pin::new(&mut sleep).poll(&mut Context::from_waker(driver)).is_ready() {
            driver.wake_by_ref();
        } else {
            self.armed.push(Reverse(at));
        }
    }
}

impl<E> PartialEq for Entry<E> {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}

impl<E> Eq for Entry<E> {}

impl<E> PartialOrd for Entry<E> {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for Entry<E> {
    /// Reversed, because a heap has its greatest entry on top.
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        // One number is compared without a branch that the processor would often guess wrong.
        let key = |entry: &Self| u128::from(entry.at) << 64 | u128::from(entry.sequence);
        key(other).cmp(&key(self))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::{Arc, Mutex};
    use std::task::Poll;

    use madsim::runtime::Runtime;
    use madsim::task::spawn;

    use super::*;
    use rt::lock;

    type Shared = Arc<Mutex<(Agenda<&'static str>, String)>>;

    /// Adds `events` at once, and returns the events that the driver saw by `until` and the number of its wake-ups.
    fn drive(events: &'static [(Ns, &'static str)], until: Ns) -> (String, usize) {
        Runtime::new().block_on(async move {
            let time = TimeHandle::current();
            let shared: Shared = Arc::new(Mutex::new((Agenda::new(time.clone()), String::new())));
            let driven = shared.clone();
            let polls = Arc::new(Mutex::new(0));
            let counted = polls.clone();
            spawn(poll_fn(move |cx| {
                let (agenda, seen) = &mut *lock(&driven);
                *lock(&counted) += 1;
                agenda.begin(cx.waker());
                let now = agenda.now();
                while let Some((at, event)) = agenda.next_due(now) {
                    assert!(at <= now && now < at + 1_000, "{at} came at {now}");
                    seen.push_str(event);
                    if event == "again" {
                        agenda.at(now + 10_000, "later");
                    }
                }
                agenda.end();
                Poll::<()>::Pending
            }));
            madsim::time::sleep(Duration::from_millis(1)).await;
            for &(at, event) in events {
                lock(&shared).0.at(2_000_000 + at, event);
            }
            time.sleep_until(time.now_instant() + Duration::from_nanos(2_000_000 + until)).await;
            let seen = lock(&shared).1.clone();
            (seen, *lock(&polls))
        })
    }

    #[test]
    fn events_are_ordered_by_time_then_insertion() {
        let events = &[(50_000, "c"), (10_000, "a"), (50_000, "d"), (10_000, "b"), (9_999, "0")];
        assert_eq!(drive(events, 100_000).0, "0abcd");
    }

    #[test]
    fn events_added_by_the_driver_are_delivered() {
        assert_eq!(drive(&[(10_000, "again")], 100_000).0, "againlater");
    }

    #[test]
    fn events_at_one_instant_share_a_wake() {
        let (seen, polls) = drive(&[(5_000, "a"), (5_000, "b"), (5_000, "c")], 100_000);
        assert_eq!((seen.as_str(), polls), ("abc", 2), "one at its start, one for them");
    }

    #[test]
    fn removed_events_are_not_delivered() {
        let mut agenda = Runtime::new().block_on(async { Agenda::new(TimeHandle::current()) });
        for (at, event) in [(1, 1), (2, 2), (3, 3), (4, 4)] {
            agenda.at(at, event);
        }
        agenda.drop_stale_front(|event| *event > 2);
        assert_eq!(agenda.len(), 2);
        agenda.retain(|event| *event == 4);
        assert_eq!(agenda.next_due(9), Some((4, 4)));
        assert_eq!(agenda.next_due(9), None);
    }
}
