//! Gives the files of a volume to its pod's fsGroup.
//!
//! Files that the agent creates belong to the group from the start. This module is for storage that already has files,
//! for which `fsGroupChangePolicy` matters.

use api::core::v1::Pod;
use rt::fs::{self, Kind, Metadata};
use std::io;

/// Mode bits that a group needs on files.
const FILE_BITS: u32 = 0o660;
/// Mode bits that a group needs on the files of a read-only volume.
const READ_ONLY_BITS: u32 = 0o440;
/// Additional mode bits on folders: the group can enter them, and new files belong to it.
const FOLDER_BITS: u32 = 0o2110;

/// Returns a pod's `fsGroupChangePolicy`.
pub(crate) fn policy(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.security_context.as_ref()?.fs_group_change_policy.as_deref()
}

/// Makes `group` the group of all files of a volume, according to the pod's `fsGroupChangePolicy`.
///
/// # Errors
/// Any error of the file system. Some files may be changed then.
pub(crate) async fn give(folder: &str, group: u32, policy: Option<&str>, read_only: bool) -> io::Result<()> {
    let top = fs::metadata(folder).await?;
    if policy == Some("OnRootMismatch") && belongs(&top, group, read_only) {
        return Ok(());
    }
    // The top folder comes last, because it shows that everything below it is done.
    let mut found = vec![folder.to_owned()];
    let mut folders = Vec::new();
    while let Some(path) = found.pop() {
        for entry in fs::read_dir(&path).await? {
            let path = format!("{path}/{}", entry.name);
            if entry.kind == Kind::Dir {
                found.push(path);
            } else {
                change(&path, group, read_only).await?;
            }
        }
        folders.push(path);
    }
    for path in folders.iter().rev() {
        change(path, group, read_only).await?;
    }
    Ok(())
}

async fn change(path: &str, group: u32, read_only: bool) -> io::Result<()> {
    let found = fs::metadata(path).await?;
    fs::chown(path, found.uid, group).await?;
    if found.kind == Kind::Symlink {
        return Ok(());
    }
    fs::chmod(path, found.mode | bits(found.kind, read_only)).await
}

fn bits(kind: Kind, read_only: bool) -> u32 {
    let bits = if read_only { READ_ONLY_BITS } else { FILE_BITS };
    if kind == Kind::Dir { bits | FOLDER_BITS } else { bits }
}

/// Returns whether the top folder of a volume, and therefore all of the volume, belongs to a group.
fn belongs(top: &Metadata, group: u32, read_only: bool) -> bool {
    let wanted = bits(Kind::Dir, read_only);
    top.kind == Kind::Dir && top.gid == group && top.mode & wanted == wanted
}

#[cfg(test)]
mod tests {
    use super::*;
    use rt::time::Timestamp;

    #[test]
    fn a_volume_belongs_to_a_group_whose_top_does() {
        let top = |mode, gid| {
            let mtime = Timestamp { unix_ns: 0 };
            Metadata { kind: Kind::Dir, length: 0, mode, uid: 0, gid, inode: 1, device: 1, mtime }
        };
        assert!(belongs(&top(0o2775, 7), 7, false));
        assert!(belongs(&top(0o2750, 7), 7, true) && !belongs(&top(0o2750, 7), 7, false));
        assert!(!belongs(&top(0o775, 7), 7, false) && !belongs(&top(0o2775, 0), 7, false));
    }
}
