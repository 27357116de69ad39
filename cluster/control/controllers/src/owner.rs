//! Ownership: an owner adopts objects that match its selector and have no controller, and releases its own objects that
//! no longer match. Upstream's `ControllerRefManager`.

use crate::fields::patch_metadata;
use api::meta::v1::OwnerReference;
use api::{Object, ObjectExt, ObjectMeta};
use client::{Caches, Key, Write};
use std::sync::Arc;

/// The result of [`claim`].
pub struct Claims<T> {
    /// The owner's objects, including those about to be adopted.
    pub own: Vec<Arc<T>>,
    /// The writes that adopt and release objects.
    pub writes: Vec<Write>,
}

/// Finds the objects in the owner's namespace that belong to it, and plans to adopt and to release objects. Considers
/// only objects for which `among` is true.
///
/// An owner that is being deleted neither adopts nor releases. Before it adopts, the plan has to make sure that the
/// owner still exists and is not being deleted: the first write is an empty patch of the owner that fails unless the
/// store has the version that was read. Upstream reads the owner past its cache for that. Without it, an owner that was
/// deleted with its dependents orphaned would take them back.
pub fn claim<O: Object, T: Object>(
    caches: &Caches,
    owner: &O,
    among: impl Fn(&T) -> bool,
    matches: impl Fn(&T) -> bool,
) -> Claims<T> {
    let mut claims = Claims { own: Vec::new(), writes: Vec::new() };
    let namespace = owner.namespace();
    for object in caches.controlled::<T>(owner.uid()).filter(|object| object.namespace() == namespace && among(object))
    {
        if matches(object) {
            claims.own.push(object.clone());
        } else if !owner.is_terminating() {
            mark::sometimes!("a controller releases an object that matches no more");
            let others = object.owners().iter().filter(|other| other.uid != owner.uid());
            claims.writes.push(change(&**object, Some(others.cloned().collect())).independent());
        }
    }
    if owner.is_terminating() {
        return claims;
    }
    let orphans = caches.adoptable::<T, O>(owner);
    let adopted = orphans.filter(|object| !object.is_terminating() && among(object) && matches(object));
    for (index, object) in adopted.enumerate() {
        mark::sometimes!("a controller adopts an orphan");
        if index == 0 {
            claims.writes.insert(0, change(owner, None));
        }
        let others = object.owners().iter().filter(|other| other.uid != owner.uid());
        let owners = others.cloned().chain([owner.controller_ref()]).collect();
        claims.writes.push(change(&**object, Some(owners)).independent());
        claims.own.push(object.clone());
    }
    claims
}

/// Returns the keys of the objects of kind `O` to reconcile after a change of an object: its controller, or all that
/// might adopt it if it has none.
pub fn keys<T: Object, O: Object>(caches: &Caches, object: &T, matches: impl Fn(&O, &T) -> bool) -> Vec<Key> {
    match object.controller() {
        Some(owner) if owner.kind == O::KIND && owner.api_version == O::API_VERSION => {
            vec![Key::new(object.namespace(), &owner.name)]
        }
        Some(_) => Vec::new(),
        None => {
            let owners = caches.selecting::<O>(object.namespace(), object.labels());
            owners.filter(|owner| matches(owner, object)).map(|owner| Key::of(&**owner)).collect()
        }
    }
}

/// Returns the object of kind `O` that controls `object`, if it exists and has the UID in the reference.
pub fn of<'a, O: Object, T: Object>(caches: &'a Caches, object: &T) -> Option<&'a Arc<O>> {
    let reference = object.controller()?;
    if reference.kind != O::KIND || reference.api_version != O::API_VERSION {
        return None;
    }
    let owner = caches.get::<O>(object.namespace(), &reference.name)?;
    (owner.uid() == reference.uid).then_some(owner)
}

/// Returns the metadata of a new object that `owner` controls, with the labels and annotations of a template.
pub(crate) fn dependent<O: Object>(owner: &O, name: String, template: Option<&ObjectMeta>) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(owner.namespace().to_owned()),
        labels: template.and_then(|template| template.labels.clone()),
        annotations: template.and_then(|template| template.annotations.clone()),
        owner_references: Some(vec![owner.controller_ref()]),
        ..ObjectMeta::default()
    }
}

fn change<T: Object>(object: &T, owner_references: Option<Vec<OwnerReference>>) -> Write {
    patch_metadata(object, ObjectMeta { owner_references, ..ObjectMeta::default() })
}
