//! Removal of a directory tree that other processes may be changing, and that may contain mounts.
//!
//! The standard library's function enters mounts: it would delete the data of a volume that could not be unmounted.

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, StatxAttributes, StatxFlags};
use rustix::io::Errno;
use rustix::path::Arg;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

/// Limit of nested directories that are open at a time. A container can nest more than a process may have open.
const DEPTH_MAX: u32 = 200;
/// Limit of passes through the top directory: the first removes most, and each `DEPTH_MAX` levels need another. Also
/// ends the race with a process that keeps creating files.
const PASSES_MAX: u32 = 10_000;

/// Removes the directory `path` with its contents.
pub(super) fn remove_dir_all(path: &Path) -> io::Result<()> {
    let top = open_dir(CWD, path)?;
    if let Some(parent) = path.parent()
        && is_mounted(&top, rustix::fs::open(parent, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)?
    {
        return Err(Errno::BUSY.into());
    }
    let mut removal = Removal { top: &top, moved: 0 };
    for _ in 0..PASSES_MAX {
        removal.empty(&top, 0)?;
        match rustix::fs::unlinkat(CWD, path, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY) => {}
            other => return Ok(other?),
        }
    }
    Err(Errno::NOTEMPTY.into())
}

struct Removal<'a> {
    top: &'a OwnedFd,
    /// Number of directories that were too deep and were moved to the top one.
    moved: u32,
}

impl Removal<'_> {
    fn empty(&mut self, dir: &OwnedFd, depth: u32) -> io::Result<()> {
        for entry in Dir::read_from(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            if entry.file_type() != FileType::Directory {
                match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
                    // Some file systems do not report the type of an entry.
                    Err(Errno::ISDIR) => {}
                    Ok(()) | Err(Errno::NOENT) => continue,
                    Err(error) => return Err(error.into()),
                }
            }
            if depth == DEPTH_MAX {
                self.moved += 1;
                rustix::fs::renameat(dir, name, self.top, format!(".removed-{}", self.moved))?;
                continue;
            }
            let below = open_dir(dir, name)?;
            if is_mounted(&below, dir)? {
                return Err(Errno::BUSY.into());
            }
            self.empty(&below, depth + 1)?;
            match rustix::fs::unlinkat(dir, name, AtFlags::REMOVEDIR) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

/// Opens a directory. Fails for anything else, including a link to a directory.
pub(super) fn open_dir(at: impl AsFd, path: impl Arg) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(at, path, flags, Mode::empty())
}

/// Returns whether something is mounted at `dir`, a directory in `parent`.
pub(super) fn is_mounted(dir: impl AsFd, parent: impl AsFd) -> Result<bool, Errno> {
    let found = rustix::fs::statx(&dir, "", AtFlags::EMPTY_PATH, StatxFlags::empty())?;
    if found.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT) {
        return Ok(found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
    }
    // Before Linux 5.8 a bind mount within the same file system cannot be detected.
    Ok(rustix::fs::fstat(dir)?.st_dev != rustix::fs::fstat(parent)?.st_dev)
}
