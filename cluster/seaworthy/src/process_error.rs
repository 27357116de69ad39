//! The error of a process of the orchestrator that does not start.

use crate::agent::AgentError;
use crate::control_settings::ListenError;
use crate::data_dir::DataDirError;
use crate::identity::IdentityError;
use crate::join::JoinError;
use crate::kubeconfig;
use crate::membership::ClusterError;
use crate::runtime::RuntimeError;
use crate::server::ServerError;
use rt::tls::TlsError;
use std::io;
use store::server::{StartError, StopReason};

/// The reason why a process does not start or cannot continue, as a sentence for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// The configuration is wrong.
    #[error("{0}")]
    Config(String),
    /// An address cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The authority or a secret cannot be read or made.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The cluster cannot be joined.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The server cannot be part of its cluster.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The external etcd cannot be used.
    #[error(transparent)]
    Etcd(#[from] etcd::Error),
    /// The cloud cannot be used.
    #[error(transparent)]
    Cloud(#[from] cloud::Error),
    /// A certificate cannot be issued.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The server cannot start.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The agent cannot start.
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// This machine cannot be a node.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// One of several nodes cannot start.
    #[error("node {node}: {error}")]
    Node { node: String, error: AgentError },
    /// The kubeconfig cannot be written.
    #[error(transparent)]
    Kubeconfig(#[from] kubeconfig::WriteError),
    /// A file in the data directory cannot be read or written.
    #[error("{file}: {error}")]
    Io { file: String, error: io::Error },
}

impl ProcessError {
    /// Returns whether the data directory is refused, so that a restart with it is of no use.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Server(ServerError::Store(StartError::Refused(_)) | ServerError::Stopped(StopReason::Refused(_)))
                | Self::Cluster(ClusterError::ForeignStore(_) | ClusterError::StoreMissing(_))
        ) || matches!(self, Self::Etcd(error) if error.is_refusal())
    }
}
