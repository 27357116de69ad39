//! The kinds of volumes that this node supports, and their directories.

use crate::folders::Folders;
use crate::pod::volumes::used;
use api::core::v1::{Pod, Volume};

/// A kind of volume that this node can set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    EmptyDir,
    HostPath,
    ConfigMap,
    Secret,
    DownwardApi,
    Projected,
    /// The volume of a claim, named or ephemeral.
    Claim,
    /// An inline volume of a CSI driver.
    Csi,
    Nfs,
    /// The files of an image, which the runtime mounts.
    Image,
}

impl Kind {
    /// Returns the kind of a volume.
    ///
    /// # Errors
    /// Fails if the volume needs storage from elsewhere, which this node does not support.
    pub(crate) fn of(volume: &Volume) -> Result<Kind, String> {
        let supported = [
            (Kind::EmptyDir, volume.empty_dir.is_some()),
            (Kind::HostPath, volume.host_path.is_some()),
            (Kind::ConfigMap, volume.config_map.is_some()),
            (Kind::Secret, volume.secret.is_some()),
            (Kind::DownwardApi, volume.downward_api.is_some()),
            (Kind::Projected, volume.projected.is_some()),
            (Kind::Claim, volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some()),
            (Kind::Csi, volume.csi.is_some()),
            (Kind::Nfs, volume.nfs.is_some()),
            (Kind::Image, volume.image.is_some()),
        ];
        if let Some((kind, _)) = supported.into_iter().find(|(_, is_it)| *is_it) {
            return Ok(kind);
        }
        match unsupported(volume) {
            Some(kind) => Err(format!("{kind} volumes are not supported by this node yet")),
            // Kubernetes treats a volume without a source as an empty directory.
            None => Ok(Kind::EmptyDir),
        }
    }

    /// Returns the directory for this kind among a pod's volumes, with Kubernetes' name; `None` for a kind used in
    /// place.
    pub(super) fn folder(self) -> Option<&'static str> {
        match self {
            Kind::EmptyDir => Some("kubernetes.io~empty-dir"),
            Kind::HostPath | Kind::Image => None,
            Kind::ConfigMap => Some("kubernetes.io~configmap"),
            Kind::Secret => Some("kubernetes.io~secret"),
            Kind::DownwardApi => Some("kubernetes.io~downward-api"),
            Kind::Projected => Some("kubernetes.io~projected"),
            Kind::Claim => Some("kubernetes.io~local-volume"),
            Kind::Csi => Some("kubernetes.io~csi"),
            Kind::Nfs => Some("kubernetes.io~nfs"),
        }
    }

    /// Returns whether the agent writes the files of such a volume. Containers only read these, and they follow their
    /// sources.
    pub(crate) fn is_written(self) -> bool {
        match self {
            Kind::EmptyDir | Kind::HostPath | Kind::Claim | Kind::Csi | Kind::Nfs | Kind::Image => false,
            Kind::ConfigMap | Kind::Secret | Kind::DownwardApi | Kind::Projected => true,
        }
    }
}

/// Returns the name of a volume's source, if this node does not support it.
fn unsupported(volume: &Volume) -> Option<&'static str> {
    let kinds = [
        ("iscsi", volume.iscsi.is_some()),
        ("fc", volume.fc.is_some()),
        ("flexVolume", volume.flex_volume.is_some()),
        ("gitRepo", volume.git_repo.is_some()),
        ("awsElasticBlockStore", volume.aws_elastic_block_store.is_some()),
        ("azureDisk", volume.azure_disk.is_some()),
        ("azureFile", volume.azure_file.is_some()),
        ("cephfs", volume.cephfs.is_some()),
        ("cinder", volume.cinder.is_some()),
        ("flocker", volume.flocker.is_some()),
        ("gcePersistentDisk", volume.gce_persistent_disk.is_some()),
        ("glusterfs", volume.glusterfs.is_some()),
        ("photonPersistentDisk", volume.photon_persistent_disk.is_some()),
        ("portworxVolume", volume.portworx_volume.is_some()),
        ("quobyte", volume.quobyte.is_some()),
        ("rbd", volume.rbd.is_some()),
        ("scaleIO", volume.scale_io.is_some()),
        ("storageos", volume.storageos.is_some()),
        ("vsphereVolume", volume.vsphere_volume.is_some()),
    ];
    kinds.into_iter().find(|(_, is_it)| *is_it).map(|(kind, _)| kind)
}

/// The locations of one pod's volumes on the node.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// The pod's directory.
    pub(crate) pod: String,
}

impl Layout {
    pub(crate) fn new(folders: &Folders, uid: &str) -> Layout {
        Layout { pod: folders.pod(uid) }
    }

    /// Returns the directory that has one directory of volumes for each kind.
    pub(crate) fn volumes(&self) -> String {
        format!("{}/volumes", self.pod)
    }

    /// Returns the directory with the mounts for subPaths.
    pub(crate) fn sub_paths(&self) -> String {
        format!("{}/volume-subpaths", self.pod)
    }

    /// Returns the directory of a volume; `None` for a hostPath or an image.
    pub(crate) fn volume(&self, kind: Kind, name: &str) -> Option<String> {
        kind.folder().map(|folder| format!("{}/{folder}/{name}", self.volumes()))
    }

    /// Returns the path at which the node mounts the subPath of a container's mount. `index` is the mount's, from 0.
    pub(crate) fn sub_path(&self, volume: &str, container: &str, index: usize) -> String {
        format!("{}/{volume}/{container}/{index}", self.sub_paths())
    }
}

/// Returns the volumes whose files the agent has to keep up to date.
pub(crate) fn written(pod: &Pod) -> Vec<&Volume> {
    used(pod).into_iter().filter(|volume| Kind::of(volume).is_ok_and(Kind::is_written)).collect()
}

/// Returns whether a pod's files contain its labels or annotations, which may change.
pub(crate) fn exposes_metadata(pod: &Pod) -> bool {
    used(pod).into_iter().any(|volume| {
        let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        volume.downward_api.is_some() || sources.into_iter().any(|source| source.downward_api.is_some())
    })
}
