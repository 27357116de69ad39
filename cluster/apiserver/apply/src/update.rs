//! Records ordinary writes: the writer takes over the fields that it changes, and removed fields lose their owners.

use crate::diff::{Changes, diff};
use crate::entries::{self, Entry, Operation, Owner};
use crate::json;
use crate::manager::Writer;
use crate::schema::Schema;
use crate::set::Set;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Maximum number of entries with the operation Update, the same as upstream's.
const MAX_UPDATERS: usize = 10;

/// The manager into which the oldest updates are merged.
const ANCIENT: &str = "ancient-changes";

/// A create, an update, or a patch other than an apply.
#[derive(Clone, Copy, Debug)]
pub struct Update<'a> {
    /// The object before the write as compact JSON, or `None` for a create.
    pub old: Option<&'a [u8]>,
    /// The object after the write as compact JSON.
    pub new: &'a [u8],
    /// The stored ownership before the write.
    pub stored: &'a [u8],
    /// The `metadata.managedFields` of the client's object, if it has any. Passing the stored ones is the same as
    /// `None`. Valid entries replace the stored ones. `[{}]` removes them all, and so does `[]` for a built-in kind.
    pub sent: Option<&'a Value>,
    /// The object before and after admission. The writer does not own the fields that admission added.
    pub unowned: Option<(&'a Value, &'a Value)>,
}

/// Records a write and returns the new stored ownership, which is borrowed if it is unchanged.
///
/// An object that exists without managed fields stays without them until the first apply.
pub fn update<'a>(schema: &Schema, writer: &Writer<'_>, update: &Update<'a>) -> Cow<'a, [u8]> {
    let mut entries = entries::decode(update.stored);
    let sent =
        update.sent.filter(|_| writer.subresource.is_empty()).and_then(|sent| replacement(schema, sent, &entries));
    let mut edited = sent.is_some();
    if let Some(sent) = sent {
        entries = sent;
    }
    if update.old.is_none() || !entries.is_empty() {
        let old = update.old.map_or_else(|| schema.empty_object().into(), Cow::Borrowed);
        let mut changes = diff(schema.root(), &old, update.new);
        if let Some((before, after)) = update.unowned {
            changes.written.subtract_subtrees(&written_by_admission(schema, &old, before, after));
        }
        edited |= record(schema, writer, changes, &mut entries);
    }
    if !edited {
        return update.stored.into();
    }
    entries.retain(|entry| !entry.is_empty());
    let stored = entries::encode(cap(entries));
    if stored == update.stored { update.stored.into() } else { stored.into() }
}

/// Returns the entries with which a client replaces the stored ones, if it does.
fn replacement<'a>(schema: &Schema, sent: &'a Value, stored: &[Entry<'_>]) -> Option<Vec<Entry<'a>>> {
    let is_blank = |entry: &Value| entry.as_object().is_some_and(|map| map.values().all(|v| v.is_null() || v == ""));
    match sent.as_array()?.as_slice() {
        // Upstream drops an empty list from the metadata of a custom object before it reads the entries.
        [] => (!schema.is_custom()).then(Vec::new),
        [only] if is_blank(only) => Some(Vec::new()),
        list if entries::are_echoed(stored, list) => None,
        _ => entries::convert(sent).ok(),
    }
}

/// Returns the paths that admission wrote and the client did not.
fn written_by_admission(schema: &Schema, old: &[u8], before: &Value, after: &Value) -> Set {
    if before == after {
        return Set::default();
    }
    let before = json::text(before);
    let mut changes = diff(schema.root(), &before, &json::text(after));
    if changes.overwrites {
        changes.written.subtract(&diff(schema.root(), old, &before).written);
    }
    changes.written
}

/// Gives the written paths to the writer. Returns false if the changes concern no field that can have an owner.
///
/// Only the entries that gain or lose a path are parsed, so a writer that changes its own fields just gets a new time.
pub fn record<'a>(schema: &Schema, writer: &Writer<'a>, changes: Changes, entries: &mut Vec<Entry<'a>>) -> bool {
    let Changes { mut written, mut removed, .. } = changes;
    for set in [&mut written, &mut removed] {
        set.remove_identity();
        if !set.is_empty() {
            set.remove_reset(writer.reset);
        }
    }
    if written.is_empty() && removed.is_empty() {
        return false;
    }
    let owner = writer.owner(Operation::Update);
    let own = entries.iter().position(|entry| entry.owner.identity() == owner.identity());
    for (index, entry) in entries.iter_mut().enumerate() {
        let loses_written = own != Some(index) && written.touches(&entry.fields);
        if loses_written || removed.touches(&entry.fields) {
            let mut set = entry.set();
            set.follow_schema(schema.root());
            set.subtract(&removed);
            set.subtract(&written);
            *entry = Entry::new(entry.owner, &set);
        }
    }
    match own.and_then(|index| entries.get_mut(index)) {
        _ if written.is_empty() => {}
        Some(entry) if written.is_within(&entry.fields) => entry.owner = owner,
        Some(entry) => {
            written.add(entry.set());
            written.follow_schema(schema.root());
            *entry = Entry::new(owner, &written);
        }
        None => entries.push(Entry::new(owner, &written)),
    }
    true
}

/// Merges the oldest updates into one entry per version until few enough are left.
fn cap(mut entries: Vec<Entry<'_>>) -> Vec<Entry<'_>> {
    let is_update = |entry: &Entry<'_>| entry.owner.operation == Operation::Update;
    let mut excess = entries.iter().filter(|entry| is_update(entry)).count().saturating_sub(MAX_UPDATERS);
    if excess == 0 {
        return entries;
    }
    entries.sort_by_key(|entry| (entry.owner.time.unwrap_or(0), entry.owner.identity()));
    let is_ancient =
        |entry: &Entry<'_>| is_update(entry) && entry.owner.manager == ANCIENT && entry.owner.subresource.is_empty();
    let mut ancient: BTreeMap<&str, (Owner<'_>, Set)> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| is_ancient(entry)) {
        ancient.insert(entry.owner.api_version, (entry.owner, entry.set()));
    }
    // The oldest update of a version is merged only together with a second one: alone it would save no entry.
    let mut oldest: BTreeMap<&str, Option<Entry<'_>>> = BTreeMap::new();
    let mut kept = Vec::new();
    for entry in entries {
        let version = entry.owner.api_version;
        if is_ancient(&entry) {
            oldest.entry(version).or_default();
        } else if excess == 0 || !is_update(&entry) {
            kept.push(entry);
        } else if let Some(first) = oldest.get_mut(version) {
            let merged = Owner { manager: ANCIENT, subresource: "", ..entry.owner };
            let start = || (merged, first.take().map(|first| first.set()).unwrap_or_default());
            let (owner, set) = ancient.entry(version).or_insert_with(start);
            *owner = merged;
            set.add(entry.set());
            excess -= 1;
        } else {
            oldest.insert(version, Some(entry));
        }
    }
    kept.extend(oldest.into_values().flatten());
    kept.extend(ancient.into_values().map(|(owner, set)| Entry::new(owner, &set)));
    kept
}
