//! The built-in provisioner. A volume is a directory that its node creates at the first mount; see
//! [`api::volume::directory`].

use super::{directories, volumes};
use crate::lag;
use api::ObjectExt;
use api::core::v1::{CSIPersistentVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, VolumeNodeAffinity};
use api::matching::only_node;
use api::storage::v1::StorageClass;
use api::volume::directory::Place;
use api::volume::local_path::{DELETE, DRIVER};
use api::volume::nodes_of;
use client::{Caches, Plan};

/// Returns the volume for a claim.
///
/// # Errors
/// The claim or its class requests something that a directory cannot provide.
pub(super) fn new_volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: Option<&Node>,
) -> Result<PersistentVolume, &'static str> {
    let node = node.ok_or("no node was selected; use a class with volumeBindingMode WaitForFirstConsumer")?;
    let mut new = directories::new_volume(claim, class)?;
    let (volume_handle, spec) = (new.name().to_owned(), new.spec.get_or_insert_default());
    if spec.access_modes.iter().flatten().any(|mode| !mode.starts_with("ReadWriteOnce")) {
        return Err("a directory belongs to one node; use the access mode ReadWriteOnce or ReadWriteOncePod");
    }
    spec.csi = Some(CSIPersistentVolumeSource { driver: DRIVER.to_owned(), volume_handle, ..Default::default() });
    spec.node_affinity = Some(VolumeNodeAffinity { required: Some(only_node(node.name())) });
    Ok(new)
}

/// Asks the node to delete the data of a released volume, and then deletes the volume.
pub(super) fn delete(caches: &Caches, volume: &PersistentVolume) -> Plan {
    if let Some(plan) = directories::finish(caches, volume, Place::Node) {
        return plan;
    }
    let nodes = nodes_of(volume);
    if let Some(node) = caches.all::<Node>().find(|node| nodes.matches(node.name(), node.labels())) {
        return directories::ask(volume, Place::Node, node, DELETE);
    }
    lag::catch_up::<Node>(caches, &volume.metadata).unwrap_or_else(|| {
        let mut plan = volumes::unprotect(volume);
        let why = "its node does not exist; if it will not come back, delete this volume";
        plan.warn(volume, "VolumeFailedDelete", why);
        // The node may register again.
        plan.requeue(lag::POLL);
        plan
    })
}
