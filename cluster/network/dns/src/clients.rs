//! Limits the TCP connections of each client, so that one pod cannot exhaust them.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

/// Maximum number of connections per address. Clients use TCP only for large answers, with one connection per lookup.
const MAX_PER_CLIENT: usize = 64;

/// The open connections by the address of their client, oldest first, each with a number.
pub(crate) struct Clients<T> {
    open: BTreeMap<IpAddr, VecDeque<(u64, T)>>,
    next: u64,
}

impl<T> Clients<T> {
    pub(crate) fn new() -> Self {
        Self { open: BTreeMap::new(), next: 0 }
    }

    /// Adds a connection. Returns its number, and the client's oldest one if that has to be closed to make room. So a
    /// client that leaks connections still gets answers.
    pub(crate) fn add(&mut self, client: IpAddr, connection: T) -> (u64, Option<T>) {
        self.next += 1;
        let own = self.open.entry(client).or_default();
        own.push_back((self.next, connection));
        let oldest = if own.len() > MAX_PER_CLIENT { own.pop_front() } else { None };
        (self.next, oldest.map(|(_, connection)| connection))
    }

    pub(crate) fn remove(&mut self, client: IpAddr, number: u64) {
        let Some(own) = self.open.get_mut(&client) else { return };
        own.retain(|(other, _)| *other != number);
        if own.is_empty() {
            self.open.remove(&client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_displaces_only_its_own_connections() {
        let (mut clients, quiet, greedy) = (Clients::new(), [10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let (number, _) = clients.add(quiet, 1000);
        let closed: Vec<usize> = (0..MAX_PER_CLIENT + 2).filter_map(|index| clients.add(greedy, index).1).collect();
        assert_eq!(closed, [0, 1]);
        clients.remove(quiet, number);
        assert_eq!(clients.open.len(), 1);
    }
}
