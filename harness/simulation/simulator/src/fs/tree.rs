//! A tree of files in memory, with the Linux rules for resolving paths and creating names.

use crate::net::unix::Backlog;
use imbl::OrdMap;
use rt::fs::{Kind, Shown};
use rt::time::Timestamp;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Weak};

/// Maximum number of symbolic links that resolving a path may follow, as on Linux.
const MAX_LINKS: usize = 40;
/// Longest name in a directory, as on Linux.
const MAX_NAME_BYTES: usize = 255;
pub(super) const ROOT: u64 = 1;
const DIR_MODE: u32 = 0o755;
/// Path prefix of handles. An inode number follows.
pub(super) const HANDLES: &str = "/proc/self/fd/";

// Linux error numbers, so that errors have the same kinds as real ones.
pub(super) const ENOENT: i32 = 2;
pub(super) const ENXIO: i32 = 6;
pub(super) const EBUSY: i32 = 16;
pub(super) const EEXIST: i32 = 17;
const EXDEV: i32 = 18;
pub(super) const ENOTDIR: i32 = 20;
pub(super) const EISDIR: i32 = 21;
pub(super) const EINVAL: i32 = 22;
pub(super) const ENAMETOOLONG: i32 = 36;
pub(super) const ENOTEMPTY: i32 = 39;
pub(super) const ELOOP: i32 = 40;
pub(super) const EADDRINUSE: i32 = 98;
pub(super) const EOPNOTSUPP: i32 = 95;
pub(super) const ECONNREFUSED: i32 = 111;

/// A tree of files. Cheap to clone, because a second copy holds the state that survives a power loss.
#[derive(Clone)]
pub(super) struct Tree {
    pub(super) inodes: OrdMap<u64, Inode>,
    last_inode: u64,
    pub(super) bytes: u64,
    /// Mounts, keyed by the inode that they hide. Only the last mount on an inode is visible.
    mounts: BTreeMap<u64, Vec<Mounted>>,
}

#[derive(Clone, Copy)]
struct Mounted {
    shown: u64,
    /// True if the file has no other name, so that it is removed with its last mount.
    nameless: bool,
}

#[derive(Clone)]
pub(super) struct Inode {
    pub(super) node: Node,
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mtime: Timestamp,
}

#[derive(Clone)]
pub(super) enum Node {
    File(Arc<Vec<u8>>),
    Dir(OrdMap<String, u64>),
    Symlink(String),
    /// A socket: its listener, and the number of the process that created it.
    Socket(Weak<Backlog>, u64),
}

/// Result of resolving a path.
pub(super) struct Place {
    pub(super) directory: u64,
    /// Empty if the path ends with the root or with `..`.
    pub(super) name: String,
    pub(super) found: Option<u64>,
    /// Inode that has this name, even if a mount hides it; otherwise the same as `found`.
    pub(super) hidden: Option<u64>,
}

impl Place {
    pub(super) fn existing(&self) -> io::Result<u64> {
        self.found.map_or_else(|| errno(ENOENT), Ok)
    }
}

/// The symbolic links that resolving a path may follow.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Links {
    All,
    /// Only links that stay below the starting directory.
    Beneath,
    None,
}

pub(super) fn errno<T>(number: i32) -> io::Result<T> {
    Err(io::Error::from_raw_os_error(number))
}

impl Default for Tree {
    /// Returns a root directory with the standard Linux directories.
    fn default() -> Tree {
        let dir = |names| Inode::new(Node::Dir(names), DIR_MODE, Timestamp { unix_ns: 0 });
        let names = ["run", "tmp", "var"].map(str::to_owned).into_iter().zip(ROOT + 1..).collect::<OrdMap<_, _>>();
        let last_inode = ROOT + names.len() as u64;
        let mut inodes: OrdMap<u64, Inode> = names.values().map(|&number| (number, dir(OrdMap::new()))).collect();
        inodes.insert(ROOT, dir(names));
        Tree { inodes, last_inode, bytes: 0, mounts: BTreeMap::new() }
    }
}

impl Inode {
    pub(super) fn new(node: Node, mode: u32, mtime: Timestamp) -> Inode {
        Inode { node, mode, uid: 0, gid: 0, mtime }
    }

    pub(super) fn kind(&self) -> Kind {
        match self.node {
            Node::File(_) => Kind::File,
            Node::Dir(_) => Kind::Dir,
            Node::Symlink(_) => Kind::Symlink,
            Node::Socket(..) => Kind::Socket,
        }
    }

    pub(super) fn length(&self) -> u64 {
        match &self.node {
            Node::File(bytes) => bytes.len() as u64,
            Node::Symlink(target) => target.len() as u64,
            Node::Dir(_) | Node::Socket(..) => 0,
        }
    }
}

impl Tree {
    /// Resolves `path`. Follows a link in the last component only if `follow` is set. Never follows links below a
    /// directory handle.
    pub(super) fn find(&self, path: &str, follow: bool) -> io::Result<Place> {
        let handle = path.strip_prefix(HANDLES).map(|rest| rest.split_once('/').unwrap_or((rest, "")));
        match handle.and_then(|(number, rest)| Some((number.parse().ok()?, rest))) {
            Some((start, rest)) => self.resolve(start, rest, false, Links::None),
            None => self.resolve(ROOT, path, follow, Links::All),
        }
    }

    /// Resolves the relative `path` without leaving the directory `start`.
    pub(super) fn find_beneath(&self, start: u64, path: &str, follow: bool) -> io::Result<Place> {
        self.resolve(start, path, follow, Links::Beneath)
    }

    fn resolve(&self, start: u64, path: &str, follow: bool, allowed: Links) -> io::Result<Place> {
        if !self.inodes.contains_key(&start) {
            return errno(ENOENT);
        }
        let mut left: VecDeque<String> = parts(path).map(str::to_owned).collect();
        let mut trail = vec![start];
        let mut links = 0;
        while let Some(name) = left.pop_front() {
            let directory = trail.last().copied().unwrap_or(ROOT);
            if name.len() > MAX_NAME_BYTES {
                return errno(ENAMETOOLONG);
            }
            if name == ".." {
                if trail.len() == 1 && allowed != Links::All {
                    return errno(EXDEV);
                }
                trail.truncate(trail.len().saturating_sub(1).max(1));
                continue;
            }
            let last = left.is_empty();
            let Some(hidden) = self.child(directory, &name) else {
                return if last { Ok(Place { directory, name, found: None, hidden: None }) } else { errno(ENOENT) };
            };
            let found = self.mounts.get(&hidden).and_then(|mounts| mounts.last()).map_or(hidden, |mount| mount.shown);
            match &self.inode(found).node {
                Node::Symlink(target) if allowed != Links::None && (!last || follow) => {
                    links += 1;
                    if links > MAX_LINKS {
                        return errno(ELOOP);
                    }
                    if target.starts_with('/') {
                        if allowed != Links::All {
                            return errno(EXDEV);
                        }
                        trail.truncate(1);
                    }
                    for part in parts(target).collect::<Vec<_>>().into_iter().rev() {
                        left.push_front(part.to_owned());
                    }
                }
                _ if last => return Ok(Place { directory, name, found: Some(found), hidden: Some(hidden) }),
                Node::Dir(_) => trail.push(found),
                Node::File(_) | Node::Symlink(_) | Node::Socket(..) => return errno(ENOTDIR),
            }
        }
        let directory = trail.last().copied().unwrap_or(ROOT);
        Ok(Place { directory, name: String::new(), found: Some(directory), hidden: Some(directory) })
    }

    pub(super) fn existing(&self, path: &str, follow: bool) -> io::Result<u64> {
        self.find(path, follow)?.existing()
    }

    pub(super) fn inode(&self, number: u64) -> &Inode {
        self.inodes.get(&number).expect("a name leads to a file")
    }

    pub(super) fn inode_mut(&mut self, number: u64) -> &mut Inode {
        self.inodes.get_mut(&number).expect("a name leads to a file")
    }

    pub(super) fn names(&self, directory: u64) -> io::Result<&OrdMap<String, u64>> {
        match &self.inode(directory).node {
            Node::Dir(names) => Ok(names),
            Node::File(_) | Node::Symlink(_) | Node::Socket(..) => errno(ENOTDIR),
        }
    }

    pub(super) fn child(&self, directory: u64, name: &str) -> Option<u64> {
        self.names(directory).ok()?.get(name).copied()
    }

    /// Returns `top` and its descendants, without following mounts.
    pub(super) fn below(&self, top: u64) -> Vec<u64> {
        let (mut all, mut left) = (Vec::new(), vec![top]);
        while let Some(number) = left.pop() {
            all.push(number);
            if let Node::Dir(names) = &self.inode(number).node {
                left.extend(names.values());
            }
        }
        all
    }

    /// Adds `inode` at `place`, where nothing exists.
    pub(super) fn add(&mut self, place: Place, inode: Inode) -> u64 {
        self.last_inode += 1;
        let number = self.last_inode;
        self.bytes += inode.length();
        self.inodes.insert(number, inode);
        self.link(place, number);
        number
    }

    pub(super) fn link(&mut self, place: Place, number: u64) {
        let directory = self.inode_mut(place.directory);
        directory.mtime = Timestamp::now();
        if let Node::Dir(names) = &mut directory.node {
            names.insert(place.name, number);
        }
    }

    pub(super) fn unlink(&mut self, place: &Place) {
        let directory = self.inode_mut(place.directory);
        directory.mtime = Timestamp::now();
        if let Node::Dir(names) = &mut directory.node {
            names.remove(&place.name);
        }
    }

    /// Removes the file at `place`, with its contents if it is a directory.
    pub(super) fn remove(&mut self, place: &Place) {
        self.unlink(place);
        if let Some(found) = place.found {
            self.release(found);
        }
    }

    /// Removes the contents of a directory.
    pub(super) fn empty(&mut self, directory: u64) {
        if let Node::Dir(names) = &mut self.inode_mut(directory).node {
            for number in std::mem::take(names).values() {
                self.release(*number);
            }
        }
    }

    /// Frees an unlinked file, with its contents. Files that are still mounted are kept.
    fn release(&mut self, number: u64) {
        let mut left = vec![number];
        while let Some(number) = left.pop() {
            if let Node::Dir(names) = &mut self.inode_mut(number).node {
                left.extend(std::mem::take(names).values());
            }
            if !self.keep_for_mounts(number)
                && let Some(inode) = self.inodes.remove(&number)
            {
                self.bytes -= inode.length();
            }
        }
    }

    /// Returns whether the file is mounted. If so, marks it to be removed when its last mount is.
    fn keep_for_mounts(&mut self, number: u64) -> bool {
        let mut is_shown = false;
        for mount in self.mounts.values_mut().flatten().filter(|mount| mount.shown == number) {
            (mount.nameless, is_shown) = (true, true);
        }
        is_shown
    }

    /// Mounts `shown` at `target`.
    pub(super) fn mount(&mut self, shown: &Shown, target: &str) -> io::Result<()> {
        let place = self.find(target, true)?;
        let (Some(over), Some(hidden)) = (place.found, place.hidden) else {
            return errno(ENOENT);
        };
        let source = match shown {
            Shown::Path(source) => Some(self.existing(source, true)?),
            Shown::Empty { .. } => None,
        };
        let is_dir = |number| self.inode(number).kind() == Kind::Dir;
        if is_dir(over) != source.is_none_or(is_dir) {
            return errno(ENOTDIR);
        }
        // A nameless file, such as the root of another mount, stays nameless if it is mounted again.
        let is_nameless = |number| self.mounts.values().flatten().any(|mount| mount.shown == number && mount.nameless);
        let mount = match shown {
            Shown::Path(_) => {
                let shown = source.unwrap_or(over);
                Mounted { shown, nameless: is_nameless(shown) }
            }
            Shown::Empty { mode, gid } => {
                self.last_inode += 1;
                let root = Inode { gid: *gid, ..Inode::new(Node::Dir(OrdMap::new()), *mode, Timestamp::now()) };
                self.inodes.insert(self.last_inode, root);
                Mounted { shown: self.last_inode, nameless: true }
            }
        };
        self.mounts.entry(hidden).or_default().push(mount);
        Ok(())
    }

    /// Removes the last mount at `target`.
    pub(super) fn unmount(&mut self, target: &str) -> io::Result<()> {
        let hidden = self.find(target, true)?.hidden.unwrap_or(ROOT);
        let Some(mounts) = self.mounts.get_mut(&hidden) else {
            return errno(EINVAL);
        };
        let last = mounts.pop();
        if mounts.is_empty() {
            self.mounts.remove(&hidden);
        }
        if let Some(Mounted { shown, nameless: true }) = last
            && !self.mounts.values().flatten().any(|mount| mount.shown == shown)
        {
            self.release(shown);
        }
        Ok(())
    }

    /// Removes all mounts, as a reboot does.
    pub(super) fn unmount_all(&mut self) {
        let mounts = std::mem::take(&mut self.mounts);
        let nameless = mounts.values().flatten().filter(|mount| mount.nameless).map(|mount| mount.shown);
        for number in nameless.collect::<BTreeSet<u64>>() {
            self.release(number);
        }
    }

    /// Fails if something is mounted at `place` or, if `below` is set, anywhere below it.
    pub(super) fn refuse_mounts(&self, place: &Place, below: bool) -> io::Result<()> {
        let mut left: Vec<u64> = place.hidden.into_iter().collect();
        while let Some(number) = left.pop() {
            if self.mounts.contains_key(&number) {
                return errno(EBUSY);
            }
            if let Node::Dir(names) = &self.inode(number).node
                && below
            {
                left.extend(names.values());
            }
        }
        Ok(())
    }

    /// Returns the file at `path`, creating it with `mode` if it is missing.
    pub(super) fn file(&mut self, path: &str, mode: u32) -> io::Result<u64> {
        let place = self.find(path, false)?;
        match place.found.map(|found| (found, &self.inode(found).node)) {
            None => Ok(self.add(place, Inode::new(Node::File(Arc::default()), mode, Timestamp::now()))),
            Some((found, Node::File(_))) => Ok(found),
            Some((_, Node::Dir(_))) => errno(EISDIR),
            Some((_, Node::Symlink(_))) => errno(ELOOP),
            Some((_, Node::Socket(..))) => errno(ENXIO),
        }
    }

    /// Returns what is at the absolute `path`, creating it and its parents as directories if they are missing.
    pub(super) fn directory(&mut self, path: &str) -> io::Result<u64> {
        if let Some((parent, _)) = path.rsplit_once('/') {
            self.directory(parent)?;
        }
        let (place, new) = (self.find(path, true)?, Inode::new(Node::Dir(OrdMap::new()), DIR_MODE, Timestamp::now()));
        Ok(place.found.unwrap_or_else(|| self.add(place, new)))
    }

    /// Changes the content of a file with `edit`.
    pub(super) fn edit(&mut self, number: u64, edit: impl FnOnce(&mut Arc<Vec<u8>>)) {
        let inode = self.inode_mut(number);
        inode.mtime = Timestamp::now();
        let before = inode.length();
        if let Node::File(bytes) = &mut inode.node {
            edit(bytes);
        }
        let after = inode.length();
        self.bytes = self.bytes + after - before;
    }
}

fn parts(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !part.is_empty() && *part != ".")
}
