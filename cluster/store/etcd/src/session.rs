//! Successive sessions, each with one member of etcd. They feed the tree and confirm reads.

use crate::connection::{Progress, Update, Watch};
use crate::error::{FULL, unavailable};
use crate::handle::State;
use crate::keyspace::{Keyspace, MEMBER_TIMEOUT, failure_at};
use crate::records::{self, ALL, MARKER, Marker, SERVERS, Servers};
use crate::{Error, EtcdStore};
use bytes::Bytes;
use rt::time::{Instant, sleep, timeout};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use store::mvcc::{Span, Tree};
use store::roster::{Roster, random_id};
use store::{ClientError, KeyValue, RefusedKind, Store};

/// Interval between checks of an idle member and its watch.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Delay before a request for progress is repeated. etcd lets watches catch up every 100 ms.
const PROGRESS_RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// Backoff between sessions. The maximum is a fraction of an etcd election.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(400);

/// Runs sessions until the server cannot continue.
pub(crate) async fn run(store: EtcdStore) -> Error {
    let (mut pause, mut logged) = (INITIAL_BACKOFF, BTreeMap::new());
    loop {
        for endpoint in &store.0.config.endpoints {
            let Err(error) = session(&store, endpoint).await;
            // One unsuitable member does not stop a running server.
            if error.is_refusal() || (store.joining().is_some() && !matches!(error, Error::Request(_))) {
                return error;
            }
            if store.state().keyspace.is_some() {
                mark::sometimes!("session with etcd ends");
                (pause, logged) = (INITIAL_BACKOFF, BTreeMap::new());
            }
            let problem = Error::from(failure_at(endpoint, &error)).to_string();
            if logged.insert(endpoint, problem.clone()).as_ref() != Some(&problem) {
                tracing::warn!("{problem}");
            }
            store.state().end_session(problem);
            sleep(pause).await;
            pause = (2 * pause).min(MAX_BACKOFF);
        }
    }
}

async fn session(store: &EtcdStore, endpoint: &str) -> Result<Infallible, Error> {
    let mut keyspace = Keyspace::open(&store.0.config, endpoint).await?;
    let revision = match resume(store, &mut keyspace).await {
        // A stale read looks the same, and must not stop the server.
        Err(Error::WentBack(_) | Error::Missing) => {
            mark::sometimes!("etcd seems to have lost writes");
            keyspace.catch_up().await?;
            resume(store, &mut keyspace).await?
        }
        resumed => resumed?,
    };
    // Not from the next revision: etcd reports no progress to a watch that starts in the future.
    let (watch, progress) = keyspace.watch(revision).await?;
    update_status(store, &keyspace).await?;
    let keyspace = Arc::new(keyspace);
    tracing::info!(endpoint, revision, "connected to etcd");
    store.begin_session(Arc::clone(&keyspace));
    tokio::select! {
        biased;
        ended = confirm_reads(store, &keyspace, progress) => ended,
        ended = poll_status(store, &keyspace) => ended,
        ended = follow(store, &keyspace, watch) => ended,
    }
}

/// Compares etcd with this server's state, and returns the revision from which to watch.
async fn resume(store: &EtcdStore, keyspace: &mut Keyspace) -> Result<i64, Error> {
    identify(store, keyspace).await?;
    synchronize(store, keyspace).await
}

/// Checks that the prefix holds this server's cluster. Founds the cluster if both are new.
async fn identify(store: &EtcdStore, keyspace: &mut Keyspace) -> Result<(), Error> {
    let (known, server) = (store.state().identity.cluster, &store.0.server);
    let mut marker = keyspace.read_marker().await?;
    if marker.is_none() && known == 0 && server.may_found {
        keyspace.check_not_nested().await?;
        let cluster = random_id();
        let first = Marker { cluster, format: server.format, offset: 0, complete: true };
        let authority = server.authorities.first().cloned().unwrap_or_default();
        let servers = Servers { roster: Roster::listed(cluster, &BTreeMap::new()), authority };
        let puts = vec![records::put(MARKER, &first, 0), records::put(SERVERS, &servers, 0)];
        keyspace.txn(records::txn(vec![records::changed_at(ALL, 0)], puts)).await?;
        marker = keyspace.read_marker().await?;
    }
    match marker {
        None if known == 0 => Err(unavailable("the prefix holds no cluster to join").into()),
        Some(marker) if !marker.complete => Err(Error::Unfinished),
        Some(marker) if known == 0 || known == marker.cluster => {
            marker.check_format(server.format)?;
            let mut state = store.state();
            (state.identity.cluster, state.format) = (marker.cluster, Some(marker.format));
            Ok(())
        }
        Some(_) | None => Err(Error::Missing),
    }
}

/// Brings the tree to a state from which a watch can resume, and returns its revision.
async fn synchronize(store: &EtcdStore, keyspace: &Keyspace) -> Result<i64, Error> {
    let (old, remembered) = (store.latest(), store.state().identity.revision);
    let (seen, revision) = (old.revision().max(remembered), keyspace.revision().await?);
    let went_back = Error::WentBack(keyspace.etcd_revision(seen));
    if revision < seen {
        return Err(went_back);
    }
    // After a restore of etcd, other writers may have raised its revision again.
    if let Some(newest) = newest(&old) {
        let is_same = async {
            let found = keyspace.get(newest.key.clone(), old.revision()).await?;
            Ok::<_, ClientError>(
                found.kvs.first() == Some(&newest) && keyspace.count(old.revision()).await? == old.len(),
            )
        };
        match is_same.await {
            Ok(true) => return Ok(old.revision()),
            Ok(false) => return Err(went_back),
            Err(ClientError::Refused(RefusedKind::Compacted(_))) => mark::sometimes!("etcd compacted past a server"),
            Err(error) => return Err(error.into()),
        }
    }
    let keys = keyspace.list(revision).await?;
    if keys.iter().any(|kv| kv.mod_revision <= old.revision() && old.get(&kv.key) != Some(kv)) {
        return Err(went_back);
    }
    let tree = rt::task::compute(|| Tree::from_keys(revision, keys));
    if tree.get(&MARKER).is_none() {
        return Err(Error::Missing);
    }
    let mut state = store.state();
    state.tree = tree;
    state.wake();
    follow_roster(&mut state)?;
    Ok(revision)
}

fn newest(tree: &Tree) -> Option<KeyValue> {
    tree.latest(&Span::From(Bytes::new())).map(|version| &version.kv).max_by_key(|kv| kv.mod_revision).cloned()
}

async fn follow(store: &EtcdStore, keyspace: &Keyspace, mut watch: Box<dyn Watch>) -> Result<Infallible, Error> {
    loop {
        let update = keyspace.next(&mut *watch).await?;
        apply(&mut store.state(), update)?;
    }
}

fn apply(state: &mut State, update: Update) -> Result<(), Error> {
    let before = state.tree.revision();
    match update {
        Update::Progress(revision) if revision > before => state.tree.advance(revision, Vec::new()),
        Update::Progress(_) => {}
        Update::Events(mut events) => {
            events.retain(|event| event.kv.mod_revision > before);
            // Nodes must not observe a wiped prefix, or they would stop all pods.
            let is_same_cluster = |kv: &KeyValue| {
                records::parse::<Marker>(kv)
                    .is_ok_and(|marker| marker.complete && marker.cluster == state.identity.cluster)
            };
            let markers: Vec<&KeyValue> = events.iter().map(|event| &event.kv).filter(|kv| kv.key == MARKER).collect();
            if !markers.iter().copied().all(is_same_cluster) {
                return Err(Error::Missing);
            }
            for events in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
                state.tree.advance(events[0].kv.mod_revision, events.to_vec());
            }
            if events.iter().any(|event| event.kv.key == SERVERS) {
                follow_roster(state)?;
            }
            // A session's transactions compare the marker that it began with.
            if !markers.is_empty() {
                state.wake();
                return Err(unavailable("the servers have agreed on a newer store format; reconnecting").into());
            }
        }
    }
    state.wake();
    Ok(())
}

/// Adopts the tree's roster, once the server has joined.
pub(crate) fn follow_roster(state: &mut State) -> Result<(), Error> {
    if let Some(roster) = &mut state.roster {
        *roster = Arc::new(Servers::of(&state.tree)?.roster);
        roster.id_of(state.identity.disk).ok_or(Error::Removed)?;
    }
    Ok(())
}

/// Confirms all queued reads with one request. Rounds without reads detect an unresponsive member or a stalled watch.
async fn confirm_reads(store: &EtcdStore, keyspace: &Keyspace, mut progress: Progress) -> Result<Infallible, Error> {
    let local = || store.state().tree.revision();
    loop {
        let (mut seen, reads) = (local(), std::mem::take(&mut store.state().reads));
        let revision = keyspace.revision().await?;
        if revision < seen {
            // The next session distinguishes a stale member from a restored etcd.
            return Err(unavailable("its revision has fallen").into());
        }
        let mut advanced = Instant::now();
        while local() < revision {
            if local() > seen {
                (seen, advanced) = (local(), Instant::now());
            } else if advanced.elapsed() > MEMBER_TIMEOUT {
                return Err(unavailable("the watch has stalled").into());
            }
            // The missing revisions may have changed only keys of other users.
            mark::sometimes!("read waits for the watch of etcd");
            progress();
            timeout(PROGRESS_RETRY_INTERVAL, store.reach(revision)).await.unwrap_or(Ok(()))?;
        }
        for read in reads {
            let _ = read.send(());
        }
        let _ = timeout(PROBE_INTERVAL, store.0.read_queued.notified()).await;
    }
}

async fn poll_status(store: &EtcdStore, keyspace: &Keyspace) -> Result<Infallible, Error> {
    loop {
        sleep(PROBE_INTERVAL).await;
        update_status(store, keyspace).await?;
    }
}

async fn update_status(store: &EtcdStore, keyspace: &Keyspace) -> Result<(), ClientError> {
    let status = keyspace.status().await?;
    if status.is_full && !store.state().status.is_full {
        tracing::error!("{FULL}");
    }
    store.state().status = status;
    Ok(())
}
