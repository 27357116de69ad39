//! The scheduled snapshots of one server of one cluster in a directory, named `CLUSTER-SERVER-TIME-REVISION.snapshot`.
//!
//! **Invariant:** a server removes only its own snapshots of its current cluster, and never the newest intact one
//! (`only_own_files_are_pruned`, `a_small_disk_keeps_fewer_snapshots_and_never_loses_the_last`).

use super::error::{BackupError, at};
use super::file::{NewFile, Verified, absolute, names_in, verify};
use super::format::Header;
use super::room::{self, Disk};
use super::source::Capture;
use rt::disk::Dir;
use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::Path;

const EXTENSION: &str = ".snapshot";

/// The files of one server.
pub(super) struct Series<'a> {
    pub(super) dir: &'a str,
    /// `CLUSTER-SERVER`. The cluster's ID is random, so such a name proves whose file it is.
    pub(super) stem: String,
    /// The data directory and the quota of an embedded store.
    pub(super) store: Option<(&'a str, u64)>,
}

impl Series<'_> {
    /// Returns the newest file that has no damage.
    pub(super) async fn newest_intact(&self) -> Result<Option<Verified>, BackupError> {
        for name in own_files(&names_in(self.dir).await?, &self.stem).into_iter().rev() {
            if let Ok(intact) = verify(&self.path(name), &[]).await {
                return Ok(Some(intact));
            }
        }
        Ok(None)
    }

    /// Saves a snapshot, after removing older ones if it needs their space.
    pub(super) async fn add(&self, capture: &Capture) -> Result<Verified, BackupError> {
        // Created first, because that frees what an interrupted attempt has left.
        let file = NewFile::create(self.dir, &file_name(&self.stem, &capture.header), &self.stem).await?;
        match self.make_room(capture.bytes()).await {
            Ok(()) => capture.write(file).await,
            Err(error) => file.finish(Err(error), &[]).await,
        }
    }

    /// Removes the files that exceed the retention or the space, now that `new` is verified.
    pub(super) async fn prune(&self, new: &Verified, retention: NonZeroUsize) -> Result<(), BackupError> {
        let (names, new_name) = (names_in(self.dir).await?, file_name(&self.stem, &new.header));
        if !names.contains(&new_name) {
            return Ok(());
        }
        self.remove(surplus(&names, &self.stem, &new.header, retention)).await?;
        let files = self.files().await?;
        let mut used = files.iter().map(|file| file.1).sum();
        let budget = room::budget(self.disk().await?, new.bytes, used);
        for (name, bytes) in files.iter().filter(|file| file.0 != new_name) {
            if used > budget {
                self.remove(vec![name]).await?;
                used -= bytes;
            }
        }
        Ok(())
    }

    async fn make_room(&self, bytes: u64) -> Result<(), BackupError> {
        let (disk, mut older) = (self.disk().await?, self.files().await?);
        let sizes = |files: &[(String, u64)]| Vec::from_iter(files.iter().map(|file| file.1));
        // Finding the intact one means reading it, which is needless if all can stay.
        if room::to_remove(disk, bytes, 0, &sizes(&older)) == Some(0) {
            return Ok(());
        }
        let intact = self.newest_intact().await?;
        older.retain(|file| intact.as_ref().is_none_or(|intact| roles::files::split(&intact.file).1 != file.0));
        let count = room::to_remove(disk, bytes, intact.map_or(0, |intact| intact.bytes), &sizes(&older));
        let count = count.ok_or_else(|| BackupError::NoRoom { dir: self.dir.to_owned(), bytes })?;
        self.remove(older[..count].iter().map(|file| file.0.as_str()).collect()).await
    }

    /// Returns the names and sizes, oldest first.
    async fn files(&self) -> Result<Vec<(String, u64)>, BackupError> {
        let sizes = self.open().await?.sizes().await.map_err(at(self.dir))?;
        let names = Vec::from_iter(sizes.keys().cloned());
        Ok(own_files(&names, &self.stem).into_iter().map(|name| (name.to_owned(), sizes[name])).collect())
    }

    async fn remove(&self, names: Vec<&str>) -> Result<(), BackupError> {
        for name in names {
            self.open().await?.remove_if_exists(name).await.map_err(at(&self.path(name)))?;
        }
        Ok(())
    }

    async fn disk(&self) -> Result<Disk, BackupError> {
        let (device, bytes) = file_system(self.dir).await?;
        let quota = match self.store {
            Some((data_dir, quota)) if file_system(data_dir).await?.0 == device => Some(quota),
            Some(_) | None => None,
        };
        Ok(Disk { total: bytes.total, available: bytes.available, quota })
    }

    async fn open(&self) -> Result<Dir, BackupError> {
        Dir::open(&absolute(self.dir)?).await.map_err(at(self.dir))
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.dir)
    }
}

/// Returns the number and the space of the file system that has `dir`, or would have it.
async fn file_system(dir: &str) -> Result<(u64, rt::fs::Room), BackupError> {
    let resolved = rt::fs::resolve(&absolute(dir)?).await.map_err(at(dir))?;
    for path in Path::new(&resolved).ancestors().filter_map(Path::to_str) {
        match rt::fs::space(path).await {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            space => return Ok((rt::fs::metadata(path).await.map_err(at(dir))?.device, space.map_err(at(dir))?.bytes)),
        }
    }
    Err(at(dir)(ErrorKind::NotFound.into()))
}

fn file_name(stem: &str, header: &Header) -> String {
    format!("{stem}-{}-{}{EXTENSION}", header.time().to_string().replace(['-', ':'], ""), header.revision)
}

/// Returns the names that [`file_name`] produced for this stem, oldest first. They are ordered by revision, not by
/// time.
fn own_files<'a>(names: &'a [String], stem: &str) -> Vec<&'a str> {
    let revision = |name: &str| {
        let (time, revision) = name.strip_prefix(stem)?.strip_prefix('-')?.strip_suffix(EXTENSION)?.split_once('-')?;
        revision.parse::<u64>().ok().filter(|_| time.parse::<api::Timestamp>().is_ok())
    };
    let mut own: Vec<_> = names.iter().filter_map(|name| Some((revision(name)?, name.as_str()))).collect();
    own.sort_unstable();
    own.into_iter().map(|(_, name)| name).collect()
}

/// Returns the files to remove now that the snapshot `new` is verified.
pub(super) fn surplus<'a>(names: &'a [String], stem: &str, new: &Header, retention: NonZeroUsize) -> Vec<&'a str> {
    let new = file_name(stem, new);
    let mut older: Vec<_> = own_files(names, stem).into_iter().filter(|name| *name != new).collect();
    older.truncate((older.len() + 1).saturating_sub(retention.get()));
    older
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pruned(names: &[String], retention: usize) -> Vec<&str> {
        surplus(names, "c1-s1", &Header { revision: 100, ..Header::default() }, NonZeroUsize::new(retention).unwrap())
    }

    #[test]
    fn only_own_files_are_pruned() {
        let names = [
            "c1-s1-19700101T000000Z-100.snapshot",
            "c1-s1-20260102T000000Z-9.snapshot",
            "c1-s1-20260101T000000Z-10.snapshot",
            "c1-s1-20260101T000000Z-1.snapshot.keep",
            "c1-s1-manual-1.snapshot",
            "c1-s1-b-20260101T000000Z-1.snapshot",
            "c1-s10-20260101T000000Z-1.snapshot",
            "c2-s1-20260101T000000Z-1.snapshot",
        ]
        .map(str::to_owned);
        assert_eq!(pruned(&names, 1), names[1..3]);
        assert_eq!(pruned(&names, 2), names[1..2]);
        assert!(pruned(&names, 3).is_empty());
    }
}
