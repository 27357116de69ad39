//! A client for a single HTTP/1.1 request on a connection of its own.
//!
//! Nothing here is generic, so that all callers share one copy of hyper's client. It starts no task and has no timeout.

use super::Io;
use crate::net::Duplex;
use crate::task::BoxFuture;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper::{HeaderMap, Request, StatusCode};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of response headers. Go limits only their size, so hyper's default of 100 would reject servers that
/// work with Kubernetes.
const MAX_HEADERS: usize = 1000;

/// Sends a request without a body, and waits for the head of the final response. The request needs a `Host` header.
///
/// # Errors
/// The connection broke, or the response is not HTTP.
pub fn send(stream: Box<dyn Duplex>, request: Request<()>) -> BoxFuture<'static, io::Result<Response>> {
    Box::pin(async move {
        // Minimal servers expect header names in Go's capitalization, and may send malformed headers.
        let handshake = http1::Builder::new()
            .title_case_headers(true)
            .ignore_invalid_headers_in_responses(true)
            .max_headers(MAX_HEADERS)
            .handshake(Io::new(WriteFirst { stream, has_written: false }));
        let (mut sender, connection) = handshake.await.map_err(io_error)?;
        let mut connection = Connection(Some(Box::pin(connection.with_upgrades())));
        let response = connection.drive(sender.send_request(request.map(|()| String::new()))).await;
        Ok(Response { response: response.map_err(io_error)?, connection })
    })
}

/// A response whose body has not been read. Dropping it closes the connection.
pub struct Response {
    response: hyper::Response<Incoming>,
    connection: Connection,
}

impl Response {
    /// Returns the status, after any informational responses.
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Returns the headers, without malformed ones.
    pub fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// Reads the body, or its first `limit` bytes.
    ///
    /// # Errors
    /// The connection broke, or the body is malformed.
    pub fn body(mut self, limit: usize) -> BoxFuture<'static, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let mut bytes = Vec::new();
            while bytes.len() < limit {
                let frame = poll_fn(|context| Pin::new(self.response.body_mut()).poll_frame(context));
                let Some(frame) = self.connection.drive(frame).await else { break };
                bytes.extend_from_slice(&frame.map_err(io_error)?.into_data().unwrap_or_default());
            }
            bytes.truncate(limit);
            Ok(bytes)
        })
    }

    /// Returns the connection after `101 Switching Protocols`.
    ///
    /// # Errors
    /// The response has another status, or the connection broke.
    pub fn upgrade(mut self) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        Box::pin(async move {
            let upgraded = self.connection.drive(hyper::upgrade::on(self.response)).await.map_err(io_error)?;
            Ok(Box::new(Io::new(upgraded)) as Box<dyn Duplex>)
        })
    }
}

/// The future that drives hyper's I/O, or `None` once it has completed.
struct Connection(Option<BoxFuture<'static, hyper::Result<()>>>);

impl Connection {
    /// Drives I/O until `work` completes. If the connection fails, hyper reports that to `work`.
    async fn drive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        poll_fn(|context| {
            self.0.take_if(|connection| connection.as_mut().poll(context).is_ready());
            work.as_mut().poll(context)
        })
        .await
    }
}

/// Converts an error and keeps its cause, which hyper's own message omits.
fn io_error(error: hyper::Error) -> io::Error {
    match std::error::Error::source(&error).and_then(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
        None if error.is_incomplete_message() => io::ErrorKind::UnexpectedEof.into(),
        None if error.is_parse() => {
            io::Error::new(io::ErrorKind::InvalidData, format!("malformed HTTP response: {error}"))
        }
        None => io::Error::other(error),
    }
}

/// A stream that delays reads until the first write. Servers such as `echo ... | nc -l` respond as soon as they accept
/// a connection, and hyper rejects a response that arrives before it has sent the request.
struct WriteFirst {
    stream: Box<dyn Duplex>,
    has_written: bool,
}

impl AsyncRead for WriteFirst {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_written { Pin::new(&mut self.stream).poll_read(context, buffer) } else { Poll::Pending }
    }
}

impl AsyncWrite for WriteFirst {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        if !std::mem::replace(&mut self.has_written, true) {
            // The delayed read belongs to the same task.
            context.waker().wake_by_ref();
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
