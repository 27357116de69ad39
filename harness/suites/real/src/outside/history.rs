//! The history of a cluster's objects, merged from the lists and watches of all its API servers.
//!
//! Both systems use the revision of their one store as `resourceVersion`, so it orders the changes of all resources.

use crate::clock::SLACK_NS;
use crate::sampler::MAX_SLACK_NS;
use faults::Ns;
use record::{KeyValue, Observation, WatchEvent};
use std::collections::BTreeMap;

/// The revision of each object of a resource, by `namespace/name` or by name.
pub(super) type Versions = BTreeMap<String, i64>;

/// A change of one object.
#[derive(Debug, PartialEq)]
pub(super) struct Change {
    pub(super) key: String,
    /// The object as JSON, or `None` for a deletion.
    pub(super) object: Option<String>,
}

/// The changes of a revision, with the time and the server of its first observation.
struct Revision {
    at_ns: Ns,
    member: u32,
    changes: Vec<Change>,
}

#[derive(Default)]
pub(super) struct History(BTreeMap<i64, Revision>);

impl History {
    /// Adds a change unless it is known. If servers disagree about a revision, both versions stay, so that their
    /// watches violate C74.
    pub(super) fn add(&mut self, at_ns: Ns, member: u32, revision: i64, change: Change) {
        let changes = &mut self.0.entry(revision).or_insert(Revision { at_ns, member, changes: Vec::new() }).changes;
        if !changes.contains(&change) {
            changes.push(change);
        }
    }

    /// Returns the objects whose keys begin with `prefix`, as of a revision.
    pub(super) fn versions(&self, prefix: &str, revision: i64) -> Versions {
        let mut versions = Versions::new();
        for (revision, Revision { changes, .. }) in self.0.range(..=revision) {
            for Change { key, object } in changes {
                let Some(name) = key.strip_prefix(prefix) else { continue };
                match object {
                    Some(_) => versions.insert(name.to_owned(), *revision),
                    None => versions.remove(name),
                };
            }
        }
        versions
    }

    /// Returns the changes in order, and the tolerance for their timestamps. A revision counts as observed as soon as
    /// any later one was. `acknowledged` lists revisions with the times at which clients learned of them; the tolerance
    /// grows with the longest lag of the watches behind those times.
    pub(super) fn observations(mut self, acknowledged: impl Iterator<Item = (i64, Ns)>) -> (Vec<Observation>, Ns) {
        let mut earliest_ns = Ns::MAX;
        for revision in self.0.values_mut().rev() {
            earliest_ns = earliest_ns.min(revision.at_ns);
            revision.at_ns = earliest_ns;
        }
        let delays = acknowledged.filter_map(|(revision, at_ns)| self.0.get(&revision)?.at_ns.checked_sub(at_ns));
        let slack_ns = (SLACK_NS + delays.max().unwrap_or(0)).min(MAX_SLACK_NS);
        let applied = |(revision, Revision { at_ns, member, changes })| {
            let events = changes.into_iter().map(|change| change.event(revision)).collect();
            Observation::Applied { at_ns, member, revision, events }
        };
        (self.0.into_iter().map(applied).collect(), slack_ns)
    }
}

impl Change {
    /// Converts the change. The fields that the API does not show are 0.
    fn event(self, mod_revision: i64) -> WatchEvent {
        let Self { key, object } = self;
        let Some(object) = object else { return WatchEvent::Delete { key, mod_revision } };
        WatchEvent::Put(KeyValue { key, value: object.into(), create_revision: 0, mod_revision, version: 0, lease: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the history of these observations: time, revision, key and object.
    fn history(seen: &[(Ns, i64, &str, Option<&str>)]) -> History {
        let mut history = History::default();
        for &(at_ns, revision, key, object) in seen {
            history.add(at_ns, 0, revision, Change { key: key.to_owned(), object: object.map(str::to_owned) });
        }
        history
    }

    #[test]
    fn a_change_counts_once_unless_servers_disagree() {
        let count = |other| history(&[(1, 5, "/a", Some("x")), (2, 5, "/a", other)]).0[&5].changes.len();
        assert_eq!([Some("x"), Some("y"), None].map(count), [1, 2, 2]);
    }

    #[test]
    fn revisions_order_the_changes_whenever_they_arrive() {
        let history = history(&[(10, 7, "/pods/a", None), (20, 5, "/pods/a", Some("")), (30, 8, "/nodes/b", Some(""))]);
        assert_eq!(history.versions("/pods/", 6), [("a".to_owned(), 5)].into());
        assert_eq!(history.versions("/pods/", 8), Versions::new());
        let (observations, slack_ns) = history.observations([(8, 26), (7, 15)].into_iter());
        assert_eq!(observations.iter().map(Observation::at_ns).collect::<Vec<_>>(), [10, 10, 30]);
        assert_eq!(slack_ns, SLACK_NS + 4);
    }
}
