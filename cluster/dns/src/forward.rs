//! Questions about names that are not the cluster's: cached answers, and servers to ask.
//!
//! ```text
//! ask ──▶ cache ──▶ a question under way? ──no──▶ task: exchange::ask ──▶ cache
//!                        └─────────yes──────────▶ wait for it ◀──────────────┘
//! ```
//!
//! Askers of the same share one question. If the servers lead back here, the question waits for itself until its time
//! is over instead of going round.

use crate::cache::{Cache, Cached, Key};
use crate::exchange::{self, Outcome, is_conclusive};
use crate::message::{Code, Response};
use crate::name::Name;
use crate::view::DnsView;
use rt::lock;
use rt::time::{Instant, timeout};
use rt::watch;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Most clients that wait for other servers, as in CoreDNS' default configuration. Each question has up to three sockets.
const WAITING: usize = 1000;
/// Most of them with one address, so that a pod that asks a silent server all the time leaves room for the others.
const WAITING_PER_CLIENT: usize = 200;
/// Time after which a client gets an answer that is no longer valid, if there is one (RFC 8767, section 5).
const SERVE_STALE_AFTER: Duration = Duration::from_millis(1800);
/// Time for which a server that did not respond is asked after the others.
const LAST_FOR: Duration = Duration::from_secs(10);

/// Asks other name servers, and remembers what they said.
pub(crate) struct Forwarder {
    state: Mutex<State>,
    view: Arc<DnsView>,
}

struct State {
    /// Servers by the zone that they are asked about. Those of the root are for all other names.
    zones: BTreeMap<Name, Vec<SocketAddr>>,
    cache: Cache,
    under_way: BTreeMap<Key, watch::Receiver<Option<Response>>>,
    /// Number of questions that wait, by client.
    waiting: BTreeMap<IpAddr, usize>,
    /// Servers that did not respond, with the time from which they are trusted again.
    silent: BTreeMap<SocketAddr, Instant>,
}

/// What becomes of a question.
enum Begun {
    Answered(Response),
    UnderWay {
        /// The answer, once there is one.
        answer: watch::Receiver<Option<Response>>,
        /// An answer that is no longer valid, for the case that no server responds.
        stale: Option<Response>,
    },
}

impl Forwarder {
    /// Creates a forwarder with the servers of some zones.
    pub fn new(zones: BTreeMap<Name, Vec<SocketAddr>>, view: Arc<DnsView>) -> Arc<Forwarder> {
        let state = State {
            zones,
            cache: Cache::default(),
            under_way: BTreeMap::new(),
            waiting: BTreeMap::new(),
            silent: BTreeMap::new(),
        };
        Arc::new(Forwarder { state: Mutex::new(state), view })
    }

    /// Sets the servers for the names of `zone`.
    pub fn set_servers(&self, zone: Name, servers: Vec<SocketAddr>) {
        lock(&self.state).zones.insert(zone, servers);
    }

    /// Returns the answer of other servers. It is SERVFAIL if none responds in time, or if too many clients wait.
    pub async fn ask(self: &Arc<Self>, client: IpAddr, key: Key) -> Response {
        let (mut answer, stale) = match self.begin(client, &key) {
            Begun::Answered(response) => return response,
            Begun::UnderWay { answer, stale } => (answer, stale),
        };
        let _waiting = Waiting(self, client);
        // If its task has failed, nobody answers.
        let found = async { answer.wait_for(Option::is_some).await.ok().and_then(|found| found.clone()) };
        let found = match &stale {
            Some(_) => timeout(SERVE_STALE_AFTER, found).await.unwrap_or_default(),
            None => found.await,
        };
        match (found, stale) {
            (Some(response), _) if is_conclusive(&response) => response,
            (_, Some(stale)) => {
                self.view.count(|status| &mut status.stale);
                stale
            }
            (found, None) => found.unwrap_or(Response::of(Code::SERVFAIL)),
        }
    }

    /// Answers from the cache, or joins those who wait for the answer of others.
    fn begin(self: &Arc<Self>, client: IpAddr, key: &Key) -> Begun {
        let now = Instant::now();
        let mut state = lock(&self.state);
        let stale = match state.cache.get(key, now) {
            Cached::Fresh(response) => {
                self.view.count(|status| &mut status.cache_hits);
                return Begun::Answered(response);
            }
            Cached::Stale { response, at_once: true } => {
                self.view.count(|status| &mut status.stale);
                return Begun::Answered(response);
            }
            Cached::Stale { response, at_once: false } => Some(response),
            Cached::Missing => None,
        };
        self.view.count(|status| &mut status.cache_misses);
        // Questions outlive clients that have taken an answer which is no longer valid.
        let all = state.waiting.values().sum::<usize>().max(state.under_way.len());
        if all >= WAITING || state.waiting.get(&client).is_some_and(|own| *own >= WAITING_PER_CLIENT) {
            mark::sometimes!("too many clients wait for other name servers");
            self.view.count(|status| &mut status.overload);
            return Begun::Answered(stale.unwrap_or(Response::of(Code::SERVFAIL)));
        }
        *state.waiting.entry(client).or_default() += 1;
        if let Some(answer) = state.under_way.get(key) {
            return Begun::UnderWay { answer: answer.clone(), stale };
        }
        let (sender, answer) = watch::channel(None);
        state.under_way.insert(key.clone(), answer.clone());
        let servers = state.servers(&key.name, now);
        // A runtime that shuts down drops the task at once, which locks the state.
        drop(state);
        let entry = Entry { forwarder: self.clone(), key: key.clone() };
        drop(rt::task::spawn("dns-forward", async move {
            let outcome = exchange::ask(&servers, &entry.key).await;
            sender.send_replace(Some(entry.forwarder.learn(&entry.key, outcome)));
        }));
        Begun::UnderWay { answer, stale }
    }

    /// Remembers what servers said, or that they did not respond.
    fn learn(&self, key: &Key, outcome: Outcome) -> Response {
        let now = Instant::now();
        let mut state = lock(&self.state);
        state.silent.retain(|_, until| now < *until);
        state.silent.extend(outcome.silent.into_iter().map(|server| (server, now + LAST_FOR)));
        let response = outcome.response.unwrap_or(Response::of(Code::SERVFAIL));
        if is_conclusive(&response) {
            state.cache.insert(key, &Arc::new(response.clone()), now);
        } else {
            state.cache.failed(key, now);
        }
        response
    }
}

impl State {
    /// Returns the servers of the longest zone that has the name, those that responded lately first.
    fn servers(&self, name: &Name, now: Instant) -> Vec<SocketAddr> {
        let zones = self.zones.iter().filter(|(zone, _)| name.below(zone).is_some());
        let zone = zones.max_by_key(|(zone, _)| zone.labels().count());
        let mut servers = zone.map(|(_, servers)| servers.clone()).unwrap_or_default();
        servers.sort_by_key(|server| self.silent.get(server).is_some_and(|until| now < *until));
        servers
    }
}

/// Counts a client that waits.
struct Waiting<'a>(&'a Forwarder, IpAddr);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let waiting = &mut lock(&self.0.state).waiting;
        if let Some(own @ 2..) = waiting.remove(&self.1) {
            waiting.insert(self.1, own - 1);
        }
    }
}

/// The entry of a question under way. Dropping it removes it, also if its task panics.
struct Entry {
    forwarder: Arc<Forwarder>,
    key: Key,
}

impl Drop for Entry {
    fn drop(&mut self) {
        lock(&self.forwarder.state).under_way.remove(&self.key);
    }
}
