//! The guards of reads and writes on connections, which are polled instead of awaited.

use super::errors::{ECONNRESET, EHOSTUNREACH, ENOBUFS, EPIPE, ETIMEDOUT};
use super::{Guarded, Hit, Operation, hit};
use rt::backend::{Stream, Timer};
use rt::net::{OwnedReadHalf, OwnedWriteHalf};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) const READ: Operation =
    Operation { name: "stream.read", errors: &[ECONNRESET, ETIMEDOUT, EHOSTUNREACH], can_wait: true };
pub(super) const WRITE: Operation =
    Operation { name: "stream.write", errors: &[EPIPE, ECONNRESET, ETIMEDOUT, ENOBUFS], can_wait: true };

/// The state of the current read or write.
pub(super) enum Gate {
    Open,
    Waiting(Timer),
    /// The call has waited for a fault, and no other hits it.
    Passed,
}

impl Gate {
    fn poll<T>(
        &mut self,
        operation: Operation,
        cx: &mut Context<'_>,
        call: impl FnOnce(&mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if matches!(self, Self::Open) {
            match hit(operation.name, &String::new) {
                Some(Hit::Fail(error)) => return Poll::Ready(Err(error)),
                Some(Hit::Wait(wait)) => *self = Self::Waiting(wait),
                None => return call(cx),
            }
        }
        if let Self::Waiting(wait) = self {
            ready!(wait.as_mut().poll(cx));
            *self = Self::Passed;
        }
        let result = ready!(call(cx));
        *self = Self::Open;
        Poll::Ready(result)
    }
}

impl<S: Stream + ?Sized> Stream for Guarded<Box<S>> {
    fn into_split(self: Box<Self>) -> (OwnedReadHalf, OwnedWriteHalf) {
        let (reader, writer) = self.inner.into_split();
        (Box::new(Guarded::new(reader)), Box::new(Guarded::new(writer)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.reading.poll(READ, cx, |cx| Pin::new(&mut this.inner).poll_read(cx, buffer))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.writing.poll(WRITE, cx, |cx| Pin::new(&mut this.inner).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.writing.poll(WRITE, cx, |cx| Pin::new(&mut this.inner).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
