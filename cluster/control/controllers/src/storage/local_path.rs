//! The built-in provisioner. A volume is a directory that its node creates at the first mount; see
//! [`api::volume::local_path`].
//!
//! A node deletes data only when an annotation of its Node asks for it, never because an object is missing.

use super::{PROVISIONED_BY, volumes};
use crate::fields::{annotate, patch_metadata};
use crate::lag;
use api::core::v1::{
    CSIPersistentVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, VolumeNodeAffinity,
};
use api::matching::only_node;
use api::storage::v1::StorageClass;
use api::volume::local_path::{DELETE, DELETED, DRIVER, annotation};
use api::volume::nodes_of;
use api::{ObjectExt, ObjectMeta};
use client::{By, plan::reference};
use client::{Caches, Plan, Write};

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
    let mut new = new_directory(claim, class)?;
    let (volume_handle, spec) = (new.name().to_owned(), new.spec.get_or_insert_default());
    if spec.access_modes.iter().flatten().any(|mode| !mode.starts_with("ReadWriteOnce")) {
        return Err("a directory belongs to one node; use the access mode ReadWriteOnce or ReadWriteOncePod");
    }
    spec.csi = Some(CSIPersistentVolumeSource { driver: DRIVER.to_owned(), volume_handle, ..Default::default() });
    spec.node_affinity = Some(VolumeNodeAffinity { required: Some(only_node(node.name())) });
    Ok(new)
}

/// Returns a volume for a claim that is a new directory, without its source.
pub(super) fn new_directory(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
) -> Result<PersistentVolume, &'static str> {
    let wants = claim.spec.clone().unwrap_or_default();
    if wants.volume_mode.as_deref() == Some("Block") {
        return Err("a directory is no block device; use the volumeMode Filesystem");
    }
    if wants.selector.is_some() || wants.data_source.is_some() || wants.data_source_ref.is_some() {
        return Err("a new directory is empty and has no labels; remove the selector and the data source");
    }
    let name = format!("pvc-{}", claim.uid());
    let spec = PersistentVolumeSpec {
        access_modes: wants.access_modes,
        capacity: wants.resources.and_then(|it| Some([it.requests?.remove_entry("storage")?].into())),
        claim_ref: Some(reference(claim)),
        persistent_volume_reclaim_policy: class.reclaim_policy.clone(),
        storage_class_name: class.metadata.name.clone(),
        volume_attributes_class_name: wants.volume_attributes_class_name,
        volume_mode: wants.volume_mode,
        ..PersistentVolumeSpec::default()
    };
    let mut metadata = ObjectMeta { name: Some(name), ..ObjectMeta::default() };
    annotate(&mut metadata, PROVISIONED_BY, &class.provisioner);
    Ok(PersistentVolume { metadata, spec: Some(spec), status: None })
}

/// Asks the node to delete the data of a released volume, and then deletes the volume.
pub(super) fn delete(caches: &Caches, volume: &PersistentVolume) -> Plan {
    let (nodes, key) = (nodes_of(volume), annotation(volume.name()));
    let Some(node) = caches.all::<Node>().find(|node| nodes.matches(node.name(), node.labels())) else {
        let mut plan = volumes::unprotect(volume);
        plan.warn(
            volume,
            "VolumeFailedDelete",
            "its node does not exist; if it will not come back, delete this volume",
        );
        // The node may register again.
        plan.requeue(lag::POLL);
        return plan;
    };
    match node.annotations().get(&key).map(String::as_str) {
        Some(DELETE) => Plan::nothing(),
        Some(DELETED) if volume.is_terminating() => volumes::unprotect(volume),
        Some(DELETED) => Plan::write(Write::delete(volume)),
        Some(_) | None => {
            mark::sometimes!("a node is asked to delete a volume");
            let mut request = ObjectMeta::default();
            annotate(&mut request, &key, DELETE);
            // The empty patch fails if the volume has changed, for example to be retained.
            Plan::writes(vec![patch_metadata(volume, ObjectMeta::default()), patch_metadata(&**node, request)])
        }
    }
}

/// Removes a node's annotation about a deleted volume.
pub(super) fn forget(caches: &Caches, volume: &str) -> Plan {
    let (local, nfs) = (annotation(volume), super::nfs::annotation(volume));
    // Any node can be asked about an NFS volume, and none should keep trying after the volume is gone.
    let has_confirmed = |node: &Node| node.annotations().get(&local).is_some_and(|state| state == DELETED);
    let with = |key: &str| caches.related::<Node>(By::Annotation(key));
    let marked = with(&local).filter(|node| has_confirmed(node)).chain(with(&nfs));
    let without = marked.map(|node| {
        let mut node = Node::clone(node);
        node.metadata.annotations.get_or_insert_default().retain(|key, _| *key != local && *key != nfs);
        Write::update(&node)
    });
    Plan::writes(without.collect())
}
