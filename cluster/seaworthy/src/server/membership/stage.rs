//! The marker file `provisional`, which exists from before a directory's first keys until its store has an ID.
//!
//! Keys or a `cluster.json` without the marker therefore prove that a directory has been part of a cluster, even with
//! an older release.

use super::KnownCluster;
use crate::data_dir::UNFINISHED;
use crate::pki::join::Role;
use crate::pki::keyring::Keyring;
use crate::server::ServerProcessError;
use crate::server::credential_files::token_file;
use roles::files;
use rt::disk::Dir;
use std::io;

const FILE: &str = "provisional";
const FOUNDING: &str = "founding\n";
/// A founder that has fetched its keys from another server, whose ranges it must therefore take too.
const FETCHED: &str = "fetched\n";
/// A directory that was told to join must not found a cluster of its own if `--join` is left out.
const JOINING: &str = "joining\n";

/// The progress of a data directory towards membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It may found a cluster with the listed servers.
    Founding,
    /// It is configured to join an existing cluster.
    Joining,
    /// Its store has an ID.
    Member,
    /// It has been a member, but its store has no ID any more.
    StoreLost,
}

impl Stage {
    /// Returns the stage of a directory, and marks a new one. Call it before any key is written.
    pub(crate) async fn enter(dir: &Dir, joins: bool) -> Result<Self, ServerProcessError> {
        let failed = |error| failed(dir, error);
        if has_store(dir).await? {
            return Ok(Self::Member);
        }
        let joins = match (Keyring::is_in(dir).await?, files::read(dir, FILE).await.map_err(failed)?) {
            (true, None) => return Ok(Self::StoreLost),
            (false, None) if KnownCluster::read(dir.path()).await?.is_some() => return Ok(Self::StoreLost),
            (true, Some(mark)) if mark == FETCHED && !joins => return Ok(Self::Founding),
            (true, Some(mark)) => joins || mark != FOUNDING,
            (false, Some(mark)) => joins || (mark != FOUNDING && mark != FETCHED),
            (false, None) => joins,
        };
        let (stage, mark) = if joins { (Self::Joining, JOINING) } else { (Self::Founding, FOUNDING) };
        files::replace(dir, FILE, mark).await.map_err(failed)?;
        Ok(stage)
    }

    /// Records that a founder's keys come from another server. Call it before they are written.
    pub(super) async fn mark_fetched(self, dir: &Dir) -> Result<(), ServerProcessError> {
        if self != Self::Founding {
            return Ok(());
        }
        files::replace(dir, FILE, FETCHED).await.map_err(|error| failed(dir, error))
    }

    /// Returns whether [`Self::mark_fetched`] has marked the directory.
    pub(super) async fn has_fetched(dir: &Dir) -> Result<bool, ServerProcessError> {
        Ok(files::read(dir, FILE).await.map_err(|error| failed(dir, error))?.is_some_and(|mark| mark == FETCHED))
    }

    /// Returns whether a directory has been part of a cluster, or is completely restored. Writes no file.
    pub(crate) async fn has_been_member(path: &str) -> Result<bool, ServerProcessError> {
        let failed = |error| ServerProcessError::Io { file: path.to_owned(), error };
        let dir = Dir::open(path).await.map_err(failed)?;
        let has_final_keys = Keyring::is_in(&dir).await? && !dir.exists(FILE).await.map_err(failed)?;
        Ok((has_final_keys || has_store(&dir).await?) && !dir.exists(UNFINISHED).await.map_err(failed)?)
    }

    /// Removes the marker, which makes the directory's keys final.
    pub(super) async fn finish(dir: &Dir) -> Result<(), ServerProcessError> {
        match dir.remove(FILE).await {
            Ok(()) => dir.sync().await.map_err(|error| failed(dir, error)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(failed(dir, error)),
        }
    }

    /// Removes the keys that a directory has fetched, unless it has become a member.
    pub(crate) async fn abandon(dir: &Dir) {
        if !dir.exists(FILE).await.unwrap_or(false) || has_store(dir).await.unwrap_or(true) {
            return;
        }
        let tokens = [Role::Server, Role::Agent].map(token_file);
        let erased = async {
            for name in ["kubeconfig", &tokens[0], &tokens[1]].into_iter().chain(crate::pki::disk::FILES) {
                dir.remove_if_exists(name).await?;
            }
            dir.sync().await
        };
        if let Err(error) = erased.await {
            tracing::warn!(%error, "{} still holds the cluster's keys; erase it", dir.path());
        }
    }

    /// Returns whether a token may still replace the directory's keys.
    pub(crate) fn is_provisional(self) -> bool {
        matches!(self, Self::Founding | Self::Joining)
    }
}

async fn has_store(dir: &Dir) -> Result<bool, ServerProcessError> {
    if crate::server::backend::read_identity(dir.path()).await?.is_some() {
        return Ok(true);
    }
    let file = format!("{}/store/VERSION", dir.path());
    Ok(files::peek(&file).await.map_err(|error| ServerProcessError::Io { file, error })?.is_some())
}

fn failed(dir: &Dir, error: io::Error) -> ServerProcessError {
    ServerProcessError::Io { file: format!("{}/{FILE}", dir.path()), error }
}
