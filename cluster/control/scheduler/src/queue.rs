//! Queue of the pods that wait to be scheduled.
//!
//! ```text
//!           put                     pop                  done (bound)
//!  ──────────────────▶ active ──────────────▶ in flight ──────────────▶
//!    │                  ▲   ▲                  │      │
//!    ▼ gates      time  │   │ event that       │park  │retry (error)
//!  gated             backoff│ may help         ▼      │
//!                       ▲   └──── unschedulable       │
//!                       └──────────────────┴──────────┘
//! ```
//!
//! Events that arrive while a pod is in flight are recorded, and evaluated when the pod is parked. Otherwise a decision
//! that was outdated by an event could leave the pod parked forever.
//!
//! **Invariant:** every pod that was put is in exactly one place until it is removed or done (`no_pod_is_ever_lost`).
//! This holds by construction: the place is a field of the pod's entry, and the ordered sets are indexes of it
//! (`check_indexes`).

use crate::events::{self, ClusterEvent};
use crate::plugin::Plugins;
use crate::pod::{PodInfo, Uid};
use crate::profile::Backoff;
use client::Caches;
use mark::sometimes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Time after which a parked pod is tried again without an event. Upstream has the same limit, in case a hint is wrong.
pub const MAX_PARKED: Duration = Duration::from_mins(5);

fn max_parked() -> Duration {
    rt::knobs::timer("parked pods", MAX_PARKED)
}

/// Maximum number of events recorded while pods are in flight. It is only reached if writes hang. Then all pods that
/// were in flight are tried again, which most of them would be anyway after so many events.
const MAX_RECORDED: usize = 4096;

/// Waiting pods, each in one place.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    delays: Backoff,
    entries: BTreeMap<Uid, Entry>,
    active: BTreeSet<SortKey>,
    backoff: BTreeSet<(Duration, Uid)>,
    unschedulable: BTreeSet<(Duration, Uid)>,
    /// The unschedulable pods by their rejectors, so that an event skips those that it does not concern.
    rejected: BTreeMap<Plugins, BTreeSet<Uid>>,
    in_flight: BTreeSet<(u64, Uid)>,
    /// Events since the oldest pod in flight was popped, numbered without gaps.
    recorded: VecDeque<ClusterEvent>,
    /// Number of the first recorded event.
    first: u64,
}

#[derive(Clone, Debug)]
struct Entry {
    pod: Arc<PodInfo>,
    place: Place,
    /// Number of times that the pod was popped.
    attempts: u32,
    /// Time at which it was first popped.
    first_attempt: Option<Duration>,
    /// Number of consecutive failures, from which the backoff is computed.
    failures: u32,
    /// Time of the last failure.
    failed_at: Duration,
    /// Time at which the pod was first put.
    since: Duration,
    /// The rules that rejected the pod last time.
    rejectors: Plugins,
}

/// Place of a pod in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Ready to be scheduled, since this time.
    Active(Duration),
    /// In backoff until this time.
    Backoff(Duration),
    /// Parked since this time, until an event may help.
    Unschedulable(Duration),
    /// Blocked by its scheduling gates.
    Gated,
    /// Being scheduled, bound or updated. The value is the number of the first event after the pod was popped.
    InFlight(u64),
}

/// Sort key of active pods: highest priority, longest waiting time, name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    priority: Reverse<i32>,
    added: Duration,
    key: String,
    uid: Uid,
}

/// Number of pods in each place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    pub active: usize,
    pub backoff: usize,
    pub unschedulable: usize,
    pub gated: usize,
    /// Pods that are being scheduled, bound or updated.
    pub in_flight: usize,
    /// Events recorded for the pods in flight.
    pub recorded_events: usize,
}

impl Queue {
    /// Creates an empty queue.
    pub fn new(delays: Backoff) -> Self {
        Self { delays, ..Self::default() }
    }

    /// Adds or updates a pod that has to be scheduled.
    pub fn put(&mut self, pod: Arc<PodInfo>, caches: &Caches, now: Duration) {
        let Some(entry) = self.entries.get(&pod.uid) else {
            let place = if pod.is_gated() { Place::Gated } else { Place::Active(now) };
            return self.insert(Entry {
                pod,
                place,
                attempts: 0,
                first_attempt: None,
                failures: 0,
                failed_at: now,
                since: now,
                rejectors: Plugins::NONE,
            });
        };
        let (uid, place, changed) = (pod.uid.clone(), entry.place, entry.pod.schedules_differently(&pod));
        match place {
            Place::Gated if !pod.is_gated() => {
                sometimes!("gates were taken off a pod");
                self.update(&uid, |entry| (entry.pod, entry.place) = (pod, Place::Active(now)));
            }
            Place::Gated | Place::Active(_) | Place::Backoff(_) => {
                let place = if pod.is_gated() { Place::Gated } else { place };
                self.update(&uid, |entry| (entry.pod, entry.place) = (pod, place));
            }
            Place::InFlight(_) | Place::Unschedulable(_) => {
                self.update(&uid, |entry| entry.pod = pod);
                if changed {
                    self.observe(&ClusterEvent::Changed { uid }, caches, now);
                }
            }
        }
    }

    /// Removes a pod that was deleted or bound, from any place.
    pub fn remove(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        let entry = self.entries.remove(uid)?;
        self.unindex(&entry);
        self.trim();
        Some(entry.pod)
    }

    /// Returns the next pod to schedule, and marks it as in flight.
    pub fn pop(&mut self, now: Duration) -> Option<Arc<PodInfo>> {
        self.advance(now);
        let uid = self.active.first()?.uid.clone();
        let seen = self.first + self.recorded.len() as u64;
        self.update(&uid, |entry| {
            entry.place = Place::InFlight(seen);
            entry.attempts = entry.attempts.saturating_add(1);
            entry.first_attempt.get_or_insert(now);
        });
        self.entries.get(&uid).map(|entry| entry.pod.clone())
    }

    /// Parks a pod in flight that `rejectors` kept off all nodes. If an event that may help has arrived since it was
    /// popped, the pod is woken at once.
    pub fn park(&mut self, uid: &str, rejectors: Plugins, caches: &Caches, now: Duration) {
        let Some(Entry { pod, place: Place::InFlight(seen), .. }) = self.entries.get(uid) else { return };
        let missed = usize::try_from(seen.saturating_sub(self.first)).unwrap_or(usize::MAX);
        // A number before the first recorded event means that events were dropped while this pod was in flight.
        let woken = *seen < self.first
            || self.recorded.iter().skip(missed).any(|event| events::helps(event, pod, rejectors, caches));
        self.update(uid, |entry| {
            entry.failures = entry.failures.saturating_add(1);
            (entry.failed_at, entry.rejectors) = (now, rejectors);
            entry.move_to(Place::Unschedulable(now));
        });
        if woken {
            sometimes!("event arrived while pod was in flight");
            self.wake(uid, now);
        }
    }

    /// Puts a pod in flight into backoff after an error that it did not cause.
    pub fn retry(&mut self, uid: &str, now: Duration) {
        if !matches!(self.place(uid), Some(Place::InFlight(_))) {
            return;
        }
        let delays = self.delays;
        self.update(uid, |entry| {
            entry.failures = entry.failures.saturating_add(1);
            entry.failed_at = now;
            entry.move_to(Place::Backoff(entry.ready_at(delays)));
        });
    }

    /// Handles an event: wakes the pods that it may help, after their backoff.
    pub fn observe(&mut self, event: &ClusterEvent, caches: &Caches, now: Duration) {
        if !self.in_flight.is_empty() {
            self.record(event.clone());
        }
        let helped = |uid: &Uid| {
            self.entries.get(uid).is_some_and(|entry| events::helps(event, &entry.pod, entry.rejectors, caches))
        };
        let woken: Vec<Uid> = if let ClusterEvent::Changed { uid } = event {
            self.rejected.values().filter_map(|uids| uids.get(uid)).cloned().collect()
        } else {
            let concerned = self.rejected.iter().filter(|(rejectors, _)| events::concerns(event, **rejectors));
            concerned.flat_map(|(_, uids)| uids).filter(|uid| helped(uid)).cloned().collect()
        };
        woken.iter().for_each(|uid| self.wake(uid, now));
    }

    /// Moves pods whose backoff or maximum parking time is over.
    pub fn advance(&mut self, now: Duration) {
        while let Some((until, uid)) = self.backoff.first().filter(|(until, _)| *until <= now).cloned() {
            self.update(&uid, |entry| entry.place = Place::Active(until));
        }
        while let Some((_, uid)) = self.unschedulable.first().filter(|(since, _)| *since + max_parked() <= now).cloned()
        {
            sometimes!("parked pod was flushed without an event");
            self.wake(&uid, now);
        }
    }

    /// Returns the time at which [`Queue::advance`] has to be called next; `None` if no pod waits for a time.
    pub fn next_deadline(&self) -> Option<Duration> {
        let backoff = self.backoff.first().map(|(until, _)| *until);
        let parked = self.unschedulable.first().map(|(since, _)| *since + max_parked());
        backoff.into_iter().chain(parked).min()
    }

    /// Returns whether a pod can be popped now.
    pub fn is_ready(&self) -> bool {
        !self.active.is_empty()
    }

    /// Returns the place of a pod; `None` if it is not in the queue.
    pub fn place(&self, uid: &str) -> Option<Place> {
        self.entries.get(uid).map(|entry| entry.place)
    }

    /// Returns the number of times that a pod was popped, and the time since the first.
    pub fn attempts(&self, uid: &str, now: Duration) -> Option<(u32, Duration)> {
        let entry = self.entries.get(uid)?;
        Some((entry.attempts, now.saturating_sub(entry.first_attempt?)))
    }

    /// Returns a waiting pod in its latest version.
    pub fn get(&self, uid: &str) -> Option<&Arc<PodInfo>> {
        self.entries.get(uid).map(|entry| &entry.pod)
    }

    /// Returns all pods in the queue, ordered by UID.
    pub fn pods(&self) -> impl Iterator<Item = &Arc<PodInfo>> {
        self.entries.values().map(|entry| &entry.pod)
    }

    /// Returns the number of pods in each place.
    pub fn sizes(&self) -> Sizes {
        let (active, backoff, unschedulable) = (self.active.len(), self.backoff.len(), self.unschedulable.len());
        let in_flight = self.in_flight.len();
        let gated = self.entries.len() - active - backoff - unschedulable - in_flight;
        Sizes { active, backoff, unschedulable, gated, in_flight, recorded_events: self.recorded.len() }
    }

    /// Returns the longest time that a pod has been waiting, without gated pods.
    pub fn oldest(&self, now: Duration) -> Option<Duration> {
        let waiting = self.entries.values().filter(|entry| entry.place != Place::Gated);
        waiting.map(|entry| now.saturating_sub(entry.since)).max()
    }

    /// Makes a pod active, or puts it into backoff if that is not over yet.
    fn wake(&mut self, uid: &str, now: Duration) {
        let delays = self.delays;
        self.update(uid, |entry| {
            let ready_at = entry.ready_at(delays);
            entry.move_to(if ready_at <= now { Place::Active(now) } else { Place::Backoff(ready_at) });
        });
    }

    fn record(&mut self, event: ClusterEvent) {
        if self.recorded.len() >= rt::knob("recorded scheduler events", MAX_RECORDED, 1) {
            sometimes!("more events than are kept arrived while pods were in flight");
            self.first += self.recorded.len() as u64 + 1;
            self.recorded.clear();
        }
        self.recorded.push_back(event);
    }

    /// Drops the recorded events that happened before the oldest pod in flight was popped.
    fn trim(&mut self) {
        let Some((oldest, _)) = self.in_flight.first() else {
            self.first += self.recorded.len() as u64;
            self.recorded.clear();
            return;
        };
        while self.first < *oldest && self.recorded.pop_front().is_some() {
            self.first += 1;
        }
    }

    fn insert(&mut self, entry: Entry) {
        self.index(&entry);
        self.entries.insert(entry.pod.uid.clone(), entry);
    }

    /// Changes an entry and updates the indexes.
    fn update(&mut self, uid: &str, change: impl FnOnce(&mut Entry)) {
        let Some(mut entry) = self.entries.remove(uid) else { return };
        self.unindex(&entry);
        change(&mut entry);
        self.insert(entry);
        self.trim();
    }

    fn index(&mut self, entry: &Entry) {
        let uid = entry.pod.uid.clone();
        match entry.place {
            Place::Active(_) => drop(self.active.insert(entry.sort_key())),
            Place::Backoff(until) => drop(self.backoff.insert((until, uid))),
            Place::Unschedulable(since) => {
                self.rejected.entry(entry.rejectors).or_default().insert(uid.clone());
                self.unschedulable.insert((since, uid));
            }
            Place::Gated => {}
            Place::InFlight(seen) => drop(self.in_flight.insert((seen, uid))),
        }
    }

    fn unindex(&mut self, entry: &Entry) {
        let uid = entry.pod.uid.clone();
        match entry.place {
            Place::Active(_) => drop(self.active.remove(&entry.sort_key())),
            Place::Backoff(until) => drop(self.backoff.remove(&(until, uid))),
            Place::Unschedulable(since) => {
                if self.rejected.get_mut(&entry.rejectors).is_some_and(|uids| uids.remove(&uid) && uids.is_empty()) {
                    self.rejected.remove(&entry.rejectors);
                }
                self.unschedulable.remove(&(since, uid));
            }
            Place::Gated => {}
            Place::InFlight(seen) => drop(self.in_flight.remove(&(seen, uid))),
        }
    }
}

impl Entry {
    fn sort_key(&self) -> SortKey {
        let added = match self.place {
            Place::Active(added) => added,
            Place::Backoff(_) | Place::Unschedulable(_) | Place::Gated | Place::InFlight(_) => Duration::ZERO,
        };
        SortKey { priority: Reverse(self.pod.priority), added, key: self.pod.key(), uid: self.pod.uid.clone() }
    }

    /// Moves the pod to `place`, or to the gated pods if it has gates.
    fn move_to(&mut self, place: Place) {
        self.place = if self.pod.is_gated() { Place::Gated } else { place };
    }

    /// Returns the time at which the pod's backoff is over.
    fn ready_at(&self, delays: Backoff) -> Duration {
        let doubled = delays.initial.saturating_mul(2_u32.saturating_pow(self.failures.saturating_sub(1)));
        self.failed_at + if self.failures == 0 { Duration::ZERO } else { doubled.min(delays.max) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::NodeFacts;
    use crate::plugin::Plugin;
    use crate::testing::{node, pod};
    use expect_test::{Expect, expect};
    use proptest::prelude::*;

    const FIT: Plugin = Plugin::NodeResourcesFit;

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    impl Queue {
        /// Checks that each index contains exactly the entries of its place.
        fn check_indexes(&self) {
            let mut copy = Queue { first: self.first, recorded: self.recorded.clone(), ..Queue::default() };
            self.entries.values().for_each(|entry| copy.insert(entry.clone()));
            assert_eq!(copy.active, self.active);
            assert_eq!(copy.backoff, self.backoff);
            assert_eq!(copy.unschedulable, self.unschedulable);
            assert_eq!(copy.rejected, self.rejected);
            assert_eq!(copy.in_flight, self.in_flight);
        }
    }

    fn show(queue: &Queue) -> String {
        let place = |entry: &Entry| match entry.place {
            Place::Active(_) => "active".to_owned(),
            Place::Backoff(until) => format!("backoff until {until:?}"),
            Place::Unschedulable(_) => "unschedulable".to_owned(),
            Place::Gated => "gated".to_owned(),
            Place::InFlight(_) => "in flight".to_owned(),
        };
        queue.entries.iter().map(|(uid, entry)| format!("{uid} {}\n", place(entry))).collect()
    }

    /// Runs these steps: `put POD`, `pop`, `park UID`, `retry UID`, `free` (a pod leaves a node), `node` (a tiny node
    /// is added), `remove UID`, `N` (N seconds pass).
    fn check(steps: &[&str], expected: Expect) -> Queue {
        let (mut queue, mut now, caches) = (Queue::default(), Duration::ZERO, Caches::new());
        for step in steps {
            match step.split_once(' ').unwrap_or((step, "")) {
                ("put", text) => queue.put(pod(text), &caches, now),
                ("pop", expected) => {
                    let popped = queue.pop(now).map(|pod| pod.name().to_owned());
                    assert_eq!(popped.as_deref().unwrap_or("none"), expected, "{steps:?}");
                }
                ("park", uid) => queue.park(uid, Plugins::only(FIT), &caches, now),
                ("retry", uid) => queue.retry(uid, now),
                ("remove", uid) => drop(queue.remove(uid)),
                ("free", _) => queue.observe(&ClusterEvent::PodRemoved(pod("x on=n")), &caches, now),
                ("node", _) => {
                    let facts = Arc::new(NodeFacts::new(node("n cpu=1m")));
                    queue.observe(&ClusterEvent::NodeAdded(facts), &caches, now);
                }
                (time, _) => now += seconds(time.parse().expect("seconds")),
            }
            queue.advance(now);
            queue.check_indexes();
        }
        expected.assert_eq(&show(&queue));
        queue
    }

    #[test]
    fn priority_goes_first_then_age_then_name() {
        check(
            &["put b", "put a", "1", "put high prio=9", "put c", "pop high", "pop a", "pop b", "pop c", "pop none"],
            expect![[r#"
                a in flight
                b in flight
                c in flight
                high in flight
            "#]],
        );
    }

    #[test]
    fn a_parked_pod_waits_for_an_event_that_helps() {
        let parked = ["put a cpu=1", "pop a", "park a", "node"];
        check(&parked, expect![["a unschedulable\n"]]);
        check(&[&parked[..], &["free"]].concat(), expect![["a backoff until 1s\n"]]);
        check(&[&parked[..], &["2", "free"]].concat(), expect![["a active\n"]]);
    }

    #[test]
    fn an_event_that_arrives_in_flight_is_not_lost() {
        check(&["put a cpu=1", "pop a", "free", "park a"], expect![["a backoff until 1s\n"]]);
        check(&["put a cpu=1", "pop a", "node", "park a"], expect![["a unschedulable\n"]]);
        check(&["put a cpu=1", "free", "pop a", "park a"], expect![["a unschedulable\n"]]);
        // b sees only events after it was popped, and finishing a does not drop events that b has yet to see.
        let queue = check(
            &["put a cpu=1", "put b cpu=1", "pop a", "free", "pop b", "park a", "park b"],
            expect![[r#"
                a backoff until 1s
                b unschedulable
            "#]],
        );
        assert_eq!(queue.sizes().recorded_events, 0);
    }

    #[test]
    fn a_pod_that_changes_in_flight_is_retried_in_its_new_version() {
        check(&["put a cpu=9", "pop a", "put a cpu=1", "park a"], expect![["a backoff until 1s\n"]]);
        check(&["put a cpu=9", "pop a", "put a cpu=9 nominated=n", "park a"], expect![["a unschedulable\n"]]);
    }

    #[test]
    fn a_pod_is_retried_if_its_in_flight_events_overflow() {
        let mut steps = vec!["put a cpu=1", "pop a"];
        steps.extend(std::iter::repeat_n("node", MAX_RECORDED + 1));
        steps.push("park a");
        check(&steps, expect![["a backoff until 1s\n"]]);
    }

    #[test]
    fn backoff_doubles_up_to_its_bound() {
        let mut queue = Queue::default();
        queue.put(pod("a"), &Caches::new(), seconds(0));
        let (mut now, mut waits) = (seconds(0), Vec::new());
        for _ in 0..6 {
            queue.pop(now).expect("its backoff is over");
            queue.retry("a", now);
            assert!(queue.pop(now).is_none());
            let until = queue.next_deadline().expect("it backs off");
            waits.push((until - now).as_secs());
            now = until;
        }
        assert_eq!(waits, [1, 2, 4, 8, 10, 10]);
    }

    #[test]
    fn a_pod_that_nothing_helps_is_flushed_after_five_minutes() {
        check(&["put a", "pop a", "park a", "299"], expect![["a unschedulable\n"]]);
        check(&["put a", "pop a", "park a", "300"], expect![["a active\n"]]);
    }

    #[test]
    fn gated_pods_wait_for_their_gates() {
        check(&["put a gate", "pop none"], expect![["a gated\n"]]);
        check(&["put a gate", "put a", "pop a"], expect![["a in flight\n"]]);
    }

    #[test]
    fn a_late_result_does_not_requeue_a_removed_pod() {
        check(&["put a", "pop a", "remove a", "park a", "retry a"], expect![[""]]);
    }

    #[derive(Clone, Debug)]
    enum Step {
        Put(u8, u8),
        Pop,
        Park(u8, u8),
        Retry(u8),
        Done(u8),
        Event(u8),
        Wait(u16),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            3 => (0..8_u8, 0..4_u8).prop_map(|(uid, kind)| Step::Put(uid, kind)),
            4 => Just(Step::Pop),
            3 => (0..8_u8, 0..8_u8).prop_map(|(uid, plugin)| Step::Park(uid, plugin)),
            1 => (0..8_u8).prop_map(Step::Retry),
            1 => (0..8_u8).prop_map(Step::Done),
            3 => (0..5_u8).prop_map(Step::Event),
            2 => (0..400_u16).prop_map(Step::Wait),
        ]
    }

    proptest! {
        #[test]
        fn no_pod_is_ever_lost(steps in proptest::collection::vec(step(), 1..120)) {
            let (mut queue, caches, mut now) = (Queue::default(), Caches::new(), Duration::ZERO);
            let mut waiting = BTreeSet::new();
            for step in steps {
                match step {
                    Step::Put(uid, kind) => {
                        let text = ["cpu=1", "cpu=2 prio=5", "gate", "label:a=b"][usize::from(kind)];
                        queue.put(pod(&format!("p{uid} {text}")), &caches, now);
                        waiting.insert(format!("p{uid}"));
                    }
                    Step::Pop => {
                        if let Some(popped) = queue.pop(now) {
                            prop_assert!(!popped.is_gated());
                            let in_flight = matches!(queue.place(&popped.uid), Some(Place::InFlight(_)));
                            prop_assert!(in_flight);
                        }
                    }
                    Step::Park(uid, plugin) => {
                        let rejector = crate::plugin::ALL[usize::from(plugin)];
                        queue.park(&format!("p{uid}"), Plugins::only(rejector), &caches, now);
                    }
                    Step::Retry(uid) => queue.retry(&format!("p{uid}"), now),
                    Step::Done(uid) => {
                        queue.remove(&format!("p{uid}"));
                        waiting.remove(&format!("p{uid}"));
                    }
                    Step::Event(kind) => {
                        let event = match kind {
                            0 => ClusterEvent::PodRemoved(pod("x on=n")),
                            1 => ClusterEvent::PodAdded(pod("x on=n label:a=b")),
                            2 => ClusterEvent::NodeAdded(Arc::new(NodeFacts::new(node("n")))),
                            3 => ClusterEvent::Anything,
                            _ => ClusterEvent::NamespaceChanged,
                        };
                        queue.observe(&event, &caches, now);
                    }
                    Step::Wait(ds) => now += Duration::from_millis(u64::from(ds) * 100),
                }
                queue.check_indexes();
                let known: BTreeSet<String> = queue.entries.keys().map(|uid| uid.to_string()).collect();
                prop_assert_eq!(&known, &waiting);
                let sizes = queue.sizes();
                if sizes.in_flight == 0 {
                    prop_assert_eq!(sizes.recorded_events, 0);
                }
            }
            // Nothing is in flight any more, and time passes: every pod without gates is popped.
            for uid in waiting.clone() {
                queue.park(&uid, Plugins::only(FIT), &caches, now);
            }
            now += MAX_PARKED + Backoff::default().max;
            let mut turns = BTreeSet::new();
            while let Some(popped) = queue.pop(now) {
                turns.insert(popped.uid.to_string());
            }
            let gated = queue.entries.values().filter(|entry| entry.place == Place::Gated);
            turns.extend(gated.map(|entry| entry.pod.uid.to_string()));
            prop_assert_eq!(turns, waiting);
        }
    }
}
