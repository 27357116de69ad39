//! Watches: a stream of the changes to a collection, starting from a version.
//!
//! ```text
//! no version:         ADDED for each existing object, then changes
//! a version:          changes after it
//! sendInitialEvents:  ADDED for each existing object, a bookmark at their end, then changes
//! ```
//!
//! A watch pulls from the hub's feed whenever its resource changes, and produces events only as the client reads them.
//! A bookmark names the version up to which everything was sent. A server that is cut off from the others sends none,
//! so its clients notice.
//!
//! **Invariant:** a watch gets every change that its selector matches, each once and in order, or ends with 410
//! (`a_watch_reports_every_change_of_selected_objects`). The network view omits those that it does not show.

use crate::answer::digest;
use crate::answer::list::{span, too_large};
use crate::changes::event::{EventFormat, EventType, ObjectChange, event_type};
use crate::changes::facts::Selector;
use crate::changes::hub::{Pull, Subscription};
use crate::changes::pacing::Pacing;
use crate::core::{Core, Held};
use crate::model;
use crate::reply::items::{Item, ItemReader};
use crate::reply::{Reply, render};
use crate::request::accept::{Encoding, Form};
use crate::request::query::{AskedVersion, ListOptions};
use crate::request::route::Target;
use crate::request::shares::Steps;
use crate::storage::stored::{Stored, write};
use api::Status;
use api::protobuf::{MessageKind, WATCH_CONTENT_TYPE};
use bytes::Bytes;
use rt::time::{Instant, sleep_until};
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use store::KeyValue;
use store::mvcc::{Span, Tree};
use tokio::sync::mpsc;

/// Minimum duration of a watch that does not name one, the same as upstream's. The maximum is twice as long. Watches
/// end at different times, so that clients do not reconnect all at once.
fn min_timeout() -> Duration {
    rt::knobs::timer("default watch timeout", Duration::from_secs(1_800))
}

/// Size up to which events are collected before they are sent.
const MAX_CHUNK_BYTES: usize = 64 << 10;

/// Number of existing objects that are converted together.
const STATE_BATCH: usize = 256;

/// A running watch.
struct Watch {
    core: Arc<Core>,
    target: Target,
    options: Arc<ListOptions>,
    news: Subscription,
    keys: Span,
    selector: Selector,
    format: EventFormat,
    /// The first revision that is not completely sent yet.
    next: i64,
    /// Set once an event was sent: a Table has its columns only in the first one.
    begun: bool,
    chunks: mpsc::Sender<Bytes>,
}

/// The reason why a watch ends.
enum End {
    /// The client has stopped reading.
    Closed,
    /// An error event was sent to the client.
    ErrorSent,
}

/// The starting point of a watch.
enum Begin {
    /// All existing objects. If the flag is set, a bookmark marks their end.
    State(Tree, bool),
    /// Changes after this revision.
    After(i64),
}

impl Core {
    /// Begins a watch.
    ///
    /// # Errors
    /// The status for the client.
    pub async fn watch(
        self: &Arc<Self>,
        target: &Target,
        options: &ListOptions,
        form: Form,
        encoding: Encoding,
    ) -> Result<Reply, Status> {
        model::check_fields(target, &options.fields)?;
        if let Some(why) = self.progress.withdrawn() {
            return Err(Status::unavailable(format!("this server makes no progress: {why}")));
        }
        let begin = self.begin(options).await?;
        let digest = digest::of(self.store.latest(), target, options).await;
        let core = Arc::clone(self);
        let (first, end) = span(target, options);
        let (target, options) = (target.clone(), Arc::new(options.clone()));
        let held = Held::new(Arc::clone(self), |counters| &counters.open_watches);
        let ends_by = Instant::now() + options.timeout.unwrap_or(2 * min_timeout());
        let reply = Reply::stream(move |chunks| async move {
            let _held = held;
            let selector = Selector::of(&options);
            let keys = Span::new(first, end);
            let news = if options.only_served {
                core.hub.subscribe_to_certificates()
            } else {
                core.hub.subscribe(&target.resource, &selector)
            };
            let format = EventFormat { resource: Arc::clone(target.addressed()), form, encoding };
            let watch = Watch { core, target, options, news, keys, selector, format, next: 0, begun: false, chunks };
            // The reason why the watch ends matters only to the client.
            let _ = watch.run(begin).await;
        });
        let reply = if encoding == Encoding::Protobuf { reply.of_type(WATCH_CONTENT_TYPE) } else { reply };
        let reply = match digest {
            Some(digest) => reply.with_header(digest::HEADER, &digest.to_string()),
            None => reply,
        };
        Ok(reply.ending(ends_by))
    }

    async fn begin(&self, options: &ListOptions) -> Result<Begin, Status> {
        match (options.version, options.initial_events) {
            (version, Some(true)) => Ok(Begin::State(self.tree_for(version).await?, options.bookmarks)),
            (AskedVersion::At(version), _) => {
                let mut revision = self.store.latest().revision();
                // A partitioned server would send nothing, as if nothing changed.
                if revision < version || !self.store.is_connected() {
                    revision = self.store.tree().await.map_err(crate::storage::store::status)?.revision();
                }
                if revision < version { Err(too_large(version, revision)) } else { Ok(Begin::After(version)) }
            }
            (version, Some(false)) => Ok(Begin::After(self.tree_for(version).await?.revision())),
            (version, None) => Ok(Begin::State(self.tree_for(version).await?, false)),
        }
    }
}

impl Watch {
    async fn run(mut self, begin: Begin) -> Result<(), End> {
        let (core, options) = (Arc::clone(&self.core), Arc::clone(&self.options));
        let (timeout, mut bookmark_in) = {
            let mut random = core.random();
            let timeout = options.timeout.unwrap_or_else(|| min_timeout() + random.jitter(min_timeout()));
            // Random, so that the watches of many clients do not all wake at once.
            (timeout, random.jitter(core.config.bookmark_interval))
        };
        let deadline = Instant::now() + timeout;
        // A client that resumes from a version may wait for a bookmark that tells it that nothing has changed since.
        let mut owes_bookmark = options.bookmarks && matches!(begin, Begin::After(_));
        match begin {
            Begin::State(tree, say_so) => {
                self.next = tree.revision() + 1;
                self.send_state(tree).await?;
                if say_so {
                    self.send_bookmark(true).await?;
                }
            }
            Begin::After(revision) => self.next = revision + 1,
        }
        // The watch ends only if the server is partitioned at two consecutive checks: an election should not make all
        // clients reconnect.
        let mut was_cut_off = false;
        let feed = self.news.feed();
        let mut alarm = sleep_until(deadline.min(Instant::now() + bookmark_in));
        let (began, mut pacing) = (Instant::now(), Pacing::default());
        let mut woken = began;
        loop {
            // Register before checking for changes, so that none in between is missed.
            let news = feed.news();
            // Read first: the last changes of a kind are in the feed before it ends.
            let has_ended = self.news.has_ended();
            self.send_changes().await?;
            if has_ended || core.progress.withdrawn().is_some() {
                return Ok(());
            }
            if std::mem::take(&mut owes_bookmark) && core.store.is_connected() {
                self.send_bookmark(false).await?;
            }
            tokio::select! {
                biased;
                () = &mut alarm => {
                    self.send_changes().await?;
                    let connected = core.store.is_connected();
                    if options.bookmarks && connected {
                        self.send_bookmark(false).await?;
                    }
                    let now = Instant::now();
                    if now >= deadline {
                        return Ok(());
                    }
                    if !connected && was_cut_off {
                        mark::sometimes!("watch ended by a server that is cut off");
                        return Ok(());
                    }
                    was_cut_off = !connected;
                    bookmark_in = core.config.bookmark_interval;
                    alarm = sleep_until(deadline.min(now + bookmark_in));
                }
                // Last, so that a busy feed does not starve bookmarks and the deadline.
                () = news => {
                    let watches = rt::knob("weight of a watch", 1, 200) * feed.subscribers();
                    // On a clock that stands still, the wait would never end.
                    let clock_runs = std::mem::replace(&mut woken, Instant::now()) < woken;
                    if clock_runs && let Some(due) = pacing.next_write(woken - began, watches) {
                        mark::sometimes!("watch waits for a batch");
                        sleep_until(began + due).await;
                    }
                }
            }
        }
    }

    /// Sends all existing objects as if they had just been added.
    async fn send_state(&mut self, tree: Tree) -> Result<(), End> {
        let selected = self.existing(&tree).await;
        // A client that does not read must not keep the whole store and its history in memory.
        drop(tree);
        let mut unsent = self.or_end(selected).await?.into_iter();
        let reader = self.core.item_reader(&self.target);
        let kind =
            render::message_kind(&self.target, self.format.form).filter(|_| self.format.encoding == Encoding::Protobuf);
        let mut chunk = Vec::new();
        let mut steps = Steps::default();
        while !unsent.as_slice().is_empty() {
            let batch = unsent.by_ref().take(STATE_BATCH).collect();
            let items = self.core.items_of(&self.target, &self.options, batch).await;
            for item in self.or_end(items).await? {
                let written = self.write_added(&reader, &item, kind.as_ref(), &mut chunk);
                self.or_end(written).await?;
                rt::cpu::count(rt::cpu::Work::EncodedByte, item.bytes());
                if steps.is_full_after(item.bytes()) || chunk.len() >= MAX_CHUNK_BYTES {
                    self.send(std::mem::take(&mut chunk).into()).await?;
                }
            }
        }
        self.send(chunk.into()).await
    }

    /// Returns the selected objects of a tree.
    async fn existing(&self, tree: &Tree) -> Result<Vec<KeyValue>, Status> {
        let mut steps = Steps::default();
        let mut selected = Vec::new();
        for span in self.core.narrow(tree, &self.target, &self.options, self.keys.clone(), tree.revision()) {
            for version in tree.latest(&span) {
                steps.pass(version.kv.value.len()).await;
                if self.core.select(&self.target, &self.selector, 0, &version.kv)?.is_some() {
                    selected.push(self.options.shown(&version.kv, tree.revision()));
                }
            }
        }
        Ok(selected)
    }

    /// Appends the event for an existing object. `kind` is set if the watch is in protobuf.
    fn write_added(
        &mut self,
        reader: &ItemReader,
        item: &Item,
        kind: Option<&MessageKind>,
        out: &mut Vec<u8>,
    ) -> Result<(), Status> {
        match kind {
            Some(kind) => kind.put_event(EventType::Added.name(), &reader.message(item, self.format.form, kind)?, out),
            None => out.extend_from_slice(&self.event(EventType::Added, &reader.open(item)?)?),
        }
        Ok(())
    }

    /// Sends all changes since the last call.
    async fn send_changes(&mut self) -> Result<(), End> {
        loop {
            match self.news.pull(self.next, &*self.core.store) {
                Pull::UpToDate => return Ok(()),
                Pull::Changes(changes, next) => {
                    self.send_batch(&changes).await?;
                    self.next = next;
                }
                Pull::Compacted => {
                    mark::sometimes!("API watch overtaken by compaction");
                    let compacted = self.core.store.latest().compacted();
                    let why = format!("too old resource version: {} ({compacted})", self.next - 1);
                    return Err(self.end_with(&Status::expired(why)).await);
                }
            }
        }
    }

    async fn send_batch(&mut self, changes: &[Arc<ObjectChange>]) -> Result<(), End> {
        let mut lines = Vec::new();
        for change in changes {
            if !self.keys.contains(&change.key) {
                continue;
            }
            if let Some(status) = &change.unreadable {
                return Err(self.end_with(status).await);
            }
            let Some(event) = self.event_of(change) else { continue };
            if event == EventType::Modified && change.is_invisible(self.format.form, render::same_network) {
                continue;
            }
            let line = match change.cached(event, &self.format).filter(|_| self.options.custom_fields.is_empty()) {
                Some(line) => Ok(line),
                None => Box::pin(self.encode_change(change, event)).await,
            };
            lines.push(self.or_end(line).await?);
        }
        self.core.counters.events.fetch_add(lines.len() as u64, Ordering::Relaxed);
        // Small events are copied into one chunk. A large or single one stays shared with the other watches.
        for batch in lines.chunk_by(are_small) {
            self.send(if let [only] = batch { only.clone() } else { batch.concat().into() }).await?;
        }
        Ok(())
    }

    /// Encodes a change, or nothing if the selectable fields of a custom object rule it out. `event` is the type that
    /// follows from the other selectors.
    async fn encode_change(&mut self, change: &ObjectChange, event: EventType) -> Result<Bytes, Status> {
        let shown = if self.options.custom_fields.is_empty() {
            self.selected(change.shown(event).as_ref()).await?.map(|stored| (event, stored))
        } else {
            let after = self.selected(change.after.as_ref().filter(|_| event != EventType::Deleted)).await?;
            let before = self.selected(change.before.as_ref().filter(|_| event != EventType::Added)).await?;
            let event = event_type(before.is_some(), after.is_some());
            event.zip(after.or_else(|| before.map(|stored| stored.at(change.revision))))
        };
        let Some((event, stored)) = shown else { return Ok(Bytes::new()) };
        let format = self.format.clone();
        match format.form {
            // Ages depend on the time, and only the first event of a watch has the columns.
            Form::Table(..) => self.event(event, &stored),
            Form::Object(_) | Form::Metadata(_) | Form::View(_) => {
                change.encode_once(event, &format, || self.event(event, &stored))
            }
        }
    }

    /// Returns a state of an object in the version of the watch, if its custom fields match.
    async fn selected(&self, state: Option<&Stored>) -> Result<Option<Stored>, Status> {
        let Some(state) = state else { return Ok(None) };
        let stored = self.core.present_one(&self.target, state.clone()).await?;
        Ok(self.options.selects_custom(&self.target, &stored).then_some(stored))
    }

    /// Returns the type of event that this watch gets for a change.
    fn event_of(&self, change: &ObjectChange) -> Option<EventType> {
        if self.selector.is_empty() {
            return event_type(change.before.is_some(), change.after.is_some());
        }
        let [before, after] = change.facts(&self.core.facts);
        let meant = |facts: &Option<Arc<crate::changes::facts::Facts>>| {
            facts.as_ref().is_some_and(|facts| self.selector.matches(facts))
        };
        event_type(meant(before), meant(after))
    }

    fn event(&mut self, event: EventType, stored: &Stored) -> Result<Bytes, Status> {
        let headers = !std::mem::replace(&mut self.begun, true);
        let document = render::document(&self.target, stored, self.format.form, headers, self.core.now())?;
        render::event(event.name(), &document, self.format.encoding)
    }

    /// Encodes an event that is not a change.
    fn notice(&self, event: &str, object: &impl Serialize) -> Result<Bytes, Status> {
        let mut document = Vec::new();
        write(object, &mut document);
        render::event(event, &document, self.format.encoding)
    }

    /// Returns the encoded event. If encoding failed, ends the watch, so that the client does not silently miss an
    /// event.
    async fn or_end<T>(&self, event: Result<T, Status>) -> Result<T, End> {
        match event {
            Ok(line) => Ok(line),
            Err(status) => Err(self.end_with(&status).await),
        }
    }

    /// Sends the client the reason why the watch ends.
    async fn end_with(&self, status: &Status) -> End {
        let error = self.notice("ERROR", &status.body()).expect("every encoding has a Status");
        self.send(error).await.err().unwrap_or(End::ErrorSent)
    }

    async fn send_bookmark(&mut self, initial_events_end: bool) -> Result<(), End> {
        let mut metadata = json!({"resourceVersion": (self.next - 1).to_string()});
        if initial_events_end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let resource = self.target.addressed();
        let object = json!({"kind": resource.kind, "apiVersion": resource.api_version(), "metadata": metadata});
        let headers = !std::mem::replace(&mut self.begun, true);
        let object = render::converted(&self.target, object, self.format.form, headers, self.core.now());
        self.send(self.or_end(self.notice("BOOKMARK", &object)).await?).await
    }

    async fn send(&self, chunk: Bytes) -> Result<(), End> {
        if chunk.is_empty() {
            return Ok(());
        }
        self.chunks.send(chunk).await.map_err(|_| End::Closed)
    }
}

fn are_small(a: &Bytes, b: &Bytes) -> bool {
    a.len() + b.len() < MAX_CHUNK_BYTES
}
