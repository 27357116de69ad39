//! Pending changes of a subscriber, at most one per object, however often it changed.
//!
//! **Invariant:** applying the changes that a subscriber took to its earlier state gives the content of the cache, and
//! an object that is replaced under the same name is never reported as an update (`coalesces_to_the_cache_contents`).

use crate::cache::Id;
use crate::held::{Erased, Held, typed};
use api::Object;
use api::resource::{KindKey, Resource};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// An object, or `None` if it does not exist.
pub(crate) type State = Option<Erased>;

/// The addition, change or removal of an object. Without an old and a new state, it was added and removed again.
#[derive(Clone)]
pub struct Change {
    pub resource: Arc<Resource>,
    /// Empty for a cluster-scoped object.
    pub namespace: Arc<str>,
    pub name: Arc<str>,
    old: State,
    new: State,
    /// The last object of this name that was added and removed in between. A controller may have created or read it.
    passed: State,
}

impl Change {
    pub(crate) fn added(resource: &Arc<Resource>, object: &Erased) -> Self {
        Self {
            resource: Arc::clone(resource),
            namespace: object.namespace().into(),
            name: object.name().into(),
            old: None,
            new: Some(object.clone()),
            passed: None,
        }
    }

    /// Returns the change between two states of an object, or `None` if it has neither.
    pub fn between<T: Object>(old: Option<Arc<T>>, new: Option<Arc<T>>) -> Option<Self> {
        let [old, new] = [old, new].map(|state| state.map(|object| Arc::new(object) as Erased));
        let named = Self::added(api::resource::of::<T>(), new.as_ref().or(old.as_ref())?);
        Some(Self { old, new, ..named })
    }

    /// Returns the object before the change, or `None` if it is new to the subscriber or if `T` is another kind.
    pub fn old<T: Object>(&self) -> Option<Arc<T>> {
        self.old.as_deref().and_then(typed).cloned()
    }

    /// Returns the object after the change, or `None` if it was deleted or if `T` is another kind.
    #[expect(clippy::new_ret_no_self, reason = "it is the other half of `old`, not a constructor")]
    pub fn new<T: Object>(&self) -> Option<Arc<T>> {
        self.new.as_deref().and_then(typed).cloned()
    }

    /// Returns the object before, during and after the change, without its type.
    pub(crate) fn states(&self) -> impl Iterator<Item = &dyn Held> {
        [&self.old, &self.passed, &self.new].into_iter().filter_map(Option::as_deref)
    }
}

/// Format for golden tests: `pods default/web-1 3 -> 7`.
impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = |state: &State| state.as_deref().map_or("none".to_owned(), |held| held.version().to_owned());
        let (old, new) = (version(&self.old), version(&self.new));
        let passed = self.passed.as_deref().map(|held| format!(" (by way of {})", held.version())).unwrap_or_default();
        write!(f, "{} {}/{} {old} -> {new}{passed}", self.resource.plural, self.namespace, self.name)
    }
}

/// Number of pending changes that are searched one by one. Most batches have fewer, and need no index.
const SCANNED: usize = 8;

/// Changes that a subscriber has not taken yet, at most one per object.
#[derive(Default)]
pub(crate) struct Pending {
    /// In the order in which the objects first changed.
    entries: Vec<Entry>,
    /// The position of each entry beyond the first [`SCANNED`].
    positions: BTreeMap<(Id, KindKey), usize>,
}

struct Entry {
    resource: Arc<Resource>,
    id: Id,
    /// Last state that the subscriber has taken.
    taken: State,
    /// Current state in the cache.
    latest: State,
    /// Last state of an intermediate object that is neither `taken` nor `latest`.
    passed: State,
}

impl Pending {
    /// Records that an object changed from `old` to `new`.
    pub(crate) fn push(&mut self, resource: &Arc<Resource>, id: &Id, old: State, new: State) {
        let end = self.entries.len();
        let is_same = |entry: &Entry| entry.id == *id && entry.resource.names() == resource.names();
        let position = match self.entries.iter().take(SCANNED).position(is_same) {
            Some(position) => position,
            None if end < SCANNED => end,
            None => *self.positions.entry((id.clone(), resource.key())).or_insert(end),
        };
        if position == end {
            let resource = Arc::clone(resource);
            self.entries.push(Entry { resource, id: id.clone(), taken: old, latest: None, passed: None });
        }
        let entry = &mut self.entries[position];
        let before = std::mem::replace(&mut entry.latest, new);
        if before.is_some() && uid(&before) != uid(&entry.taken) && uid(&before) != uid(&entry.latest) {
            entry.passed = before;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes and returns all changes, in the order in which objects first changed.
    pub(crate) fn take(&mut self) -> Vec<Change> {
        let Self { entries, .. } = std::mem::take(self);
        let mut changes = Vec::with_capacity(entries.len());
        for Entry { resource, id: (namespace, name), taken, latest, passed } in entries {
            let change = |old, new| Change {
                resource: resource.clone(),
                namespace: namespace.clone(),
                name: name.clone(),
                old,
                new,
                passed: passed.clone(),
            };
            match (taken, latest) {
                (Some(old), Some(new)) if old.uid() != new.uid() => {
                    changes.push(change(Some(old), None));
                    changes.push(change(None, Some(new)));
                }
                (old, new) => changes.push(change(old, new)),
            }
        }
        changes
    }
}

fn uid(state: &State) -> Option<&str> {
    state.as_ref().map(|held| held.uid())
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ObjectMeta;
    use api::core::v1::Pod;
    use expect_test::{Expect, expect};

    /// Checks a sequence of events. `a1u a2u -` means that pod a is created at version 1 with UID u, changes to version
    /// 2, and is deleted. At `|` the subscriber takes the changes.
    fn check(events: &str, expected: Expect) {
        let mut pending = Pending::default();
        let mut now: BTreeMap<String, State> = BTreeMap::new();
        let mut taken: BTreeMap<String, State> = BTreeMap::new();
        let mut told = String::new();
        for event in events.split_whitespace().chain(["|"]) {
            if event == "|" {
                for change in pending.take() {
                    told.push_str(&format!("{change:?}\n"));
                    let had = taken.insert(change.name.to_string(), change.new.clone()).flatten();
                    assert_eq!(
                        had.map(|held| held.version().to_owned()),
                        change.old.as_ref().map(|held| held.version().to_owned())
                    );
                }
                continue;
            }
            let (name, rest) = event.split_at(1);
            let new: State = (rest != "-").then(|| -> Erased {
                let (version, uid) = rest.split_at(1);
                let metadata = ObjectMeta {
                    name: Some(name.to_owned()),
                    uid: Some(uid.to_owned()),
                    resource_version: Some(version.to_owned()),
                    ..ObjectMeta::default()
                };
                Arc::new(Arc::new(Pod { metadata, ..Pod::default() }))
            });
            let old = now.insert(name.to_owned(), new.clone()).flatten();
            pending.push(api::resource::of::<Pod>(), &("".into(), name.into()), old, new);
        }
        let versions = |states: &BTreeMap<String, State>| -> Vec<(String, String)> {
            let some =
                states.iter().filter_map(|(name, state)| Some((name.clone(), state.as_ref()?.version().to_owned())));
            some.collect()
        };
        assert_eq!(versions(&now), versions(&taken));
        expected.assert_eq(&told);
    }

    #[test]
    fn coalesces_to_the_cache_contents() {
        check(
            "b1u a2u a3u | a4u a5u",
            expect![[r#"
            pods /b none -> 1
            pods /a none -> 3
            pods /a 3 -> 5
        "#]],
        );
    }

    #[test]
    fn coalesces_in_a_long_batch_too() {
        check(
            "j1u i1u h1u g1u f1u e1u d1u c1u b1u a1u a2u j2u b2u",
            expect![[r#"
            pods /j none -> 2
            pods /i none -> 1
            pods /h none -> 1
            pods /g none -> 1
            pods /f none -> 1
            pods /e none -> 1
            pods /d none -> 1
            pods /c none -> 1
            pods /b none -> 2
            pods /a none -> 2
        "#]],
        );
    }

    #[test]
    fn a_short_lived_object_is_reported() {
        check(
            "a1u a2u a-",
            expect![[r#"
            pods /a none -> none (by way of 2)
        "#]],
        );
        check(
            "a1u | a- a2v a-",
            expect![[r#"
            pods /a none -> 1
            pods /a 1 -> none (by way of 2)
        "#]],
        );
    }

    #[test]
    fn another_object_of_the_same_name_is_a_delete_and_an_add() {
        check(
            "a1u | a- a2v a3v",
            expect![[r#"
            pods /a none -> 1
            pods /a 1 -> none
            pods /a none -> 3
        "#]],
        );
        check(
            "a1u | a2v | a3w a4u",
            expect![[r#"
            pods /a none -> 1
            pods /a 1 -> none
            pods /a none -> 2
            pods /a 2 -> none (by way of 3)
            pods /a none -> 4 (by way of 3)
        "#]],
        );
    }
}
