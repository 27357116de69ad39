//! The quotas of a namespace as the next write will see them: those of a tree, plus the charges of earlier writes that
//! the store has not confirmed yet.

use super::charge::{Charge, List, Usage, charge};
use crate::storage::keys;
use crate::storage::stored::{Stored, map_at, write};
use crate::txn::pending::PendingTxn;
use api::Status;
use api::core::v1::ResourceQuota;
use api::resource::{self, Resource};
use bytes::Bytes;
use memchr::{memchr, memmem};
use std::sync::Arc;
use store::mvcc::{Span, Tree, Version};

/// The quotas of a namespace.
pub struct Ledger {
    /// The key range of their collection.
    keys: (Bytes, Bytes),
    /// Revision of the tree.
    revision: i64,
    /// In the order of their keys.
    entries: Vec<Entry>,
}

struct Entry {
    key: Bytes,
    quota: Stored,
    /// True if an earlier write changes it. Its next revision is not known, so later writes expect its value.
    is_charged: bool,
}

/// The reason why a write cannot be charged.
#[derive(Debug)]
pub enum Refusal {
    NotAllowed(String),
    /// The controller has not counted a new quota yet.
    Uncounted(String),
    Unreadable(Status),
}

impl Ledger {
    /// Looks up the quotas of a namespace, without parsing them.
    pub fn of(tree: &Tree, namespace: &str) -> Self {
        let keys = keys::collection(quotas(), namespace);
        let entry = |it: &Arc<Version>| Entry {
            key: it.kv.key.clone(),
            quota: Stored::of(quotas(), &it.kv),
            is_charged: false,
        };
        let entries = tree.latest(&Span::new(keys.0.clone(), keys.1.clone())).map(entry).collect();
        Self { keys, revision: tree.revision(), entries }
    }

    /// Returns whether the namespace has no quotas.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether any write has changed a quota.
    pub fn is_charged(&self) -> bool {
        self.entries.iter().any(|entry| entry.is_charged)
    }

    /// Charges a write. Returns the changes to the quotas, which apply only if the store matches the ledger.
    ///
    /// # Errors
    /// A quota does not allow the write or cannot be read. The ledger is unchanged.
    pub fn charge(&mut self, usage: &Usage) -> Result<PendingTxn, Refusal> {
        let read = self.entries.iter().map(|entry| entry.quota.read()).collect::<Result<_, _>>();
        let charges = charge(read.map_err(Refusal::Unreadable)?, usage)?;
        let encode = |Charge { index, used }| Ok((index, with_usage(&self.entries[index].quota, &used)?));
        let values: Vec<_> = charges.into_iter().map(encode).collect::<Result<_, _>>().map_err(Refusal::Unreadable)?;
        let mut txn = PendingTxn::new();
        self.expect_nothing_newer(&mut txn);
        for (index, value) in values {
            let entry = &mut self.entries[index];
            if !entry.is_charged {
                // The put must not recreate a deleted quota.
                txn.expect(entry.key.clone(), entry.quota.revision);
            }
            txn.put(entry.key.clone(), value.clone());
            (entry.quota, entry.is_charged) = (Stored::new(quotas(), value, 0), true);
        }
        Ok(txn)
    }

    /// Requires that no quota of the namespace has been created or changed, except by the charges of this ledger.
    pub fn expect_nothing_newer(&self, txn: &mut PendingTxn) {
        let (mut first, end) = self.keys.clone();
        for Entry { key, quota, .. } in self.entries.iter().filter(|entry| entry.is_charged) {
            mark::sometimes!("write charged over a charge that is not confirmed yet");
            txn.expect_nothing_newer((first, key.clone()), self.revision);
            txn.expect_value(key.clone(), quota.value().clone());
            first = [&key[..], &[0]].concat().into();
        }
        txn.expect_nothing_newer((first, end), self.revision);
    }
}

/// Returns a quota with another usage in its status, for the store.
fn with_usage(quota: &Stored, used: &List<'_>) -> Result<Bytes, Status> {
    /// Only the status has a field of this name that is an object, and in a string the quotes would be escaped.
    const USED: &[u8] = br#""used":{"#;
    let stored = quota.value();
    let found = memmem::find(&stored[..=quota.json()?.len()], USED).map(|at| at + USED.len() - 1);
    // Neither resources nor quantities contain braces.
    if let Some((from, length)) = found.and_then(|from| Some((from, memchr(b'}', &stored[from..])?))) {
        let mut out = Vec::with_capacity(stored.len() + 16);
        out.extend_from_slice(&stored[..from]);
        write(used, &mut out);
        out.extend_from_slice(&stored[from + length + 1..]);
        return Ok(out.into());
    }
    let mut object = quota.decode()?;
    if let Some(status) = map_at(&mut object, "status") {
        status.insert("used".to_owned(), serde_json::to_value(used).map_err(Status::internal)?);
    }
    Ok(quota.replaced(&object))
}

fn quotas() -> &'static Arc<Resource> {
    resource::of::<ResourceQuota>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::stored::encode;
    use serde_json::json;

    #[test]
    fn only_the_usage_changes_however_the_quota_is_stored() {
        let quota = json!({
            "metadata": {"name": "q", "annotations": {"note": "not this: \"used\":{}", "used": "{}"}},
            "spec": {"hard": {"pods": "3"}},
            "status": {"hard": {"pods": "3"}, "used": {"pods": "1", "cpu": "500m"}},
        });
        let mut expected = quota.clone();
        expected["status"]["used"] = json!({"cpu": "1500m", "pods": "2"});
        let used = serde_json::from_str(r#"{"cpu": "1500m", "pods": "2"}"#).unwrap();
        let usual = encode(quotas(), &quota);
        let spaced = [&usual[..1], &serde_json::to_vec_pretty(&quota).unwrap()].concat().into();
        for stored in [usual, spaced] {
            assert_eq!(with_usage(&Stored::new(quotas(), stored, 7), &used).unwrap(), encode(quotas(), &expected));
        }
    }
}
