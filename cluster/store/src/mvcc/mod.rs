//! All keys at all revisions that are not compacted, as an immutable tree. A clone costs a few reference counts and
//! keeps its revision readable for as long as it lives.
//!
//! ```text
//! keys: key ─▶ latest version          log: revision ─▶ its changes, each with the previous version
//!
//! "a" ─▶ put@9 ──────────────────────▶ 9: [a: put@9, before ─▶ put@4]
//!                                      7: [b: removed@7, before ─▶ put@5]
//! "b" ─▶ removed@7 ──────────────────▶ …
//! ```
//!
//! A read of the latest state uses `keys`. A read at revision r starts from a key's latest version and goes back
//! through the changes in `log` to the newest version that is not newer than r. A watch iterates over `log`. After
//! compaction at c, `log` holds the revisions from c on, and `keys` no longer contains keys that were removed by then.
//! Older versions that a change after c replaced are kept by that change.
//!
//! **Invariant:** the revision increases by exactly one with each transaction that changes something
//! (`revisions_rise_by_one_per_effective_transaction` in `tests`, C4).
//! **Invariant:** every read and every watch from the compacted revision on returns the same before and after
//! compaction (`agrees_with_a_list_of_all_versions`).
//! **Invariant:** `hash`, `bytes` and `len` equal the result of a full count (`agrees_with_a_list_of_all_versions`).

mod mirror;
mod span;
#[cfg(test)]
mod tests;
mod version;
mod writer;

pub use span::{Span, TO_THE_END};
pub use version::{Change, Version, mix};
pub use writer::Writer;

use crate::types::{KeyValue, RangeRequest, RangeResponse, RefusedKind};
use bytes::Bytes;
use imbl::OrdMap;
use std::sync::Arc;

/// Revision of an empty store, as in etcd.
pub const FIRST_REVISION: i64 = 1;

/// All keys at all revisions that are not compacted. A clone is a cheap, immutable snapshot.
#[derive(Clone, Debug)]
pub struct Tree {
    keys: OrdMap<Bytes, Arc<Version>>,
    log: OrdMap<i64, Arc<[Change]>>,
    revision: i64,
    compacted: i64,
    len: u64,
    bytes: u64,
    /// The part of `bytes` that the latest versions of existing keys take.
    live_bytes: u64,
    hash: u64,
}

impl Default for Tree {
    fn default() -> Self {
        Self::new()
    }
}

impl Tree {
    /// Creates an empty tree.
    pub fn new() -> Self {
        Self {
            keys: OrdMap::new(),
            log: OrdMap::new(),
            revision: FIRST_REVISION,
            compacted: 0,
            len: 0,
            bytes: 0,
            live_bytes: 0,
            hash: 0,
        }
    }

    /// Returns the latest revision.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the oldest readable revision; 0 before the first compaction.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Returns the number of keys that exist.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns whether no key exists.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the approximate size in bytes: keys and values of all versions, including history, and the overhead of
    /// each.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the part of [`Self::bytes`] that a compaction at the latest revision would free.
    pub fn history_bytes(&self) -> u64 {
        self.bytes - self.live_bytes
    }

    /// Returns a hash of all existing keys with their values, revisions, versions and leases. Equal states have equal
    /// hashes, regardless of their history.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the latest state of a key, if it exists.
    pub fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.keys.get(key).filter(|version| !version.removed).map(|version| &version.kv)
    }

    /// Returns every key of `span` that exists now, in order.
    pub fn latest<'a>(&'a self, span: &'a Span) -> impl Iterator<Item = &'a Arc<Version>> {
        self.slots(span).filter(|version| !version.removed)
    }

    /// Returns every key of `span` that existed at `revision`, in order; 0 means the latest.
    ///
    /// # Errors
    /// [`RefusedKind::Compacted`] and [`RefusedKind::FutureRevision`].
    pub fn at<'a>(&'a self, span: &'a Span, revision: i64) -> Result<impl Iterator<Item = &'a KeyValue>, RefusedKind> {
        self.check_revision(revision)?;
        let historical = revision > 0 && revision < self.revision;
        let versions = self
            .slots(span)
            .filter_map(move |latest| if historical { self.as_of(latest, revision) } else { Some(latest) });
        Ok(versions.filter(|version| !version.removed).map(|version| &version.kv))
    }

    /// Serves a read. The header contains the latest revision, whichever revision was read.
    ///
    /// # Errors
    /// [`RefusedKind::Compacted`] and [`RefusedKind::FutureRevision`].
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, RefusedKind> {
        let span = Span::new(request.key.clone(), request.range_end.clone());
        let mut response = RangeResponse::default();
        response.header.revision = self.revision;
        let limit = if request.limit > 0 { request.limit } else { i64::MAX };
        for kv in self.at(&span, request.revision)? {
            response.count += 1;
            if request.count_only {
                continue;
            }
            if response.count > limit {
                response.more = true;
                continue;
            }
            let mut kv = kv.clone();
            if request.keys_only {
                kv.value = Bytes::new();
            }
            response.kvs.push(kv);
        }
        Ok(response)
    }

    /// Checks that a read at `revision` can be served; 0 means the latest.
    ///
    /// # Errors
    /// [`RefusedKind::Compacted`] and [`RefusedKind::FutureRevision`].
    pub fn check_revision(&self, revision: i64) -> Result<(), RefusedKind> {
        if revision > self.revision {
            Err(RefusedKind::FutureRevision)
        } else if revision > 0 && revision < self.compacted {
            Err(RefusedKind::Compacted(self.compacted))
        } else {
            Ok(())
        }
    }

    /// Returns the revisions from `from` on that are not compacted, each with its changes in the order of its
    /// transaction.
    pub fn changes(&self, from: i64) -> impl Iterator<Item = (i64, &[Change])> {
        self.log.range::<_, i64>(from..).map(|(revision, changes)| (*revision, &changes[..]))
    }

    /// Begins a transaction. Its changes are visible at once; [`Writer::finish`] gives them their revision.
    pub fn write(&mut self) -> Writer<'_> {
        Writer::new(self)
    }

    /// Discards every version that was overwritten or removed by `revision`, and the changes before it.
    ///
    /// # Errors
    /// [`RefusedKind::Compacted`] if `revision` is compacted already; [`RefusedKind::FutureRevision`].
    pub fn compact(&mut self, revision: i64) -> Result<(), RefusedKind> {
        if revision <= self.compacted {
            return Err(RefusedKind::Compacted(self.compacted));
        }
        if revision > self.revision {
            return Err(RefusedKind::FutureRevision);
        }
        let until_now = self.compacted;
        let passed: Vec<(i64, Arc<[Change]>)> =
            self.log.range::<_, i64>(..=revision).map(|(at, changes)| (*at, changes.clone())).collect();
        for (at, changes) in &passed {
            for change in changes.iter() {
                if let Some(before) = change.before.as_ref().filter(|before| !before.removed) {
                    self.bytes -= before.bytes();
                }
                if change.version.removed && *at > until_now {
                    self.forget_removed(&change.version);
                }
            }
            if *at < revision {
                self.log.remove(at);
            }
        }
        if let Some((at, changes)) = passed.last().filter(|(at, _)| *at == revision) {
            // The versions before this revision are compacted. A watch that starts here still sees its changes.
            let alone = changes.iter().map(|change| Change { version: change.version.clone(), before: None });
            self.log.insert(*at, alone.collect());
        }
        self.compacted = revision;
        Ok(())
    }

    /// Continues at the later `revision`, without any history.
    pub(crate) fn skip_to(&mut self, revision: i64) {
        self.revision = revision;
        self.compact(revision).expect("the new revision is the latest, and not compacted");
    }

    /// Computes the number and the hash of the keys from their content, and compares them with the running totals.
    pub(crate) fn verify(&self) -> Result<(), &'static str> {
        let (mut len, mut hash) = (0, 0_u64);
        for Version { kv, .. } in self.keys.values().map(Arc::as_ref).filter(|version| !version.removed) {
            if !(kv.create_revision..=self.revision).contains(&kv.mod_revision) {
                return Err("a key was changed before its creation or after the latest revision");
            }
            (len, hash) = (len + 1, hash.wrapping_add(version::hash(kv)));
        }
        if (len, hash) == (self.len, self.hash) { Ok(()) } else { Err("the keys do not match their count or hash") }
    }

    /// Returns the latest version of every key of `span`, in order, including removed keys.
    fn slots<'a>(&'a self, span: &'a Span) -> impl Iterator<Item = &'a Arc<Version>> {
        // Looking up one key is faster than opening a range, and it is the most common read.
        let (only, range) = match span {
            Span::Key(key) => (self.keys.get(&key[..]), None),
            Span::Between(..) | Span::From(_) | Span::Nothing => (None, span.bounds()),
        };
        let range = range.map(|bounds| self.keys.range::<_, [u8]>(bounds));
        only.into_iter().chain(range.into_iter().flatten().map(|(_, version)| version))
    }

    /// Returns the version at `revision`, which is not compacted, of the key whose latest version is `latest`.
    fn as_of<'a>(&'a self, latest: &'a Arc<Version>, revision: i64) -> Option<&'a Arc<Version>> {
        let mut version = latest;
        while version.kv.mod_revision > revision {
            let changes = self.log.get(&version.kv.mod_revision)?;
            version = changes[version.place as usize].before.as_ref()?;
        }
        Some(version)
    }

    /// Drops the last version of a removed key, unless the key exists again.
    fn forget_removed(&mut self, removed: &Arc<Version>) {
        self.bytes -= removed.bytes();
        let latest = self.keys.get(&removed.kv.key[..]);
        if latest.is_some_and(|latest| latest.kv.mod_revision == removed.kv.mod_revision) {
            self.keys.remove(&removed.kv.key[..]);
        }
    }
}

/// Converts a pinned tree to a list, from which an equal tree can be built, and back.
impl Tree {
    /// Returns the state at the compacted revision, to which [`Self::changes`] from there on apply.
    pub(crate) fn base(&self) -> impl Iterator<Item = &KeyValue> {
        let revision = self.compacted;
        let versions = self.keys.values().filter_map(move |latest| self.as_of(latest, revision));
        versions.filter(|version| !version.removed).map(|version| &version.kv)
    }

    /// Creates an empty tree, compacted at `compacted`, to load a base and then changes into.
    pub(crate) fn compacted_at(compacted: i64) -> Self {
        Self { revision: compacted.max(FIRST_REVISION), compacted, ..Self::new() }
    }

    /// Loads one key of the base.
    pub(crate) fn load_base(&mut self, kv: KeyValue) {
        let version = Version::put(kv, 0);
        self.bytes += version.bytes();
        self.set_latest(&version);
    }

    /// Loads the changes of the next revision, each with a flag that is true for a removal. The changes of the
    /// compacted revision come first.
    ///
    /// # Errors
    /// A description of the problem: `revision` is not the next one.
    pub(crate) fn load_changes(&mut self, revision: i64, changes: Vec<(KeyValue, bool)>) -> Result<(), String> {
        let first = self.log.is_empty() && revision == self.compacted;
        if !first && revision != self.revision + 1 {
            return Err(format!("revision {revision} follows {}", self.revision));
        }
        let mut loaded = Vec::with_capacity(changes.len());
        for (place, (kv, removed)) in (0..).zip(changes) {
            let version = if removed { Version::removed(kv, place) } else { Version::put(kv, place) };
            let mut before = None;
            if first {
                // The base already reflects this change.
                if !removed {
                    self.keys.insert(version.kv.key.clone(), version.clone());
                }
            } else {
                self.bytes += version.bytes();
                before = self.set_latest(&version);
            }
            loaded.push(Change { version, before });
        }
        self.log.insert(revision, loaded.into());
        self.revision = revision;
        Ok(())
    }

    /// Makes `version` the latest of its key, and updates `len`, `live_bytes` and `hash`. Returns the previous version.
    fn set_latest(&mut self, version: &Arc<Version>) -> Option<Arc<Version>> {
        let before = match self.keys.get_mut(&version.kv.key[..]) {
            Some(latest) => Some(std::mem::replace(latest, version.clone())),
            None => {
                self.keys.insert(version.kv.key.clone(), version.clone());
                None
            }
        };
        let existed = before.as_ref().is_some_and(|before| !before.removed);
        self.len = self.len + u64::from(!version.removed) - u64::from(existed);
        let live = |version: &Arc<Version>| if version.removed { 0 } else { version.bytes() };
        self.live_bytes = self.live_bytes + live(version) - before.as_ref().map_or(0, live);
        self.hash = self.hash.wrapping_add(version.hash).wrapping_sub(before.as_ref().map_or(0, |before| before.hash));
        before
    }
}
