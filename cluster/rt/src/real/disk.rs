//! The real disk: positional I/O on the runtime's threads for blocking work.
//!
//! Each operation runs on a blocking thread, because a sync takes milliseconds and a page fault can too.
//! If its caller is dropped, the operation continues with its own buffers, and the next operation on the same file may
//! overtake it.
//!
//! Only the owner can read what a process stores: directories have mode 0700 and files 0600, because they include keys
//! and a store full of Secrets.

use super::blocking;
use crate::backend;
use crate::disk::ignore_not_found;
use async_trait::async_trait;
use bytes::Bytes;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::io::Errno;
use std::{
    collections::BTreeMap,
    fs,
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

/// Number of zeros that `allocate` writes at once: large enough that the cost of system calls does not matter,
/// small enough to keep in memory.
const ZEROS_BYTES: u64 = 256 << 10;
/// Modes of new files and directories.
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

static ZEROS: [u8; ZEROS_BYTES as usize] = [0; ZEROS_BYTES as usize];

pub(super) struct Dir {
    path: Arc<str>,
    /// Kept open, so that syncing the directory works even if the process has reached its limit of open files.
    handle: Arc<fs::File>,
    /// Held for the whole of a replacement. A cancelled one could otherwise rename the next one's incomplete file.
    replacing: Arc<tokio::sync::Mutex<()>>,
}

struct File {
    file: Arc<fs::File>,
}

struct Lock(fs::File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread is starting has a copy of the descriptor until its exec.
        let _ = rustix::fs::flock(&self.0, rustix::fs::FlockOperation::Unlock);
    }
}

impl Dir {
    pub(super) async fn open(path: &str) -> io::Result<Self> {
        let path: Arc<str> = path.into();
        let target = PathBuf::from(&*path);
        let handle = run_blocking(move || {
            create_durably(&target)?;
            fs::File::open(target)
        });
        Ok(Dir { path, handle: Arc::new(handle.await?), replacing: Arc::default() })
    }

    async fn open_with(&self, name: &str, create: bool) -> io::Result<Arc<dyn backend::File>> {
        let path = self.join(name);
        let file = run_blocking(move || open_file(&path, create)).await?;
        Ok(Arc::new(File { file: Arc::new(file) }))
    }

    /// Returns a blocking function that syncs the directory which is at the path by then.
    fn syncer(&self) -> impl FnOnce() -> io::Result<()> + use<> {
        let handle = Arc::clone(&self.handle);
        let path = Arc::clone(&self.path);
        move || if size_at(&handle, &path).is_some() { handle.sync_all() } else { fs::File::open(&*path)?.sync_all() }
    }

    fn join(&self, name: &str) -> PathBuf {
        Path::new(&*self.path).join(name)
    }
}

#[async_trait]
impl backend::Dir for Dir {
    async fn sub(&self, name: &str) -> io::Result<Arc<dyn backend::Dir>> {
        let target = self.join(name);
        let path: Arc<str> = format!("{}/{name}", self.path).into();
        let handle = run_blocking(move || match create_dir(&target) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists || !target.is_dir() => Err(error),
            Err(_) | Ok(()) => fs::File::open(target),
        });
        Ok(Arc::new(Dir { path, handle: Arc::new(handle.await?), replacing: Arc::default() }))
    }

    async fn lock(&self, name: &str) -> io::Result<backend::Lock> {
        let path = self.join(name);
        run_blocking(move || {
            let mut options = fs::OpenOptions::new();
            options.read(true).write(true).create(true).truncate(false).mode(FILE_MODE);
            let file = options.open(path)?;
            rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
            // The kernel releases the lock with the descriptor, however the process exits.
            Ok(Box::new(Lock(file)) as backend::Lock)
        })
        .await
    }

    async fn list(&self) -> io::Result<Vec<String>> {
        let path = PathBuf::from(&*self.path);
        run_blocking(move || {
            let mut names = Vec::new();
            for entry in fs::read_dir(path)? {
                // A name that is not UTF-8 cannot be ours. Its lossy form identifies it in messages.
                names.push(entry?.file_name().to_string_lossy().into_owned());
            }
            names.sort_unstable();
            Ok(names)
        })
        .await
    }

    async fn sizes(&self) -> io::Result<BTreeMap<String, u64>> {
        let path = PathBuf::from(&*self.path);
        run_blocking(move || {
            let mut sizes = BTreeMap::new();
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                let file = fs::metadata(entry.path()).ok().filter(fs::Metadata::is_file);
                sizes.extend(file.map(|file| (entry.file_name().to_string_lossy().into_owned(), file.len())));
            }
            Ok(sizes)
        })
        .await
    }

    async fn exists(&self, name: &str) -> io::Result<bool> {
        let path = self.join(name);
        run_blocking(move || path.try_exists()).await
    }

    async fn create(&self, name: &str) -> io::Result<Arc<dyn backend::File>> {
        self.open_with(name, true).await
    }

    async fn open_file(&self, name: &str) -> io::Result<Arc<dyn backend::File>> {
        self.open_with(name, false).await
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let (from, to) = (self.join(from), self.join(to));
        run_blocking(move || fs::rename(from, to)).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.join(name);
        run_blocking(move || fs::remove_file(path)).await
    }

    async fn sync(&self) -> io::Result<()> {
        run_blocking(self.syncer()).await
    }

    /// Performs the steps of the default method, which the simulator tests, in a single switch to a blocking thread.
    async fn replace(&self, name: &str, unfinished: &str, data: Bytes) -> io::Result<()> {
        let path = self.join(name);
        let unfinished = self.join(unfinished);
        let sync = self.syncer();
        let replacing = Arc::clone(&self.replacing).lock_owned().await;
        run_blocking(move || {
            let _replacing = replacing;
            fs::remove_file(&unfinished).or_else(ignore_not_found)?;
            let file = open_file(&unfinished, true)?;
            file.write_all_at(&data, 0)?;
            file.sync_data()?;
            fs::rename(unfinished, path)?;
            sync()
        })
        .await
    }

    fn path(&self) -> &str {
        &self.path
    }
}

#[async_trait]
impl backend::File for File {
    async fn size(&self) -> io::Result<u64> {
        let file = self.file.clone();
        run_blocking(move || Ok(file.metadata()?.len())).await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let file = self.file.clone();
        run_blocking(move || {
            let mut data = vec![0; len];
            let mut filled = 0;
            while filled < len {
                match file.read_at(&mut data[filled..], offset + filled as u64) {
                    Ok(0) => break,
                    Ok(n) => filled += n,
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
            }
            data.truncate(filled);
            Ok(data)
        })
        .await
    }

    async fn write_at(&self, offset: u64, data: Bytes) -> io::Result<()> {
        let file = self.file.clone();
        run_blocking(move || file.write_all_at(&data, offset)).await
    }

    async fn allocate(&self, len: u64) -> io::Result<()> {
        let file = self.file.clone();
        run_blocking(move || {
            let mut at = file.metadata()?.len();
            while at < len {
                let n = (len - at).min(ZEROS_BYTES);
                // Written instead of reserved, because the first write to a reserved extent costs a journal commit.
                file.write_all_at(&ZEROS[..n as usize], at)?;
                at += n;
            }
            Ok(())
        })
        .await
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        let file = self.file.clone();
        run_blocking(move || file.set_len(len)).await
    }

    async fn sync_data(&self) -> io::Result<()> {
        let file = self.file.clone();
        run_blocking(move || file.sync_data()).await
    }

    async fn size_at(&self, path: String) -> Option<u64> {
        let file = self.file.clone();
        run_blocking(move || Ok(size_at(&file, &path))).await.ok()?
    }

    async fn write_and_sync(&self, offset: u64, data: Bytes, path: String) -> io::Result<io::Result<Option<u64>>> {
        let file = self.file.clone();
        run_blocking(move || {
            file.write_all_at(&data, offset)?;
            Ok(file.sync_data().map(|()| size_at(&file, &path)).map_err(map_exhaustion))
        })
        .await
    }
}

fn size_at(file: &fs::File, path: &str) -> Option<u64> {
    // A query of a file's times makes Linux update its inode at the next write.
    let mask = StatxFlags::INO | StatxFlags::SIZE;
    if let Ok(open) = statx(file, "", AtFlags::EMPTY_PATH, mask) {
        let named = statx(CWD, path, AtFlags::empty(), mask).ok()?;
        let [one, other] = [open, named].map(|it| (it.stx_dev_major, it.stx_dev_minor, it.stx_ino));
        return (one == other).then_some(named.stx_size);
    }
    // Old seccomp profiles forbid `statx`.
    let open = file.metadata().ok()?;
    fs::metadata(path).ok().filter(|it| (it.dev(), it.ino()) == (open.dev(), open.ino())).map(|it| it.len())
}

/// Creates `path` and its missing parents, and syncs each parent so that the new names are durable.
fn create_durably(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    if path.parent().is_some() {
        create_durably(parent)?;
    }
    match create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
        other => other?,
    }
    fs::File::open(parent)?.sync_all()
}

fn open_file(path: &Path, create: bool) -> io::Result<fs::File> {
    fs::OpenOptions::new().read(true).write(true).create_new(create).mode(FILE_MODE).open(path)
}

fn create_dir(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(DIR_MODE).create(path)
}

/// Runs a disk operation on a blocking thread.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    blocking(work).await.map_err(map_exhaustion)
}

/// Maps all errors for exhausted resources (space, quota, open files, memory) to `StorageFull`.
pub fn map_exhaustion(error: io::Error) -> io::Error {
    const EXHAUSTED: [Errno; 4] = [Errno::DQUOT, Errno::MFILE, Errno::NFILE, Errno::NOMEM];
    match error.raw_os_error() {
        Some(number) if EXHAUSTED.contains(&Errno::from_raw_os_error(number)) => {
            io::Error::new(ErrorKind::StorageFull, error)
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_exhaustion_is_distinguished_from_other_errors() {
        for errno in [Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::NFILE, Errno::NOMEM] {
            let error = map_exhaustion(io::Error::from(errno));
            assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
            assert_eq!(error.to_string(), io::Error::from(errno).to_string());
        }
        assert_ne!(map_exhaustion(io::Error::from(Errno::IO)).kind(), ErrorKind::StorageFull);
    }
}
