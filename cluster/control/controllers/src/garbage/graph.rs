//! Owners and dependents of an object, as far as the caches know them.

use api::ObjectMeta;
use api::meta::v1::OwnerReference;
use api::resource::Resource;
use client::{Caches, Premise};
use std::sync::Arc;

/// Finalizer of an object that waits until its blocking dependents are deleted.
pub(crate) const FOREGROUND: &str = "foregroundDeletion";
/// Finalizer of an object whose dependents stay and lose their reference to it.
pub(crate) const ORPHAN: &str = "orphan";

/// An object of any kind.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub resource: &'a Arc<Resource>,
    pub metadata: &'a ObjectMeta,
}

impl<'a> Item<'a> {
    pub(super) fn uid(self) -> &'a str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    pub(super) fn namespace(self) -> &'a str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(super) fn name(self) -> &'a str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub(super) fn version(self) -> &'a str {
        self.metadata.resource_version.as_deref().unwrap_or_default()
    }

    /// Returns its version as a revision of the store. An invalid version counts as later than any cache.
    pub(super) fn revision(self) -> i64 {
        self.version().parse().unwrap_or(i64::MAX)
    }

    pub(super) fn owners(self) -> &'a [OwnerReference] {
        self.metadata.owner_references.as_deref().unwrap_or_default()
    }

    pub(super) fn has_finalizer(self, finalizer: &str) -> bool {
        self.metadata.finalizers.iter().flatten().any(|held| held == finalizer)
    }

    pub(super) fn is_terminating(self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Returns whether the object waits for its dependents to be deleted.
    pub(super) fn waits_for_dependents(self) -> bool {
        self.is_terminating() && self.has_finalizer(FOREGROUND)
    }
}

/// State of an owner that a reference names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// The owner exists, and does not wait for its dependents.
    Solid,
    /// The owner does not exist any more.
    Absent,
    /// The owner is being deleted and waits for its dependents.
    Waiting,
    /// The owner is not in the cache, but the cache may be older than the reference.
    Unsure,
    /// The owner's kind is not served here or has not been listed yet, so nothing is known about it.
    Foreign,
    /// The owner cannot own the dependent: it is in another namespace, or namespaced while the dependent is
    /// cluster-scoped.
    Misplaced,
}

/// Returns the state of an owner of `item`.
///
/// An owner is absent only if the cache of its kind is at least as new as the dependent. The reference names a UID that
/// the API server had assigned before, and UIDs are never used again. In an older cache the owner may just not have
/// arrived yet.
pub(super) fn owner(caches: &Caches, item: Item<'_>, reference: &OwnerReference) -> Owner {
    let Some(resource) = resource_of(caches, reference) else {
        // A CRD is deleted right after its objects, long before all of their dependents are.
        let deleted_in = caches.deleted_owner_namespace(&reference.uid);
        if deleted_in.is_some_and(|namespace| namespace.is_empty() || namespace == item.namespace()) {
            mark::sometimes!("a deleted owner's kind is no longer served");
            return Owner::Absent;
        }
        return Owner::Foreign;
    };
    if resource.namespaced && !item.resource.namespaced {
        return Owner::Misplaced;
    }
    let known = caches.revision(resource);
    // A namespaced owner has to be in the dependent's own namespace, even if its name and UID exist elsewhere.
    let namespace = if resource.namespaced { item.namespace() } else { "" };
    let found = caches.metadata_of(resource, namespace, &reference.name).map(|metadata| Item { resource, metadata });
    match found.filter(|found| found.uid() == reference.uid) {
        Some(owner) if owner.waits_for_dependents() => Owner::Waiting,
        Some(_) => Owner::Solid,
        None if known == 0 => Owner::Foreign,
        None if known < item.revision() => Owner::Unsure,
        None if resource.namespaced && caches.has_uid(resource, &reference.uid) => Owner::Misplaced,
        None => Owner::Absent,
    }
}

/// Returns what the API has to confirm before `item` loses an owner in this state. An owner whose kind is no longer
/// served cannot be read, but its deletion was observed.
pub(super) fn premise(caches: &Caches, item: Item<'_>, reference: &OwnerReference, owner: Owner) -> Option<Premise> {
    let resource = resource_of(caches, reference)?;
    let namespace = if resource.namespaced { item.namespace() } else { "" };
    match owner {
        Owner::Absent => Some(Premise::gone(resource, namespace, &reference.name, &reference.uid)),
        Owner::Waiting => {
            Some(Premise::unchanged_metadata(resource, caches.metadata_of(resource, namespace, &reference.name)?))
        }
        Owner::Solid | Owner::Unsure | Owner::Foreign | Owner::Misplaced => None,
    }
}

/// Returns the kind that a reference names, if it is watched.
pub(super) fn resource_of<'a>(caches: &'a Caches, reference: &OwnerReference) -> Option<&'a Arc<Resource>> {
    let group = reference.api_version.split_once('/').map_or("", |(group, _)| group);
    caches.resource(group, &reference.kind)
}

/// Returns the objects that name `item` as an owner and may do so, sorted by kind, namespace and name.
pub(super) fn dependents<'a>(caches: &'a Caches, item: Item<'a>) -> impl Iterator<Item = Item<'a>> {
    let all = caches.owned(item.uid()).map(|(resource, metadata)| Item { resource, metadata });
    all.filter(move |dependent| !item.resource.namespaced || dependent.namespace() == item.namespace())
}

/// Returns whether the dependent blocks the deletion of its owner.
pub(super) fn blocks(dependent: Item<'_>, owner: Item<'_>) -> bool {
    let of = |reference: &&OwnerReference| reference.uid == owner.uid();
    dependent.owners().iter().filter(of).any(|reference| reference.block_owner_deletion == Some(true))
}

/// Returns the kinds that may have dependents of `item` and whose caches are older than `item`.
pub(super) fn behind(caches: &Caches, item: Item<'_>) -> Vec<Arc<Resource>> {
    caches.behind(item.revision(), |resource| {
        super::may_own(resource) && (resource.namespaced || !item.resource.namespaced)
    })
}
