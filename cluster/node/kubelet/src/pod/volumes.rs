//! Reads the volumes from a pod's spec.

use api::core::v1::{Container, ImageVolumeSource, PersistentVolume, Pod, Volume, VolumeDevice, VolumeMount};
use std::collections::BTreeSet;

/// Returns the volumes that a pod's containers use. As in Kubernetes, only these are set up.
pub(crate) fn used(pod: &Pod) -> Vec<&Volume> {
    let mut names = BTreeSet::new();
    for (mounts, devices) in uses(pod) {
        names.extend(mounts.iter().map(|mount| &mount.name).chain(devices.iter().map(|device| &device.name)));
    }
    all(pod).filter(|volume| names.contains(&volume.name)).collect()
}

/// Returns all volumes of a pod, used or not.
pub(crate) fn all(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten())
}

/// Returns the mounts and the devices of each container, of any kind.
fn uses(pod: &Pod) -> impl Iterator<Item = (&[VolumeMount], &[VolumeDevice])> {
    let lists = pod.spec.iter().flat_map(|spec| {
        let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
        let ephemeral = spec.ephemeral_containers.iter().flatten().map(|it| (&it.volume_mounts, &it.volume_devices));
        containers.map(|it| (&it.volume_mounts, &it.volume_devices)).chain(ephemeral)
    });
    lists.map(|(mounts, devices)| (mounts.as_deref().unwrap_or_default(), devices.as_deref().unwrap_or_default()))
}

/// Returns whether a container uses a volume as a block device.
pub(crate) fn is_device(pod: &Pod, volume: &Volume) -> bool {
    uses(pod).flat_map(|(_, devices)| devices).any(|device| device.name == volume.name)
}

/// Checks that the containers use a volume as its PersistentVolume provides it. Returns whether it is a block device.
///
/// # Errors
/// Kubernetes' message for a mismatch.
pub(crate) fn check_mode(pod: &Pod, volume: &Volume, bound: &PersistentVolume) -> Result<bool, String> {
    let is_block = bound.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()) == Some("Block");
    let is_mounted = uses(pod).flat_map(|(mounts, _)| mounts).any(|mount| mount.name == volume.name);
    let name = &volume.name;
    match is_block {
        true if is_mounted => Err(format!("volume {name} has volumeMode Block, but is specified in volumeMounts")),
        false if is_device(pod, volume) => {
            Err(format!("volume {name} has volumeMode Filesystem, but is specified in volumeDevices"))
        }
        _ => Ok(is_block),
    }
}

/// Returns the image volumes that a container mounts, with their names.
pub(crate) fn images<'a>(pod: &'a Pod, container: &Container) -> Vec<(&'a str, &'a ImageVolumeSource)> {
    let is_mounted = |volume: &&Volume| container.volume_mounts.iter().flatten().any(|it| it.name == volume.name);
    all(pod).filter(is_mounted).filter_map(|volume| Some((volume.name.as_str(), volume.image.as_ref()?))).collect()
}

pub(crate) fn is_read_only(volume: &Volume) -> bool {
    volume.persistent_volume_claim.as_ref().is_some_and(|source| source.read_only == Some(true))
        || volume.csi.as_ref().is_some_and(|source| source.read_only == Some(true))
        || volume.nfs.as_ref().is_some_and(|source| source.read_only == Some(true))
}
