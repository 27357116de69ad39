//! The result of a decision: writes to perform, and reasons for waiting.

use crate::premise::Premise;
use crate::write::Write;
use api::core::v1::ObjectReference;
use api::{Object, ObjectMeta, Resource};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Work that a controller wants done for one key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Writes in order. The driver performs them one by one unless they are [independent](Write::independent), and
    /// starts none after a failure.
    pub writes: Vec<Write>,
    /// Time after which to reconcile this key again, even if nothing changes.
    pub requeue_after: Option<Duration>,
    /// Kinds whose caches must reach a revision before the next decision. The driver requests that revision instead of
    /// waiting for the next bookmark, and reconciles the key again as soon as they have it.
    pub needs: Vec<(Arc<Resource>, i64)>,
    /// Paths to get after the writes, for data that cannot be watched, such as metrics. The results go to
    /// [`Controller::answered`](crate::Controller::answered), and the key is reconciled again at once.
    pub reads: Vec<String>,
    /// Reasons why the controller is waiting, for reports and debugging.
    pub waiting: Vec<Waiting>,
    /// Events about the writes of this plan. They are sent after the writes, as best effort, and not if a write fails:
    /// the next plan will report them again.
    pub notes: Vec<Note>,
    /// Events about observations that later decisions will not repeat. They are sent even if a write fails.
    pub seen: Vec<Note>,
}

/// The results of a plan's reads, by path: the body, or the reason why there is none.
pub type Answers = BTreeMap<String, Result<Bytes, String>>;

/// The reason why a plan does nothing further.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// The claim with this name, in the object's namespace, has to be gone first.
    ClaimDeletion(String),
    /// The pod with this name uses the claim.
    UsedBy(String),
    /// Any other reason, in a few words: `2 pods are not ready`.
    Other(String),
}

impl std::fmt::Display for Waiting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::ClaimDeletion(claim) => write!(f, "claim {claim} is being deleted"),
            Self::UsedBy(pod) => write!(f, "pod {pod} uses it"),
            Self::Other(reason) => f.write_str(reason),
        }
    }
}

/// An Event to record on an object.
#[derive(Clone, Debug, PartialEq)]
pub struct Note {
    /// The object that the Event is about.
    pub regarding: ObjectReference,
    /// True for the type `Warning`, false for `Normal`.
    pub warning: bool,
    /// Reason in CamelCase, such as `SuccessfulCreate`.
    pub reason: &'static str,
    /// Message of one sentence.
    pub message: String,
}

impl Plan {
    /// Returns a plan that does nothing.
    pub fn nothing() -> Self {
        Self::default()
    }

    /// Returns a plan with a single write.
    pub fn write(write: Write) -> Self {
        Self { writes: vec![write], ..Self::default() }
    }

    /// Returns a plan with these writes.
    pub fn writes(writes: Vec<Write>) -> Self {
        Self { writes, ..Self::default() }
    }

    /// Makes each write [rest on](Write::only_if) a premise.
    pub fn only_if(mut self, premise: &Premise) -> Self {
        self.writes.iter_mut().for_each(|write| write.premises.push(premise.clone()));
        self
    }

    /// Returns whether the plan has no writes.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Requests that the key is reconciled again after `duration` at the latest.
    pub fn requeue(&mut self, duration: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(duration, |already| already.min(duration)));
    }

    /// Adds a reason for waiting.
    pub fn wait(&mut self, why: impl Into<String>) {
        self.waiting.push(Waiting::Other(why.into()));
    }

    /// Records a normal event on `object` about an observation that will not be repeated; see [`Plan::seen`].
    pub fn saw<T: Object>(&mut self, object: &T, reason: &'static str, message: impl Into<String>) {
        self.seen.push(Note::on(object, false, reason, message));
    }

    /// Records a warning on `object` about an observation that will not be repeated, such as a refused write; see
    /// [`Plan::seen`].
    pub fn saw_failure<T: Object>(&mut self, object: &T, reason: &'static str, message: impl Into<String>) {
        self.seen.push(Note::on(object, true, reason, message));
    }

    /// Records a normal event on `object`.
    pub fn note<T: Object>(&mut self, object: &T, reason: &'static str, message: impl Into<String>) {
        self.notes.push(Note::on(object, false, reason, message));
    }

    /// Records a warning on `object`.
    pub fn warn<T: Object>(&mut self, object: &T, reason: &'static str, message: impl Into<String>) {
        self.notes.push(Note::on(object, true, reason, message));
    }
}

impl Note {
    fn on<T: Object>(object: &T, warning: bool, reason: &'static str, message: impl Into<String>) -> Self {
        Self { regarding: reference(object), warning, reason, message: message.into() }
    }
}

/// Returns a reference to an object, as used in Events.
pub fn reference<T: Object>(object: &T) -> ObjectReference {
    reference_to(object.metadata(), T::KIND, T::API_VERSION)
}

pub(crate) fn reference_to(metadata: &ObjectMeta, kind: &str, api_version: &str) -> ObjectReference {
    let some = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    ObjectReference {
        api_version: Some(api_version.to_owned()),
        kind: Some(kind.to_owned()),
        name: some(&metadata.name),
        namespace: some(&metadata.namespace),
        resource_version: some(&metadata.resource_version),
        uid: some(&metadata.uid),
        field_path: None,
    }
}
