//! The steps that a restore and a recovery share: a new cluster of one server from the state of an old one.
//!
//! ```text
//! write UNFINISHED ─▶ remove a partial store ─▶ create the store ─▶ forget the other servers ─▶ remove UNFINISHED
//! ```
//!
//! No server opens a directory with that marker. The source stays intact, so a retry simply repeats all steps.

use super::error::{BackupError, at};
use super::file::{absolute, names_in, path_in};
use super::source::LAST_SNAPSHOT;
use crate::data_dir::UNFINISHED;
use crate::server::backend;
use crate::server::membership::KnownCluster;
use bytes::Bytes;
use client::clock::wall;
use rt::disk::Dir;
use rt::time::Timestamp;
use std::io::ErrorKind;
use store::DeleteRangeRequest;
use store::command::{Action, Command};
use store::roster::{Roster, random_id};
use store::state::StateMachine;

/// Name of the store's directory in a data directory.
pub(super) const STORE: &str = "store";

/// The revision margin if the clock is unusable: eleven days of 1,000 writes a second.
const FALLBACK_MARGIN: i64 = 1_000_000_000;

/// A cluster that a restore or a recovery has created.
#[derive(Clone, Debug)]
pub struct Successor {
    /// Its new ID.
    pub cluster_id: u64,
    /// Revision of the state that it was made from.
    pub former_revision: i64,
    /// Its first revision. All earlier ones are compacted.
    pub revision: i64,
}

/// Creates the store of the only server of a new cluster. The directory must be locked and marked as unfinished. With
/// `etcd`, the state goes there, for servers whose certificate authority has the given hash.
pub(super) async fn create(
    dir: &Dir,
    known: KnownCluster,
    mut state: StateMachine,
    former: &Roster,
    etcd: Option<(&etcd::Config, &str)>,
) -> Result<Successor, BackupError> {
    let store = path_in(dir, STORE);
    remove_partial_store(dir).await?;
    let former_revision = state.revision();
    // These keys would keep the old servers among the endpoints of the Service `kubernetes` until their leases expire.
    delete(&mut state, apiserver::api_server_keys());
    delete(&mut state, (LAST_SNAPSHOT.into(), Bytes::new()));
    let revision = first_revision(state.revision(), wall().as_microsecond());
    let interrupted = backend::read_identity(dir.path()).await?;
    let (cluster_id, revision) = if let Some((etcd, authority)) = etcd {
        // The ID lets a retry distinguish its own keys from those of another cluster.
        let identity = interrupted.unwrap_or_else(|| etcd::Identity { cluster: random_id(), ..Default::default() });
        backend::write_identity(dir.clone(), identity).await.map_err(at(dir.path()))?;
        let (family, generation) = (former.family, former.next_generation(Timestamp::now()));
        let roster = Roster { cluster: identity.cluster, family, generation, next_id: 1, ..Roster::default() };
        (identity.cluster, etcd::restore(etcd, &state, roster, authority.to_owned(), revision).await?)
    } else {
        if interrupted.is_some() {
            dir.remove(backend::IDENTITY_FILE).await.map_err(at(dir.path()))?;
        }
        let margin = revision - state.revision();
        (store::restore::create(&store, (&known.own).into(), state, former, margin).await?.cluster, revision)
    };
    known.write(dir).await?;
    Ok(Successor { cluster_id, former_revision, revision })
}

/// Removes the files that an interrupted attempt has left. The marker proves that they are not the only copy.
async fn remove_partial_store(dir: &Dir) -> Result<(), BackupError> {
    let path = path_in(dir, STORE);
    let (names, io) = (names_in(&path).await?, at(&path));
    if names.is_empty() {
        return Ok(());
    }
    if !dir.exists(UNFINISHED).await.map_err(io)? {
        return Err(BackupError::Refused(format!("{path} is kept, because {} has been replaced", dir.path())));
    }
    let store = dir.sub(STORE).await.map_err(io)?;
    for name in names {
        store.remove(&name).await.map_err(io)?;
    }
    store.sync().await.map_err(io)
}

/// Returns a revision above any that clients have seen.
///
/// A fixed margin would give two restores of one snapshot the same revisions. The time in microseconds rises faster
/// than any cluster writes, so it orders all restores and recoveries. It stays exact as a JSON number until the year
/// 2255.
fn first_revision(revision: i64, now_unix_us: i64) -> i64 {
    if now_unix_us > revision { now_unix_us } else { revision.saturating_add(FALLBACK_MARGIN) }
}

fn delete(state: &mut StateMachine, (key, range_end): (Bytes, Bytes)) {
    let action = Action::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false });
    let entry = Command { origin: 0, request: 0, term: state.term(), action }.encode(state.formats().agreed());
    state.apply(state.index() + 1, state.term(), &entry).expect("this version reads its own entries");
}

/// Lets servers start from the directory.
pub(super) async fn finish(dir: &Dir) -> Result<(), BackupError> {
    give_to_owner(dir).await?;
    dir.remove(UNFINISHED).await.map_err(at(dir.path()))?;
    dir.sync().await.map_err(at(dir.path()))
}

/// Changes the owner of root's files to that of the data directory. These commands run under `sudo`, but the packaged
/// server does not.
pub(super) async fn give_to_owner(dir: &Dir) -> Result<(), BackupError> {
    let data_dir = &absolute(dir.path())?;
    // systemd makes the path a symbolic link, which the dot resolves.
    let owner = rt::fs::metadata(&format!("{data_dir}/.")).await.map_err(at(data_dir))?;
    for dir in [format!("{data_dir}/{STORE}"), data_dir.to_owned()] {
        for name in names_in(&dir).await? {
            let path = format!("{dir}/{name}");
            if owner.uid != 0 && rt::fs::metadata(&path).await.map_err(at(&path))?.uid == 0 {
                let folder = rt::folder::Folder::open(&dir).await.map_err(at(&dir))?;
                match folder.chown(&name, owner.uid, owner.gid).await {
                    // This process is not root, so it has not created the file.
                    Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                    changed => changed.map_err(at(&path))?,
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_restore_begins_above_the_revisions_of_earlier_ones() {
        let (minute_us, writes_a_minute) = (60_000_000, 6_000_000);
        let now = 1_800_000_000_000_000;
        let first = first_revision(500, now);
        let of_newer_snapshot = first_revision(first + 9, now + minute_us);
        assert!(of_newer_snapshot > first + writes_a_minute);
        assert!(first_revision(500, now + 2 * minute_us) > of_newer_snapshot + writes_a_minute);
        assert_eq!(first_revision(first, 0), first + FALLBACK_MARGIN);
    }
}
