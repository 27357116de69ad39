//! Builds a tree that mirrors a part of another store. Its revisions have gaps where other keys have changed.

use super::Tree;
use crate::types::{Event, EventKind, KeyValue};

impl Tree {
    /// Creates a tree that has these keys at `revision`, and no history.
    pub fn from_keys(revision: i64, keys: impl IntoIterator<Item = KeyValue>) -> Self {
        let mut tree = Self::compacted_at(revision);
        keys.into_iter().for_each(|kv| tree.load_base(kv));
        tree
    }

    /// Advances to the later `revision`, which has these events or none.
    pub fn advance(&mut self, revision: i64, events: Vec<Event>) {
        assert!(revision > self.revision, "revision {revision} follows {}", self.revision);
        if !events.is_empty() {
            self.revision = revision - 1;
            let changes = events.into_iter().map(|event| (event.kv, event.kind == EventKind::Delete));
            self.load_changes(revision, changes.collect()).expect("it is the next revision");
        }
        self.revision = revision;
    }
}
