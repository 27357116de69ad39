//! Refuses to rescue a volume whose data a node is erasing; see [`api::volume::directory`].

use super::{AdmissionRequest, Change};
use api::Status;
use api::core::v1::PersistentVolume;
use api::volume::claim_ref;
use api::volume::directory::{STATE, State};

/// Checks an update of a PersistentVolume.
///
/// # Errors
/// 403 if it changes the policy or the claim too late.
pub fn check(request: &AdmissionRequest<'_>, change: Change<'_>) -> Result<(), Status> {
    let target = request.target;
    let (true, Some(old), Some(new)) = (target.resource.is::<PersistentVolume>(), change.old, change.new) else {
        return Ok(());
    };
    let (old, new): (PersistentVolume, PersistentVolume) = (old.parse()?, new.parse()?);
    let policy = |volume: &PersistentVolume| volume.spec.as_ref()?.persistent_volume_reclaim_policy.clone();
    if State::of(&old) != Some(State::Deleting) || (policy(&old), claim_ref(&old)) == (policy(&new), claim_ref(&new)) {
        return Ok(());
    }
    mark::sometimes!("a volume is rescued too late");
    let why = format!(
        "a node has begun to delete its data; to keep what may be left, stop that node and remove the annotation \
         {STATE} first"
    );
    Err(Status::forbidden(&target.resource, &target.name, &why))
}
