//! Ownership of the directories that hold the files of this machine's pods. Each directory belongs to one agent, which
//! removes all files that belong to none of its pods.
//!
//! ```text
//! ROOT/seaworthy-agent     the directory of the agent that keeps its pods' files here
//! DIR/root-dir             the directory in which the agent with this directory keeps them
//! ```

use crate::files;
use kubelet::Folders;
use rt::disk::Dir;
use std::io::{self, ErrorKind};

/// File in the pods' root directory.
const OWNER: &str = "seaworthy-agent";
/// File in the agent's directory.
const ROOT: &str = "root-dir";

/// An error claiming a directory for pods' files. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    /// Another agent uses the directory.
    #[error(
        "{root} is in use by the agent with the data directory {owner}; choose another directory with --root-dir, or \
         stop that agent's containers with `seaworthy reset --data-dir`"
    )]
    Taken {
        root: String,
        /// The other agent's directory.
        owner: String,
    },
    /// This node's pods already have their files in another directory.
    #[error(
        "this node's pods keep their files in {0}; set --root-dir to it, or stop the containers with \
         `seaworthy reset --data-dir`"
    )]
    Elsewhere(String),
    /// Reading or writing a file failed.
    #[error("{path}: {error}")]
    Io { path: String, error: io::Error },
}

/// Returns the directories for pods' files: those under `root`, or else Kubernetes' defaults, where log shippers and
/// volume drivers expect them.
pub(crate) fn folders(root: Option<&str>) -> Folders {
    root.map_or_else(Folders::default, |root| Folders {
        root: root.to_owned(),
        pod_logs: format!("{root}/log/pods"),
        container_logs: format!("{root}/log/containers"),
    })
}

/// Claims the directory `root` for the agent with the directory `dir`.
///
/// # Errors
/// Fails if `root` belongs to another agent, or if this agent has already claimed another directory.
pub(crate) async fn claim(root: &str, dir: &str) -> Result<(), ClaimError> {
    let io = |path: &str| {
        let path = path.to_owned();
        move |error| ClaimError::Io { path, error }
    };
    rt::fs::create_dir_all(root, 0o750).await.map_err(io(root))?;
    let (shared, own) = (Dir::open(root).await.map_err(io(root))?, Dir::open(dir).await.map_err(io(dir))?);
    if let Some(earlier) = files::read(&own, ROOT).await.map_err(io(dir))?.filter(|earlier| earlier != root) {
        return Err(ClaimError::Elsewhere(earlier));
    }
    match files::read(&shared, OWNER).await.map_err(io(root))? {
        Some(owner) if owner == dir => {}
        // An owner whose directory was deleted has lost its claim.
        Some(owner) if rt::fs::metadata(&format!("{owner}/{ROOT}")).await.is_ok() => {
            return Err(ClaimError::Taken { root: root.to_owned(), owner });
        }
        Some(_) | None => files::replace(&shared, OWNER, dir).await.map_err(io(root))?,
    }
    files::replace(&own, ROOT, root).await.map_err(io(dir))
}

/// Returns whether the agent with this directory has a claim. Each agent with real containers makes one before it
/// changes anything else on the machine.
pub(crate) async fn exists(dir: &str) -> bool {
    rt::fs::metadata(&format!("{dir}/{ROOT}")).await.is_ok()
}

/// Returns the UIDs of the pods that have files in the directory claimed by the agent in `dir`.
///
/// # Errors
/// Returns I/O errors.
pub(crate) async fn pods(dir: &str) -> io::Result<Vec<String>> {
    let Some(root) = files::read(&Dir::open(dir).await?, ROOT).await? else { return Ok(Vec::new()) };
    match rt::fs::read_dir(folders(Some(&root)).pod("").trim_end_matches('/')).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        pods => Ok(pods?.into_iter().map(|pod| pod.name).collect()),
    }
}

/// Removes the files of an agent's pods, whose containers have stopped, and releases the claim.
///
/// # Errors
/// Fails if something cannot be removed.
pub(crate) async fn release(dir: &str, mounts: &dyn linux::mounts::Mounts) -> io::Result<()> {
    let own = Dir::open(dir).await?;
    let Some(root) = files::read(&own, ROOT).await? else { return Ok(()) };
    let folders = folders(Some(&root).filter(|root| **root != Folders::default().root).map(String::as_str));
    kubelet::remove_pods(&folders, mounts).await?;
    Dir::open(&root).await?.remove_if_exists(OWNER).await?;
    own.remove_if_exists(ROOT).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_directory_belongs_to_one_agent() {
        rt::task::block_on(async {
            let top = tempfile::tempdir().unwrap();
            let at = |name: &str| top.path().join(name).to_string_lossy().into_owned();
            let [root, other_root, one, other] = [at("root"), at("root2"), at("one"), at("other")];
            for _ in 0..2 {
                claim(&root, &one).await.unwrap();
            }
            let taken = claim(&root, &other).await.unwrap_err().to_string();
            assert!(taken.contains(&one) && taken.contains("--root-dir"), "{taken}");
            assert!(matches!(claim(&other_root, &one).await, Err(ClaimError::Elsewhere(there)) if there == root));
            rt::fs::remove_dir_all(&one).await.unwrap();
            claim(&root, &other).await.unwrap();
        });
    }
}
