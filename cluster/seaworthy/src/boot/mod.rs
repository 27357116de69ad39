//! The boot of a server on AWS, whose address and volume outlive its machine.
//!
//! ```text
//! volume: attach, format, mount ─▶ data: resume, found, join or restore ─▶ the server ─▶ publisher
//!                                    ▲                                                      │
//!                                    └───────────── records, in the cluster's bucket ◀──────┘
//! ```
//!
//! Both steps loop: observe, decide with a pure function, act. An interrupted boot can therefore simply be repeated.
//!
//! **Invariant:** a bucket's cluster is founded once (`an_empty_volume_founds_only_before_the_marker`).
//! **Invariant:** a requested restore runs once, on one server (`one_server_restores_once_and_the_others_join`).
//! **Invariant:** no volume is taken from another instance (`a_volume_is_attached_only_when_it_is_free`).

mod data;
mod volume;

pub use data::prepare;
pub use volume::{mount, mount_point};

use crate::pki::join::JoinError;
use crate::server::ServerProcessError;
use crate::server::aws::records::BucketError;
use crate::server::backup::BackupError;
use std::time::Duration;

/// Bounds of the retry delay. The cluster is one server short meanwhile, so even the maximum is small.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// An error that blocks a step for now. Its message is meant for the operator.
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
        "cannot restore: {0}. Request another snapshot, or delete restore.json from the bucket to return to the old \
         data"
    )]
    Restore(BackupError),
    #[error("cannot use the volume {volume} yet: {error}")]
    Disk { volume: String, error: std::io::Error },
    #[error(transparent)]
    Cloud(#[from] cloud::Error),
    #[error(transparent)]
    Process(#[from] ServerProcessError),
}

/// Retries a step until it returns a value. The machine has no other work, and every cause can be fixed externally.
async fn repeat<T, F: Future<Output = Result<Option<T>, BootError>>>(step: impl Fn() -> F) -> T {
    let mut pause = MIN_BACKOFF;
    loop {
        match step().await {
            Ok(Some(done)) => return done,
            Ok(None) => pause = MIN_BACKOFF,
            Err(error) => {
                tracing::warn!("{error}");
                pause = MAX_BACKOFF.min(pause * 2);
            }
        }
        rt::time::sleep(pause).await;
    }
}
