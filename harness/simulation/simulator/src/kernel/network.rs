//! The simulated kernel's network configuration. Settings are only recorded.

use super::{Agent, errno};
use linux::network::links::{Change, Entry, Interface, Links, Tunnel};
use linux::network::{Addresses, Connection, Network, Protocol, Range, Setting};
use rt::task::BoxFuture;
use std::io::{self, ErrorKind};
use std::net::IpAddr;

impl Network for Agent {
    fn addresses(&self) -> BoxFuture<'_, io::Result<Addresses>> {
        Box::pin(async move { Ok(self.state().config.addresses.clone()) })
    }

    fn set(&self, setting: Setting, value: u32) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.state().settings.insert(setting, value);
            Ok(())
        })
    }

    fn allow_forwarding(&self, range: Range) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.state().forwarded.insert(range);
            Ok(())
        })
    }

    fn disallow_forwarding(&self, range: Range) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.state().forwarded.remove(&range);
            Ok(())
        })
    }

    fn links<'a>(&'a self, tunnel: &'a str) -> BoxFuture<'a, io::Result<Links>> {
        Box::pin(async move {
            let mut links = self.state().links.clone();
            links.entries.retain(|it| matches!(it, Entry::Route(_)) || it.interface() == Some(tunnel));
            Ok(links)
        })
    }

    fn change_links<'a>(&'a self, changes: &'a [Change]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let links = &mut self.state().links;
            changes.iter().map(|change| make(links, change)).fold(Ok(()), Result::and)
        })
    }

    fn answer_for(&self, address: IpAddr, wanted: bool) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let mut state = self.state();
            if wanted {
                state.answered.insert(address);
            } else {
                state.answered.remove(&address);
            }
            Ok(())
        })
    }

    fn keep_advertised_routes(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn set_table<'a>(&'a self, name: &'a str, rules: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            self.state().tables.insert(name.to_owned(), rules.to_owned());
            Ok(())
        })
    }

    fn change_table<'a>(&'a self, name: &'a str, script: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut state = self.state();
            let table = state.tables.get_mut(name).ok_or(ErrorKind::NotFound)?;
            table.push_str(script);
            Ok(())
        })
    }

    /// Reports one rule for every chain of a non-empty table.
    fn count_rules<'a>(&'a self, name: &'a str, _chain: &'a str) -> BoxFuture<'a, io::Result<Option<u32>>> {
        Box::pin(async move { Ok(self.state().tables.get(name).map(|rules| u32::from(!rules.is_empty()))) })
    }

    fn table<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Option<String>>> {
        Box::pin(async move { Ok(self.state().tables.get(name).cloned()) })
    }

    fn remove_table<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            self.state().tables.remove(name);
            Ok(())
        })
    }

    /// Returns none: the simulated network redirects connections by itself.
    fn connections(&self, _protocol: Protocol) -> BoxFuture<'_, io::Result<Vec<Connection>>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn forget_connections(&self, _connections: Vec<Connection>) -> BoxFuture<'_, io::Result<usize>> {
        Box::pin(async { Ok(0) })
    }
}

fn make(links: &mut Links, change: &Change) -> io::Result<()> {
    let has = |name: &str| links.interfaces.iter().any(|it| it.name == name);
    match change {
        Change::Set(Entry::Tunnel(Tunnel { name, .. })) if has(name) => return errno(super::EEXIST),
        Change::Set(Entry::Tunnel(Tunnel { name, is_up, mtu, .. })) => {
            let (name, is_up, mtu) = (name.clone(), *is_up, *mtu);
            links.interfaces.push(Interface { name, is_up, mtu, addresses: Vec::new() });
        }
        Change::Set(entry) if entry.interface().is_some_and(|name| !has(name)) => return errno(super::ENODEV),
        Change::Remove(entry) if !links.entries.contains(entry) => return errno(super::ENOENT),
        Change::Remove(Entry::Tunnel(Tunnel { name, .. })) => {
            links.interfaces.retain(|it| it.name != *name);
            links.entries.retain(|it| it.interface() != Some(name));
        }
        Change::Set(_) | Change::Remove(_) => {}
    }
    match change {
        Change::Set(entry) => {
            links.entries.retain(|it| !entry.replaces(it));
            links.entries.insert(entry.clone());
        }
        Change::Remove(entry) => {
            links.entries.remove(entry);
        }
    }
    Ok(())
}
