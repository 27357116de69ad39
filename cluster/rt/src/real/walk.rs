//! Walks a tree that other processes may be changing, to measure its disk usage or change its group.
//!
//! A container can nest more directories than a process may have open, so only the upper levels and the current one
//! stay open. The walk returns to the others through `..`, if that is still the directory that it came from.

use super::folder::{chmod, kind, open_dir, pin};
use super::fs::MODE_BITS;
use crate::folder::Sharing;
use crate::fs::{Kind, Usage};
use rustix::fs::{AtFlags, Dir, DirEntry, Gid, Statx, StatxAttributes, StatxFlags};
use rustix::io::Errno;
use rustix::path::Arg;
use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Weak};

/// Maximum number of directories open at a time. Ordinary trees are not deeper.
pub(super) const MAX_OPEN_DIRS: usize = 32;
/// Maximum nesting depth, 32 times the depth that a path can express. Each level takes 24 bytes of memory.
const MAX_DEPTH: usize = 65_536;
/// Size of the blocks in which a file system reports usage, whatever its own block size.
const BLOCK_BYTES: u64 = 512;

/// Lets a blocking thread check whether its caller has been cancelled.
pub(super) struct CancelToken(Weak<()>);

impl CancelToken {
    /// Returns the guard that the caller holds while it waits, and the token.
    pub(super) fn new() -> (Arc<()>, CancelToken) {
        let waiting = Arc::new(());
        let cancel = CancelToken(Arc::downgrade(&waiting));
        (waiting, cancel)
    }

    pub(super) fn check(&self) -> Result<(), Errno> {
        if self.0.strong_count() == 0 { Err(Errno::CANCELED) } else { Ok(()) }
    }
}

/// Returns the disk usage of the file or tree `name`.
pub(super) fn usage(dir: &OwnedFd, name: &OsStr, cancel: &CancelToken) -> io::Result<Usage> {
    let mut usage = Usage::default();
    let mut count = |found: &Statx| {
        // Tracking every hard-linked file would take unbounded memory.
        let names = if kind(found.stx_mode) == Kind::Dir { 1 } else { found.stx_nlink.max(1) };
        usage.bytes = usage.bytes.saturating_add(found.stx_blocks.saturating_mul(BLOCK_BYTES).div_ceil(names.into()));
        usage.inodes += 1;
    };
    let top = pin(dir, name)?;
    let found = stat(&top, "")?;
    count(&found);
    if kind(found.stx_mode) == Kind::Dir {
        walk(&top, cancel, &mut |_, _, found| {
            count(found);
            Ok(())
        })?;
    }
    Ok(usage)
}

/// Grants a group access to the tree `top`.
pub(super) fn share(top: &OwnedFd, sharing: Sharing, cancel: &CancelToken) -> io::Result<()> {
    let mode = |found: &Statx| u32::from(found.stx_mode) & MODE_BITS;
    let shared_mode = |found: &Statx| sharing.mode(kind(found.stx_mode), mode(found));
    let is_shared = |found: &Statx| found.stx_gid == sharing.gid && mode(found) == shared_mode(found);
    let change = |held: &OwnedFd, found: &Statx| {
        rustix::fs::chownat(held, "", None, Some(Gid::from_raw_unchecked(sharing.gid)), AtFlags::EMPTY_PATH)?;
        // Also restores setuid and setgid, which a change of the group clears.
        if kind(found.stx_mode) == Kind::Symlink { Ok(()) } else { chmod(held, shared_mode(found)) }
    };
    walk(top, cancel, &mut |dir, name, found| {
        if is_shared(found) {
            return Ok(());
        }
        // The name may belong to another file by now.
        let held = pin(dir, name)?;
        let found = stat(&held, "")?;
        if is_mounted(&found, dir)? { Ok(()) } else { change(&held, &found) }
    })?;
    let found = stat(top, "")?;
    if is_shared(&found) { Ok(()) } else { Ok(change(top, &found)?) }
}

/// Callback for one entry. Receives its directory, name and attributes.
type Visit<'a> = &'a mut dyn FnMut(BorrowedFd<'_>, &CStr, &Statx) -> Result<(), Errno>;

/// Calls `visit` for every entry below `top`. Files that are moved concurrently may be missed, or visited twice.
fn walk(top: &OwnedFd, cancel: &CancelToken, visit: Visit<'_>) -> Result<(), Errno> {
    let mut open = vec![Dir::new(open_dir(top, ".")?)?];
    // The levels between the last two open ones.
    let mut closed: Vec<Closed> = Vec::new();
    while let Some(mut dir) = open.pop() {
        cancel.check()?;
        let Some((entry, found)) = next(&mut dir)? else {
            match closed.pop().map(|above| above.reopen(&dir)).transpose()?.flatten() {
                Some(above) => open.push(above),
                None => closed.clear(),
            }
            continue;
        };
        ignore_removed(visit(dir.fd()?, entry.file_name(), &found))?;
        let is_dir = kind(found.stx_mode) == Kind::Dir;
        let below = if is_dir { ignore_removed(enter(dir.fd()?, entry.file_name()))?.flatten() } else { None };
        if below.is_none() || open.len() + 1 < MAX_OPEN_DIRS {
            open.push(dir);
        } else if closed.len() + MAX_OPEN_DIRS > MAX_DEPTH {
            return Err(Errno::NAMETOOLONG);
        } else if let Some(found) = ignore_removed(stat(dir.fd()?, ""))? {
            closed.push(Closed { id: id(&found), offset: entry.offset() });
        }
        open.extend(below);
    }
    Ok(())
}

/// A directory to which a walk has to return.
struct Closed {
    id: (u32, u32, u64),
    /// Position of its next entry.
    offset: i64,
}

impl Closed {
    /// Opens the directory again, unless `below` was moved out of it.
    fn reopen(self, below: &Dir) -> Result<Option<Dir>, Errno> {
        let Some(above) = ignore_removed(open_dir(below.fd()?, ".."))? else { return Ok(None) };
        if ignore_removed(stat(&above, ""))?.is_none_or(|found| id(&found) != self.id) {
            return Ok(None);
        }
        let mut above = Dir::new(above)?;
        above.seek(self.offset)?;
        Ok(Some(above))
    }
}

fn id(found: &Statx) -> (u32, u32, u64) {
    (found.stx_dev_major, found.stx_dev_minor, found.stx_ino)
}

/// Returns the next entry of a directory that still exists.
pub(super) fn next(dir: &mut Dir) -> Result<Option<(DirEntry, Statx)>, Errno> {
    while let Some(entry) = ignore_removed(dir.read().transpose())?.flatten() {
        if !matches!(entry.file_name().to_bytes(), b"." | b"..")
            && let Some(found) = ignore_removed(stat(dir.fd()?, entry.file_name()))?
        {
            return Ok(Some((entry, found)));
        }
    }
    Ok(None)
}

/// Opens the directory `name`. Returns `None` if something is mounted there.
pub(super) fn enter(dir: impl AsFd, name: impl Arg) -> Result<Option<Dir>, Errno> {
    let below = open_dir(&dir, name)?;
    if is_mounted(&stat(&below, "")?, dir)? { Ok(None) } else { Dir::new(below).map(Some) }
}

/// Maps the errors for a concurrently removed or replaced file to `None`.
pub(super) fn ignore_removed<T>(result: Result<T, Errno>) -> Result<Option<T>, Errno> {
    match result {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::STALE) => Ok(None),
        other => other.map(Some),
    }
}

/// Returns the attributes of `name`, or those of `dir` itself for the empty name.
pub(super) fn stat(dir: impl AsFd, name: impl Arg) -> Result<Statx, Errno> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
    rustix::fs::statx(dir, name, flags, StatxFlags::BASIC_STATS)
}

/// Returns whether a file in `parent` is the root of a mount.
fn is_mounted(found: &Statx, parent: impl AsFd) -> Result<bool, Errno> {
    if found.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT) {
        return Ok(found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
    }
    // Before Linux 5.8 a bind mount within the same file system cannot be detected.
    let parent = stat(parent, "")?;
    Ok((found.stx_dev_major, found.stx_dev_minor) != (parent.stx_dev_major, parent.stx_dev_minor))
}
