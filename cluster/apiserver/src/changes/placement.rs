//! The pods of each node, so that an agent's list does not read the pods of all others.
//!
//! The index catches up with the store when it is asked, so writes do not pay for it.

use crate::storage::keys;
use crate::storage::store::Store;
use crate::storage::stored::Stored;
use api::ObjectExt;
use api::core::v1::Pod;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use store::mvcc::{Span, Tree, Version};

/// The field by which agents select their pods.
pub const NODE_FIELD: &str = "spec.nodeName";

/// The keys of the pods that have a node, as of one revision.
#[derive(Debug, Default)]
pub struct Placement {
    revision: i64,
    nodes: BTreeMap<Bytes, Bytes>,
    /// Each node with each of its keys.
    keys: BTreeSet<(Bytes, Bytes)>,
}

impl Placement {
    /// Returns the keys of a node's pods at `revision`, and of everything that has changed since. Returns `None` if the
    /// store cannot tell those changes.
    pub fn candidates(&mut self, store: &dyn Store, node: &str, revision: i64) -> Option<BTreeSet<Bytes>> {
        let tree = store.latest();
        if !(tree.compacted()..=tree.revision()).contains(&revision) {
            return None;
        }
        self.advance(&tree);
        let node = Bytes::from(node.to_owned());
        let here = self.keys.range((node.clone(), Bytes::new())..).take_while(|(other, _)| *other == node);
        let changed = tree.changes(revision + 1).flat_map(|(_, changes)| changes).map(|it| &it.version.kv.key);
        Some(here.map(|(_, key)| key).chain(changed).cloned().collect())
    }

    fn advance(&mut self, tree: &Tree) {
        let (first, end) = keys::collection(Pod::resource(), "");
        let pods = Span::new(first, end);
        if self.revision > 0 && (tree.compacted()..=tree.revision()).contains(&self.revision) {
            let changes = tree.changes(self.revision + 1).flat_map(|(_, changes)| changes);
            changes.filter(|it| pods.contains(&it.version.kv.key)).for_each(|it| self.apply(&it.version));
        } else {
            *self = Self::default();
            tree.latest(&pods).for_each(|version| self.apply(version));
        }
        self.revision = tree.revision();
    }

    fn apply(&mut self, version: &Version) {
        // A copy, because the key may share its buffer with the value.
        let key = Bytes::copy_from_slice(&version.kv.key);
        if let Some(node) = self.nodes.remove(&key) {
            self.keys.remove(&(node, key.clone()));
        }
        if !version.removed
            && let Ok(pod) = Stored::of(Pod::resource(), &version.kv).pick(&[NODE_FIELD])
            && let Some(node) = pod["spec"]["nodeName"].as_str()
        {
            let node = Bytes::from(node.to_owned());
            self.keys.insert((node.clone(), key.clone()));
            self.nodes.insert(key, node);
        }
    }
}
