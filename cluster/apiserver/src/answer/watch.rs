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
//! (`a_watch_tells_all_that_happens_to_what_it_selects`).

use crate::answer::list::{span, too_large};
use crate::answer::table;
use crate::changes::event::{EventType, ObjectChange, event_type, line};
use crate::changes::facts::Selector;
use crate::changes::hub::{Pull, Subscription};
use crate::core::{Core, Held};
use crate::model;
use crate::reply::Reply;
use crate::request::accept::Form;
use crate::request::query::{AskedVersion, ListOptions};
use crate::request::route::Target;
use crate::storage::stored::{Stored, write};
use api::Status;
use bytes::Bytes;
use rt::time::{Instant, sleep_until};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use store::mvcc::{Span, Tree};
use tokio::sync::mpsc;

/// Minimum duration of a watch that does not name one, the same as upstream's. The maximum is twice as long. Watches
/// end at different times, so that clients do not reconnect all at once.
const MIN_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Size up to which events are collected before they are sent.
const MAX_CHUNK: usize = 64 << 10;

/// Number of existing objects that are converted together.
const STATE_BATCH: usize = 256;

/// A watch that has begun.
struct Watch {
    core: Arc<Core>,
    target: Target,
    options: Arc<ListOptions>,
    news: Subscription,
    keys: Span,
    selector: Selector,
    form: Form,
    /// The first revision that is not completely sent yet.
    next: i64,
    /// Set once an event was sent: a Table has its columns only in the first one.
    begun: bool,
    chunks: mpsc::Sender<Bytes>,
}

/// The reason why a watch ends.
enum End {
    /// The client no longer reads it.
    Closed,
    /// The client was told the reason.
    Told,
}

/// The beginning of a watch.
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
    pub async fn watch(self: &Arc<Self>, target: &Target, options: &ListOptions, form: Form) -> Result<Reply, Status> {
        model::check_fields(target, &options.fields)?;
        let begin = self.begin(options).await?;
        let core = Arc::clone(self);
        let (first, end) = span(target, options);
        let (target, options) = (target.clone(), Arc::new(options.clone()));
        let held = Held::new(Arc::clone(self), |counters| &counters.open_watches);
        let ends_by = Instant::now() + options.timeout.unwrap_or(2 * MIN_TIMEOUT);
        let reply = Reply::stream(move |chunks| async move {
            let _held = held;
            let selector = Selector::of(&options);
            let keys = Span::new(first, end);
            let news = core.hub.subscribe(&target.resource, &selector);
            let watch = Watch { core, target, options, news, keys, selector, form, next: 0, begun: false, chunks };
            // The reason why the watch ends matters only to the client.
            let _ = watch.run(begin).await;
        });
        Ok(reply.ending(ends_by))
    }

    async fn begin(&self, options: &ListOptions) -> Result<Begin, Status> {
        match (options.version, options.initial_events) {
            (version, Some(true)) => Ok(Begin::State(self.tree_for(version).await?, options.bookmarks)),
            (AskedVersion::At(version), _) => {
                let mut revision = self.store.latest().revision();
                // A server that is cut off from the others would send nothing, as if nothing changed.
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
            let timeout = options.timeout.unwrap_or_else(|| MIN_TIMEOUT + random.jitter(MIN_TIMEOUT));
            // Random, so that the watches of many clients do not all wake at once.
            (timeout, random.jitter(core.config.bookmark_interval))
        };
        let deadline = Instant::now() + timeout;
        // A client that resumes from a version may wait for a bookmark that tells it that nothing has changed since.
        let mut resumed_at = match &begin {
            Begin::After(revision) if options.bookmarks => Some(*revision),
            Begin::After(_) | Begin::State(..) => None,
        };
        match begin {
            Begin::State(tree, say_so) => {
                self.send_state(&tree).await?;
                self.next = tree.revision() + 1;
                if say_so {
                    self.send_bookmark(true).await?;
                }
            }
            Begin::After(revision) => self.next = revision + 1,
        }
        // The watch ends only if the server is cut off at two checks in a row: an election is no reason to send all
        // clients elsewhere.
        let mut was_cut_off = false;
        let feed = self.news.feed();
        let mut alarm = sleep_until(deadline.min(Instant::now() + bookmark_in));
        loop {
            // Register before checking for changes, so that none in between is missed.
            let news = feed.news();
            // Read first: the last changes of a kind are in the feed before it ends.
            let has_ended = self.news.has_ended();
            self.send_changes().await?;
            if has_ended {
                return Ok(());
            }
            if resumed_at.take().is_some_and(|revision| self.next > revision + 1) && core.store.is_connected() {
                self.send_bookmark(false).await?;
            }
            tokio::select! {
                biased;
                () = news => {}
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
            }
        }
    }

    /// Sends all existing objects as if they had just been added.
    async fn send_state(&mut self, tree: &Tree) -> Result<(), End> {
        let versions: Vec<_> = tree.latest(&self.keys).cloned().collect();
        for batch in versions.chunks(STATE_BATCH) {
            let all = batch.iter().map(|version| self.core.select(&self.target, &self.selector, 0, &version.kv));
            let selected = all.filter_map(Result::transpose).collect();
            let selected = self.or_end(selected).await?;
            let presented = self.core.present(&self.target, selected).await;
            let mut chunk = Vec::new();
            for stored in self.or_end(presented).await? {
                if self.options.selects_custom(&self.target, &stored) {
                    let event = self.event(EventType::Added, &stored);
                    chunk.extend_from_slice(&self.or_end(event).await?);
                }
                if chunk.len() >= MAX_CHUNK {
                    self.send(std::mem::take(&mut chunk).into()).await?;
                }
            }
            self.send(chunk.into()).await?;
        }
        Ok(())
    }

    /// Sends all changes since the last call.
    async fn send_changes(&mut self) -> Result<(), End> {
        loop {
            match self.news.pull(self.next, &*self.core.store) {
                Pull::UpToDate => return Ok(()),
                Pull::Changes(changes, next) => {
                    self.send_some(&changes).await?;
                    self.next = next;
                }
                Pull::Overtaken => {
                    mark::sometimes!("API watch overtaken by compaction");
                    let compacted = self.core.store.latest().compacted();
                    let why = format!("too old resource version: {} ({compacted})", self.next - 1);
                    return Err(self.end_with(&Status::expired(why)).await);
                }
            }
        }
    }

    async fn send_some(&mut self, changes: &[Arc<ObjectChange>]) -> Result<(), End> {
        let mut lines = Vec::new();
        for change in changes {
            if !self.keys.contains(&change.key) {
                continue;
            }
            if let Some(status) = &change.unreadable {
                return Err(self.end_with(status).await);
            }
            let Some(event) = self.event_of(change) else { continue };
            let line = match self.form {
                _ if self.target.custom.is_some() => Box::pin(self.custom_line(change, event)).await,
                Form::Object(managed) => change.line(event, managed),
                Form::Table(..) | Form::Metadata(_) => match change.shown(event) {
                    Some(stored) => self.event(event, &stored),
                    None => continue,
                },
            };
            lines.push(self.or_end(line).await?);
            self.core.counters.events.fetch_add(1, Ordering::Relaxed);
        }
        // A single event, which is the most common case, is not copied.
        if let [only] = &lines[..] {
            return self.send(only.clone()).await;
        }
        let mut chunk = Vec::new();
        for line in lines {
            chunk.extend_from_slice(&line);
            if chunk.len() >= MAX_CHUNK {
                self.send(std::mem::take(&mut chunk).into()).await?;
            }
        }
        self.send(chunk.into()).await
    }

    /// Encodes a change of a custom object, or nothing if its selectable fields rule it out. `event` is the type that follows
    /// from the other selectors.
    async fn custom_line(&mut self, change: &ObjectChange, event: EventType) -> Result<Bytes, Status> {
        let after = self.selected(change.after.as_ref().filter(|_| event != EventType::Deleted)).await?;
        if let Some(after) = after.as_ref().filter(|_| self.options.custom_fields.is_empty()) {
            return self.event(event, after);
        }
        let before = self.selected(change.before.as_ref().filter(|_| event != EventType::Added)).await?;
        let event = event_type(before.is_some(), after.is_some());
        match event.zip(after.or_else(|| before.map(|stored| stored.at(change.revision)))) {
            Some((event, stored)) => self.event(event, &stored),
            None => Ok(Bytes::new()),
        }
    }

    /// Returns a state of a custom object in the version of the watch, if its selectable fields match.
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
        match self.form {
            Form::Object(managed) => line(event.name(), stored, managed),
            Form::Table(..) | Form::Metadata(_) => Ok(self.converted(event.name(), table::whole(stored)?)),
        }
    }

    /// Encodes an event whose object has the requested form.
    fn converted(&mut self, event: &str, object: Value) -> Bytes {
        let headers = !std::mem::replace(&mut self.begun, true);
        let object = table::converted(&self.target, object, self.form, headers, self.core.now());
        as_line(&json!({"type": event, "object": object}))
    }

    /// Returns the encoded event. If encoding failed, ends the watch, so that the client does not miss an event without
    /// notice.
    async fn or_end<T>(&self, event: Result<T, Status>) -> Result<T, End> {
        match event {
            Ok(line) => Ok(line),
            Err(status) => Err(self.end_with(&status).await),
        }
    }

    /// Tells the client why the watch ends.
    async fn end_with(&self, status: &Status) -> End {
        let error = json!({"type": "ERROR", "object": status.body()});
        self.send(as_line(&error)).await.err().unwrap_or(End::Told)
    }

    async fn send_bookmark(&mut self, initial_events_end: bool) -> Result<(), End> {
        let mut metadata = json!({"resourceVersion": (self.next - 1).to_string()});
        if initial_events_end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let resource = &self.target.resource;
        let object = json!({"kind": resource.kind, "apiVersion": resource.api_version(), "metadata": metadata});
        let line = self.converted("BOOKMARK", object);
        self.send(line).await
    }

    async fn send(&self, chunk: Bytes) -> Result<(), End> {
        if chunk.is_empty() {
            return Ok(());
        }
        self.chunks.send(chunk).await.map_err(|_| End::Closed)
    }
}

fn as_line(value: &Value) -> Bytes {
    let mut out = Vec::new();
    write(value, &mut out);
    out.push(b'\n');
    out.into()
}
