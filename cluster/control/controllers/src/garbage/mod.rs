//! Garbage collection: deletes objects whose owners are gone, in the order that the deletion of the owner asked for.
//!
//! ```text
//! any object changes ─▶ candidates for deletion, and owners that wait for it ─▶ a key each, "group/Kind/name"
//!   terminating, finalizer orphan             ─▶ remove it from its dependents' owners, then drop the finalizer
//!   terminating, finalizer foregroundDeletion ─▶ wait until no dependent blocks, then drop the finalizer
//!   no owner left alive                       ─▶ delete, at the UID and version seen
//!   some owners left                          ─▶ remove the others from its owners
//! ```
//!
//! The caches index objects by their owners' UIDs, so the cost of a change does not grow with the cluster.
//!
//! **Invariant:** an object with a live owner is never deleted. An owner counts as absent only in a cache that is at
//! least as new as the dependent (`graph::owner`), the API has to confirm that, and the delete only succeeds for the
//! version that was checked (`a_stale_cache_causes_no_deletion`).

mod graph;

use crate::lag;
use api::ObjectMeta;
use api::meta::v1::OwnerReference;
use api::resource::Resource;
use client::{Caches, Key, Now, Plan, Propagation, Row, Watch, Write};
pub(crate) use graph::{FOREGROUND, ORPHAN};
use graph::{Item, Owner};
use std::sync::Arc;

/// The garbage collector. It has a key for each object that may need attention.
pub const ROW: Row = Row { name: "garbage-collector-controller", watches, reconcile };

/// Limit on dependents that a plan orphans: a plan is a list in memory, and the next one follows at once.
const MAX_ORPHANS_PER_PLAN: usize = 100;

fn watches() -> Vec<Watch> {
    vec![Watch::every(may_own, |caches, resource, metadata| affected_keys(caches, Item { resource, metadata }))]
}

/// Skips Events, as upstream does: they have no owners, and there are many.
fn may_own(resource: &Resource) -> bool {
    resource.names() != ("", "Event")
}

/// Returns the keys to reconcile after a change of `item`, which is given in its state before or after the change.
fn affected_keys(caches: &Caches, item: Item<'_>) -> Vec<Key> {
    let mut keys = Vec::new();
    let now = caches.metadata_of(item.resource, item.namespace(), item.name());
    let now = now.map(|metadata| Item { resource: item.resource, metadata }).filter(|now| now.uid() == item.uid());
    if now.is_some_and(|now| needs_reconcile(caches, now)) {
        keys.push(key_of(item));
    }
    let leaving = now.is_none_or(Item::is_terminating);
    if leaving {
        // This includes dependents in other namespaces, which are kept only while their owner exists.
        let dependents = caches.owned(item.uid()).map(|(resource, metadata)| Item { resource, metadata });
        // The plan of a terminating object does not depend on its owners.
        keys.extend(dependents.filter(|dependent| !dependent.is_terminating()).map(key_of));
    }
    // An owner that waits for its dependents or orphans them is requeued when they change.
    for reference in item.owners() {
        let Some(resource) = graph::resource_of(caches, reference) else { continue };
        let namespace = if resource.namespaced { item.namespace() } else { "" };
        let owner = caches.metadata_of(resource, namespace, &reference.name);
        let owner = owner.map(|metadata| Item { resource, metadata }).filter(|owner| owner.uid() == reference.uid);
        keys.extend(owner.filter(|owner| owner.is_terminating()).map(key_of));
    }
    keys
}

/// Returns whether an object may need reconciling. It does not if all of its owners exist.
fn needs_reconcile(caches: &Caches, item: Item<'_>) -> bool {
    if item.is_terminating() {
        return item.has_finalizer(FOREGROUND) || item.has_finalizer(ORPHAN);
    }
    item.owners().iter().any(|reference| graph::owner(caches, item, reference) != Owner::Solid)
}

fn key_of(item: Item<'_>) -> Key {
    Key::new(item.namespace(), &format!("{}/{}/{}", item.resource.group, item.resource.kind, item.name()))
}

/// Returns the kind and the name that a key contains.
fn parse<'a>(caches: &'a Caches, key: &'a Key) -> Option<(&'a Arc<Resource>, &'a str)> {
    let mut parts = key.name.splitn(3, '/');
    let (group, kind, name) = (parts.next()?, parts.next()?, parts.next()?);
    Some((caches.resource(group, kind)?, name))
}

fn reconcile(caches: &Caches, key: &Key, _now: Now) -> Plan {
    let Some((resource, name)) = parse(caches, key) else { return Plan::nothing() };
    let Some(metadata) = caches.metadata_of(resource, &key.namespace, name) else { return Plan::nothing() };
    plan(caches, Item { resource, metadata })
}

/// Plans what to do about an object.
fn plan(caches: &Caches, item: Item<'_>) -> Plan {
    if item.is_terminating() {
        if item.has_finalizer(ORPHAN) {
            return orphan(caches, item);
        }
        if item.has_finalizer(FOREGROUND) {
            return wait_for_dependents(caches, item);
        }
        return Plan::nothing();
    }
    check_owners(caches, item)
}

/// Removes an object from the owners of its dependents.
fn orphan(caches: &Caches, item: Item<'_>) -> Plan {
    let mut plan = Plan::nothing();
    for dependent in graph::dependents(caches, item).take(rt::knob("orphans per plan", MAX_ORPHANS_PER_PLAN, 1)) {
        let rest = dependent.owners().iter().filter(|reference| reference.uid != item.uid());
        plan.writes.push(set_owners(dependent, rest.cloned().collect()).independent());
    }
    if !plan.is_empty() {
        mark::sometimes!("dependents were orphaned");
        return plan;
    }
    // A dependent that is missed now would be deleted later, against the user's wish.
    release(caches, item, ORPHAN)
}

/// Drops the foreground finalizer once no dependent blocks the deletion.
fn wait_for_dependents(caches: &Caches, item: Item<'_>) -> Plan {
    let blocking = graph::dependents(caches, item).filter(|dependent| graph::blocks(*dependent, item)).count();
    if blocking > 0 {
        // No requeue is needed: each dependent has its own key, and a change of one also reconciles this object.
        let mut plan = Plan::nothing();
        plan.wait(format!("waiting for the deletion of {blocking} dependents"));
        return plan;
    }
    release(caches, item, FOREGROUND)
}

/// Drops a finalizer if the caches of all dependents are at least as new as the object.
fn release(caches: &Caches, item: Item<'_>, finalizer: &str) -> Plan {
    let behind = graph::behind(caches, item);
    if !behind.is_empty() {
        mark::sometimes!("a finalizer waits for caches to catch up");
        return lag::wait_for(behind, item.revision());
    }
    let rest = item.metadata.finalizers.iter().flatten().filter(|held| *held != finalizer).cloned().collect();
    let patch = ObjectMeta { finalizers: Some(rest), ..precondition(item) };
    Plan::write(Write::patch_metadata(item.resource, item.metadata, &patch))
}

/// Deletes an object if all of its owners are gone. If only some are, removes the references to them.
fn check_owners(caches: &Caches, item: Item<'_>) -> Plan {
    let mut plan = Plan::nothing();
    let owners: Vec<(&OwnerReference, Owner)> =
        item.owners().iter().map(|reference| (reference, graph::owner(caches, item, reference))).collect();
    let any = |wanted: &[Owner]| owners.iter().any(|(_, owner)| wanted.contains(owner));
    if any(&[Owner::Misplaced]) {
        // The reference is invalid, which is no reason to delete anything. Upstream does delete if the owner is in
        // another namespace.
        mark::sometimes!("an owner is in the wrong namespace");
        for (owner, _) in owners.iter().filter(|(_, owner)| *owner == Owner::Misplaced) {
            plan.notes.push(client::Note {
                regarding: reference(item),
                warning: true,
                reason: "OwnerRefInvalidNamespace",
                message: format!("ownerRef {} does not exist in namespace {:?}", describe(owner), item.namespace()),
            });
        }
        return plan;
    }
    if any(&[Owner::Unsure]) {
        mark::sometimes!("an owner is not known well enough to be absent");
        let unsure = owners.iter().filter(|(_, owner)| *owner == Owner::Unsure);
        let kinds = unsure.filter_map(|(owner, _)| graph::resource_of(caches, owner)).cloned();
        return lag::wait_for(kinds, item.revision());
    }
    let premises = owners.iter().filter_map(|(reference, owner)| graph::premise(caches, item, reference, *owner));
    if any(&[Owner::Foreign]) {
        // If an owner is deleted before the first list of its kind, no change reports it.
        plan.requeue(lag::POLL);
    }
    if any(&[Owner::Solid, Owner::Foreign]) {
        if any(&[Owner::Absent, Owner::Waiting]) {
            mark::sometimes!("an object keeps some of its owners");
            let stay = |(_, owner): &&(&OwnerReference, Owner)| matches!(owner, Owner::Solid | Owner::Foreign);
            let rest = owners.iter().filter(stay).map(|(reference, _)| (*reference).clone()).collect();
            plan.writes.push(set_owners(item, rest).only_if(premises));
        }
        return plan;
    }
    if owners.is_empty() {
        return plan;
    }
    let has_dependents = graph::dependents(caches, item).next().is_some();
    if any(&[Owner::Waiting]) && has_dependents {
        if graph::dependents(caches, item).any(Item::waits_for_dependents) {
            // Objects that wait for each other in a cycle would never be deleted, so this one stops blocking its
            // owners.
            mark::sometimes!("a circle of owners was cut");
            let unblocked = |reference: &OwnerReference| OwnerReference {
                block_owner_deletion: reference.block_owner_deletion.map(|_| false),
                ..reference.clone()
            };
            let owners: Vec<OwnerReference> = item.owners().iter().map(unblocked).collect();
            if owners != item.owners() {
                plan.writes.push(set_owners(item, owners));
                return plan;
            }
        }
        plan.writes.push(delete(item, Propagation::Foreground).only_if(premises));
        return plan;
    }
    // An existing finalizer determines how the object's own dependents are treated.
    let policy = if item.has_finalizer(ORPHAN) {
        Propagation::Orphan
    } else if item.has_finalizer(FOREGROUND) {
        Propagation::Foreground
    } else {
        Propagation::Background
    };
    plan.writes.push(delete(item, policy).only_if(premises));
    plan
}

/// Deletes the object if it still has the version that was checked. Adding an owner would have changed the version.
fn delete(item: Item<'_>, policy: Propagation) -> Write {
    Write::delete_metadata(item.resource, item.metadata).with_propagation(policy)
}

fn set_owners(item: Item<'_>, owners: Vec<OwnerReference>) -> Write {
    let patch = ObjectMeta { owner_references: Some(owners), ..precondition(item) };
    Write::patch_metadata(item.resource, item.metadata, &patch)
}

fn precondition(item: Item<'_>) -> ObjectMeta {
    ObjectMeta {
        uid: item.metadata.uid.clone(),
        resource_version: item.metadata.resource_version.clone(),
        ..ObjectMeta::default()
    }
}

fn describe(owner: &OwnerReference) -> String {
    format!("[{}/{}, name: {}, uid: {}]", owner.api_version, owner.kind, owner.name, owner.uid)
}

fn reference(item: Item<'_>) -> api::core::v1::ObjectReference {
    let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    api::core::v1::ObjectReference {
        api_version: Some(item.resource.api_version()),
        kind: Some(item.resource.kind.to_string()),
        name: some(item.name()),
        namespace: some(item.namespace()),
        resource_version: some(item.version()),
        uid: some(item.uid()),
        field_path: None,
    }
}

#[cfg(test)]
mod tests;
