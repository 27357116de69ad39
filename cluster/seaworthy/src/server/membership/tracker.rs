//! Follows the store's roster while a server runs, and keeps the data directory up to date with it.

use super::settings::Settings;
use super::{ClusterError, KnownCluster, Stage, known};
use crate::server::ServerProcessError;
use remedy::Remedy;
use roles::StoreHandle;
use rt::disk::Dir;
use rt::time::{sleep, timeout};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Interval between checks of the roster, which cost no I/O.
const INTERVAL: Duration = Duration::from_millis(200);

/// Interval between checks whether the only member leads: shorter than its election.
const ELECTION_INTERVAL: Duration = Duration::from_millis(2);

/// Time after which a sole member starts its control plane without a leader, so that it can report the problem.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// A running server's view of its cluster. Clones share it.
#[derive(Clone)]
pub(crate) struct Tracker {
    pub(crate) store: StoreHandle,
    /// The reason why no server can join this one, if there is one.
    pub(super) closed: Option<String>,
    /// A non-fatal configuration error.
    problem: Option<String>,
    pub(super) settings: Settings,
    dir: Dir,
    state: Arc<Mutex<State>>,
}

struct State {
    known: KnownCluster,
    /// The member's ID, or 0.
    member: u64,
    /// The result of the last attempt to save both; `None` before the first.
    saved: Option<Result<(), String>>,
    /// A problem for each other cluster with the same credentials.
    rivals: Vec<String>,
    /// API addresses of servers that have found this one to be in another cluster, newest first.
    introduced: Vec<String>,
}

impl Tracker {
    /// Creates a tracker. Nothing is saved before [`Self::update`].
    pub(crate) fn new(
        store: StoreHandle,
        dir: Dir,
        known: KnownCluster,
        closed: Option<String>,
        problem: Option<String>,
        settings: Settings,
    ) -> Self {
        let state =
            Arc::new(Mutex::new(State { known, member: 0, saved: None, rivals: Vec::new(), introduced: Vec::new() }));
        Self { store, closed, problem, settings, dir, state }
    }

    pub(crate) fn known(&self) -> KnownCluster {
        rt::lock(&self.state).known.clone()
    }

    pub(super) fn set_rivals(&self, rivals: Vec<String>) {
        let before = std::mem::replace(&mut rt::lock(&self.state).rivals, rivals.clone());
        rivals.iter().filter(|problem| !before.contains(problem)).for_each(|problem| tracing::warn!("{problem}"));
    }

    pub(super) fn introduce(&self, address: String) {
        let introduced = &mut rt::lock(&self.state).introduced;
        *introduced = known::bounded([address].into_iter().chain(std::mem::take(introduced)));
    }

    pub(super) fn introduced(&self) -> Vec<String> {
        rt::lock(&self.state).introduced.clone()
    }

    /// Returns the conditions that need attention.
    pub(super) fn problems(&self) -> Vec<String> {
        let (store, own) = (&self.store, self.known().own);
        let roster = store.roster();
        let has_moved = roster.members.get(&store.member()).is_some_and(|entry| entry.address.peer != own.peer);
        let has_peers = !store.is_etcd() && roster.members.len() > 1;
        let unfinished_move = (has_moved && has_peers).then(|| {
            if !store.has_leader() && store.running().len() == 1 {
                return format!(
                    "its address has changed, and it finds no other server. If theirs have changed too, {}",
                    Remedy::GiveJoin
                );
            }
            // Until the roster has the address, the leader may be the only server that knows it.
            "the cluster has not recorded its new address yet; stop no server until it has".to_owned()
        });
        self.problem.iter().cloned().chain(unfinished_move).chain(rt::lock(&self.state).rivals.clone()).collect()
    }

    /// Returns whether this server is the whole cluster and leads it. Waits for the election if it may be.
    pub(crate) async fn is_sole(&self) -> bool {
        let is_alone = || self.store.roster().members.len() == 1;
        let elected = async {
            while is_alone() && !(self.store.has_leader() && self.store.tree().await.is_ok()) {
                sleep(ELECTION_INTERVAL).await;
            }
        };
        timeout(ELECTION_TIMEOUT, elected).await.is_ok() && is_alone()
    }

    /// Updates the directory for as long as the store belongs to its cluster.
    pub(crate) async fn follow(self) -> Result<(), ClusterError> {
        loop {
            sleep(INTERVAL).await;
            self.update().await?;
        }
    }

    /// Saves the current roster. A full disk does not stop the server: the next call tries again.
    ///
    /// # Errors
    /// Fails if the store belongs to a different cluster than the directory.
    pub(crate) async fn update(&self) -> Result<(), ClusterError> {
        let (member, roster) = (self.store.member(), self.store.roster());
        let known = {
            let mut state = rt::lock(&self.state);
            let known = state.known.updated(&roster, member);
            let known = known.ok_or_else(|| ClusterError::ForeignStore(self.dir.path().to_owned()))?;
            if (&state.known, state.member, &state.saved) == (&known, member, &Some(Ok(()))) {
                return Ok(());
            }
            (state.known, state.member) = (known.clone(), member);
            known
        };
        let saved = self.save(&known, member).await.map_err(|error| error.to_string());
        let before = rt::lock(&self.state).saved.replace(saved.clone());
        if let (Err(error), None | Some(Ok(()))) = (saved, before) {
            tracing::warn!(%error, "cannot save the list of servers; retrying");
        }
        Ok(())
    }

    async fn save(&self, known: &KnownCluster, member: u64) -> Result<(), ServerProcessError> {
        if member != 0 {
            Stage::finish(&self.dir).await?;
        }
        known.write(&self.dir).await
    }
}
