//! The network of simulator B: turmoil's streams, with the simulation's addresses and names.
//!
//! [`crate::turmoil`] documents the behaviour of links. Unlike in Linux' TCP, connections are refused at once,
//! whatever the link's delay, and the window counts writes, not bytes.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ::turmoil::net::{self, TcpStream};
use async_trait::async_trait;
use rt::backend;
use rt::net::{OwnedReadHalf, OwnedWriteHalf};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::TcpConfig;
use crate::context::NodeContext;

pub(crate) async fn connect(to: SocketAddr) -> io::Result<Stream> {
    let limit = TcpConfig::default().connect_limit;
    tokio::time::timeout(limit, TcpStream::connect(to)).await.map_err(|_| ErrorKind::TimedOut)?.map(Stream)
}

pub(crate) struct Stream(TcpStream);

impl backend::Stream for Stream {
    fn into_split(self: Box<Self>) -> (OwnedReadHalf, OwnedWriteHalf) {
        let (read, write) = self.0.into_split();
        (Box::new(read), Box::new(write))
    }
}

impl backend::TcpStream for Stream {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr()
    }

    fn set_nodelay(&self, _: bool) -> io::Result<()> {
        Ok(())
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

pub(crate) struct Listener {
    listener: net::TcpListener,
    /// Requested address, with the port that was assigned.
    address: SocketAddr,
}

impl Listener {
    pub(crate) async fn bind(node: &Arc<NodeContext>, address: &str) -> io::Result<Listener> {
        let mut address = resolve(node, address).await?;
        let own = node.world.address(node.host);
        // turmoil accepts a host's own address only in this form.
        let at = match address.ip() {
            ip if ip == own => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            ip => ip,
        };
        let listener = net::TcpListener::bind(SocketAddr::new(at, address.port())).await?;
        address.set_port(listener.local_addr()?.port());
        Ok(Listener { listener, address })
    }
}

#[async_trait]
impl backend::TcpListener for Listener {
    async fn accept(&self) -> io::Result<(Box<dyn backend::TcpStream>, SocketAddr)> {
        let (stream, from) = self.listener.accept().await?;
        Ok((Box::new(Stream(stream)), from))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

/// Resolves a name to its only address.
async fn resolve(node: &Arc<NodeContext>, address: &str) -> io::Result<SocketAddr> {
    super::lookup(node, address).await?.first().copied().ok_or_else(|| ErrorKind::NotFound.into())
}
