//! Selects one of several API servers: the last one that worked, until it fails, stops responding or leaves the
//! cluster. A node returns to the server that it prefers, so that nodes spread again after a restart of the servers.

use crate::heartbeat;
use crate::servers::Servers;
use crate::transport::Pool;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rt::time::Instant;
use rt::tls::ClientTls;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Time for which a node stays away from its preferred server. One that has heartbeats may still fail requests.
const RETURN_DELAY: Duration = Duration::from_secs(300);

/// The endpoints of a client.
pub(crate) struct Endpoints {
    tls: ClientTls,
    /// True if the heartbeats of the endpoints are monitored, while there are several.
    monitors: bool,
    /// True if even a node's requests share no connection with other clients.
    is_separate: bool,
    /// The first is in use. Each has a number that is never reused.
    pools: VecDeque<(usize, Arc<Pool>)>,
    next_number: usize,
    /// The value of [`Servers::address_changes`] that `pools` reflects.
    address_changes: Option<u64>,
    /// The address that a node prefers, and when it was last in use.
    preferred: Option<(String, Instant)>,
}

impl Endpoints {
    pub(crate) fn new(tls: ClientTls, monitors: bool) -> Self {
        Self {
            tls,
            monitors,
            is_separate: false,
            pools: VecDeque::new(),
            next_number: 0,
            address_changes: None,
            preferred: None,
        }
    }

    /// Returns endpoints with the same settings, and connections of their own.
    pub(crate) fn separate(&self) -> Self {
        Self { is_separate: true, ..Self::new(self.tls.clone(), self.monitors) }
    }

    /// Returns the endpoint in use.
    pub(crate) fn current(&mut self, servers: &Servers) -> Option<(usize, Arc<Pool>)> {
        let changes = servers.address_changes();
        if self.address_changes.replace(changes) != Some(changes) {
            self.update(servers);
        }
        self.return_to_preferred();
        for _ in 0..self.pools.iter().position(|(_, pool)| !pool.is_silent()).unwrap_or(0) {
            self.pools[0].1.close_idle();
            self.pools.rotate_left(1);
        }
        self.pools.front().cloned()
    }

    pub(crate) fn are_all_silent(&self) -> bool {
        !self.pools.is_empty() && self.pools.iter().all(|(_, pool)| pool.is_silent())
    }

    /// Returns a future that completes when another endpoint than `used` is heard again, if all are silent now. The one
    /// in use may be dead, and a Lease cannot wait for a timeout. Never completes for shared connections.
    pub(crate) fn other_returns(&self, used: usize) -> impl Future<Output = ()> + use<> {
        let is_blind = self.is_separate && self.are_all_silent();
        let others = self.pools.iter().filter(|(number, _)| is_blind && *number != used);
        let receivers = others.filter_map(|(_, pool)| Some(pool.monitor.get()?.subscribe()));
        let mut returns: FuturesUnordered<_> = receivers.map(heartbeat::resumed).collect();
        async move {
            if returns.next().await.is_none() {
                std::future::pending().await
            }
        }
    }

    pub(crate) fn reopen_heartbeats(&self) {
        self.pools.iter().filter_map(|(_, pool)| pool.monitor.get()).for_each(|monitor| monitor.reopen());
    }

    fn return_to_preferred(&mut self) {
        let Some((address, used)) = &mut self.preferred else { return };
        let Some(index) = self.pools.iter().position(|(_, pool)| pool.address() == address) else { return };
        let is_heard = self.pools[index].1.monitor.get().is_some_and(|it| it.is_heard.get());
        if index == 0 || (is_heard && used.elapsed() >= rt::knob("return to a server", RETURN_DELAY, RETURN_DELAY / 10))
        {
            self.pools.rotate_left(index);
            *used = Instant::now();
        }
    }

    fn update(&mut self, servers: &Servers) {
        let ranked = servers.ranked();
        self.preferred = ranked.iter().flatten().next().map(|address| (address.clone(), Instant::now()));
        let addresses = ranked.unwrap_or_else(|| servers.addresses());
        self.pools.retain(|(_, pool)| addresses.iter().any(|address| address == pool.address()));
        for address in addresses {
            if self.pools.iter().all(|(_, pool)| pool.address() != address) {
                let mut dialer = servers.dialer(&address, &self.tls);
                dialer.shared.take_if(|_| self.is_separate);
                let pool = Pool::new(dialer, servers.silence_of(&address));
                self.pools.push_back((self.next_number, Arc::new(pool)));
                self.next_number += 1;
            }
        }
        for (_, pool) in self.pools.iter().filter(|_| self.monitors && self.pools.len() > 1) {
            pool.monitor.get_or_init(|| servers.monitor(pool.address(), &self.tls));
        }
    }

    /// Records that `endpoint` failed, and switches to the next. If many requests fail on it together, only the first
    /// one switches, so that the next endpoint is not skipped.
    pub(crate) fn failed(&mut self, endpoint: usize) {
        if self.pools.front().is_some_and(|(current, _)| *current == endpoint) {
            self.pools.rotate_left(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is an address. A step is the number of an endpoint that fails, or the addresses that are learned.
    fn check(given: &str, steps: &str, expected: &str) {
        let addresses = |letters: &str| letters.chars().map(String::from).collect();
        let (servers, mut endpoints) = (Servers::new(addresses(given)), Endpoints::new(ClientTls::default(), false));
        for step in steps.split_whitespace() {
            endpoints.current(&servers);
            match step.parse() {
                Ok(endpoint) => endpoints.failed(endpoint),
                Err(_) => servers.set_addresses(addresses(step)),
            }
        }
        assert_eq!(endpoints.current(&servers).unwrap().1.address(), expected);
    }

    #[test]
    fn stays_until_the_current_one_fails() {
        check("abc", "", "a");
        check("abc", "1 2 1", "a");
    }

    #[test]
    fn concurrent_failures_switch_endpoints_once() {
        check("abc", "0 0 0", "b");
    }

    #[test]
    fn wraps_around() {
        check("abc", "0 1 2", "a");
        check("a", "0 0", "a");
    }

    #[test]
    fn learned_addresses_are_replaced_and_configured_ones_kept() {
        check("a", "bc", "a");
        check("a", "bc 0 bcd", "b");
        check("a", "bc 0 cd 1", "c");
        check("a", "bc 0 c 2", "a");
    }
}
