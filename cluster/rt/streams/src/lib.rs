//! Terminals and forwarded ports over one connection, as kubectl uses them: both ends of the protocols over WebSocket
//! and SPDY.
//!
//! ```text
//! kubectl ══ WebSocket or SPDY ══▶ negotiate, serve_session ──▶ Session ──▶ open_session ══ SPDY ══▶ container runtime
//!                                  negotiate, serve_ports ────▶ Duplex ───▶ open_port
//! ```
//!
//! A [`Session`] is the local end of a command that runs in a container. The protocols carry it.
//!
//! [`Gzip`] compresses data that need not be flushed chunk by chunk: responses, and rotated logs.
//!
//! Nothing here reads a clock or starts a task: the caller passes a `sleep`, and runs a [`Driver`].
//!
//! Limits: a slow reader causes backpressure rather than buffering. That blocks all streams of a connection, because
//! neither protocol has flow-control windows that its clients use.

mod client;
mod gzip;
mod headers;
mod input;
mod log;
mod messages;
mod negotiate;
mod ports;
#[cfg(test)]
mod properties;
mod session;
mod spdy;
mod status;
mod tasks;
#[cfg(test)]
mod tests;
mod websocket;
mod wire;

pub use client::{Driver, open_port, open_session};
pub use gzip::Gzip;
pub use log::serve_log;
pub use messages::{COMMAND_PROTOCOL, Messages, Output, open_messages};
pub use negotiate::{Negotiated, Refusal, StreamPurpose, negotiate};
pub use ports::{Forwarded, serve_ports};
pub use rt::net::Duplex;
pub use session::{Streams, serve_session};

use std::future::Future;
use std::io;
use std::pin::Pin;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

/// A source of bytes.
pub type Reader = Box<dyn AsyncRead + Send + Unpin>;

/// A destination of bytes.
pub type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub width: u16,
    pub height: u16,
}

/// The local end of a command that runs in a container. Dropping it hangs up.
pub struct Session {
    /// The command's input. It ends when this is shut down or dropped.
    pub stdin: Option<Writer>,
    /// The command's output. It ends when the command closes it.
    pub stdout: Option<Reader>,
    /// The command's error output. It ends when the command closes it.
    pub stderr: Option<Reader>,
    /// Channel for new sizes of the command's terminal.
    pub resize: Option<mpsc::Sender<Size>>,
    /// The exit code, or the reason why there is none.
    pub exit: Pin<Box<dyn Future<Output = Result<i32, String>> + Send>>,
}

/// A reason why a connection ended before its work was done.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection broke.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The other end violates the protocol.
    #[error("{0}")]
    Protocol(String),
    /// The server refuses a request.
    #[error("the server answers {code}: {message}")]
    Refused {
        /// HTTP status code.
        code: u16,
        message: String,
    },
}
