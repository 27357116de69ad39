//! Samples running servers over their own API, as an administrator: the state of the stores, the queues, and the caches
//! of components.
//!
//! ```text
//! per server, every SAMPLE_NS:    /debug/history/N -> State; Applied, once per revision, from the first server with it
//!             every QUEUES_EVERY: /debug/view      -> the longest queues
//! at the end:                     /debug/caches    -> the cached objects of each component that leads
//! ```
//!
//! **Invariant:** each revision is reported once (`the_first_server_to_show_a_revision_tells_it`).

use crate::clock::Clock;
use client::{Client, ClientConfig, JSON, Method};
use faults::Ns;
use record::{Cached, KeyValue, Observation, SAMPLE_NS, WatchEvent};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Time limit of a request. A server that is stopped never answers.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Interval between samples of the queues. A key that waits too long does so for minutes.
const QUEUES_EVERY: Duration = Duration::from_secs(5);

/// The samples so far. Clones share them.
#[derive(Clone)]
pub(crate) struct Sampler {
    seen: Arc<Mutex<Samples>>,
    clock: Clock,
}

/// A server to sample.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) member: u32,
    client: Client,
}

/// The samples of all servers.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    pub(crate) observations: Vec<Observation>,
    /// The most keys and the longest wait of each queue, by process, component and queue.
    pub(crate) queues: BTreeMap<String, (u64, Ns)>,
    /// The longest time that may have passed between a change and its observation.
    pub(crate) longest_delay_ns: Ns,
    /// The last time at which a server was asked that then had no revision after the last reported one.
    complete_ns: Ns,
    /// The last revision that was reported.
    revision: i64,
    /// Per member, the last Raft index that it was seen to have applied, and the time at which that index was first
    /// seen.
    applied: BTreeMap<u32, (u64, Ns)>,
}

/// The response to a request for a server's history.
#[derive(Debug, Deserialize)]
struct History {
    store: Store,
    changes: Vec<Changes>,
}

#[derive(Debug, Deserialize)]
struct Store {
    applied: u64,
    revision: i64,
    /// In hexadecimal.
    state_hash: String,
}

#[derive(Debug, Deserialize)]
struct Changes {
    revision: i64,
    events: Vec<Changed>,
}

#[derive(Debug, Deserialize)]
struct Changed {
    key: String,
    value: Option<String>,
    create_revision: i64,
    version: i64,
    lease: i64,
}

#[derive(Debug, Deserialize)]
struct View {
    queues: BTreeMap<String, BTreeMap<String, Queue>>,
}

#[derive(Debug, Deserialize)]
struct Queue {
    length: u64,
    oldest_ms: u64,
}

#[derive(Debug, Deserialize)]
struct Known {
    prefixes: Vec<String>,
    objects: BTreeMap<String, i64>,
}

impl Server {
    /// Returns the server with index `member`, with the credentials of `admin`.
    pub(crate) fn new(admin: &ClientConfig, member: u32) -> Self {
        let endpoints = admin.endpoints.get(member as usize).cloned().into_iter().collect();
        let config = ClientConfig { endpoints, request_timeout: TIMEOUT, max_attempts: 1, ..admin.clone() };
        Self { member, client: Client::new(config).with_limits(TIMEOUT, 1) }
    }

    /// Sends a GET request. Returns `None` if the server does not answer it with a valid response.
    async fn ask<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        let answer = self.client.request(Method::GET, path, JSON, Vec::new().into()).await.ok()?;
        if answer.code != 200 {
            return None;
        }
        serde_json::from_slice(&answer.body).ok()
    }

    /// Returns the cached objects of each component, by the names of the server and the component, or `None` if the
    /// server does not answer.
    pub(crate) async fn caches(&self) -> Option<BTreeMap<String, Cached>> {
        let known: BTreeMap<String, Known> = self.ask("/debug/caches").await?;
        let name = |component: String| format!("s{}/{component}", self.member + 1);
        let cached = |known: Known| Cached { prefixes: known.prefixes, objects: known.objects };
        Some(known.into_iter().map(|(component, known)| (name(component), cached(known))).collect())
    }
}

impl Sampler {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { seen: Arc::default(), clock }
    }

    /// Samples a server's history forever.
    pub(crate) async fn follow(self, server: Server) {
        loop {
            self.look(&server).await;
            rt::time::sleep(Duration::from_nanos(SAMPLE_NS)).await;
        }
    }

    /// Samples a server's queues forever.
    pub(crate) async fn follow_queues(self, server: Server) {
        loop {
            self.look_at_queues(&server).await;
            rt::time::sleep(QUEUES_EVERY).await;
        }
    }

    /// Samples a server's history until nothing new is left. Returns whether the server answered.
    pub(crate) async fn look(&self, server: &Server) -> bool {
        loop {
            let path = format!("/debug/history/{}", self.seen().revision + 1);
            let asked_ns = self.clock.now_ns();
            let Some(history) = server.ask::<History>(&path).await else { return false };
            if !self.seen().take(asked_ns..self.clock.now_ns(), server.member, history) {
                return true;
            }
        }
    }

    /// Samples a server's queues once.
    pub(crate) async fn look_at_queues(&self, server: &Server) {
        let Some(view) = server.ask::<View>("/debug/view").await else { return };
        let mut seen = self.seen();
        for (component, queues) in view.queues {
            for (queue, Queue { length, oldest_ms }) in queues {
                let name = format!("s{}/{component}/{queue}", server.member + 1);
                let most = seen.queues.entry(name).or_default();
                *most = (most.0.max(length), most.1.max(oldest_ms * 1_000_000));
            }
        }
    }

    /// Returns whether the member was seen to apply something within the last `ns` nanoseconds.
    pub(crate) fn at_work(&self, member: u32, ns: Ns) -> bool {
        let last = self.seen().applied.get(&member).map(|(_, at_ns)| *at_ns);
        last.is_some_and(|last_ns| last_ns + ns >= self.clock.now_ns())
    }

    /// Removes and returns all samples so far.
    pub(crate) fn take(&self) -> Samples {
        std::mem::take(&mut self.seen())
    }

    fn seen(&self) -> MutexGuard<'_, Samples> {
        rt::lock(&self.seen)
    }
}

impl Samples {
    /// Adds a server's response to a request that took the time `asked`. Returns whether the server has more revisions to show.
    fn take(&mut self, asked: Range<Ns>, member: u32, History { store, changes }: History) -> bool {
        let at_ns = asked.end;
        let before = self.applied.get(&member).map_or(0, |(applied, _)| *applied);
        let known = self.revision;
        for Changes { revision, events } in changes.into_iter().filter(|changes| changes.revision > known) {
            let events = events.into_iter().map(|changed| changed.event(revision)).collect();
            self.observations.push(Observation::Applied { at_ns, member, revision, events });
            self.revision = revision;
        }
        if self.revision > known {
            self.longest_delay_ns = self.longest_delay_ns.max(at_ns.saturating_sub(self.complete_ns));
        }
        if store.revision == self.revision {
            self.complete_ns = self.complete_ns.max(asked.start);
        }
        if store.applied != before {
            self.applied.insert(member, (store.applied, at_ns));
            if let Ok(hash) = u64::from_str_radix(&store.state_hash, 16) {
                let (revision, applied) = (store.revision, store.applied);
                self.observations.push(Observation::State { at_ns, member, revision, applied, hash });
            }
        }
        self.revision > known && self.revision < store.revision
    }
}

impl Changed {
    fn event(self, revision: i64) -> WatchEvent {
        let Changed { key, value, create_revision, version, lease } = self;
        match value {
            Some(value) => WatchEvent::Put(KeyValue {
                key,
                value: value.into(),
                create_revision,
                mod_revision: revision,
                version,
                lease,
            }),
            None => WatchEvent::Delete { key, mod_revision: revision },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the history of a member that has applied up to this index and revision. It shows the revisions `shown`,
    /// each of which deletes "k".
    fn history(applied: u64, revision: i64, shown: std::ops::RangeInclusive<i64>) -> History {
        let changes: Vec<String> = shown
            .map(|revision| {
                let event = r#"{"key":"k","value":null,"create_revision":0,"version":0,"lease":0}"#;
                format!(r#"{{"revision":{revision},"events":[{event}]}}"#)
            })
            .collect();
        let store = format!(r#"{{"applied":{applied},"revision":{revision},"state_hash":"00ff"}}"#);
        serde_json::from_str(&format!(r#"{{"store":{store},"changes":[{}]}}"#, changes.join(","))).unwrap()
    }

    fn shapes(seen: &mut Samples) -> Vec<String> {
        let shape = |observation: Observation| match observation {
            Observation::Applied { at_ns, member, revision, .. } => format!("{at_ns} s{member} r{revision}"),
            Observation::State { at_ns, member, revision, applied, hash } => {
                format!("{at_ns} s{member} at {applied}: r{revision} #{hash}")
            }
            other => panic!("{other:?}"),
        };
        seen.observations.drain(..).map(shape).collect()
    }

    #[test]
    fn the_first_server_to_show_a_revision_tells_it() {
        let mut seen = Samples::default();
        assert!(!seen.take(5..5, 0, history(8, 3, 2..=3)));
        assert_eq!(shapes(&mut seen), ["5 s0 r2", "5 s0 r3", "5 s0 at 8: r3 #255"]);
        assert!(!seen.take(6..6, 1, history(9, 4, 3..=4)));
        assert_eq!(shapes(&mut seen), ["6 s1 r4", "6 s1 at 9: r4 #255"]);
        // Nothing new. A sample of a member that lags behind counts, too.
        assert!(!seen.take(7..7, 1, history(9, 4, 4..=4)));
        assert!(!seen.take(8..8, 2, history(7, 2, 2..=2)));
        assert_eq!(shapes(&mut seen), ["8 s2 at 7: r2 #255"]);
    }

    #[test]
    fn what_was_not_told_at_once_is_asked_for() {
        let mut seen = Samples::default();
        assert!(seen.take(5..5, 0, history(8, 9, 2..=5)));
        assert!(!seen.take(5..5, 0, history(8, 9, 6..=9)));
        assert_eq!(seen.revision, 9);
    }

    #[test]
    fn a_change_is_as_late_as_the_last_request_that_missed_it_is_old() {
        let mut seen = Samples::default();
        seen.take(1..2, 0, history(8, 3, 2..=3));
        seen.take(10..11, 1, history(8, 3, 3..=3));
        assert_eq!(seen.longest_delay_ns, 2, "nothing changed meanwhile");
        // A member that lags behind proves nothing.
        seen.take(20..21, 2, history(7, 2, 2..=2));
        seen.take(22..30, 0, history(9, 4, 4..=4));
        assert_eq!(seen.longest_delay_ns, 20);
    }
}
