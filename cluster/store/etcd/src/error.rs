//! The reasons why a server cannot use an etcd.

use store::server::Refusal;
use store::{ClientError, MAX_TXN_OPS};

/// The cause and the remedy while etcd's alarm `NOSPACE` is raised.
pub(crate) const FULL: &str = "etcd is out of space; run `etcdctl compact`, `etcdctl defrag` and `etcdctl alarm \
                               disarm`, or raise its --quota-backend-bytes before the last step";

/// The reason why etcd cannot be used, as a sentence for the operator. Only [`Self::Request`] is worth a retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{}", cause(.0))]
    Request(#[from] ClientError),
    #[error("etcd {0} can return stale data; upgrade it to 3.4.42, 3.5.28, 3.6.9 or a later version")]
    Version(String),
    #[error("etcd allows too few operations in a transaction; start it with --max-txn-ops {MAX_TXN_OPS} or more")]
    TooFewOperations,
    #[error(
        "etcd holds the key {0:?}, which is not this cluster's; nothing was written. Choose an empty --etcd-prefix"
    )]
    ForeignKey(String),
    #[error(
        "--etcd-prefix lies within {0}, whose cluster would take these keys for its own; nothing was written. Choose \
         a prefix beside it"
    )]
    Nested(String),
    #[error("a restore into this --etcd-prefix has not finished; repeat `seaworthy snapshot restore`")]
    Unfinished,
    #[error(
        "the cluster in etcd has store format {0}, which this version cannot read; run the version of the other \
         servers"
    )]
    Format(u8),
    #[error(
        "the cluster of this data directory is not in etcd; check --etcd-endpoints and --etcd-prefix. If it was \
         restored, join it with an empty directory. If its keys were deleted, run `seaworthy snapshot restore`"
    )]
    Missing,
    #[error(
        "etcd holds a cluster with another certificate authority; join it with --join and its token, or choose another \
         --etcd-prefix"
    )]
    OtherAuthority,
    #[error("{}", Refusal::Removed)]
    Removed,
    /// etcd no longer has the state that this server saw at the revision.
    #[error(
        "etcd has gone back in time: it lacks writes up to revision {0}, which clients have seen. Stop all servers, \
         and run `seaworthy snapshot restore` with an empty --etcd-prefix. Or restore etcd with `etcdutl snapshot \
         restore --bump-revision 1000000000 --mark-compacted`, and then restart all servers and agents"
    )]
    WentBack(i64),
    #[error("the server has been shut down")]
    Shutdown,
}

impl Error {
    /// Returns whether the data in etcd is incompatible with this server, so that it should not restart automatically.
    pub fn is_refusal(&self) -> bool {
        !matches!(self, Self::Request(_) | Self::Version(_) | Self::TooFewOperations | Self::Shutdown)
    }
}

pub(crate) fn unavailable(why: impl ToString) -> ClientError {
    ClientError::Unavailable(why.to_string())
}

fn cause(error: &ClientError) -> String {
    match error {
        ClientError::Refused(kind) => kind.to_string(),
        ClientError::Unavailable(why) | ClientError::Unknown(why) => why.clone(),
    }
}
