//! The data directory of a member: its owner, its format, and the lock against use by another process.
//!
//! ```text
//! LOCK                 held while the member runs
//! VERSION              format, cluster, member, name; written first and never changed
//! wal-*.log, snap-*    see the modules `wal` and `snapshot_file`
//! ```
//!
//! **Invariant:** a directory that is refused stays unchanged (`what_is_refused_is_left_as_it_was` in
//! tests/integration/data_dir.rs).

use crate::wal::Identity;
use rt::disk::{Dir, DirLock};
use std::io::{self, ErrorKind};

/// Version of the directory as a whole: the set of files and their meaning.
const FORMAT: u32 = 1;
const LOCK: &str = "LOCK";
const VERSION: &str = "VERSION";
const VERSION_UNFINISHED: &str = "VERSION.tmp";
/// Names that a directory may contain and still count as new: leftovers of an interrupted start, and what file systems
/// create at their root.
const OF_A_NEW_DIRECTORY: [&str; 3] = [LOCK, VERSION_UNFINISHED, "lost+found"];
/// Size limit of a VERSION file, which has a few lines; a larger one is something else.
const MAX_VERSION_BYTES: usize = 4096;

/// A member's directory, locked for this process until dropped.
#[derive(Debug)]
pub struct DataDir {
    dir: Dir,
    _lock: DirLock,
}

/// Reason why a directory cannot be used. Except after [`DataDirError::Io`], nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process holds the lock.
    #[error("{path} is in use by another process. Stop that process, or give this member its own directory")]
    InUse { path: String },
    /// The directory was written in another format.
    #[error("{path} has format {found}, but this version only supports {FORMAT}. Run the version that wrote it")]
    Format {
        path: String,
        /// The format that its VERSION file names.
        found: String,
    },
    /// The directory belongs to another member.
    #[error("{path} belongs to {found}, not to {expected}. Give this member its own directory")]
    Foreign {
        path: String,
        /// The owner according to the VERSION file.
        found: Identity,
        /// The member that tried to open it.
        expected: Identity,
    },
    /// The directory is neither empty nor a member's.
    #[error("{path} contains {found:?} and is not a member's directory. Choose an empty or a new directory")]
    NotOurs {
        path: String,
        /// Name of a file in it.
        found: String,
    },
    /// The VERSION file cannot be parsed.
    #[error(
        "{path}/VERSION is damaged: {what}. Restore the directory from a backup, or replace this member with a new one \
         that has an empty directory"
    )]
    Damaged { path: String, what: String },
    /// The disk or the file system returned an error.
    #[error("{path}: {source}")]
    Io { path: String, source: io::Error },
}

impl DataDir {
    /// Opens the directory at `path` for the member `identity`; initialises it if it is missing or empty. `name` is
    /// written to the VERSION file for human readers.
    ///
    /// # Errors
    /// See [`DataDirError`]; its text says what to do.
    pub async fn open(path: &str, identity: Identity, name: &str) -> Result<DataDir, DataDirError> {
        let io = |source| DataDirError::Io { path: path.to_owned(), source };
        let dir = Dir::open(path).await.map_err(io)?;
        // Checked before locking, because locking may create a file, and again under the lock.
        check(&dir, identity).await?;
        let lock = dir.lock(LOCK).await.map_err(|source| match source.kind() {
            ErrorKind::WouldBlock => DataDirError::InUse { path: path.to_owned() },
            _ => io(source),
        })?;
        if check(&dir, identity).await? == Found::New {
            write_version(&dir, &version_text(identity, name)).await.map_err(io)?;
        }
        // An earlier process may have seen file names that were only in the cache.
        dir.sync().await.map_err(io)?;
        Ok(DataDir { dir, _lock: lock })
    }

    /// Returns the directory.
    pub fn dir(&self) -> &Dir {
        &self.dir
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Found {
    New,
    Ours,
}

async fn check(dir: &Dir, identity: Identity) -> Result<Found, DataDirError> {
    let path = || dir.path().to_owned();
    let io = |source| DataDirError::Io { path: path(), source };
    let names = dir.list().await.map_err(io)?;
    if names.iter().any(|name| name == VERSION) {
        let file = dir.open_file(VERSION).await.map_err(io)?;
        let bytes = file.read_at(0, MAX_VERSION_BYTES).await.map_err(io)?;
        let found = parse_version(&path(), &bytes)?;
        if found != identity {
            return Err(DataDirError::Foreign { path: path(), found, expected: identity });
        }
        return Ok(Found::Ours);
    }
    match names.into_iter().find(|name| !OF_A_NEW_DIRECTORY.contains(&name.as_str())) {
        Some(found) => Err(DataDirError::NotOurs { path: path(), found }),
        None => Ok(Found::New),
    }
}

fn version_text(identity: Identity, name: &str) -> String {
    // The name is for human readers and has a line of its own.
    let name: String = name.chars().filter(|c| !c.is_control()).collect();
    format!("format {FORMAT}\ncluster {:016x}\nmember {}\nname {name}\n", identity.cluster, identity.member)
}

fn parse_version(path: &str, bytes: &[u8]) -> Result<Identity, DataDirError> {
    let damaged = |what: &str| DataDirError::Damaged { path: path.to_owned(), what: what.to_owned() };
    let text = std::str::from_utf8(bytes).map_err(|_| damaged("it is not valid UTF-8"))?;
    let value = |key: &str| {
        text.lines()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))
            .ok_or_else(|| damaged(&format!("it has no line that begins with {key:?}")))
    };
    let format = value("format")?;
    if format != FORMAT.to_string() {
        return Err(DataDirError::Format { path: path.to_owned(), found: format.to_owned() });
    }
    let number = |key: &str, radix| {
        u64::from_str_radix(value(key)?, radix).map_err(|_| damaged(&format!("the value of {key:?} is not a number")))
    };
    Ok(Identity { cluster: number("cluster", 16)?, member: number("member", 10)? })
}

async fn write_version(dir: &Dir, text: &str) -> io::Result<()> {
    crate::wal::remove_if_there(dir, VERSION_UNFINISHED).await?;
    let file = dir.create(VERSION_UNFINISHED).await?;
    file.write_at(0, text.as_bytes().to_vec()).await?;
    file.sync_data().await?;
    dir.rename(VERSION_UNFINISHED, VERSION).await?;
    dir.sync().await
}
