//! Samples running servers over their own API, as an administrator: the state of the stores, and the caches of
//! components.
//!
//! ```text
//! per server, every SAMPLE_NS:    /debug/history/N -> State; Applied, once per revision, from the first server with it
//! at the end:                     /debug/caches    -> the cached objects of each component that leads
//! ```
//!
//! **Invariant:** each revision is reported once (`each_revision_is_reported_by_the_first_server`).

use crate::clock::{Clock, SECOND};
use crate::process::name;
use client::{Client, ClientConfig, JSON, Method};
use faults::Ns;
use record::{Cached, KeyValue, Observation, Panic, Record, SAMPLE_NS, WatchEvent};
use rt::task::AbortOnDrop;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Timeout of a request. A paused server never responds.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum tolerance, however late changes were observed. A larger one would hide real failures from the checkers.
pub(crate) const MAX_SLACK_NS: Ns = 10 * SECOND;

/// Samples all servers until it is finished or dropped.
pub(crate) struct Sampler {
    shared: Shared,
    servers: Vec<Server>,
    tasks: Vec<AbortOnDrop<()>>,
}

/// The samples so far. Clones share them.
#[derive(Clone)]
struct Shared {
    seen: Arc<Mutex<Samples>>,
    clock: Clock,
}

/// A server to sample.
#[derive(Clone)]
pub(crate) struct Server {
    member: u32,
    client: Client,
}

/// The samples of all servers.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    observations: Vec<Observation>,
    /// The longest time that may have passed between a change and its observation.
    longest_delay_ns: Ns,
    /// The time of the last request whose response had no new revision.
    complete_ns: Ns,
    /// The last revision that was reported.
    revision: i64,
    /// Per member, the last Raft index that it was seen to have applied, and the time at which that index was first
    /// seen.
    applied: BTreeMap<u32, (u64, Ns)>,
    /// The time at which each state was requested, keyed by member and response time.
    requested: BTreeMap<(u32, Ns), Ns>,
    /// The caches at the end, by server and component.
    caches: BTreeMap<String, Cached>,
    /// The servers that did not respond at the end.
    silent: Vec<u32>,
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
struct Known {
    prefixes: Vec<String>,
    objects: BTreeMap<String, i64>,
}

impl Server {
    /// Returns one server for each endpoint of `admin`.
    pub(crate) fn all(admin: &ClientConfig) -> Vec<Self> {
        let server = |(member, endpoint): (u32, &String)| {
            let config = ClientConfig { endpoints: vec![endpoint.clone()], ..admin.clone() };
            Self { member, client: Client::new(config).with_limits(TIMEOUT, 1) }
        };
        (0..).zip(&admin.endpoints).map(server).collect()
    }

    /// Sends a GET request. Returns `None` without a valid response.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        let answer = self.client.request(Method::GET, path, JSON, Vec::new().into()).await.ok()?;
        if answer.code != 200 {
            return None;
        }
        serde_json::from_slice(&answer.body).ok()
    }

    /// Returns the cached objects of each component, by the names of the server and the component, or `None` if the
    /// server does not respond.
    async fn caches(&self) -> Option<BTreeMap<String, Cached>> {
        let known: BTreeMap<String, Known> = self.ask("/debug/caches").await?;
        let name = |component: String| format!("s{}/{component}", self.member + 1);
        let cached = |known: Known| Cached { prefixes: known.prefixes, objects: known.objects };
        Some(known.into_iter().map(|(component, known)| (name(component), cached(known))).collect())
    }
}

impl Sampler {
    pub(crate) fn start(admin: &ClientConfig, clock: Clock) -> Self {
        let (shared, servers) = (Shared { seen: Arc::default(), clock }, Server::all(admin));
        let tasks =
            servers.iter().map(|it| rt::task::spawn("history", shared.clone().follow(it.clone())).abort_on_drop());
        Self { tasks: tasks.collect(), shared, servers }
    }

    /// Returns whether the member was seen to apply something within the last `ns` nanoseconds.
    pub(crate) fn is_active(&self, member: u32, ns: Ns) -> bool {
        let last = self.shared.seen().applied.get(&member).map(|(_, at_ns)| *at_ns);
        last.is_some_and(|last_ns| last_ns + ns >= self.shared.clock.now_ns())
    }

    /// Samples the final state, and returns all samples.
    pub(crate) async fn finish(self) -> Samples {
        let Self { shared, servers, tasks } = self;
        drop(tasks);
        for server in &servers {
            let caches = server.caches().await.unwrap_or_default();
            shared.seen().caches.extend(caches);
        }
        // Samples the history after the caches, so that it includes every revision that they contain.
        for server in &servers {
            if !shared.sample(server).await {
                shared.seen().silent.push(server.member);
            }
        }
        std::mem::take(&mut shared.seen())
    }
}

impl Shared {
    /// Samples a server's history forever.
    async fn follow(self, server: Server) {
        loop {
            self.sample(&server).await;
            rt::time::sleep(Duration::from_nanos(SAMPLE_NS)).await;
        }
    }

    /// Samples a server's history until nothing new is left. Returns whether the server responded.
    async fn sample(&self, server: &Server) -> bool {
        loop {
            let path = format!("/debug/history/{}", self.seen().revision + 1);
            let asked_ns = self.clock.now_ns();
            let Some(history) = server.ask::<History>(&path).await else { return false };
            if !self.seen().take(asked_ns..self.clock.now_ns(), server.member, history) {
                return true;
            }
        }
    }

    fn seen(&self) -> MutexGuard<'_, Samples> {
        rt::lock(&self.seen)
    }
}

impl Samples {
    /// Adds the samples to a record that has the starts and ends of the servers.
    pub(crate) fn fill(mut self, record: &mut Record) {
        self.drop_ambiguous_states(&record.observations);
        record.observations.append(&mut self.observations);
        record.observations.sort_by_key(Observation::at_ns);
        record.cluster.end.caches = self.caches;
        record.slack_ns = self.longest_delay_ns.clamp(record.slack_ns, MAX_SLACK_NS);
        report_silent(record, &self.silent);
    }

    /// Drops each state whose request overlapped an exit or a start of the server: either process may have responded.
    fn drop_ambiguous_states(&mut self, others: &[Observation]) {
        let change = |it: &Observation| {
            if let Observation::Process { at_ns, member, .. } = *it { Some((member, at_ns)) } else { None }
        };
        let changes: BTreeSet<(u32, Ns)> = others.iter().filter_map(change).collect();
        self.observations.retain(|observation| {
            let Observation::State { at_ns, member, .. } = *observation else { return true };
            changes.range((member, self.requested[&(member, at_ns)])..=(member, at_ns)).next().is_none()
        });
    }

    /// Adds a server's response. `asked` is the time from the request to the response. Returns whether the server has
    /// more revisions.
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
            self.requested.insert((member, at_ns), asked.start);
            self.applied.insert(member, (store.applied, at_ns));
            if let Ok(hash) = u64::from_str_radix(&store.state_hash, 16) {
                let (revision, applied) = (store.revision, store.applied);
                self.observations.push(Observation::State { at_ns, member, revision, applied, hash });
            }
        }
        self.revision > known && self.revision < store.revision
    }
}

/// Records one failure for each server that did not respond at the end of the trial.
pub(crate) fn report_silent(record: &mut Record, members: &[u32]) {
    for member in members {
        let message = "it does not answer, although no fault is active".to_owned();
        let failure = Panic { at_ns: record.ended_ns, host: name("s", *member), message };
        if !record.panics.contains(&failure) {
            record.panics.push(failure);
        }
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
    fn each_revision_is_reported_by_the_first_server() {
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
    fn a_state_that_arrives_after_a_restart_is_dropped() {
        let mut seen = Samples::default();
        seen.take(1..9, 0, history(8, 2, 2..=2));
        seen.take(1..9, 1, history(8, 2, 2..=2));
        seen.drop_ambiguous_states(&[Observation::Process { at_ns: 5, member: 0, up: true }]);
        assert_eq!(shapes(&mut seen), ["9 s0 r2", "9 s1 at 8: r2 #255"]);
    }

    #[test]
    fn a_partial_history_is_continued() {
        let mut seen = Samples::default();
        assert!(seen.take(5..5, 0, history(8, 9, 2..=5)));
        assert!(!seen.take(5..5, 0, history(8, 9, 6..=9)));
        assert_eq!(seen.revision, 9);
    }

    #[test]
    fn delay_counts_from_the_last_request_without_the_change() {
        let mut seen = Samples::default();
        seen.take(1..2, 0, history(8, 3, 2..=3));
        seen.take(10..11, 1, history(8, 3, 3..=3));
        assert_eq!(seen.longest_delay_ns, 2, "nothing changed meanwhile");
        // A response from a lagging member does not prove that no change had happened.
        seen.take(20..21, 2, history(7, 2, 2..=2));
        seen.take(22..30, 0, history(9, 4, 4..=4));
        assert_eq!(seen.longest_delay_ns, 20);
    }
}
