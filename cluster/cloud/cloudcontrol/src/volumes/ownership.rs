//! Decides whether an object may have a volume deleted.
//!
//! An object can be out of date without showing it. A restore brings back a released PersistentVolume that was rescued
//! later, and a saved one that is applied again names a claim that is gone. So objects are marked while their claim is
//! alive, with their own UID and the cluster's generation, and a mark that no longer fits forbids a deletion.
//!
//! **Invariant:** a volume is deleted only by the object that it was made for (`a_volume_of_another_claim_stays`), and
//! never by a copy of it (`a_restored_or_copied_object_deletes_no_volume`).

use super::Volumes;
use crate::plan::Plan;
use api::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use api::{Object, ObjectExt, ObjectMeta, volume};
use cloud::{Volume, tags};
use controllers::fields::{annotate, patch_metadata};

/// Annotation of a PersistentVolume, and of a claim whose provisioning has begun: `GENERATION/UID`.
const MARK: &str = "ebs.seaworthy.dev/original";

impl Volumes {
    fn mark_of<T: Object>(&self, object: &T) -> String {
        format!("{}/{}", self.generation, object.uid())
    }

    /// Adds the mark of `object` to `metadata`.
    pub(super) fn mark<T: Object>(&self, object: &T, metadata: &mut ObjectMeta) {
        annotate(metadata, MARK, self.mark_of(object));
    }

    /// Marks the PersistentVolume of a claim that is not being deleted.
    pub(super) fn mark_claimed(&self, persistent: &PersistentVolume, claim: &Claim, plan: &mut Plan) {
        if !claim.is_terminating() && persistent.annotations().get(MARK) != Some(&self.mark_of(persistent)) {
            let mut metadata = ObjectMeta::default();
            self.mark(persistent, &mut metadata);
            plan.write(persistent, patch_metadata(persistent, metadata));
        }
    }

    /// Returns true if an object has the mark of another object, or of the cluster before a restore.
    pub(super) fn is_copy<T: Object>(&self, object: &T) -> bool {
        object.annotations().get(MARK).is_some_and(|mark| *mark != self.mark_of(object))
    }

    /// Returns the reason, with its remedy, why a released PersistentVolume may not have its volume deleted.
    pub(super) fn objection(&self, persistent: &PersistentVolume, volume: &Volume) -> Option<String> {
        let (id, claim) = (&volume.id, volume::claim_ref(persistent)?);
        let key = [&claim.namespace, &claim.name].map(|it| it.as_deref().unwrap_or_default()).join("/");
        let is_own = match volume.tags.get(tags::UID) {
            // A PersistentVolume keeps its name when another claim takes it over.
            Some(uid) => claim.uid.as_ref() == Some(uid) || persistent.name().strip_prefix("pvc-") == Some(uid),
            // The administrator has tagged an existing volume.
            None => volume.tags.get(tags::CLAIM) == Some(&key),
        };
        let (why, remedy) = if !is_own {
            let remedy = format!("remove its tag {}, and set its tag {} to {key}", tags::UID, tags::CLAIM);
            ("was made for another claim", remedy)
        } else if self.is_copy(persistent) {
            let remedy = format!("run `kubectl annotate pv {} {MARK}-`", persistent.name());
            ("may have been used since its PersistentVolume was saved or restored", remedy)
        } else {
            return None;
        };
        Some(format!("The volume {id} {why}. To keep it, set the reclaim policy Retain. To delete it, {remedy}"))
    }
}
