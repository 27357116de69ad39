//! The simulated file system: one tree per host, in memory, on its simulated disk.
//!
//! - It outlives the host's processes. Every process is root.
//! - A power loss undoes all changes of the last few seconds, as with a journal that is committed every [`COMMIT_NS`].
//!   It also empties `/run`. A [sync](rt::disk::Dir::sync) of one of the tree's directories commits it at once.
//! - It shares space, faults and stalls with [`disk`](rt::disk): a full disk refuses new names and content, a
//!   failing one fails changes and reads, and a stalled one completes nothing. Faults spare plain reads and writes of
//!   files below `/run`.
//! - A mount hides the previous file or directory and gives its source a second path. Only mounts made with
//!   [`simulate_mount`](rt::fs::simulate_mount) exist.
//!
//! Limits: read-only mounts can be written to, and there are no pipes or devices. The files of [`disk`](rt::disk) are
//! in a separate tree. Only `read_at`, `read_dir`, `metadata` and `remove_dir_all` fall back to it if a path is missing
//! here.

mod folder;
mod tree;

use crate::Ns;
use crate::disk::SimDisk;
use crate::net::unix::Backlog;
use async_trait::async_trait;
use bytes::Bytes;
use imbl::OrdMap;
use rt::backend::{self, FileSystem};
use rt::fs::{Entry, Kind, Metadata, Room, Shown, Space};
use rt::time::Timestamp;
use std::io;
use std::sync::Arc;
use tree::{
    EADDRINUSE, EBUSY, ECONNREFUSED, EEXIST, EINVAL, EISDIR, ELOOP, ENOENT, ENOTDIR, ENOTEMPTY, ENXIO, Inode, Node,
    Place, ROOT, Tree, errno,
};

/// Interval at which ext4 commits its journal.
const COMMIT_NS: Ns = 5_000_000_000;
/// Capacity reported for an unlimited disk. It is finite because programs may do arithmetic on it.
const MAX_BYTES: u64 = 1 << 40;
const MAX_INODES: u64 = 1 << 24;
/// Space that a file's last block and its inode take.
const BLOCK_BYTES: u64 = 4096;
/// Files of a simulated host.
#[derive(Default)]
pub(crate) struct Files {
    tree: Tree,
    /// The tree that a power loss leaves, and the time at which it was committed.
    committed: Tree,
    committed_at: Ns,
    changed_at: Ns,
}

impl Files {
    /// Returns the number of bytes that files use.
    pub(crate) fn bytes(&self) -> u64 {
        self.tree.bytes
    }

    /// Returns the content of the file at `path`.
    pub(crate) fn content(&self, path: &str) -> io::Result<&[u8]> {
        match &self.tree.inode(self.tree.existing(path, true)?).node {
            Node::File(bytes) => Ok(bytes),
            Node::Dir(_) => errno(EISDIR),
            Node::Socket(..) => errno(ENXIO),
            Node::Symlink(_) => errno(ELOOP),
        }
    }

    fn part(&self, path: &str, offset: u64, limit: usize) -> io::Result<Vec<u8>> {
        let bytes = self.content(path)?;
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        Ok(bytes[start..start.saturating_add(limit).min(bytes.len())].to_vec())
    }

    fn metadata(&self, path: &str) -> io::Result<Metadata> {
        let found = self.tree.existing(path, false)?;
        let inode = self.tree.inode(found);
        let (mode, uid, gid, mtime) = (inode.mode, inode.uid, inode.gid, inode.mtime);
        Ok(Metadata { kind: inode.kind(), length: inode.length(), mode, uid, gid, inode: found, device: 1, mtime })
    }

    /// Returns the entries of the directory at `path` whose names are UTF-8, in order.
    pub(crate) fn entries(&self, path: &str) -> io::Result<Vec<Entry>> {
        let names = self.tree.names(self.tree.existing(path, true)?)?;
        let entry =
            |(name, &number): (&String, &u64)| Entry { name: name.clone(), kind: self.tree.inode(number).kind() };
        Ok(names.iter().filter(|(name, _)| !name.contains(folder::ESCAPE)).map(entry).collect())
    }

    /// Prepares a change at time `now`: commits the tree if the last commit is old enough.
    pub(crate) fn begin_change(&mut self, now: Ns) {
        if now.saturating_sub(self.committed_at) >= COMMIT_NS {
            self.commit(now);
        }
        self.changed_at = now;
    }

    /// Makes all changes so far survive a power loss.
    pub(crate) fn commit(&mut self, now: Ns) {
        self.committed = self.tree.clone();
        self.committed_at = now;
    }

    pub(crate) fn append(&mut self, path: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
        let file = self.tree.file(path, mode)?;
        self.tree.edit(file, |content| {
            // The committed tree may share the content. Its copy has room, so that it is not copied again at once.
            if Arc::get_mut(content).is_none() {
                let mut copy = Vec::with_capacity(content.capacity().max(content.len() + bytes.len()));
                copy.extend_from_slice(content);
                *content = Arc::new(copy);
            }
            Arc::make_mut(content).extend_from_slice(bytes);
        });
        Ok(())
    }

    /// Exchanges the contents of two directories, which it creates if they are missing.
    pub(crate) fn exchange(&mut self, one: &str, other: &str) -> io::Result<()> {
        let (one, other) = (self.tree.directory(one)?, self.tree.directory(other)?);
        let names = Node::Dir(self.tree.names(one)?.clone());
        self.tree.inode_mut(one).node = Node::Dir(self.tree.names(other)?.clone());
        self.tree.inode_mut(other).node = names;
        Ok(())
    }

    pub(crate) fn power_loss(&mut self, now: Ns) {
        if now.saturating_sub(self.changed_at) < COMMIT_NS {
            self.tree = self.committed.clone();
        }
        self.tree.unmount_all();
        if let Some(run) = self.tree.child(ROOT, "run") {
            self.tree.empty(run);
        }
        self.committed = self.tree.clone();
    }

    /// Commits the journal if `path` is a directory of this tree, as a sync of that directory does.
    pub(crate) fn sync_directory(&mut self, path: &str) {
        if path.starts_with('/') && self.tree.existing(path, true).is_ok() {
            self.committed = self.tree.clone();
        }
    }

    /// Creates a socket file for `backlog`, replacing one that has no listener. `process` is the number of the calling
    /// process.
    pub(crate) fn bind(&mut self, path: &str, backlog: &Arc<Backlog>, process: u64, mode: u32) -> io::Result<()> {
        let place = self.tree.find(path, false)?;
        if let Some(found) = place.found {
            match &self.tree.inode(found).node {
                Node::Socket(listener, of) if *of != process || listener.strong_count() == 0 => {
                    self.tree.remove(&place);
                }
                Node::Socket(..) | Node::File(_) | Node::Dir(_) | Node::Symlink(_) => return errno(EADDRINUSE),
            }
        }
        let socket = Node::Socket(Arc::downgrade(backlog), process);
        self.tree.add(Place { found: None, hidden: None, ..place }, Inode::new(socket, mode, Timestamp::now()));
        Ok(())
    }

    /// Returns the listener at the socket `path` if it belongs to this process.
    pub(crate) fn listener(&self, path: &str, process: u64) -> io::Result<Arc<Backlog>> {
        match &self.tree.inode(self.tree.existing(path, true)?).node {
            Node::Socket(listener, of) if *of == process => listener.upgrade().map_or_else(|| errno(ECONNREFUSED), Ok),
            Node::Socket(..) | Node::File(_) | Node::Dir(_) | Node::Symlink(_) => errno(ECONNREFUSED),
        }
    }
}

/// Returns an error handler that falls back to `find` on `NotFound`. The error is kept if `find` returns `None`.
fn if_missing<T>(find: impl FnOnce() -> Option<T>) -> impl FnOnce(io::Error) -> io::Result<T> {
    |error| if error.kind() == io::ErrorKind::NotFound { find().ok_or(error) } else { Err(error) }
}

impl SimDisk {
    async fn remove_dir_all(&self, path: &str) -> io::Result<()> {
        self.change_files(0, |files| {
            let place = files.tree.find(path, false)?;
            let Some(found) = place.found else {
                return errno(ENOENT);
            };
            files.tree.names(found)?;
            if place.name.is_empty() {
                return errno(EBUSY);
            }
            files.tree.refuse_mounts(&place, true)?;
            files.tree.remove(&place);
            Ok(())
        })
        .await
        .or_else(if_missing(|| self.remove_path(path)))
    }
}

#[async_trait]
impl FileSystem for SimDisk {
    async fn create_dir(&self, path: &str, mode: u32) -> io::Result<()> {
        self.change_path(path, 1, |files| {
            let place = files.tree.find(path, false)?;
            if place.found.is_some() {
                return errno(EEXIST);
            }
            files.tree.add(place, Inode::new(Node::Dir(OrdMap::new()), mode, Timestamp::now()));
            Ok(())
        })
        .await
    }

    async fn create_dir_all(&self, path: &str, mode: u32) -> io::Result<()> {
        let ends = path.match_indices('/').map(|(at, _)| at).skip(1).chain([path.len()]);
        for end in ends {
            let above = &path[..end];
            let found = self
                .inspect_path(above, |files| Ok(files.tree.existing(above, true).map(|it| files.tree.inode(it).kind())))
                .await?;
            match found {
                Ok(Kind::Dir) => {}
                Ok(_) if end == path.len() => return errno(EEXIST),
                Ok(_) => return errno(ENOTDIR),
                Err(_) => self.create_dir(above, mode).await?,
            }
        }
        Ok(())
    }

    async fn read_at(&self, path: &str, offset: u64, limit: usize) -> io::Result<Vec<u8>> {
        self.inspect_path(path, |files| files.part(path, offset, limit))
            .await
            .or_else(if_missing(|| self.read_path(path, offset, limit)))
    }

    async fn write(&self, path: &str, bytes: Bytes, mode: u32) -> io::Result<()> {
        self.change_path(path, bytes.len() as u64 + 1, |files| {
            let file = files.tree.file(path, mode)?;
            files.tree.inode_mut(file).mode = mode;
            files.tree.edit(file, |content| *content = Arc::new(bytes.to_vec()));
            Ok(())
        })
        .await
    }

    async fn append(&self, path: &str, bytes: Bytes, mode: u32) -> io::Result<()> {
        self.change_path(path, bytes.len() as u64 + 1, |files| files.append(path, &bytes, mode)).await
    }

    async fn symlink(&self, link: &str, target: String) -> io::Result<()> {
        self.change_files(1, |files| {
            let place = files.tree.find(link, false)?;
            if place.found.is_some() {
                return errno(EEXIST);
            }
            if target.is_empty() {
                return errno(ENOENT);
            }
            files.tree.add(place, Inode::new(Node::Symlink(target), 0o777, Timestamp::now()));
            Ok(())
        })
        .await
    }

    async fn read_link(&self, path: &str) -> io::Result<String> {
        self.read_files(|files| match &files.tree.inode(files.tree.existing(path, false)?).node {
            Node::Symlink(target) => Ok(target.clone()),
            Node::File(_) | Node::Dir(_) | Node::Socket(..) => errno(EINVAL),
        })
        .await
    }

    async fn rename(&self, from: &str, to: String) -> io::Result<()> {
        self.change_path(from, 0, |files| {
            let tree = &mut files.tree;
            let (source, target) = (tree.find(from, false)?, tree.find(&to, false)?);
            let Some(moved) = source.found else {
                return errno(ENOENT);
            };
            if source.name.is_empty() || target.name.is_empty() {
                return errno(EBUSY);
            }
            if target.found == Some(moved) {
                return Ok(());
            }
            tree.refuse_mounts(&source, false)?;
            tree.refuse_mounts(&target, false)?;
            let is_dir = tree.inode(moved).kind() == Kind::Dir;
            if is_dir && tree.below(moved).contains(&target.directory) {
                return errno(EINVAL);
            }
            if let Some(replaced) = target.found {
                match &tree.inode(replaced).node {
                    Node::Dir(_) if !is_dir => return errno(EISDIR),
                    Node::Dir(names) if !names.is_empty() => return errno(ENOTEMPTY),
                    Node::Dir(_) => {}
                    Node::File(_) | Node::Symlink(_) | Node::Socket(..) if is_dir => return errno(ENOTDIR),
                    Node::File(_) | Node::Symlink(_) | Node::Socket(..) => {}
                }
                tree.remove(&target);
            }
            tree.unlink(&source);
            tree.link(target, moved);
            Ok(())
        })
        .await
    }

    async fn remove_file(&self, path: &str) -> io::Result<()> {
        self.change_path(path, 0, |files| {
            let place = files.tree.find(path, false)?;
            match place.found.map(|found| files.tree.inode(found).kind()) {
                None => return errno(ENOENT),
                Some(Kind::Dir) => return errno(EISDIR),
                Some(_) => files.tree.refuse_mounts(&place, false)?,
            }
            files.tree.remove(&place);
            Ok(())
        })
        .await
    }

    async fn remove_dir(&self, path: &str) -> io::Result<()> {
        self.change_files(0, |files| {
            let place = files.tree.find(path, false)?;
            let Some(found) = place.found else {
                return errno(ENOENT);
            };
            files.tree.refuse_mounts(&place, false)?;
            if !files.tree.names(found)?.is_empty() {
                return errno(ENOTEMPTY);
            }
            if place.name.is_empty() {
                return errno(EBUSY);
            }
            files.tree.remove(&place);
            Ok(())
        })
        .await
    }

    async fn metadata(&self, path: &str) -> io::Result<Metadata> {
        self.read_files(|files| files.metadata(path)).await.or_else(if_missing(|| self.path_metadata(path)))
    }

    async fn read_dir(&self, path: &str) -> io::Result<Vec<Entry>> {
        self.inspect_path(path, |files| files.entries(path)).await.or_else(if_missing(|| self.path_entries(path)))
    }

    async fn space(&self, path: &str) -> io::Result<Space> {
        let inodes = self
            .read_files(|files| {
                files.tree.existing(path, true)?;
                Ok(files.tree.inodes.len() as u64)
            })
            .await?;
        let (total, free) = self.room();
        let free = free.min(MAX_BYTES);
        let free_inodes = MAX_INODES.saturating_sub(inodes);
        Ok(Space {
            bytes: Room { total: total.min(MAX_BYTES), free, available: free },
            inodes: Room { total: MAX_INODES, free: free_inodes, available: free_inodes },
        })
    }

    async fn open_folder(&self, path: &str) -> io::Result<Arc<dyn backend::Folder>> {
        let find = |files: &Files| files.tree.existing(path, true).and_then(|it| files.tree.names(it).map(|_| it));
        Ok(Arc::new(folder::Folder { disk: self.clone(), inode: self.read_files(find).await? }))
    }

    async fn simulate_mount(&self, target: &str, shown: Shown) -> io::Result<()> {
        self.change_files(0, |files| files.tree.mount(&shown, target)).await
    }

    async fn simulate_unmount(&self, target: &str) -> io::Result<()> {
        self.change_files(0, |files| files.tree.unmount(target)).await
    }
}
