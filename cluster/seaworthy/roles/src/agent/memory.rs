//! The directory in which a node's processes keep what they know of the cluster, so that they restart without a server.
//!
//! It is a file system in memory, because it has Secrets, and because a reboot must clear it: the node's pods may run
//! elsewhere by then. `/run` is neither in some containers.

use client::Journals;
use linux::mounts::{Mounts, Tmpfs};
use rt::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

/// Enough for the pods of the largest supported cluster, twice.
const MAX_BYTES: u64 = 512 << 20;
/// Time for which the agent's network components wait for a server. The kernel has their rules meanwhile.
pub(super) const AGENT_PATIENCE: Duration = Duration::from_secs(1);

fn path(run_dir: &str) -> String {
    format!("{run_dir}.objects")
}

/// Mounts the directory of the node with this run directory, unless an earlier agent has. Returns its path.
pub(super) async fn open(run_dir: &str, mounts: &dyn Mounts) -> io::Result<String> {
    let dir = path(run_dir);
    fs::create_dir_all(run_dir, 0o711).await?;
    fs::create_dir_all(&dir, 0o700).await?;
    if !mounts.is_mounted(&dir).await? {
        mounts.mount_tmpfs(&dir, Tmpfs { size_bytes: Some(MAX_BYTES), mode: 0o700, gid: 0 }).await?;
    }
    Ok(dir)
}

/// Removes the directory, if it exists.
pub(super) async fn remove(run_dir: &str, mounts: &dyn Mounts) -> io::Result<()> {
    let dir = path(run_dir);
    match mounts.is_mounted(&dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(true) => mounts.unmount(Path::new(&dir), true).await?,
        Ok(false) => {}
    }
    fs::remove_dir(&dir).await
}

/// Returns the journals of a component in the directory, if the node has one.
pub(super) fn journals(dir: Option<&str>, component: &str, patience: Duration) -> Option<Journals> {
    dir.map(|dir| Journals { prefix: format!("{dir}/{component}"), patience })
}
