//! Adapters that let hyper run over [`crate::net`], the connections of servers, and single requests.
//!
//! HTTP/1.1 connections need neither an executor nor a timer as long as no hyper timeout is set: use
//! [`crate::time::timeout`] for anything that may take long. HTTP/2 connections need the [`Executor`].

mod client;
mod server;

pub use client::{Response, send};
pub use server::{Answer, Connections};

use crate::task;

/// Adapter from a [`TcpStream`](crate::net::TcpStream) to hyper's I/O traits.
pub use hyper_util::rt::TokioIo as Io;

/// Executor for HTTP/2 that runs each request of a connection as a task. The tasks end with the connection.
#[derive(Clone, Copy, Debug)]
pub struct Executor;

impl<F> hyper::rt::Executor<F> for Executor
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    fn execute(&self, request: F) {
        drop(task::spawn("http2-request", request));
    }
}
