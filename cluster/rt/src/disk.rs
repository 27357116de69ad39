//! Disk: directories and files with explicit durability, real and simulated.
//!
//! ```text
//! Dir::open ─> create/open_file ─> write_at ─> page cache ──sync_data──> durable content and size
//!          └─> create/rename/remove/sub ─> names in cache ──Dir::sync──> durable names
//! ```
//!
//! Programs may rely on the following, which both backends guarantee, and on nothing else:
//!
//! - A read sees every write that completed before it, even if the process was killed and restarted in between.
//! - Power loss keeps content and size as of the last successful [`File::sync_data`], and names as of the last
//!   successful [`Dir::sync`]. Of later changes, any part may be kept or lost, independently for each name and for each
//!   512-byte sector. A sector is kept or lost as a whole, which the store needs, because its appends share sectors
//!   with acknowledged records.
//! - A failed sync is final: the data that it covered may be lost, although reads still return it and a later sync
//!   succeeds.
//! - `StorageFull` means that a resource is exhausted for now: space, a quota, open files or memory.
//! - Buffers are owned, so an operation whose caller was dropped never refers to freed memory.
//!
//! **Invariant:** the simulated disk guarantees exactly these statements and nothing more
//! (harness/simulation/simulator/tests/integration/disk.rs has one check for each, which fails when the disk breaks it
//! on purpose).
//!
//! The task determines the backend: a task of a simulated host uses that host's disk, anything else the real file
//! system.

use crate::backend;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

/// The directory at a path, also after another has taken its place. Cheap to clone.
#[derive(Clone)]
pub struct Dir(Arc<dyn backend::Dir>);

/// An open file. Cheap to clone; all clones refer to the same open file.
#[derive(Clone)]
pub struct File(Arc<dyn backend::File>);

/// Guard of a lock that no other process can hold at the same time. The lock is released when the guard is dropped,
/// when the process dies, and at power loss.
pub struct DirLock(#[expect(dead_code, reason = "held for what its drop does")] backend::Lock);

impl Dir {
    /// Opens the directory at `path`, creating it and missing parents. Newly created directories are durable.
    ///
    /// # Errors
    /// Those of the file system: no permission, a file at the path, no space.
    pub async fn open(path: &str) -> io::Result<Dir> {
        backend::current().open_dir(path).await.map(Dir)
    }

    /// Opens the directory `name` within this one, creating it if needed. A new one is durable after [`Dir::sync`] on
    /// `self`.
    ///
    /// # Errors
    /// `InvalidInput` if `name` is not a plain name; otherwise those of the file system.
    pub async fn sub(&self, name: &str) -> io::Result<Dir> {
        check_name(name)?;
        self.0.sub(name).await.map(Dir)
    }

    /// Takes the lock `name`, a file that is created if needed and never removed.
    ///
    /// # Errors
    /// `WouldBlock` if another process holds it; otherwise those of the file system.
    pub async fn lock(&self, name: &str) -> io::Result<DirLock> {
        check_name(name)?;
        self.0.lock(name).await.map(DirLock)
    }

    /// Returns the sorted names of the files and directories in this directory.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn list(&self) -> io::Result<Vec<String>> {
        self.0.list().await
    }

    /// Returns the size of each file in this directory, by name.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn sizes(&self) -> io::Result<BTreeMap<String, u64>> {
        self.0.sizes().await
    }

    /// Returns whether a file or directory called `name` exists here.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn exists(&self, name: &str) -> io::Result<bool> {
        check_name(name)?;
        self.0.exists(name).await
    }

    /// Creates the empty file `name`.
    ///
    /// # Errors
    /// `AlreadyExists`; `StorageFull`; otherwise those of the file system.
    pub async fn create(&self, name: &str) -> io::Result<File> {
        check_name(name)?;
        self.0.create(name).await.map(File)
    }

    /// Opens the file `name` for reading and writing.
    ///
    /// # Errors
    /// `NotFound`; otherwise those of the file system.
    pub async fn open_file(&self, name: &str) -> io::Result<File> {
        check_name(name)?;
        self.0.open_file(name).await.map(File)
    }

    /// Renames the file `from` to `to`, replacing any file of that name. A power loss leaves either the old or the new
    /// state, never a mixture, and certainly the new one only after [`Dir::sync`].
    ///
    /// # Errors
    /// `NotFound`; otherwise those of the file system.
    pub async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        check_name(from)?;
        check_name(to)?;
        self.0.rename(from, to).await
    }

    /// Removes the file `name`. Open handles to it stay valid until they are closed.
    ///
    /// # Errors
    /// `NotFound`; otherwise those of the file system.
    pub async fn remove(&self, name: &str) -> io::Result<()> {
        check_name(name)?;
        self.0.remove(name).await
    }

    /// Like [`Self::remove`], but succeeds if the file is missing.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn remove_if_exists(&self, name: &str) -> io::Result<()> {
        self.remove(name).await.or_else(ignore_not_found)
    }

    /// Makes the current entries of this directory durable.
    ///
    /// # Errors
    /// Those of the file system. The names may or may not be durable then.
    pub async fn sync(&self) -> io::Result<()> {
        self.0.sync().await
    }

    /// Replaces or creates the file `name` durably: writes and syncs a new file `unfinished`, renames it, and syncs the
    /// directory. One task at a time may use these names.
    ///
    /// # Errors
    /// Those of the file system. The file then has the old content or the new one. The call may be repeated, because it
    /// never reuses a file whose sync has failed.
    pub async fn replace(&self, name: &str, unfinished: &str, data: impl Into<Bytes>) -> io::Result<()> {
        check_name(name)?;
        check_name(unfinished)?;
        self.0.replace(name, unfinished, data.into()).await
    }

    /// Returns the path of this directory, for messages.
    pub fn path(&self) -> &str {
        self.0.path()
    }
}

impl File {
    /// Returns the size in bytes.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn len(&self) -> io::Result<u64> {
        self.0.size().await
    }

    /// Returns whether the file is empty.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len().await? == 0)
    }

    /// Reads up to `len` bytes at `offset`. Returns fewer only at the end of the file.
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.0.read_at(offset, len).await
    }

    /// Writes all of `data` at `offset`, extending the file if needed. Durable only after [`File::sync_data`].
    ///
    /// # Errors
    /// `StorageFull` if the file has to grow and cannot. After any error, a part of the data may have been written.
    pub async fn write_at(&self, offset: u64, data: impl Into<Bytes>) -> io::Result<()> {
        let data = data.into();
        self.0.write_at(offset, data).await
    }

    /// Extends the file to `len` bytes with zeros. Their space is allocated, so overwriting them needs no further
    /// metadata changes. Does nothing if the file is already as large. Durable only after [`File::sync_data`].
    ///
    /// # Errors
    /// `StorageFull`; otherwise those of the file system. The file may have grown by a part of the length then.
    pub async fn allocate(&self, len: u64) -> io::Result<()> {
        self.0.allocate(len).await
    }

    /// Truncates the file to `len` bytes, or extends it with zeros. Durable only after [`File::sync_data`].
    ///
    /// # Errors
    /// Those of the file system.
    pub async fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len).await
    }

    /// Makes content and size durable, as of all operations that completed before this call.
    ///
    /// # Errors
    /// Those of the file system. Data may then be lost for good, even if a later sync succeeds.
    pub async fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data().await
    }

    /// Returns the size in bytes if `path` leads to this very file. It does not once the file was removed, replaced or
    /// mounted over, although writes and syncs still succeed.
    pub async fn size_at(&self, path: String) -> Option<u64> {
        self.0.size_at(path).await
    }

    /// Performs [`File::write_at`], [`File::sync_data`] and [`File::size_at`], with one switch of threads.
    ///
    /// # Errors
    /// The outer error is the write's, and the inner one is the sync's. Only a write may be tried again.
    pub async fn write_and_sync(&self, offset: u64, data: Bytes, path: String) -> io::Result<io::Result<Option<u64>>> {
        self.0.write_and_sync(offset, data, path).await
    }
}

/// Checks that `name` is a single path component, so that no operation leaves its directory.
fn check_name(name: &str) -> io::Result<()> {
    if name.is_empty() || name == "." || name == ".." || name.contains(['/', '\0']) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?} is not a plain file name")));
    }
    Ok(())
}

pub(crate) fn ignore_not_found(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

impl fmt::Debug for Dir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Dir({:?})", self.path())
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("File")
    }
}

impl fmt::Debug for DirLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DirLock")
    }
}
