//! The cached objects of one kind, with their indexes.

use super::{Id, relations};
use crate::held::{Erased, Held, typed};
use api::apps::v1::{ControllerRevision, ReplicaSet};
use api::core::v1::Pod;
use api::discovery::v1::EndpointSlice;
use imbl::{OrdMap, OrdSet};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) type Iter<'a> = Box<dyn Iterator<Item = &'a Erased> + 'a>;

/// Type-erased objects of one kind.
#[derive(Clone, Default)]
pub(crate) struct Objects {
    pub(super) objects: OrdMap<Id, Erased>,
    /// Ids of objects by the UID of each of their owners, controlling or not. The empty UID has the objects without a
    /// controller.
    owned: Index,
    /// Ids of pods by the name of the node that they are bound to.
    pub(super) bound: Index,
    /// Ids by the [`label_key`] of each label, for the kinds that controllers select.
    pub(super) labelled: Index,
    /// Each of [`relations::keys`] with its object. Most keys have only one, for which an [`Index`] would need a set.
    pub(super) related: OrdSet<(Arc<str>, Id)>,
    pub(super) uids: OrdSet<Arc<str>>,
    pub(super) revision: i64,
}

/// Object ids, indexed by an attribute of the objects.
#[derive(Clone, Default)]
pub(super) struct Index(pub(super) OrdMap<Arc<str>, OrdSet<Id>>);

impl Index {
    fn insert(&mut self, values: impl IntoIterator<Item: AsRef<str>>, id: &Id) {
        for value in values {
            match self.0.get_mut(value.as_ref()) {
                Some(ids) => _ = ids.insert(id.clone()),
                None => _ = self.0.insert(value.as_ref().into(), OrdSet::unit(id.clone())),
            }
        }
    }

    fn remove(&mut self, values: impl IntoIterator<Item: AsRef<str>>, id: &Id) {
        for value in values {
            let Some(ids) = self.0.get_mut(value.as_ref()) else { continue };
            ids.remove(id);
            if ids.is_empty() {
                self.0.remove(value.as_ref());
            }
        }
    }

    pub(super) fn get(&self, value: &str) -> Option<&OrdSet<Id>> {
        self.0.get(value)
    }
}

impl Objects {
    /// Adds an object, replacing any of the same name. Returns the replaced one.
    pub(crate) fn put(&mut self, object: Erased) -> Option<Erased> {
        self.put_as(id_of(object.namespace(), object.name()), object)
    }

    /// Like [`Self::put`], for a caller that has the object's id.
    pub(crate) fn put_as(&mut self, id: Id, object: Erased) -> Option<Erased> {
        let old = self.objects.insert(id.clone(), object.clone());
        // Most changes do not affect owners, so the index stays unchanged.
        let same = old.as_ref().is_some_and(|old| old.owners() == object.owners());
        if !same {
            if let Some(old) = &old {
                self.owned.remove(owner_uids(&**old), &id);
            }
            self.owned.insert(owner_uids(&*object), &id);
        }
        let (old_node, node) = (old.as_deref().and_then(node_of), node_of(&*object));
        if old_node != node {
            self.bound.remove(old_node, &id);
            self.bound.insert(node, &id);
        }
        if old.as_ref().is_none_or(|old| old.metadata().labels != object.metadata().labels) {
            self.labelled.remove(old.as_deref().into_iter().flat_map(label_keys), &id);
            self.labelled.insert(label_keys(&*object), &id);
        }
        self.relate(&id, old.as_deref(), Some(&*object));
        if old.as_ref().is_none_or(|old| old.uid() != object.uid()) {
            if let Some(old) = &old {
                self.uids.remove(old.uid());
            }
            self.uids.insert(object.uid().into());
        }
        old
    }

    /// Removes an object and returns it.
    pub(crate) fn remove(&mut self, id: &Id) -> Option<Erased> {
        let old = self.objects.remove(id)?;
        self.owned.remove(owner_uids(&*old), id);
        self.bound.remove(node_of(&*old), id);
        self.labelled.remove(label_keys(&*old), id);
        self.relate(id, Some(&*old), None);
        self.uids.remove(old.uid());
        Some(old)
    }

    fn relate(&mut self, id: &Id, old: Option<&dyn Held>, new: Option<&dyn Held>) {
        let [old, new] = [old, new].map(|object| object.map(relations::keys).unwrap_or_default());
        if old != new {
            old.into_iter().for_each(|key| _ = self.related.remove(&(key.into(), id.clone())));
            new.into_iter().for_each(|key| _ = self.related.insert((key.into(), id.clone())));
        }
    }

    /// Records that the store is complete up to `revision`.
    pub(crate) fn seen(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
    }

    /// Lowers the revision, before the objects are replaced by those of a cluster that was rolled back.
    pub(crate) fn rewind(&mut self, revision: i64) {
        self.revision = revision;
    }

    pub(super) fn get(&self, namespace: &str, name: &str) -> Option<&Erased> {
        self.objects.get(&(namespace, name) as &dyn Names)
    }

    pub(super) fn all(&self) -> Iter<'_> {
        Box::new(self.objects.values())
    }

    pub(super) fn list(&self, namespace: &str) -> Iter<'_> {
        let from = id_of(namespace, "");
        let namespace = from.0.clone();
        let here = self.objects.range(from..).take_while(move |(id, _)| id.0 == namespace);
        Box::new(here.map(|(_, object)| object))
    }

    pub(super) fn owned(&self, owner_uid: &str) -> Iter<'_> {
        self.with_ids(self.owned.get(owner_uid))
    }

    pub(super) fn bound(&self, node: &str) -> Iter<'_> {
        self.with_ids(self.bound.get(node))
    }

    pub(super) fn labelled(&self, key: &str) -> Iter<'_> {
        self.with_ids(self.labelled.get(key))
    }

    pub(super) fn related(&self, key: &str) -> Iter<'_> {
        let key: Arc<str> = key.into();
        let entries = self.related.range((key.clone(), Id::default())..).take_while(move |entry| entry.0 == key);
        Box::new(entries.filter_map(|(_, id)| self.objects.get(id)))
    }

    /// Returns the objects whose selectors require a subset of `labels`.
    pub(super) fn selecting(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Iter<'_> {
        let mut found = Vec::new();
        let mut pending = vec![(relations::selector_root(namespace), labels.iter())];
        while let Some((selector, mut later)) = pending.pop() {
            let next = self.related.range((Arc::from(&*selector), Id::default())..).next();
            if next.is_some_and(|(key, _)| key.starts_with(&selector)) {
                found.extend(self.related(&selector));
                while let Some(label) = later.next() {
                    pending.push((relations::with_label(&selector, label), later.clone()));
                }
            }
        }
        Box::new(found.into_iter())
    }

    fn with_ids<'a>(&'a self, ids: Option<&'a OrdSet<Id>>) -> Iter<'a> {
        Box::new(ids.into_iter().flatten().filter_map(|id| self.objects.get(id)))
    }

    pub(super) fn controlled(&self, owner_uid: &str) -> Iter<'_> {
        let controller: Arc<str> = owner_uid.into();
        let controlled = move |object: &&Erased| object.controller().is_some_and(|owner| owner.uid == *controller);
        Box::new(self.owned(owner_uid).filter(controlled))
    }

    pub(super) fn orphans(&self, namespace: &str) -> Iter<'_> {
        let from = id_of(namespace, "");
        let namespace = from.0.clone();
        let ids = self.owned.get("").into_iter().flat_map(move |ids| ids.range(from.clone()..));
        let here = ids.take_while(move |id| id.0 == namespace);
        Box::new(here.filter_map(|id| self.objects.get(id)))
    }
}

/// Returns the node of a bound pod, and `None` for any other object.
fn node_of(object: &dyn Held) -> Option<&str> {
    typed::<Pod>(object)?.spec.as_ref()?.node_name.as_deref().filter(|node| !node.is_empty())
}

/// Returns the keys of an object's labels in the index, if its kind has one.
fn label_keys(object: &dyn Held) -> impl Iterator<Item = String> {
    let is_indexed = typed::<Pod>(object).is_some()
        || typed::<ReplicaSet>(object).is_some()
        || typed::<ControllerRevision>(object).is_some()
        || typed::<EndpointSlice>(object).is_some();
    let labels = object.metadata().labels.as_ref().filter(|_| is_indexed);
    labels.into_iter().flatten().map(move |label| label_key(object.namespace(), label))
}

pub(super) fn label_key(namespace: &str, (key, value): (&String, &String)) -> String {
    [namespace, "/", key, "=", value].concat()
}

/// Returns the UIDs of the owners, and an empty one if none of them is the controller.
fn owner_uids(object: &dyn Held) -> impl Iterator<Item = &str> {
    let uncontrolled = object.controller().is_none().then_some("");
    object.owners().iter().map(|owner| owner.uid.as_str()).chain(uncontrolled)
}

/// An [`Id`], or its namespace and name as `&str`, so that a lookup need not allocate an `Id`.
trait Names {
    fn names(&self) -> (&str, &str);
}

impl Names for Id {
    fn names(&self) -> (&str, &str) {
        (&self.0, &self.1)
    }
}

impl Names for (&str, &str) {
    fn names(&self) -> (&str, &str) {
        *self
    }
}

impl<'a> Borrow<dyn Names + 'a> for Id {
    fn borrow(&self) -> &(dyn Names + 'a) {
        self
    }
}

impl PartialEq for dyn Names + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.names() == other.names()
    }
}

impl Eq for dyn Names + '_ {}

impl PartialOrd for dyn Names + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Same order as that of [`Id`].
impl Ord for dyn Names + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        let ours = self.names();
        let theirs = other.names();
        // Some processors take hundreds of cycles to compare an empty string that has no allocation.
        if ours.0.is_empty() && theirs.0.is_empty() { ours.1.cmp(theirs.1) } else { ours.cmp(&theirs) }
    }
}

pub(super) fn id_of(namespace: &str, name: &str) -> Id {
    (namespace.into(), name.into())
}
