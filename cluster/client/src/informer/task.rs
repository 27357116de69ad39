//! The informer of one kind: a list, followed by a watch.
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

use super::{Followed, InformerState, Requests, lag_timeout};
use crate::backoff::Backoff;
use crate::client::Client;
use crate::codec::Codec;
use crate::cut_off::{CutOff, Start, await_page};
use crate::error::Error;
use crate::held::Erased;
use crate::journal::Journal;
use crate::options::{ListOptions, WatchOptions};
use crate::watch::Events;
use crate::watchdog::Progress;
use crate::wire::{List, WatchEvent};
use mark::sometimes;
use rt::random::Random;
use rt::time::Instant;
use std::sync::Arc;
use std::time::Duration;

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

/// Age of an event from which its cache counts as making no progress, until it has caught up.
const MAX_EVENT_AGE: Duration = Duration::from_secs(3);
/// Age of an event from which a list may replace the backlog. A new pod waits for its cache several times.
const MAX_REPLAYED_AGE: Duration = Duration::from_secs(6);
/// Time without an event after which a backlog counts as drained.
const DRAINED_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Informer {
    client: Client,
    shared: Arc<InformerState>,
    requests: Arc<Requests>,
    codec: Arc<Codec>,
    field_selector: String,
    journal: Option<Journal>,
    cut_off: CutOff,
    /// Responds only while the informer waits for a server, so that a journal that hangs is noticed.
    progress: Progress,
    random: Random,
    backoff: Backoff,
    /// Time of the last list, or of the last data from a watch.
    last_received: Instant,
    /// True if a server has rejected the cache's revision as too large. Only a consistent list shows which side is
    /// stale.
    is_ahead: bool,
    /// True if the next watch has to ask for the server's digest.
    needs_digest: bool,
    /// The backlog that the next watch takes over, because a watch that is behind often ends early.
    backlog: Option<Backlog>,
}

/// The revision that a watch has to reach: the newest of any cache at the time `since`.
struct Backlog {
    since: Instant,
    /// `None` until the first measurement.
    revision: Option<i64>,
    /// Set while the watch is late.
    unfinished: Option<Progress>,
}

impl Backlog {
    fn unmeasured(unfinished: Option<Progress>) -> Self {
        Self { since: Instant::now(), revision: None, unfinished }
    }
}

/// Reason for the end of a watch, which determines how to continue.
enum Ended {
    /// Watch again from the last version.
    Again,
    /// Watch again from the last version, after a backoff.
    Failed,
    /// The last version has expired, is far behind, or may belong to a different history: list again.
    Expired,
    /// Watch again at once. The digest is needed, or the current revision, and a watch begins with a bookmark.
    Asked,
}

impl Informer {
    pub(super) fn new(
        client: Client,
        shared: Arc<InformerState>,
        requests: Arc<Requests>,
        followed: Followed,
        progress: Progress,
    ) -> Self {
        let Followed { codec, field_selector } = followed;
        let client = if codec.is_brief { client.with_controllers_view() } else { client }.taking_turns();
        let random = rt::random::stream("informer");
        let backoff = Backoff::new(BASE_RETRY_DELAY, MAX_RETRY_DELAY);
        let journal = client.journals.as_ref().map(|journals| {
            let attempts = client.failures().attempts(format!("save {}'s cache of", client.user_agent()));
            Journal::new(journals.path(&codec.resource.plural), codec.clone(), attempts)
        });
        Self {
            client,
            shared,
            requests,
            codec,
            field_selector,
            journal,
            cut_off: CutOff::default(),
            progress,
            random,
            backoff,
            last_received: Instant::now(),
            is_ahead: false,
            needs_digest: false,
            backlog: None,
        }
    }

    pub(super) async fn run(mut self) {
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
                () = restored => {}
                () = self.follow() => {}
            }
        }
    }

    async fn follow(&mut self) {
        self.backlog = None;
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
        let start = Start::now(&self.client);
        let list = self.progress.wait(self.list()).await;
        self.cut_off.record(&self.client, &self.codec.resource, &start, list.as_ref().err());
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
        let mut whole = self.page(&options).await?;
        // The token already determines the version of the following pages.
        options.resource_version.clear();
        options.resource_version_match.clear();
        while let Some(token) = whole.continue_token.take() {
            options.continue_token = token;
            let page = self.page(&options).await?;
            whole.items.extend(page.items);
            whole.resource_version = whole.resource_version.max(page.resource_version);
            whole.continue_token = page.continue_token;
        }
        Ok(whole)
    }

    async fn page(&self, options: &ListOptions) -> Result<List<Erased>, Error> {
        await_page(&self.client, &self.codec.resource, self.client.list_held(&self.codec, "", options)).await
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
        let backlog = self.backlog.take();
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
        let start = Start::now(&self.client);
        let stream = self.progress.wait(self.client.watch_held(&self.codec, "", &options, digest_at)).await;
        self.cut_off.record(&self.client, &self.codec.resource, &start, stream.as_ref().err());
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
        let mut backlog = backlog.unwrap_or_else(|| Backlog::unmeasured(None));
        // Callers may interrupt a slow watch only once it has had its chance, or no watch would ever deliver.
        let began = Instant::now();
        let mut has_delivered = false;
        loop {
            self.last_received = stream.last_received();
            let event = tokio::select! {
                biased;
                event = self.progress.wait(stream.next()) => event,
                () = self.requests.nudge.notified() => {
                    if began.elapsed() < lag_timeout() {
                        continue;
                    }
                    self.backlog = Some(backlog);
                    return self.fail_over(&stream);
                }
                () = self.requests.ask.notified(), if has_delivered => {
                    self.backlog = Some(backlog);
                    return Ended::Asked;
                }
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
            if self.is_list_faster(&backlog) {
                sometimes!("a cache skips its backlog");
                self.backlog = Some(Backlog::unmeasured(backlog.unfinished));
                return Ended::Expired;
            }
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
        if backlog.revision.is_none_or(|revision| known.revision(&self.codec.resource) >= revision) {
            // A cache that has skipped its backlog has yet to show that it keeps pace.
            let unfinished = backlog.unfinished.take().filter(|_| backlog.revision.is_none());
            *backlog = Backlog { since: Instant::now(), revision: Some(known.newest_revision()), unfinished };
        } else if backlog.unfinished.is_none() {
            sometimes!("a cache falls behind the others");
            backlog.unfinished = Some(self.client.progress(&format!("the cache of {}", self.codec.resource.plural)));
        }
    }

    /// Returns whether the backlog is old, and may have more events than a list has objects.
    fn is_list_faster(&self, backlog: &Backlog) -> bool {
        if backlog.unfinished.is_none() || backlog.since.elapsed() < MAX_REPLAYED_AGE {
            return false;
        }
        let known = self.shared.known();
        let revisions = known.newest_revision() - known.revision(&self.codec.resource);
        usize::try_from(revisions).is_ok_and(|revisions| revisions > known.count(&self.codec.resource))
    }

    /// Switches to another API server, because the watch of this one lags.
    fn fail_over(&self, stream: &Events) -> Ended {
        self.client.fail_over(stream.endpoint());
        Ended::Failed
    }

    async fn pause(&mut self) {
        self.progress.wait(rt::time::sleep(self.backoff.next(&mut self.random))).await;
    }
}

fn ended(error: &Error) -> Ended {
    match error {
        Error::Status(_) if error.is_expired() => Ended::Expired,
        // The same version would return the same event again, while a list skips objects that cannot be parsed.
        Error::Malformed(_) => Ended::Expired,
        Error::Status(_) | Error::Unreachable(_) | Error::Unknown(_) => Ended::Failed,
    }
}
