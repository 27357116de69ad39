//! The interface between the controllers and their shell.

use api::core::v1::ObjectReference;
use api::{Object, ObjectExt, Resource};
use client::plan::reference;
use client::{Caches, Now, Premise, Write};
use cloud::{Change, Cloud, Error};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A cloud controller. Losing its state, as at a change of leader, only delays it.
pub(crate) trait Controller: Send + Sync {
    const NAME: &'static str;

    /// The cloud's resources that its plans depend on.
    type Listing: Send + Sync;

    /// Returns the kinds that its plans read.
    fn kinds() -> Vec<&'static Arc<Resource>>;

    /// Returns the reasons to list the cloud soon.
    fn demand(&self, caches: &Caches) -> Demand;

    /// Reads the cloud.
    fn list(&self, cloud: &dyn Cloud, caches: &Caches) -> impl Future<Output = Result<Self::Listing, Error>> + Send;

    /// Adds the next steps to `plan`. They are independent, and any of them may be skipped.
    fn plan(&mut self, caches: &Caches, listing: &Self::Listing, plan: &mut Plan);

    /// Checks again what a destructive change needs from neither the API's objects nor the cloud.
    fn still_allows(&self, _change: &Change, _listing: &Self::Listing) -> impl Future<Output = bool> + Send {
        async { true }
    }

    /// Records the outcome of a change.
    fn record_outcome(&mut self, _change: &Change, _error: Option<&Error>, _now: Duration) {}
}

/// The inputs that trigger a round whenever they change.
#[derive(Default, PartialEq)]
pub(crate) struct Demand {
    /// The objects that wait for the cloud. They get an event if it cannot be listed.
    pub waiting: Vec<ObjectReference>,
    /// Other inputs of the plan.
    pub inputs: Vec<String>,
}

/// The steps of one round, and the conditions that it found.
pub(crate) struct Plan {
    /// The current time. Its monotonic part advances only while listings succeed, so an outage or a pause does not add
    /// to the duration of a condition.
    pub now: Now,
    pub steps: Vec<Step>,
    /// The conditions for `seaworthy status`.
    pub problems: Vec<String>,
    /// True if the next round is due after [`Timing::poll`](crate::Timing::poll) at the latest.
    pub polls: bool,
    /// The start of each condition of the previous round.
    earlier: BTreeMap<String, Duration>,
    conditions: BTreeMap<String, Duration>,
}

/// An action, with the object that gets its events.
pub(crate) struct Step {
    pub regarding: ObjectReference,
    pub action: Action,
    /// Reason of the warning if it fails.
    pub failure: &'static str,
    /// Reason and message of the event if it succeeds.
    pub success: Option<(&'static str, String)>,
    /// The objects besides `regarding` that a destructive change depends on.
    pub premises: Vec<Premise>,
}

pub(crate) enum Action {
    Write(Write),
    Change(Change),
    Warn(String),
}

impl Plan {
    pub(crate) fn new(now: Now) -> Self {
        let (steps, problems, earlier, conditions) = Default::default();
        Self { now, steps, problems, polls: false, earlier, conditions }
    }

    /// Begins the next round.
    pub(crate) fn restart(&mut self, now: Now) {
        *self = Self { earlier: std::mem::take(&mut self.conditions), ..Self::new(now) };
    }

    /// Returns an empty plan for the same moment, which knows since when the conditions hold.
    pub(crate) fn repeat(&self) -> Self {
        Self { earlier: self.conditions.clone(), ..Self::new(self.now) }
    }

    /// Records that a condition holds, and returns how long it has held in every round.
    pub(crate) fn lasted(&mut self, condition: &str, subject: &str) -> Duration {
        self.polls = true;
        self.lasted_idly(condition, subject)
    }

    /// Like [`Self::lasted`], for a condition that is no reason to poll.
    pub(crate) fn lasted_idly(&mut self, condition: &str, subject: &str) -> Duration {
        let key = format!("{condition} {subject}");
        let since = self.earlier.get(&key).copied().unwrap_or(self.now.monotonic);
        self.conditions.insert(key, since);
        self.now.monotonic.saturating_sub(since)
    }

    pub(crate) fn write<T: Object>(&mut self, object: &T, write: Write) -> &mut Step {
        self.push(reference(object), "FailedUpdate", Action::Write(write))
    }

    pub(crate) fn change(&mut self, regarding: &ObjectReference, failure: &'static str, change: Change) -> &mut Step {
        self.push(regarding.clone(), failure, Action::Change(change))
    }

    pub(crate) fn warn(&mut self, regarding: &ObjectReference, reason: &'static str, message: impl Into<String>) {
        self.push(regarding.clone(), reason, Action::Warn(message.into()));
    }

    /// Reports a condition that lasts until an administrator acts, as a warning and in `seaworthy status`.
    pub(crate) fn problem(&mut self, reason: &'static str, message: String) {
        self.warn(&cluster(), reason, message.clone());
        self.problems.push(message);
    }

    fn push(&mut self, regarding: ObjectReference, failure: &'static str, action: Action) -> &mut Step {
        let index = self.steps.len();
        self.steps.push(Step { regarding, action, failure, success: None, premises: Vec::new() });
        &mut self.steps[index]
    }
}

impl Step {
    /// Sets the event for its success.
    pub(crate) fn announce(&mut self, reason: &'static str, message: impl Into<String>) {
        self.success = Some((reason, message.into()));
    }

    /// Makes the step depend on the cached state of an object, which may be its absence.
    pub(crate) fn rests_on<T: Object>(&mut self, caches: &Caches, namespace: &str, name: &str) {
        let version = caches.get::<T>(namespace, name).map(|object| object.resource_version().to_owned());
        self.premises.push(Premise::at_version(T::resource(), namespace, name, version));
    }

    /// Returns a string that identifies the step across rounds.
    pub(crate) fn key(&self) -> String {
        match &self.action {
            Action::Write(write) => write.to_string(),
            Action::Change(change) => format!("{change:?}"),
            Action::Warn(message) => {
                format!("{} {}: {message}", self.failure, self.regarding.uid.as_deref().unwrap_or_default())
            }
        }
    }
}

/// Returns the subject of events that concern no single object: the controllers' Lease.
pub(crate) fn cluster() -> ObjectReference {
    let [api_version, kind, namespace, name] =
        ["coordination.k8s.io/v1", "Lease", "kube-system", crate::LEASE].map(|text| Some(text.to_owned()));
    ObjectReference { api_version, kind, namespace, name, ..ObjectReference::default() }
}
