//! The order of mutating policies and webhooks, with reinvocation.
//!
//! The policies run first, and then each webhook once, in order. If a policy has patched the object or a webhook has
//! changed it, there is a second round: the built-in mutations run again, then the policies, and then each webhook with
//! `reinvocationPolicy: IfNeeded` whose output has since been changed.

use crate::request::{Objects, Request};
use crate::webhook::{MatchedWebhook, Webhook};
use api::Status;
use serde_json::Value;

/// The progress of a request through the mutating policies and webhooks.
#[derive(Debug)]
pub struct Mutation<'a> {
    webhooks: Vec<(&'a Webhook, Output)>,
    has_policies: bool,
    /// True until the policies have run in this round.
    awaits_policies: bool,
    /// Index of the next webhook to consider.
    next: usize,
    round: Round,
    /// The object at the last step, for detecting changes.
    seen: Option<Value>,
    /// Index of the webhook that has been called since the last step.
    called: Option<usize>,
}

/// The next step of a request's mutation.
#[derive(Clone, Copy, Debug)]
pub enum Step<'a> {
    /// Run a round of [`Patching`](crate::Patching). If a patch succeeds, report it with [`Mutation::patched`].
    Policies,
    /// Call this webhook. If a call was sent, whatever its outcome, report it with [`Mutation::called`].
    Webhook(MatchedWebhook<'a>),
    /// Run the built-in mutations again, so that they apply to the fields that policies and webhooks have added.
    BuiltIn,
    /// The object is final.
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Round {
    First { changed: bool },
    Second,
}

/// The state of the object that a webhook returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Output {
    NotCalled,
    Current,
    Changed,
}

impl<'a> Mutation<'a> {
    pub(crate) fn new(webhooks: Vec<&'a Webhook>, has_policies: bool) -> Self {
        let webhooks = webhooks.into_iter().map(|webhook| (webhook, Output::NotCalled)).collect();
        Self {
            webhooks,
            has_policies,
            awaits_policies: has_policies,
            next: 0,
            round: Round::First { changed: false },
            seen: None,
            called: None,
        }
    }

    /// Returns the next step. `objects` are in the version of the request, with the changes of all earlier steps.
    ///
    /// # Errors
    /// A webhook selects namespaces and that of the request does not exist, or its selector is invalid.
    pub fn next(&mut self, request: &Request<'a>, objects: Objects<'_>) -> Result<Step<'a>, Status> {
        self.detect_changes(objects.object);
        let step = self.advance(request, objects)?;
        if self.seen.is_none() && !matches!(step, Step::Done) {
            self.seen = objects.object.cloned();
        }
        Ok(step)
    }

    /// Records that the webhook of the last step was called, and not skipped for its match conditions.
    pub fn called(&mut self) {
        self.called = self.next.checked_sub(1);
    }

    /// Records that a policy has patched the object. As upstream, that counts even if the object is the same.
    pub fn patched(&mut self) {
        if self.round != Round::Second {
            self.round = Round::First { changed: true };
        }
    }

    fn detect_changes(&mut self, object: Option<&Value>) {
        if self.seen.take_if(|seen| Some(&*seen) != object).is_some() {
            self.patched();
            for (_, output) in self.webhooks.iter_mut().filter(|(_, output)| *output == Output::Current) {
                *output = Output::Changed;
            }
        }
        if let Some((_, output)) = self.called.take().and_then(|index| self.webhooks.get_mut(index)) {
            *output = Output::Current;
        }
    }

    fn advance(&mut self, request: &Request<'a>, objects: Objects<'_>) -> Result<Step<'a>, Status> {
        if std::mem::take(&mut self.awaits_policies) {
            return Ok(Step::Policies);
        }
        while let Some(&(webhook, output)) = self.webhooks.get(self.next) {
            self.next += 1;
            let is_due = self.round != Round::Second || (webhook.reinvocable && output == Output::Changed);
            if is_due && let Some(matched) = webhook.matches(request, objects)? {
                return Ok(Step::Webhook(matched.at((self.round == Round::Second).into(), self.next - 1)));
            }
        }
        match self.round {
            Round::First { changed: true } => {
                (self.round, self.next, self.awaits_policies) = (Round::Second, 0, self.has_policies);
                Ok(Step::BuiltIn)
            }
            Round::First { changed: false } | Round::Second => Ok(Step::Done),
        }
    }
}
