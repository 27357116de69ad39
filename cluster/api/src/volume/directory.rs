//! The life of a volume of the built-in provisioners, whose data is a directory of a node or of an NFS export.
//!
//! ```text
//! New ─the node creates it─▶ Created ─the node is about to erase it─▶ Deleting
//!  ▲────a user gives it up─────┘
//! ```
//!
//! The state is an annotation of the PersistentVolume, so it outlasts the node and its disks.
//!
//! To have the data deleted, the controller writes an [`order`] into the volume. A node may not watch volumes, so the
//! controller also names the volume in an annotation of the Node. The node reads the volume, and changes that very
//! version to `Deleting` before it erases anything. From then on, the API server refuses to rescue the volume.
//!
//! **Invariant:** a volume whose policy or claim was changed successfully keeps its data
//! (`a_rescue_either_keeps_the_data_or_is_refused`).

use super::{NFS_PROVISIONER, PROVISIONED_BY, claim_ref, local_path};
use crate::ObjectExt;
use crate::core::v1::PersistentVolume;

/// Annotation of a volume with its [`State`].
pub const STATE: &str = "storage.seaworthy.dev/data";
/// Annotation of a volume with its [`order`].
pub const ORDER: &str = "storage.seaworthy.dev/delete-on";

/// The place of a volume's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Node,
    Export,
}

impl Place {
    /// Returns `None` for a volume that is no directory of a built-in provisioner.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        if spec.csi.as_ref().is_some_and(|csi| csi.driver == local_path::DRIVER) {
            return Some(Self::Node);
        }
        let is_provisioned = volume.annotations().get(PROVISIONED_BY).is_some_and(|name| name == NFS_PROVISIONER);
        (is_provisioned && spec.nfs.is_some()).then_some(Self::Export)
    }

    /// Returns the name of the provisioner.
    pub fn provisioner(self) -> &'static str {
        match self {
            Self::Node => local_path::DRIVER,
            Self::Export => NFS_PROVISIONER,
        }
    }
}

/// What the cluster knows about a volume's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The next mount creates it, unless it exists.
    New,
    /// It has existed, and is never created again.
    Created,
    /// A node has begun to erase it.
    Deleting,
}

impl State {
    /// Returns `None` for a volume that a user or an earlier release has written. A misspelt state allows nothing.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        let text = volume.annotations().get(STATE)?;
        Some([Self::New, Self::Deleting].into_iter().find(|state| state.text() == text).unwrap_or(Self::Created))
    }

    /// Returns the value of the annotation.
    pub fn text(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Created => "created",
            Self::Deleting => "deleting",
        }
    }
}

/// Returns the order for `node` to delete the data of a volume whose claim is gone. It names that claim, because the
/// phase of a volume that a user gives to another claim stays `Released` for a moment.
pub fn order(volume: &PersistentVolume, node: &str) -> String {
    format!("{node}/{}", claim_ref(volume).and_then(|claim| claim.uid.as_deref()).unwrap_or_default())
}

/// Returns the node that a volume's order names, even if the order no longer holds.
pub fn ordered_node(volume: &PersistentVolume) -> Option<&str> {
    Some(volume.annotations().get(ORDER)?.split_once('/')?.0)
}

/// Returns whether `node` may erase the data of this version of a volume.
pub fn may_erase(volume: &PersistentVolume, node: &str) -> bool {
    Place::of(volume).is_some()
        && volume.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Released"))
        && volume.spec.as_ref().is_some_and(|spec| spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete"))
        && claim_ref(volume).is_some_and(|claim| claim.uid.is_some())
        && volume.annotations().get(ORDER) == Some(&order(volume, node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn released(change: Value) -> PersistentVolume {
        let mut volume = json!({
            "metadata": {"annotations": {ORDER: "n1/u"}},
            "spec": {
                "csi": {"driver": local_path::DRIVER, "volumeHandle": "v"},
                "claimRef": {"uid": "u"},
                "persistentVolumeReclaimPolicy": "Delete",
            },
            "status": {"phase": "Released"},
        });
        crate::patch::merge(&mut volume, change);
        serde_json::from_value(volume).unwrap()
    }

    #[test]
    fn an_order_holds_only_for_its_node_claim_and_policy() {
        assert_eq!(["n1", "n2"].map(|node| may_erase(&released(json!({})), node)), [true, false]);
        for rescue in [
            json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}),
            json!({"spec": {"claimRef": null}}),
            json!({"spec": {"claimRef": {"uid": null}}}),
            json!({"spec": {"claimRef": {"uid": "other"}}}),
            json!({"spec": {"csi": null, "hostPath": {"path": "/data"}}}),
            json!({"status": {"phase": "Bound"}}),
            json!({"metadata": {"annotations": null}}),
        ] {
            assert!(!may_erase(&released(rescue.clone()), "n1"), "{rescue}");
        }
    }

    #[test]
    fn a_misspelt_state_creates_nothing() {
        let state = |text: &str| State::of(&released(json!({"metadata": {"annotations": {STATE: text}}})));
        assert_eq!(["new", "New"].map(state), [Some(State::New), Some(State::Created)]);
    }
}
