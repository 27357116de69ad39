//! The task of one controller: queues the keys that changes affect, plans those that are due, and starts the plans.

use super::Shared;
use super::perform::{Performer, Planned, Settled, after};
use crate::audit::{Overlooked, overlooked};
use crate::batching::Batching;
use crate::cache::Caches;
use crate::changes::Change;
use crate::clock::{Clock, Now};
use crate::containment::{Containment, STUCK};
use crate::controller::{Controller, Key, Watch, affected_keys, basis, object_of};
use crate::events::Recorder;
use crate::informer::{Following, Subscription};
use crate::plan::{Note, Plan, Waiting};
use crate::queue::{Outcome, Queue};
use crate::rate::Rates;
use crate::slots::Slots;
use crate::watchdog::Progress;
use crate::write::{Verb, Write};
use api::{Resource, Status};
use mark::sometimes;
use rt::contain::Panic;
use rt::task::AbortOnDrop;
use rt::time::sleep_until;
use rt::{cpu, lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use telemetry::Attempts;
use tokio::sync::mpsc;

/// Maximum number of keys that are reconciled before yielding to other tasks.
const MAX_BURST: usize = 64;
/// Time after which a key whose plan has not ended is reported. A plan of 500 writes on a busy cluster takes seconds.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// Interval at which such keys are looked for.
const STUCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Queue state of one controller.
#[derive(Default)]
pub(super) struct Work {
    pub(super) queue: Queue,
    batching: Batching,
    pub(super) waiting: BTreeMap<Key, Vec<Waiting>>,
    /// Number of the subscription that feeds the queue, once there is one.
    subscription: Option<u64>,
}

impl Work {
    /// Queues a key that a change has affected, for `at` or the end of its batch period.
    fn changed(&mut self, key: Key, at: Duration) {
        let due = at.max(self.batching.end(&key));
        if due > at {
            sometimes!("a change waits for its batch");
        }
        self.queue.add(key, due);
    }

    /// Records a plan for which `reads` objects were read.
    fn planned(&mut self, key: &Key, plan: &Plan, reads: usize, now: Duration) {
        let writes = plan.writes.iter().filter(|write| write.is_independent).count();
        // Writes that a quota keeps refusing do not count as progress.
        self.batching.begin(key, reads, if self.queue.is_refused(key) { 0 } else { writes }, now);
        if plan.waiting.is_empty() {
            self.waiting.remove(key);
        } else {
            self.waiting.insert(key.clone(), plan.waiting.clone());
        }
    }

    pub(super) fn audit(&self, fresh: &mut dyn Controller, following: &Following, clock: Clock) -> Vec<Overlooked> {
        if !self.subscription.is_some_and(|number| following.has_delivered(number)) {
            return Vec::new();
        }
        overlooked(fresh, &following.caches(), &self.queue, &self.batching, clock.now())
    }
}

/// Task that runs one controller for one term.
pub(super) struct Worker {
    name: &'static str,
    watches: Arc<Vec<Watch>>,
    controller: Shared,
    work: Arc<Mutex<Work>>,
    performer: Arc<Performer>,
    recorder: Recorder,
    clock: Clock,
    attempts: Attempts,
    stuck: Attempts,
    panics: Containment,
    slots: Slots,
    rates: Rates,
    performing: BTreeMap<Key, AbortOnDrop<()>>,
}

impl Worker {
    pub(super) fn new(
        name: &'static str,
        watches: Arc<Vec<Watch>>,
        controller: Shared,
        work: Arc<Mutex<Work>>,
        performer: Arc<Performer>,
        recorder: Recorder,
        clock: Clock,
    ) -> Self {
        let action = format!("run {name} for");
        let failures = performer.client.failures();
        Self {
            attempts: failures.attempts(&action),
            stuck: failures.attempts(&action).with_patience(Duration::ZERO),
            panics: Containment::new(&performer.client, &action, Some(recorder.clone())),
            name,
            watches,
            controller,
            work,
            performer,
            recorder,
            clock,
            slots: Slots::default(),
            rates: Rates::default(),
            performing: BTreeMap::new(),
        }
    }

    /// Runs the controller. Returns only if a newer epoch has written.
    pub(super) async fn run(mut self, progress: Progress) {
        let following = self.performer.following.clone();
        // A kind that is slow or impossible to list must not stop the controllers that do not read it.
        let watches = Arc::clone(&self.watches);
        let is_needed = |resource: &Resource| watches.iter().any(|watch| watch.waits_for(resource));
        progress.wait(following.synced_where(&is_needed)).await;
        let wants = move |resource: &Resource| watches.iter().any(|watch| !watch.is_lookup() && watch.covers(resource));
        let mut subscription = following.subscribe_where(wants);
        lock(&self.work).subscription = Some(subscription.number);
        let (sender, mut settled) = mpsc::channel::<Settled>(MAX_BURST);
        let mut check_at = Duration::ZERO;
        loop {
            let now = self.clock.now().monotonic;
            if now >= check_at {
                self.report_stuck(now);
                check_at = now + STUCK_CHECK_INTERVAL;
            }
            let due = self.start_due(&mut subscription, &sender);
            let due = due.into_iter().chain((!self.slots.is_empty()).then_some(check_at)).min();
            tokio::select! {
                biased;
                Some(settled) = progress.wait(settled.recv()) => {
                    if settled.stale {
                        sometimes!("driver finds a newer epoch");
                        return;
                    }
                    self.settle(settled);
                }
                changes = subscription.next() => self.enqueue(&changes, &following.caches()),
                () = until(self.clock, due) => {}
            }
            // A burst of changes or keys must not delay other tasks.
            rt::task::yield_now().await;
        }
    }

    /// Queues the keys that `changes` affect.
    fn enqueue(&self, changes: &[Change], caches: &Caches) {
        let now = self.clock.now().monotonic;
        let caches = caches.clone().counting();
        let keys = affected_keys(&self.watches, changes, &caches);
        cpu::count(cpu::Work::Object, changes.len() + caches.reads());
        let mut work = lock(&self.work);
        for (key, delay) in keys {
            work.changed(key, now + delay);
        }
    }

    /// Reconciles keys that are due, while they get slots. Returns when to call it again if nothing else happens.
    fn start_due(&mut self, subscription: &mut Subscription, sender: &mpsc::Sender<Settled>) -> Option<Duration> {
        // Pending changes of an object are coalesced. If a plan saw an intermediate state, no watch would report the
        // end of that state.
        let (changes, caches) = subscription.drain();
        self.enqueue(&changes, &caches);
        for _ in 0..MAX_BURST {
            let now = self.clock.now();
            let free_at = self.slots.next_free(now.monotonic)?;
            if free_at > now.monotonic {
                return Some(free_at);
            }
            let Some((due, key)) = lock(&self.work).queue.pop(now.monotonic, |key| self.slots.admits(key)) else {
                break;
            };
            crate::metrics::dequeued(self.performer.client.metrics(), self.name, now.monotonic - due);
            match self.plan(&key, &caches, now) {
                Ok(plan) => {
                    let basis = basis(&self.watches, &caches, &key, &plan);
                    self.start(Planned { key, plan, basis }, sender.clone(), now.monotonic);
                }
                Err(outcome) => lock(&self.work).queue.done(&key, outcome, now.monotonic),
            }
        }
        lock(&self.work).queue.next_due(|key| self.slots.admits(key))
    }

    /// Returns the plan of a key, or its outcome if there is nothing to perform.
    fn plan(&self, key: &Key, caches: &Caches, now: Now) -> Result<Plan, Outcome> {
        if let Some(delay) = self.rates.delay(key, now.monotonic) {
            sometimes!("a key is limited in its rate");
            let message = "Its controller has written so much for it that it is limited to 20 writes a second; \
                           unless it is that large, look for a webhook or a program that undoes those writes";
            self.warn(key, "RateLimited", message.to_owned());
            return Err(Outcome::Done(Some(delay)));
        }
        let caches = caches.clone().counting();
        let plan = self.contain(key, |controller| controller.reconcile(&caches, key, now)).ok_or(Outcome::Failed)?;
        self.panics.forget(&key.namespace, &key.name);
        cpu::count(cpu::Work::Object, 1 + caches.reads());
        plan.seen.iter().for_each(|note| self.recorder.record(note));
        lock(&self.work).planned(key, &plan, caches.reads(), now.monotonic);
        if plan.is_empty() && plan.needs.is_empty() && plan.reads.is_empty() {
            plan.notes.iter().for_each(|note| self.recorder.record(note));
            self.attempts.succeeded(&key.to_string());
            return Err(after(&plan));
        }
        Ok(plan)
    }

    fn start(&mut self, planned: Planned, sender: mpsc::Sender<Settled>, now: Duration) {
        let key = planned.key.clone();
        // Reads have their own limits.
        if !planned.plan.is_empty() || !planned.plan.needs.is_empty() {
            self.slots.take(key.clone(), now);
        }
        let (name, performer, recorder) = (self.name, Arc::clone(&self.performer), self.recorder.clone());
        // Sending fails only if the worker is gone.
        let task = async move { drop(sender.send(performer.perform(name, planned, &recorder).await).await) };
        self.performing.insert(key, rt::task::spawn("perform", task).abort_on_drop());
    }

    fn settle(&mut self, settled: Settled) {
        let Settled { key, outcome, refused, fault, answers, created, panic, stale: _ } = settled;
        let now = self.clock.now().monotonic;
        self.performing.remove(&key);
        self.slots.release(&key);
        let name = key.to_string();
        self.attempts.record_for(&name, fault);
        self.stuck.succeeded(&name);
        if let Some(created) = created {
            self.rates.record(&key, created, now);
        }
        if let Some(panic) = &panic {
            self.report_panic(&key, panic);
        }
        if let Some((write, status)) = &refused {
            tracing::debug!(controller = self.name, %key, ?write, %status, "a write was refused");
            self.report_denied_update(&key, write, status);
            self.contain(&key, |controller| controller.refused(&key, write, status));
        }
        if !answers.is_empty() {
            self.contain(&key, |controller| controller.answered(&key, answers));
        }
        lock(&self.work).queue.done(&key, outcome, now);
    }

    /// Calls the controller for a key. Returns `None` if that has caused a panic.
    fn contain<T>(&self, key: &Key, call: impl FnOnce(&mut dyn Controller) -> T) -> Option<T> {
        let result = rt::contain::call(&key.namespace, &key.name, || call(&mut **lock(&self.controller)));
        result.inspect_err(|panic| self.report_panic(key, panic)).ok()
    }

    fn report_panic(&self, key: &Key, panic: &Panic) {
        self.panics.report(key, object_of(&self.watches, &self.performer.following.caches(), key), panic);
    }

    /// Controllers report their refused creates and deletes themselves, with Kubernetes' reasons.
    fn report_denied_update(&self, key: &Key, write: &Write, status: &Status) {
        if matches!(write.verb, Verb::Update { .. } | Verb::Patch { .. }) && crate::error::is_denied(status) {
            self.warn(key, "FailedUpdate", format!("Error updating {} {}: {status}", write.resource.kind, write.name));
        }
    }

    fn report_stuck(&self, now: Duration) {
        let why = "its writes do not end; check the webhooks that they pass, and the load of the servers";
        for key in self.slots.older_than(STUCK_AFTER, now) {
            self.stuck.failed(&key.to_string(), &why);
            self.warn(key, STUCK, why.to_owned());
        }
    }

    fn warn(&self, key: &Key, reason: &'static str, message: String) {
        if let Some(regarding) = object_of(&self.watches, &self.performer.following.caches(), key) {
            self.recorder.record(&Note { regarding, warning: true, reason, message });
        }
    }
}

async fn until(clock: Clock, due: Option<Duration>) {
    match due {
        Some(due) => sleep_until(clock.instant(due)).await,
        None => std::future::pending().await,
    }
}
