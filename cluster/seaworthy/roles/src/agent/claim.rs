//! Ownership of the directories that hold the files of this machine's pods. Each directory belongs to one agent, which
//! removes all files that belong to none of its pods.
//!
//! ```text
//! ROOT/seaworthy-agent     the directory of the agent that keeps its pods' files here
//! DIR/root-dir             the directory in which the agent with this directory keeps them
//! ```
//!
//! Both files have paths as they were first given. Other paths to the same directories stand for these, because the
//! names of running containers' files and of the node's kernel objects derive from them.

use crate::files;
use kubelet::Folders;
use rt::disk::Dir;
use rt::fs;
use std::io::{self, ErrorKind};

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
    /// The directory that this node has claimed is gone, or another has taken its place.
    #[error(
        "the files of this node's pods and volumes are missing from {0}; mount its disk again, or run `seaworthy \
         reset --data-dir` to start without them"
    )]
    Missing(String),
    /// Reading or writing a file failed.
    #[error("{path}: {error}")]
    Io { path: String, error: io::Error },
}

/// Returns the directories for pods' files: those under `root`, or else Kubernetes' defaults, where log shippers and
/// volume drivers expect them.
fn folders(root: Option<&str>) -> Folders {
    root.map_or_else(Folders::default, |root| Folders {
        root: root.to_owned(),
        pod_logs: format!("{root}/log/pods"),
        container_logs: format!("{root}/log/containers"),
    })
}

/// Returns the directories that the agent with the directory `dir` has claimed.
async fn claimed(dir: &str) -> io::Result<Option<Folders>> {
    let root = files::peek(&format!("{dir}/{ROOT}")).await?.map(|root| String::from_utf8_lossy(&root).into_owned());
    Ok(root.map(|root| folders(Some(&*root).filter(|root| *root != Folders::default().root))))
}

/// Returns them only if their mark still names that agent.
async fn owned(dir: &str) -> io::Result<Option<Folders>> {
    let Some(folders) = claimed(dir).await? else { return Ok(None) };
    Ok((folders.owner().await?.as_deref() == Some(dir)).then_some(folders))
}

async fn is_same(one: &str, other: &str) -> io::Result<bool> {
    Ok(one == other || fs::resolve(one).await? == fs::resolve(other).await?)
}

/// Returns the path under which the agent with the directory `dir` has made its claim, or else `dir`.
///
/// # Errors
/// Returns I/O errors.
pub(crate) async fn known_path(dir: &str) -> io::Result<String> {
    if let Some(folders) = claimed(dir).await?
        && let Some(owner) = folders.owner().await?
        && is_same(&owner, dir).await?
    {
        return Ok(owner);
    }
    Ok(dir.to_owned())
}

/// Claims the directory `root`, by default that of Kubernetes, for the agent with the directory `dir`.
///
/// # Errors
/// Fails if `root` belongs to another agent or program, if this agent has already claimed another directory, or if its
/// files are gone.
pub(crate) async fn claim(root: Option<&str>, dir: &str) -> Result<Folders, ClaimError> {
    let io = |path: &str| {
        let path = path.to_owned();
        move |error| ClaimError::Io { path, error }
    };
    let (wanted, earlier) = (folders(root), claimed(dir).await.map_err(io(dir))?);
    let folders = match &earlier {
        Some(earlier) if !is_same(&earlier.root, &wanted.root).await.map_err(io(&wanted.root))? => {
            return Err(ClaimError::Elsewhere(earlier.root.clone()));
        }
        Some(earlier) if earlier.root != wanted.root => earlier.clone(),
        Some(_) | None => wanted,
    };
    let root = &folders.root;
    match folders.owner().await.map_err(io(root))? {
        Some(owner) if owner == dir => {}
        Some(owner) => match claimed(&owner).await.map_err(io(&owner))? {
            Some(its) if is_same(&its.root, root).await.map_err(io(root))? => {
                return Err(ClaimError::Taken { root: root.clone(), owner });
            }
            // An owner whose directory was deleted has lost its claim.
            Some(_) | None => folders.set_owner(Some(dir)).await.map_err(io(root))?,
        },
        None if earlier.is_some() => return Err(ClaimError::Missing(root.clone())),
        None => folders.claim(dir).await.map_err(io(root))?,
    }
    files::replace(&Dir::open(dir).await.map_err(io(dir))?, ROOT, root).await.map_err(io(dir))?;
    Ok(folders)
}

/// Returns whether the agent with this directory has a claim. Each agent with real containers makes one before it
/// changes anything else on the machine.
pub(crate) async fn exists(dir: &str) -> bool {
    fs::metadata(&format!("{dir}/{ROOT}")).await.is_ok()
}

/// Returns the UIDs of the pods that have files in the directory claimed by the agent in `dir`.
///
/// # Errors
/// Returns I/O errors.
pub(crate) async fn pods(dir: &str) -> io::Result<Vec<String>> {
    let Some(folders) = owned(dir).await? else { return Ok(Vec::new()) };
    match fs::read_dir(&folders.pod("")).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        pods => Ok(pods?.into_iter().map(|pod| pod.name).collect()),
    }
}

/// Removes the files of an agent's pods, whose containers have stopped, and releases the claim. Leaves a directory
/// alone that is not the agent's any more.
///
/// # Errors
/// Fails if something cannot be removed.
pub(crate) async fn release(dir: &str, mounts: &dyn linux::mounts::Mounts) -> io::Result<()> {
    if let Some(owned) = owned(dir).await? {
        kubelet::remove_pods(&owned, dir, mounts).await?;
        // An agent that was given the default directory by name has its logs in there.
        kubelet::remove_pods(&folders(Some(&owned.root)), dir, mounts).await?;
        owned.set_owner(None).await?;
    }
    Dir::open(dir).await?.remove_if_exists(ROOT).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a test with a function that names paths in a temporary directory.
    fn check(test: impl AsyncFnOnce(&dyn Fn(&str) -> String)) {
        let top = tempfile::tempdir().unwrap();
        rt::task::block_on(test(&|name| format!("{}/{name}", top.path().display())));
    }

    async fn create(path: &str) {
        fs::create_dir_all(path, 0o700).await.unwrap();
    }

    #[test]
    fn a_root_directory_belongs_to_one_agent() {
        check(async |at| {
            let [root, other_root, one, other] = ["root", "root2", "one", "other"].map(at);
            for _ in 0..2 {
                claim(Some(&root), &one).await.unwrap();
            }
            let taken = claim(Some(&root), &other).await.unwrap_err().to_string();
            assert!(taken.contains(&one) && taken.contains("--root-dir"), "{taken}");
            assert!(matches!(claim(Some(&other_root), &one).await, Err(ClaimError::Elsewhere(it)) if it == root));
            fs::rename(&one, &at("deleted")).await.unwrap();
            claim(Some(&root), &other).await.unwrap();
        });
    }

    #[test]
    fn a_root_directory_with_foreign_files_is_refused() {
        check(async |at| {
            for (root, foreign) in [("kubelet", "pods/uid"), ("home", "photos")] {
                create(&at(&format!("{root}/{foreign}"))).await;
                let refusal = claim(Some(&at(root)), &at("node")).await.unwrap_err().to_string();
                assert!(refusal.contains(&format!("it holds {foreign},")), "{refusal}");
                assert_eq!(fs::read_dir(&at(root)).await.unwrap().len(), 1);
            }
        });
    }

    #[test]
    fn a_root_directory_that_is_gone_is_not_created_again_before_a_reset() {
        check(async |at| {
            let (root, node, mounts) = (at("root"), at("node"), linux::Linux::real().mounts);
            claim(Some(&root), &node).await.unwrap();
            fs::rename(&root, &at("disk")).await.unwrap();
            assert!(matches!(claim(Some(&root), &node).await, Err(ClaimError::Missing(_))));
            assert!(fs::metadata(&root).await.is_err());

            create(&at("root/pods/foreign")).await;
            release(&node, &*mounts).await.unwrap();
            fs::remove_dir(&at("root/pods/foreign")).await.unwrap();
            claim(Some(&root), &node).await.unwrap();
        });
    }

    #[test]
    fn a_reset_keeps_volumes_for_the_next_agent() {
        check(async |at| {
            claim(Some(&at("root")), &at("node")).await.unwrap();
            for dir in ["pods/uid/volumes", "log/pods/default_a_uid/c", "log/pods/default_b_foreign", "local-path/v"] {
                create(&at(&format!("root/{dir}"))).await;
            }
            release(&at("node"), &*linux::Linux::real().mounts).await.unwrap();
            claim(Some(&at("root")), &at("next")).await.unwrap();
            for (dir, left) in [("pods", 0), ("log/pods", 1), ("local-path", 1)] {
                assert_eq!(fs::read_dir(&at(&format!("root/{dir}"))).await.unwrap().len(), left, "{dir}");
            }
        });
    }

    #[test]
    fn other_paths_to_claimed_directories_stand_for_the_first_ones() {
        check(async |at| {
            create(&at("disk")).await;
            fs::symlink("disk", &at("link")).await.unwrap();
            let first = claim(Some(&at("link/root")), &at("link/node")).await.unwrap();
            let node = known_path(&at("disk/node")).await.unwrap();
            assert_eq!(node, at("link/node"));
            assert_eq!(claim(Some(&at("disk/root/")), &node).await.unwrap(), first);
        });
    }
}
