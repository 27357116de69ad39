//! Controllers: the kinds that each one watches, the keys that a change affects, and the plan for a key.

use crate::cache::Caches;
use crate::changes::Change;
use crate::clock::Now;
use crate::held::{Held, typed};
use crate::informer::Informers;
use crate::plan::{Answers, Plan, reference_to};
use crate::premise::Premise;
use crate::write::{Verb, Write};
use api::core::v1::ObjectReference;
use api::definition::CustomResourceDefinition;
use api::meta::v1::OwnerReference;
use api::resource::Resource;
use api::{Object, ObjectExt, ObjectMeta, Status};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The subject of a reconciliation: usually an object of the controller's own kind, which may have been deleted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Empty for cluster-scoped objects.
    pub namespace: String,
    pub name: String,
}

impl Key {
    /// Returns the key of an object.
    pub fn of<T: Object>(object: &T) -> Self {
        Self::new(object.namespace(), object.name())
    }

    /// Creates a key from namespace and name.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

/// Format for logs and marks: `namespace/name`, or only `name`.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() { f.write_str(&self.name) } else { write!(f, "{}/{}", self.namespace, self.name) }
    }
}

/// A controller. One driver runs all of them.
///
/// A decision may use the caches, the time, and state that the controller keeps. Losing that state at a restart must be
/// harmless.
pub trait Controller: Send + 'static {
    /// Returns the name for Events and logs, such as `replicaset-controller`.
    fn name(&self) -> &'static str;

    /// Returns the watched kinds, each with a function that maps a change to the keys that it affects. They must
    /// include every kind that a plan reads, because the caches of others may not be filled yet.
    fn watches(&self) -> Vec<Watch>;

    /// Returns the plan for `key`. Never fails: a problem with an object becomes a condition or a [`Note`].
    ///
    /// [`Note`]: crate::plan::Note
    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan;

    /// Handles the permanent refusal of a write of the last plan for `key`, other than a conflict. The key is
    /// reconciled again after its backoff.
    fn refused(&mut self, _key: &Key, _write: &Write, _status: &Status) {}

    /// Receives the results of the reads that the last plan for `key` requested.
    fn answered(&mut self, _key: &Key, _answers: Answers) {}

    /// Resets the controller at the beginning of a term of leadership, because state from the last term may be long
    /// outdated.
    fn restart(&mut self) {}
}

/// A stateless controller, as an entry of a table.
pub struct Row {
    /// See [`Controller::name`].
    pub name: &'static str,
    /// See [`Controller::watches`].
    pub watches: fn() -> Vec<Watch>,
    /// See [`Controller::reconcile`].
    pub reconcile: fn(&Caches, &Key, Now) -> Plan,
}

impl Controller for Row {
    fn name(&self) -> &'static str {
        self.name
    }
    fn watches(&self) -> Vec<Watch> {
        (self.watches)()
    }
    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        (self.reconcile)(caches, key, now)
    }
}

/// Function that returns the keys that an object affects.
type Keys = dyn Fn(&Caches, &Arc<Resource>, &dyn Held) -> Vec<Key> + Send + Sync;

/// Function that returns whether a change can affect any key.
type Filter = dyn Fn(&Change) -> bool + Send + Sync;

type Affects = dyn Fn(&dyn Held) -> bool + Send + Sync;

/// A kind that a controller watches, or all kinds.
pub struct Watch {
    watched: Watched,
    keys: Box<Keys>,
    filter: Option<Box<Filter>>,
    /// Set if all objects for which it returns true affect the same keys, and the others none.
    shared: Option<Box<Affects>>,
    /// True if changes of the kind affect no key.
    only_looked_up: bool,
    /// True if each object is its own key.
    is_own: bool,
    /// Time between a change and the reconciliation of its keys.
    delay: Duration,
}

enum Watched {
    /// One kind, with a function that makes informers follow it.
    Kind(Arc<Resource>, fn(&mut Informers)),
    /// Every currently served kind for which the function returns true.
    Every(fn(&Resource) -> bool),
}

impl Watch {
    /// Watches the controller's own kind: each object is its own key, and a [premise](Premise) of its plan's deletes.
    pub fn own<T: Object>() -> Self {
        Self { is_own: true, ..Self::map::<T>(|_, object| vec![Key::of(object)]) }
    }

    /// Watches objects of `T` whose controller is of kind `Owner`: the owner is the key.
    pub fn controlled_by<T: Object, Owner: Object>() -> Self {
        Self::map::<T>(|_, object| owner_key(object.metadata(), Owner::KIND, Owner::API_VERSION))
    }

    /// Watches objects of `T`. `keys` returns the keys that an object affects; it is called with the object before and
    /// after a change.
    pub fn map<T: Object>(keys: impl Fn(&Caches, &T) -> Vec<Key> + Send + Sync + 'static) -> Self {
        let keys = move |caches: &Caches, _: &Arc<Resource>, object: &dyn Held| -> Vec<Key> {
            keys(caches, typed::<T>(object).expect("an informer hands out objects of its own kind"))
        };
        Self::new(Watched::Kind(Arc::clone(T::resource()), Informers::follow::<T>), Box::new(keys))
    }

    /// Watches objects of `T` that all affect the same keys, if `affects` returns true for them before or after a
    /// change. `keys` is called only once for a batch of changes, so it may scan a kind.
    pub fn any<T: Object>(affects: fn(&T) -> bool, keys: fn(&Caches) -> Vec<Key>) -> Self {
        let affects = move |object: &dyn Held| typed::<T>(object).is_some_and(|object| affects(object));
        Self { shared: Some(Box::new(affects)), ..Self::map::<T>(move |caches, _| keys(caches)) }
    }

    /// Watches the metadata of all kinds for which `matches` returns true, including kinds that are added while the
    /// controller runs.
    pub fn every(
        matches: fn(&Resource) -> bool,
        keys: impl Fn(&Caches, &Arc<Resource>, &ObjectMeta) -> Vec<Key> + Send + Sync + 'static,
    ) -> Self {
        let keys = move |caches: &Caches, resource: &Arc<Resource>, object: &dyn Held| {
            keys(caches, resource, object.metadata())
        };
        Self::new(Watched::Every(matches), Box::new(keys))
    }

    fn new(watched: Watched, keys: Box<Keys>) -> Self {
        Self { watched, keys, filter: None, shared: None, only_looked_up: false, is_own: false, delay: Duration::ZERO }
    }

    /// Keeps objects of `T` in the caches for lookups. Their changes affect no key.
    pub fn lookup<T: Object>() -> Self {
        Self { only_looked_up: true, ..Self::map::<T>(|_, _| Vec::new()) }
    }

    /// Ignores the updates of `T` for which `differs` returns false. Additions and removals always count.
    pub fn if_changed<T: Object>(self, differs: fn(&T, &T) -> bool) -> Self {
        let filter = move |change: &Change| match (change.old::<T>(), change.new::<T>()) {
            (Some(old), Some(new)) => differs(&old, &new),
            _ => true,
        };
        Self { filter: Some(Box::new(filter)), ..self }
    }

    /// Reconciles the affected keys only after `delay`, so that a burst of changes costs one reconciliation.
    pub fn after(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    /// Returns whether it was created by [`Watch::lookup`].
    pub fn is_lookup(&self) -> bool {
        self.only_looked_up
    }

    /// Returns whether it watches a kind.
    pub fn covers(&self, resource: &Resource) -> bool {
        match &self.watched {
            Watched::Kind(watched, _) => watched.kind == resource.kind && watched.group == resource.group,
            Watched::Every(matches) => matches(resource),
        }
    }

    /// Returns whether a kind must be listed before the first plan. Custom kinds come and go, so plans check theirs.
    pub(crate) fn waits_for(&self, resource: &Resource) -> bool {
        let is_built_in = api::resource::find(&resource.group, &resource.kind).is_some();
        let defines_kinds = matches!(self.watched, Watched::Every(_)) && resource.is::<CustomResourceDefinition>();
        (is_built_in && self.covers(resource)) || defines_kinds
    }

    /// Registers the watched kinds with `informers`.
    pub fn follow(&self, informers: &mut Informers) {
        match &self.watched {
            Watched::Kind(_, follow) => follow(informers),
            Watched::Every(matches) => informers.follow_every(*matches),
        }
    }

    /// Returns whether a change can affect any key.
    fn wants(&self, change: &Change) -> bool {
        self.covers(&change.resource) && self.filter.as_ref().is_none_or(|filter| filter(change))
    }
}

/// Returns a reference to the object that a key stands for, if the controller has a kind of its own.
pub(crate) fn object_of(watches: &[Watch], caches: &Caches, key: &Key) -> Option<ObjectReference> {
    let resource = own_kind(watches)?;
    let metadata = caches.metadata_of(resource, &key.namespace, &key.name)?;
    Some(reference_to(metadata, &resource.kind, &resource.api_version()))
}

/// Returns the cached state of the object that a key stands for, if its plan deletes other objects. The delete of that
/// object itself has its version.
pub(crate) fn basis(watches: &[Watch], caches: &Caches, key: &Key, plan: &Plan) -> Option<Premise> {
    let resource = own_kind(watches)?;
    let deletes_other = |write: &Write| {
        matches!(write.verb, Verb::Delete { .. }) && (write.resource != *resource || write.name != key.name)
    };
    plan.writes.iter().any(deletes_other).then(|| match caches.metadata_of(resource, &key.namespace, &key.name) {
        Some(object) => Premise::unchanged_metadata(resource, object),
        None => Premise::absent(resource, &key.namespace, &key.name),
    })
}

fn own_kind(watches: &[Watch]) -> Option<&Arc<Resource>> {
    match &watches.iter().find(|watch| watch.is_own)?.watched {
        Watched::Kind(resource, _) => Some(resource),
        Watched::Every(_) => None,
    }
}

/// Returns the keys that changes affect, each with the delay of its watch. A key may appear more than once.
pub(crate) fn affected_keys(watches: &[Watch], changes: &[Change], caches: &Caches) -> Vec<(Key, Duration)> {
    let mut affected = Affected::new(watches, caches);
    for change in changes {
        for index in (0..watches.len()).filter(|index| watches[*index].wants(change)) {
            change.states().for_each(|object| affected.add(index, &change.resource, object));
        }
    }
    affected.keys
}

/// Returns the keys that a new term begins with: those that the additions of all objects affect.
pub(crate) fn initial_keys(watches: &[Watch], caches: &Caches) -> Vec<(Key, Duration)> {
    let mut affected = Affected::new(watches, caches);
    for kind in caches.resources() {
        let covers = |index: &usize| !watches[*index].is_lookup() && watches[*index].covers(kind);
        let covering: Vec<usize> = (0..watches.len()).filter(covers).collect();
        if covering.is_empty() {
            continue;
        }
        for object in caches.held(kind) {
            covering.iter().for_each(|index| affected.add(*index, kind, &**object));
        }
    }
    affected.keys
}

/// The keys that a batch of objects affects.
struct Affected<'a> {
    watches: &'a [Watch],
    caches: &'a Caches,
    /// The indexes of the watches of [`Watch::any`] whose keys have been added.
    done: Vec<usize>,
    keys: Vec<(Key, Duration)>,
}

impl<'a> Affected<'a> {
    fn new(watches: &'a [Watch], caches: &'a Caches) -> Self {
        Self { watches, caches, done: Vec::new(), keys: Vec::new() }
    }

    /// Adds the keys that an object affects through the watch with this index.
    fn add(&mut self, index: usize, resource: &Arc<Resource>, object: &dyn Held) {
        let watch = &self.watches[index];
        if let Some(affects) = &watch.shared {
            if self.done.contains(&index) || !affects(object) {
                return;
            }
            self.done.push(index);
        }
        // An object that causes a panic here affects no key, and only the log shows that.
        let keys = rt::contain::call("", "", || (watch.keys)(self.caches, resource, object));
        self.keys.extend(keys.into_iter().flatten().map(|key| (key, watch.delay)));
    }
}

/// Returns the key of the object's controller if that is of this kind.
fn owner_key(metadata: &ObjectMeta, kind: &str, api_version: &str) -> Vec<Key> {
    let owner = metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    let owner = owner.filter(|owner| owner.kind == kind && owner.api_version == api_version);
    let key = |owner: &OwnerReference| Key::new(metadata.namespace.as_deref().unwrap_or_default(), &owner.name);
    owner.map(key).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::{Pending, State};
    use api::core::v1::Node;

    #[test]
    fn a_filtered_watch_wants_additions_removals_and_the_updates_that_differ() {
        let node = |generation: i64| -> State {
            let metadata = ObjectMeta { generation: Some(generation), ..ObjectMeta::default() };
            Some(Arc::new(Arc::new(Node { metadata, ..Node::default() })))
        };
        let watch = Watch::own::<Node>().if_changed::<Node>(|old, new| old.metadata != new.metadata);
        let wanted = [(None, node(1)), (node(1), node(1)), (node(1), node(2)), (node(2), None)].map(|(old, new)| {
            let mut pending = Pending::default();
            pending.push(Node::resource(), &("".into(), "n".into()), old, new);
            watch.wants(&pending.take()[0])
        });
        assert_eq!(wanted, [true, false, true, true]);
    }
}
