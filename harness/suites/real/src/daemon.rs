//! The processes of a system under test, and what a trial needs to reach them.

use client::ClientConfig;
use faults::aim::Host;
use rt::task::BoxFuture;
use std::path::PathBuf;

/// The endpoints and credentials of a system that has started.
pub(crate) struct Installation {
    /// The administrator's credentials, with one endpoint for each server, in order.
    pub(crate) admin: ClientConfig,
    /// The containerd of each node; empty for hollow nodes.
    pub(crate) runtimes: Vec<NodeRuntime>,
    /// `None` if the servers log which member leads the store.
    pub(crate) store_leader: Option<LeaderQuery>,
}

/// Asks for the index of the server whose member leads the store.
pub(crate) type LeaderQuery = Box<dyn Fn() -> BoxFuture<'static, Option<u32>> + Send + Sync>;

/// The containerd of a node.
pub(crate) struct NodeRuntime {
    /// Path of its socket on the host.
    pub(crate) socket: PathBuf,
    pub(crate) victim: hosts::Victim,
}

/// A process of the system. It is started again after it exits, and after a reboot.
pub(crate) struct Daemon {
    /// Unique in the trial; also the name of its log.
    pub(crate) name: String,
    /// The server or node that it belongs to.
    pub(crate) owner: Host,
    pub(crate) command: hosts::Command,
    pub(crate) role: Role,
    /// True if neither an exit nor a slow stop fails the trial.
    pub(crate) may_exit: bool,
}

/// How kills, restarts and pauses of its owner affect a daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Affected. The record shows its owner as up while it runs, so each owner has one.
    Main,
    /// Affected together with the main daemon.
    Companion,
    /// Not affected.
    Support,
}

/// Returns the data directory of Seaworthy's server on a host.
pub(crate) fn server_dir(host: &hosts::Host) -> PathBuf {
    host.disk().join("server")
}
