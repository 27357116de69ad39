//! The state that a server's tasks share, and `trait Store` on it.

use crate::error::{FULL, unavailable};
use crate::keyspace::{Keyspace, MEMBER_TIMEOUT};
use crate::records::{self, Identity};
use crate::{Config, Error, MemberStatus, ServerConfig};
use rt::task::BoxFuture;
use rt::time::timeout;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use store::mvcc::Tree;
use store::roster::{Roster, random_id};
use store::{ClientError, Format, RefusedKind, RequestOp, Store, TxnRequest, TxnResponse};
use tokio::sync::{Notify, oneshot};

/// Time for which a request waits for a session. Failing over to another member takes less.
const SESSION_TIMEOUT: Duration = Duration::from_secs(1);

/// Time limit of a read: enough to time out on one member and retry on another.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster's keys in etcd, with a copy in memory. Clones share it, and may outlive their [`crate::Mirror`].
#[derive(Clone)]
pub struct EtcdStore(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) server: ServerConfig,
    state: Mutex<State>,
    /// Notified when a session begins, and when the store stops.
    changed: Notify,
    /// Notified when a read is queued.
    pub(crate) read_queued: Notify,
    /// Held while the identity is saved.
    pub(crate) saving: tokio::sync::Mutex<()>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) tree: Tree,
    pub(crate) identity: Identity,
    pub(crate) format: Option<Format>,
    /// The roster, once this server is in it.
    pub(crate) roster: Option<Arc<Roster>>,
    /// The keyspace of the session, if there is one.
    pub(crate) keyspace: Option<Arc<Keyspace>>,
    pub(crate) status: MemberStatus,
    /// The reason why there is no session, or no roster.
    pub(crate) problem: String,
    pub(crate) compaction_problem: Option<String>,
    pub(crate) stopped: Option<Error>,
    /// Reads that wait for the next round.
    pub(crate) reads: Vec<oneshot::Sender<()>>,
    /// Tasks that wait for the tree to reach a revision.
    waiters: BTreeMap<i64, Vec<oneshot::Sender<()>>>,
}

impl EtcdStore {
    pub(crate) fn new(config: Config, server: ServerConfig) -> Self {
        let disk = if server.identity.disk == 0 { random_id() } else { server.identity.disk };
        let (identity, problem) = (Identity { disk, ..server.identity }, "connecting to etcd".to_owned());
        let state = Mutex::new(State { identity, problem, ..State::default() });
        let (changed, read_queued, saving) = Default::default();
        Self(Arc::new(Shared { config, server, state, changed, read_queued, saving }))
    }

    /// Returns the servers of the cluster, or only this one while it is joining.
    pub fn roster(&self) -> Arc<Roster> {
        let alone = || Arc::new(Roster::listed(0, &BTreeMap::from([(0, self.0.server.address.clone())])));
        self.state().roster.clone().unwrap_or_else(alone)
    }

    /// Returns this server's ID, or 0 while it is joining.
    pub fn member(&self) -> u64 {
        let state = self.state();
        state.roster.as_ref().map_or(0, |_| state.identity.member)
    }

    /// Returns the IDs of the servers that have written to etcd in the last seconds, in ascending order.
    pub fn running(&self) -> Vec<u64> {
        let (tree, roster) = (self.latest(), self.roster());
        roster.members.keys().copied().filter(|id| tree.get(&records::heartbeat(*id)).is_some()).collect()
    }

    /// Returns the endpoint and the status of the member in use.
    pub fn status(&self) -> Option<(String, MemberStatus)> {
        let state = self.state();
        state.keyspace.as_ref().map(|keyspace| (keyspace.endpoint.clone(), state.status.clone()))
    }

    /// Returns the cause if this server's last two compactions of etcd have failed, and nothing else compacts it.
    pub fn compaction_problem(&self) -> Option<String> {
        self.state().compaction_problem.clone()
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        rt::lock(&self.0.state)
    }

    pub(crate) fn begin_session(&self, keyspace: Arc<Keyspace>) {
        let mut state = self.state();
        state.keyspace = state.stopped.is_none().then_some(keyspace);
        self.0.changed.notify_waiters();
    }

    pub(crate) fn stop(&self, reason: Error) {
        let mut state = self.state();
        let problem = state.stopped.get_or_insert(reason).to_string();
        state.end_session(problem);
        state.waiters.clear();
        self.0.changed.notify_waiters();
    }

    /// Waits until `find` returns a value. Rechecks whenever a session starts or the store stops.
    pub(crate) async fn until<T>(&self, find: impl Fn(&State) -> Option<T>) -> T {
        loop {
            let changed = self.0.changed.notified();
            if let Some(found) = find(&self.state()) {
                return found;
            }
            changed.await;
        }
    }

    /// Returns the keyspace of the session, waiting briefly if there is none.
    pub(crate) async fn keyspace(&self) -> Result<Arc<Keyspace>, ClientError> {
        if self.state().keyspace.is_none() {
            let settled = self.until(|state| (state.keyspace.is_some() || state.stopped.is_some()).then_some(()));
            let _ = timeout(SESSION_TIMEOUT, settled).await;
        }
        let state = self.state();
        state.keyspace.clone().ok_or_else(|| unavailable(&state.problem))
    }

    /// Waits until the tree has reached `revision`.
    pub(crate) async fn reach(&self, revision: i64) -> Result<(), ClientError> {
        let (sender, reached) = oneshot::channel();
        {
            let mut state = self.state();
            if state.tree.revision() >= revision {
                return Ok(());
            } else if let Some(reason) = &state.stopped {
                return Err(unavailable(reason));
            }
            let waiters = state.waiters.entry(revision).or_default();
            waiters.retain(|waiter| !waiter.is_closed());
            waiters.push(sender);
        }
        reached.await.map_err(|_| unavailable(&self.state().problem))
    }

    /// Like [`Store::tree`], but also works while the server is joining.
    pub(crate) async fn read(&self) -> Result<Tree, ClientError> {
        let read = async {
            loop {
                self.keyspace().await?;
                let (sender, confirmed) = oneshot::channel();
                self.state().reads.push(sender);
                self.0.read_queued.notify_one();
                if confirmed.await.is_ok() {
                    return Ok(self.latest());
                }
                mark::sometimes!("read outlives its session with etcd");
            }
        };
        timeout(READ_TIMEOUT, read).await.unwrap_or_else(|_| Err(unavailable("etcd did not confirm a read in time")))
    }

    /// Like [`Store::txn`], but also works while the server is joining.
    pub(crate) async fn write(&self, txn: TxnRequest) -> Result<TxnResponse, ClientError> {
        let keyspace = self.keyspace().await?;
        let puts = txn.success.iter().any(|operation| matches!(operation, RequestOp::Put(_)));
        if puts && self.state().status.is_full {
            return Err(unavailable(FULL));
        }
        let response = keyspace.txn(txn).await?;
        if response.succeeded {
            // Only an optimization: the client's next write is computed from the local tree.
            drop(timeout(MEMBER_TIMEOUT, self.reach(response.header.revision)).await);
        }
        Ok(response)
    }

    fn check_joined(&self) -> Result<(), ClientError> {
        self.joining().map_or(Ok(()), |why| Err(ClientError::Unavailable(why)))
    }
}

impl State {
    pub(crate) fn end_session(&mut self, problem: String) {
        (self.keyspace, self.problem) = (None, problem);
        self.reads.clear();
    }

    /// Wakes the tasks whose revision the tree has reached.
    pub(crate) fn wake(&mut self) {
        for waiter in self.waiters.extract_if(..=self.tree.revision(), |_, _| true).flat_map(|(_, waiters)| waiters) {
            let _ = waiter.send(());
        }
    }
}

impl Store for EtcdStore {
    fn txn(&self, txn: TxnRequest) -> BoxFuture<'_, Result<TxnResponse, ClientError>> {
        Box::pin(async move {
            self.check_joined()?;
            self.write(txn).await
        })
    }

    fn tree(&self) -> BoxFuture<'_, Result<Tree, ClientError>> {
        Box::pin(async move {
            self.check_joined()?;
            self.read().await
        })
    }

    fn latest(&self) -> Tree {
        self.state().tree.clone()
    }

    fn newer(&self, seen: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(self.reach(seen.saturating_add(1)))
    }

    fn is_connected(&self) -> bool {
        let state = self.state();
        state.keyspace.is_some() && state.roster.is_some()
    }

    fn unready(&self) -> Option<String> {
        if !self.is_connected() {
            return Some(self.state().problem.clone());
        }
        self.state().status.is_full.then(|| FULL.to_owned())
    }

    fn joining(&self) -> Option<String> {
        let state = self.state();
        state.roster.is_none().then(|| state.problem.clone())
    }

    /// Returns the marker's format, and until that is known, the first that could be kept in etcd.
    fn format(&self) -> Format {
        self.state().format.unwrap_or(Format::ROSTER)
    }

    fn lease(&self, ttl_seconds: i64) -> BoxFuture<'_, Result<i64, ClientError>> {
        Box::pin(async move { self.keyspace().await?.grant(ttl_seconds).await })
    }

    /// Compacts only the local tree, because etcd cannot compact a single prefix.
    fn compact(&self, revision: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            match self.state().tree.compact(revision) {
                Err(RefusedKind::Compacted(_)) => Ok(()),
                compacted => Ok(compacted?),
            }
        })
    }
}
