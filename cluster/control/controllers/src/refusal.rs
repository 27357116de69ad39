//! Reports on an object's owner why the API server refused to create or delete it, for example because of a quota.

use api::{Object, Status};
use client::{Caches, Controller, Key, Now, Plan, Verb, Watch, Write};
use std::collections::BTreeMap;
use std::marker::PhantomData;

/// A refused create or delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// `FailedCreate` or `FailedDelete`.
    pub reason: &'static str,
    pub message: String,
}

impl Failure {
    /// Returns `None` for other writes, and in a namespace that is being deleted, where refusals are expected.
    pub(crate) fn of(write: &Write, status: &Status) -> Option<Self> {
        let causes = status.details.causes.as_deref().unwrap_or_default();
        if causes.iter().any(|cause| cause.reason.as_deref() == Some("NamespaceTerminating")) {
            return None;
        }
        match write.verb {
            Verb::Create { .. } => Some(Self { reason: "FailedCreate", message: format!("Error creating: {status}") }),
            Verb::Delete { .. } => Some(Self { reason: "FailedDelete", message: format!("Error deleting: {status}") }),
            Verb::Update { .. } | Verb::Patch { .. } | Verb::CreateSubresource { .. } => None,
        }
    }
}

/// Wraps a controller whose keys are objects of `T`, so that its refused creates and deletes become Events on them.
pub(crate) fn reported<T: Object>(controller: impl Controller) -> Box<dyn Controller> {
    Box::new(Reported::<T> { controller: Box::new(controller), failures: BTreeMap::new(), kind: PhantomData })
}

struct Reported<T> {
    controller: Box<dyn Controller>,
    /// Each entry lasts until the next reconcile of its key.
    failures: BTreeMap<Key, Failure>,
    kind: PhantomData<fn() -> T>,
}

impl<T: Object> Controller for Reported<T> {
    fn name(&self) -> &'static str {
        self.controller.name()
    }

    fn watches(&self) -> Vec<Watch> {
        self.controller.watches()
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        let mut plan = self.controller.reconcile(caches, key, now);
        if let (Some(failure), Some(owner)) = (self.failures.remove(key), caches.get::<T>(&key.namespace, &key.name)) {
            plan.saw_failure(&**owner, failure.reason, failure.message);
        }
        plan
    }

    fn refused(&mut self, key: &Key, write: &Write, status: &Status) {
        self.failures.extend(Failure::of(write, status).map(|failure| (key.clone(), failure)));
    }

    fn restart(&mut self) {
        self.failures.clear();
        self.controller.restart();
    }
}
