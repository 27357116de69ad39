//! Errors of the server process.

use crate::data_dir::DataDirError;
use crate::pki::identity::IdentityError;
use crate::pki::join::JoinError;
use crate::pki::kubeconfig;
use crate::server::control_settings::ListenError;
use crate::server::membership::ClusterError;
use roles::ServerError;
use rt::tls::TlsError;
use std::io;
use store::server::{StartError, StopReason};

/// An error starting or running a server. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ServerProcessError {
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// An address cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The authority or a secret cannot be read or created.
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
    /// The kubeconfig cannot be written.
    #[error(transparent)]
    Kubeconfig(#[from] kubeconfig::WriteError),
    /// A file in the data directory cannot be read or written.
    #[error("{file}: {error}")]
    Io { file: String, error: io::Error },
}

impl ServerProcessError {
    /// Returns whether the data directory is refused, so that a restart would not help.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Server(ServerError::Store(StartError::Refused(_)) | ServerError::Stopped(StopReason::Refused(_)))
                | Self::Identity(IdentityError::Lost(_))
                | Self::Cluster(
                    ClusterError::ForeignStore(_) | ClusterError::StoreMissing(_) | ClusterError::StillRuns { .. }
                )
        ) || matches!(self, Self::Etcd(error) if error.is_refusal())
    }
}
