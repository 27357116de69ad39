//! The steps that all writes share: their preconditions, their admission, and the value that they store.

use crate::admission::caller::Caller;
use crate::admission::dynamic::Review;
use crate::admission::{self, AdmissionRequest, Change, reserve};
use crate::core::Core;
use crate::request::body::Expected;
use crate::request::route::Target;
use crate::storage::keys;
use crate::storage::stored::{Stored, with_ownership};
use crate::txn::pending::PendingTxn;
use ::admission::Operation;
use api::{Resource, Status};
use bytes::Bytes;
use serde_json::Value;
use std::borrow::Cow;
use store::mvcc::Tree;

/// One attempt to decide a write.
#[derive(Clone, Copy)]
pub struct Attempt<'a> {
    pub core: &'a Core,
    /// The snapshot on which the write is decided.
    pub tree: &'a Tree,
    pub target: &'a Target,
    pub caller: &'a Caller<'a>,
    pub dry_run: bool,
}

impl<'a> Attempt<'a> {
    /// Begins a transaction that is conditional on the current admission rules. Also returns the review by webhooks and
    /// policies, if any of them can match.
    ///
    /// # Errors
    /// The definition of a custom kind has changed, or forbids the write.
    pub fn begin(self, operation: Operation) -> Result<(PendingTxn, Option<Box<Review<'a>>>), Status> {
        let catalog = self.core.catalogs.at(self.tree);
        let mut txn = PendingTxn::new();
        if let Some(custom) = &self.target.custom {
            let about = (&*self.target.resource, &*self.target.name);
            custom.enter(&catalog, about, operation == Operation::Create, &mut txn)?;
        }
        if self.caller.reviews.is_some() {
            // A lagging server must not store an object that a new webhook or policy would refuse.
            txn.expect_nothing_newer(keys::ADMISSION, self.tree.revision());
        }
        Ok((txn, Review::of(self, catalog, operation)?))
    }

    /// Like [`Self::begin`], but for a subresource whose body has its own kind, such as a Binding. Completes the
    /// review, and returns the body as mutated by webhooks.
    ///
    /// # Errors
    /// A webhook or policy refuses the request.
    pub async fn begin_subresource<'b>(
        self,
        operation: Operation,
        kind: &'a Resource,
        body: &'b Value,
    ) -> Result<(PendingTxn, Cow<'b, Value>), Status> {
        let (txn, review) = self.begin(operation)?;
        let Some(mut review) = review else { return Ok((txn, Cow::Borrowed(body))) };
        review.expected = Expected::object(kind);
        let body = Box::pin(review.complete(Some(body.clone()), None)).await?;
        Ok((txn, Cow::Owned(body.unwrap_or_default())))
    }

    /// Runs the built-in admission checks. Returns warnings for the client.
    ///
    /// # Errors
    /// 403 if the write is refused.
    pub fn admit(
        self,
        old: Option<&Stored>,
        new: Option<&Stored>,
        txn: &mut PendingTxn,
    ) -> Result<Vec<String>, Status> {
        let Self { core, tree, target, caller, .. } = self;
        let request = AdmissionRequest { core, tree, target, user: caller.user, reviews: caller.reviews };
        txn.from_reserve = reserve::allows(&request, Change { old, new });
        admission::validate(&request, Change { old, new }, txn)
    }

    /// Encodes an object, given in the version of the target, for the store.
    ///
    /// # Errors
    /// 500 if a custom object cannot be converted.
    pub async fn stored_value(self, object: &Stored) -> Result<Bytes, Status> {
        let Some(custom) = &self.target.custom else { return Ok(object.value().clone()) };
        let kind = &custom.kind;
        let converted = self.core.convert_one(kind, object.read()?, &kind.definition.storage_version).await?;
        Ok(with_ownership(kind.document(converted), object.ownership()))
    }

    /// Returns the key of the target.
    pub fn key(self) -> Bytes {
        keys::object(&self.target.resource, &self.target.namespace, &self.target.name)
    }
}
