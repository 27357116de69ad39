//! Simulated directory handles. A handle is an inode number, and has a path below `/proc` as on Linux.

use super::BLOCK_BYTES;
use super::tree::{EOPNOTSUPP, HANDLES, Inode, Node, Tree, errno};
use crate::disk::SimDisk;
use async_trait::async_trait;
use imbl::OrdMap;
use rt::backend::{self, Change, FileSystem};
use rt::folder::{Held, Sharing};
use rt::fs::{Entry, Kind, Metadata, Usage};
use rt::time::Timestamp;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// Escape character for bytes that are not valid UTF-8. It cannot occur in a file name.
pub(super) const ESCAPE: char = '\0';

pub(super) struct Folder {
    pub(super) disk: SimDisk,
    pub(super) inode: u64,
}

impl Folder {
    fn path(&self, path: &Path) -> String {
        format!("{HANDLES}{}/{}", self.inode, escaped(path))
    }

    async fn edit(&self, path: &str, edit: impl FnOnce(&mut Inode) -> io::Result<()>) -> io::Result<()> {
        self.disk.change_files(0, |files| edit(files.tree.inode_mut(files.tree.existing(path, false)?))).await
    }

    /// Creates the missing directories of `path`.
    fn create_beneath(&self, tree: &mut Tree, path: &Path, mode: u32) -> io::Result<()> {
        let mut above = PathBuf::new();
        for name in path {
            above.push(name);
            let place = tree.find_beneath(self.inode, &escaped(&above), false)?;
            if place.found.is_none() {
                tree.add(place, Inode::new(Node::Dir(OrdMap::new()), mode, Timestamp::now()));
            }
        }
        Ok(())
    }
}

#[async_trait]
impl backend::Folder for Folder {
    async fn hold(&self, path: PathBuf, create: Option<u32>) -> io::Result<Held> {
        let hold = |tree: &Tree| {
            let found = tree.find_beneath(self.inode, &escaped(&path), true)?.existing()?;
            Ok(Held { path: format!("{HANDLES}{found}"), kind: tree.inode(found).kind(), handle: Box::new(()) })
        };
        match (self.disk.read_files(|files| hold(&files.tree)).await, create) {
            (Err(error), Some(mode)) if error.kind() == io::ErrorKind::NotFound => {
                let create = |tree: &mut Tree| self.create_beneath(tree, &path, mode).and_then(|()| hold(tree));
                self.disk.change_files(1, |files| create(&mut files.tree)).await
            }
            (held, _) => held,
        }
    }

    async fn metadata(&self, path: PathBuf) -> io::Result<Metadata> {
        self.disk.metadata(&self.path(&path)).await
    }

    async fn entries(&self, path: PathBuf) -> io::Result<Vec<Entry<OsString>>> {
        let list = |tree: &Tree| {
            let names = tree.names(tree.existing(&self.path(&path), false)?)?.iter();
            Ok(names.map(|(name, &number)| Entry { name: unescaped(name), kind: tree.inode(number).kind() }).collect())
        };
        self.disk.read_files(|files| list(&files.tree)).await
    }

    async fn read_at(&self, path: PathBuf, offset: u64, limit: usize) -> io::Result<(Vec<u8>, Metadata)> {
        let path = self.path(&path);
        self.disk.read_files(|files| Ok((files.part(&path, offset, limit)?, files.metadata(&path)?))).await
    }

    async fn read_link(&self, path: PathBuf) -> io::Result<PathBuf> {
        self.disk.read_link(&self.path(&path)).await.map(PathBuf::from)
    }

    async fn usage(&self, path: PathBuf) -> io::Result<Usage> {
        let measure = |tree: &Tree| {
            let all = tree.below(tree.existing(&self.path(&path), false)?);
            let bytes = all.iter().map(|number| tree.inode(*number).length().next_multiple_of(BLOCK_BYTES)).sum();
            Ok(Usage { bytes, inodes: all.len() as u64 })
        };
        self.disk.read_files(|files| measure(&files.tree)).await
    }

    async fn share(&self, sharing: Sharing) -> io::Result<()> {
        let share = |tree: &mut Tree| {
            for number in tree.below(tree.existing(&self.path(Path::new("")), false)?) {
                let inode = tree.inode_mut(number);
                (inode.gid, inode.mode) = (sharing.gid, sharing.mode(inode.kind(), inode.mode));
            }
            Ok(())
        };
        self.disk.change_files(0, |files| share(&mut files.tree)).await
    }

    async fn change(&self, path: PathBuf, change: Change) -> io::Result<()> {
        let (disk, path) = (&self.disk, &self.path(&path));
        match change {
            Change::CreateDir { mode } => disk.create_dir(path, mode).await,
            Change::Write { bytes, mode } => disk.write(path, bytes, mode).await,
            Change::Append { bytes } => disk.append(path, bytes, disk.metadata(path).await?.mode).await,
            Change::Symlink { target } => disk.symlink(path, target).await,
            Change::Rename { to } => disk.rename(path, self.path(&to)).await,
            Change::RemoveFile => disk.remove_file(path).await,
            Change::RemoveDirAll => disk.remove_dir_all(path).await,
            Change::Owner { uid, gid } => {
                let own = |inode: &mut Inode| {
                    (inode.uid, inode.gid) = (uid, gid);
                    Ok(())
                };
                self.edit(path, own).await
            }
            Change::Mode { mode } => {
                let set = |inode: &mut Inode| {
                    if inode.kind() == Kind::Symlink {
                        return errno(EOPNOTSUPP);
                    }
                    inode.mode = mode;
                    Ok(())
                };
                self.edit(path, set).await
            }
        }
    }
}

/// Encodes a path as the string that the tree stores.
fn escaped(path: &Path) -> String {
    let chunks = path.as_os_str().as_encoded_bytes().utf8_chunks();
    let invalid = |byte: &u8| [ESCAPE, char::from(*byte)];
    chunks.flat_map(|chunk| chunk.valid().chars().chain(chunk.invalid().iter().flat_map(invalid))).collect()
}

fn unescaped(name: &str) -> OsString {
    let mut parts = name.split(ESCAPE);
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for mut part in parts.map(str::chars) {
        bytes.extend(part.next().and_then(|byte| u8::try_from(byte).ok()));
        bytes.extend(part.as_str().bytes());
    }
    OsString::from_vec(bytes)
}
