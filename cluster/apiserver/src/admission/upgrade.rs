//! Refuses what servers of an earlier release would lose, while some of them may still run.

use super::{AdmissionRequest, Change};
use api::Status;
use store::Format;

/// The release of Kubernetes that servers follow if they do not read the format beside it.
const RELEASES: [(u8, Format); 1] = [(35, Format::KUBERNETES_1_37)];

/// Checks that every server knows the kind and the fields of an object.
///
/// # Errors
/// 503 until the servers have agreed on the store format that the object needs.
pub fn check(request: &AdmissionRequest<'_>, change: Change<'_>) -> Result<(), Status> {
    let agreed = request.core.store.format();
    let oldest = RELEASES.into_iter().find(|(_, format)| agreed < *format);
    let (Some(new), Some((minor, format))) = (change.new, oldest) else { return Ok(()) };
    let Some(part) = api::kinds::newer_than(minor, &new.resource, &new.decode()?) else { return Ok(()) };
    Err(Status::unavailable(format!(
        "{part} needs store format {format}, because servers of Kubernetes 1.{minor} would lose it; upgrade all \
         servers, start them without --store-format, and try again"
    )))
}
