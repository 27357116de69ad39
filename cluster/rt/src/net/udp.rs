//! Datagrams: each arrives whole or not at all, possibly out of order or twice.

use crate::backend;
use std::io;
use std::net::SocketAddr;

/// A UDP socket. Dropping it closes it.
pub struct UdpSocket(Box<dyn backend::UdpSocket>);

impl UdpSocket {
    /// Binds `address`, `ip:port` or `host:port`; port 0 selects any free port.
    ///
    /// # Errors
    /// `AddrInUse`; `AddrNotAvailable` if the address is not this host's; `InvalidInput` if `address` is malformed;
    /// `Unsupported` in simulator B.
    pub async fn bind(address: &str) -> io::Result<UdpSocket> {
        backend::current().bind_udp(address).await.map(UdpSocket)
    }

    /// Binds `address`, or shares the socket that one of the processes `owners` has there, as
    /// [`TcpListener::bind_or_share`](super::TcpListener::bind_or_share) does.
    ///
    /// # Errors
    /// Those of [`bind`](Self::bind).
    pub async fn bind_or_share(address: SocketAddr, owners: &[u32]) -> io::Result<UdpSocket> {
        let shared = super::first_shared(owners, |pid| backend::current().share_udp(address, pid));
        match shared {
            Some(socket) => Ok(UdpSocket(socket)),
            None => Self::bind(&address.to_string()).await,
        }
    }

    /// Sets `address` as the peer: [`send`](Self::send) sends to it, and datagrams from elsewhere are dropped.
    ///
    /// # Errors
    /// `InvalidInput` if `address` is malformed, others if the name is not known.
    pub async fn connect(&self, address: &str) -> io::Result<()> {
        self.0.connect(address).await
    }

    /// Sends `datagram` to the peer that [`connect`](Self::connect) set.
    ///
    /// # Errors
    /// `NotConnected`, and those of [`send_to`](Self::send_to).
    pub async fn send(&self, datagram: &[u8]) -> io::Result<usize> {
        self.0.send(datagram).await
    }

    /// Sends `datagram` to `to`. Success does not mean that it arrives.
    ///
    /// # Errors
    /// If it is longer than 65507 bytes. On a real machine also the errors of earlier datagrams, such as
    /// `ConnectionRefused`.
    pub async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        self.0.send_to(datagram, to).await
    }

    /// Waits for the next datagram and copies as much of it as fits into `buffer`; the rest is lost.
    ///
    /// # Errors
    /// On a real machine, the errors of datagrams sent earlier, such as `ConnectionRefused`: continue receiving.
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.recv_from(buffer).await
    }

    /// Returns the local address.
    ///
    /// # Errors
    /// If the socket no longer exists.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
