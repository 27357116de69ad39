//! The built-in provisioner for NFS. A volume is a directory of an export, which a node creates at the first mount.
//!
//! To delete one, the controller sets the annotation `PROVISIONER/volume` of any ready Node to the volume's source as
//! JSON, and the agent responds as it does for [`local_path`](api::volume::local_path).

use super::{local_path, volumes};
use crate::fields::{annotate, patch_metadata};
use crate::lag;
use api::codec::Encode;
use api::core::v1::{NFSVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec};
use api::storage::v1::StorageClass;
use api::volume::NFS_PROVISIONER;
use api::volume::local_path::DELETED;
use api::{ObjectExt, ObjectMeta, is_node_ready};
use client::{By, Caches, Plan, Write};

/// Returns the volume for a claim.
///
/// # Errors
/// The class names no export, or the claim requests something that a directory cannot provide.
pub(super) fn new_volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
) -> Result<PersistentVolume, &'static str> {
    let parameter = |name: &str| class.parameters.as_ref()?.get(name).filter(|value| !value.is_empty());
    let (Some(server), Some(share)) = (parameter("server"), parameter("share").filter(|it| it.starts_with('/'))) else {
        return Err("the class needs the parameters server and share, which is an absolute path");
    };
    let mut new = local_path::new_directory(claim, class)?;
    let path = format!("{}/{}", share.trim_end_matches('/'), new.name());
    let spec = new.spec.get_or_insert_default();
    spec.nfs = Some(NFSVolumeSource { server: server.clone(), path, read_only: None });
    spec.mount_options.clone_from(&class.mount_options);
    Ok(new)
}

/// Returns the key of the annotation about a volume.
pub(super) fn annotation(volume: &str) -> String {
    format!("{NFS_PROVISIONER}/{volume}")
}

/// Asks a node to delete the data of a released volume, and then deletes the volume.
pub(super) fn delete(caches: &Caches, volume: &PersistentVolume) -> Plan {
    let key = annotation(volume.name());
    if caches
        .related::<Node>(By::Annotation(&key))
        .any(|node| node.annotations().get(&key).is_some_and(|state| state == DELETED))
    {
        return if volume.is_terminating() { volumes::unprotect(volume) } else { Plan::write(Write::delete(volume)) };
    }
    let ready = || caches.all::<Node>().filter(|node| is_node_ready(node));
    let is_hollow = |node: &Node| {
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        info.is_some_and(|info| info.container_runtime_version.starts_with("hollow:"))
    };
    // A user who deletes the volume gives up on its data, which a node may be unable to reach.
    let mut plan = volumes::unprotect(volume);
    if plan.is_empty()
        && !ready().any(|node| node.annotations().contains_key(&key))
        && let (Some(node), Some(spec)) = (ready().min_by_key(|node| is_hollow(node)), volume.spec.clone())
    {
        let source = PersistentVolumeSpec {
            nfs: spec.nfs,
            mount_options: spec.mount_options,
            ..PersistentVolumeSpec::default()
        };
        let mut request = ObjectMeta::default();
        annotate(&mut request, &key, source.to_json_string());
        // The empty patch fails if the volume has changed, for example to be retained.
        plan.writes = vec![patch_metadata(volume, ObjectMeta::default()), patch_metadata(&**node, request)];
    }
    plan.requeue(lag::POLL);
    plan
}
