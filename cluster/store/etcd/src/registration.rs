//! A server's entry in the roster, its heartbeat, the agreement on the format, and the removal of servers.

use crate::error::unavailable;
use crate::records::{self, Identity, MARKER, Marker, SERVERS, Servers};
use crate::{Error, EtcdStore, session};
use bytes::Bytes;
use rt::time::sleep;
use std::sync::Arc;
use std::time::Duration;
use store::server::MembershipError;
use store::{ClientError, Store};

/// Interval between heartbeats. The TTL tolerates one missed heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const HEARTBEAT_TTL_SECONDS: i64 = 12;

/// Interval between attempts to join.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Joins the roster, and then writes heartbeats.
pub(crate) async fn run(store: EtcdStore) -> Error {
    while store.joining().is_some() {
        match join(&store).await {
            Ok(()) => {}
            Err(error @ Error::Request(_)) => {
                let problem = error.to_string();
                if std::mem::replace(&mut store.state().problem, problem.clone()) != problem {
                    tracing::warn!("{problem}");
                }
                sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return error,
        }
    }
    let attempts = telemetry::Attempts::new("write this server's heartbeat to etcd");
    loop {
        attempts.record(&send_heartbeat(&store).await);
        sleep(HEARTBEAT_INTERVAL).await;
        remember_revision(&store).await;
    }
}

/// Takes one step: proposes the server's entry, or accepts the one that is stored.
async fn join(store: &EtcdStore) -> Result<(), Error> {
    let (tree, server) = (store.read().await?, &store.0.server);
    let (stored, identity) = (Servers::of(&tree)?, store.state().identity);
    let mut servers = stored.clone();
    let is_running = |id| tree.get(&records::heartbeat(id)).is_some();
    let member = servers.admit(identity, &server.address, &server.authorities, is_running)?;
    if servers != stored {
        store.write(servers.replace(&tree)).await?;
        return Ok(());
    }
    let joined = Identity { member, ..identity };
    (server.remember)(joined)
        .await
        .map_err(|error| unavailable(format!("cannot write to the data directory: {error}")))?;
    let mut state = store.state();
    (state.identity, state.roster) = (joined, Some(Arc::default()));
    session::follow_roster(&mut state)
}

async fn send_heartbeat(store: &EtcdStore) -> Result<(), ClientError> {
    let lease = store.lease(HEARTBEAT_TTL_SECONDS).await?;
    let put = records::put(records::heartbeat(store.member()), &store.0.server.format, lease);
    store.txn(records::txn(Vec::new(), vec![put])).await?;
    if store.format() < store.0.server.format {
        agree_on_format(store).await?;
    }
    Ok(())
}

/// Raises the format once every server reads a newer one. From then on, earlier releases refuse to start.
async fn agree_on_format(store: &EtcdStore) -> Result<(), ClientError> {
    let tree = store.tree().await?;
    if let (Some(marker), Some(servers)) = (Marker::upgraded(&tree), tree.get(&SERVERS)) {
        let same_servers = records::changed_at((SERVERS, Bytes::new()), servers.mod_revision);
        store.txn(records::txn(vec![same_servers], vec![records::put(MARKER, &marker, 0)])).await?;
    }
    Ok(())
}

/// Saves the tree's revision. A full disk only makes the check at the next start weaker.
pub(crate) async fn remember_revision(store: &EtcdStore) {
    let _saving = store.0.saving.lock().await;
    let revision = store.latest().revision();
    let identity = Identity { revision, ..store.state().identity };
    if store.joining().is_none()
        && let Err(error) = (store.0.server.remember)(identity).await
    {
        tracing::debug!(%error, "cannot save etcd's revision");
    }
}

impl EtcdStore {
    /// Removes a server from the roster, which stops it if it runs. Succeeds if it was removed before.
    ///
    /// # Errors
    /// It is the last server, or etcd is unavailable.
    pub async fn remove_member(&self, id: u64) -> Result<(), MembershipError> {
        let failed = |error: Error| MembershipError::Unavailable(format!("{error}; repeat the command"));
        let tree = self.tree().await.map_err(|error| failed(error.into()))?;
        let mut servers = Servers::of(&tree).map_err(failed)?;
        servers.roster.members.remove(&id);
        servers.roster.version += 1;
        if servers.roster.members.is_empty() {
            return Err(MembershipError::Refused(
                "the last server has the cluster's keys; add another first".to_owned(),
            ));
        }
        let response = self.txn(servers.replace(&tree)).await.map_err(|error| failed(error.into()))?;
        response.succeeded.then_some(()).ok_or_else(|| failed(unavailable("the servers have just changed").into()))
    }
}
