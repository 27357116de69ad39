//! Removal of a directory tree that other processes may be changing, and that may contain mounts.
//!
//! The standard library's function enters mounts: it would delete the data of a volume that could not be unmounted.

use super::Real;
use super::folder::pin;
use super::walk::{OPEN_MAX, Wanted, enter, unless_gone};
use crate::backend::Backend;
use rustix::fs::{AtFlags, Dir};
use rustix::io::Errno;
use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// Limit of passes through the top directory: the first removes most, and each `OPEN_MAX` levels need another. Also
/// ends the race with a process that keeps creating files.
const PASSES_MAX: u32 = 100_000;

/// Removes the directory `name` with its contents.
pub(super) fn remove_dir_all(dir: impl AsFd, name: &OsStr, wanted: &Wanted) -> io::Result<()> {
    if name == "." || name == ".." {
        return Err(Errno::BUSY.into());
    }
    for _ in 0..PASSES_MAX {
        let top = enter(&dir, name)?.ok_or(Errno::BUSY)?;
        Removal { top: pin(top.fd()?, ".")?, wanted }.empty(top, 1)?;
        match rustix::fs::unlinkat(&dir, name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY) => {}
            other => return Ok(other?),
        }
    }
    Err(Errno::NOTEMPTY.into())
}

struct Removal<'a> {
    top: OwnedFd,
    wanted: &'a Wanted,
}

impl Removal<'_> {
    fn empty(&self, mut dir: Dir, depth: usize) -> Result<(), Errno> {
        while let Some(entry) = dir.read().transpose()? {
            self.wanted.check()?;
            if matches!(entry.file_name().to_bytes(), b"." | b"..") {
                continue;
            }
            match unless_gone(self.remove(dir.fd()?, entry.file_name(), depth)) {
                // The next pass gets what was added meanwhile.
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
        if depth == OPEN_MAX {
            // A container could take a name that it can guess.
            let moved = format!(".removed-{:016x}", Real.random("removal").next_u64());
            return rustix::fs::renameat(dir, name, &self.top, moved);
        }
        self.empty(enter(dir, name)?.ok_or(Errno::BUSY)?, depth + 1)?;
        rustix::fs::unlinkat(dir, name, AtFlags::REMOVEDIR)
    }
}
