//! Informers: one [task] for each kind keeps the caches up to date, and callers subscribe to their changes.
//!
//! **Invariant:** an informer that was replaced changes nothing (`a_replaced_informer_does_not_fill_the_new_cache`).

mod task;

use crate::cache::Caches;
use crate::changes::Change;
use crate::client::Client;
use crate::codec::{self, Codec};
use crate::known::{Known, Tally};
use api::Object;
use api::definition::CustomResourceDefinition;
use api::resource::{KindKey, Kinds, Resource};
use mark::sometimes;
use rt::lock;
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::timeout;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::Poll;
use std::time::Duration;
use task::Informer;
use tokio::sync::{Notify, oneshot};

/// Time that a caller waits for a revision before the watch counts as lagging. Events take milliseconds, but if a field
/// selector hides a change, only a bookmark reports its revision.
const LAG_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between requests for the revision that a watch has reached.
const REVISION_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The informers of a process before they are started: one per kind, shared by all its controllers.
pub struct Informers {
    client: Client,
    kinds: BTreeMap<KindKey, Followed>,
    filters: Vec<KindFilter>,
    not_before: i64,
    trims: bool,
}

/// Selects kinds to follow, including custom ones.
type KindFilter = fn(&Resource) -> bool;

/// A kind to follow.
#[derive(Clone)]
struct Followed {
    codec: Arc<Codec>,
    field_selector: String,
}

impl Informers {
    /// Creates an empty set of informers.
    pub fn new(client: Client) -> Self {
        Self { client, kinds: BTreeMap::new(), filters: Vec::new(), not_before: 0, trims: false }
    }

    /// Follows the kind `T`. Calling it again has no effect.
    pub fn follow<T: Object>(&mut self) {
        self.follow_fields::<T>("");
    }

    /// Follows the objects of kind `T` that match `field_selector`. If the kind is already followed with another
    /// selector, all its objects are followed.
    pub fn follow_fields<T: Object>(&mut self, field_selector: &str) {
        self.follow_codec(Arc::clone(codec::of::<T>()), field_selector);
    }

    /// Follows a kind. If it has no type, the caches keep only the metadata of its objects.
    pub fn follow_kind(&mut self, resource: &Arc<Resource>) {
        self.follow_codec(codec::of_resource(resource), "");
    }

    /// Follows every kind for which `matches` returns true. Custom kinds are added by
    /// [`Following::follow_custom_kinds`].
    pub fn follow_every(&mut self, matches: KindFilter) {
        Kinds::built_in().stored().filter(|kind| matches(kind)).for_each(|kind| self.follow_kind(kind));
        self.follow::<CustomResourceDefinition>();
        self.filters.push(matches);
    }

    fn follow_codec(&mut self, codec: Arc<Codec>, field_selector: &str) {
        let key = codec.resource.key();
        let same = self.kinds.get(&key).is_none_or(|followed| followed.field_selector == field_selector);
        let field_selector = if same { field_selector.to_owned() } else { String::new() };
        self.kinds.insert(key, Followed { codec, field_selector });
    }

    /// Saves memory by dropping the parts of a pod's spec that only its kubelet reads. Containers keep their name,
    /// image, ports, resources and restart policy, and only volumes with claims remain. Metadata and status are
    /// unchanged, so a trimmed pod can be used for patches and status updates. Events keep only their
    /// [metadata](Caches::metadata). Secrets and ConfigMaps lack their data, apart from those that the API server lists
    /// in `reply/views.rs`.
    pub fn trim(&mut self) {
        self.trims = true;
    }

    /// Requires that the first lists are at least as new as `revision`, whichever API server returns them.
    pub fn not_before(&mut self, revision: i64) {
        self.not_before = self.not_before.max(revision);
    }

    /// Starts the informers. They run until the last clone of the returned handle, and of its subscriptions, is
    /// dropped.
    pub fn start(self) -> Following {
        let Self { mut client, mut kinds, filters, not_before, trims } = self;
        if trims {
            kinds.values_mut().for_each(|followed| followed.codec = codec::trimmed(&followed.codec));
        }
        let create = || {
            let known = Mutex::new(Known::new(not_before));
            let attempts = client.failures().attempts(format!("update {}'s cache of", client.user_agent()));
            (Arc::new(InformerState { known, changed: Notify::new(), filters, trims, attempts }), Arc::default())
        };
        let (shared, informers) = match &client.informers {
            Some(SharedInformers(shared)) => shared.get_or_init(create).clone(),
            None => create(),
        };
        // Taken, because an informer must not keep itself running.
        let own_kinds = client.informers.take().map(|_| kinds.keys().cloned().collect());
        let following = Following { client, shared, informers, own_kinds };
        let mut running = following.informers();
        kinds.retain(|key, _| !running.contains_key(key));
        for followed in kinds.values() {
            // Register all kinds first, so that the caches do not count as synced while some are missing.
            following.shared.known().add(&followed.codec);
        }
        running.extend(kinds.into_iter().map(|(key, followed)| (key, following.start(followed))));
        drop(running);
        following
    }
}

/// Informers that several components of a process share, so that each kind is watched and cached once.
#[derive(Clone, Default)]
pub struct SharedInformers(Arc<OnceLock<(Arc<InformerState>, RunningInformers)>>);

type RunningInformers = Arc<Mutex<BTreeMap<KindKey, Running>>>;

/// State that informers share with their users.
struct InformerState {
    known: Mutex<Known>,
    /// Notified when a kind is listed.
    changed: Notify,
    filters: Vec<KindFilter>,
    trims: bool,
    attempts: telemetry::Attempts,
}

/// Requests to the informer of a kind.
#[derive(Default)]
struct Requests {
    /// Notified when a caller has waited too long for an event of its watch.
    nudge: Notify,
    /// Notified when a caller needs to know at once which revision its watch has reached.
    ask: Notify,
}

/// A running informer, which stops when this is dropped.
struct Running {
    requests: Arc<Requests>,
    /// False once the informer is replaced. Locked while its task runs.
    is_current: Arc<Mutex<bool>>,
    _task: AbortOnDrop<()>,
}

impl Running {
    /// Stops the informer before it returns. An aborted task can still finish a step, or begin another: one event in
    /// the empty cache of its successor would make that look complete.
    fn stop(self) {
        *lock(&self.is_current) = false;
    }
}

impl InformerState {
    fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }
}

/// Handle to running informers.
#[derive(Clone)]
pub struct Following {
    client: Client,
    shared: Arc<InformerState>,
    /// Dropped with the last clone.
    informers: RunningInformers,
    /// The kinds that this handle waits for and subscribes to, if the informers are shared.
    own_kinds: Option<Arc<[KindKey]>>,
}

/// Statistics of the informers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FollowingView {
    /// State of each followed kind, in order of group and kind.
    pub kinds: Vec<KindView>,
}

/// Statistics of the informer of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KindView {
    pub resource: Arc<Resource>,
    /// True if it has been listed.
    pub synced: bool,
    /// Revision up to which the cache is complete.
    pub revision: i64,
    /// Number of cached objects.
    pub objects: usize,
    /// Number of lists.
    pub lists: u64,
    /// Number of events that changed the cache.
    pub events: u64,
    /// Number of events that were older than the cache.
    pub stale: u64,
}

impl Following {
    /// Follows the custom kinds that the cached definitions establish, and stops following deleted or changed ones.
    pub fn follow_custom_kinds(&self) {
        // Held throughout, so that two callers cannot undo each other's work.
        let mut informers = self.informers();
        let caches = self.caches();
        let kinds = caches.served_kinds();
        for gone in caches.resources().filter(|it| kinds.find(&it.group, &it.kind) != Some(it)) {
            if let Some(informer) = informers.remove(&gone.key()) {
                informer.stop();
            }
            self.shared.attempts.succeeded(&gone.plural);
            self.shared.known().remove(gone);
        }
        for resource in kinds.stored().filter(|it| self.shared.filters.iter().any(|matches| matches(it))) {
            informers.entry(resource.key()).or_insert_with(|| self.add(resource));
        }
    }

    /// Follows another kind, unless it is followed already.
    pub fn follow_kind(&self, resource: &Arc<Resource>) {
        self.informers().entry(resource.key()).or_insert_with(|| self.add(resource));
    }

    /// Deletes the journal of a kind that an earlier process followed and this one does not, because it goes stale.
    pub fn discard_journal<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Some(journals) = &self.client.journals {
                // Usually there is none.
                drop(rt::fs::remove_file(&journals.path(&resource.plural)).await);
            }
        })
    }

    fn add(&self, resource: &Arc<Resource>) -> Running {
        let whole = codec::of_resource(resource);
        let codec = if self.shared.trims { codec::trimmed(&whole) } else { whole };
        self.shared.known().add(&codec);
        self.start(Followed { codec, field_selector: String::new() })
    }

    /// Starts the informer of a kind that is known.
    fn start(&self, followed: Followed) -> Running {
        let requests = Arc::<Requests>::default();
        let (client, shared, asked) = (self.client.clone(), self.shared.clone(), requests.clone());
        let subject = format!("{}/{}", client.user_agent(), followed.codec.resource.plural);
        let progress = client.progress(&format!("the informer {subject}"));
        let is_current = Arc::new(Mutex::new(true));
        let gate = Arc::clone(&is_current);
        let _task = rt::task::supervise_one("informer", &subject, move || {
            let informer =
                Informer::new(client.clone(), shared.clone(), asked.clone(), followed.clone(), progress.clone());
            let (gate, mut run) = (Arc::clone(&gate), Box::pin(informer.run()));
            poll_fn(move |cx| {
                let is_current = lock(&gate);
                if *is_current { run.as_mut().poll(cx) } else { Poll::Ready(()) }
            })
        });
        Running { requests, is_current, _task }
    }

    fn informers(&self) -> MutexGuard<'_, BTreeMap<KindKey, Running>> {
        lock(&self.informers)
    }

    fn requests(&self, resource: &Resource) -> Option<Arc<Requests>> {
        self.informers().get(&resource.key()).map(|running| running.requests.clone())
    }

    /// Returns a snapshot of the caches.
    pub fn caches(&self) -> Caches {
        self.shared.known().caches()
    }

    /// Waits until every kind has been listed once.
    pub fn synced(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.synced_where(&self.is_own()).await })
    }

    fn is_own(&self) -> impl Fn(&Resource) -> bool + use<> {
        let kinds = self.own_kinds.clone();
        move |resource| kinds.as_ref().is_none_or(|kinds| kinds.contains(&resource.key()))
    }

    /// Waits until the kinds for which `matches` returns true have been listed once.
    pub(crate) fn synced_where<'a>(&'a self, matches: &'a (dyn Fn(&Resource) -> bool + Sync)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            loop {
                let changed = self.shared.changed.notified();
                let mut changed = std::pin::pin!(changed);
                // Enabled before the check, so that no later change is missed.
                changed.as_mut().enable();
                if self.shared.known().tallies().all(|(resource, tally)| tally.synced || !matches(resource)) {
                    return;
                }
                changed.await;
            }
        })
    }

    /// Subscribes to changes of all kinds. The first batch contains all cached objects.
    pub fn subscribe(&self) -> Subscription {
        self.subscribe_where(self.is_own())
    }

    /// Subscribes to changes of some kinds. The first batch contains all their cached objects.
    pub fn subscribe_to(&self, resources: &[&Resource]) -> Subscription {
        let kinds: Vec<KindKey> = resources.iter().map(|resource| resource.key()).collect();
        self.subscribe_where(move |resource| kinds.contains(&resource.key()))
    }

    /// Subscribes to changes of the kinds for which `wants` returns true. The first batch contains all their cached
    /// objects.
    pub fn subscribe_where(&self, wants: impl Fn(&Resource) -> bool + Send + 'static) -> Subscription {
        let notify = Arc::new(Notify::new());
        let number = self.shared.known().subscribe(Box::new(wants), notify.clone());
        Subscription { following: self.clone(), number, notify }
    }

    /// Returns whether the subscription with this number has taken all changes.
    pub(crate) fn has_delivered(&self, subscription: u64) -> bool {
        !self.shared.known().has_pending(subscription)
    }

    /// Waits until the cache of a kind is complete up to `revision`. Returns at once if the kind is not followed.
    pub fn seen<'a>(&'a self, resource: &'a Resource, revision: i64) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let wait = self.shared.known().wait_revision(resource, revision);
            self.wait(resource, wait).await;
        })
    }

    /// Waits until the cache shows that the object with this UID is deleted or has a deletion timestamp. Returns at
    /// once if the kind is not followed.
    pub fn gone<'a>(
        &'a self,
        resource: &'a Resource,
        namespace: &'a str,
        name: &'a str,
        uid: &'a str,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let wait = self.shared.known().wait_gone(resource, namespace, name, uid);
            self.wait(resource, wait).await;
        })
    }

    /// Waits until the cache of each of these kinds is complete up to a revision. Requests the current revision of
    /// those that are behind, because the watch of a kind that does not change is silent until its next bookmark.
    pub fn catch_up<'a>(&'a self, needs: &'a [(Arc<Resource>, i64)]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for (resource, revision) in needs {
                if self.requests(resource).is_none() {
                    self.follow_custom_kinds();
                }
                loop {
                    let wait = self.shared.known().wait_revision(resource, *revision);
                    let Some(wait) = wait else { break };
                    if let Some(requests) = self.requests(resource) {
                        requests.ask.notify_one();
                    }
                    // Asks again, because the API server itself may lag.
                    if timeout(REVISION_POLL_INTERVAL, wait).await.is_ok() {
                        break;
                    }
                }
            }
        })
    }

    async fn wait(&self, resource: &Resource, wait: Option<oneshot::Receiver<()>>) {
        let Some(mut wait) = wait else { return };
        while timeout(lag_timeout(), &mut wait).await.is_err() {
            sometimes!("watch lags behind an own write");
            if let Some(requests) = self.requests(resource) {
                requests.nudge.notify_one();
            }
        }
    }

    /// Returns the state of the informers, for monitoring.
    pub fn view(&self) -> FollowingView {
        let known = self.shared.known();
        let view = |(resource, tally): (&Arc<Resource>, Tally)| KindView {
            resource: Arc::clone(resource),
            synced: tally.synced,
            revision: known.revision(resource),
            objects: known.count(resource),
            lists: tally.lists,
            events: tally.events,
            stale: tally.stale,
        };
        FollowingView { kinds: known.tallies().map(view).collect() }
    }
}

/// A stream of changes.
pub struct Subscription {
    following: Following,
    pub(crate) number: u64,
    notify: Arc<Notify>,
}

impl Subscription {
    /// Waits for changes since the last call and returns them: at least one, combined per object, in the order in which
    /// objects first changed. The first batch contains everything that was cached at the subscription.
    /// [`Following::caches`] already includes all returned changes. Cancel safe: no change is lost if the future is
    /// dropped.
    pub async fn next(&mut self) -> Vec<Change> {
        loop {
            let changes = self.following.shared.known().take(self.number);
            if !changes.is_empty() {
                return changes;
            }
            self.notify.notified().await;
        }
    }

    /// Like [`Self::next`], and also returns a snapshot that has no later changes. With a newer one, a caller could use
    /// an object that is deleted before the next call, and so never appears in a change.
    pub async fn next_with_caches(&mut self) -> (Vec<Change>, Caches) {
        loop {
            let (changes, caches) = self.drain();
            if !changes.is_empty() {
                return (changes, caches);
            }
            drop(caches);
            self.notify.notified().await;
        }
    }

    /// Returns the changes since the last call, if any, and a snapshot that has no later ones.
    pub(crate) fn drain(&mut self) -> (Vec<Change>, Caches) {
        let mut known = self.following.shared.known();
        (known.take(self.number), known.caches())
    }

    /// Returns the informers that this subscription belongs to.
    pub fn following(&self) -> &Following {
        &self.following
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.following.shared.known().unsubscribe(self.number);
    }
}

fn lag_timeout() -> Duration {
    rt::knob("cache lag limit", LAG_TIMEOUT, Duration::from_secs(3))
}
