//! The serial order of a trial: the changes of each revision, as the harness saw them applied, and the state after
//! each.

use faults::Ns;
use record::{Compare, Expect, KeyRange, KeyValue, Observation, Record, WatchEvent};
use std::collections::BTreeMap;

/// Revision of an empty store. The first transaction that changes something creates the next revision.
pub(crate) const FIRST_REVISION: i64 = 1;

/// All revisions seen, in order, with the history of every key.
pub(crate) struct Log<'a> {
    /// The revision with which the cluster began.
    pub(crate) first: i64,
    /// One entry per revision, ascending.
    pub(crate) entries: Vec<Entry<'a>>,
    /// Repeated observations of revisions that `entries` already has.
    pub(crate) repeats: Vec<Entry<'a>>,
    /// Sorted by bytes.
    keys: Vec<&'a str>,
    /// History of each key, at the key's position in `keys`, ascending by revision.
    versions: Vec<Vec<Version<'a>>>,
}

/// The changes of one revision.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) revision: i64,
    /// Time at which the revision was first seen.
    pub(crate) at_ns: Ns,
    /// First member that was seen with the revision.
    pub(crate) member: u32,
    pub(crate) events: &'a [WatchEvent],
}

/// The state of a key from a revision on.
#[derive(Clone, Copy)]
pub(crate) struct Version<'a> {
    pub(crate) revision: i64,
    /// `None` after a deletion.
    pub(crate) kv: Option<&'a KeyValue>,
}

impl Entry<'_> {
    /// Returns whether the orchestrator created this revision. Its keys begin with `/`, unlike those of the store's
    /// test clients. In an etcd, it also shares one key with kube-apiserver.
    pub(crate) fn is_from_orchestrator(&self) -> bool {
        self.events.iter().all(|event| key_of(event).starts_with('/') || key_of(event) == "compact_rev_key")
    }
}

impl<'a> Log<'a> {
    pub(crate) fn new(record: &'a Record) -> Self {
        let mut entries: Vec<Entry<'a>> = Vec::new();
        for observation in &record.observations {
            if let Observation::Applied { at_ns, member, revision, events } = observation {
                entries.push(Entry { revision: *revision, at_ns: *at_ns, member: *member, events });
            }
        }
        entries.sort_by_key(|e| e.revision);
        let mut repeats = Vec::new();
        entries.dedup_by(|later, first| {
            let repeated = later.revision == first.revision;
            if repeated {
                repeats.push(*later);
            }
            repeated
        });
        let (keys, versions) = histories(&entries);
        Self { first: FIRST_REVISION, entries, repeats, keys, versions }
    }

    /// Starts the log at `revision`: drops the entries that led to it, and keeps the keys.
    pub(crate) fn begin_at(&mut self, revision: i64) {
        self.entries.drain(..self.after(revision));
        self.first = revision;
    }

    /// Returns the state of all keys at `revision`, in order.
    pub(crate) fn all_at(&self, revision: i64) -> impl Iterator<Item = &'a KeyValue> {
        self.versions.iter().filter_map(move |versions| version_at(versions, revision)?.kv)
    }

    /// Returns the newest revision seen.
    pub(crate) fn last(&self) -> i64 {
        self.entries.last().map_or(self.first, |e| e.revision)
    }

    /// Returns the position of `revision` in `entries`.
    pub(crate) fn slot(&self, revision: i64) -> Option<usize> {
        self.entries.binary_search_by_key(&revision, |e| e.revision).ok()
    }

    /// Returns the position of the first entry after `revision`.
    pub(crate) fn after(&self, revision: i64) -> usize {
        self.entries.partition_point(|e| e.revision <= revision)
    }

    /// Returns the key's state at `revision`.
    pub(crate) fn at(&self, key: &str, revision: i64) -> Option<&'a KeyValue> {
        self.version_at(key, revision)?.kv
    }

    /// Returns the key's last change up to `revision`, including a deletion.
    pub(crate) fn version_at(&self, key: &str, revision: i64) -> Option<Version<'a>> {
        let position = self.keys.binary_search(&key).ok()?;
        version_at(&self.versions[position], revision)
    }

    /// Returns all versions of the key, in order.
    pub(crate) fn history(&self, key: &str) -> &[Version<'a>] {
        self.position(key).map_or(&[], |position| &self.versions[position])
    }

    /// Returns the state of all keys in `range` at `revision`, in order.
    pub(crate) fn range_at(&self, range: &KeyRange, revision: i64) -> impl Iterator<Item = &'a KeyValue> {
        let positions = self.positions(range);
        self.versions[positions].iter().filter_map(move |versions| version_at(versions, revision)?.kv)
    }

    /// Returns every key in `range` that ever changed, in order, with its position among all keys.
    pub(crate) fn keys_in(&self, range: &KeyRange) -> impl Iterator<Item = (usize, &'a str)> {
        let positions = self.positions(range);
        positions.clone().zip(self.keys[positions].iter().copied())
    }

    /// Returns the number of keys that ever changed.
    pub(crate) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns the key's position among all keys.
    pub(crate) fn position(&self, key: &str) -> Option<usize> {
        self.keys.binary_search(&key).ok()
    }

    /// Returns the keys attached to `lease` at `revision`.
    pub(crate) fn bound_to(&self, lease: i64, revision: i64) -> impl Iterator<Item = &'a str> {
        self.all_at(revision).filter(move |kv| kv.lease == lease).map(|kv| kv.key.as_str())
    }

    /// Returns whether `compare` holds at `revision`. A key that does not exist has revisions 0 and no value.
    pub(crate) fn holds(&self, compare: &Compare, revision: i64) -> bool {
        let kv = self.at(&compare.key, revision);
        match &compare.expect {
            Expect::ModRevision(expected) => kv.map_or(0, |kv| kv.mod_revision) == *expected,
            Expect::CreateRevision(expected) => kv.map_or(0, |kv| kv.create_revision) == *expected,
            Expect::Value(expected) => kv.is_some_and(|kv| kv.value == *expected),
        }
    }

    fn positions(&self, range: &KeyRange) -> std::ops::Range<usize> {
        let from = self.keys.partition_point(|key| *key < range.from.as_str());
        let until = match &range.until {
            Some(until) => self.keys.partition_point(|key| *key < until.as_str()),
            None => from + usize::from(self.keys.get(from) == Some(&range.from.as_str())),
        };
        from..until.max(from)
    }
}

/// Returns the key of an event.
pub(crate) fn key_of(event: &WatchEvent) -> &str {
    match event {
        WatchEvent::Put(kv) => &kv.key,
        WatchEvent::Delete { key, .. } => key,
    }
}

/// Returns the revision of an event.
pub(crate) fn revision_of(event: &WatchEvent) -> i64 {
    match event {
        WatchEvent::Put(kv) => kv.mod_revision,
        WatchEvent::Delete { mod_revision, .. } => *mod_revision,
    }
}

fn histories<'a>(entries: &[Entry<'a>]) -> (Vec<&'a str>, Vec<Vec<Version<'a>>>) {
    let mut histories: BTreeMap<&'a str, Vec<Version<'a>>> = BTreeMap::new();
    for entry in entries {
        for event in entry.events {
            let kv = match event {
                WatchEvent::Put(kv) => Some(kv),
                WatchEvent::Delete { .. } => None,
            };
            let revision = entry.revision;
            histories.entry(key_of(event)).or_default().push(Version { revision, kv });
        }
    }
    histories.into_iter().unzip()
}

fn version_at<'a>(versions: &[Version<'a>], revision: i64) -> Option<Version<'a>> {
    let newer = versions.partition_point(|v| v.revision <= revision);
    Some(versions[newer.checked_sub(1)?])
}
