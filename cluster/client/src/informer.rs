//! Informers: for each kind, a list followed by a watch that keeps the caches up to date.
//!
//! ```text
//!         ┌── list, consistent, by pages ──▶ diff against the cache ──┐
//! start ──┤        ▲ 410: the version is gone                         ├──▶ Caches, Subscriptions, waiters
//!         └────────┴── watch from the last version ──▶ each event ────┘
//!                      ▲ end, broken, silent: again from there
//! ```
//!
//! A lagging server cannot roll a cache back; see [`crate::known`]. The cluster itself can be rolled back, so an
//! informer also relists after a restore, if its version is too large, and if its server started after the informer
//! last received data. Such a server may run on an older copy of the data, and have reached the informer's version
//! through other changes. A large cache first compares its [digest](Informer::digest) with that server's, because all
//! nodes would otherwise list all Nodes after each restart.
//!
//! With [`Journals`](crate::Journals), a cache that gets no first list is filled from that of the previous process.

use crate::backoff::Backoff;
use crate::cache::Caches;
use crate::changes::Change;
use crate::client::Client;
use crate::codec::{self, Codec};
use crate::cut_off::Refusals;
use crate::error::Error;
use crate::held::Erased;
use crate::journal::Journal;
use crate::known::{Known, Tally};
use crate::options::{ListOptions, WatchOptions};
use crate::watch::Events;
use crate::watchdog::Progress;
use crate::wire::{List, WatchEvent};
use api::Object;
use api::definition::CustomResourceDefinition;
use api::resource::{KindKey, Kinds, Resource};
use mark::sometimes;
use rt::lock;
use rt::random::Random;
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::{Instant, timeout};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Objects per page of a list, as in Kubernetes' informers.
const PAGE_SIZE: u32 = 500;
/// Size up to which a cache is listed again after a restart of its server: one page, which is as cheap as a digest.
const MAX_RELISTED: usize = PAGE_SIZE as usize;
/// Minimum duration of a watch. It is randomly extended by up to 100 %, as in Kubernetes, so that watches do not all
/// end together.
const MIN_WATCH_SECONDS: u64 = 300;
/// Initial delay after a failure.
const BASE_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum delay after a failure. It must not let a cache become older than the lease of a node.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Duration after which a watch counts as successful, and resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(5);
/// Time that a caller waits for a revision before the watch counts as lagging. Events take milliseconds, but if a field
/// selector hides a change, only a bookmark reports its revision.
const LAG_TIMEOUT: Duration = Duration::from_secs(20);

/// Age of an event from which its cache counts as making no progress, until it has caught up.
const MAX_EVENT_AGE: Duration = Duration::from_secs(3);
/// Time without an event after which a backlog counts as drained.
const DRAINED_AFTER: Duration = Duration::from_secs(1);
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
    _task: AbortOnDrop<()>,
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
            informers.remove(&gone.key());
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
        let _task = rt::task::supervise_one("informer", &subject, move || {
            Informer::new(client.clone(), shared.clone(), asked.clone(), followed.clone()).run(progress.clone())
        });
        Running { requests, _task }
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

/// The informer of one kind.
struct Informer {
    client: Client,
    shared: Arc<InformerState>,
    requests: Arc<Requests>,
    codec: Arc<Codec>,
    field_selector: String,
    journal: Option<Journal>,
    refusals: Refusals,
    random: Random,
    backoff: Backoff,
    /// Time of the last list, or of the last data from a watch.
    last_received: Instant,
    /// True if a server has rejected the cache's revision as too large. Only a consistent list shows which side is
    /// stale.
    is_ahead: bool,
    /// True if the next watch has to ask for the server's digest.
    needs_digest: bool,
}

/// The revision that a watch has to reach: the newest of any cache at the time `since`.
struct Backlog {
    since: Instant,
    revision: i64,
    /// Set while the watch is late.
    unfinished: Option<Progress>,
}

/// Reason for the end of a watch, which determines how to continue.
enum Ended {
    /// Watch again from the last version.
    Again,
    /// Watch again from the last version, after a backoff.
    Failed,
    /// The last version has expired, or may belong to a different history: list again.
    Expired,
    /// Watch again at once. The digest is needed, or the current revision, and a watch begins with a bookmark.
    Asked,
}

impl Informer {
    fn new(client: Client, shared: Arc<InformerState>, requests: Arc<Requests>, followed: Followed) -> Self {
        let Followed { codec, field_selector } = followed;
        let client = if codec.is_brief { client.with_controllers_view() } else { client }.taking_turns();
        let random = rt::random::stream("informer");
        let backoff = Backoff::new(BASE_RETRY_DELAY, MAX_RETRY_DELAY);
        let journal = client.journals.as_ref().map(|journals| {
            let attempts = client.failures().attempts(format!("save {}'s cache of", client.user_agent()));
            Journal::new(journals.path(&codec.resource.plural), codec.clone(), attempts, client.watchdog().cloned())
        });
        Self {
            client,
            shared,
            requests,
            codec,
            field_selector,
            journal,
            refusals: Refusals::default(),
            random,
            backoff,
            last_received: Instant::now(),
            is_ahead: false,
            needs_digest: false,
        }
    }

    async fn run(mut self, progress: Progress) {
        let _fallback = self.client.journals.clone().map(|journals| {
            let codec = self.codec.clone();
            let shared = self.shared.clone();
            let fallback = async move {
                if journals.fill(&codec, &shared.known).await {
                    shared.changed.notify_waiters();
                }
            };
            rt::task::spawn("journal", fallback).abort_on_drop()
        });
        loop {
            // A watch on a server from before the restore may still work.
            let restored = self.client.servers().restored();
            tokio::select! {
                biased;
                () = progress.wait(restored) => {}
                () = self.follow() => {}
            }
        }
    }

    async fn follow(&mut self) {
        loop {
            match self.list_once().await {
                Ok(()) => {
                    (self.last_received, self.is_ahead) = (Instant::now(), false);
                    self.backoff.reset();
                    self.watch().await;
                }
                Err(error) => {
                    self.shared.attempts.failed(&self.codec.resource.plural, &error);
                    self.is_ahead |= error.is_too_large();
                    self.pause().await;
                }
            }
        }
    }

    async fn list_once(&mut self) -> Result<(), Error> {
        let began = Instant::now();
        let list = self.list().await;
        self.refusals.record(&self.client, &self.codec.resource.plural, began, list.as_ref().err());
        let list = list?;
        let is_accepted = self.shared.known().accepts(&self.codec.resource, &list, self.is_ahead);
        if let Some(journal) = self.journal.as_mut().filter(|_| is_accepted) {
            journal.replace(&list.items, list.resource_version).await;
        }
        let mut known = self.shared.known();
        if let Some(watchdog) = self.client.watchdog() {
            watchdog.allow_for(list.items.len().saturating_sub(known.count(&self.codec.resource)));
        }
        if known.rewind(&self.codec.resource, &list, self.is_ahead) {
            sometimes!("informer finds that the cluster went back in time");
            tracing::info!(kind = %self.codec.resource.kind, "the cluster has older objects than this process had");
            self.client.servers().note_rewind();
        }
        let replaced = known.replace(&self.codec.resource, list);
        drop(known);
        if let Err(behind) = replaced {
            sometimes!("list was older than the cache");
            return Err(Error::Malformed(format!("the list is older than the cache: {behind:?}")));
        }
        self.shared.changed.notify_waiters();
        Ok(())
    }

    /// Returns all pages of a list. The first list is consistent; later ones only need to be as new as the cache.
    async fn list(&self) -> Result<List<Erased>, Error> {
        let floor = self.shared.known().revision(&self.codec.resource);
        let mut options = ListOptions {
            field_selector: self.field_selector.clone(),
            limit: rt::knob("list page size", PAGE_SIZE, 7),
            ..ListOptions::default()
        };
        if floor > 0 && !self.is_ahead {
            options.resource_version = floor.to_string();
            options.resource_version_match = "NotOlderThan".to_owned();
        }
        let mut whole = self.client.list_held(&self.codec, "", &options).await?;
        // The token already determines the version of the following pages.
        options.resource_version.clear();
        options.resource_version_match.clear();
        while let Some(token) = whole.continue_token.take() {
            options.continue_token = token;
            let page = self.client.list_held(&self.codec, "", &options).await?;
            whole.items.extend(page.items);
            whole.resource_version = whole.resource_version.max(page.resource_version);
            whole.continue_token = page.continue_token;
        }
        Ok(whole)
    }

    /// Watches until the last version has expired.
    async fn watch(&mut self) {
        loop {
            let began = Instant::now();
            let ended = self.watch_once().await;
            if began.elapsed() >= BACKOFF_RESET_AFTER {
                self.backoff.reset();
            }
            match ended {
                Ended::Again if began.elapsed() >= BACKOFF_RESET_AFTER => {}
                Ended::Asked => {}
                Ended::Again | Ended::Failed => self.pause().await,
                Ended::Expired => {
                    sometimes!("informer lists anew");
                    return;
                }
            }
        }
    }

    async fn watch_once(&mut self) -> Ended {
        let options = WatchOptions {
            field_selector: self.field_selector.clone(),
            resource_version: self.shared.known().resume(&self.codec.resource).to_string(),
            timeout_s: u32::try_from(self.random.range(rt::knob(
                "watch timeout",
                MIN_WATCH_SECONDS..2 * MIN_WATCH_SECONDS,
                15..30,
            )))
            .unwrap_or(u32::MAX),
            ..WatchOptions::default()
        };
        let digest_at = self.needs_digest.then(|| self.shared.known().revision(&self.codec.resource));
        let asked_at = Instant::now();
        let stream = self.client.watch_held(&self.codec, "", &options, digest_at).await;
        self.refusals.record(&self.client, &self.codec.resource.plural, asked_at, stream.as_ref().err());
        let mut stream = match stream {
            Ok(stream) => stream,
            Err(error) if error.is_too_large() => {
                self.is_ahead = true;
                return Ended::Expired;
            }
            Err(error) => {
                self.shared.attempts.failed(&self.codec.resource.plural, &error);
                return ended(&error);
            }
        };
        self.shared.attempts.succeeded(&self.codec.resource.plural);
        self.needs_digest = false;
        if stream.server_started_after(self.last_received) {
            if digest_at.is_none() && self.is_large() {
                self.needs_digest = true;
                return Ended::Asked;
            }
            if stream.digest().is_none_or(|digest| digest != self.digest()) {
                return Ended::Expired;
            }
            sometimes!("informer continues on a restarted server");
        }
        let mut backlog = Backlog { since: Instant::now(), revision: 0, unfinished: None };
        // Callers may interrupt a slow watch only once it has had its chance, or no watch would ever deliver.
        let began = Instant::now();
        let mut has_delivered = false;
        loop {
            self.last_received = stream.last_received();
            let event = tokio::select! {
                biased;
                event = stream.next() => event,
                () = self.requests.nudge.notified() => {
                    if began.elapsed() < lag_timeout() {
                        continue;
                    }
                    return self.fail_over(&stream);
                }
                () = self.requests.ask.notified(), if has_delivered => return Ended::Asked,
                () = async { rt::time::sleep(DRAINED_AFTER).await }, if backlog.unfinished.is_some() => {
                    backlog.unfinished = None;
                    continue;
                }
            };
            match event {
                Some(Ok(event)) => self.apply(event).await,
                Some(Err(error)) => {
                    self.shared.attempts.failed(&self.codec.resource.plural, &error);
                    if error.status().is_none() {
                        self.client.fail_over(stream.endpoint());
                    }
                    return ended(&error);
                }
                None => return Ended::Again,
            }
            has_delivered = true;
            self.measure(&mut backlog);
        }
    }

    /// Returns whether the cache is worth a digest. Servers have those only for whole collections.
    fn is_large(&self) -> bool {
        let count = self.shared.known().count(&self.codec.resource);
        self.field_selector.is_empty() && count > rt::knob("largest relisted cache", MAX_RELISTED, 0)
    }

    /// Returns the digest of the cached names and versions, as the API server's `answer/digest.rs` defines it.
    fn digest(&self) -> u64 {
        let caches = self.shared.known().caches();
        let hash = |object: &Erased| {
            let slash = if object.namespace().is_empty() { "" } else { "/" };
            rt::hash::seed([object.namespace(), slash, object.name(), "@", object.version()].concat().as_bytes())
        };
        caches.held(&self.codec.resource).map(hash).fold(0, u64::wrapping_add)
    }

    async fn apply(&mut self, event: WatchEvent<Erased>) {
        let resource = &self.codec.resource;
        if let Some(journal) = &mut self.journal {
            journal.append(&event).await;
        }
        self.shared.known().apply(resource, event);
        if let Some(journal) = self.journal.as_mut().filter(|journal| journal.is_due()) {
            let caches = self.shared.known().caches();
            let objects: Vec<Erased> = caches.held(resource).cloned().collect();
            journal.replace(&objects, caches.revision(resource)).await;
        }
    }

    /// Reports to the watchdog while events arrive that other caches passed more than [`MAX_EVENT_AGE`] ago.
    fn measure(&self, backlog: &mut Backlog) {
        if self.client.watchdog().is_none() || backlog.since.elapsed() < MAX_EVENT_AGE {
            return;
        }
        let known = self.shared.known();
        if known.revision(&self.codec.resource) >= backlog.revision {
            *backlog = Backlog { since: Instant::now(), revision: known.newest_revision(), unfinished: None };
        } else if backlog.unfinished.is_none() {
            sometimes!("a cache falls behind the others");
            backlog.unfinished = Some(self.client.progress(&format!("the cache of {}", self.codec.resource.plural)));
        }
    }

    /// Switches to another API server, because the watch of this one lags.
    fn fail_over(&self, stream: &Events) -> Ended {
        self.client.fail_over(stream.endpoint());
        Ended::Failed
    }

    async fn pause(&mut self) {
        rt::time::sleep(self.backoff.next(&mut self.random)).await;
    }
}

fn lag_timeout() -> Duration {
    rt::knob("cache lag limit", LAG_TIMEOUT, Duration::from_secs(3))
}

fn ended(error: &Error) -> Ended {
    match error {
        Error::Status(_) if error.is_expired() => Ended::Expired,
        // The same version would return the same event again, while a list skips objects that cannot be parsed.
        Error::Malformed(_) => Ended::Expired,
        Error::Status(_) | Error::Unreachable(_) | Error::Unknown(_) => Ended::Failed,
    }
}
