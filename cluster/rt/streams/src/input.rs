//! A buffer for incoming bytes, which a protocol consumes in chunks of known length.

use bytes::{BufMut, BytesMut};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Maximum size of one read, and of one chunk of data: as much as kubectl and the runtimes write at once.
pub(crate) const CHUNK_BYTES: usize = 32 * 1024;

/// Bytes that have arrived and are not used yet.
#[derive(Debug)]
pub(crate) struct Input<R> {
    io: R,
    buffer: BytesMut,
}

impl<R: AsyncRead + Unpin> Input<R> {
    pub(crate) fn new(io: R) -> Self {
        Self { io, buffer: BytesMut::new() }
    }

    /// Waits until `count` bytes are buffered. Returns false if the stream ends before the first of them. Cancel safe.
    pub(crate) async fn fill(&mut self, count: usize) -> io::Result<bool> {
        while self.buffer.len() < count {
            self.buffer.reserve(CHUNK_BYTES);
            if self.io.read_buf(&mut (&mut self.buffer).limit(CHUNK_BYTES)).await? == 0 {
                return if self.buffer.is_empty() { Ok(false) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
        }
        Ok(true)
    }

    /// Waits until `count` bytes are buffered. The end of the stream is an error.
    pub(crate) async fn need(&mut self, count: usize) -> io::Result<()> {
        if self.fill(count).await? { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// Returns the buffered bytes.
    pub(crate) fn peek(&self) -> &[u8] {
        &self.buffer
    }

    /// Takes the first `count` bytes, or as many as there are.
    pub(crate) fn take(&mut self, count: usize) -> BytesMut {
        self.buffer.split_to(count.min(self.buffer.len()))
    }
}
