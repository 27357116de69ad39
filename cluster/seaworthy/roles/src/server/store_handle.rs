//! A server's store: a member in its process, or an external etcd.

use apiserver::Store;
use etcd::EtcdStore;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use store::ClientError;
use store::roster::Roster;
use store::server::{Delays, Local, MembershipError};
use store::state::Pinned;
use telemetry::{AtRest, Text};

/// A [`Store`] with the roster of its servers. Clones refer to the same store.
#[derive(Clone)]
pub enum StoreHandle {
    Embedded(Local),
    Etcd(EtcdStore),
}

impl Deref for StoreHandle {
    type Target = dyn Store;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Embedded(local) => local,
            Self::Etcd(etcd) => etcd,
        }
    }
}

impl StoreHandle {
    /// Adds the gauges of what an embedded member holds to the response to a scrape.
    pub fn write_metrics(&self, text: &mut Text) {
        let Self::Embedded(local) = self else { return };
        let is_full = local.health().members.get(&self.member()).is_some_and(|own| own.disk_full);
        text.held("seaworthy_store_disk_full", "1 if the disk is full.", AtRest::ZERO).count(&[], is_full.into());
        let backlog = local.backlog();
        let help = "Applied entries of the log that no snapshot covers.";
        text.held("seaworthy_store_entries_since_snapshot", help, AtRest::AtMost(backlog.max_entries))
            .count(&[], backlog.entries);
        text.held("etcd_server_proposals_pending", "Proposals that wait for their result.", AtRest::ZERO)
            .count(&[], backlog.proposals);
    }

    /// Returns the store as a shared trait object, for an API server.
    pub fn shared(&self) -> Arc<dyn Store> {
        match self.clone() {
            Self::Embedded(local) => Arc::new(local),
            Self::Etcd(etcd) => Arc::new(etcd),
        }
    }

    /// Returns whether the store is an external etcd.
    pub fn is_etcd(&self) -> bool {
        matches!(self, Self::Etcd(_))
    }

    /// Returns the roster as this server knows it.
    pub fn roster(&self) -> Arc<Roster> {
        match self {
            Self::Embedded(local) => local.roster(),
            Self::Etcd(etcd) => etcd.roster(),
        }
    }

    /// Returns this server's ID, or 0 until it has one.
    pub fn member(&self) -> u64 {
        match self {
            Self::Embedded(local) => local.view().member,
            Self::Etcd(etcd) => etcd.member(),
        }
    }

    /// Returns the IDs of the servers that were recently active.
    pub fn running(&self) -> Vec<u64> {
        match self {
            Self::Embedded(local) => local.health().members.into_keys().collect(),
            Self::Etcd(etcd) => etcd.running(),
        }
    }

    /// Returns the names of the servers that have stopped responding, if this one leads the store. Empty on etcd.
    pub(crate) fn silent_servers(&self) -> BTreeSet<String> {
        let Self::Embedded(local) = self else { return BTreeSet::new() };
        let (roster, silent) = (local.roster(), local.silent_members());
        let names = silent.iter().filter_map(|id| Some(&roster.members.get(id)?.address.name));
        // A replacement has the name of the silent member that it replaces.
        names.filter(|name| roster.named(name).all(|(id, _)| silent.contains(&id))).cloned().collect()
    }

    /// Returns what an embedded member has measured.
    pub(crate) fn delays(&self) -> Delays {
        if let Self::Embedded(local) = self { local.delays() } else { Delays::default() }
    }

    /// Returns whether the other members of an embedded store have found that this server's clock stands still.
    pub(crate) fn is_clock_frozen(&self) -> rt::Live<bool> {
        if let Self::Embedded(local) = self { local.is_clock_frozen() } else { rt::Live::default() }
    }

    /// Returns whether this server is in contact with the store's leader.
    pub fn has_leader(&self) -> bool {
        match self {
            Self::Embedded(local) => local.has_leader(),
            Self::Etcd(etcd) => etcd.is_connected(),
        }
    }

    /// Returns the ID of the server that runs singleton tasks, or 0. Servers may briefly disagree.
    pub fn leader(&self) -> u64 {
        match self {
            Self::Embedded(local) => local.view().leader,
            Self::Etcd(etcd) => etcd.running().first().copied().unwrap_or(0),
        }
    }

    /// Returns whether this server is the [`Self::leader`].
    pub fn leads(&self) -> bool {
        self.has_leader() && self.leader() == self.member()
    }

    /// Returns the whole state, including every write that was acknowledged before this call.
    pub async fn pinned(&self) -> Result<Pinned, ClientError> {
        match self {
            Self::Embedded(local) => local.pinned().await,
            Self::Etcd(etcd) => etcd.pinned().await.map_err(|error| ClientError::Unavailable(error.to_string())),
        }
    }

    /// Removes this server's old versions of Secrets.
    pub async fn purge(&self) -> Result<(), ClientError> {
        match self {
            Self::Embedded(local) => {
                local.purge().await?;
                tracing::info!("removed old versions of Secrets from the store's files");
            }
            Self::Etcd(etcd) => {
                etcd.compact(etcd.latest().revision()).await?;
                tracing::warn!("etcd keeps old versions of Secrets until it is compacted and defragmented");
            }
        }
        Ok(())
    }

    /// Removes a server from the roster.
    pub async fn remove_member(&self, id: u64) -> Result<(), MembershipError> {
        match self {
            Self::Embedded(local) => local.remove_member(id).await,
            Self::Etcd(etcd) => etcd.remove_member(id).await,
        }
    }
}
