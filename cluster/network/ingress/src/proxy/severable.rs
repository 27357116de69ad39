//! A connection to a pod that fails as soon as the pod's node is avoided. The kernel would wait for minutes.

use rt::net::Duplex;
use rt::task::BoxFuture;
use rt::watch;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct Severable {
    stream: Box<dyn Duplex>,
    /// `None` once it has completed.
    severed: Option<BoxFuture<'static, ()>>,
}

impl Severable {
    /// Wraps a stream that one task reads and writes. It fails once `is_lost` is true.
    pub(super) fn new(stream: Box<dyn Duplex>, mut is_lost: watch::Receiver<bool>) -> Self {
        let severed = async move {
            if is_lost.wait_for(|is_lost| *is_lost).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        Self { stream, severed: Some(Box::pin(severed)) }
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut Box<dyn Duplex>>> {
        self.severed.take_if(|severed| severed.as_mut().poll(context).is_ready());
        match self.severed {
            Some(_) => Ok(Pin::new(&mut self.stream)),
            None => Err(io::Error::new(io::ErrorKind::HostUnreachable, "the pod's node does not respond")),
        }
    }
}

impl AsyncRead for Severable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Severable {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(context)?.poll_shutdown(context)
    }
}
