//! Takes a snapshot while the servers are stopped, so that a move to another store loses no write.

use super::error::{BackupError, at};
use super::file::{NewFile, Verified, path_in};
use super::source::{Capture, Origin};
use super::successor::STORE;
use crate::data_dir::{DataDir, DataDirError, Purpose};
use crate::pki::keyring::Keyring;
use crate::server::backend;
use crate::server::membership::{KnownCluster, Stage};
use roles::files;
use rt::task::BoxFuture;
use store::roster::Roster;

/// Saves a snapshot to a new file, from the directory of a stopped server and from its etcd, if it has one.
///
/// # Errors
/// Fails if the server runs, its state cannot be read, or the file exists or cannot be written.
pub fn save_offline<'a>(
    data_dir: &'a str,
    etcd: Option<&'a etcd::Config>,
    path: &'a str,
) -> BoxFuture<'a, Result<Verified, BackupError>> {
    Box::pin(async move {
        let unknown =
            || BackupError::Refused(format!("{data_dir} is not the data directory of a server; set --data-dir"));
        let known = KnownCluster::read(data_dir).await?.ok_or_else(unknown)?;
        let data = DataDir::open(data_dir, Purpose::Server).await.map_err(|error| match error {
            DataDirError::InUse(_) => {
                BackupError::Refused(format!("the server of {data_dir} runs; stop all servers, or leave out --offline"))
            }
            error => error.into(),
        })?;
        backend::check_kind(data_dir, Stage::Member, etcd.is_some()).await?;
        let (roster, state) = match etcd.zip(backend::read_identity(data_dir).await?) {
            Some((etcd, identity)) => {
                let state = etcd::read(etcd, identity.cluster).await?;
                (state.roster().map(|roster| Roster::clone(roster)).unwrap_or_default(), state)
            }
            None => {
                let survivor = store::restore::read(&path_in(&data.dir, STORE)).await?;
                (survivor.roster, survivor.state)
            }
        };
        let keyring = Keyring::read(&data.dir).await?;
        if !keyring.is_current_in(state.tree()) {
            return Err(BackupError::Refused(format!(
                "{data_dir} has missed a rotation of keys; use another server's"
            )));
        }
        let purpose = files::read(&data.dir, crate::data_dir::VERSION).await.map_err(at(data_dir))?;
        let origin =
            Origin { is_up: purpose.as_deref() == Some(Purpose::Up.format()), server: known.own, ranges: known.ranges };
        let capture = Capture::new(origin, keyring, &roster, state, client::clock::wall().as_second())?;

        let (dir, name) = files::split(path);
        capture.write(NewFile::create(dir, name, name).await?).await
    })
}
