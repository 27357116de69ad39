//! The locations of pods' files on the node, and the mark that gives them to one agent.
//!
//! The paths keep their symbolic links, because drivers and log shippers see them under these names in their own
//! containers.

use rt::disk::Dir;
use rt::fs;
use rt::ownership::Ownership;
use std::io::{self, ErrorKind};

/// File in the root directory with the directory of the agent that owns it.
const OWNER: &str = "seaworthy-agent";
/// That file while it is written.
const UNFINISHED: &str = ".seaworthy-agent.tmp";
/// Read limit of that file: Linux's longest path.
const MAX_OWNER_BYTES: usize = 4096;
/// What a root directory may hold before an agent claims it: what `seaworthy reset` leaves, what an administrator or a
/// plug-in prepares, and what a new file system has.
const EXPECTED: [&str; 11] = [
    UNFINISHED,
    "config.json",
    "device-plugins",
    "local-path",
    "log",
    "lost+found",
    "plugins",
    "plugins_registry",
    "pod-resources",
    "pods",
    "seccomp",
];
/// Mode of the root directory.
const ROOT_MODE: u32 = 0o750;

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

    /// Returns the proof that deletions in these directories need. `owner` is the agent's directory.
    pub fn ownership(&self, owner: &str) -> Ownership {
        Ownership::new(&format!("{}/{OWNER}", self.root), owner, &[&self.root, &self.pod_logs])
    }

    /// Returns the directory of the agent that has claimed the root directory.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn owner(&self) -> io::Result<Option<String>> {
        match fs::read(&format!("{}/{OWNER}", self.root), MAX_OWNER_BYTES).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            text => Ok(Some(String::from_utf8_lossy(&text?).into_owned())),
        }
    }

    /// Gives the root directory to the agent with the directory `owner`, unless an agent has claimed it.
    ///
    /// # Errors
    /// `DirectoryNotEmpty` if it holds files of others, and errors of the file system.
    pub async fn claim(&self, owner: &str) -> io::Result<()> {
        if self.owner().await?.is_some() {
            return Ok(());
        }
        fs::create_dir_all(&self.root, ROOT_MODE).await?;
        let names = list(&self.root).await?.into_iter().map(|entry| entry.name);
        let pods = list(&self.pod("")).await?.into_iter().map(|entry| format!("pods/{}", entry.name));
        if let Some(foreign) = names.filter(|name| !EXPECTED.contains(&name.as_str())).chain(pods).next() {
            let why = format!(
                "it holds {foreign}, which belongs to another kubelet or program; choose an empty directory with \
                 --root-dir, or move those files away"
            );
            return Err(io::Error::new(ErrorKind::DirectoryNotEmpty, why));
        }
        self.set_owner(Some(owner)).await
    }

    /// Hands over or releases a claimed root directory.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn set_owner(&self, owner: Option<&str>) -> io::Result<()> {
        let root = Dir::open(&self.root).await?;
        match owner {
            Some(owner) => root.replace(OWNER, UNFINISHED, owner.to_owned()).await,
            None => root.remove_if_exists(OWNER).await,
        }
    }
}

/// Returns the entries of one of the agent's own directories, which may not exist yet.
pub(crate) async fn list(folder: &str) -> io::Result<Vec<fs::Entry>> {
    match fs::read_dir(folder).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        other => other,
    }
}
