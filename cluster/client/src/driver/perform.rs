//! Performs one plan: the check of its premises, its writes, the wait for the caches, and its reads.

use crate::barrier::{Barrier, Done, Failure, Seen};
use crate::cache::Caches;
use crate::client::Client;
use crate::controller::Key;
use crate::error::is_refusal;
use crate::events::Recorder;
use crate::fence::Rounds;
use crate::informer::Following;
use crate::plan::{Answers, Plan};
use crate::premise::{Premise, Premises};
use crate::queue::Outcome;
use crate::reader::Reader;
use crate::slow_start::SlowStart;
use crate::write::{Verb, Write};
use api::Status;
use mark::sometimes;
use rt::contain::Panic;
use rt::time::timeout;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time that a plan waits for caches to catch up. While it waits, it occupies a slot that other keys need.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum requeue delay, so that a delay of zero does not cause a busy loop.
const MIN_REQUEUE_DELAY: Duration = Duration::from_millis(1);

/// The parts that the plans of a term share.
pub(super) struct Performer {
    pub(super) client: Client,
    pub(super) following: Following,
    rounds: Arc<Rounds>,
    slow_start: SlowStart,
    reader: Reader,
    premises: Premises,
}

/// A plan with the key for which it was made.
pub(super) struct Planned {
    pub(super) key: Key,
    pub(super) plan: Plan,
    /// The state of the key's own object, if the plan deletes others.
    pub(super) basis: Option<Premise>,
}

impl Performer {
    pub(super) fn new(client: Client, following: Following) -> Self {
        let (reader, premises) = (Reader::new(&client), Premises::new(client.clone()));
        Self { reader, premises, client, following, rounds: Arc::default(), slow_start: SlowStart::new() }
    }

    /// Performs a plan's writes until one fails, and waits until everything that was written is in the caches.
    pub(super) async fn perform(&self, controller: &'static str, planned: Planned, recorder: &Recorder) -> Settled {
        let key = planned.key.clone();
        let work = pin!(self.perform_uncontained(controller, planned, recorder));
        let settled = rt::contain::wait(&key.namespace, &key.name, work).await;
        settled.unwrap_or_else(|panic| Settled { panic: Some(panic), ..Settled::new(key, Outcome::Failed) })
    }

    async fn perform_uncontained(&self, controller: &'static str, planned: Planned, recorder: &Recorder) -> Settled {
        let (Self { following, slow_start, premises, .. }, Planned { key, plan, basis }) = (self, planned);
        let random = rt::random::stream("barrier");
        let mut barrier = Barrier::new(self.client.clone(), Arc::clone(&self.rounds), following.clone(), random);
        let name = key.to_string();
        let mut settled = Settled::new(key, after(&plan));
        let send = |index: usize| {
            let (barrier, name, write) = (barrier.fork(), name.as_str(), &plan.writes[index]);
            async move {
                premises.confirm(&write.premises).await?;
                mark::effect(controller, name, index as u64, true);
                let result = barrier.perform(write).await;
                mark::effect(controller, name, index as u64, false);
                result
            }
        };
        let mut seen: Vec<Seen> = Vec::new();
        let results = match premises.confirm(basis.as_slice()).await {
            Ok(()) => slow_start.perform(&plan.writes, send).await,
            Err(failure) => vec![(0, Err(failure))],
        };
        for (index, result) in results {
            seen.extend(settled.record(&plan.writes[index], result));
        }
        let whole = matches!(settled.outcome, Outcome::Done(_) | Outcome::Again) && !settled.stale;
        if whole {
            plan.notes.iter().for_each(|note| recorder.record(note));
        }
        if !settled.stale {
            barrier.wait(&seen).await;
        }
        // A relist reports no change for an object that was created and deleted in between.
        if whole && plan.writes.iter().any(|write| has_vanished(write, &following.caches())) {
            sometimes!("a created object is gone before its plan ends");
            settled.outcome = Outcome::Again;
        }
        // After a refused write, the key is reconciled again later anyway.
        if whole && !plan.needs.is_empty() && timeout(CATCH_UP_TIMEOUT, following.catch_up(&plan.needs)).await.is_ok() {
            settled.outcome = Outcome::Again;
        }
        if whole {
            for path in plan.reads {
                let answer = self.reader.read(&path).await;
                settled.answers.insert(path, answer);
                settled.outcome = Outcome::Again;
            }
        }
        settled
    }
}

/// Result of a plan's writes.
pub(super) struct Settled {
    pub(super) key: Key,
    pub(super) outcome: Outcome,
    pub(super) refused: Option<(Write, Box<Status>)>,
    /// The error of a write for which the cluster is at fault.
    pub(super) fault: Option<String>,
    pub(super) answers: Answers,
    pub(super) stale: bool,
    /// Number of created objects, if any write has succeeded.
    pub(super) created: Option<u32>,
    pub(super) panic: Option<Panic>,
}

impl Settled {
    fn new(key: Key, outcome: Outcome) -> Self {
        Self {
            key,
            outcome,
            refused: None,
            fault: None,
            answers: Answers::new(),
            stale: false,
            created: None,
            panic: None,
        }
    }

    /// Records the result of a write, and returns the cache conditions to wait for. If several writes fail, the failure
    /// with the longest backoff wins.
    fn record(&mut self, write: &Write, result: Result<Done, Failure>) -> Vec<Seen> {
        let (outcome, seen) = match result {
            Ok(done) => {
                *self.created.get_or_insert(0) += u32::from(matches!(write.verb, Verb::Create { .. }));
                (if done.again { Outcome::Again } else { self.outcome }, done.seen)
            }
            Err(Failure::Conflict(seen)) => {
                sometimes!("plan meets a conflict");
                (Outcome::Conflict, seen)
            }
            Err(Failure::Refused(status)) => {
                let outcome = if is_refusal(status.code) { Outcome::Failed } else { Outcome::Outage };
                if crate::error::is_fault(&write.resource.kind, &status) {
                    self.fault = Some(status.message.clone());
                }
                if outcome >= self.outcome {
                    self.refused = Some((write.clone(), status));
                }
                (outcome, Vec::new())
            }
            Err(Failure::Unreachable(why)) => {
                self.fault = Some(why);
                (Outcome::Outage, Vec::new())
            }
            Err(Failure::Stale) => {
                self.stale = true;
                return Vec::new();
            }
        };
        self.outcome = self.outcome.max(outcome);
        seen
    }
}

/// Returns whether a write has created an object of a followed kind that the caches lack.
fn has_vanished(write: &Write, caches: &Caches) -> bool {
    matches!(write.verb, Verb::Create { .. })
        && caches.resources().any(|followed| followed.names() == write.resource.names())
        && caches.metadata_of(&write.resource, &write.namespace, &write.name).is_none()
}

/// Returns the outcome of a plan whose writes have all succeeded.
pub(super) fn after(plan: &Plan) -> Outcome {
    Outcome::Done(plan.requeue_after.map(|after| after.max(MIN_REQUEUE_DELAY)))
}
