//! Applies plans on the node: creates directories, files and mounts.
//!
//! Everything here is idempotent, and leaves existing files and mounts alone, because containers may be using them.

use super::files::{self, gone};
use super::host_path::{Expected, HostPath};
use super::kind::Layout;
use super::payload::Owner;
use super::plan::{Medium, Plan};
use api::Timestamp;
use linux::mounts::{Bind, Mounts, Propagation, Tmpfs};
use rt::folder::Folder;
use rt::fs::{self, Kind};
use rt::ownership::Ownership;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

/// Mode of a volume's directory: any user of any container may write, unless the mount is read-only.
pub(super) const VOLUME_MODE: u32 = 0o777;
/// Mode of a volume's directory in a pod with an fsGroup, which owns everything that is created in the directory.
const GROUP_VOLUME_MODE: u32 = 0o2777;
/// The sticky bit of a tmpfs: as in /tmp, users cannot remove each other's files.
const STICKY: u32 = 0o1000;
/// Mode of the directories above volumes, which only the agent and the runtime enter.
pub(super) const PARENT_MODE: u32 = 0o750;
/// Mode of directories that hostPath volumes create.
const HOST_DIR_MODE: u32 = 0o755;
/// Mode of files that hostPath volumes create.
const HOST_FILE_MODE: u32 = 0o644;
/// Mode of the files on which single files of volumes are mounted.
const TARGET_MODE: u32 = 0o640;

/// Sets up one volume, or updates its files. `folder` is the volume's own directory, which a hostPath does not have.
///
/// # Errors
/// The error message for the user.
pub(crate) async fn set_up(
    mounts: &dyn Mounts,
    plan: &Plan,
    folder: Option<&str>,
    now: Timestamp,
    ownership: &Ownership,
) -> Result<(), String> {
    match (plan, folder) {
        (Plan::Image, _) => Ok(()),
        (Plan::HostPath(host_path), _) => check(host_path).await,
        (Plan::EmptyDir { medium, group }, Some(folder)) => {
            provide(mounts, folder, *medium, *group).await.map_err(|error| error.to_string())
        }
        (Plan::Files { medium, payload }, Some(folder)) => {
            let written = async {
                provide(mounts, folder, *medium, payload.group()).await?;
                files::write(&Folder::open(folder).await?, payload, now, ownership).await
            };
            written.await.map_err(|error| error.to_string())
        }
        (Plan::EmptyDir { .. } | Plan::Files { .. }, None) | (Plan::Claim | Plan::Csi | Plan::Nfs(_), _) => {
            Err("the volume has no directory".to_owned())
        }
    }
}

/// Makes sure that a volume's directory exists, on its medium.
async fn provide(mounts: &dyn Mounts, folder: &str, medium: Medium, group: Option<u32>) -> io::Result<()> {
    let mode = if group.is_some() { GROUP_VOLUME_MODE } else { VOLUME_MODE };
    let gid = group.unwrap_or_default();
    create_dir(folder, mode, Owner { uid: 0, gid }).await?;
    match medium {
        Medium::Disk => Ok(()),
        Medium::Memory { .. } if mounts.is_mounted(folder).await? => Ok(()),
        Medium::Memory { size_bytes } => {
            mounts.mount_tmpfs(folder, Tmpfs { size_bytes: Some(size_bytes), mode: mode | STICKY, gid }).await
        }
    }
}

/// Creates a directory with its mode and owner in one step. So an existing directory is complete, or a container
/// changed it.
async fn create_dir(path: &str, mode: u32, owner: Owner) -> io::Result<()> {
    if exists(path).await? {
        return Ok(());
    }
    let (parent, name) = split(path);
    fs::create_dir_all(parent, PARENT_MODE).await?;
    let (parent, new) = (Folder::open(parent).await?, format!("{name}~new"));
    // An interrupted call leaves it empty.
    gone(fs::remove_dir(&format!("{path}~new")).await)?;
    files::create_dir(&parent, &new, mode, owner).await?;
    parent.rename(&new, name).await
}

/// Returns the directory and the last name of an absolute path.
fn split(path: &str) -> (&str, &str) {
    let (parent, name) = path.split_at(path.rfind('/').map_or(0, |slash| slash + 1));
    (if parent == "/" { parent } else { parent.trim_end_matches('/') }, name)
}

async fn exists(path: &str) -> io::Result<bool> {
    match fs::metadata(path).await {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Checks the type of a hostPath's target, and creates the target if it is missing and may be created.
pub(super) async fn check(host_path: &HostPath) -> Result<(), String> {
    if host_path.expected.is_none() {
        return Ok(());
    }
    let path = &host_path.path;
    let error = |error: io::Error| format!("{path}: {error}");
    let created = match host_path.check(kind(path).await.map_err(error)?)? {
        None => Ok(()),
        Some(Expected::Directory) => fs::create_dir_all(path, HOST_DIR_MODE).await,
        Some(_) => fs::append(path, "", HOST_FILE_MODE).await,
    };
    created.map_err(error)
}

/// Returns the type of a path's target, through any symbolic links.
pub(super) async fn kind(path: &str) -> io::Result<Option<Kind>> {
    match async { fs::metadata(&fs::resolve(path).await?).await }.await {
        Ok(found) => Ok(Some(found.kind)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Lists the mounts at a path or below, in the order in which they were made.
async fn mounted(mounts: &dyn Mounts, top: &str) -> io::Result<Vec<PathBuf>> {
    // The kernel's names have no links. `top` itself is not read, because a mount there may hang.
    let (parent, name) = split(top);
    let top = PathBuf::from(fs::resolve(parent).await?).join(name);
    let all = mounts.list().await?.into_iter().map(|mount| mount.target);
    Ok(all.filter(|target| target.starts_with(&top)).collect())
}

/// Unmounts everything at a path or below that can be unmounted. Returns the first error.
pub(super) async fn unmount(mounts: &dyn Mounts, top: &str) -> io::Result<()> {
    let mut result = Ok(());
    // Later mounts may lie on top of earlier ones.
    for target in mounted(mounts, top).await?.iter().rev() {
        result = result.and(mounts.unmount(target, false).await);
    }
    result
}

/// Mounts a file or directory of a volume at `target`, in place of the mount for an earlier container. Creates a
/// missing path as a directory with the volume's mode.
///
/// # Errors
/// Fails if the path leads out of the volume, or with any error of the file system.
pub(crate) async fn bind(mounts: &dyn Mounts, volume: &str, path: &str, target: &str) -> io::Result<()> {
    unmount(mounts, target).await?;
    let create = Some(Folder::open(volume).await?.metadata("").await?.mode);
    // Runtimes refuse `HostToContainer` for a private mount. A shared one would pass its unmounts on to the node.
    let bind = Bind { subpath: path.to_owned(), create, propagation: Propagation::Slave, ..Bind::default() };
    gone(fs::remove_file(target).await).or_else(|error| match error.kind() {
        ErrorKind::IsADirectory => Ok(()),
        _ => Err(error),
    })?;
    fs::create_dir_all(target, PARENT_MODE).await?;
    match mounts.bind(volume, target, &bind).await {
        // A path that cannot be mounted on a directory is a file.
        Err(error) if error.kind() == ErrorKind::NotADirectory => {
            fs::remove_dir(target).await?;
            fs::write(target, "", TARGET_MODE).await?;
            mounts.bind(volume, target, &bind).await
        }
        other => other,
    }
}

/// Removes a directory with everything in it, if it exists.
///
/// # Errors
/// Fails if something is mounted in the directory, or with any other error of the file system.
pub(crate) async fn remove_dir(path: &str, ownership: &Ownership) -> io::Result<()> {
    let (parent, name) = split(path);
    gone(async { Folder::open(parent).await?.remove_tree(name, ownership).await }.await)
}

/// Removes all volumes of a pod. Nothing is deleted through a mount: if one cannot be unmounted, that is an error.
///
/// # Errors
/// Any error of the file system. Some files may be gone then.
pub(crate) async fn remove(mounts: &dyn Mounts, layout: &Layout, ownership: &Ownership) -> io::Result<()> {
    unmount(mounts, &layout.pod).await?;
    for folder in [layout.sub_paths(), layout.volumes()] {
        remove_dir(&folder, ownership).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
