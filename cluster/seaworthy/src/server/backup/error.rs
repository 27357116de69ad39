//! The error of a snapshot, a restore or a recovery.

use super::FormatError;
use crate::data_dir::DataDirError;
use crate::pki::identity::IdentityError;
use crate::server::ServerProcessError;
use crate::server::admin::AdminError;
use std::io::{self, ErrorKind};

/// An error in a snapshot, a restore or a recovery. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not an intact snapshot, or the token does not decrypt it.
    #[error("{file} {error}")]
    Format { file: String, error: FormatError },
    /// A snapshot that was just written is not intact, and was discarded.
    #[error(
        "the new snapshot is incomplete or damaged, so {0} was not created; check the server and the disk, and retry"
    )]
    Unverified(String),
    /// The operation would be unsafe or makes no sense. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// A scheduled snapshot would take space that the store or a node needs.
    #[error(
        "{dir} has no room for another {} MiB; free some space, or set --snapshot-dir to another disk",
        .bytes.div_ceil(1 << 20)
    )]
    NoRoom { dir: String, bytes: u64 },
    /// The directory of the scheduled snapshots existed, and is gone.
    #[error("{dir} had snapshots, and is gone; mount its disk, or remove the file {record} to go on without them")]
    Vanished { dir: String, record: String },
    /// The server cannot read its current state.
    #[error("cannot take a snapshot: {0}; check the cluster with `seaworthy status`")]
    Unavailable(String),
    /// A file cannot be read or written.
    #[error("{path}: {error}; {}, and retry", remedy(.error))]
    Io { path: String, error: io::Error },
    /// A request to a server has failed.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A request to the bucket has failed.
    #[error(transparent)]
    Bucket(#[from] cloud::Error),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The keys cannot be read or written.
    #[error(transparent)]
    Keys(#[from] IdentityError),
    /// The list of known servers cannot be read or written.
    #[error(transparent)]
    Servers(#[from] ServerProcessError),
    /// The external etcd cannot be read or written.
    #[error(transparent)]
    Etcd(#[from] etcd::Error),
    /// The store cannot be read or written.
    #[error(transparent)]
    Store(#[from] store::server::StartError),
}

/// Returns a function that adds a path to an I/O error.
pub(super) fn at(path: &str) -> impl Fn(io::Error) -> BackupError + Copy {
    move |error| BackupError::Io { path: path.to_owned(), error }
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::StorageFull => "free some space",
        ErrorKind::TimedOut => "check the disk",
        _ => "check the path and its permissions",
    }
}
