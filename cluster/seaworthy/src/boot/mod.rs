//! The boot of a server on AWS, whose address and volume outlive its machine.
//!
//! ```text
//! volume: attach, format, mount ─▶ data: resume, found, join or restore ─▶ the server ─▶ publisher
//!                                    ▲                                                      │
//!                                    └───────────── records, in the cluster's bucket ◀──────┘
//! ```
//!
//! Both steps look, decide with a pure function, act and look again, so an interrupted boot is simply repeated.
//!
//! **Invariant:** a bucket's cluster is founded once (`an_empty_volume_founds_only_before_the_marker`).
//! **Invariant:** a requested restore is completed once, by one server (`one_server_restores_once_and_the_others_join`).
//! **Invariant:** no volume is taken from another instance (`a_volume_is_attached_only_when_it_is_free`).

mod data;
mod volume;

pub use data::prepare;
pub use volume::mount;

use crate::pki::join::JoinError;
use crate::server::ServerProcessError;
use crate::server::aws::records::BucketError;
use crate::server::backup::BackupError;
use std::time::Duration;

/// Bounds of the pause between attempts. The cluster lacks a server meanwhile, so even the longest is short.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The reason why a step cannot be finished now, as a sentence for the operator.
#[derive(Debug, thiserror::Error)]
enum BootError {
    #[error("{0}")]
    Waiting(String),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(
        "cannot rejoin through {0}, which needs a running majority. The cluster is never founded again: if most \
         servers have lost their volumes, restore a snapshot with cluster.sh"
    )]
    NoMajority(String),
    #[error("cannot rejoin the cluster: {0}")]
    Join(#[from] JoinError),
    #[error(
        "cannot restore: {0}. Request another snapshot, or delete restore.json from the bucket to return to the old data"
    )]
    Restore(BackupError),
    #[error("cannot use the volume {volume} yet: {error}")]
    Disk { volume: String, error: std::io::Error },
    #[error(transparent)]
    Cloud(#[from] cloud::Error),
    #[error(transparent)]
    Process(#[from] ServerProcessError),
}

/// Repeats a step until it returns a value. A machine has nothing else to do, and every cause can be repaired from outside.
async fn repeat<T, F: Future<Output = Result<Option<T>, BootError>>>(step: impl Fn() -> F) -> T {
    let mut pause = MIN_PAUSE;
    loop {
        match step().await {
            Ok(Some(done)) => return done,
            Ok(None) => pause = MIN_PAUSE,
            Err(error) => {
                tracing::warn!("{error}");
                pause = MAX_PAUSE.min(pause * 2);
            }
        }
        rt::time::sleep(pause).await;
    }
}
