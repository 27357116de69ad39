//! The interface of a host network that applies the tables, and its simulated implementation.

use crate::tables::{Changed, Tables};
use rt::task::BoxFuture;
use std::convert::Infallible;
use std::fmt::Debug;
use std::io;

/// The network of a host, which redirects connections by the tables of a proxy. Applied tables outlive the proxy.
pub trait HostNetwork: Debug + Send + Sync {
    /// Applies the tables in `changed`.
    ///
    /// # Errors
    /// Returns the cause and remedy. Some of the changes may have been applied: repeat them with the next ones.
    fn apply<'a>(&'a self, tables: &'a Tables, changed: Changed) -> BoxFuture<'a, io::Result<()>>;

    /// Maintains the applied tables for as long as the proxy runs.
    fn keep(&self) -> BoxFuture<'_, Infallible>;
}

/// The network that [`rt::net`] simulates. It redirects TCP connections to cluster IPs and resolves names.
#[derive(Clone, Copy, Debug, Default)]
pub struct Simulated;

impl HostNetwork for Simulated {
    fn apply<'a>(&'a self, tables: &'a Tables, changed: Changed) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            if changed.redirects {
                rt::net::set_redirects(tables.redirects())?;
            }
            if changed.names {
                rt::net::set_names(tables.names())?;
            }
            Ok(())
        })
    }

    fn keep(&self) -> BoxFuture<'_, Infallible> {
        Box::pin(std::future::pending())
    }
}
