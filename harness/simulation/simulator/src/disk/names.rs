//! The entries of a simulated directory: the cached ones, the durable ones, and the pending changes. Has no side
//! effects.
//!
//! A power loss keeps any of the changes since the last sync. Only changes of the same name keep their order.

use super::Lies;
use rt::random::Random;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Probability that an unsynced change survives, in thousandths. It is above half, so that sequences survive too.
const SURVIVAL_PERMILLE: u32 = 650;

/// Number of changes that a directory had when a sync began.
#[derive(Clone, Copy, Debug)]
pub(super) struct NamesPoint(u64);

/// Names and the nodes that they refer to.
pub(super) struct Names<T> {
    cached: BTreeMap<String, T>,
    durable: BTreeMap<String, T>,
    /// Changes that are not durable yet, numbered consecutively up to `next - 1`.
    pending: VecDeque<Change<T>>,
    next: u64,
}

enum Change<T> {
    Put { name: String, node: T },
    Rename { from: String, to: String },
    Remove { name: String },
}

impl<T> Default for Names<T> {
    fn default() -> Self {
        Names { cached: BTreeMap::new(), durable: BTreeMap::new(), pending: VecDeque::new(), next: 0 }
    }
}

impl<T: Clone> Names<T> {
    pub(super) fn get(&self, name: &str) -> Option<&T> {
        self.cached.get(name)
    }

    /// Returns the names in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &T)> {
        self.cached.iter()
    }

    pub(super) fn put(&mut self, name: &str, node: T) {
        self.change(Change::Put { name: name.to_owned(), node });
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) {
        self.change(Change::Rename { from: from.to_owned(), to: to.to_owned() });
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.change(Change::Remove { name: name.to_owned() });
    }

    fn change(&mut self, change: Change<T>) {
        change.apply(&mut self.cached);
        self.pending.push_back(change);
        self.next += 1;
    }

    /// Returns the point up to which a sync that begins now covers changes.
    pub(super) fn sync_point(&self) -> NamesPoint {
        NamesPoint(self.next)
    }

    /// Makes the changes before `point` durable, after a successful sync. After a failed sync they stay pending, as in
    /// a journal.
    pub(super) fn synced(&mut self, point: NamesPoint) {
        // The directory may have been replaced during the sync.
        let uncovered = self.next.saturating_sub(point.0) as usize;
        for _ in uncovered..self.pending.len() {
            if let Some(change) = self.pending.pop_front() {
                change.apply(&mut self.durable);
            }
        }
    }

    /// Discards the cache. A random part of the unsynced changes becomes durable.
    pub(super) fn power_loss(&mut self, random: &mut Random, lies: &Lies) {
        let mut lost = BTreeSet::new();
        for change in std::mem::take(&mut self.pending) {
            let is_lucky =
                !lies.synced_names_are_lost && (lies.unsynced_names_survive || random.chance(SURVIVAL_PERMILLE));
            let follows_loss = change.names().iter().any(|name| lost.contains(*name))
                || (lies.names_keep_their_order && !lost.is_empty());
            if is_lucky && !follows_loss {
                change.apply(&mut self.durable);
            } else {
                lost.extend(change.names().map(str::to_owned));
            }
        }
        self.cached = self.durable.clone();
    }
}

impl<T: Clone> Change<T> {
    fn names(&self) -> [&str; 2] {
        match self {
            Change::Put { name, .. } | Change::Remove { name } => [name, name],
            Change::Rename { from, to } => [from, to],
        }
    }

    fn apply(&self, names: &mut BTreeMap<String, T>) {
        match self {
            Change::Put { name, node } => {
                names.insert(name.clone(), node.clone());
            }
            Change::Rename { from, to } => {
                if let Some(node) = names.remove(from) {
                    names.insert(to.clone(), node);
                }
            }
            Change::Remove { name } => {
                names.remove(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all states that a power loss can leave after `steps`. "+a" adds, "-a" removes, "a>b" renames, "s" syncs.
    fn after_power_loss(steps: &[&str]) -> Vec<String> {
        let mut found = Vec::new();
        for seed in 0..100 {
            let mut names = Names::default();
            for step in steps {
                match (step.strip_prefix('+'), step.strip_prefix('-'), step.split_once('>')) {
                    (Some(name), ..) => names.put(name, ()),
                    (_, Some(name), _) => names.remove(name),
                    (.., Some((from, to))) => names.rename(from, to),
                    _ => names.synced(names.sync_point()),
                }
            }
            names.power_loss(&mut Random::from_seed(seed), &Lies::NONE);
            found.push(names.iter().map(|(name, ())| name.as_str()).collect::<Vec<_>>().join(" "));
        }
        found.sort();
        found.dedup();
        found
    }

    #[test]
    fn power_loss_keeps_any_changes_but_those_of_one_name_in_order() {
        assert_eq!(after_power_loss(&["+a", "+b", "s"]), ["a b"]);
        assert_eq!(after_power_loss(&["+a", "+b"]), ["", "a", "a b", "b"]);
        assert_eq!(after_power_loss(&["+a", "s", "a>b", "+c"]), ["a", "a c", "b", "b c"]);
        assert_eq!(after_power_loss(&["+a", "a>b", "+a"]), ["", "a", "a b", "b"]);
        assert_eq!(after_power_loss(&["+a", "+b", "s", "a>b"]), ["a b", "b"]);
        assert_eq!(after_power_loss(&["+a", "s", "-a", "s"]), [""]);
    }

    #[test]
    fn a_sync_does_not_cover_later_changes() {
        let mut names = Names::default();
        names.put("a", ());
        let point = names.sync_point();
        names.put("b", ());
        names.synced(point);
        assert_eq!(names.durable.keys().collect::<Vec<_>>(), ["a"]);
        names.synced(point);
        assert_eq!(names.pending.len(), 1);
    }
}
