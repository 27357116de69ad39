//! Simulated datagrams: they use the same links as streams, and are never retransmitted.
//!
//! - A cut or lossy link loses them, and a held one keeps them. Losing any packet of a long datagram loses the whole
//!   datagram.
//! - Datagrams that do not fit into the buffer of a slow receiver are lost.
//! - The sender gets no error if no socket is bound, and redirects of a service proxy do not apply.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use crate::Ns;
use crate::context::NodeContext;
use async_trait::async_trait;
use rt::backend;
use rt::lock;

use super::event::{Event, Kind, Packet};
use super::link::Passage;
use super::{Network, resolver};

/// Maximum size of an IPv4 datagram.
const DATAGRAM_BYTES: usize = 65_507;
/// Size of a receive buffer: Linux' net.core.rmem_default.
const BUFFER_BYTES: usize = 212_992;
/// Overhead of each datagram in the receive buffer, in addition to its bytes.
const OVERHEAD_BYTES: usize = 512;
const EMSGSIZE: i32 = 90;

/// Key of a socket: its host, the epoch of the host, its address.
type Key = (u32, u32, SocketAddr);

/// All sockets, and the datagrams on their way to them.
#[derive(Default)]
pub(super) struct Datagrams {
    inboxes: BTreeMap<Key, Inbox>,
    flying: BTreeMap<u32, Datagram>,
    last: u32,
}

/// Receive buffer of one socket.
#[derive(Default)]
struct Inbox {
    /// The only address from which it accepts datagrams, if it is connected.
    peer: Option<SocketAddr>,
    queue: VecDeque<(Vec<u8>, SocketAddr)>,
    bytes: usize,
    reader: Option<Waker>,
}

struct Datagram {
    bytes: Vec<u8>,
    from: SocketAddr,
    to: SocketAddr,
    link: u32,
}

pub(crate) struct Socket {
    network: Arc<Mutex<Network>>,
    key: Key,
}

impl Datagrams {
    /// Clears all state, and returns the wakers for the caller to drop without holding a lock.
    pub(super) fn clear(&mut self) -> Vec<Waker> {
        self.flying.clear();
        std::mem::take(&mut self.inboxes).into_values().filter_map(|inbox| inbox.reader).collect()
    }
}

impl Network {
    fn open_udp(&mut self, host: u32, at: SocketAddr) -> io::Result<Key> {
        let ip = self.bound_ip(host, at.ip());
        if !self.can_bind(host, ip) {
            return Err(ErrorKind::AddrNotAvailable.into());
        }
        let epoch = self.hosts[host as usize].epoch;
        let mut key = (host, epoch, SocketAddr::new(ip, at.port()));
        while at.port() == 0 && (key.2.port() == 0 || self.datagrams.inboxes.contains_key(&key)) {
            key.2.set_port(self.free_port(host));
        }
        if self.datagrams.inboxes.contains_key(&key) {
            return Err(ErrorKind::AddrInUse.into());
        }
        self.datagrams.inboxes.insert(key, Inbox::default());
        Ok(key)
    }

    fn send_datagram(&mut self, (host, epoch, from): Key, to: SocketAddr, bytes: &[u8]) {
        let Some(there) = self.host_at(host, to.ip()).filter(|_| self.hosts[host as usize].epoch == epoch) else {
            return;
        };
        let to =
            if to.ip().is_loopback() && !from.ip().is_loopback() { SocketAddr::new(from.ip(), to.port()) } else { to };
        let link = self.link(host, there);
        self.datagrams.last = self.datagrams.last.wrapping_add(1);
        let number = self.datagrams.last;
        self.datagrams.flying.insert(number, Datagram { bytes: bytes.to_vec(), from, to, link });
        self.stats.bytes += bytes.len() as u64;
        let now = self.now();
        self.offer_datagram(number, now);
    }

    /// Sends a datagram on its link.
    pub(super) fn offer_datagram(&mut self, number: u32, now: Ns) {
        let Some((link, length)) = self.datagrams.flying.get(&number).map(|it| (it.link, it.bytes.len())) else {
            return;
        };
        match self.offer(link, length, now) {
            Passage::Arrives { at, bytes } if bytes == length => {
                self.agenda
                    .at(at, Event { kind: Kind::Datagram, side: 0, connection: number, generation: 0, timer: 0 });
            }
            Passage::Arrives { .. } | Passage::Lost => self.lose_datagram(number),
            Passage::Held => self.keep_datagram(link, number),
        }
    }

    fn keep_datagram(&mut self, link: u32, number: u32) {
        if let Some(held) = &mut self.links[link as usize].held {
            held.push(Packet { kind: Kind::Datagram, connection: number, generation: 0, side: 0 });
        }
    }

    fn lose_datagram(&mut self, number: u32) {
        self.datagrams.flying.remove(&number);
        self.stats.lost += 1;
    }

    /// Handles a datagram that leaves its link.
    pub(super) fn on_datagram(&mut self, number: u32) {
        let Some(link) = self.datagrams.flying.get(&number).map(|it| it.link) else {
            return;
        };
        let host = self.links[link as usize].to;
        if self.severed(link) || !self.hosts[host as usize].powered {
            return self.lose_datagram(number);
        }
        if self.links[link as usize].held.is_some() {
            return self.keep_datagram(link, number);
        }
        let epoch = self.hosts[host as usize].epoch;
        let Some(datagram) = self.datagrams.flying.remove(&number) else {
            return;
        };
        let Some(inbox) = self.datagrams.inboxes.get_mut(&(host, epoch, datagram.to)) else {
            return;
        };
        let size = datagram.bytes.len() + OVERHEAD_BYTES;
        if inbox.peer.is_some_and(|peer| peer != datagram.from) || inbox.bytes + size > BUFFER_BYTES {
            return;
        }
        inbox.bytes += size;
        inbox.queue.push_back((datagram.bytes, datagram.from));
        super::connection::wake(&mut inbox.reader);
    }
}

impl Socket {
    pub(crate) async fn bind(node: &Arc<NodeContext>, address: &str) -> io::Result<Socket> {
        let at = first(node, address).await?;
        let network = node.world.shared_network();
        let key = lock(&network).open_udp(node.host.0, at)?;
        Ok(Socket { network, key })
    }

    fn transmit(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        if datagram.len() > DATAGRAM_BYTES {
            return Err(io::Error::from_raw_os_error(EMSGSIZE));
        }
        lock(&self.network).send_datagram(self.key, to, datagram);
        Ok(datagram.len())
    }
}

#[async_trait]
impl backend::UdpSocket for Socket {
    async fn connect(&self, address: &str) -> io::Result<()> {
        let node = crate::context::current().ok_or(ErrorKind::Unsupported)?;
        let mut peer = first(&node, address).await?;
        if peer.ip().is_loopback() && !self.key.2.ip().is_loopback() {
            peer.set_ip(self.key.2.ip());
        }
        if let Some(inbox) = lock(&self.network).datagrams.inboxes.get_mut(&self.key) {
            inbox.peer = Some(peer);
        }
        Ok(())
    }

    async fn send(&self, datagram: &[u8]) -> io::Result<usize> {
        let peer = lock(&self.network).datagrams.inboxes.get(&self.key).and_then(|inbox| inbox.peer);
        self.transmit(datagram, peer.ok_or(ErrorKind::NotConnected)?)
    }

    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        self.transmit(datagram, to)
    }

    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        poll_fn(|cx| {
            let mut network = lock(&self.network);
            // The simulation is shutting down.
            let Some(inbox) = network.datagrams.inboxes.get_mut(&self.key) else {
                return Poll::Pending;
            };
            let Some((datagram, from)) = inbox.queue.pop_front() else {
                super::stream::park(&mut inbox.reader, cx);
                return Poll::Pending;
            };
            inbox.bytes -= datagram.len() + OVERHEAD_BYTES;
            let length = datagram.len().min(buffer.len());
            buffer[..length].copy_from_slice(&datagram[..length]);
            Poll::Ready(Ok((length, from)))
        })
        .await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.key.2)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let inbox = lock(&self.network).datagrams.inboxes.remove(&self.key);
        // Dropped without the lock, because its waker may be the last reference to its task.
        drop(inbox);
    }
}

async fn first(node: &Arc<NodeContext>, address: &str) -> io::Result<SocketAddr> {
    resolver::lookup(node, address).await?.first().copied().ok_or_else(|| ErrorKind::NotFound.into())
}
