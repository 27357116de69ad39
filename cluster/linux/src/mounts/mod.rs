//! Mounted file systems, which pods see as volumes.

mod list;
mod real;

pub use list::parse;
pub use real::Real;
pub(crate) use real::list as read_table;

use crate::BoxFuture;
use std::io;
use std::path::{Path, PathBuf};

/// Mounts in this process's namespace.
pub trait Mounts: Send + Sync {
    /// Mounts an empty file system in memory at the folder `target`.
    ///
    /// # Errors
    /// `NotFound` if `target` does not exist, `PermissionDenied` without the right to mount.
    fn mount_tmpfs<'a>(&'a self, target: &'a str, tmpfs: Tmpfs) -> BoxFuture<'a, io::Result<()>>;

    /// Makes the file or folder `source` appear at `target` too. `target` must exist and be of the same kind.
    ///
    /// # Errors
    /// `NotFound`; `NotADirectory` for a folder on a file or the other way round; `CrossesDevices` for a subpath that
    /// leads out of `source`. Nothing is mounted then.
    fn bind<'a>(&'a self, source: &'a str, target: &'a str, bind: &'a Bind) -> BoxFuture<'a, io::Result<()>>;

    /// Unmounts what was last mounted at `target`. If `lazily`, hides it at once and releases it when nobody uses it
    /// any more.
    ///
    /// # Errors
    /// `ResourceBusy` while somebody uses it or something is mounted below; `InvalidInput` if nothing is mounted there.
    fn unmount<'a>(&'a self, target: &'a Path, lazily: bool) -> BoxFuture<'a, io::Result<()>>;

    /// Returns whether something is mounted at `target`, which must exist. From Linux 5.8 on, the cost does not depend
    /// on the number of mounts.
    ///
    /// # Errors
    /// `NotFound` if `target` does not exist.
    fn is_mounted<'a>(&'a self, target: &'a str) -> BoxFuture<'a, io::Result<bool>>;

    /// Lists all mounts, in the order in which they were made.
    ///
    /// # Errors
    /// Those of reading `/proc`.
    fn list(&self) -> BoxFuture<'_, io::Result<Vec<Mount>>>;
}

/// A file system in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tmpfs {
    /// Capacity in bytes; half of the machine's memory if not given.
    pub size_bytes: Option<u64>,
    /// Permission bits of its root.
    pub mode: u32,
    /// Group of its root.
    pub gid: u32,
}

/// Options of a bind mount.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bind {
    /// Relative path of the part of the source to show; all of it if empty. Links in it are followed, but never out of
    /// the source, whatever a container does to them meanwhile.
    pub subpath: String,
    /// Permission bits of the missing folders of `subpath`, which are created; if `None`, missing folders are an error.
    pub create: Option<u32>,
    /// Forbids changes through this mount.
    pub read_only: bool,
    /// Includes the mounts below the source. They stay writable even if `read_only` is set.
    pub recursive: bool,
    pub propagation: Propagation,
}

/// Propagation between a mount and its source: which mounts that are made later below one appear in the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Propagation {
    /// No mounts. `None` in the API.
    #[default]
    Private,
    /// Mounts below the source appear in the mount. `HostToContainer` in the API.
    Slave,
    /// Mounts below either appear in the other. `Bidirectional` in the API.
    Shared,
}

/// A line of `/proc/self/mountinfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    pub id: u32,
    /// `id` of the mount that this one is in.
    pub parent: u32,
    /// Path within the file system of the part that is shown. It is cut if it is longer than any path that can be used.
    pub root: PathBuf,
    /// Path where it is mounted.
    pub target: PathBuf,
    /// Options of this mount, such as `ro` and `relatime`.
    pub options: Vec<String>,
    /// Type of the file system.
    pub kind: String,
    /// The mounted device, or whatever name was given instead.
    pub source: String,
    /// Options of the file system.
    pub super_options: Vec<String>,
}
