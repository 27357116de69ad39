//! The state of informers and their waiters: the pure part of [`crate::informer`].
//!
//! The revisions of a kind's events never decrease. Anything older than the cache therefore comes from a lagging API
//! server, and is ignored. Several objects can change at the same revision. If a watch resumes at revision `r` and
//! there was no bookmark, it requests everything *from* `r` on, and skips duplicate events.
//!
//! **Invariant:** the revision of a kind never decreases, and neither does the version of an object
//! (`never_goes_back_in_time`), unless a list proves that the cluster itself was rolled back ([`Known::rewind`]).

use crate::by_kind::ByKind;
use crate::cache::{Caches, Id};
use crate::changes::{Change, Pending};
use crate::codec::Codec;
use crate::held::{Erased, Held};
use crate::wire::{List, WatchEvent, revision_of};
use api::resource::Resource;
use mark::sometimes;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Notify, oneshot};

/// The caches of all informers, their subscribers, and waiting callers.
pub(crate) struct Known {
    caches: Caches,
    kinds: ByKind<Kind>,
    subscribers: BTreeMap<u64, Subscriber>,
    /// Counter that gives subscribers and waiting callers distinct numbers.
    count: u64,
    /// Oldest revision that the first lists may have.
    not_before: i64,
}

/// State of one kind, in addition to its objects.
struct Kind {
    codec: Arc<Codec>,
    tally: Tally,
    /// True if all changes at the cache's revision are known. False if more events of the same revision may follow.
    complete: bool,
    /// The numbers of the subscribers that want its changes, in ascending order.
    subscribers: Vec<u64>,
    /// Callers that wait for a revision, by that revision.
    revisions: BTreeMap<(i64, u64), oneshot::Sender<()>>,
    /// Callers that wait for the deletion of an object, with its UID.
    leaving: BTreeMap<(Id, u64), (String, oneshot::Sender<()>)>,
}

/// Counters of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) synced: bool,
    pub(crate) lists: u64,
    pub(crate) events: u64,
    pub(crate) stale: u64,
}

/// Function that returns whether a subscriber wants the changes of a kind. Its result for a kind must not change.
pub(crate) type Wants = Box<dyn Fn(&Resource) -> bool + Send>;

struct Subscriber {
    wants: Wants,
    pending: Pending,
    notify: Arc<Notify>,
}

/// Error for a list that is older than the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Behind {
    /// Revision of the list.
    pub(crate) listed: i64,
    /// Revision that the list should have at least.
    pub(crate) known: i64,
}

impl Known {
    pub(crate) fn new(not_before: i64) -> Self {
        Self { caches: Caches::new(), kinds: ByKind::default(), subscribers: BTreeMap::new(), count: 0, not_before }
    }

    /// Follows a kind.
    pub(crate) fn add(&mut self, codec: &Arc<Codec>) {
        // Add the kind to the caches before its first list, so that it is not mistaken for an absent kind.
        self.caches.objects_mut(codec);
        let subscribers = self.subscribers.iter().filter(|(_, subscriber)| (subscriber.wants)(&codec.resource));
        let kind = Kind {
            codec: Arc::clone(codec),
            tally: Tally::default(),
            complete: false,
            subscribers: subscribers.map(|(number, _)| *number).collect(),
            revisions: BTreeMap::new(),
            leaving: BTreeMap::new(),
        };
        self.kinds.insert(codec.resource.key(), kind);
    }

    /// Stops following a kind, and wakes its waiters. Subscribers see its objects as deleted, because if the kind is
    /// followed again, the first list cannot report the deletions in between.
    pub(crate) fn remove(&mut self, resource: &Arc<Resource>) {
        if let Some(kind) = self.kinds.get_mut(resource.names()) {
            // Objects that leave the cache from now on may still exist.
            kind.tally.synced = false;
        }
        let held: Vec<Id> = self.caches.held(resource).map(|object| id_of(&**object)).collect();
        for id in held {
            sometimes!("a kind is dropped while its cache has objects");
            self.change(resource, &id, None);
        }
        self.caches.forget(resource.names());
        self.kinds.remove(resource.names());
    }

    pub(crate) fn caches(&self) -> Caches {
        self.caches.clone()
    }

    pub(crate) fn tallies(&self) -> impl Iterator<Item = (&Arc<Resource>, Tally)> {
        self.kinds.values().map(|kind| (&kind.codec.resource, kind.tally))
    }

    pub(crate) fn count(&self, resource: &Resource) -> usize {
        self.caches.count(resource)
    }

    /// Returns the revision of a kind's cache, or 0 before its first list.
    pub(crate) fn revision(&self, resource: &Resource) -> i64 {
        self.caches.revision(resource)
    }

    /// Returns the revision of the cache that is furthest ahead.
    pub(crate) fn newest_revision(&self) -> i64 {
        self.caches.revisions().max().unwrap_or(0)
    }

    /// Returns the version from which a watch has to continue.
    pub(crate) fn resume(&self, resource: &Resource) -> i64 {
        let complete = self.kinds.get(resource.names()).is_none_or(|kind| kind.complete);
        self.revision(resource) - i64::from(!complete)
    }

    /// Returns whether a list may replace the cache. Only a consistent one may be older than the cache.
    pub(crate) fn accepts(&self, resource: &Resource, list: &List<Erased>, is_consistent: bool) -> bool {
        list.resource_version >= self.not_before && (is_consistent || list.resource_version >= self.revision(resource))
    }

    /// Returns whether a list proves that the cluster was rolled back, and lets [`Self::replace`] accept it if so. An
    /// older list proves this only if it is consistent, because any other may come from a lagging server.
    pub(crate) fn rewind(&mut self, resource: &Resource, list: &List<Erased>, is_consistent: bool) -> bool {
        let Some(kind) = self.kinds.get(resource.names()).filter(|kind| kind.tally.synced) else { return false };
        if list.resource_version >= self.revision(resource) {
            return list.items.iter().any(|listed| {
                let cached = self.caches.held_of(resource, &id_of(&**listed));
                cached.is_some_and(|cached| revision_of(cached.version()) > revision_of(listed.version()))
            });
        }
        let is_proven = self.accepts(resource, list, is_consistent);
        if is_proven {
            self.caches.objects_mut(&kind.codec).rewind(list.resource_version);
        }
        is_proven
    }

    /// Replaces the objects of a kind by those of a complete list, and reports the differences as changes. Ignores
    /// kinds that are not followed, as the methods below do.
    pub(crate) fn replace(&mut self, resource: &Arc<Resource>, list: List<Erased>) -> Result<(), Behind> {
        let Some(kind) = self.kinds.get(resource.names()) else { return Ok(()) };
        let listed = list.resource_version;
        let known = self.revision(resource).max(self.not_before);
        if listed < known {
            return Err(Behind { listed, known });
        }
        let gone = difference(self.caches.held(resource), &list.items);
        // Even an empty list marks the kind as known.
        self.caches.objects_mut(&kind.codec).seen(listed);
        for id in gone {
            sometimes!("informer missed a delete");
            self.change(resource, &id, None);
        }
        for object in list.items {
            let id = id_of(&*object);
            let old = self.caches.held_of(resource, &id);
            let same = old.is_some_and(|old| old.version() == object.version() && old.uid() == object.uid());
            if !same {
                self.change(resource, &id, Some(object));
            }
        }
        if let Some(kind) = self.kinds.get_mut(resource.names()) {
            kind.tally.synced = true;
            kind.tally.lists += 1;
            kind.complete = true;
        }
        self.wake(resource);
        Ok(())
    }

    /// Returns whether a kind has been listed.
    pub(crate) fn is_synced(&self, resource: &Resource) -> bool {
        self.kinds.get(resource.names()).is_some_and(|kind| kind.tally.synced)
    }

    /// Handles an event of a watch.
    pub(crate) fn apply(&mut self, resource: &Arc<Resource>, event: WatchEvent<Erased>) {
        match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => self.put(resource, object),
            WatchEvent::Deleted(object) => self.delete(resource, &*object),
            WatchEvent::Bookmark(revision) => self.bookmark(resource, revision),
        }
    }

    /// Handles the creation or change of an object.
    pub(crate) fn put(&mut self, resource: &Arc<Resource>, object: Erased) {
        let id = id_of(&*object);
        if self.advance(resource, &*object, &id, false) {
            self.change(resource, &id, Some(object));
            self.wake(resource);
        }
    }

    /// Handles the deletion of an object.
    pub(crate) fn delete(&mut self, resource: &Arc<Resource>, object: &dyn Held) {
        let id = id_of(object);
        if self.advance(resource, object, &id, true) {
            self.change(resource, &id, None);
            self.wake(resource);
        }
    }

    /// Records that the watch has reported everything up to `revision`.
    pub(crate) fn bookmark(&mut self, resource: &Arc<Resource>, revision: i64) {
        let known = self.revision(resource);
        if revision >= known {
            self.caches.note_seen(resource, revision);
            if let Some(kind) = self.kinds.get_mut(resource.names()) {
                kind.complete = true;
            }
            self.wake(resource);
        }
    }

    /// Returns whether an event is newer than the cache, and records its revision if so.
    fn advance(&mut self, resource: &Arc<Resource>, object: &dyn Held, id: &Id, delete: bool) -> bool {
        let revision = revision_of(object.version());
        let known = self.revision(resource);
        let had = self.caches.held_of(resource, id).map(|had| revision_of(had.version()));
        let Some(kind) = self.kinds.get_mut(resource.names()) else { return false };
        if revision < known {
            sometimes!("event was older than the cache");
            kind.tally.stale += 1;
            return false;
        }
        // A deletion is reported with the version at which the object was deleted or, by some servers, with its last
        // one.
        let news = had.map_or(!delete, |had| revision > had || (delete && revision == had));
        if revision > known {
            kind.complete = false;
        }
        self.caches.objects_mut(&kind.codec).seen(revision);
        if !news {
            kind.tally.stale += 1;
            self.wake(resource);
            return false;
        }
        kind.tally.events += 1;
        true
    }

    /// Changes the cache and notifies subscribers.
    fn change(&mut self, resource: &Arc<Resource>, id: &Id, new: Option<Erased>) {
        let Some(kind) = self.kinds.get(resource.names()) else { return };
        let objects = self.caches.objects_mut(&kind.codec);
        let old = match &new {
            Some(object) => objects.put_as(id.clone(), object.clone()),
            None => objects.remove(id),
        };
        if let Some(old) = &old {
            old.owners().iter().for_each(|owner| self.caches.release_deleted_owner(&owner.uid));
            let is_deleted = kind.tally.synced && new.as_ref().is_none_or(|new| new.uid() != old.uid());
            if is_deleted && api::resource::find(&resource.group, &resource.kind).is_none() {
                self.caches.note_deleted_owner(old.namespace(), old.uid());
            }
        }
        for number in &kind.subscribers {
            let Some(subscriber) = self.subscribers.get_mut(number) else { continue };
            subscriber.pending.push(resource, id, old.clone(), new.clone());
            subscriber.notify.notify_one();
        }
        self.wake_deletion_waiters(resource, id);
    }

    pub(crate) fn subscribe(&mut self, wants: Wants, notify: Arc<Notify>) -> u64 {
        let mut subscriber = Subscriber { wants, pending: Pending::default(), notify };
        for resource in self.caches.resources() {
            if !(subscriber.wants)(resource) {
                continue;
            }
            for held in self.caches.held(resource) {
                subscriber.pending.push(resource, &id_of(&**held), None, Some(held.clone()));
            }
        }
        self.count += 1;
        for kind in self.kinds.values_mut().filter(|kind| (subscriber.wants)(&kind.codec.resource)) {
            kind.subscribers.push(self.count);
        }
        self.subscribers.insert(self.count, subscriber);
        self.count
    }

    pub(crate) fn unsubscribe(&mut self, number: u64) {
        self.subscribers.remove(&number);
        self.kinds.values_mut().for_each(|kind| kind.subscribers.retain(|other| *other != number));
    }

    pub(crate) fn has_pending(&self, number: u64) -> bool {
        self.subscribers.get(&number).is_none_or(|subscriber| !subscriber.pending.is_empty())
    }

    pub(crate) fn take(&mut self, number: u64) -> Vec<Change> {
        let subscriber = self.subscribers.get_mut(&number).filter(|subscriber| !subscriber.pending.is_empty());
        subscriber.map(|subscriber| subscriber.pending.take()).unwrap_or_default()
    }

    /// Returns a receiver that completes when `revision` is reached, or `None` if it already is or if the kind is not
    /// followed.
    pub(crate) fn wait_revision(&mut self, resource: &Resource, revision: i64) -> Option<oneshot::Receiver<()>> {
        if self.revision(resource) >= revision {
            return None;
        }
        let kind = self.kinds.get_mut(resource.names())?;
        let (sender, receiver) = oneshot::channel();
        kind.revisions.retain(|_, waiting| !waiting.is_closed());
        kind.revisions.insert((revision, self.count), sender);
        self.count += 1;
        Some(receiver)
    }

    /// Returns a receiver that completes when the object with this UID is deleted or has a deletion timestamp. Returns
    /// `None` if that is already so, or if the kind is not followed.
    pub(crate) fn wait_gone(
        &mut self,
        resource: &Resource,
        namespace: &str,
        name: &str,
        uid: &str,
    ) -> Option<oneshot::Receiver<()>> {
        if self.is_gone(resource, namespace, name, uid) {
            return None;
        }
        let kind = self.kinds.get_mut(resource.names())?;
        let (sender, receiver) = oneshot::channel();
        kind.leaving.retain(|_, (_, waiting)| !waiting.is_closed());
        kind.leaving.insert(((namespace.into(), name.into()), self.count), (uid.to_owned(), sender));
        self.count += 1;
        Some(receiver)
    }

    fn is_gone(&self, resource: &Resource, namespace: &str, name: &str, uid: &str) -> bool {
        let metadata = self.caches.metadata_of(resource, namespace, name);
        metadata.is_none_or(|had| had.uid.as_deref() != Some(uid) || had.deletion_timestamp.is_some())
    }

    /// Wakes callers that wait for a revision up to the current one.
    fn wake(&mut self, resource: &Resource) {
        let known = self.revision(resource);
        let Some(kind) = self.kinds.get_mut(resource.names()) else { return };
        while let Some(first) = kind.revisions.first_entry().filter(|first| first.key().0 <= known) {
            // The caller may have stopped waiting.
            let _ = first.remove().send(());
        }
    }

    /// Wakes callers that wait for the deletion of an object.
    fn wake_deletion_waiters(&mut self, resource: &Resource, id: &Id) {
        let Some(kind) = self.kinds.get_mut(resource.names()) else { return };
        if kind.leaving.is_empty() {
            return;
        }
        let range = (id.clone(), 0)..=(id.clone(), u64::MAX);
        let waiting: Vec<(Id, u64)> = kind.leaving.range(range).map(|(key, _)| key.clone()).collect();
        for waiting in waiting {
            let kind = self.kinds.get(resource.names()).and_then(|kind| kind.leaving.get(&waiting));
            let gone = kind.is_some_and(|(uid, _)| self.is_gone(resource, &id.0, &id.1, uid));
            if !gone {
                continue;
            }
            let kind = self.kinds.get_mut(resource.names());
            if let Some((_, sender)) = kind.and_then(|kind| kind.leaving.remove(&waiting)) {
                let _ = sender.send(());
            }
        }
    }
}

/// Returns the ids of the known objects that are missing in a list.
fn difference<'a>(known: impl Iterator<Item = &'a Erased>, listed: &[Erased]) -> Vec<Id> {
    let mut there: Vec<(&str, &str)> = listed.iter().map(|object| (object.namespace(), object.name())).collect();
    there.sort_unstable();
    let lacks = |object: &&Erased| there.binary_search(&(object.namespace(), object.name())).is_err();
    known.filter(lacks).map(|object| id_of(&**object)).collect()
}

fn id_of(object: &dyn Held) -> Id {
    (object.namespace().into(), object.name().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::held::hold;
    use api::core::v1::ConfigMap;
    use api::meta::v1::OwnerReference;
    use api::{ObjectExt, ObjectMeta};
    use expect_test::{Expect, expect};
    use rt::random::Random;

    fn map(name: &str, version: i64, uid: &str) -> ConfigMap {
        let metadata = ObjectMeta {
            name: Some(name.to_owned()),
            uid: Some(uid.to_owned()),
            resource_version: Some(version.to_string()),
            ..ObjectMeta::default()
        };
        ConfigMap { metadata, ..ConfigMap::default() }
    }

    fn resource() -> &'static Arc<Resource> {
        ConfigMap::resource()
    }

    fn new(not_before: i64) -> Known {
        let mut known = Known::new(not_before);
        known.add(codec::of::<ConfigMap>());
        known
    }

    fn replace(known: &mut Known, list: List<ConfigMap>) -> Result<(), Behind> {
        known.replace(resource(), list.map(hold))
    }

    fn put(known: &mut Known, map: ConfigMap) {
        known.put(resource(), hold(map));
    }

    fn delete(known: &mut Known, map: &ConfigMap) {
        known.delete(resource(), &*hold(map.clone()));
    }

    /// Creates an object from text: `a:3:u` is object a with version 3 and UID u.
    fn object(text: &str) -> ConfigMap {
        let parts: Vec<&str> = text.split(':').collect();
        map(parts[0], parts[1].parse().expect("a version is a number"), parts[2])
    }

    /// Checks a sequence of steps, one per line: `list 5 a:3:u b:4:v`, `put a:7:u`, `delete a:8:u`, `mark 9`,
    /// `follow again`. Each expected line has the changes that a subscriber receives, and the state after the step.
    fn check(steps: &str, expected: Expect) {
        let mut known = new(0);
        let number = known.subscribe(Box::new(|_| true), Arc::new(Notify::new()));
        let mut told = String::new();
        for step in steps.lines().map(str::trim).filter(|step| !step.is_empty()) {
            let words: Vec<&str> = step.split_whitespace().collect();
            match (words[0], words[1]) {
                ("list", revision) => {
                    let resource_version = revision.parse().expect("a revision is a number");
                    let items = words[2..].iter().map(|text| object(text)).collect();
                    let replaced = replace(&mut known, List { items, resource_version, continue_token: None });
                    if let Err(behind) = replaced {
                        told.push_str(&format!("{behind:?} "));
                    }
                }
                ("follow", "again") => {
                    known.remove(resource());
                    known.add(codec::of::<ConfigMap>());
                }
                ("put", text) => put(&mut known, object(text)),
                ("delete", text) => delete(&mut known, &object(text)),
                ("mark", revision) => known.bookmark(resource(), revision.parse().expect("a revision is a number")),
                other => panic!("{other:?}"),
            }
            let (revision, resume) = (known.revision(resource()), known.resume(resource()));
            told.push_str(&format!("{:?} at {revision}, from {resume}\n", known.take(number)));
        }
        expected.assert_eq(&told);
    }

    #[test]
    fn a_list_and_events_fill_the_cache() {
        check(
            "list 5 a:3:u b:4:v
             put a:7:u
             put c:8:w
             delete b:9:v
             mark 12",
            expect![[r#"
                [configmaps /a none -> 3, configmaps /b none -> 4] at 5, from 5
                [configmaps /a 3 -> 7] at 7, from 6
                [configmaps /c none -> 8] at 8, from 7
                [configmaps /b 4 -> none] at 9, from 8
                [] at 12, from 12
            "#]],
        );
    }

    #[test]
    fn objects_of_a_dropped_kind_are_reported_as_gone() {
        check(
            "list 5 a:3:u b:4:v
             follow again
             list 9 b:4:v",
            expect![[r#"
                [configmaps /a none -> 3, configmaps /b none -> 4] at 5, from 5
                [configmaps /a 3 -> none, configmaps /b 4 -> none] at 0, from -1
                [configmaps /b none -> 4] at 9, from 9
            "#]],
        );
    }

    #[test]
    fn a_relist_reports_missed_changes() {
        check(
            "list 5 a:3:u b:4:v c:5:w
             list 9 a:3:u b:8:x",
            expect![[r#"
                [configmaps /a none -> 3, configmaps /b none -> 4, configmaps /c none -> 5] at 5, from 5
                [configmaps /c 5 -> none, configmaps /b 4 -> none, configmaps /b none -> 8] at 9, from 9
            "#]],
        );
    }

    #[test]
    fn data_older_than_the_cache_is_ignored() {
        check(
            "list 5 a:3:u b:4:v
             put a:7:u
             put b:6:v
             delete a:6:u
             list 6 a:3:u
             mark 6",
            expect![[r#"
                [configmaps /a none -> 3, configmaps /b none -> 4] at 5, from 5
                [configmaps /a 3 -> 7] at 7, from 6
                [] at 7, from 6
                [] at 7, from 6
                Behind { listed: 6, known: 7 } [] at 7, from 6
                [] at 7, from 6
            "#]],
        );
    }

    #[test]
    fn a_watch_interrupted_within_a_revision_resumes_at_it() {
        check(
            "list 5
             put a:7:u
             put a:7:u
             put b:7:v
             mark 7",
            expect![[r#"
                [] at 5, from 5
                [configmaps /a none -> 7] at 7, from 6
                [] at 7, from 6
                [configmaps /b none -> 7] at 7, from 6
                [] at 7, from 7
            "#]],
        );
    }

    #[test]
    fn the_first_list_is_not_older_than_asked_for() {
        let mut known = new(9);
        let list = |resource_version| List::<ConfigMap> { items: Vec::new(), resource_version, continue_token: None };
        assert_eq!(replace(&mut known, list(8)), Err(Behind { listed: 8, known: 9 }));
        assert!(!known.tallies().all(|(_, tally)| tally.synced));
        assert_eq!(replace(&mut known, list(9)), Ok(()));
        assert!(known.tallies().all(|(_, tally)| tally.synced));
    }

    #[test]
    fn waiters_are_woken_when_their_condition_holds() {
        let mut known = new(0);
        let list = List { items: vec![map("a", 3, "u")], resource_version: 5, continue_token: None };
        replace(&mut known, list).expect("nothing is known");
        assert!(known.wait_revision(resource(), 5).is_none());
        assert!(known.wait_gone(resource(), "", "a", "other").is_none());
        let mut revision = known.wait_revision(resource(), 8).expect("it is not known yet");
        let mut gone = known.wait_gone(resource(), "", "a", "u").expect("it is there");
        put(&mut known, map("a", 7, "u"));
        assert!(revision.try_recv().is_err() && gone.try_recv().is_err());
        delete(&mut known, &map("a", 8, "u"));
        assert!(revision.try_recv().is_ok() && gone.try_recv().is_ok());
        assert!(known.wait_revision(api::core::v1::Pod::resource(), 1).is_none(), "nobody follows pods");
    }

    #[test]
    fn a_terminating_object_counts_as_gone() {
        let mut known = new(0);
        let list = List { items: vec![map("a", 3, "u")], resource_version: 5, continue_token: None };
        replace(&mut known, list).expect("nothing is known");
        let mut gone = known.wait_gone(resource(), "", "a", "u").expect("it is there");
        let mut going = map("a", 6, "u");
        going.metadata.deletion_timestamp = Some(api::Time(api::Timestamp::UNIX_EPOCH));
        put(&mut known, going);
        assert!(gone.try_recv().is_ok());
    }

    #[test]
    fn a_subscriber_receives_only_its_kinds_including_existing_objects() {
        let mut known = new(0);
        let list = List { items: vec![map("a", 3, "u")], resource_version: 5, continue_token: None };
        replace(&mut known, list).expect("nothing is known");
        let all = known.subscribe(Box::new(|_| true), Arc::new(Notify::new()));
        let pods = known.subscribe(Box::new(|resource| resource.is::<api::core::v1::Pod>()), Arc::new(Notify::new()));
        assert_eq!(known.take(all).len(), 1);
        assert_eq!(known.take(all).len(), 0);
        assert_eq!(known.take(pods).len(), 0);
    }

    /// Replays a random history: lists and watches come from API servers that lag by different amounts, in any order.
    #[test]
    fn never_goes_back_in_time() {
        const NAMES: [&str; 4] = ["a", "b", "c", "d"];
        let mut random = Random::from_seed(11);
        for _ in 0..50 {
            let mut states: Vec<BTreeMap<&str, (i64, String)>> = vec![BTreeMap::new()];
            let mut events: Vec<(bool, ConfigMap)> = Vec::new();
            for revision in 1..60_i64 {
                let mut state = states.last().cloned().unwrap_or_default();
                let name = NAMES[usize::try_from(random.below(4)).unwrap()];
                let uid = state.get(name).map_or_else(|| format!("u{revision}"), |(_, uid)| uid.clone());
                let delete = state.contains_key(name) && random.chance(400);
                events.push((delete, map(name, revision, &uid)));
                if delete {
                    state.remove(name)
                } else {
                    state.insert(name, (revision, uid))
                };
                states.push(state);
            }
            let mut known = new(0);
            let mut newest = 0;
            for _ in 0..30 {
                let at = usize::try_from(random.below(states.len() as u64)).unwrap();
                if random.chance(300) || newest == 0 {
                    let items = states[at].iter().map(|(name, (version, uid))| map(name, *version, uid)).collect();
                    let list = List { items, resource_version: at as i64, continue_token: None };
                    newest = newest.max(if replace(&mut known, list).is_ok() { at } else { 0 });
                } else {
                    // A server that lags: the watch continues from the cached revision and ends at a random one.
                    let from = usize::try_from(known.resume(resource())).unwrap();
                    for (gone, object) in &events[from..at.max(from)] {
                        if *gone { delete(&mut known, object) } else { put(&mut known, object.clone()) }
                    }
                    newest = newest.max(at);
                }
                let caches = known.caches();
                let there: Vec<(&str, i64)> =
                    caches.all::<ConfigMap>().map(|map| (map.name(), revision_of(map.resource_version()))).collect();
                let wanted: Vec<(&str, i64)> =
                    states[newest].iter().map(|(name, (version, _))| (*name, *version)).collect();
                assert_eq!(there, wanted);
                assert_eq!(known.revision(resource()), newest as i64);
            }
        }
    }

    #[test]
    fn a_deleted_custom_owner_is_tracked_while_it_has_dependents() {
        let custom = Arc::new(Resource { group: "example.org".into(), ..Resource::clone(resource()) });
        let dependent = |text: &str, uid: &str| {
            let mut map = object(text);
            map.metadata.owner_references = Some(vec![OwnerReference { uid: uid.into(), ..OwnerReference::default() }]);
            map
        };
        let mut known = new(0);
        known.add(&codec::of_resource(&custom));
        let items = ["a:1:deleted", "b:2:living", "c:3:childless"].map(|text| hold(object(text))).into();
        known.replace(&custom, List { items, resource_version: 3, continue_token: None }).unwrap();
        for (text, uid) in [("x:4:x", "deleted"), ("y:5:y", "deleted"), ("z:6:z", "living")] {
            put(&mut known, dependent(text, uid));
        }
        known.delete(&custom, &*hold(object("a:7:deleted")));
        known.delete(&custom, &*hold(object("c:8:childless")));
        known.remove(&custom);
        delete(&mut known, &object("x:9:x"));
        let noted = ["deleted", "living", "childless"].map(|uid| known.caches.deleted_owner_namespace(uid));
        assert_eq!(noted, [Some(""), None, None]);
        put(&mut known, object("y:10:y"));
        assert_eq!(known.caches.deleted_owner_namespace("deleted"), None);
    }
}
