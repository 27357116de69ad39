//! Creates a new cluster from the state of an old one: a backup, or a single surviving member. No member may be running
//! on the directories.
//!
//! The new cluster has a different ID, so that it exchanges no entries with old members, and a later generation, by
//! which old members without a majority detect that they are superseded. Its revision is raised and all earlier history
//! is compacted, so that every watcher relists.
//!
//! **Invariant:** old members cannot change a recovered cluster
//! (`old_members_stop_when_they_find_a_recovered_cluster`).

use crate::data_dir::{DataDir, Origin, Owner};
use crate::format::Format;
use crate::roster::{MemberAddress, Roster, random_id};
use crate::server::{StartError, storage};
use crate::state::{RestoreError, StateMachine};
use crate::wal::{Identity, Wal, WalConfig};
use rt::task::BoxFuture;
use rt::time::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The content of a member's directory.
#[derive(Debug)]
pub struct Survivor {
    /// The state after the whole log. Entries not known to be committed are included, since they may have been
    /// acknowledged.
    pub state: StateMachine,
    /// Number of such entries.
    pub uncommitted: u64,
    /// ID of the member.
    pub member: u64,
    /// Its cluster. Has no members before [`Format::ROSTER`].
    pub roster: Roster,
}

/// Reads a member's directory, and leaves its data unchanged.
///
/// # Errors
/// The directory is in use, damaged, or has no state.
pub fn read(data_dir: &str) -> BoxFuture<'_, Result<Survivor, StartError>> {
    Box::pin(async move {
        let empty = || StartError::Config(format!("{data_dir} holds no data; choose another server, or a snapshot"));
        let (data, owner) = DataDir::open(data_dir).await?;
        let owner = owner.ok_or_else(empty)?;
        let (_, meta, mut state) = storage::load_snapshot(&data, Format::LATEST).await?;
        let log = Wal::read(data.dir(), owner.identity, &meta).await?;
        for entry in log.entries.iter().filter(|entry| entry.index > meta.index) {
            state.apply(entry.index, entry.term, &entry.data).map_err(|error| StartError::Restore {
                dir: data_dir.to_owned(),
                error: RestoreError::Damaged(format!("entry {} of the log: {error}", entry.index)),
            })?;
        }
        if state.index() == 0 {
            return Err(empty());
        }
        let roster =
            state.roster().map_or_else(|| storage::listed(&owner, &BTreeMap::new()), |roster| (**roster).clone());
        let uncommitted = state.index() - log.hard_state.commit.max(meta.index);
        Ok(Survivor { state, uncommitted, member: owner.identity.member, roster })
    })
}

/// Creates the only member of a new cluster that succeeds `former`, with `state` at a revision that is
/// `revision_margin` higher. If this is interrupted, the directory counts as empty.
///
/// # Errors
/// The directory is not empty or cannot be written, or the margin is out of range.
pub fn create<'a>(
    data_dir: &'a str,
    own: MemberAddress,
    state: StateMachine,
    former: &'a Roster,
    revision_margin: i64,
) -> BoxFuture<'a, Result<Arc<Roster>, StartError>> {
    Box::pin(async move {
        // Half of the range is left for the cluster's own writes.
        let most = i64::MAX / 2 - state.revision();
        if !(1..=most).contains(&revision_margin) {
            return Err(StartError::Config(format!("the margin of the revision must be between 1 and {most}")));
        }
        let (data, None) = DataDir::open(data_dir).await? else {
            return Err(StartError::Config(format!("{data_dir} already holds data; choose an empty directory")));
        };
        let (family, generation) = (former.family, former.next_generation(Timestamp::now()));
        let identity = Identity { cluster: random_id(), member: 1 };
        let owner = Owner { identity, name: own.name.clone(), origin: Origin::Roster { family, generation } };
        let listed = Roster::listed(identity.cluster, &BTreeMap::from([(identity.member, own)]));
        let roster = Roster { family, generation, version: 1, ..listed };
        let state = state.skip_revisions(revision_margin).founded(roster.clone());
        data.disk().await.map_err(|error| data.error(error))?;
        storage::create(&data, &owner, Some(&state), WalConfig::DEFAULT_SEGMENT_BYTES).await?;
        Ok(Arc::new(roster))
    })
}
