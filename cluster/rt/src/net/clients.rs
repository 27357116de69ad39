//! The open connections of a server, with a limit that no single client address can exhaust.
//!
//! **Invariant:** no address takes all connections of an API server or agent
//! (`one_address_cannot_block_other_clients`).

use crate::task::AbortOnDrop;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Minimum number of connections at which finished tasks are pruned.
const PRUNE_THRESHOLD: usize = 64;

/// The tasks that serve connections, by client address. Dropping it aborts them all.
///
/// Opening a connection needs no credentials, so at the limit a new connection evicts one from the address that has the
/// most.
pub struct Clients {
    limit: usize,
    /// The tasks of each address, oldest first.
    tasks: BTreeMap<IpAddr, Vec<AbortOnDrop<()>>>,
    count: usize,
    /// Count at which finished tasks are pruned.
    prune_at: usize,
}

impl Clients {
    /// Creates an empty set for at most `limit` connections.
    pub fn new(limit: usize) -> Self {
        Self { limit, tasks: BTreeMap::new(), count: 0, prune_at: 0 }
    }

    /// Starts the task of a new connection with `serve`, unless the limit is reached and no other address has enough
    /// connections to evict one. Returns the address that lost a connection to the limit, if any: `client` itself if it
    /// was refused.
    pub fn admit(&mut self, client: IpAddr, serve: impl FnOnce() -> AbortOnDrop<()>) -> Option<IpAddr> {
        if self.count >= self.prune_at {
            self.prune();
        }
        let mut loser = None;
        if self.count >= self.limit {
            let own = self.tasks.get(&client).map_or(0, Vec::len);
            let largest = self.tasks.iter_mut().max_by_key(|(_, tasks)| tasks.len());
            let Some((address, tasks)) = largest.filter(|(_, tasks)| tasks.len() > own + 1) else {
                return Some(client);
            };
            // Evict the newest, since older connections are more likely to be active watches and terminals.
            tasks.pop();
            self.count -= 1;
            loser = Some(*address);
        }
        self.tasks.entry(client).or_default().push(serve());
        self.count += 1;
        loser
    }

    /// Waits until all connections have closed.
    pub async fn ended(self) {
        for task in self.tasks.into_values().flatten() {
            // A panic has been reported where it happened.
            let _ = task.await;
        }
    }

    fn prune(&mut self) {
        self.tasks.retain(|_, tasks| {
            tasks.retain(|task| !task.is_finished());
            !tasks.is_empty()
        });
        self.count = self.tasks.values().map(Vec::len).sum();
        // The next cleanup comes when the count has doubled, which keeps the average cost low.
        self.prune_at = (self.count * 2).max(PRUNE_THRESHOLD).min(self.limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::{block_on, spawn, yield_now};

    /// Admits one long-lived connection per digit, from the address with that last digit. Returns the address that lost
    /// a connection at each step.
    fn evictions(clients: &mut Clients, arrivals: &str) -> String {
        let admit = |digit| {
            let stay = || spawn("connection", std::future::pending()).abort_on_drop();
            let loser = clients.admit([10, 0, 0, digit - b'0'].into(), stay);
            loser.map_or("-".to_owned(), |address| address.to_string().replace("10.0.0.", ""))
        };
        arrivals.bytes().map(admit).collect()
    }

    #[test]
    fn one_address_cannot_block_other_clients() {
        block_on(async {
            assert_eq!(evictions(&mut Clients::new(4), "111112221"), "----11121");
            assert_eq!(evictions(&mut Clients::new(2), "1231"), "--31");
        });
    }

    #[test]
    fn closed_connections_do_not_count_toward_the_limit() {
        block_on(async {
            let mut clients = Clients::new(1);
            clients.admit([10, 0, 0, 1].into(), || spawn("connection", async {}).abort_on_drop());
            while !clients.tasks.values().flatten().all(AbortOnDrop::is_finished) {
                yield_now().await;
            }
            assert_eq!(evictions(&mut clients, "11"), "-1");
        });
    }
}
