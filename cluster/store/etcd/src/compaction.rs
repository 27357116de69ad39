//! Compacts etcd, in turns with the other servers, other clusters and kube-apiserver.
//!
//! They all record a compaction in the key `compact_rev_key`, and skip their turn if it has changed since their last.
//! kube-apiserver writes the key first. Here it is written afterwards, so that a user who may not compact takes no turn
//! from one who may.
//!
//! **Invariant:** a compaction keeps the history of one interval, and leaves its turn to another user that compacts
//! (`compactions_take_turns_with_kube_apiserver`).

use crate::keyspace::{Keyspace, MEMBER_TIMEOUT, WRITE_TIMEOUT, within};
use crate::records::{self, MARKER};
use crate::{Error, EtcdStore};
use bytes::Bytes;
use rt::time::{Instant, sleep};
use std::time::Duration;
use store::mvcc::FIRST_REVISION;
use store::{ClientError, PutRequest, RangeRequest, RefusedKind, RequestOp, Store};

/// The key, outside of all prefixes, whose value is etcd's last compacted revision in decimal.
const KEY: Bytes = Bytes::from_static(b"compact_rev_key");

/// Age of etcd's history from which nothing seems to compact it. A retention of an hour is usual.
const NEGLECTED_AGE: Duration = Duration::from_secs(6 * 3600);

/// Compacts etcd at the revision of one interval ago. Without an interval, only checks that something else does.
pub(crate) async fn run(store: EtcdStore) -> Error {
    let interval = store.0.config.compaction_interval;
    let max_age = rt::knobs::timer("uncompacted etcd warning", NEGLECTED_AGE);
    let first = store.until(|state| state.keyspace.as_ref().map(|_| state.tree.revision())).await;
    // A revision that etcd has kept, with the time at which it was the latest.
    let (mut kept, mut has_failed) = ((first, Instant::now()), false);
    loop {
        let (revision, turn) = (store.latest().revision(), async { last_turn(&*store.keyspace().await.ok()?).await });
        let before = if interval.is_some() { turn.await } else { None };
        sleep(interval.unwrap_or(max_age)).await;
        let Ok(keyspace) = store.keyspace().await else { continue };
        let failure = if interval.is_some() { take_turn(&keyspace, revision, before).await.err() } else { None };
        if let Err(ClientError::Refused(RefusedKind::Compacted(_))) = keyspace.get(MARKER, kept.0).await {
            kept = (store.latest().revision(), Instant::now());
        }
        // A single failure may be a change of etcd's leader, and none matters if etcd compacts itself.
        let has_failed_before = std::mem::replace(&mut has_failed, failure.is_some());
        let is_old = kept.1.elapsed() >= max_age;
        let problem = match failure {
            Some(error) if has_failed_before && (is_old || keyspace.get(MARKER, FIRST_REVISION).await.is_ok()) => {
                Some(format!("cannot compact etcd, which will fill up: {}", Error::from(error)))
            }
            Some(_) | None => None,
        };
        if let Some(problem) = &problem {
            tracing::warn!("{problem}");
        } else if is_old && interval.is_none() {
            tracing::warn!(
                "etcd has not been compacted for hours, and may fill up; leave out --etcd-compaction-interval 0, or \
                 check etcd's --auto-compaction-retention"
            );
        }
        store.state().compaction_problem = problem;
    }
}

/// Compacts at `revision`, unless the [last turn](last_turn) is another than `before`.
async fn take_turn(keyspace: &Keyspace, revision: i64, before: Option<i64>) -> Result<(), ClientError> {
    let last = last_turn(keyspace).await;
    if last.zip(before).is_some_and(|(last, before)| last != before) {
        return Ok(());
    }
    let (connection, revision) = (keyspace.unprefixed(), keyspace.etcd_revision(revision));
    match within(WRITE_TIMEOUT, connection.compact(revision)).await {
        Err(ClientError::Refused(RefusedKind::Compacted(_))) => return Ok(()),
        compacted => compacted?,
    }
    if let Some(last) = last {
        let put = PutRequest { key: KEY, value: revision.to_string().into(), ..PutRequest::default() };
        let txn = records::txn(vec![records::changed_at((KEY, Bytes::new()), last)], vec![RequestOp::Put(put)]);
        // Without the record, others only compact sooner.
        drop(within(WRITE_TIMEOUT, connection.txn(txn)).await);
    }
    Ok(())
}

/// Returns etcd's revision of the key, 0 if it is absent, or `None` if this user cannot read it.
async fn last_turn(keyspace: &Keyspace) -> Option<i64> {
    let request = RangeRequest { key: KEY, ..RangeRequest::default() };
    let found = within(MEMBER_TIMEOUT, keyspace.unprefixed().range(request)).await.ok()?;
    Some(found.kvs.first().map_or(0, |kv| kv.mod_revision))
}
