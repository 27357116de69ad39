//! Errors of the agent process.

use crate::data_dir::DataDirError;
use crate::pki::join::JoinError;
use remedy::Remedy;
use roles::{AgentError, RuntimeError};
use rt::tls::TlsError;
use std::io;

/// An error starting or removing an agent. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum AgentProcessError {
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The cluster cannot be joined.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The agent has joined, but the directory of its node is gone.
    #[error(
        "this agent has run before, but {0} with its containers and images is missing; put it back, or mount its disk. \
         If it is lost, reboot the machine, {remedy}", remedy = Remedy::RejoinAgent
    )]
    NodeLost(String),
    /// The cloud cannot be used.
    #[error(transparent)]
    Cloud(#[from] cloud::Error),
    /// A certificate cannot be issued.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The agent cannot start.
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// This machine cannot be a node.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// A file in the data directory cannot be read or written.
    #[error("{file}: {error}")]
    Io { file: String, error: io::Error },
}
