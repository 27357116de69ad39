//! Translates a pod's volume and the settings of its driver into the arguments of calls. Pure.

use super::driver::{Access, AccessMode, Capabilities};
use super::ledger::Place;
use crate::folders::Folders;
use api::ObjectExt;
use api::core::v1::{CSIVolumeSource, PersistentVolume, Pod, SecretReference, Volume};
use api::csi::{self, VolumeId};
use api::storage::v1::{CSIDriver, CSIDriverSpec};
use api::volume::{claim_name, claims_of};
use std::collections::BTreeMap;

/// Prefix of the keys that the agent adds to the context of a volume.
pub(super) const CONTEXT: &str = "csi.storage.k8s.io/";

/// A volume that a pod wants.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) place: Place,
    pub(super) pod_uid: String,
    /// Its name in the pod's spec.
    pub(super) name: String,
    /// Its name in events: that of the PersistentVolume, if it has one.
    pub(super) shown: String,
    pub(super) is_inline: bool,
    pub(super) needs_attachment: bool,
    pub(super) read_only: bool,
    pub(super) driver: CSIDriverSpec,
    pub(super) stage_secret: Option<SecretReference>,
    pub(super) publish_secret: Option<SecretReference>,
    pub(super) expand_secret: Option<SecretReference>,
    is_block: bool,
    modes: Vec<String>,
    fs_type: String,
    mount_options: Vec<String>,
    attributes: BTreeMap<String, String>,
    group: Option<u32>,
}

/// Returns the directory that has the staging directories of all drivers.
pub(crate) fn staging_root(folders: &Folders) -> String {
    format!("{}/plugins/kubernetes.io/csi", folders.root)
}

/// Returns the directory that has one directory for each published block volume.
pub(super) fn devices_root(folders: &Folders) -> String {
    format!("{}/volumeDevices/publish", staging_root(folders))
}

/// Returns the directory at which a volume is staged.
pub(super) fn staging(folders: &Folders, id: &VolumeId) -> String {
    format!("{}/{}/{}/globalmount", staging_root(folders), id.driver, csi::digest(&id.handle))
}

impl Request {
    /// Returns the request for the volume of a claim.
    ///
    /// # Errors
    /// The driver or this node cannot mount such a volume.
    pub(super) fn of_claim(
        folders: &Folders,
        pod: &Pod,
        volume: &Volume,
        bound: &PersistentVolume,
        driver: Option<&CSIDriver>,
    ) -> Result<Self, String> {
        let (Some(id), Some(source), Some(spec)) = (VolumeId::of(bound), csi::source(bound), &bound.spec) else {
            return Err(format!("persistentvolume {:?} has no CSI driver", bound.name()));
        };
        let is_block = crate::pod::volumes::check_mode(pod, volume, bound)?;
        let mut common = Self::new(folders, pod, volume, id, Some(bound.name()), driver)?;
        if is_block {
            common.place.target = format!("{}/{}/{}", devices_root(folders), bound.name(), pod.uid());
            common.group = None;
        }
        // A pod may name a claim twice, and gets one mount for both.
        let claim = claim_name(pod, volume);
        let mut uses = claims_of(pod).filter(|(_, name)| Some(name) == claim.as_ref());
        let only_reads = uses.all(|(it, _)| crate::pod::volumes::is_read_only(it));
        Ok(Self {
            needs_attachment: csi::needs_attachment(driver),
            read_only: only_reads || source.read_only == Some(true),
            stage_secret: source.node_stage_secret_ref.clone(),
            publish_secret: source.node_publish_secret_ref.clone(),
            expand_secret: source.node_expand_secret_ref.clone(),
            modes: spec.access_modes.clone().unwrap_or_default(),
            fs_type: source.fs_type.clone().unwrap_or_default(),
            mount_options: spec.mount_options.clone().unwrap_or_default(),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            is_block,
            ..common
        })
    }

    /// Returns the request for an inline ephemeral volume.
    ///
    /// # Errors
    /// The driver does not offer such volumes.
    pub(super) fn inline(
        folders: &Folders,
        pod: &Pod,
        volume: &Volume,
        source: &CSIVolumeSource,
        driver: Option<&CSIDriver>,
    ) -> Result<Self, String> {
        let handle = format!("csi-{}", csi::digest(&format!("{}{}", pod.uid(), volume.name)));
        let secret =
            |name: &String| SecretReference { name: Some(name.clone()), namespace: Some(pod.namespace().into()) };
        Ok(Self {
            read_only: source.read_only == Some(true),
            publish_secret: source.node_publish_secret_ref.as_ref().map(|it| secret(&it.name)),
            fs_type: source.fs_type.clone().unwrap_or_default(),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            ..Self::new(folders, pod, volume, VolumeId { driver: source.driver.clone(), handle }, None, driver)?
        })
    }

    fn new(
        folders: &Folders,
        pod: &Pod,
        volume: &Volume,
        id: VolumeId,
        persistent: Option<&str>,
        driver: Option<&CSIDriver>,
    ) -> Result<Self, String> {
        let driver = driver.map(|driver| driver.spec.clone()).unwrap_or_default();
        let mode = if persistent.is_some() { "Persistent" } else { "Ephemeral" };
        let offered = driver.volume_lifecycle_modes.clone().unwrap_or_else(|| vec!["Persistent".to_owned()]);
        if !offered.iter().any(|it| it == mode) {
            let name = &id.driver;
            return Err(format!("volume mode {mode:?} not supported by driver {name} (only supports {offered:?})"));
        }
        let shown = persistent.unwrap_or(&volume.name).to_owned();
        let target = format!("{}/volumes/kubernetes.io~csi/{shown}/mount", folders.pod(pod.uid()));
        Ok(Self {
            place: Place { id, target },
            pod_uid: pod.uid().to_owned(),
            name: volume.name.clone(),
            shown,
            is_inline: persistent.is_none(),
            needs_attachment: false,
            read_only: false,
            driver,
            stage_secret: None,
            publish_secret: None,
            expand_secret: None,
            is_block: false,
            modes: vec!["ReadWriteOnce".to_owned()],
            fs_type: String::new(),
            mount_options: Vec::new(),
            attributes: BTreeMap::new(),
            group: crate::ownership::group(pod),
        })
    }

    pub(super) fn is_for_one_pod(&self) -> bool {
        self.modes.iter().any(|mode| mode == "ReadWriteOncePod")
    }

    /// Returns the volume as a driver gets it, without secrets and the attacher's result.
    pub(super) fn access(&self, can: Capabilities) -> Access {
        let mode = match self.modes.first().map(String::as_str) {
            Some("ReadOnlyMany") => AccessMode::MultiNodeReaderOnly,
            Some("ReadWriteMany") => AccessMode::MultiNodeMultiWriter,
            Some("ReadWriteOncePod") if can.counts_writers => AccessMode::SingleNodeSingleWriter,
            _ if can.counts_writers => AccessMode::SingleNodeMultiWriter,
            _ => AccessMode::SingleNodeWriter,
        };
        Access {
            handle: self.place.id.handle.clone(),
            mode,
            is_block: self.is_block,
            fs_type: self.fs_type.clone(),
            mount_options: self.mount_options.clone(),
            group: self.group.filter(|_| can.sets_group),
            context: self.attributes.clone(),
            ..Access::default()
        }
    }

    /// Returns the details of the pod that the driver has asked for.
    pub(super) fn pod_info(&self, pod: &Pod) -> Vec<(String, String)> {
        let info = [
            ("pod.name", pod.name()),
            ("pod.namespace", pod.namespace()),
            ("pod.uid", pod.uid()),
            ("serviceAccount.name", pod.spec.as_ref().and_then(|it| it.service_account_name.as_deref()).unwrap_or("")),
            ("ephemeral", if self.is_inline { "true" } else { "false" }),
        ];
        let wanted = info.into_iter().filter(|_| self.driver.pod_info_on_mount == Some(true));
        wanted.map(|(key, value)| (format!("{CONTEXT}{key}"), value.to_owned())).collect()
    }

    /// Returns the group that the agent must set as the owner of the volume's files.
    pub(super) fn group_to_apply(&self, can: Capabilities) -> Option<u32> {
        let applies = match self.driver.fs_group_policy.as_deref() {
            Some("None") => false,
            Some("File") => true,
            _ => !self.fs_type.is_empty() && self.modes.iter().any(|mode| mode.starts_with("ReadWriteOnce")),
        };
        self.group.filter(|_| applies && !can.sets_group && !self.read_only)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn pod(uid: &str, volume: &Value) -> (Pod, Volume) {
        let spec = json!({"containers": [], "securityContext": {"fsGroup": 7}, "volumes": [volume]});
        let pod = json!({"metadata": {"name": "p", "namespace": "d", "uid": uid}, "spec": spec});
        (from_value(pod).unwrap(), from_value(volume.clone()).unwrap())
    }

    fn driver(spec: Option<Value>) -> Option<CSIDriver> {
        spec.map(|spec| from_value(json!({"metadata": {}, "spec": spec})).unwrap())
    }

    /// Returns the request of the pod with this UID for the volume `v`.
    pub(in crate::csi) fn claimed(uid: &str, mode: &str, spec: Option<Value>) -> Request {
        let (pod, volume) = pod(uid, &json!({"name": "data", "persistentVolumeClaim": {"claimName": "c"}}));
        let source = json!({"driver": "disks", "volumeHandle": "abc", "fsType": "ext4"});
        let bound = from_value(json!({"metadata": {"name": "v"}, "spec": {"accessModes": [mode], "csi": source}}));
        Request::of_claim(&Folders::default(), &pod, &volume, &bound.unwrap(), driver(spec).as_ref()).unwrap()
    }

    #[test]
    fn paths_are_those_of_kubernetes() {
        let Place { id, target } = claimed("u", "ReadWriteOnce", None).place;
        assert_eq!(target, "/var/lib/kubelet/pods/u/volumes/kubernetes.io~csi/v/mount");
        let digest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let expected = format!("/var/lib/kubelet/plugins/kubernetes.io/csi/disks/{digest}/globalmount");
        assert_eq!(staging(&Folders::default(), &id), expected);
    }

    #[test]
    fn only_drivers_that_count_writers_get_the_newer_access_modes() {
        let number = |mode: &str, counts_writers| {
            claimed("u", mode, None).access(Capabilities { counts_writers, ..Capabilities::default() }).mode as i32
        };
        let modes = ["ReadWriteOnce", "ReadWriteOncePod", "ReadOnlyMany", "ReadWriteMany"];
        assert_eq!(modes.map(|mode| number(mode, false)), [1, 1, 3, 5]);
        assert_eq!(modes.map(|mode| number(mode, true)), [7, 6, 3, 5]);
    }

    #[test]
    fn the_drivers_policy_decides_how_the_group_is_applied() {
        let groups = |mode: &str, policy: Option<&str>, sets_group| {
            let request = claimed("u", mode, policy.map(|policy| json!({"fsGroupPolicy": policy})));
            let can = Capabilities { sets_group, ..Capabilities::default() };
            (request.group_to_apply(can), request.access(can).group)
        };
        assert_eq!(groups("ReadWriteOnce", None, false), (Some(7), None));
        assert_eq!(groups("ReadWriteMany", None, false), (None, None));
        assert_eq!(groups("ReadWriteMany", Some("File"), false), (Some(7), None));
        assert_eq!(groups("ReadWriteOnce", Some("None"), false), (None, None));
        assert_eq!(groups("ReadWriteOnce", Some("File"), true), (None, Some(7)));
    }

    #[test]
    fn an_inline_volume_needs_a_driver_that_offers_it() {
        let (pod, volume) = pod("a", &json!({"name": "bc", "csi": {"driver": "disks"}}));
        let source = volume.csi.clone().unwrap();
        let inline = |spec| Request::inline(&Folders::default(), &pod, &volume, &source, driver(spec).as_ref());
        let why = r#"volume mode "Ephemeral" not supported by driver disks (only supports ["Persistent"])"#;
        assert_eq!(inline(None).unwrap_err(), why);
        let request = inline(Some(json!({"volumeLifecycleModes": ["Ephemeral"], "podInfoOnMount": true}))).unwrap();
        assert!(request.place.id.handle.starts_with("csi-ba7816bf") && !request.needs_attachment);
        assert!(request.pod_info(&pod).contains(&(format!("{CONTEXT}ephemeral"), "true".to_owned())));
    }
}
