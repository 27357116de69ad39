//! Turns the data directory of a stopped server into that of a new cluster, after the old one has lost its majority.

use super::error::{BackupError, at};
use super::file::{names_in, path_in};
use super::successor::{self, STORE, Successor};
use crate::data_dir::{self, DataDir, DataDirError, LOCK, Purpose, UNFINISHED, VERSION};
use crate::pki::identity::{Authority, IdentityError};
use crate::server::membership::{Census, KnownCluster, Named, Probed};
use client::clock::wall;
use remedy::Remedy;
use roles::files;
use rt::disk::{Dir, DirLock};
use rt::task::BoxFuture;
use store::restore::Survivor;

/// First line of [`UNFINISHED`] during a recovery. The second is the name under which the old store is kept.
const MARKER: &str = "seaworthy recover\n";

/// A recovery that has been checked but has changed nothing yet. It holds the lock of the data directory.
pub struct Recovery {
    /// The other servers of the old cluster.
    pub others: Vec<OtherServer>,
    dir: Dir,
    /// The initial `cluster.json` of the new cluster.
    known: KnownCluster,
    survivor: Survivor,
    /// Name under which the old store is kept.
    aside: String,
    _lock: DirLock,
}

/// Another server of the old cluster.
#[derive(Clone, Debug)]
pub struct OtherServer {
    pub server: Named,
    /// Its latest revision, or why it does not count as a running member.
    pub revision: Result<i64, String>,
    is_voter: bool,
}

impl Recovery {
    /// Reads a data directory and probes the other servers. Returns `None` if the server already is a cluster of its
    /// own. With `force`, their responses block neither the recovery nor the next start, even in that case.
    ///
    /// # Errors
    /// Fails if the directory is in use or has no intact store, or if the old cluster may still form a majority.
    pub fn examine(data_dir: &str, force: bool) -> BoxFuture<'_, Result<Option<Self>, BackupError>> {
        Box::pin(async move {
            let lock = lock(data_dir).await?;
            let dir = Dir::open(data_dir).await.map_err(at(data_dir))?;
            let marker = files::read(&dir, UNFINISHED).await.map_err(at(data_dir))?;
            let aside = match &marker {
                Some(text) => text.strip_prefix(MARKER).ok_or_else(|| DataDirError::unfinished(data_dir, text))?.trim(),
                None => &format!("{STORE}-before-recovery-{}", wall().as_microsecond()),
            };
            let is_aside = dir.exists(aside).await.map_err(at(data_dir))?;
            let survivor = store::restore::read(&path_in(&dir, if is_aside { aside } else { STORE })).await?;
            let known = KnownCluster::read(data_dir).await?.ok_or_else(|| {
                BackupError::Refused(format!(
                    "{data_dir} does not list the other servers; start and stop its server once with this version"
                ))
            })?;
            let members = other_members(&survivor, &known);
            if marker.is_none() && members.is_empty() && known.others.is_empty() {
                if force && known.is_unchecked {
                    KnownCluster { is_unchecked: false, ..known }.write(&dir).await?;
                    successor::give_to_owner(&dir).await?;
                }
                return Ok(None);
            }
            let known = known.succeeded(Some(&survivor.roster), force);
            let authority = Authority::existing(data_dir.trim_end_matches('/')).await?;
            let addresses = known.relatives.iter().cloned().collect();
            let census = Census::take(addresses, &authority).await.map_err(IdentityError::from)?;
            let others: Vec<_> = members.into_iter().map(|member| OtherServer::new(member, &census)).collect();
            let is_voter = survivor.roster.members.get(&survivor.member).is_none_or(|own| own.voter);
            if !force {
                check_gone(&census, &survivor).map_err(BackupError::Refused)?;
                // A store that was moved aside cannot vote.
                check_majority_lost(is_voter, !is_aside, &others).map_err(BackupError::Refused)?;
            }
            Ok(Some(Self { others, dir, known, survivor, aside: aside.to_owned(), _lock: lock }))
        })
    }

    /// Returns the surviving server.
    pub fn server(&self) -> &Named {
        &self.known.own
    }

    /// Returns the content of its store.
    pub fn survivor(&self) -> &Survivor {
        &self.survivor
    }

    /// Returns the path to which [`Self::perform`] moves the old store.
    pub fn old_store(&self) -> String {
        path_in(&self.dir, &self.aside)
    }

    /// Makes the survivor the only server of a new cluster.
    ///
    /// # Errors
    /// Fails if the directory cannot be written. Another recovery then finishes this one.
    pub fn perform(self) -> BoxFuture<'static, Result<Successor, BackupError>> {
        Box::pin(async move {
            let Self { dir, known, survivor, aside, _lock, .. } = self;
            let io = at(dir.path());
            files::replace(&dir, UNFINISHED, &format!("{MARKER}{aside}\n")).await.map_err(io)?;
            if !dir.exists(&aside).await.map_err(io)? {
                dir.rename(STORE, &aside).await.map_err(io)?;
            }
            dir.sync().await.map_err(io)?;
            let cluster = successor::create(&dir, known, survivor.state, &survivor.roster, None).await?;
            successor::finish(&dir).await?;
            Ok(cluster)
        })
    }
}

/// Locks the data directory of a server, and creates nothing in any other directory.
async fn lock(data_dir: &str) -> Result<DirLock, BackupError> {
    let names = names_in(data_dir).await?;
    let has = |wanted| names.iter().any(|name| name == wanted);
    if has(crate::server::backend::IDENTITY_FILE) {
        return Err(BackupError::Refused(format!(
            "{data_dir} belongs to a cluster in etcd, whose servers need no majority; repair etcd, or restore a \
             snapshot"
        )));
    }
    if !(has(UNFINISHED) || (has(VERSION) && has(STORE))) {
        return Err(BackupError::Refused(format!(
            "{data_dir} holds no server's store; set --data-dir to that of a surviving server, or restore a snapshot"
        )));
    }
    // Locking would add a file. A directory whose VERSION is damaged or not written yet has that file.
    if !has(LOCK) {
        data_dir::require(data_dir, &[Purpose::Server, Purpose::Up]).await?;
    }
    Ok(DataDir::lock(data_dir).await?)
}

/// Returns the other members with their IDs, if those are known, and whether they vote.
fn other_members(survivor: &Survivor, known: &KnownCluster) -> Vec<(Option<u64>, Named, bool)> {
    if !survivor.roster.is_agreed() {
        return known.others.iter().map(|server| (None, server.clone(), true)).collect();
    }
    let others = survivor.roster.members.iter().filter(|(id, _)| **id != survivor.member);
    // The log may end with a removal that was never committed.
    let removed = known.others.iter().filter(|server| survivor.roster.named(&server.name).next().is_none());
    let others = others.map(|(id, entry)| (Some(*id), Named::from(&entry.address), entry.voter));
    others.chain(removed.map(|server| (None, server.clone(), false))).collect()
}

impl OtherServer {
    fn new((id, server, is_voter): (Option<u64>, Named, bool), census: &Census) -> Self {
        let revision = match census.0.get(&server.api) {
            Some(Probed::Answered(it)) if it.member != 0 && id.is_none_or(|id| id == it.member) => Ok(it.revision),
            Some(Probed::Answered(_)) => Err("runs without its former data".to_owned()),
            Some(Probed::WrongClock(why) | Probed::Closed { why, .. }) => {
                Err(format!("runs, but cannot be asked ({why})"))
            }
            Some(Probed::Silent(why)) => Err(format!("does not answer at {} ({why})", server.api)),
            None => Err("was not asked".to_owned()),
        };
        Self { server, revision, is_voter }
    }
}

/// Fails if the old cluster is, or may be, running without the survivor.
fn check_gone(census: &Census, survivor: &Survivor) -> Result<(), String> {
    let Some(obstacle) = census.obstacle() else { return Ok(()) };
    let loss = format!("A recovery would lose every write after revision {}", survivor.state.revision());
    let instead = format!("Instead, {}, or if it cannot start, {}", Remedy::StartAsUsual, Remedy::Rejoin);
    Err(obstacle.refusal(&loss, &instead))
}

/// Fails if the old cluster would have a majority once the survivor is started.
fn check_majority_lost(is_voter: bool, can_start: bool, others: &[OtherServer]) -> Result<(), String> {
    let voters = || others.iter().filter(|other| other.is_voter);
    let running: Vec<_> = voters().filter(|it| it.revision.is_ok()).map(|it| it.server.name.as_str()).collect();
    let votes = running.len() + usize::from(is_voter && can_start);
    if !running.is_empty() && 2 * votes > voters().count() + usize::from(is_voter) {
        return Err(format!(
            "with {} running, the cluster can form a majority, and a recovery could lose writes that only they have. \
             Nothing was changed. Instead, {}, which loses nothing; --force goes ahead all the same",
            running.join(", "),
            Remedy::StartAsUsual
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is another server: `v` a running voter, `l` a running learner, `-` unreachable.
    fn is_lost(is_voter: bool, can_start: bool, others: &str) -> bool {
        let other = |kind| OtherServer {
            server: Named { name: "s".to_owned(), peer: String::new(), api: String::new() },
            revision: if kind == '-' { Err(String::new()) } else { Ok(1) },
            is_voter: kind != 'l',
        };
        check_majority_lost(is_voter, can_start, &others.chars().map(other).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn recovery_needs_a_lost_majority() {
        assert_eq!(["-", "--", "l--", "v--", "v---"].map(|others| is_lost(true, true, others)), [true; 5]);
        assert_eq!(["v", "v-", "vv", "vv--"].map(|others| is_lost(true, true, others)), [false; 4]);
        assert!(is_lost(false, true, "v--") && !is_lost(false, true, "vv-"));
        assert!(is_lost(true, false, "v-") && !is_lost(true, false, "vv"));
    }
}
