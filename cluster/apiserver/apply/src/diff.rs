//! Finds the paths at which two objects differ, from their text. Equal parts are skipped without being parsed.
//!
//! **Invariant:** the result is that of comparing the parsed objects
//! (`the_diff_of_text_equals_a_naive_diff_of_values`).

use crate::json::{self, Form, MAX_DEPTH, Members};
use crate::label::{self, Items, Label};
use crate::schema::{List, Map, Node, Shape};
use crate::set::Set;
use std::collections::BTreeMap;
use std::mem::discriminant;

/// The differences between two values.
#[derive(Debug, Default)]
pub struct Changes {
    /// Paths that were added or have another value.
    pub written: Set,
    pub removed: Set,
    /// True if one of the written paths existed before.
    pub overwrites: bool,
}

/// Compares two objects in compact JSON.
pub fn diff(root: Node<'_>, old: &[u8], new: &[u8]) -> Changes {
    compare(root, Some(old), Some(new), 0)
}

/// The text of a value, or `None` if it is absent.
type Side<'a> = Option<&'a [u8]>;

fn compare(node: Node<'_>, old: Side<'_>, new: Side<'_>, depth: usize) -> Changes {
    let mut changes = Changes::default();
    if old == new {
        return changes;
    }
    let shape = |side: Side<'_>| side.map(|text| node.shape(Form::of_text(text)));
    let after = shape(new);
    // An untyped value can change its form. Then the old parts count as removed and the new ones as added.
    let before = shape(old).filter(|before| after.is_none_or(|after| discriminant(&after) != discriminant(before)));
    let (old_text, new_text) = (old.unwrap_or_default(), new.unwrap_or_default());
    let either = |has_parts: fn(&[u8]) -> bool| depth < MAX_DEPTH && (has_parts(old_text) || has_parts(new_text));
    for shape in before.into_iter().chain(after) {
        match shape {
            Shape::Map(map) if !map.atomic && either(|text| !Members::of(text).is_empty()) => {
                changes.compare_members(&map, old_text, new_text, depth);
            }
            Shape::List(list) if !list.atomic && either(|text| text.starts_with(b"[") && text != b"[]") => {
                changes.compare_items(&list, old_text, new_text, depth);
            }
            Shape::Scalar(_) | Shape::Map(_) | Shape::List(_) => {
                if old.is_some() && new.is_some() && !json::equal(old_text, new_text, depth) {
                    (changes.written.member, changes.overwrites) = (true, true);
                }
            }
        }
    }
    changes.written.member |= old.is_none();
    changes.removed.member |= new.is_none();
    changes
}

impl Changes {
    fn compare_members(&mut self, map: &Map<'_>, old: &[u8], new: &[u8], depth: usize) {
        json::each_difference(Members::of(old), Members::of(new), |name, old, new| {
            let below = compare(map.member(&json::unescape(name)), old, new, depth + 1);
            self.put(label::escaped_member(name), below);
        });
    }

    fn compare_items(&mut self, list: &List<'_>, old: &[u8], new: &[u8], depth: usize) {
        let items = Items::of(list);
        let mut groups: BTreeMap<Label, [Vec<&[u8]>; 2]> = BTreeMap::new();
        for (side, text) in [old, new].into_iter().enumerate() {
            for item in json::items(text) {
                // An item that cannot be identified has no path, and so no owner.
                if let Ok(label) = items.label_text(item) {
                    groups.entry(label).or_default()[side].push(item);
                }
            }
        }
        for (label, [old, new]) in groups {
            self.put(label, compare_group(list.item, &old, &new, depth + 1));
        }
    }

    fn put(&mut self, label: Label, below: Self) {
        if !below.removed.is_empty() {
            self.removed.put(label.clone(), below.removed);
        }
        self.written.put(label, below.written);
        self.overwrites |= below.overwrites;
    }
}

/// Compares the items that have one label. Duplicates are owned together, as one atomic value.
fn compare_group(node: Node<'_>, old: &[&[u8]], new: &[&[u8]], depth: usize) -> Changes {
    let (old_duplicated, new_duplicated) = (old.len() > 1, new.len() > 1);
    if old_duplicated && new_duplicated {
        let same = old.len() == new.len() && old.iter().zip(new).all(|(old, new)| json::equal(old, new, depth));
        return if same {
            Changes::default()
        } else {
            Changes { written: Set::LEAF, overwrites: true, ..Changes::default() }
        };
    }
    let (old, new) = (old.first().filter(|_| !old_duplicated), new.first().filter(|_| !new_duplicated));
    let mut changes = compare(node, old.copied(), new.copied(), depth);
    changes.removed.member |= old_duplicated;
    changes.written.member |= new_duplicated;
    changes
}
