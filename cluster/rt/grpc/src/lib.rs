//! gRPC on `h2` and `prost`.
//!
//! ```text
//! Client        calls container runtimes and plug-ins at their Unix sockets
//! Channel       calls any server over one connection, such as etcd
//! health        both ends of the health checking protocol, for probes and hollow containers
//! registration  the server at which device plug-ins register
//! ```
//!
//! Source: the gRPC project's document "gRPC over HTTP2". Compressed messages are not supported.

mod call;
mod channel;
mod client;
pub mod health;
pub mod registration;
mod wire;

pub use call::Responses;
pub use channel::{Channel, ChannelOptions, Requests};
pub use client::Client;

/// gRPC status codes that callers distinguish.
pub mod code {
    pub const OK: u32 = 0;
    pub const CANCELLED: u32 = 1;
    pub const UNKNOWN: u32 = 2;
    pub const INVALID_ARGUMENT: u32 = 3;
    pub const DEADLINE_EXCEEDED: u32 = 4;
    pub const NOT_FOUND: u32 = 5;
    pub const RESOURCE_EXHAUSTED: u32 = 8;
    pub const FAILED_PRECONDITION: u32 = 9;
    pub const ABORTED: u32 = 10;
    pub const OUT_OF_RANGE: u32 = 11;
    pub const UNIMPLEMENTED: u32 = 12;
    pub const UNAVAILABLE: u32 = 14;

    /// Returns the name of a code as programs in Go print it.
    pub fn name(code: u32) -> &'static str {
        const NAMES: &str = "OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists \
                             PermissionDenied ResourceExhausted FailedPrecondition Aborted OutOfRange Unimplemented \
                             Internal Unavailable DataLoss Unauthenticated";
        NAMES.split(' ').nth(code as usize).unwrap_or("Unknown")
    }
}

/// The reason why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The server did not respond, so the outcome is unknown.
    #[error("{0}")]
    Unanswered(String),
    /// The server responded with an error.
    #[error("{message}")]
    Status {
        /// gRPC status code.
        code: u32,
        message: String,
    },
}

impl CallError {
    fn unknown(message: impl Into<String>) -> Self {
        Self::Status { code: code::UNKNOWN, message: message.into() }
    }
}

impl From<h2::Error> for CallError {
    fn from(error: h2::Error) -> Self {
        CallError::Unanswered(format!("lost the connection: {error}"))
    }
}
