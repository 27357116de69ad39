//! The open connections of a server, within a limit that no address can use up alone.

use crate::task::AbortOnDrop;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Number of connections below which those that have ended are not looked for.
const TIDY_FROM: usize = 64;

/// The tasks that serve connections, by the address of their client. Dropping it ends them all.
///
/// Anybody can open connections without credentials. So at the limit, a new one takes its place from the address that has the
/// most.
pub struct Clients {
    limit: usize,
    /// The tasks of each address, oldest first.
    tasks: BTreeMap<IpAddr, Vec<AbortOnDrop<()>>>,
    count: usize,
    /// Count at which tasks that have ended are removed.
    tidy_at: usize,
}

impl Clients {
    /// Creates an empty set for at most `limit` connections.
    pub fn new(limit: usize) -> Self {
        Self { limit, tasks: BTreeMap::new(), count: 0, tidy_at: 0 }
    }

    /// Starts the task of a new connection with `serve`, unless the limit is reached and no other address has more to spare.
    /// Returns the address that lost a connection to the limit, if any: `client` itself if it was refused.
    pub fn admit(&mut self, client: IpAddr, serve: impl FnOnce() -> AbortOnDrop<()>) -> Option<IpAddr> {
        if self.count >= self.tidy_at {
            self.tidy();
        }
        let mut loser = None;
        if self.count >= self.limit {
            let own = self.tasks.get(&client).map_or(0, Vec::len);
            let largest = self.tasks.iter_mut().max_by_key(|(_, tasks)| tasks.len());
            let Some((address, tasks)) = largest.filter(|(_, tasks)| tasks.len() > own + 1) else {
                return Some(client);
            };
            // The newest goes, since older ones at that address are more likely to be watches and terminals in use.
            tasks.pop();
            self.count -= 1;
            loser = Some(*address);
        }
        self.tasks.entry(client).or_default().push(serve());
        self.count += 1;
        loser
    }

    /// Waits until all connections have ended.
    pub async fn ended(self) {
        for task in self.tasks.into_values().flatten() {
            // A panic has been reported where it happened.
            let _ = task.await;
        }
    }

    fn tidy(&mut self) {
        self.tasks.retain(|_, tasks| {
            tasks.retain(|task| !task.is_finished());
            !tasks.is_empty()
        });
        self.count = self.tasks.values().map(Vec::len).sum();
        // The next cleanup comes when the count has doubled, which keeps the average cost low.
        self.tidy_at = (self.count * 2).max(TIDY_FROM).min(self.limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::{block_on, spawn, yield_now};

    /// Admits a connection that stays open for each digit, from the address that ends in it. Shows who lost one each time.
    fn losers(clients: &mut Clients, arrivals: &str) -> String {
        let admit = |digit| {
            let stay = || spawn("connection", std::future::pending()).abort_on_drop();
            let loser = clients.admit([10, 0, 0, digit - b'0'].into(), stay);
            loser.map_or("-".to_owned(), |address| address.to_string().replace("10.0.0.", ""))
        };
        arrivals.bytes().map(admit).collect()
    }

    #[test]
    fn no_address_keeps_others_from_connecting() {
        block_on(async {
            assert_eq!(losers(&mut Clients::new(4), "111112221"), "----11121");
            assert_eq!(losers(&mut Clients::new(2), "1231"), "--31");
        });
    }

    #[test]
    fn connections_that_have_ended_take_no_place() {
        block_on(async {
            let mut clients = Clients::new(1);
            clients.admit([10, 0, 0, 1].into(), || spawn("connection", async {}).abort_on_drop());
            while !clients.tasks.values().flatten().all(AbortOnDrop::is_finished) {
                yield_now().await;
            }
            assert_eq!(losers(&mut clients, "11"), "-1");
        });
    }
}
