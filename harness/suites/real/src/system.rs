//! The systems under test. Each has a module that declares its host requirements and starts its daemons.

use crate::kubernetes;
use crate::order::Order;
use crate::process::Error;
use crate::seaworthy;
use crate::supervisor::Supervisor;
use client::ClientConfig;
use faults::Kind;
use faults::aim::Host;
use rt::task::BoxFuture;
use std::path::PathBuf;

/// An orchestrator, with the paths of its programs on the testbed.
#[derive(Clone, Debug)]
pub enum System {
    Seaworthy {
        program: PathBuf,
        /// The etcd that holds the state instead of the embedded store.
        etcd: Option<PathBuf>,
    },
    /// Upstream Kubernetes, from the directory of its programs.
    Kubernetes { programs: PathBuf },
}

impl System {
    pub(crate) fn needs(&self) -> Result<hosts::Needs, Error> {
        match self {
            System::Seaworthy { program, etcd } => seaworthy::needs(program, etcd.as_deref()),
            System::Kubernetes { programs } => kubernetes::needs(programs),
        }
    }

    /// Returns the reason why a kind of fault does not apply to this system.
    pub(crate) fn lacks(&self, kind: Kind) -> Option<&'static str> {
        match self {
            System::Seaworthy { etcd: None, .. } => None,
            System::Seaworthy { etcd: Some(_), .. } | System::Kubernetes { .. } => {
                (kind == Kind::DiskWipe).then_some("a member of etcd must be replaced by hand")
            }
        }
    }

    /// Returns whether the store logs the marks that some faults wait for.
    pub(crate) fn has_marks(&self) -> bool {
        matches!(self, System::Seaworthy { etcd: None, .. })
    }

    /// Installs the system and starts its daemons. The nodes need not be ready yet.
    pub(crate) async fn start(&self, order: &Order, supervisor: &mut Supervisor) -> Result<Installation, Error> {
        match self {
            System::Seaworthy { program, etcd } => seaworthy::start(program, etcd.as_deref(), order, supervisor).await,
            System::Kubernetes { programs } => kubernetes::start(programs, order, supervisor).await,
        }
    }
}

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
