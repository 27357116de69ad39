//! A server's cluster membership. The store decides on members; this module connects a process to it and tracks
//! changes.
//!
//! | module | job |
//! |---|---|
//! | `stage` | distinguishes a directory that may found a cluster from one that has been part of one |
//! | `addresses` | combines flags and saved state into this server's addresses and the list for the store |
//! | `bootstrap` | obtains the keys and the settings of an existing cluster |
//! | `strangers` | detects listed servers that have another certificate authority |
//! | `census` | checks whether a cluster is still running, before another replaces it |
//! | `neighbours` | detects other clusters with the same credentials, and members that have moved |
//! | `settings` | compares the settings that all servers must share |
//! | `known`, `tracker` | keep the roster in `cluster.json` |
//! | `endpoint` | lists and removes members |
//!
//! **Invariant:** a directory that has been part of a cluster never founds one
//! (`a_single_server_without_its_data_refuses_to_start` in tests/integration/membership.rs).
//! **Invariant:** a new authority is provisional until the store is founded
//! (`a_server_without_its_disk_neither_votes_nor_founds_a_cluster`).

use remedy::Remedy;

pub(crate) mod addresses;
pub(crate) mod bootstrap;
mod census;
mod endpoint;
mod known;
pub(crate) mod neighbours;
pub(crate) mod settings;
mod stage;
pub(crate) mod strangers;
mod tracker;

pub use census::Obstacle;
pub use endpoint::{MemberInfo, MemberList, MemberRole, Removal, RemoveRequest};
pub use known::Named;

pub(crate) use census::{Census, Probed};
pub(crate) use known::{KnownCluster, Ranges};
pub(crate) use stage::Stage;
pub(crate) use tracker::Tracker;

/// The reason why a server cannot be part of its cluster. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// A listed server runs, and this one has neither its keys nor a token.
    #[error(
        "{0} is running, so a cluster exists; {remedy}. The token is the file server-token in that server's data \
         directory",
        remedy = Remedy::GiveToken
    )]
    Exists(String),
    /// Most of the listed servers serve a cluster whose certificates this one cannot verify.
    #[error(
        "{0} serve a cluster with another certificate authority than this data directory's. Check their addresses. \
         To join them with their token, {remedy}", remedy = Remedy::Rejoin
    )]
    ForeignAuthority(String),
    /// The store belongs to a different cluster than the rest of the data directory.
    #[error(
        "{0}/store belongs to another cluster than the rest of {0}. {remedy}", remedy = Remedy::RejoinOrRecover
    )]
    ForeignStore(String),
    /// The only server has lost its store.
    #[error(
        "{0} has been part of a cluster, but {0}/store is missing or empty, and no other server is known. Check that \
         its disk is mounted. If the data is lost, {remedy}", remedy = Remedy::RestoreSnapshot
    )]
    StoreMissing(String),
    /// One of several servers has lost its keys.
    #[error(
        "{0} has been part of a cluster, but lacks its keys; to fetch them, {remedy}", remedy = Remedy::GiveToken
    )]
    KeysMissing(String),
    /// The directory was restored or recovered and has not served yet, and the original cluster may be running.
    #[error(
        "{dir} was restored or recovered, but {obstacle}. It lacks the later writes, and would serve as a second \
         cluster with the same credentials. {}", obstacle.remedy()
    )]
    StillRuns { dir: String, obstacle: Obstacle },
    /// The cluster does not accept another server.
    #[error("cannot join the cluster: {0}")]
    Closed(String),
}
