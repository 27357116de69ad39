//! A copy of the sources in which bugs can be planted.
//!
//! Cargo rebuilds a file if its modification time or path changes. So the copy always has the same location and target
//! directory, and unchanged files keep their modification times.
//!
//! **Invariant:** after a sync, the copy has exactly the files and contents of the sources, except for those that were
//! given, and only files that differed were written (`a_sync_writes_changed_files_and_removes_deleted_ones`).

use anyhow::{Context, bail};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

/// The parts of a checkout from which its programs are built. Nothing else is copied.
const PARTS: [&str; 9] =
    [".cargo", "Cargo.lock", "Cargo.toml", "clippy.toml", "cluster", "faults", "harness", "reports", "workloads"];

/// The copy, locked by this process.
#[derive(Debug)]
pub struct Mirror {
    source: PathBuf,
    copy: PathBuf,
    /// Unlocked when dropped.
    _lock: File,
}

impl Mirror {
    /// Opens the copy of `source` at `copy`, and creates the directory if there is none.
    ///
    /// # Errors
    /// Fails if another process works in the copy, or if it cannot be made.
    pub fn open(source: &Path, copy: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(copy).with_context(|| format!("cannot create {}", copy.display()))?;
        let lock_path = copy.with_extension("lock");
        let lock = File::create(&lock_path).with_context(|| format!("cannot create {}", lock_path.display()))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { source: source.to_owned(), copy: copy.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => {
                bail!("another `cargo trial mutants` is using {}; wait until it ends", copy.display())
            }
            Err(TryLockError::Error(error)) => {
                Err(error).with_context(|| format!("cannot lock {}", lock_path.display()))
            }
        }
    }

    /// Returns the path of the copy.
    pub fn path(&self) -> &Path {
        &self.copy
    }

    /// Makes the copy equal to the sources, except for the files in `changed`, which have that content.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written.
    pub fn sync(&self, changed: &BTreeMap<String, String>) -> anyhow::Result<()> {
        let mut wanted = BTreeSet::new();
        for part in PARTS {
            walk(&self.source, Path::new(part), &mut wanted)?;
        }
        let mut present = BTreeSet::new();
        for part in PARTS {
            walk(&self.copy, Path::new(part), &mut present)?;
        }
        for stale in present.difference(&wanted) {
            let path = self.copy.join(stale);
            fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
        wanted.iter().try_for_each(|file| match file.to_str().and_then(|name| changed.get(name)) {
            Some(content) => self.write(file, content.as_bytes()),
            None => self.write(file, &read(&self.source.join(file))?),
        })
    }

    /// Writes `content` to a file of the copy, unless the file has it already.
    fn write(&self, file: &Path, content: &[u8]) -> anyhow::Result<()> {
        let path = self.copy.join(file);
        if fs::read(&path).is_ok_and(|present| present == content) {
            return Ok(());
        }
        let directory = path.parent().unwrap_or(&self.copy);
        fs::create_dir_all(directory)
            .and_then(|()| fs::write(&path, content))
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Collects every file at or below `part`, as a path from `root`. Finds none if there is no such part.
fn walk(root: &Path, part: &Path, files: &mut BTreeSet<PathBuf>) -> anyhow::Result<()> {
    let path = root.join(part);
    if path.is_file() {
        files.insert(part.to_owned());
        return Ok(());
    }
    if !path.is_dir() || part.ends_with("target") {
        return Ok(());
    }
    let entries = fs::read_dir(&path).with_context(|| format!("cannot read {}", path.display()))?;
    for entry in entries {
        let name = entry.with_context(|| format!("cannot read {}", path.display()))?.file_name();
        walk(root, &part.join(name), files)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    struct Folder(tempfile::TempDir);

    impl Folder {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path();
            fs::create_dir_all(path.join("source/cluster/store/raft/src")).expect("a folder");
            fs::write(path.join("source/Cargo.toml"), "one").expect("a file");
            fs::write(path.join("source/cluster/store/raft/src/lib.rs"), "raft").expect("a file");
            fs::write(path.join("source/README.md"), "read").expect("a file");
            Self(dir)
        }

        fn open(&self) -> anyhow::Result<Mirror> {
            Mirror::open(&self.0.path().join("source"), &self.0.path().join("copy"))
        }
    }

    fn modified(path: &Path) -> SystemTime {
        fs::metadata(path).expect("it is there").modified().expect("it has a time")
    }

    #[test]
    fn a_sync_writes_changed_files_and_removes_deleted_ones() {
        let directory = Folder::new();
        let mirror = directory.open().expect("a copy");
        mirror.sync(&BTreeMap::new()).expect("in sync");
        let manifest = mirror.path().join("Cargo.toml");
        let before = modified(&manifest);
        fs::write(mirror.path().join("cluster/store/raft/src/lib.rs"), "planted").expect("a file");
        fs::write(mirror.path().join("cluster/store/raft/src/gone.rs"), "gone").expect("a file");
        mirror.sync(&BTreeMap::new()).expect("in sync");
        assert_eq!(fs::read_to_string(mirror.path().join("cluster/store/raft/src/lib.rs")).expect("a file"), "raft");
        assert!(!mirror.path().join("cluster/store/raft/src/gone.rs").exists());
        assert!(!mirror.path().join("README.md").exists(), "only what makes programs is copied");
        assert_eq!(modified(&manifest), before, "an equal file keeps its time");
        let changed = BTreeMap::from([("cluster/store/raft/src/lib.rs".to_owned(), "planted".to_owned())]);
        mirror.sync(&changed).expect("in sync");
        assert_eq!(fs::read_to_string(mirror.path().join("cluster/store/raft/src/lib.rs")).expect("a file"), "planted");
    }

    #[test]
    fn only_one_process_can_lock_the_copy() {
        let directory = Folder::new();
        let held = directory.open().expect("a copy");
        assert!(directory.open().is_err_and(|error| error.to_string().contains("another `cargo trial mutants`")));
        drop(held);
        assert!(directory.open().is_ok());
    }
}
