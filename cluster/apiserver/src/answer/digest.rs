//! Digests of collections, by which an informer learns that its cache fits a restarted server without listing again.
//!
//! A watch without selectors that has the parameter `digestAt=REVISION` gets the header `Seaworthy-Digest`, unless this
//! server lacks that revision. The digest is the wrapping sum of [`rt::hash::seed`] of `NAMESPACE/NAME@VERSION` for
//! each object, or of `NAME@VERSION` for cluster-scoped ones.

use crate::request::query::ListOptions;
use crate::request::route::Target;
use crate::request::shares::Steps;
use crate::storage::keys;
use http::HeaderName;
use std::io::Write;
use store::mvcc::{Span, Tree};

pub(super) const HEADER: HeaderName = HeaderName::from_static("seaworthy-digest");

/// Returns the digest that a watch asks for, if there is one.
pub(super) async fn of(tree: Tree, target: &Target, options: &ListOptions) -> Option<u64> {
    let revision = options.digest_at.filter(|revision| *revision > 0 && options.selects_all())?;
    let (prefix, _) = keys::collection(&target.resource, "");
    let (first, end) = keys::collection(&target.resource, &target.namespace);
    let span = Span::new(first, end);
    let kvs: Box<dyn Iterator<Item = &store::KeyValue> + Send> = Box::new(tree.at(&span, revision).ok()?);
    let mut steps = Steps::default();
    let mut text = Vec::new();
    let mut digest = 0_u64;
    for kv in kvs {
        text.clear();
        text.extend_from_slice(&kv.key[prefix.len()..]);
        write!(text, "@{}", kv.mod_revision).expect("writing to memory cannot fail");
        digest = digest.wrapping_add(rt::hash::seed(&text));
        steps.pass(kv.key.len()).await;
    }
    Some(digest)
}
