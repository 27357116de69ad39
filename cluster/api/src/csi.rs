//! The names and rules of CSI volumes on which controllers, nodes and the sidecars of drivers have to agree.

use crate::core::v1::{CSIPersistentVolumeSource, PersistentVolume};
use crate::storage::v1::CSIDriver;
use crate::volume::local_path;

/// Annotation of a Node with a JSON object that maps each driver to its id of the node.
pub const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";
/// Prefix of the names of CSI volumes in a Node's status.
const PREFIX: &str = "kubernetes.io/csi/";

/// The identity of a volume. Several PersistentVolumes may refer to the same one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct VolumeId {
    pub driver: String,
    pub handle: String,
}

impl VolumeId {
    /// Returns the identity of a PersistentVolume, if a CSI driver serves it.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        source(volume).map(|it| Self { driver: it.driver.clone(), handle: it.volume_handle.clone() })
    }

    /// Parses a name from `volumesInUse` or `volumesAttached`.
    pub fn parse(unique_name: &str) -> Option<Self> {
        let (driver, handle) = unique_name.strip_prefix(PREFIX)?.split_once('^')?;
        Some(Self { driver: driver.to_owned(), handle: handle.to_owned() })
    }

    /// Returns its name in a Node's `volumesInUse` and `volumesAttached`.
    pub fn unique_name(&self) -> String {
        format!("{PREFIX}{}^{}", self.driver, self.handle)
    }

    /// Returns the name of its VolumeAttachment for a node.
    pub fn attachment(&self, node: &str) -> String {
        format!("csi-{}", digest(&format!("{}{}{node}", self.handle, self.driver)))
    }
}

/// Returns the SHA-256 of a text in hexadecimal. Kubernetes uses it to make names from the handles of volumes.
pub fn digest(text: &str) -> String {
    hex::encode(hmac_sha256::Hash::hash(text.as_bytes()))
}

/// Returns the source of a volume that a CSI driver serves. The built-in provisioner has a driver name, but no driver.
pub fn source(volume: &PersistentVolume) -> Option<&CSIPersistentVolumeSource> {
    volume.spec.as_ref()?.csi.as_ref().filter(|source| source.driver != local_path::DRIVER)
}

/// Returns whether a driver's volumes must be attached before they are mounted. True if there is no CSIDriver.
pub fn needs_attachment(driver: Option<&CSIDriver>) -> bool {
    driver.is_none_or(|driver| driver.spec.attach_required != Some(false))
}

/// Returns whether a volume may be attached to only one node at a time.
pub fn is_exclusive(volume: &PersistentVolume) -> bool {
    let modes = volume.spec.as_ref().and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    !modes.is_empty() && !modes.iter().any(|mode| mode.ends_with("Many"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_that_sidecars_expect() {
        let id = VolumeId { driver: "b".to_owned(), handle: "a".to_owned() };
        // The SHA-256 of "abc" is an example in FIPS 180.
        assert_eq!(id.attachment("c"), "csi-ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(id.unique_name(), "kubernetes.io/csi/b^a");
        assert_eq!(VolumeId::parse("kubernetes.io/csi/b^a^c").map(|id| id.handle), Some("a^c".to_owned()));
    }
}
