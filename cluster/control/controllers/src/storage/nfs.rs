//! The built-in provisioner for NFS. A volume is a directory of an export, which a node creates at the first mount.
//!
//! To delete one, the controller gives the [order](api::volume::directory) to any ready Node, and sets that Node's
//! annotation `PROVISIONER/volume` to the volume's source as JSON. The agent responds as it does for
//! [`local_path`](api::volume::local_path).

use super::{directories, volumes};
use crate::lag;
use api::codec::Encode;
use api::core::v1::{NFSVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec};
use api::storage::v1::StorageClass;
use api::volume::directory::{Place, ordered_node};
use api::{ObjectExt, is_node_ready};
use client::{Caches, Plan};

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
    let mut new = directories::new_volume(claim, class)?;
    let path = format!("{}/{}", share.trim_end_matches('/'), new.name());
    let spec = new.spec.get_or_insert_default();
    spec.nfs = Some(NFSVolumeSource { server: server.clone(), path, read_only: None });
    spec.mount_options.clone_from(&class.mount_options);
    Ok(new)
}

/// Asks a node to delete the data of a released volume, and then deletes the volume.
pub(super) fn delete(caches: &Caches, volume: &PersistentVolume) -> Plan {
    if let Some(plan) = directories::finish(caches, volume, Place::Export) {
        return plan;
    }
    let is_hollow = |node: &Node| {
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        info.is_some_and(|info| info.container_runtime_version.starts_with("hollow:"))
    };
    let ready = caches.all::<Node>().filter(|node| is_node_ready(node));
    let node = ready.min_by_key(|node| (is_hollow(node), ordered_node(volume) != Some(node.name())));
    // A user who deletes the volume gives up on its data, which a node may be unable to reach.
    let mut plan = volumes::unprotect(volume);
    if plan.is_empty()
        && let (Some(node), Some(spec)) = (node, volume.spec.clone())
    {
        let source = PersistentVolumeSpec {
            nfs: spec.nfs,
            mount_options: spec.mount_options,
            ..PersistentVolumeSpec::default()
        };
        plan = directories::ask(volume, Place::Export, node, &source.to_json_string());
    }
    plan.requeue(lag::POLL);
    plan
}
