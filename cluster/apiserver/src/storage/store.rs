//! The store behind the API server, and its errors as statuses for clients.

use api::Status;
use store::{ClientError, RefusedKind};

pub use rt::task::BoxFuture;
pub use store::Store;

/// Returns the response of a server whose store is [joining](Store::joining).
pub fn still_joining(why: &str) -> Status {
    let mut status = Status::unavailable(format!("this server has not joined its cluster yet: {why}"));
    status.details.retry_after_seconds = Some(1);
    status
}

/// Converts a store's error to the status for an API client.
pub fn status(error: ClientError) -> Status {
    match error {
        ClientError::Unavailable(why) => Status::unavailable(format!("the store is unavailable: {why}")),
        ClientError::Unknown(why) => Status::timeout(format!("the outcome of the request is unknown: {why}")),
        ClientError::Refused(kind) => match kind {
            RefusedKind::Compacted(_) => Status::expired("The provided resource version is no longer available."),
            RefusedKind::FutureRevision => Status::timeout("Timeout: Too large resource version"),
            RefusedKind::NoSpace => Status::internal(
                "the store is out of space: it has reached its quota. Delete objects, which always works and frees \
                 room within seconds, or raise the servers' memory and --quota-bytes",
            ),
            RefusedKind::LeaseNotFound | RefusedKind::LeaseExists | RefusedKind::InvalidArgument(_) => {
                Status::internal(kind)
            }
        },
    }
}
