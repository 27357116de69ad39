//! Turns the data directory of a stopped server into that of a new cluster, after the old one has lost its majority.

use super::error::{BackupError, at};
use super::file::{names_in, path_in};
use super::successor::{self, STORE, Successor};
use crate::data_dir::{DataDir, DataDirError, UNFINISHED, VERSION};
use crate::pki::MASTERS;
use crate::pki::identity::{Authority, IdentityError};
use crate::server::membership::{KnownCluster, Named};
use client::clock::wall;
use client::{Client, ClientConfig, JSON, Method};
use remedy::Remedy;
use roles::files;
use rt::disk::{Dir, DirLock};
use rt::task::BoxFuture;
use rt::time::Timestamp;
use rt::tls::ClientTls;
use serde::Deserialize;
use std::time::Duration;
use store::restore::Survivor;

/// First line of [`UNFINISHED`] during a recovery. The second is the name under which the old store is kept.
const MARKER: &str = "seaworthy recover\n";

/// Time limit for another server's view, which it serves from memory.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// A recovery that has been examined but has changed nothing yet. It holds the lock of the data directory.
pub struct Recovery {
    /// The other servers of the old cluster.
    pub others: Vec<OtherServer>,
    dir: Dir,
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
    has_leader: bool,
}

impl Recovery {
    /// Reads a data directory and asks the other servers. Returns `None` if the server already is a cluster of its own.
    ///
    /// # Errors
    /// Fails if the directory is in use or has no intact store, or if the old cluster can still form a majority.
    pub fn examine(data_dir: &str) -> BoxFuture<'_, Result<Option<Self>, BackupError>> {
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
            let others = ask_others(data_dir, &survivor, &known).await?;
            // The log alone is not enough: it may end with a removal that was never committed.
            if marker.is_none() && others.is_empty() && known.others.is_empty() {
                return Ok(None);
            }
            let is_voter = survivor.roster.members.get(&survivor.member).is_none_or(|own| own.voter);
            // A store that is set aside cannot vote.
            check_majority_lost(is_voter, !is_aside, &others).map_err(BackupError::Refused)?;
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
            "{data_dir} belongs to a cluster in etcd, whose servers need no majority; repair etcd, or restore a snapshot"
        )));
    }
    if !(has(UNFINISHED) || (has(VERSION) && has(STORE))) {
        return Err(BackupError::Refused(format!(
            "{data_dir} holds no server's store; set --data-dir to that of a surviving server, or restore a snapshot"
        )));
    }
    Ok(DataDir::lock(data_dir).await?)
}

async fn ask_others(
    data_dir: &str,
    survivor: &Survivor,
    known: &KnownCluster,
) -> Result<Vec<OtherServer>, BackupError> {
    let authority = Authority::existing(data_dir.trim_end_matches('/')).await?;
    let tls = authority.client("admin", Some(MASTERS), Timestamp::now()).map_err(IdentityError::from)?;
    let members: Vec<(Option<u64>, Named, bool)> = if survivor.roster.is_agreed() {
        let others = survivor.roster.members.iter().filter(|(id, _)| **id != survivor.member);
        others.map(|(id, entry)| (Some(*id), Named::from(&entry.address), entry.voter)).collect()
    } else {
        known.others.iter().map(|server| (None, server.clone(), true)).collect()
    };
    let mut others = Vec::new();
    for (id, server, is_voter) in members {
        let view = probe(&server.api, tls.clone()).await;
        let has_leader = view.as_ref().is_ok_and(|view| view.leader != 0);
        let revision = view.and_then(|view| {
            let is_member = view.member != 0 && id.is_none_or(|id| id == view.member);
            is_member.then_some(view.revision).ok_or_else(|| "runs without its former data".to_owned())
        });
        others.push(OtherServer { server, revision, is_voter, has_leader });
    }
    Ok(others)
}

/// The part of `/debug/view` that matters here. Every release serves it, also without a leader.
#[derive(Deserialize)]
struct ServerView {
    store: StoreView,
}

#[derive(Deserialize)]
struct StoreView {
    member: u64,
    leader: u64,
    revision: i64,
}

async fn probe(address: &str, tls: ClientTls) -> Result<StoreView, String> {
    let config = ClientConfig { tls, ..ClientConfig::new(vec![address.to_owned()], "seaworthy") };
    let client = Client::new(config).with_limits(PROBE_TIMEOUT, 1);
    let response = client.request(Method::GET, "/debug/view", JSON, Vec::new().into()).await;
    let body =
        response.and_then(|response| response.success()).map_err(|error| format!("does not answer ({error})"))?;
    let view: ServerView =
        serde_json::from_slice(&body).map_err(|error| format!("sends an invalid answer ({error})"))?;
    Ok(view.store)
}

/// Fails if the old cluster has a majority, or would have one once the survivor is started.
fn check_majority_lost(is_voter: bool, can_start: bool, others: &[OtherServer]) -> Result<(), String> {
    let (start, rejoin) = (Remedy::StartAsUsual, Remedy::Rejoin);
    if let Some(led) = others.iter().find(|other| other.has_leader) {
        let name = &led.server.name;
        return Err(format!("{name} has a leader, so a majority is running; {start}, or if it cannot start, {rejoin}"));
    }
    let voters = || others.iter().filter(|other| other.is_voter);
    let running: Vec<_> = voters().filter(|it| it.revision.is_ok()).map(|it| it.server.name.as_str()).collect();
    let votes = running.len() + usize::from(is_voter && can_start);
    if !running.is_empty() && 2 * votes > voters().count() + usize::from(is_voter) {
        let running = running.join(", ");
        return Err(format!("with {running} running, the cluster can form a majority; {start}, which loses nothing"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is another server: `v` a running voter, `l` a running learner, `L` a voter with a leader, `-` silent.
    fn is_lost(is_voter: bool, can_start: bool, others: &str) -> bool {
        let other = |kind| OtherServer {
            server: Named { name: "s".to_owned(), peer: String::new(), api: String::new() },
            revision: if kind == '-' { Err(String::new()) } else { Ok(1) },
            is_voter: kind != 'l',
            has_leader: kind == 'L',
        };
        check_majority_lost(is_voter, can_start, &others.chars().map(other).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn recovery_needs_a_lost_majority() {
        assert_eq!(["-", "--", "l--", "v--", "v---"].map(|others| is_lost(true, true, others)), [true; 5]);
        assert_eq!(["v", "v-", "vv", "vv--", "L---"].map(|others| is_lost(true, true, others)), [false; 5]);
        assert!(is_lost(false, true, "v--") && !is_lost(false, true, "vv-"));
        assert!(is_lost(true, false, "v-") && !is_lost(true, false, "vv"));
    }
}
