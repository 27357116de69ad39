//! Turns a snapshot into the data directory of a new cluster.

use super::error::{BackupError, at};
use super::file::{self, names_in};
use super::source::{self, Preamble};
use super::{Header, Successor, successor};
use crate::data_dir::{ALLOWED_IN_NEW_DIR, DataDir, Purpose, UNFINISHED, VERSION};
use crate::pki::identity::{Authority, IdentityError};
use crate::pki::join::JoinToken;
use crate::server::membership::{Census, KnownCluster, Named};
use apiserver::ServiceCidr;
use remedy::Remedy;
use roles::{PodRange, files};
use rt::disk::Dir;
use rt::task::BoxFuture;
use rt::time::Timestamp;
use store::roster::Roster;

/// Content of [`UNFINISHED`] during a restore.
const MARKER: &str = "seaworthy snapshot restore\n";

/// The destination of a restore.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// A directory that is new, empty, or left by an interrupted restore.
    pub data_dir: &'a str,
    /// The file for the encryption keys, if they are stored separately.
    pub key_file: Option<&'a str>,
    /// The etcd for the state, instead of an embedded store.
    pub etcd: Option<&'a etcd::Config>,
    /// If true, neither the restore nor the first start checks whether the snapshot's cluster is running.
    pub force: bool,
}

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct Restored {
    pub snapshot: Header,
    pub cluster: Successor,
    /// The API addresses at which no majority of the old cluster was found.
    pub asked: Vec<String>,
    /// True if the snapshot was taken of `seaworthy up`.
    pub is_up: bool,
    /// Range of the restored pods' addresses.
    pub pods: PodRange,
    /// Range of the restored cluster IPs.
    pub services: ServiceCidr,
}

/// Restores the snapshot at `path`. `tokens` must not be empty.
///
/// # Errors
/// Fails without writing anything if the snapshot, the token or the directory is unsuitable, or if the snapshot's
/// cluster may still be running. After any other error, the call can be retried.
pub fn restore<'a>(
    path: &'a str,
    tokens: &'a [JoinToken],
    target: Target<'a>,
) -> BoxFuture<'a, Result<Restored, BackupError>> {
    Box::pin(restore_as(None, path, tokens, target))
}

/// Restores like [`restore`]. The directory belongs to `server`, by default to the one that took the snapshot.
pub(super) async fn restore_as(
    server: Option<&Named>,
    path: &str,
    tokens: &[JoinToken],
    Target { data_dir, key_file, etcd, force }: Target<'_>,
) -> Result<Restored, BackupError> {
    assert!(!tokens.is_empty(), "a restore needs a token");
    require_unused(data_dir).await?;
    let mut pieces = Vec::new();
    let snapshot = file::read(path, tokens, |piece| pieces.push(piece)).await?.header;
    let (Preamble { origin, keyring, family, generation }, state) =
        source::parse(pieces).map_err(|error| BackupError::Format { file: path.to_owned(), error })?;
    let (is_up, ranges) = (origin.is_up, origin.ranges);
    let own = server.cloned().unwrap_or_else(|| origin.server.clone());
    let known =
        KnownCluster::new(own, vec![origin.server], ranges, None).succeeded(state.roster().map(AsRef::as_ref), force);
    let asked = if force { Vec::new() } else { known.relatives.clone() };
    if !force {
        require_gone(&known, &Authority::new(keyring.roots(), Timestamp::now()), &snapshot).await?;
    }

    let _lock = DataDir::lock(data_dir).await?;
    // A server may have used the directory while the file was read.
    require_unused(data_dir).await?;
    let dir = Dir::open(data_dir).await.map_err(at(data_dir))?;
    files::replace(&dir, UNFINISHED, MARKER).await.map_err(at(data_dir))?;
    keyring.write(&dir, key_file.map(file::absolute).transpose()?.as_deref()).await?;
    let former = Roster { family, generation, ..Roster::default() };
    let etcd = etcd.map(|etcd| (etcd, snapshot.authority.as_str()));
    let cluster = successor::create(&dir, known, state, &former, etcd).await?;
    // Written last, so that versions which do not know the marker refuse the directory too.
    let purpose = if is_up { Purpose::Up } else { Purpose::Server };
    files::replace(&dir, VERSION, purpose.format()).await.map_err(at(data_dir))?;
    successor::finish(&dir).await?;
    Ok(Restored { snapshot, cluster, asked, is_up, pods: ranges.pods, services: ranges.services })
}

async fn require_gone(known: &KnownCluster, authority: &Authority, snapshot: &Header) -> Result<(), BackupError> {
    let census =
        Census::take(known.relatives.iter().cloned().collect(), authority).await.map_err(IdentityError::from)?;
    let Some(obstacle) = census.obstacle() else { return Ok(()) };
    let loss = format!("A restore would lose every write after revision {} of {}", snapshot.revision, snapshot.time());
    let instead = format!(
        "A lost server needs no restore: {}, with an empty data directory, the token and the address of a running one",
        Remedy::StartAsUsual
    );
    Err(BackupError::Refused(obstacle.refusal(&loss, &instead)))
}

async fn require_unused(data_dir: &str) -> Result<(), BackupError> {
    let is_data = |name: &String| !ALLOWED_IN_NEW_DIR.contains(&name.as_str()) && *name != format!(".{UNFINISHED}.tmp");
    let Some(found) = names_in(data_dir).await?.into_iter().find(is_data) else { return Ok(()) };
    let dir = Dir::open(data_dir).await.map_err(at(data_dir))?;
    if files::read(&dir, UNFINISHED).await.map_err(at(data_dir))?.as_deref() == Some(MARKER) {
        return Ok(());
    }
    Err(BackupError::Refused(format!(
        "{data_dir} is not empty (it contains {found:?}), and a restore never overwrites data; choose a new directory \
         with --data-dir, or stop its server and move this one away"
    )))
}
