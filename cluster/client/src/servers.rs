//! The API servers of a cluster, shared by all clients of a process.
//!
//! Each restore starts a new *generation* of a cluster. Servers of an earlier one may return with the same
//! certificates, so requests and responses carry the generation. A server refuses requests for any generation but its
//! own, and clients ignore responses from a generation older than the latest that they have seen.
//!
//! **Invariant:** a client never returns to an earlier generation (`an_earlier_generation_is_never_accepted_again`).

use crate::client::{Client, ClientConfig};
use crate::heartbeat::Monitor;
use crate::multiplexer::Multiplexer;
use crate::transport::{Dialer, SilenceSender};
use mark::sometimes;
use rt::lock;
use rt::task::BoxFuture;
use rt::time::sleep;
use rt::tls::ClientTls;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use telemetry::Failures;
use tokio::sync::Notify;

/// Header with the generation of a request or a response.
pub(crate) const GENERATION_HEADER: &str = "seaworthy-generation";
/// Header of a watch with the milliseconds since its server started.
pub(crate) const UPTIME_HEADER: &str = "seaworthy-uptime";

/// Timeout of a long poll for the addresses. A server holds the request for 5 s unless they change.
const POLL_TIMEOUT: Duration = Duration::from_secs(8);
/// Delay after a change, because servers may briefly disagree.
const CHANGE_DELAY: Duration = Duration::from_millis(100);
/// Delay before polling the next server after a failure.
const FAILURE_DELAY: Duration = Duration::from_secs(1);
/// Delay after a refusal, for example by a release that lacks the path.
const REFUSAL_DELAY: Duration = Duration::from_secs(5);

/// The addresses and the generation of a cluster's API servers. Clones share them.
#[derive(Clone, Debug)]
pub struct Servers(Arc<Shared>);

/// State that a process has learned from servers, and may persist for its next start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learned {
    /// The latest generation seen; `None` before the first response.
    pub generation: Option<u64>,
    /// `host:port` of each server.
    pub addresses: Vec<String>,
}

#[derive(Debug)]
struct Shared {
    /// Addresses from the configuration. They are never dropped, because servers do not know their load balancers.
    given: Vec<String>,
    is_pinned: bool,
    failures: Failures,
    state: Mutex<State>,
    changed: Notify,
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    learned: Learned,
    address_changes: u64,
    restores: u64,
    /// Counts restores too.
    rewinds: u64,
    refused: Option<u64>,
    silences: BTreeMap<String, Arc<SilenceSender>>,
    monitors: BTreeMap<String, Weak<Monitor>>,
    multiplexers: Vec<Weak<Multiplexer>>,
    node: Option<Node>,
}

/// The settings of [`Servers::serve_node`].
#[derive(Debug)]
struct Node {
    name: String,
    tls: ClientTls,
}

impl Servers {
    /// Creates the servers at the `given` addresses, the first of which is preferred.
    pub fn new(given: Vec<String>) -> Self {
        Self::create(given, false, Failures::default())
    }

    /// Creates servers whose generation changes only by [`set`](Self::set). A server's own components must not act on
    /// the cluster that has superseded theirs.
    pub fn pinned(given: Vec<String>) -> Self {
        Self::pinned_with(given, &Failures::default())
    }

    /// Like [`pinned`](Self::pinned), for clients whose loops report to `failures`.
    pub fn pinned_with(given: Vec<String>, failures: &Failures) -> Self {
        Self::create(given, true, failures.clone())
    }

    fn create(given: Vec<String>, is_pinned: bool, failures: Failures) -> Self {
        let turn = tokio::sync::Mutex::default();
        Self(Arc::new(Shared { given, is_pinned, failures, state: Mutex::default(), changed: Notify::new(), turn }))
    }

    /// Returns the lock for which informers queue while the servers shed load.
    pub(crate) fn turn(&self) -> &tokio::sync::Mutex<()> {
        &self.0.turn
    }

    /// Returns the actions and jobs of the clients that use these servers.
    pub fn failures(&self) -> &Failures {
        &self.0.failures
    }

    /// Returns the given addresses, followed by the other learned ones.
    pub fn addresses(&self) -> Vec<String> {
        let (given, state) = (&self.0.given, lock(&self.0.state));
        given.iter().chain(state.learned.addresses.iter().filter(|it| !given.contains(it))).cloned().collect()
    }

    /// Configures the clients of a node, of which a cluster may have thousands. They prefer the server that the node's
    /// name selects, and share one HTTP/2 connection for each server and certificate. Heartbeats use that of `tls`.
    /// Call it before the first request.
    pub fn serve_node(&self, name: &str, tls: &ClientTls) {
        lock(&self.0.state).node = Some(Node { name: name.to_owned(), tls: tls.clone() });
    }

    pub(crate) fn is_of_node(&self) -> bool {
        lock(&self.0.state).node.is_some()
    }

    /// Returns the addresses in the order in which a node prefers them, or `None` in other processes.
    pub(crate) fn ranked(&self) -> Option<Vec<String>> {
        let mut addresses = self.addresses();
        let state = lock(&self.0.state);
        let node = &state.node.as_ref()?.name;
        // An address that no server has may be that of a load balancer, and the only way to them.
        let is_direct = self.0.given.iter().all(|it| state.learned.addresses.contains(it));
        let rank = |address: &str| rt::hash::seed(format!("{node} {address}").as_bytes());
        addresses.sort_by_cached_key(|it| (!is_direct && !self.0.given.contains(it), rank(it)));
        Some(addresses)
    }

    /// Returns false for the components of a single server. Any other address may be that of a load balancer.
    pub(crate) fn may_have_several(&self) -> bool {
        !self.0.is_pinned || self.addresses().len() > 1
    }

    pub(crate) fn dialer(&self, address: &str, tls: &ClientTls) -> Dialer {
        lock(&self.0.state).dialer(address, tls)
    }

    /// Returns the learned generation and addresses.
    pub fn learned(&self) -> Learned {
        lock(&self.0.state).learned.clone()
    }

    /// Returns the earlier generation whose response was refused last, if there was one since the previous call.
    pub fn take_refused(&self) -> Option<u64> {
        lock(&self.0.state).refused.take()
    }

    /// Replaces the learned generation and addresses.
    pub fn set(&self, learned: Learned) {
        self.change(|state| state.learned.generation = learned.generation);
        self.set_addresses(learned.addresses);
    }

    /// Replaces the learned addresses.
    pub fn set_addresses(&self, addresses: Vec<String>) {
        self.change(|state| {
            state.learned.addresses = addresses;
            state.address_changes += 1;
        });
    }

    /// Waits until [`learned`](Self::learned) differs from `known`.
    pub fn differs_from(&self, known: Learned) -> BoxFuture<'static, ()> {
        self.until(move |state| state.learned != known)
    }

    /// Completes when a rollback of the cluster is detected after this call: it was restored, or its servers run on
    /// older copies of their data. Anything derived from the versions of objects is then invalid.
    pub fn rewound(&self) -> BoxFuture<'static, ()> {
        let known = lock(&self.0.state).rewinds;
        self.until(move |state| state.rewinds != known)
    }

    /// Keeps the learned addresses current, forever. Polls each server in turn, so that a later generation is found
    /// even while servers of an earlier one are still running.
    pub fn follow(&self, config: ClientConfig) -> BoxFuture<'static, ()> {
        let (servers, client) = (self.clone(), Client::build(config, self, false).with_limits(POLL_TIMEOUT, 1));
        Box::pin(async move {
            loop {
                let known = rt::hash::fnv64(servers.learned().addresses.join(","));
                let asked = client.pool();
                let answer = client.read(format!("/seaworthy/servers?known={known:x}")).await;
                if let Some((endpoint, _)) = asked {
                    client.fail_over(endpoint);
                }
                let pause = match answer {
                    Ok(body) => {
                        // The body is empty if nothing has changed.
                        if let Ok(addresses) = serde_json::from_slice::<Vec<String>>(&body) {
                            tracing::debug!(?addresses, "learned the addresses of the API servers");
                            servers.set_addresses(addresses);
                        }
                        CHANGE_DELAY
                    }
                    Err(error) if matches!(error.code(), 400..500) => REFUSAL_DELAY,
                    Err(_) => FAILURE_DELAY,
                };
                sleep(pause).await;
            }
        })
    }

    /// Completes once a later generation is seen after this call.
    pub(crate) fn restored(&self) -> BoxFuture<'static, ()> {
        let known = lock(&self.0.state).restores;
        self.until(move |state| state.restores != known)
    }

    /// Records that an informer detected a rollback of objects or revisions.
    pub(crate) fn note_rewind(&self) {
        self.change(|state| state.rewinds += 1);
    }

    /// Returns the sender on which all clients report timeouts at `address`. A client that only watches sends no
    /// requests, so it cannot detect a dead server by itself.
    pub(crate) fn silence_of(&self, address: &str) -> Arc<SilenceSender> {
        let silences = &mut lock(&self.0.state).silences;
        silences.retain(|_, sender| Arc::strong_count(sender) > 1);
        Arc::clone(silences.entry(address.to_owned()).or_default())
    }

    /// Returns the monitor of the heartbeats at `address`, and starts it if no other client has.
    pub(crate) fn monitor(&self, address: &str, tls: &ClientTls) -> Arc<Monitor> {
        let mut state = lock(&self.0.state);
        state.monitors.retain(|_, monitor| monitor.strong_count() > 0);
        state.monitors.get(address).and_then(Weak::upgrade).unwrap_or_else(|| {
            let tls = state.node.as_ref().map_or(tls, |node| &node.tls).clone();
            let monitor = Arc::new(Monitor::start(state.dialer(address, &tls)));
            state.monitors.insert(address.to_owned(), Arc::downgrade(&monitor));
            monitor
        })
    }

    pub(crate) fn generation(&self) -> Option<u64> {
        lock(&self.0.state).learned.generation
    }

    pub(crate) fn address_changes(&self) -> u64 {
        lock(&self.0.state).address_changes
    }

    /// Records the generation of a response, and returns whether to accept the response.
    pub(crate) fn accept(&self, generation: u64) -> bool {
        let mut state = lock(&self.0.state);
        match state.learned.generation {
            Some(known) if generation < known => {
                state.refused = Some(generation);
                return false;
            }
            Some(known) if generation == known || self.0.is_pinned => return generation == known,
            Some(_) => {
                sometimes!("client moves to a restored cluster");
                state.restores += 1;
                state.rewinds += 1;
            }
            None => {}
        }
        state.learned.generation = Some(generation);
        self.0.changed.notify_waiters();
        true
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut lock(&self.0.state));
        self.0.changed.notify_waiters();
    }

    fn until(&self, holds: impl Fn(&State) -> bool + Send + 'static) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.0);
        Box::pin(async move {
            loop {
                let changed = shared.changed.notified();
                if holds(&lock(&shared.state)) {
                    return;
                }
                changed.await;
            }
        })
    }
}

impl State {
    fn dialer(&mut self, address: &str, tls: &ClientTls) -> Dialer {
        self.multiplexers.retain(|it| it.strong_count() > 0);
        let existing = self.multiplexers.iter().filter_map(Weak::upgrade).find(|it| it.serves(address, tls));
        let shared = existing.or_else(|| {
            let new = self.node.is_some().then(|| Arc::new(Multiplexer::new(address, tls)))?;
            self.multiplexers.push(Arc::downgrade(&new));
            Some(new)
        });
        Dialer { address: address.to_owned(), tls: tls.clone(), shared }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_spread_over_the_servers_unless_they_were_given_a_load_balancer() {
        let preferred = |given: &str| {
            let mut counts = BTreeMap::<String, u32>::new();
            for node in 0..3_000 {
                let servers = Servers::new(vec![given.to_owned()]);
                servers.set_addresses(["a", "b", "c"].map(String::from).into());
                servers.serve_node(&format!("node-{node}"), &ClientTls::default());
                *counts.entry(servers.ranked().unwrap().remove(0)).or_default() += 1;
            }
            counts
        };
        assert!(preferred("a").values().all(|count| (900..1_100).contains(count)));
        assert_eq!(preferred("balancer")["balancer"], 3_000);
    }

    #[test]
    fn an_earlier_generation_is_never_accepted_again() {
        let servers = Servers::new(Vec::new());
        assert_eq!([3, 3, 0, 7, 3, 7].map(|it| servers.accept(it)), [true, true, false, true, false, true]);
        assert_eq!(lock(&servers.0.state).rewinds, 1);
        assert_eq!([servers.take_refused(), servers.take_refused()], [Some(3), None]);
    }

    #[test]
    fn only_the_pinned_generation_is_accepted() {
        let servers = Servers::pinned(Vec::new());
        servers.set(Learned { generation: Some(3), addresses: Vec::new() });
        assert_eq!([0, 7, 3].map(|it| servers.accept(it)), [false, false, true]);
    }
}
