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
    /// Mounts an empty tmpfs at the directory `target`.
    ///
    /// # Errors
    /// `NotFound` if `target` does not exist, `PermissionDenied` without the right to mount.
    fn mount_tmpfs<'a>(&'a self, target: &'a str, tmpfs: Tmpfs) -> BoxFuture<'a, io::Result<()>>;

    /// Bind-mounts the file or directory `source` at `target`, which must exist and be of the same kind.
    ///
    /// # Errors
    /// `NotFound`; `NotADirectory` for a directory on a file or vice versa; `CrossesDevices` for a subpath that escapes
    /// `source`. Nothing is mounted then.
    fn bind<'a>(&'a self, source: &'a str, target: &'a str, bind: &'a Bind) -> BoxFuture<'a, io::Result<()>>;

    /// Unmounts the topmost mount at `target`. If `lazily`, detaches it immediately and releases it once it is unused.
    ///
    /// # Errors
    /// `ResourceBusy` while it is in use or has submounts; `InvalidInput` if nothing is mounted there.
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
    /// Fails if `/proc` cannot be read.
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
    /// Relative path of the part of the source to mount; all of it if empty. Symlinks are followed, but never out of
    /// the source, even if a container changes them concurrently.
    pub subpath: String,
    /// Permission bits with which missing directories of `subpath` are created; if `None`, they are an error.
    pub create: Option<u32>,
    /// Forbids changes through this mount.
    pub read_only: bool,
    /// Includes the mounts below the source. They stay writable even if `read_only` is set.
    pub recursive: bool,
    pub propagation: Propagation,
}

/// Mount propagation between a mount and its source.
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
    /// `id` of the parent mount.
    pub parent: u32,
    /// Root of the mount within its file system. Truncated if it is longer than any usable path.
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
