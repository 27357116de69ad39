//! The data directory of a process: its purpose, its format, and the lock that keeps other processes out.
//!
//! ```text
//! LOCK             held while the process runs
//! VERSION          purpose and format; written first
//! provisional      present until the store has an ID        cluster.json       the servers, see `membership`
//! keys.json, ...   the keys that servers share, see `keys`
//! kubeconfig       what kubectl needs                       store/             the store's member
//! etcd.json        instead of store/, see `backend`         settings.json      see `cli::restart`
//! agent.json       an agent's certificates                  nodes/NAME/        a node's state
//! snapshots/       see `backup::schedule`                   has-settings       see `cli::restart`
//! snapshot-dir     see `backup::schedule`
//! ```
//!
//! **Invariant:** a refused directory is left unchanged
//! (`no_command_changes_what_is_not_its_own` in tests/integration/paths).

use remedy::Remedy;
use roles::files;
use rt::disk::{Dir, DirLock};
use std::io::{self, ErrorKind};

/// The purpose of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Up,
    Server,
    Agent,
}

impl Purpose {
    /// Returns the content of VERSION.
    pub(crate) fn format(self) -> &'static str {
        match self {
            Purpose::Up => "seaworthy up 1\n",
            Purpose::Server => "seaworthy server 1\n",
            Purpose::Agent => "seaworthy agent 1\n",
        }
    }

    /// Returns the command that creates such a directory.
    fn command(self) -> &'static str {
        self.format().rsplit_once(' ').map_or("", |(command, _)| command)
    }

    /// Returns whether a directory with these files can have this purpose. Those of `up` look like a server's.
    fn fits(self, names: &[String]) -> bool {
        let has = |wanted: [&str; 2]| names.iter().any(|name| wanted.contains(&name.as_str()));
        let is_new = names.iter().all(|name| name == VERSION || ALLOWED_IN_NEW_DIR.contains(&name.as_str()));
        is_new
            || match self {
                Purpose::Up => false,
                Purpose::Server => has(["keys.json", "authority.pem"]),
                Purpose::Agent => has(["agent.json", "machine-secret"]),
            }
    }
}

pub(crate) const LOCK: &str = "LOCK";
pub(crate) const VERSION: &str = "VERSION";
/// Marks a directory that a restore, a recovery or an uninstallation changes. Its first line is that command.
pub(crate) const UNFINISHED: &str = "UNFINISHED";
/// The files that a directory may contain and still count as new.
pub(crate) const ALLOWED_IN_NEW_DIR: [&str; 3] = [LOCK, ".VERSION.tmp", "lost+found"];

/// A data directory that is locked for this process. Dropping it unlocks it.
#[derive(Debug)]
pub(crate) struct DataDir {
    pub(crate) dir: Dir,
    _lock: DirLock,
}

/// An error opening a data directory. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process uses it.
    #[error("{0} is in use by another process; stop that process, or choose another directory with --data-dir")]
    InUse(String),
    /// It was written for another purpose or in another format.
    #[error(
        "{path} was created by {found:?}; run that command and version, or choose another directory with --data-dir"
    )]
    Format {
        path: String,
        /// The content of its VERSION.
        found: String,
    },
    /// Its VERSION is missing, or it is truncated and its other files do not show its purpose.
    #[error(
        "{path}/VERSION is empty, cut off or missing; if this command has created the directory, write the line \
         {line:?} to that file, and otherwise choose another directory with --data-dir"
    )]
    Unmarked { path: String, line: &'static str },
    /// It has no VERSION, but other files.
    #[error("{path} contains {found:?} and is not a data directory; choose an empty or a new directory")]
    NotOurs {
        path: String,
        /// One of these files.
        found: String,
    },
    /// It is missing, or its VERSION does not name a purpose that the command is for.
    #[error("{path} is not a data directory of `{wanted}`: {found}. Nothing was changed; check --data-dir")]
    Unsuitable { path: String, wanted: String, found: String },
    /// A restore, a recovery or an uninstallation was interrupted.
    #[error("{path} is incomplete, because `{command}` has not finished; {}", Remedy::RepeatCommand)]
    Unfinished { path: String, command: String },
    /// Reading or writing a file failed.
    #[error("{path}: {error}")]
    Io { path: String, error: io::Error },
}

impl DataDirError {
    /// Returns the error for a directory whose file `UNFINISHED` contains `marker`.
    pub(crate) fn unfinished(path: &str, marker: &str) -> Self {
        Self::Unfinished { path: path.to_owned(), command: marker.lines().next().unwrap_or_default().to_owned() }
    }
}

impl DataDir {
    /// Locks the directory at `path`, and creates it if there is none. A server may open a directory of `up`.
    ///
    /// # Errors
    /// Fails if the directory cannot be used.
    pub(crate) async fn open(path: &str, purpose: Purpose) -> Result<Self, DataDirError> {
        let io = |error| DataDirError::Io { path: path.to_owned(), error };
        let dir = Dir::open(path).await.map_err(io)?;
        // Examined before locking, because locking may create a file, and again under the lock.
        lacks_version(&dir, purpose).await?;
        let lock = lock(&dir).await?;
        if lacks_version(&dir, purpose).await? {
            if dir.exists(VERSION).await.map_err(io)? {
                tracing::warn!("writing {path}/{VERSION} again, which was empty or cut off");
            }
            files::replace(&dir, VERSION, purpose.format()).await.map_err(io)?;
        }
        Ok(Self { dir, _lock: lock })
    }

    /// Locks the directory at `path` if its VERSION names one of `purposes`, and creates nothing otherwise.
    ///
    /// # Errors
    /// Fails if it is another directory, or a process uses it.
    pub(crate) async fn existing(path: &str, purposes: &[Purpose]) -> Result<Self, DataDirError> {
        require(path, purposes).await?;
        let dir = Dir::open(path).await.map_err(|error| DataDirError::Io { path: path.to_owned(), error })?;
        let lock = lock(&dir).await?;
        require(path, purposes).await.map(|()| Self { dir, _lock: lock })
    }

    /// Records the purpose, so that `up` refuses a directory that a server has taken over.
    pub(crate) async fn dedicate(&self, purpose: Purpose) -> Result<(), DataDirError> {
        let written = files::replace(&self.dir, VERSION, purpose.format()).await;
        written.map_err(|error| DataDirError::Io { path: self.dir.path().to_owned(), error })
    }

    /// Locks an existing directory, whatever its purpose.
    ///
    /// # Errors
    /// Fails if a process uses it.
    pub(crate) async fn lock(path: &str) -> Result<DirLock, DataDirError> {
        let dir = Dir::open(path).await.map_err(|error| DataDirError::Io { path: path.to_owned(), error })?;
        lock(&dir).await
    }
}

/// Returns whether VERSION has to be written, if the directory can have this purpose.
async fn lacks_version(dir: &Dir, purpose: Purpose) -> Result<bool, DataDirError> {
    let path = dir.path();
    let io = |error| DataDirError::Io { path: path.to_owned(), error };
    if let Some(marker) = files::read(dir, UNFINISHED).await.map_err(io)? {
        return Err(DataDirError::unfinished(path, &marker));
    }
    // Listed first, so that the files of a process that has just begun here do not count as foreign.
    let names = dir.list().await.map_err(io)?;
    match files::read(dir, VERSION).await.map_err(io)? {
        Some(found) if found == purpose.format() => Ok(false),
        Some(found) if purpose == Purpose::Server && found == Purpose::Up.format() => Ok(false),
        Some(found) if files::is_remnant(&found, purpose.format()) => match purpose.fits(&names) {
            true => Ok(true),
            false => Err(DataDirError::Unmarked { path: path.to_owned(), line: purpose.format().trim() }),
        },
        Some(found) => Err(DataDirError::Format { path: path.to_owned(), found: found.trim().to_owned() }),
        // A restore was interrupted while it wrote its marker.
        None if names.contains(&format!(".{UNFINISHED}.tmp")) => {
            Err(DataDirError::unfinished(path, "seaworthy snapshot restore"))
        }
        None => match names.iter().find(|name| !ALLOWED_IN_NEW_DIR.contains(&name.as_str())) {
            Some(_) if Purpose::Server.fits(&names) || Purpose::Agent.fits(&names) => {
                Err(DataDirError::Unmarked { path: path.to_owned(), line: purpose.format().trim() })
            }
            Some(found) => Err(DataDirError::NotOurs { path: path.to_owned(), found: found.clone() }),
            None => Ok(true),
        },
    }
}

/// Checks that the VERSION in `path` names one of `purposes`. Creates nothing.
pub(crate) async fn require(path: &str, purposes: &[Purpose]) -> Result<(), DataDirError> {
    let version = files::peek(&format!("{path}/{VERSION}")).await;
    let found = match version.map_err(|error| DataDirError::Io { path: path.to_owned(), error })? {
        Some(found) if purposes.iter().any(|purpose| purpose.format().as_bytes() == found) => return Ok(()),
        Some(found) => format!("its {VERSION} says {:?}", String::from_utf8_lossy(&found).lines().next().unwrap_or("")),
        None => format!("it has no file {VERSION}"),
    };
    let wanted = Vec::from_iter(purposes.iter().map(|purpose| purpose.command())).join("` or `");
    Err(DataDirError::Unsuitable { path: path.to_owned(), wanted, found })
}

async fn lock(dir: &Dir) -> Result<DirLock, DataDirError> {
    let path = || dir.path().to_owned();
    dir.lock(LOCK).await.map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => DataDirError::InUse(path()),
        _ => DataDirError::Io { path: path(), error },
    })
}
