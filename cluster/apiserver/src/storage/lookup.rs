//! Lookups of objects in a tree of the store. For Secrets, use [`super::encryption::Encryption`] instead.

use crate::storage::keys;
use crate::storage::stored::Stored;
use api::codec::Document;
use api::{ObjectExt, Resource, Status};
use std::sync::Arc;
use store::mvcc::{Span, Tree};

/// Returns an object by its name.
pub fn object(tree: &Tree, resource: &Arc<Resource>, namespace: &str, name: &str) -> Option<Stored> {
    tree.get(&keys::object(resource, namespace, name)).map(|kv| Stored::of(resource, kv))
}

/// Returns the objects of a collection, in order of namespace and name. An empty namespace means all namespaces.
pub fn objects(tree: &Tree, resource: &Arc<Resource>, namespace: &str) -> Vec<Stored> {
    let (first, end) = keys::collection(resource, namespace);
    tree.latest(&Span::new(first, end)).map(|version| Stored::of(resource, &version.kv)).collect()
}

/// Parses an object of a built-in kind, with its version.
///
/// # Errors
/// 404 if there is none, 500 if it cannot be parsed.
pub fn typed<T: Document>(tree: &Tree, namespace: &str, name: &str) -> Result<T, Status> {
    let resource = T::resource();
    object(tree, resource, namespace, name).ok_or_else(|| Status::not_found(resource, name))?.typed()
}
