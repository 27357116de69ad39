//! Caches: the objects of each kind as of a revision, in order of namespace and name.
//!
//! [`Caches`] is an immutable-style value: cloning it takes a snapshot, at the cost of a few pointers. Reconcilers take
//! it by reference, informers replace objects in it, and tests fill it by hand.

mod memo;
mod objects;
mod relations;
mod volumes;

pub use memo::Memo;
pub(crate) use objects::Objects;
pub use relations::By;

use crate::by_kind::ByKind;
use crate::codec::{self, Codec};
use crate::held::{Erased, typed};
use api::core::v1::Pod;
use api::definition::CustomResourceDefinition;
use api::resource::{Kinds, Resource};
use api::{Object, ObjectExt, ObjectMeta};
use imbl::{OrdMap, OrdSet};
use objects::{Iter, id_of, label_key};
use std::any::Any;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Namespace (empty for cluster-scoped objects) and name.
pub type Id = (Arc<str>, Arc<str>);

/// Cached objects of all kinds.
#[derive(Clone, Default)]
pub struct Caches {
    /// Shared until it changes, because snapshots are taken much more often.
    kinds: Arc<ByKind<Arc<dyn Kind>>>,
    /// Namespaces of deleted custom objects by their UIDs, for as long as a cached object names them as its owner.
    deleted_owners: OrdMap<Arc<str>, Arc<str>>,
    /// Number of objects that iterators have returned, if this snapshot counts them.
    reads: Option<Arc<AtomicUsize>>,
}

/// Cached objects of one kind.
#[derive(Clone)]
pub struct Store<T> {
    resource: Arc<Resource>,
    objects: Objects,
    kind: PhantomData<fn() -> T>,
}

/// Type-erased [`Store`].
pub(crate) trait Kind: Any + Send + Sync {
    fn any(&self) -> &dyn Any;
    fn any_mut(&mut self) -> &mut dyn Any;
    fn cloned(&self) -> Arc<dyn Kind>;
    fn resource(&self) -> &Arc<Resource>;
    fn objects(&self) -> &Objects;
    fn objects_mut(&mut self) -> &mut Objects;
}

impl<T: Object> Kind for Store<T> {
    fn any(&self) -> &dyn Any {
        self
    }
    fn any_mut(&mut self) -> &mut dyn Any {
        self
    }
    fn cloned(&self) -> Arc<dyn Kind> {
        Arc::new(self.clone())
    }
    fn resource(&self) -> &Arc<Resource> {
        &self.resource
    }
    fn objects(&self) -> &Objects {
        &self.objects
    }
    fn objects_mut(&mut self) -> &mut Objects {
        &mut self.objects
    }
}

impl<T: Object> Default for Store<T> {
    fn default() -> Self {
        Self::new(Arc::clone(T::resource()))
    }
}

impl<T: Object> Store<T> {
    pub(crate) fn new(resource: Arc<Resource>) -> Self {
        Self { resource, objects: Objects::default(), kind: PhantomData }
    }

    /// Adds an object, replacing any of the same name. Returns the replaced one.
    pub fn put(&mut self, object: Arc<T>) -> Option<Arc<T>> {
        self.objects.put(Arc::new(object)).map(|old| downcast::<T>(&old).clone())
    }

    /// Removes an object and returns it.
    pub fn remove(&mut self, namespace: &str, name: &str) -> Option<Arc<T>> {
        self.objects.remove(&id_of(namespace, name)).map(|old| downcast::<T>(&old).clone())
    }

    /// Records that the store is complete up to `revision`.
    pub fn seen(&mut self, revision: i64) {
        self.objects.seen(revision);
    }

    /// Returns the objects in order of namespace and name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.objects.all().map(downcast)
    }
}

impl Caches {
    /// Creates empty caches, which follow no kind.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds `object` and returns the caches, for tests.
    pub fn with<T: Object>(mut self, object: T) -> Self {
        self.store_mut::<T>().put(Arc::new(object));
        self
    }

    /// Returns the store of a kind for an informer to change, creating an empty one if needed.
    pub fn store_mut<T: Object>(&mut self) -> &mut Store<T> {
        let kind = self.kind_mut(codec::of::<T>());
        kind.any_mut().downcast_mut().expect("a kind is kept under its own type")
    }

    /// Returns the store of a kind, or `None` if this process does not follow it.
    pub fn store<T: Object>(&self) -> Option<&Store<T>> {
        let kind = self.kinds.get(kind_of::<T>())?;
        Some(kind.any().downcast_ref().expect("a kind is kept under its own type"))
    }

    /// Returns an object. `namespace` is empty for cluster-scoped objects.
    pub fn get<T: Object>(&self, namespace: &str, name: &str) -> Option<&Arc<T>> {
        self.find(kind_of::<T>(), namespace, name).map(downcast)
    }

    /// Returns all objects of a kind, in order of namespace and name.
    pub fn all<T: Object>(&self) -> impl Iterator<Item = &Arc<T>> {
        self.some(kind_of::<T>(), Objects::all).map(downcast)
    }

    /// Returns the objects of a kind in one namespace, in order of name.
    pub fn list<T: Object>(&self, namespace: &str) -> impl Iterator<Item = &Arc<T>> {
        self.some_of(kind_of::<T>(), Objects::list, namespace).map(downcast)
    }

    /// Returns the objects of a kind whose controller has this UID, in order of namespace and name.
    pub fn controlled<T: Object>(&self, owner_uid: &str) -> impl Iterator<Item = &Arc<T>> {
        self.some_of(kind_of::<T>(), Objects::controlled, owner_uid).map(downcast)
    }

    /// Returns the pods that are bound to a node, in order of namespace and name.
    pub fn pods_on(&self, node: &str) -> impl Iterator<Item = &Arc<Pod>> {
        self.some_of(kind_of::<Pod>(), Objects::bound, node).map(downcast)
    }

    /// Returns the names of the nodes that pods are bound to, in order. The nodes need not exist.
    pub fn nodes_of_pods(&self) -> impl Iterator<Item = &str> {
        self.objects(kind_of::<Pod>()).into_iter().flat_map(|pods| pods.bound.0.keys()).map(|node| &**node)
    }

    /// Returns the objects of a namespace that have all of these labels, in order of name. Of pods, ReplicaSets,
    /// ControllerRevisions and EndpointSlices, it reads only those with the rarest label.
    pub fn labelled<T: Object>(
        &self,
        namespace: &str,
        labels: Option<&BTreeMap<String, String>>,
    ) -> impl Iterator<Item = &Arc<T>> {
        let objects = self.with_rarest_label(kind_of::<T>(), namespace, labels).map(downcast::<T>);
        objects.filter(move |it| labels.is_none_or(|labels| api::selector::matches_map(labels, it.labels())))
    }

    fn with_rarest_label(
        &self,
        kind: (&str, &str),
        namespace: &str,
        labels: Option<&BTreeMap<String, String>>,
    ) -> Iter<'_> {
        let index = self.objects(kind).map(|objects| &objects.labelled).filter(|index| !index.0.is_empty());
        let rarest = index.zip(labels).and_then(|(index, labels)| {
            labels.iter().map(|label| label_key(namespace, label)).min_by_key(|key| index.get(key).map(OrdSet::len))
        });
        match rarest {
            Some(rarest) => self.some_of(kind, Objects::labelled, &rarest),
            None => self.some_of(kind, Objects::list, namespace),
        }
    }

    /// Returns the objects of a kind in a group, in order of namespace and name.
    pub fn related<'a, T: Object>(&'a self, by: By<'_>) -> impl Iterator<Item = &'a Arc<T>> + use<'a, T> {
        self.some_of(kind_of::<T>(), Objects::related, &by.key()).map(downcast)
    }

    /// Returns the workloads, Services or budgets of a namespace that may select an object with these labels. The
    /// caller has to check the expressions of their selectors.
    pub fn selecting<T: Object>(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> impl Iterator<Item = &Arc<T>> {
        let found = self.objects(kind_of::<T>()).map(|objects| self.counted(objects.selecting(namespace, labels)));
        found.into_iter().flatten().map(downcast)
    }

    /// Returns whether an object of a kind has this UID, in any namespace.
    pub fn has_uid(&self, resource: &Resource, uid: &str) -> bool {
        self.objects(resource.names()).is_some_and(|objects| objects.uids.contains(uid))
    }

    /// Returns the metadata of all objects of every kind that have an owner with this UID, controlling or not, in order
    /// of group, kind, namespace and name.
    pub fn owned(&self, owner_uid: &str) -> impl Iterator<Item = (&Arc<Resource>, &ObjectMeta)> {
        self.kinds.values().flat_map(move |kind| {
            let resource = kind.resource();
            self.counted(kind.objects().owned(owner_uid)).map(move |object| (resource, object.metadata()))
        })
    }

    /// Returns the namespace of an owner of a custom kind whose deletion was observed, even if its kind is gone too.
    pub fn deleted_owner_namespace(&self, uid: &str) -> Option<&str> {
        self.deleted_owners.get(uid).map(|namespace| &**namespace)
    }

    /// Records the deletion of a custom object, if it has dependents.
    pub fn note_deleted_owner(&mut self, namespace: &str, uid: &str) {
        if self.owned(uid).next().is_some() {
            self.deleted_owners.insert(uid.into(), namespace.into());
        }
    }

    /// Forgets the deletion of an owner if it has no dependents left.
    pub(crate) fn release_deleted_owner(&mut self, uid: &str) {
        if self.deleted_owners.contains_key(uid) && self.owned(uid).next().is_none() {
            self.deleted_owners.remove(uid);
        }
    }

    /// Returns the objects without a controller that a cached workload may select, in order of name. The caller has to
    /// check its selector.
    pub fn adoptable<T: Object, O: Object>(&self, owner: &O) -> impl Iterator<Item = &Arc<T>> {
        let kind = kind_of::<T>();
        let namespace = owner.namespace();
        let labels =
            self.find(kind_of::<O>(), namespace, owner.name()).and_then(|it| relations::required_labels(&**it));
        let has_orphans = self.some_of(kind, Objects::orphans, namespace).next().is_some();
        let candidates = match labels.filter(|labels| has_orphans && !labels.is_empty()) {
            Some(labels) => self.with_rarest_label(kind, namespace, Some(labels)),
            None => self.some_of(kind, Objects::orphans, namespace),
        };
        candidates.filter(|object| object.controller().is_none()).map(downcast)
    }

    /// Returns the revision up to which the cache of a kind is complete, or 0 if the kind is not followed.
    pub fn revision(&self, resource: &Resource) -> i64 {
        self.objects(resource.names()).map_or(0, |objects| objects.revision)
    }

    /// Returns the revision of each followed kind.
    pub(crate) fn revisions(&self) -> impl Iterator<Item = i64> {
        self.kinds.values().map(|kind| kind.objects().revision)
    }

    /// Records for an informer that the cache of a kind is complete up to `revision`.
    pub(crate) fn note_seen(&mut self, resource: &Resource, revision: i64) {
        if let Some(kind) = Arc::make_mut(&mut self.kinds).get_mut(resource.names()) {
            own(kind).objects_mut().seen(revision);
        }
    }

    /// Returns the number of cached objects of a kind.
    pub fn count(&self, resource: &Resource) -> usize {
        self.objects(resource.names()).map_or(0, |objects| objects.objects.len())
    }

    /// Returns all objects of a kind without their type, in order of namespace and name.
    pub(crate) fn held(&self, resource: &Resource) -> impl Iterator<Item = &Erased> {
        self.some(resource.names(), Objects::all)
    }

    /// Returns an object without its type.
    pub(crate) fn held_of(&self, resource: &Resource, id: &Id) -> Option<&Erased> {
        self.find(resource.names(), &id.0, &id.1)
    }

    /// Returns the followed kinds, in order of group and kind.
    pub fn resources(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.kinds.values().map(|kind| kind.resource())
    }

    /// Returns the built-in kinds and those that the cached CustomResourceDefinitions establish.
    pub(crate) fn served_kinds(&self) -> Kinds {
        let definitions = self.all::<CustomResourceDefinition>();
        Kinds::with_custom(definitions.map(|definition| definition.resources().into_iter().map(Arc::new)))
    }

    /// Returns the kinds selected by `matches` whose caches may lack an object that existed at `revision`. A stale
    /// cache of definitions is included, because it can hide a whole kind.
    pub fn behind(&self, revision: i64, matches: impl Fn(&Resource) -> bool) -> Vec<Arc<Resource>> {
        let followed = self.resources().filter(|it| matches(it) || it.is::<CustomResourceDefinition>());
        let old = followed.filter(|it| self.revision(it) < revision).cloned();
        let defined = self.all::<CustomResourceDefinition>().next().map(|_| self.served_kinds());
        let custom = defined.iter().flat_map(Kinds::stored).skip(Kinds::built_in().stored().count());
        old.chain(custom.filter(|it| matches(it) && self.objects(it.names()).is_none()).cloned()).collect()
    }

    /// Returns a followed kind.
    pub fn resource(&self, group: &str, kind: &str) -> Option<&Arc<Resource>> {
        self.resources().find(|resource| resource.names() == (group, kind))
    }

    /// Removes the cache of a kind.
    pub(crate) fn forget(&mut self, kind: (&str, &str)) {
        Arc::make_mut(&mut self.kinds).remove(kind);
    }

    /// Returns the metadata of all objects of a kind, in order of namespace and name.
    pub fn metadata(&self, resource: &Resource) -> impl Iterator<Item = &ObjectMeta> {
        self.some(resource.names(), Objects::all).map(|object| object.metadata())
    }

    /// Returns the metadata of all objects of a kind in one namespace, in order of name.
    pub fn metadata_in(&self, resource: &Resource, namespace: &str) -> impl Iterator<Item = &ObjectMeta> {
        self.some_of(resource.names(), Objects::list, namespace).map(|object| object.metadata())
    }

    /// Returns the metadata of an object.
    pub fn metadata_of(&self, resource: &Resource, namespace: &str, name: &str) -> Option<&ObjectMeta> {
        self.find(resource.names(), namespace, name).map(|object| object.metadata())
    }

    fn objects(&self, kind: (&str, &str)) -> Option<&Objects> {
        self.kinds.get(kind).map(|kind| kind.objects())
    }

    fn find(&self, kind: (&str, &str), namespace: &str, name: &str) -> Option<&Erased> {
        self.objects(kind)?.get(namespace, name)
    }

    fn some(&self, kind: (&str, &str), which: fn(&Objects) -> Iter<'_>) -> Iter<'_> {
        self.objects(kind).map_or_else(|| Box::new(std::iter::empty()) as Iter<'_>, |it| self.counted(which(it)))
    }

    fn some_of(&self, kind: (&str, &str), which: for<'a> fn(&'a Objects, &str) -> Iter<'a>, of: &str) -> Iter<'_> {
        self.objects(kind).map_or_else(|| Box::new(std::iter::empty()) as Iter<'_>, |it| self.counted(which(it, of)))
    }

    /// Returns a snapshot that counts its [reads](Self::reads).
    pub fn counting(self) -> Self {
        Self { reads: Some(Arc::default()), ..self }
    }

    /// Returns the number of objects that were iterated over since [`Self::counting`].
    pub fn reads(&self) -> usize {
        self.reads.as_ref().map_or(0, |reads| reads.load(Relaxed))
    }

    fn counted<'a>(&'a self, objects: Iter<'a>) -> Iter<'a> {
        let Some(reads) = &self.reads else { return objects };
        Box::new(objects.inspect(move |_| _ = reads.fetch_add(1, Relaxed)))
    }

    fn kind_mut(&mut self, codec: &Codec) -> &mut dyn Kind {
        let kinds = Arc::make_mut(&mut self.kinds);
        if kinds.get(codec.resource.names()).is_none() {
            kinds.insert(codec.resource.key(), (codec.store)(codec.resource.clone()));
        }
        own(kinds.get_mut(codec.resource.names()).expect("it was just added"))
    }

    /// Returns the type-erased store of a kind, as [`Caches::store_mut`] does.
    pub(crate) fn objects_mut(&mut self, codec: &Codec) -> &mut Objects {
        self.kind_mut(codec).objects_mut()
    }
}

/// Returns a mutable kind, cloning it first if it is shared.
fn own(kind: &mut Arc<dyn Kind>) -> &mut dyn Kind {
    if Arc::get_mut(kind).is_none() {
        *kind = kind.cloned();
    }
    Arc::get_mut(kind).expect("it was just made this one's own")
}

fn kind_of<T: Object>() -> (&'static str, &'static str) {
    (T::GROUP, T::KIND)
}

/// Returns the object with its type.
fn downcast<T: Object>(held: &Erased) -> &Arc<T> {
    typed(&**held).expect("a kind is kept under its own type")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_selection_reads_only_the_pods_with_its_rarest_label() {
        let labels = |app: &str, tier: &str| BTreeMap::from([("app".into(), app.into()), ("tier".into(), tier.into())]);
        let pod = |name: &str, app, tier| {
            let (name, labels) = (Some(name.to_owned()), Some(labels(app, tier)));
            Pod { metadata: ObjectMeta { uid: name.clone(), name, labels, ..ObjectMeta::default() }, ..Pod::default() }
        };
        let mut caches = (0..10).fold(Caches::new(), |caches, n| caches.with(pod(&n.to_string(), "shop", "web")));
        for (name, app, tier) in [("1", "shop", "db"), ("2", "blog", "db"), ("3", "shop", "db"), ("3", "shop", "web")] {
            caches = caches.with(pod(name, app, tier));
        }
        let (mut caches, wanted) = (caches.counting(), labels("shop", "db"));
        assert_eq!(caches.labelled::<Pod>("", Some(&wanted)).map(|pod| pod.name()).collect::<Vec<_>>(), ["1"]);
        assert_eq!(caches.reads(), 2);
        assert_eq!(
            [caches.labelled::<Pod>("", None).count(), caches.labelled::<Pod>("other", Some(&wanted)).count()],
            [10, 0]
        );
        (0..10).for_each(|n| drop(caches.store_mut::<Pod>().remove("", &n.to_string())));
        let left = &caches.store_mut::<Pod>().objects;
        assert!(left.labelled.0.is_empty() && left.uids.is_empty());
    }

    #[test]
    fn pods_are_found_by_their_current_node() {
        let pod = |name: &str, node: &str| -> Pod {
            let spec = json!({"nodeName": node, "containers": []});
            serde_json::from_value(json!({"metadata": {"namespace": "a", "name": name}, "spec": spec})).unwrap()
        };
        let on = |caches: &Caches, node| caches.pods_on(node).map(|pod| pod.name().to_owned()).collect::<Vec<_>>();
        let before = Caches::new().with(pod("waits", "")).with(pod("moves", "n1")).with(pod("goes", "n1"));
        let mut after = before.clone().with(pod("waits", "n2")).with(pod("moves", "n2"));
        after.store_mut::<Pod>().remove("a", "goes");
        assert_eq!([on(&before, "n1"), on(&after, "n2")], [["goes", "moves"], ["moves", "waits"]]);
        assert!(on(&before, "").is_empty() && on(&after, "n1").is_empty());
        assert_eq!(after.store_mut::<Pod>().objects.bound.0.len(), 1, "a node without pods is forgotten");
    }
}
