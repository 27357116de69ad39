//! Records Events (core/v1). Repeated events are counted, and the events of a noisy object are rate-limited. Delivery
//! is best effort.
//!
//! ```text
//! record() ──bounded, dropped when full──▶ Aggregator: create, increment or drop ──▶ API server, two retries
//! ```

use crate::client::Client;
use crate::clock::Clock;
use crate::error::Error;
use crate::plan::Note;
use api::core::v1::{Event, EventSource};
use api::meta::v1::Time;
use api::object::seconds;
use api::{ObjectMeta, Timestamp};
use mark::sometimes;
use rt::random::Random;
use rt::task::AbortOnDrop;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum number of queued notes: enough for a burst of a few thousand pods, which are bound faster than their events
/// are written.
const MAX_QUEUED: usize = 4096;
/// Maximum number of distinct events, and of objects, that are tracked. Kubernetes' caches have the same size.
const MAX_TRACKED: usize = 4096;
/// Burst size of the rate limit per object, as in Kubernetes.
const BURST: u32 = 25;
/// Time after which an object may have another event, as in Kubernetes.
fn refill_interval() -> Duration {
    rt::knobs::timer("event refill", Duration::from_secs(300))
}

/// Longest message that the API allows.
const MAX_MESSAGE_BYTES: usize = 1024;
/// Longest part of an object's name that is used in its events' names: 253 less a dot and 20 digits.
const MAX_NAME_BYTES: usize = 232;
/// Number of attempts after the first one.
const RETRIES: u32 = 2;
/// Timeout of one attempt. Late events are of little use.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum delay between attempts. Half of it is random.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Handle for recording events. Clones share a queue.
#[derive(Clone)]
pub struct Recorder {
    sender: mpsc::Sender<(Note, Arc<str>)>,
    component: Arc<str>,
    records_normal: bool,
    /// Aborted when the last clone is dropped.
    _task: Arc<AbortOnDrop<()>>,
}

impl Recorder {
    /// Creates a recorder for `component` on `host`.
    pub fn new(client: Client, component: &str, host: &str) -> Self {
        let (sender, receiver) = mpsc::channel(rt::knob("queued events", MAX_QUEUED, 256));
        let random = rt::random::stream("recorder");
        let client = client.with_limits(ATTEMPT_TIMEOUT, 1);
        let records_normal = client.records_normal_events;
        let sending = EventSender { client, aggregator: Aggregator::new(host), clock: Clock::new(), random };
        let task = rt::task::spawn("recorder", sending.run(receiver)).abort_on_drop();
        Self { sender, component: component.into(), records_normal, _task: Arc::new(task) }
    }

    /// Creates a recorder for a component that reports the same events from many hosts. Each is recorded only once.
    pub fn shared(client: Client, component: &str) -> Self {
        Self::new(client, component, "")
    }

    /// Returns a recorder for another component that shares the queue.
    pub fn named(&self, component: &str) -> Self {
        Self { component: component.into(), ..self.clone() }
    }

    /// Queues an event. Drops it if too many are waiting.
    pub fn record(&self, note: &Note) {
        if (note.warning || self.records_normal)
            && self.sender.try_send((note.clone(), self.component.clone())).is_err()
        {
            sometimes!("event dropped");
        }
    }
}

struct EventSender {
    client: Client,
    aggregator: Aggregator,
    clock: Clock,
    random: Random,
}

impl EventSender {
    async fn run(mut self, mut notes: mpsc::Receiver<(Note, Arc<str>)>) {
        while let Some((note, component)) = notes.recv().await {
            let now = self.clock.now();
            let Some(event) = self.aggregator.take(&note, &component, now.monotonic, now.wall) else { continue };
            for _ in 0..=RETRIES {
                match self.send(&event).await {
                    Ok(()) => break,
                    Err(error) if error.status().is_some_and(|status| (400..500).contains(&status.code)) => {
                        tracing::debug!(%error, event = event.metadata.name, "an event was refused");
                        break;
                    }
                    Err(_) => rt::time::sleep(MAX_RETRY_DELAY / 2 + self.random.jitter(MAX_RETRY_DELAY / 2)).await,
                }
            }
        }
    }

    /// Creates the event, or updates its count if it exists.
    async fn send(&self, event: &Event) -> Result<(), Error> {
        let name = event.metadata.name.clone().unwrap_or_default();
        let namespace = event.metadata.namespace.clone().unwrap_or_default();
        if event.count.unwrap_or_default() > 1 {
            let repeat = Repeat { count: event.count, last_timestamp: event.last_timestamp.clone() };
            match self.client.patch_merge::<Event, _>(&namespace, &name, &repeat).await {
                Err(error) if error.is_not_found() => {}
                other => return other.map(|_| ()),
            }
        }
        match self.client.create(event).await {
            // An earlier attempt created it but the response was lost, or another host created it.
            Err(error) if error.is_already_exists() => Ok(()),
            other => other.map(|_| ()),
        }
    }
}

/// Fields that change when an event happens again.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Repeat {
    count: Option<i32>,
    last_timestamp: Option<Time>,
}

/// State that turns notes into events. It detects repeated events and limits those of each object.
struct Aggregator {
    host: String,
    /// Counts of events by a hash of their contents and source.
    counts: BTreeMap<u64, Count>,
    /// Token buckets by component, and by the object's UID or names.
    buckets: BTreeMap<(Arc<str>, String), Bucket>,
    uses: u64,
}

struct Count {
    /// Name of the event.
    name: String,
    count: i32,
    first: Timestamp,
    used: u64,
}

struct Bucket {
    tokens: u32,
    refilled: Duration,
    used: u64,
}

impl Aggregator {
    fn new(host: &str) -> Self {
        Self { host: host.to_owned(), counts: BTreeMap::new(), buckets: BTreeMap::new(), uses: 0 }
    }

    /// Returns the event to send, with count 1 if it is new, or `None` if its object has had too many.
    fn take(&mut self, note: &Note, component: &Arc<str>, now: Duration, wall: Timestamp) -> Option<Event> {
        self.uses += 1;
        if !self.allows(note, component, now) {
            sometimes!("event of a noisy object held back");
            return None;
        }
        let hash = hash_of(note, component, &self.host);
        let used = self.uses;
        if self.counts.len() >= MAX_TRACKED && !self.counts.contains_key(&hash) {
            evict_oldest(&mut self.counts, |count| count.used);
        }
        let new = || Count {
            name: event_name(note, (!self.host.is_empty()).then_some(wall), hash),
            count: 0,
            first: wall,
            used,
        };
        let count = self.counts.entry(hash).or_insert_with(new);
        count.count = count.count.saturating_add(1);
        count.used = used;
        let name = count.name.clone();
        let namespace = note.regarding.namespace.clone().unwrap_or_else(|| "default".to_owned());
        Some(Event {
            metadata: ObjectMeta { name: Some(name), namespace: Some(namespace), ..ObjectMeta::default() },
            involved_object: note.regarding.clone(),
            reason: Some(note.reason.to_owned()),
            message: Some(truncate(&note.message, MAX_MESSAGE_BYTES).to_owned()),
            type_: Some(if note.warning { "Warning" } else { "Normal" }.to_owned()),
            source: Some(EventSource { component: Some(component.to_string()), host: Some(self.host.clone()) }),
            first_timestamp: Some(seconds(count.first)),
            last_timestamp: Some(seconds(wall)),
            count: Some(count.count),
            reporting_component: Some(component.to_string()),
            reporting_instance: Some(self.host.clone()),
            ..Event::default()
        })
    }

    /// Takes a token from the object's bucket. Returns false if it is empty.
    fn allows(&mut self, note: &Note, component: &Arc<str>, now: Duration) -> bool {
        let key = (component.clone(), object_of(note));
        let used = self.uses;
        if self.buckets.len() >= MAX_TRACKED && !self.buckets.contains_key(&key) {
            evict_oldest(&mut self.buckets, |bucket| bucket.used);
        }
        let bucket = self.buckets.entry(key).or_insert(Bucket { tokens: BURST, refilled: now, used });
        bucket.used = used;
        let periods = now.saturating_sub(bucket.refilled).as_secs() / refill_interval().as_secs();
        let periods = u32::try_from(periods).unwrap_or(u32::MAX);
        bucket.tokens = bucket.tokens.saturating_add(periods).min(BURST);
        bucket.refilled += refill_interval().saturating_mul(periods);
        if bucket.tokens == 0 {
            return false;
        }
        bucket.tokens -= 1;
        true
    }
}

/// Evicts the least recently used half, so that eviction is rare.
fn evict_oldest<K: Ord + Clone, V>(map: &mut BTreeMap<K, V>, used: impl Fn(&V) -> u64) {
    let mut uses: Vec<u64> = map.values().map(&used).collect();
    uses.sort_unstable();
    let middle = uses.get(uses.len() / 2).copied().unwrap_or_default();
    map.retain(|_, value| used(value) >= middle);
}

fn object_of(note: &Note) -> String {
    let of = &note.regarding;
    let part = |part: &Option<String>| part.clone().unwrap_or_default();
    [part(&of.api_version), part(&of.kind), part(&of.namespace), part(&of.name), part(&of.uid)].join("\n")
}

fn hash_of(note: &Note, component: &str, host: &str) -> u64 {
    let object = object_of(note);
    let field = note.regarding.field_path.as_deref().unwrap_or_default();
    let kind = if note.warning { "Warning" } else { "Normal" };
    let parts = [component, host, &object, field, kind, note.reason, &note.message];
    // 0xff ends each part, because UTF-8 never contains it.
    rt::hash::fnv64(parts.iter().flat_map(|part| part.bytes().chain([0xff])).collect::<Vec<u8>>())
}

/// Returns the name of an event: `object.time`, as in Kubernetes, because kubectl sorts events of the same second by
/// name. The hash distinguishes events of the same instant. A [shared](Recorder::shared) event has only the hash.
fn event_name(note: &Note, first: Option<Timestamp>, hash: u64) -> String {
    let name =
        truncate(note.regarding.name.as_deref().unwrap_or_default(), MAX_NAME_BYTES).trim_end_matches(['.', '-']);
    let Some(first) = first else { return format!("{name}.{hash:016x}") };
    let unix_ns = u64::try_from(first.as_nanosecond()).unwrap_or_default();
    format!("{name}.{unix_ns:016x}{:04x}", hash & 0xffff)
}

/// Truncates `text` to at most `limit` bytes, at a character boundary.
fn truncate(text: &str, limit: usize) -> &str {
    let mut end = text.len().min(limit);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::ObjectReference;
    use expect_test::{Expect, expect};

    fn note(name: &str, message: &str) -> Note {
        let regarding = ObjectReference { name: Some(name.to_owned()), ..ObjectReference::default() };
        Note { regarding, warning: false, reason: "Pulled", message: message.to_owned() }
    }

    /// Checks the events for a list of notes, each written as `seconds:object:message`.
    fn check(notes: &[&str], expected: Expect) {
        let mut aggregator = Aggregator::new("host-1");
        let component: Arc<str> = "kubelet".into();
        let mut told = String::new();
        for text in notes {
            let parts: Vec<&str> = text.split(':').collect();
            let at = Duration::from_secs(parts[0].parse().expect("a time is a number"));
            let wall = Timestamp::from_second(at.as_secs().try_into().expect("it is small")).expect("it is a time");
            let event = aggregator.take(&note(parts[1], parts[2]), &component, at, wall);
            let event = event.map_or("held back".to_owned(), |event| {
                let time = |time: Option<Time>| time.map_or(-1, |time| time.0.as_second());
                let (first, last) = (time(event.first_timestamp), time(event.last_timestamp));
                let metadata = event.metadata;
                let (namespace, name) = (metadata.namespace.unwrap_or_default(), metadata.name.unwrap_or_default());
                format!("{namespace}/{name} {first}..{last} count {}", event.count.unwrap_or_default())
            });
            told.push_str(&format!("{event}\n"));
        }
        expected.assert_eq(&told);
    }

    #[test]
    fn repeats_are_counted_under_one_name() {
        check(
            &["1:a:x", "2:a:y", "3:a:x", "4:b:x"],
            expect![[r#"
                default/a.000000003b9aca00e794 1..1 count 1
                default/a.000000007735940064bd 2..2 count 1
                default/a.000000003b9aca00e794 1..3 count 2
                default/b.00000000ee6b28002edb 4..4 count 1
            "#]],
        );
    }

    #[test]
    fn a_noisy_object_is_rate_limited_after_a_burst() {
        let mut aggregator = Aggregator::new("host-1");
        let component: Arc<str> = "kubelet".into();
        let mut sent = |object: &str, at: u64, times: u32| {
            let at = Duration::from_secs(at);
            let take = |_: &u32| aggregator.take(&note(object, "x"), &component, at, Timestamp::UNIX_EPOCH).is_some();
            (0..times).filter(take).count()
        };
        assert_eq!(sent("a", 0, 40), 25);
        assert_eq!(sent("b", 0, 10), 10);
        assert_eq!(sent("a", 299, 40), 0);
        assert_eq!(sent("a", 301, 40), 1);
        assert_eq!(sent("a", 600 * 300, 40), 25);
    }

    #[test]
    fn tracked_events_are_bounded() {
        let mut aggregator = Aggregator::new("host-1");
        let component: Arc<str> = "kubelet".into();
        for n in 0..3 * MAX_TRACKED {
            let taken = aggregator.take(&note(&n.to_string(), "x"), &component, Duration::ZERO, Timestamp::UNIX_EPOCH);
            assert!(taken.is_some());
            assert!(aggregator.counts.len() <= MAX_TRACKED && aggregator.buckets.len() <= MAX_TRACKED);
        }
    }

    #[test]
    fn long_names_and_messages_are_truncated() {
        let mut aggregator = Aggregator::new("host-1");
        let event = aggregator
            .take(&note(&"n".repeat(253), &"ü".repeat(1000)), &"c".into(), Duration::ZERO, Timestamp::UNIX_EPOCH)
            .expect("it is the first");
        assert_eq!(event.metadata.name.map(|name| name.len()), Some(253));
        assert_eq!(event.message.map(|message| message.len()), Some(1024));
    }
}
