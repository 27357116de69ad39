//! Distribution of changes to watches. One task follows the store, sorts changes into feeds, and wakes the watches that
//! want them.
//!
//! ```text
//! store ─▶ run ─┬─▶ feed of pods ◀── pull ──────────── watches of pods
//!               │     └─▶ feed of spec.nodeName=n1 ◀── the agent of n1
//!               ├─▶ feed of nodes ◀── pull ─────────── watches of nodes
//!               └─▶ feed of served certificates ◀───── the Ingress controllers of all nodes
//! ```
//!
//! Each watch pulls at its own pace. Its feed has the changes that it needs, decoded and encoded once for all watches.
//! A watch that is further behind pulls from the store's tree, and one whose revision is compacted gets an error. No
//! watch waits for another. A watch whose field selector requires one value shares its feed only with watches for the
//! same value, so a change of a pod wakes only one of a thousand node agents.
//!
//! **Invariant:** pulls return a resource's changes in order, each once, and never split a revision
//! (`lagging_and_current_watches_get_the_same_changes`).

use crate::catalog::Catalogs;
use crate::changes::certificates::Certificates;
use crate::changes::event::ObjectChange;
use crate::changes::facts::{FactsCache, Selector};
use crate::storage::encryption::Encryption;
use crate::storage::keys;
use crate::storage::store::Store;
use api::core::v1::Secret;
use api::resource::{KindKey, Kinds};
use api::{ObjectExt, Resource};
use bytes::Bytes;
use rt::lock;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use store::mvcc::Tree;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Maximum number of changes in the feed of a resource: about ten seconds of the busiest one in a cluster of a thousand
/// nodes. Older ones come from the tree.
const MAX_KEPT: usize = 1_024;

/// Maximum number of changes in the feed of one field value: about ten seconds of changes to a node's pods.
const MAX_KEPT_OF_VALUE: usize = 128;

/// Maximum size of the objects, before and after, that a feed keeps beside its newest change.
const MAX_KEPT_BYTES: usize = 8 << 20;

/// Number of newest changes in a feed that keep their encoded events. Most watches are no further behind.
const MAX_KEPT_ENCODED: usize = 256;

/// Maximum number of changes in one pull, unless a single revision has more, so that a watch that catches up yields to
/// other tasks.
const MAX_PULLED: usize = 256;

/// Maximum size of the objects in one pull. A watch whose client does not read retains them after their compaction.
const MAX_PULLED_BYTES: usize = 1 << 20;

/// Maximum number of revisions that one pull reads from the tree.
const MAX_SCANNED: usize = 10_000;

/// The result of a pull.
#[derive(Debug)]
pub enum Pull {
    /// Changes in order, perhaps none and perhaps more than the selector matches; and the revision to continue from.
    Changes(Vec<Arc<ObjectChange>>, i64),
    /// There are no more changes until the feed sends a notification.
    UpToDate,
    /// The next changes are compacted.
    Compacted,
}

/// The feeds of all resources.
#[derive(Debug)]
pub struct Hub {
    catalogs: Arc<Catalogs>,
    encryption: Encryption,
    /// Locked while changes are sorted, so that a new subscriber misses none.
    feeds: Mutex<Feeds>,
    /// The served certificates as of `sorted`, which changes only while this is locked.
    certificates: Mutex<Certificates>,
    /// Revision up to which all changes are in the feeds.
    sorted: AtomicI64,
    /// Revision up to which changes are compacted and gone from the feeds.
    compacted: AtomicI64,
    ended: AtomicBool,
}

/// The feeds that watches have asked for.
#[derive(Debug)]
struct Feeds {
    /// The kinds that were served at the last change.
    kinds: Arc<Kinds>,
    /// Feeds of whole resources, each with the resource for which it was first requested.
    whole: BTreeMap<KindKey, (Arc<Resource>, Arc<Feed>)>,
    /// Feeds of single field values.
    values: BTreeMap<ValueKey, Arc<Feed>>,
    /// The feed of the served certificates. The tree cannot stand in for it.
    certificates: Arc<Feed>,
}

/// Identity of a feed for one field value: the resource, the field and the value.
type ValueKey = (KindKey, String, String);

/// The latest changes of some objects.
#[derive(Debug, Default)]
pub struct Feed {
    kept: Mutex<Kept>,
    news: Notify,
    subscribers: AtomicU32,
    /// The last revision that the feed covers. Set when its kind is removed or its definition changes.
    ended_at: OnceLock<i64>,
}

#[derive(Debug, Default)]
struct Kept {
    /// Revision after which `changes` is complete, up to the hub's `sorted`.
    since: i64,
    changes: VecDeque<Arc<ObjectChange>>,
    /// Total size of the objects in `changes`.
    bytes: usize,
}

/// A watch's handle to its feed.
#[derive(Debug)]
pub struct Subscription {
    hub: Arc<Hub>,
    resource: Arc<Resource>,
    /// The feed of the whole resource.
    whole: Arc<Feed>,
    /// The feed that it follows.
    feed: Arc<Feed>,
    /// Identity of the feed if it is for one field value.
    key: Option<ValueKey>,
    /// False if the feed's changes differ from those in the tree.
    is_in_tree: bool,
}

impl Hub {
    /// Creates a hub whose feeds begin at the revision of `tree` or later.
    pub fn new(tree: &Tree, catalogs: Arc<Catalogs>, encryption: Encryption) -> Self {
        let kinds = Arc::clone(&catalogs.at(tree).kinds);
        let certificates = Arc::new(Feed::since(tree.revision()));
        Self {
            catalogs,
            encryption,
            feeds: Mutex::new(Feeds { kinds, whole: BTreeMap::new(), values: BTreeMap::new(), certificates }),
            certificates: Mutex::new(Certificates::at(tree, tree.revision())),
            sorted: AtomicI64::new(tree.revision()),
            compacted: AtomicI64::new(tree.compacted()),
            ended: AtomicBool::new(false),
        }
    }

    /// Follows the store until it stops.
    pub async fn run(&self, store: &dyn Store, facts: &FactsCache) {
        while store.newer(self.sorted()).await.is_ok() {
            self.advance(&store.latest(), facts);
        }
        self.end();
    }

    /// Ends all watches, because no more changes will come or the server stops.
    pub fn end(&self) {
        self.ended.store(true, Ordering::Release);
        self.wake_all();
    }

    /// Wakes all watches, so that they check whether to end.
    pub fn wake_all(&self) {
        self.feeds().all().for_each(|feed| feed.news.notify_waiters());
    }

    /// Sorts the new changes of `tree` into the feeds, and ends the watches of kinds whose definition has changed.
    pub fn advance(&self, tree: &Tree, facts: &FactsCache) {
        let mut feeds = self.feeds();
        let catalog = self.catalogs.at(tree);
        let kinds = Arc::clone(&catalog.kinds);
        self.sort(&feeds, &kinds, tree, facts);
        // A request may have built the catalog from a newer tree, which has the last events of a deleted kind.
        if !Arc::ptr_eq(&feeds.kinds, &kinds) && catalog.kinds_revision <= tree.revision() {
            feeds.serve(kinds, self.sorted());
        }
    }

    fn sort(&self, feeds: &Feeds, kinds: &Kinds, tree: &Tree, facts: &FactsCache) {
        let next = self.sorted() + 1;
        let mut certificates = lock(&self.certificates);
        // Changes of the compacted revision itself cannot be used either, since the states before them are gone.
        if next <= tree.compacted() {
            mark::sometimes!("watch feeds begin anew behind a compaction");
            for feed in feeds.all() {
                *feed.kept() = Kept { since: tree.revision(), ..Kept::default() };
            }
            facts.forget_all();
            *certificates = Certificates::at(tree, tree.revision());
            self.sorted.store(tree.revision(), Ordering::Release);
            feeds.all().for_each(|feed| feed.news.notify_waiters());
            return;
        }
        let mut woken: Vec<&Arc<Feed>> = Vec::new();
        for (revision, changes) in tree.changes(next) {
            for change in certificates.advance(tree, revision, changes, &self.encryption) {
                feeds.certificates.push(&Arc::new(change), MAX_KEPT);
                woken.push(&feeds.certificates);
            }
            for change in changes {
                // The last objects of a kind can be deleted just before the kind itself.
                let key = &change.version.kv.key;
                let Some(key) = keys::parse(kinds, key).or_else(|| keys::parse(&feeds.kinds, key)) else { continue };
                let kind = key.resource.key();
                let change = Arc::new(ObjectChange::of(key.resource, revision, change, &self.encryption));
                if change.after.is_none() {
                    facts.forget(&change.key);
                }
                if let Some((_, feed)) = feeds.whole.get(&kind) {
                    feed.push(&change, MAX_KEPT);
                    woken.push(feed);
                }
                for feed in feeds_of_values(&feeds.values, &kind, &change, facts) {
                    feed.push(&change, MAX_KEPT_OF_VALUE);
                    woken.push(feed);
                }
            }
        }
        if self.compacted.swap(tree.compacted(), Ordering::AcqRel) < tree.compacted() {
            feeds.all().for_each(|feed| feed.kept().forget(tree.compacted()));
        }
        self.sorted.store(tree.revision(), Ordering::Release);
        // A feed may be notified twice; the second notification has no effect.
        woken.iter().for_each(|feed| feed.news.notify_waiters());
    }

    /// Returns the revision up to which pulls are complete.
    pub fn sorted(&self) -> i64 {
        self.sorted.load(Ordering::Acquire)
    }

    /// Returns whether no more changes will come.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Subscribes to the changes of a resource that match `selector`. The feed may have others, too.
    pub fn subscribe(self: &Arc<Self>, resource: &Arc<Resource>, selector: &Selector) -> Subscription {
        let asked = selector.fields.requirements.iter().find(|requirement| requirement.equal);
        let key = asked.map(|asked| (resource.key(), asked.field.clone(), asked.value.clone()));
        let mut feeds = self.feeds();
        let new = || Arc::new(Feed::since(self.sorted()));
        // The kind may have been removed since the request began. The feeds are locked, so this catalog is at least as
        // new as the one that ends watches.
        let whole = if is_served(&self.catalogs.newest().kinds, resource) {
            Arc::clone(&feeds.whole.entry(resource.key()).or_insert_with(|| (Arc::clone(resource), new())).1)
        } else {
            Arc::new(Feed { ended_at: self.sorted().into(), ..Feed::since(self.sorted()) })
        };
        let feed = match &key {
            Some(key) => Arc::clone(feeds.values.entry(key.clone()).or_insert_with(new)),
            None => Arc::clone(&whole),
        };
        feed.subscribers.fetch_add(1, Ordering::Relaxed);
        Subscription { hub: Arc::clone(self), resource: Arc::clone(resource), whole, feed, key, is_in_tree: true }
    }

    /// Subscribes to the changes of the [served certificates](Certificates).
    pub fn subscribe_to_certificates(self: &Arc<Self>) -> Subscription {
        let feed = Arc::clone(&self.feeds().certificates);
        feed.subscribers.fetch_add(1, Ordering::Relaxed);
        let (hub, resource) = (Arc::clone(self), Arc::clone(Secret::resource()));
        Subscription { hub, resource, whole: Arc::clone(&feed), feed, key: None, is_in_tree: false }
    }

    /// Returns the keys of the served certificates at a revision that `tree` has.
    pub fn certificates(&self, tree: &Tree, revision: i64) -> BTreeSet<Bytes> {
        let known = lock(&self.certificates);
        if (known.since..=self.sorted()).contains(&revision) {
            return known.keys();
        }
        drop(known);
        Certificates::at(tree, revision).keys()
    }

    fn feeds(&self) -> MutexGuard<'_, Feeds> {
        lock(&self.feeds)
    }
}

impl Feeds {
    fn all(&self) -> impl Iterator<Item = &Arc<Feed>> {
        self.whole.values().map(|(_, feed)| feed).chain(self.values.values()).chain([&self.certificates])
    }

    /// Ends the feeds of resources that are not among `kinds`. If a kind has only changed, its clients watch again.
    fn serve(&mut self, kinds: Arc<Kinds>, sorted: i64) {
        for (kind, (_, whole)) in self.whole.extract_if(.., |_, (resource, _)| !is_served(&kinds, resource)) {
            mark::sometimes!("watches ended by a change of their kind");
            let of_values = self.values.extract_if(.., |key, _| key.0 == kind).map(|(_, feed)| feed);
            for feed in [whole].into_iter().chain(of_values) {
                feed.ended_at.get_or_init(|| sorted);
                feed.news.notify_waiters();
            }
        }
        self.kinds = kinds;
    }
}

/// Compares addresses, because a new schema makes a new resource that is equal to the old one.
fn is_served(kinds: &Kinds, resource: &Arc<Resource>) -> bool {
    kinds.served().any(|served| Arc::ptr_eq(served, resource))
}

/// Returns the feeds for the field values that an object had before a change or has after it.
fn feeds_of_values<'a>(
    values: &'a BTreeMap<ValueKey, Arc<Feed>>,
    kind: &KindKey,
    change: &ObjectChange,
    facts: &FactsCache,
) -> Vec<&'a Arc<Feed>> {
    if change.unreadable.is_some() {
        return values.iter().filter(|(key, _)| key.0 == *kind).map(|(_, feed)| feed).collect();
    }
    let mut feeds = Vec::new();
    let mut from = (kind.clone(), String::new(), String::new());
    // Iterate over the fields that watches select by, usually one or two.
    while let Some(((at, field, _), _)) = values.range(from..).next()
        && at == kind
    {
        let [before, after] = change.facts(facts);
        let value =
            |facts: &Option<Arc<crate::changes::facts::Facts>>| facts.as_ref()?.fields.get(field).map(str::to_owned);
        let (before, after) = (value(before), value(after));
        let different = if before == after { None } else { before };
        for value in [after, different].into_iter().flatten() {
            feeds.extend(values.get(&(kind.clone(), field.clone(), value)));
        }
        // Continues with the next field: no field's name contains a character that sorts before this one.
        from = (kind.clone(), format!("{field}\0"), String::new());
    }
    feeds
}

impl Feed {
    fn since(since: i64) -> Self {
        Self { kept: Mutex::new(Kept { since, ..Kept::default() }), ..Self::default() }
    }

    /// Returns a future that completes at the next notification after this call.
    pub fn news(&self) -> Notified<'_> {
        self.news.notified()
    }

    /// Returns the number of watches that follow the feed.
    pub fn subscribers(&self) -> u32 {
        self.subscribers.load(Ordering::Relaxed)
    }

    fn push(&self, change: &Arc<ObjectChange>, most: usize) {
        let mut kept = self.kept();
        kept.changes.push_back(Arc::clone(change));
        kept.bytes += change.bytes();
        if let Some(older) = kept.changes.iter().nth_back(MAX_KEPT_ENCODED) {
            older.release_events();
        }
        while kept.changes.len() > most
            || kept.bytes > rt::knob("watch feed size", MAX_KEPT_BYTES, 4 << 10) && kept.changes.len() > 1
        {
            kept.forget_oldest();
        }
    }

    /// Returns the changes from revision `next` up to `sorted`, or `None` if the feed no longer has all of them.
    fn pull(&self, next: i64, sorted: i64) -> Option<Pull> {
        let kept = self.kept();
        if next <= kept.since {
            return None;
        }
        // Count from the end: most watches lack only the last few.
        let new = kept.changes.iter().rev().take_while(|change| change.revision >= next).count();
        let first = kept.changes.len() - new;
        let known = kept.changes.range(first..).take_while(|change| change.revision <= sorted);
        let (pulled, next) = whole_revisions(known.cloned(), sorted);
        // A missing encryption key may have arrived since, so such changes are read from the tree again.
        pulled.iter().all(|change| change.unreadable.is_none()).then_some(Pull::Changes(pulled, next))
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        lock(&self.kept)
    }
}

impl Kept {
    /// Removes compacted changes, to free their memory.
    fn forget(&mut self, compacted: i64) {
        while self.changes.front().is_some_and(|change| change.revision <= compacted) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some(oldest) = self.changes.pop_front() {
            self.since = oldest.revision;
            self.bytes -= oldest.bytes();
            // The feed of a quiet field value keeps the change for longer.
            oldest.release_events();
        }
    }
}

impl Subscription {
    /// Returns the feed, which notifies of new changes.
    pub fn feed(&self) -> Arc<Feed> {
        Arc::clone(&self.feed)
    }

    /// Returns whether no more changes will come.
    pub fn has_ended(&self) -> bool {
        self.hub.has_ended() || self.whole.ended_at.get().is_some()
    }

    /// Returns the changes from revision `next` on.
    pub fn pull(&self, next: i64, store: &dyn Store) -> Pull {
        // The hub keeps advancing after a feed has ended. A bookmark beyond that end would make the client skip
        // changes.
        let sorted = self.hub.sorted().min(self.whole.ended_at.get().copied().unwrap_or(i64::MAX));
        if next > sorted {
            return Pull::UpToDate;
        }
        let kept = self.feed.pull(next, sorted).or_else(|| self.whole.pull(next, sorted));
        let from_tree = || pull_from(&store.latest(), &self.resource, next, &self.hub.encryption);
        kept.or_else(|| self.is_in_tree.then(from_tree)).unwrap_or(Pull::Compacted)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // No watch can subscribe while the feeds are locked.
        let values = &mut self.hub.feeds().values;
        let is_last = self.feed.subscribers.fetch_sub(1, Ordering::Relaxed) == 1;
        let Some(key) = &self.key else { return };
        // If the feed has ended, the map may have a newer one.
        if is_last && values.get(key).is_some_and(|feed| Arc::ptr_eq(feed, &self.feed)) {
            values.remove(key);
        }
    }
}

/// Takes about as many changes as one pull may return, and the revision to continue from. `last` is the newest
/// revision.
fn whole_revisions(changes: impl Iterator<Item = Arc<ObjectChange>>, last: i64) -> (Vec<Arc<ObjectChange>>, i64) {
    let mut pulled: Vec<Arc<ObjectChange>> = Vec::new();
    let mut bytes = 0;
    for change in changes {
        if is_full(pulled.len(), bytes)
            && let Some(before) = pulled.last()
            && before.revision != change.revision
        {
            let next = before.revision + 1;
            return (pulled, next);
        }
        bytes += change.bytes();
        pulled.push(change);
    }
    (pulled, last + 1)
}

fn is_full(changes: usize, bytes: usize) -> bool {
    changes >= MAX_PULLED || bytes >= rt::knob("watch pull size", MAX_PULLED_BYTES, 1)
}

/// Pulls from the tree, for a watch that is behind the feeds.
fn pull_from(tree: &Tree, resource: &Arc<Resource>, next: i64, encryption: &Encryption) -> Pull {
    // Changes of the compacted revision itself cannot be used: their previous states are gone, and those are needed to
    // find the objects that a selector no longer matches.
    if next <= tree.compacted() {
        return Pull::Compacted;
    }
    mark::sometimes!("watch pulls from the tree");
    let (first, end) = keys::collection(resource, "");
    let (mut pulled, mut bytes) = (Vec::new(), 0);
    let mut last = tree.revision();
    for (scanned, (revision, changes)) in tree.changes(next).enumerate() {
        if scanned == MAX_SCANNED || is_full(pulled.len(), bytes) {
            last = revision - 1;
            break;
        }
        let meant = changes.iter().filter(|change| (&first..&end).contains(&&change.version.kv.key));
        for change in meant.map(|change| ObjectChange::of(resource, revision, change, encryption)) {
            bytes += change.bytes();
            pulled.push(Arc::new(change));
        }
    }
    Pull::Changes(pulled, last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::event::{EventFormat, EventType};
    use crate::request::accept::{Encoding, Form};
    use crate::storage::memory::MemoryStore;
    use api::selector::Fields;
    use bytes::Bytes;
    use serde_json::json;
    use store::{PutRequest, RequestOp, TxnRequest};

    fn pods() -> &'static Arc<Resource> {
        api::resource::find("", "Pod").unwrap()
    }

    fn of_node(node: &str) -> Selector {
        Selector { fields: Fields::equal("spec.nodeName", node), ..Selector::default() }
    }

    /// Writes objects that belong to a node.
    async fn put(store: &MemoryStore, keys: &[String], node: &str) {
        let put = |key: &String| {
            let value = format!("\x01{}", json!({"metadata": {"name": "x"}, "spec": {"nodeName": node}}));
            RequestOp::Put(PutRequest { key: key.clone().into(), value: value.into(), ..PutRequest::default() })
        };
        let txn = TxnRequest { success: keys.iter().map(put).collect(), ..TxnRequest::default() };
        store.txn(txn).await.unwrap();
    }

    /// Pulls all changes from `next` on, and advances `next`.
    fn pull_all(subscription: &Subscription, next: &mut i64, store: &MemoryStore) -> Vec<(i64, Bytes)> {
        let mut all = Vec::new();
        loop {
            match subscription.pull(*next, store) {
                Pull::Changes(changes, then) => {
                    all.extend(changes.iter().map(|change| (change.revision, change.key.clone())));
                    assert!(then > *next);
                    *next = then;
                }
                Pull::UpToDate => return all,
                Pull::Compacted => panic!("nothing is compacted"),
            }
        }
    }

    #[test]
    fn only_the_newest_changes_keep_their_encoded_events() {
        rt::task::block_on(async {
            let (store, facts) = (MemoryStore::new(), FactsCache::default());
            let hub = Arc::new(Hub::new(&store.latest(), Arc::default(), Encryption::default()));
            let follower = hub.subscribe(pods(), &Selector::default());
            put(&store, &["/registry/core/pods/a/first".to_owned()], "n").await;
            hub.advance(&store.latest(), &facts);
            let Pull::Changes(changes, _) = follower.pull(2, &store) else { panic!("there is one") };
            let format =
                EventFormat { resource: Arc::clone(pods()), form: Form::Metadata("v1"), encoding: Encoding::Json };
            let line = || changes[0].encode_once(EventType::Added, &format, || Ok(vec![1].into())).unwrap();
            let (first, mut made_anew_after) = (line(), None);
            for n in 1..=MAX_KEPT_ENCODED + 1 {
                put(&store, &[format!("/registry/core/pods/a/p{n}")], "n").await;
                hub.advance(&store.latest(), &facts);
                assert_eq!(line(), first);
                if line().as_ptr() != first.as_ptr() {
                    made_anew_after.get_or_insert(n);
                }
            }
            assert_eq!(made_anew_after, Some(MAX_KEPT_ENCODED));
        });
    }

    #[test]
    fn lagging_and_current_watches_get_the_same_changes() {
        rt::task::block_on(async {
            let (store, facts) = (MemoryStore::new(), FactsCache::default());
            let hub = Arc::new(Hub::new(&store.latest(), Arc::default(), Encryption::default()));
            let follower = hub.subscribe(pods(), &Selector::default());
            let (mut followed, mut next) = (Vec::new(), 2);
            for n in 0..MAX_KEPT + 300 {
                let keys = [format!("/registry/core/pods/a/p{n}"), format!("/registry/core/pods/b/p{n}")];
                put(&store, if n % 3 == 0 { &keys } else { &keys[..1] }, "n").await;
                put(&store, &[format!("/registry/core/nodes/n{n}")], "").await;
                hub.advance(&store.latest(), &facts);
                followed.extend(pull_all(&follower, &mut next, &store));
            }
            assert!(followed.len() > MAX_KEPT);
            assert_eq!(pull_all(&follower, &mut 2, &store), followed);
            assert!(pull_all(&follower, &mut next, &store).is_empty());
        });
    }

    #[test]
    fn large_objects_and_compacted_ones_are_not_kept() {
        rt::task::block_on(async {
            let (store, facts) = (MemoryStore::new(), FactsCache::default());
            let hub = Arc::new(Hub::new(&store.latest(), Arc::default(), Encryption::default()));
            let follower = hub.subscribe(pods(), &Selector::default());
            let large = "x".repeat(MAX_KEPT_BYTES / 10);
            for _ in 0..20 {
                put(&store, &["/registry/core/pods/a/p".to_owned()], &large).await;
                hub.advance(&store.latest(), &facts);
                let kept = follower.feed.kept();
                assert_eq!(kept.bytes, kept.changes.iter().map(|change| change.bytes()).sum::<usize>());
                assert!(kept.bytes <= MAX_KEPT_BYTES);
            }
            assert_eq!(pull_all(&follower, &mut 2, &store).len(), 20, "the others come from the store");
            for next in [3, 19] {
                assert!(matches!(follower.pull(next, &store), Pull::Changes(changes, _) if changes.len() == 1));
            }
            store.compact(20).await.unwrap();
            put(&store, &["/registry/core/nodes/n".to_owned()], "").await;
            hub.advance(&store.latest(), &facts);
            assert_eq!(follower.feed.kept().changes.len(), 1);
            assert!(matches!(follower.pull(20, &store), Pull::Compacted));
        });
    }

    #[test]
    fn a_field_watch_gets_objects_that_have_or_had_the_value() {
        rt::task::block_on(async {
            let (store, facts) = (MemoryStore::new(), FactsCache::default());
            let hub = Arc::new(Hub::new(&store.latest(), Arc::default(), Encryption::default()));
            let key = |n: usize| format!("/registry/core/pods/a/p{n}");
            put(&store, &[key(0)], "n1").await;
            hub.advance(&store.latest(), &facts);
            let one = hub.subscribe(pods(), &of_node("n1"));
            let two = hub.subscribe(pods(), &of_node("n2"));
            assert!(Arc::ptr_eq(&one.feed(), &hub.subscribe(pods(), &of_node("n1")).feed()));
            for n in 0..3 * MAX_KEPT_OF_VALUE {
                put(&store, &[key(n)], if n % 2 == 0 { "n1" } else { "n2" }).await;
                hub.advance(&store.latest(), &facts);
            }
            let before = store.latest().revision();
            put(&store, &[key(1)], "n1").await;
            hub.advance(&store.latest(), &facts);
            let moved = vec![(before + 1, Bytes::from(key(1)))];
            assert_eq!(pull_all(&one, &mut (before + 1), &store), moved);
            assert_eq!(pull_all(&two, &mut (before + 1), &store), moved, "it left");
            // A watch that is behind the feeds gets everything, too.
            let revisions: std::collections::BTreeSet<i64> =
                pull_all(&two, &mut 2, &store).into_iter().map(|(revision, _)| revision).collect();
            assert!(
                (2..=before + 1).filter(|revision| revision % 2 == 0).all(|revision| revisions.contains(&revision))
            );
            drop((one, two));
            assert!(hub.feeds().values.is_empty(), "feeds that nobody reads are gone");
        });
    }

    #[test]
    fn compaction_is_reported_and_never_skipped() {
        rt::task::block_on(async {
            let (store, facts) = (MemoryStore::new(), FactsCache::default());
            let hub = Arc::new(Hub::new(&store.latest(), Arc::default(), Encryption::default()));
            for _ in 0..5 {
                put(&store, &["/registry/core/pods/a/p".to_owned()], "n").await;
            }
            store.compact(4).await.unwrap();
            hub.advance(&store.latest(), &facts);
            let late = hub.subscribe(pods(), &Selector::default());
            assert!(matches!(late.pull(2, &store), Pull::Compacted));
            assert!(matches!(late.pull(4, &store), Pull::Compacted));
            assert!(matches!(late.pull(5, &store), Pull::Changes(changes, 7) if changes.len() == 2));
        });
    }

    #[test]
    fn an_ended_feed_does_not_skip_later_changes() {
        rt::task::block_on(async {
            let (store, facts) = (MemoryStore::new(), FactsCache::default());
            let hub = Arc::new(Hub::new(&store.latest(), Arc::default(), Encryption::default()));
            put(&store, &["/registry/core/pods/a/before".to_owned()], "n").await;
            hub.advance(&store.latest(), &facts);
            // As after a change of the schema, this is not the resource that is served.
            let outdated = hub.subscribe(&Arc::new(Resource::clone(pods())), &Selector::default());
            put(&store, &["/registry/core/pods/a/after".to_owned()], "n").await;
            hub.advance(&store.latest(), &facts);
            assert!(outdated.has_ended());
            assert!(matches!(outdated.pull(3, &store), Pull::UpToDate));
        });
    }
}
