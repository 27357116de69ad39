//! The tasks of a server on etcd, and their configuration.

use crate::records::{self, Identity};
use crate::{Dialer, Error, EtcdStore, compaction, registration, session};
use bytes::Bytes;
use rt::task::{AbortOnDrop, BoxFuture, supervise};
use rt::time::timeout;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use store::roster::MemberAddress;
use store::{Format, Store};

/// Time for which a shutdown tries to remove the heartbeat, which otherwise expires.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The location of a cluster's data in etcd.
#[derive(Clone, Debug)]
pub struct Config {
    pub dialer: Arc<dyn Dialer>,
    /// `host:port` of at least one member, in the order in which they are tried.
    pub endpoints: Vec<String>,
    /// The prefix of all keys, without a trailing slash.
    pub prefix: String,
    /// Interval at which servers compact all of etcd, if they do.
    pub compaction_interval: Option<Duration>,
}

/// Makes an [`Identity`] durable.
pub type Remember = Box<dyn Fn(Identity) -> BoxFuture<'static, io::Result<()>> + Send + Sync>;

/// The server that uses an etcd.
pub struct ServerConfig {
    pub address: MemberAddress,
    /// The last value that `remember` was given, or the default.
    pub identity: Identity,
    pub remember: Remember,
    /// Hashes of the cluster's certificate authorities, including former ones.
    pub authorities: Vec<String>,
    /// True if it may found a cluster under an empty prefix.
    pub may_found: bool,
    /// The newest format that it reads: [`Format::ROSTER`] or later.
    pub format: Format,
}

/// The tasks that keep an [`EtcdStore`] current. Dropping it aborts them immediately, like a kill.
pub struct Mirror {
    store: EtcdStore,
    registration: AbortOnDrop<()>,
    _tasks: [AbortOnDrop<()>; 2],
}

impl Mirror {
    /// Begins to connect. The store is [joining](Store::joining) until the server is in the roster.
    pub fn start(config: Config, server: ServerConfig) -> Self {
        assert!(!config.endpoints.is_empty(), "etcd has an endpoint");
        let store = EtcdStore::new(config, server);
        let _tasks = [spawn("etcd-session", &store, session::run), spawn("etcd-compaction", &store, compaction::run)];
        Self { registration: spawn("etcd-registration", &store, registration::run), _tasks, store }
    }

    /// Returns a handle to the store that this mirror feeds.
    pub fn store(&self) -> EtcdStore {
        self.store.clone()
    }

    /// Waits until the server cannot continue, and returns the reason. Cancel safe.
    pub async fn stopped(&self) -> Error {
        let reason = self.store.until(|state| state.stopped.clone()).await;
        // After a restart, the server must also detect that the revision has decreased.
        registration::remember_revision(&self.store).await;
        reason
    }

    /// Notifies the other servers that this one has stopped, and fails all requests.
    pub async fn shutdown(&self) {
        self.registration.abort();
        let farewell = records::delete((records::heartbeat(self.store.member()), Bytes::new()));
        drop(timeout(SHUTDOWN_TIMEOUT, self.store.txn(records::txn(Vec::new(), vec![farewell]))).await);
        self.store.stop(Error::Shutdown);
        self.stopped().await;
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.store.stop(Error::Shutdown);
    }
}

/// Runs a task until the store stops. The task's result stops the store.
fn spawn<F: Future<Output = Error> + Send + 'static>(
    name: &'static str,
    store: &EtcdStore,
    task: fn(EtcdStore) -> F,
) -> AbortOnDrop<()> {
    let store = store.clone();
    supervise(name, move || {
        let store = store.clone();
        async move {
            tokio::select! {
                biased;
                _ = store.until(|state| state.stopped.clone()) => {}
                reason = task(store.clone()) => store.stop(reason),
            }
        }
    })
}
