//! Commits writes that charge quotas. Those of one namespace change the same keys, so each would fail the preconditions
//! of the others.
//!
//! ```text
//! nothing in flight ─▶ the transaction as it was decided
//! otherwise ─▶ wait ─▶ all waiting writes are charged again, in order ─▶ their transactions, sent together
//! ```
//!
//! The store makes a batch durable at once, so a burst of new pods does not cost a round through the store for each. A
//! batch begins only when the last one has ended, which lets other servers and the quota controller write in between.
//! This only saves work: preconditions keep writes correct (`a_batch_ignores_no_other_write_to_its_quotas`).

use crate::storage::store::Store;
use crate::txn::pending::PendingTxn;
use crate::txn::quota::Ledger;
use futures::future::join_all;
use rt::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use store::{ClientError, MAX_TXN_OPS, TxnRequest, TxnResponse};
use tokio::sync::oneshot;

/// Number of queues. Namespaces share them by the hash of their names; with 64, busy ones rarely collide.
const QUEUES: usize = 64;

/// The revision of a write, or `None` if it has had no effect and must be decided again.
pub type Outcome = Result<Option<i64>, ClientError>;

/// The queues of a server. Priority and fairness bounds their lengths: each write that waits has a seat.
pub struct Batches([Arc<Queue>; QUEUES]);

#[derive(Default)]
struct Queue {
    /// Locked while transactions are in flight.
    turn: tokio::sync::Mutex<()>,
    waiting: Mutex<Vec<(PendingTxn, oneshot::Sender<Outcome>)>>,
}

impl Default for Batches {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Arc::default()))
    }
}

impl Batches {
    /// Commits a write.
    pub async fn commit(&self, store: &Arc<dyn Store>, write: PendingTxn) -> Outcome {
        if write.from_reserve {
            return store.txn_from_reserve(write.into_txn()).await.map(revision);
        }
        let Some(namespace) = write.charged_namespace() else { return send(&**store, write.into_txn()).await };
        let hash = namespace.bytes().fold(0_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        let queue = &self.0[hash % QUEUES];
        if let Ok(_turn) = queue.turn.try_lock() {
            return send(&**store, write.into_txn()).await;
        }
        mark::sometimes!("write waits for others that use the same quota");
        let (reply, outcome) = oneshot::channel();
        {
            let mut waiting = lock(&queue.waiting);
            if waiting.is_empty() {
                // A separate task, so that the batch is not cancelled when a client disconnects.
                rt::task::spawn("quota-batch", Arc::clone(queue).commit_waiting(Arc::clone(store)));
            }
            waiting.push((write, reply));
        }
        outcome.await.unwrap_or_else(|_| Err(ClientError::Unknown("the server stopped during the write".to_owned())))
    }
}

impl Queue {
    async fn commit_waiting(self: Arc<Self>, store: Arc<dyn Store>) {
        let _turn = self.turn.lock().await;
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        let (writes, replies): (Vec<_>, Vec<_>) = waiting.into_iter().filter(|(_, reply)| !reply.is_closed()).unzip();
        let sends = charge_in_order(&*store, writes).into_iter().map(async |txn| match txn {
            Some(txn) => send(&*store, txn).await,
            None => Ok(None),
        });
        for (reply, outcome) in replies.into_iter().zip(join_all(sends).await) {
            // The client may have disconnected meanwhile.
            let _ = reply.send(outcome);
        }
    }
}

/// Returns the transaction of each write, charged on top of those before it, or `None` if it must be decided again.
fn charge_in_order(store: &dyn Store, writes: Vec<PendingTxn>) -> Vec<Option<TxnRequest>> {
    let (tree, mut ledgers) = (store.latest(), BTreeMap::new());
    let charge = |mut write: PendingTxn| {
        if let Some(bill) = write.take_bill() {
            let ledger = ledgers.entry(bill.namespace).or_insert_with_key(|namespace| Ledger::of(&tree, namespace));
            write.append(ledger.charge(&bill.usage).ok()?);
        }
        // Each quota that an earlier write has charged adds two comparisons.
        Some(write.into_txn()).filter(|txn| txn.compare.len() <= MAX_TXN_OPS)
    };
    writes.into_iter().map(charge).collect()
}

async fn send(store: &dyn Store, txn: TxnRequest) -> Outcome {
    store.txn(txn).await.map(revision)
}

fn revision(response: TxnResponse) -> Option<i64> {
    response.succeeded.then_some(response.header.revision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::keys;
    use crate::storage::memory::MemoryStore;
    use crate::storage::stored::{Stored, encode};
    use crate::txn::quota::Bill;
    use api::core::v1::ResourceQuota;
    use api::resource;
    use rt::task::block_on;
    use serde_json::json;

    /// Returns a write that sets a quota of 3 Secrets, or removes it.
    fn set_quota(name: &str, used: Option<u32>) -> TxnRequest {
        let quotas = resource::of::<ResourceQuota>();
        let (key, mut txn) = (keys::object(quotas, "a", name), PendingTxn::new());
        let status = |used: u32| json!({"hard": {"secrets": "3"}, "used": {"secrets": used.to_string()}});
        match used {
            Some(used) => txn.put(key, encode(quotas, &json!({"metadata": {"name": name}, "status": status(used)}))),
            None => txn.remove(key),
        }
        txn.into_txn()
    }

    async fn store_with_quota() -> Arc<dyn Store> {
        let store = Arc::new(MemoryStore::new());
        store.txn(set_quota("q", Some(0))).await.unwrap();
        store
    }

    /// Returns creations of Secrets that are all decided over the latest tree.
    fn creations(store: &dyn Store, count: usize) -> Vec<PendingTxn> {
        let creation = |_| {
            let mut txn = PendingTxn::new();
            txn.set_bill(Bill::for_a_secret(&store.latest(), "a"));
            txn
        };
        (0..count).map(creation).collect()
    }

    #[test]
    fn waiting_writes_are_charged_in_order_up_to_the_limit() {
        block_on(async {
            let (store, batches) = (store_with_quota().await, Batches::default());
            let turns: Vec<_> = batches.0.iter().map(|queue| queue.turn.try_lock().unwrap()).collect();
            let commits = join_all(creations(&*store, 4).into_iter().map(|write| batches.commit(&store, write)));
            let (outcomes, ()) = futures::future::join(commits, async { drop(turns) }).await;
            assert_eq!(outcomes, [Ok(Some(3)), Ok(Some(4)), Ok(Some(5)), Ok(None)]);
            let (tree, quotas) = (store.latest(), resource::of::<ResourceQuota>());
            let quota = Stored::of(quotas, tree.get(&keys::object(quotas, "a", "q")).unwrap());
            assert_eq!(quota.decode().unwrap()["status"]["used"]["secrets"], "3");
        });
    }

    #[test]
    fn a_batch_ignores_no_other_write_to_its_quotas() {
        for (name, used) in [("q", Some(3)), ("q", None), ("p", Some(3)), ("qq", Some(3))] {
            for writes_before in [0, 1] {
                block_on(async {
                    let store = store_with_quota().await;
                    let mut txns: Vec<_> =
                        charge_in_order(&*store, creations(&*store, 2)).into_iter().flatten().collect();
                    txns.insert(writes_before, set_quota(name, used));
                    let mut applied = Vec::new();
                    for txn in txns {
                        applied.push(send(&*store, txn).await.unwrap().is_some());
                    }
                    assert_eq!(applied, [true, writes_before == 1, false], "{name}: {used:?}");
                });
            }
        }
    }
}
