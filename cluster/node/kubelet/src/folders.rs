//! The locations of pods' files on the node.

/// The directories on the node for the files of real containers. Log shippers and volume drivers expect them there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folders {
    /// Pods' volumes and other files, in `pods/UID`.
    pub root: String,
    /// Containers' logs, in `NAMESPACE_NAME_UID/CONTAINER/ATTEMPT.log`.
    pub pod_logs: String,
    /// Links to the logs, named `POD_NAMESPACE_CONTAINER-ID.log`.
    pub container_logs: String,
}

impl Default for Folders {
    fn default() -> Self {
        let folder = |path: &str| path.to_owned();
        Folders {
            root: folder("/var/lib/kubelet"),
            pod_logs: folder("/var/log/pods"),
            container_logs: folder("/var/log/containers"),
        }
    }
}

impl Folders {
    /// Returns the directory of a pod.
    pub fn pod(&self, uid: &str) -> String {
        format!("{}/pods/{uid}", self.root)
    }
}
