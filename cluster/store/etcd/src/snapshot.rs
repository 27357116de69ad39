//! Moves a cluster's state out of etcd and into it, in the embedded store's form.
//!
//! ```text
//! empty prefix ─▶ incomplete marker, with the offset ─▶ leases, keys ─▶ complete marker
//! ```
//!
//! **Invariant:** no server starts from a partial restore (`an_interrupted_restore_is_refused_and_can_be_repeated`).

use crate::error::unavailable;
use crate::keyspace::{Keyspace, failure_at};
use crate::records::{self, ALL, MARKER, META, Marker, SERVERS, Servers};
use crate::{Config, Error, EtcdStore};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use store::mvcc::{Span, Tree};
use store::roster::Roster;
use store::state::StateMachine;
use store::{Format, KeyValue, MAX_TXN_OPS, MIN_LEASE_TTL_S, PutRequest, RequestOp, Store};

/// Size of a transaction of a restore, unless one value is larger: a third of etcd's default limit.
const BATCH_BYTES: usize = 512 << 10;

impl EtcdStore {
    /// Returns the state without history, including every write that was acknowledged before this call.
    ///
    /// # Errors
    /// etcd is unavailable.
    pub async fn pinned(&self) -> Result<StateMachine, Error> {
        let (tree, keyspace) = (self.tree().await?, self.keyspace().await?);
        export(&keyspace, &tree).await
    }
}

/// Reads the state of a cluster without a server. Writes nothing.
///
/// # Errors
/// etcd is unavailable, or does not hold this cluster.
pub async fn read(config: &Config, cluster: u64) -> Result<StateMachine, Error> {
    let mut keyspace = open_any(config).await?;
    keyspace
        .read_marker()
        .await?
        .filter(|marker| marker.complete && marker.cluster == cluster)
        .ok_or(Error::Missing)?;
    let revision = keyspace.revision().await?;
    export(&keyspace, &Tree::from_keys(revision, keyspace.list(revision).await?)).await
}

async fn export(keyspace: &Keyspace, tree: &Tree) -> Result<StateMachine, Error> {
    let (keys, roster, mut ttls) = (keys(tree), Servers::of(tree)?.roster, BTreeMap::new());
    let leases: BTreeSet<i64> = keys.iter().map(|kv| kv.lease).filter(|lease| *lease != 0).collect();
    for lease in leases {
        ttls.insert(lease, keyspace.time_to_live(lease).await?.max(MIN_LEASE_TTL_S));
    }
    let format = Marker::of(tree)?.format;
    Ok(rt::task::compute(|| StateMachine::from_keys(tree.revision(), keys, |lease| ttls[&lease], roster, format)))
}

/// Writes `state` under an empty prefix as the cluster `roster`, with revisions above `revision`. Servers that know
/// `authority` may then join. A repeated call with the same cluster ID begins again, unless a server has joined.
/// Returns the cluster's revision.
///
/// # Errors
/// The prefix has other keys, or etcd is unavailable or full.
pub async fn restore(
    config: &Config,
    state: &StateMachine,
    roster: Roster,
    authority: String,
    revision: i64,
) -> Result<i64, Error> {
    let mut keyspace = open_any(config).await?;
    match keyspace.read_marker().await? {
        Some(marker) if marker.cluster != roster.cluster => return Err(keyspace.foreign(&MARKER)),
        Some(_) => {
            discard_unused(&keyspace).await?;
            keyspace.read_marker().await?;
        }
        None => keyspace.check_not_nested().await?,
    }
    let offset = (revision - keyspace.revision().await?).max(0);
    let format = state.formats().agreed().max(Format::ROSTER);
    let marker = Marker { cluster: roster.cluster, format, offset, complete: false };
    keyspace.txn(records::txn(vec![records::changed_at(ALL, 0)], vec![records::put(MARKER, &marker, 0)])).await?;
    if keyspace.read_marker().await?.is_none_or(|found| found.cluster != marker.cluster) {
        return Err(keyspace.foreign(&MARKER));
    }
    import(&keyspace, state).await?;
    let (servers, marker) = (Servers { roster, authority }, Marker { complete: true, ..marker });
    commit(&keyspace, vec![records::put(SERVERS, &servers, 0), records::put(MARKER, &marker, 0)]).await
}

/// Deletes the keys of an earlier attempt. They are a cluster's data as soon as a server has joined.
async fn discard_unused(keyspace: &Keyspace) -> Result<(), Error> {
    let stored = keyspace.get(SERVERS, 0).await?.kvs.pop();
    let is_unused =
        stored.as_ref().map(records::parse::<Servers>).transpose()?.is_none_or(|it| it.roster.members.is_empty());
    let unchanged = records::changed_at((SERVERS, Bytes::new()), stored.map_or(0, |kv| kv.mod_revision));
    if is_unused && keyspace.txn(records::txn(vec![unchanged], vec![records::delete(ALL)])).await?.succeeded {
        return Ok(());
    }
    Err(keyspace.foreign(&SERVERS))
}

async fn import(keyspace: &Keyspace, state: &StateMachine) -> Result<(), Error> {
    let mut keys = keys(state.tree());
    keys.sort_by_key(|kv| kv.lease);
    let mut rest = &keys[..];
    while let Some(first) = rest.first() {
        // Each batch gets a new lease, because a short one could expire during the restore.
        let lease = match state.leases().get(first.lease) {
            Some(lease) => keyspace.grant(lease.ttl_s).await?,
            None => 0,
        };
        let (batch, later) = rest.split_at(batch_length(rest));
        let put = |kv: &KeyValue| {
            RequestOp::Put(PutRequest { key: kv.key.clone(), value: kv.value.clone(), lease, prev_kv: false })
        };
        commit(keyspace, batch.iter().map(put).collect()).await?;
        rest = later;
    }
    Ok(())
}

/// Returns how many of the first keys share a lease and fit into one transaction.
fn batch_length(keys: &[KeyValue]) -> usize {
    let mut bytes = 0;
    let fits = |kv: &&KeyValue| {
        bytes += kv.key.len() + kv.value.len();
        bytes <= BATCH_BYTES && kv.lease == keys[0].lease
    };
    keys.iter().take(MAX_TXN_OPS).take_while(fits).count().max(1)
}

async fn commit(keyspace: &Keyspace, operations: Vec<RequestOp>) -> Result<i64, Error> {
    let response = keyspace.txn(records::txn(Vec::new(), operations)).await?;
    let lost = || unavailable("another process has changed the prefix during the restore").into();
    response.succeeded.then_some(response.header.revision).ok_or_else(lost)
}

fn keys(tree: &Tree) -> Vec<KeyValue> {
    let all = Span::From(Bytes::new());
    tree.latest(&all).map(|version| version.kv.clone()).filter(|kv| !kv.key.starts_with(META)).collect()
}

async fn open_any(config: &Config) -> Result<Keyspace, Error> {
    let mut last = unavailable("etcd has no endpoint");
    for endpoint in &config.endpoints {
        match Keyspace::open(config, endpoint).await {
            Err(error @ Error::Request(_)) => last = failure_at(endpoint, &error),
            opened => return opened,
        }
    }
    Err(last.into())
}
