//! Removal of a directory tree that other processes may be changing, and that may contain mounts.
//!
//! The standard library's function enters mounts: it would delete the data of a volume that could not be unmounted.

use super::Real;
use super::folder::pin;
use super::walk::{CancelToken, MAX_OPEN_DIRS, enter, ignore_removed};
use crate::backend::Backend;
use rustix::fs::{AtFlags, Dir};
use rustix::io::Errno;
use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// Maximum number of passes over the top directory: the first removes most files, and every `MAX_OPEN_DIRS` levels need
/// another. Also bounds the race with a process that keeps creating files.
const MAX_PASSES: u32 = 100_000;

/// Removes the directory `name` with its contents.
pub(super) fn remove_dir_all(dir: impl AsFd, name: &OsStr, cancel: &CancelToken) -> io::Result<()> {
    if name == "." || name == ".." {
        return Err(Errno::BUSY.into());
    }
    for _ in 0..MAX_PASSES {
        let top = enter(&dir, name)?.ok_or(Errno::BUSY)?;
        Removal { top: pin(top.fd()?, ".")?, cancel }.empty(top, 1)?;
        match rustix::fs::unlinkat(&dir, name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY) => {}
            other => return Ok(other?),
        }
    }
    Err(Errno::NOTEMPTY.into())
}

struct Removal<'a> {
    top: OwnedFd,
    cancel: &'a CancelToken,
}

impl Removal<'_> {
    fn empty(&self, mut dir: Dir, depth: usize) -> Result<(), Errno> {
        while let Some(entry) = dir.read().transpose()? {
            self.cancel.check()?;
            if matches!(entry.file_name().to_bytes(), b"." | b"..") {
                continue;
            }
            match ignore_removed(self.remove(dir.fd()?, entry.file_name(), depth)) {
                // The next pass removes files that were added concurrently.
                Ok(_) | Err(Errno::NOTEMPTY) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn remove(&self, dir: BorrowedFd<'_>, name: &CStr, depth: usize) -> Result<(), Errno> {
        match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => {}
            other => return other,
        }
        if depth == MAX_OPEN_DIRS {
            // The name is random, because a container could occupy a predictable one.
            let moved = format!(".removed-{:016x}", Real.random("removal").next_u64());
            return rustix::fs::renameat(dir, name, &self.top, moved);
        }
        self.empty(enter(dir, name)?.ok_or(Errno::BUSY)?, depth + 1)?;
        rustix::fs::unlinkat(dir, name, AtFlags::REMOVEDIR)
    }
}
