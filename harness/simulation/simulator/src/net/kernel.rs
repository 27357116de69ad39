//! Network settings of a host's kernel and resolver: added addresses, connection redirects, added names, and the packet
//! filter for its pods.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

use crate::Ns;
use rt::net::{Filter, Names, Protocol, Redirects};
use rt::random::Random;

use super::Network;

/// Settings of one host.
pub(super) struct Kernel {
    /// Addresses in addition to the host's own.
    addresses: BTreeSet<IpAddr>,
    redirects: Redirects,
    names: Names,
    filter: Filter,
    /// Destination last chosen for each redirected address with affinity, and the time until which that choice holds.
    chosen: BTreeMap<SocketAddr, (SocketAddr, Ns)>,
    random: Random,
}

/// A snapshot of the added addresses and the packet filter of a host's kernel.
#[derive(Clone, Debug)]
pub struct KernelSettings {
    /// Addresses in addition to the host's own.
    pub addresses: BTreeSet<IpAddr>,
    pub filter: Filter,
}

/// Destination of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    To(SocketAddr),
    /// The connection is refused.
    Refused,
}

impl Kernel {
    pub(super) fn new(random: Random) -> Self {
        Kernel {
            addresses: BTreeSet::new(),
            redirects: Redirects::default(),
            names: Names::default(),
            filter: Filter::default(),
            chosen: BTreeMap::new(),
            random,
        }
    }

    fn route(&mut self, to: SocketAddr, now: Ns) -> Route {
        let Some(backends) = self.redirects.0.get(&to) else { return Route::To(to) };
        if backends.to.is_empty() {
            return Route::Refused;
        }
        let Some(affinity) = backends.affinity else {
            return Route::To(backends.to[self.random.below(backends.to.len() as u64) as usize]);
        };
        let held = self.chosen.get(&to).filter(|(chosen, until)| now < *until && backends.to.contains(chosen));
        let chosen = match held {
            Some((chosen, _)) => *chosen,
            None => backends.to[self.random.below(backends.to.len() as u64) as usize],
        };
        self.chosen.insert(to, (chosen, now.saturating_add(affinity.as_nanos() as Ns)));
        Route::To(chosen)
    }
}

impl Network {
    pub(crate) fn add_address(&mut self, host: u32, address: IpAddr) -> io::Result<()> {
        match self.by_address.get(&address).copied() {
            Some(other) if other == host => return Ok(()),
            Some(other) => {
                let other = &mut self.hosts[other as usize];
                if other.powered || !other.kernel.addresses.remove(&address) {
                    return Err(ErrorKind::AddrInUse.into());
                }
            }
            None => {}
        }
        self.by_address.insert(address, host);
        self.hosts[host as usize].kernel.addresses.insert(address);
        Ok(())
    }

    pub(crate) fn remove_address(&mut self, host: u32, address: IpAddr) {
        if !self.hosts[host as usize].kernel.addresses.remove(&address) {
            return;
        }
        self.by_address.remove(&address);
        let now = self.now();
        let listeners = &mut self.hosts[host as usize].listeners;
        let ended: Vec<SocketAddr> = listeners.keys().filter(|at| at.ip() == address).copied().collect();
        let backlogs: Vec<_> = ended.iter().filter_map(|at| listeners.remove(at)).collect();
        for backlog in backlogs {
            self.close_backlog(backlog, now);
        }
    }

    pub(crate) fn set_redirects(&mut self, host: u32, redirects: Redirects) {
        let kernel = &mut self.hosts[host as usize].kernel;
        kernel.chosen.retain(|at, _| redirects.0.contains_key(at));
        kernel.redirects = redirects;
    }

    pub(crate) fn set_names(&mut self, host: u32, names: Names) {
        self.hosts[host as usize].kernel.names = names;
    }

    pub(crate) fn set_filter(&mut self, host: u32, filter: Filter) {
        self.hosts[host as usize].kernel.filter = filter;
    }

    pub(crate) fn redirects(&self, host: u32) -> Redirects {
        self.hosts[host as usize].kernel.redirects.clone()
    }

    pub(crate) fn settings(&self, host: u32) -> KernelSettings {
        let Kernel { addresses, filter, .. } = &self.hosts[host as usize].kernel;
        KernelSettings { addresses: addresses.clone(), filter: filter.clone() }
    }

    /// Returns whether the filters at both ends let a connection from `peer` reach the address `at` of `host`. A host
    /// always reaches its own pods.
    pub(super) fn accepts(&self, host: u32, at: SocketAddr, peer: (u32, IpAddr)) -> bool {
        let filter = |host: u32| &self.hosts[host as usize].kernel.filter;
        let is_exempt = peer.1 == self.hosts[host as usize].address || self.lies.filters_are_ignored;
        is_exempt
            || (filter(peer.0).may_connect(peer.1, at.ip(), Protocol::Tcp, at.port())
                && filter(host).accepts(at.ip(), peer.1, Protocol::Tcp, at.port()))
    }

    /// Returns the destination of a connection from `host` to `to`.
    pub(super) fn route(&mut self, host: u32, to: SocketAddr) -> Route {
        if self.lies.redirects_are_ignored {
            return Route::To(to);
        }
        let now = self.now();
        self.hosts[host as usize].kernel.route(to, now)
    }

    /// Looks up `name` among the names added on `host`. Rotates the addresses at random, as name servers do.
    pub(super) fn added_name(&mut self, host: u32, name: &str) -> Option<Vec<IpAddr>> {
        let kernel = &mut self.hosts[host as usize].kernel;
        let mut addresses = kernel.names.find(name)?.to_vec();
        if addresses.len() > 1 {
            let first = kernel.random.below(addresses.len() as u64);
            addresses.rotate_left(first as usize);
        }
        Some(addresses)
    }

    /// Returns whether a listener of `host` may bind this address.
    pub(super) fn can_bind(&self, host: u32, address: IpAddr) -> bool {
        let host = &self.hosts[host as usize];
        address == host.address || address.is_loopback() || host.kernel.addresses.contains(&address)
    }

    /// Returns the address that a socket of `host` gets for `address`. Only a host that itself is on loopback keeps
    /// loopback addresses apart; on others they all stand for the host's address.
    pub(super) fn bound_ip(&self, host: u32, address: IpAddr) -> IpAddr {
        let ours = self.hosts[host as usize].address;
        if address.is_unspecified() || (address.is_loopback() && !ours.is_loopback()) { ours } else { address }
    }

    /// Clears the settings of a host's kernel and resolver when it boots.
    pub(super) fn clear_settings(&mut self, host: u32) {
        if self.lies.what_a_kernel_was_told_outlives_a_reboot {
            return;
        }
        let kernel = &mut self.hosts[host as usize].kernel;
        (kernel.redirects, kernel.names, kernel.filter, kernel.chosen) = Default::default();
        for address in std::mem::take(&mut kernel.addresses) {
            self.by_address.remove(&address);
        }
    }
}
