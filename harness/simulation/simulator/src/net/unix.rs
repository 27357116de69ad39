//! Simulated Unix sockets. They connect tasks within one process, because a simulated host runs one process at a time.
//!
//! Written data can be read at once, up to [`BUFFER_BYTES`]. If the peer is gone, reading returns the end of the
//! stream, also where Linux would report a reset, and writing fails with `BrokenPipe`.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::disk::SimDisk;
use async_trait::async_trait;
use rt::backend;
use rt::lock;
use rt::net::{OwnedReadHalf, OwnedWriteHalf};

/// Maximum number of buffered bytes in one direction: Linux's net.core.wmem_default.
const BUFFER_BYTES: usize = 212_992;
/// Maximum number of connections that wait to be accepted, as on Linux.
const BACKLOG: usize = 4096;

/// Connections that wait for a listener to accept them. Once it is dropped, connecting is refused.
#[derive(Default)]
pub(crate) struct Backlog(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    streams: VecDeque<Stream>,
    acceptor: Option<Waker>,
}

pub(crate) struct Listener(Arc<Backlog>);

pub(crate) struct Stream {
    read: ReadHalf,
    write: WriteHalf,
}

struct ReadHalf(Arc<Mutex<Pipe>>);

struct WriteHalf(Arc<Mutex<Pipe>>);

/// The bytes in one direction.
#[derive(Default)]
struct Pipe {
    bytes: VecDeque<u8>,
    /// True if the writer is gone.
    ended: bool,
    /// True if the reader is gone.
    reader_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Listener {
    pub(crate) fn bind(disk: &SimDisk, path: &str, mode: u32) -> io::Result<Listener> {
        let backlog = Arc::default();
        disk.sockets(|files, process| files.bind(path, &backlog, process, mode))?;
        Ok(Listener(backlog))
    }
}

#[async_trait]
impl backend::UnixListener for Listener {
    async fn accept(&self) -> io::Result<Box<dyn backend::Stream>> {
        poll_fn(|cx| {
            let mut waiting = lock(&self.0.0);
            match waiting.streams.pop_front() {
                Some(stream) => Poll::Ready(Ok(Box::new(stream) as Box<dyn backend::Stream>)),
                None => {
                    let before = waiting.acceptor.replace(cx.waker().clone());
                    drop(waiting);
                    drop(before);
                    Poll::Pending
                }
            }
        })
        .await
    }
}

impl Stream {
    pub(crate) fn connect(disk: &SimDisk, path: &str) -> io::Result<Stream> {
        let backlog = disk.sockets(|files, process| files.listener(path, process))?;
        let (there, back) = (Arc::default(), Arc::default());
        let accepted = Stream { read: ReadHalf(Arc::clone(&there)), write: WriteHalf(Arc::clone(&back)) };
        let mut waiting = lock(&backlog.0);
        if waiting.streams.len() >= BACKLOG {
            return Err(ErrorKind::WouldBlock.into());
        }
        waiting.streams.push_back(accepted);
        let acceptor = waiting.acceptor.take();
        drop(waiting);
        wake(acceptor);
        Ok(Stream { read: ReadHalf(back), write: WriteHalf(there) })
    }
}

impl backend::Stream for Stream {
    fn into_split(self: Box<Self>) -> (OwnedReadHalf, OwnedWriteHalf) {
        (Box::new(self.read), Box::new(self.write))
    }
}

/// Wakes a task. Call it without holding a lock, because dropping a task's last waker may drop the task.
fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut pipe = lock(&self.0);
        if pipe.bytes.is_empty() && !pipe.ended && buffer.remaining() > 0 {
            let before = pipe.reader.replace(cx.waker().clone());
            drop(pipe);
            drop(before);
            return Poll::Pending;
        }
        let (first, _) = pipe.bytes.as_slices();
        let length = first.len().min(buffer.remaining());
        buffer.put_slice(&first[..length]);
        pipe.bytes.drain(..length);
        let writer = pipe.writer.take();
        drop(pipe);
        wake(writer);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut pipe = lock(&self.0);
        if pipe.reader_closed || pipe.ended {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let length = bytes.len().min(BUFFER_BYTES.saturating_sub(pipe.bytes.len()));
        if length == 0 && !bytes.is_empty() {
            let before = pipe.writer.replace(cx.waker().clone());
            drop(pipe);
            drop(before);
            return Poll::Pending;
        }
        pipe.bytes.extend(&bytes[..length]);
        let reader = pipe.reader.take();
        drop(pipe);
        wake(reader);
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.end();
        Poll::Ready(Ok(()))
    }
}

impl WriteHalf {
    fn end(&self) {
        let mut pipe = lock(&self.0);
        pipe.ended = true;
        let reader = pipe.reader.take();
        drop(pipe);
        wake(reader);
    }
}

impl Drop for WriteHalf {
    fn drop(&mut self) {
        self.end();
    }
}

impl Drop for ReadHalf {
    fn drop(&mut self) {
        let mut pipe = lock(&self.0);
        pipe.reader_closed = true;
        let writer = pipe.writer.take();
        drop(pipe);
        wake(writer);
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.read).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.write).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write.end();
        Poll::Ready(Ok(()))
    }
}
