//! Sets of paths, as trees in memory and as the text of FieldsV1.
//!
//! **Invariant:** no node below the root is empty, so equal sets have equal text (`ownership_survives_a_round_trip`).

use crate::json::{self, Form, MAX_DEPTH, Members};
use crate::label::{self, Label};
use crate::schema::{Node, Shape};
use serde_json::Value;
use std::collections::BTreeMap;

/// Fields of the metadata that have no owner.
const UNOWNED_METADATA: [&[u8]; 9] = [
    b"f:clusterName",
    b"f:creationTimestamp",
    b"f:generation",
    b"f:managedFields",
    b"f:name",
    b"f:namespace",
    b"f:resourceVersion",
    b"f:selfLink",
    b"f:uid",
];

/// A set of paths that begin at one value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Set {
    /// True if the value itself is in the set.
    pub member: bool,
    pub children: BTreeMap<Label, Set>,
}

impl Set {
    /// The set of only the value itself.
    pub const LEAF: Self = Self { member: true, children: BTreeMap::new() };

    /// Returns the set of one path through maps.
    pub fn of_path<'a>(names: impl DoubleEndedIterator<Item = &'a str>) -> Self {
        names.rfold(Self::LEAF, |below, name| Self { member: false, children: [(label::member(name), below)].into() })
    }

    /// Returns true if the set has no members.
    pub fn is_empty(&self) -> bool {
        !self.member && self.children.is_empty()
    }

    /// Sets the paths below a label, unless there are none.
    pub fn put(&mut self, label: Label, below: Self) {
        if !below.is_empty() {
            self.children.insert(label, below);
        }
    }

    /// Adds the members of `other`.
    pub fn add(&mut self, other: Self) {
        self.member |= other.member;
        if self.children.is_empty() {
            self.children = other.children;
            return;
        }
        for (label, below) in other.children {
            self.children.entry(label).or_default().add(below);
        }
    }

    /// Removes the members of `other`, and keeps what is below them.
    pub fn subtract(&mut self, other: &Self) {
        self.member &= !other.member;
        self.edit_shared(other, Self::subtract);
    }

    /// Removes the members of `other` and everything below them.
    pub fn subtract_subtrees(&mut self, other: &Self) {
        if other.member { *self = Self::default() } else { self.edit_shared(other, Self::subtract_subtrees) }
    }

    fn edit_shared(&mut self, other: &Self, edit: fn(&mut Self, &Self)) {
        self.children.retain(|label, below| {
            if let Some(other) = other.children.get(label) {
                edit(below, other);
            }
            !below.is_empty()
        });
    }

    /// Returns the members of both sets.
    pub fn intersection(&self, other: &Self) -> Self {
        let mut both = Self { member: self.member && other.member, ..Self::default() };
        for (label, below) in &self.children {
            if let Some(other) = other.children.get(label) {
                both.put(label.clone(), below.intersection(other));
            }
        }
        both
    }

    /// Removes the paths, written with dots, of fields that a write cannot change.
    pub fn remove_reset(&mut self, reset: &[&str]) {
        for path in reset {
            self.subtract_subtrees(&Self::of_path(path.split('.')));
        }
    }

    /// Removes the fields that identify an object or that the server maintains.
    pub fn remove_identity(&mut self) {
        self.member = false;
        self.children.retain(|label, below| match label.as_slice() {
            b"f:apiVersion" | b"f:kind" => false,
            b"f:metadata" => {
                below.member = false;
                below.children.retain(|label, _| !UNOWNED_METADATA.contains(&label.as_slice()));
                !below.is_empty()
            }
            _ => true,
        });
    }

    /// Turns the ownership of parts into that of the whole where the schema has since made a value atomic.
    pub fn follow_schema(&mut self, node: Node<'_>) {
        let Some(first) = self.children.keys().next() else { return };
        match node.shape(if first.starts_with(b"f:") { Form::Map } else { Form::List }) {
            Shape::Scalar(_) => {}
            Shape::Map(map) if !map.atomic => {
                for (label, below) in &mut self.children {
                    below.follow_schema(map.member(&label::member_name(label).unwrap_or_default()));
                }
            }
            Shape::List(list) if !list.atomic => {
                self.children.values_mut().for_each(|below| below.follow_schema(list.item));
            }
            Shape::Map(_) | Shape::List(_) => *self = Self::LEAF,
        }
    }

    /// Calls `visit` with each path as messages show it. On each level, members come before the paths below them.
    pub fn each_path(&self, prefix: &mut String, visit: &mut dyn FnMut(&str)) {
        let steps: Vec<_> = self.ordered().into_iter().map(|(label, below)| (label::display(label), below)).collect();
        let length = prefix.len();
        for (step, _) in steps.iter().filter(|(_, below)| below.member) {
            prefix.push_str(step);
            visit(prefix);
            prefix.truncate(length);
        }
        for (step, below) in &steps {
            prefix.push_str(step);
            below.each_path(prefix, visit);
            prefix.truncate(length);
        }
    }

    /// Returns the children in upstream's order.
    fn ordered(&self) -> Vec<(&Label, &Self)> {
        let mut children: Vec<_> = self.children.iter().collect();
        if children.len() > 1 && children.iter().all(|(label, _)| !label.starts_with(b"f:")) {
            children.sort_by_cached_key(|(label, _)| label::sort_key(label));
        }
        children
    }

    /// Returns the set as FieldsV1.
    pub fn to_text(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(512);
        self.write(&mut out);
        out
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        if self.member && !self.children.is_empty() {
            out.extend_from_slice(b"\".\":{},");
        }
        for (index, (label, below)) in self.ordered().into_iter().enumerate() {
            out.extend_from_slice(if index == 0 { b"\"" } else { b",\"" });
            out.extend_from_slice(label);
            out.extend_from_slice(b"\":");
            below.write(out);
        }
        out.push(b'}');
    }

    /// Reads the result of [`Self::to_text`].
    pub fn from_text(text: &[u8]) -> Self {
        Self { member: false, ..Self::read(text, 0) }
    }

    fn read(text: &[u8], depth: usize) -> Self {
        let mut set = Self { member: is_member(text), ..Self::default() };
        if depth < MAX_DEPTH {
            for (label, below) in Members::of(text).filter(|(label, _)| *label != b".") {
                set.put(label.to_vec(), Self::read(below, depth + 1));
            }
        }
        set
    }

    /// Converts a client's FieldsV1.
    pub fn from_value(fields: &Value) -> Result<Self, String> {
        Ok(Self { member: false, ..Self::convert(fields, 0)? })
    }

    fn convert(fields: &Value, depth: usize) -> Result<Self, String> {
        if depth >= MAX_DEPTH || !(fields.is_object() || fields.is_null()) {
            return Err("fieldsV1 must consist of objects".to_owned());
        }
        let mut set = Self::default();
        for (key, below) in fields.as_object().into_iter().flatten() {
            if key == "." {
                set.member = true;
            } else if let Some(label) = label::parse(key)? {
                set.children.entry(label).or_default().add(Self::convert(below, depth + 1)?);
            }
        }
        set.member |= set.children.is_empty();
        Ok(set)
    }

    /// Returns true if FieldsV1 text has a member of this set, or a path below one.
    pub fn touches(&self, text: &[u8]) -> bool {
        self.member
            || (!self.children.is_empty()
                && Members::of(text)
                    .any(|(label, below)| self.children.get(label).is_some_and(|set| set.touches(below))))
    }

    /// Returns true if FieldsV1 text has all members of this set.
    pub fn is_within(&self, text: &[u8]) -> bool {
        let found = Members::of(text)
            .filter(|(label, below)| self.children.get(*label).is_some_and(|set| set.is_within(below)))
            .take(self.children.len());
        (!self.member || is_member(text)) && found.count() == self.children.len()
    }
}

fn is_member(text: &[u8]) -> bool {
    text == b"{}" || text.starts_with(b"{\".\":")
}

/// Returns true if a client's FieldsV1 is exactly the stored text, which saves converting it.
pub fn is_text_of(fields: &Value, text: &[u8], depth: usize) -> bool {
    let Some(map) = fields.as_object().filter(|_| depth <= MAX_DEPTH) else { return false };
    let mut count = 0;
    Members::of(text).all(|(label, below)| {
        count += 1;
        map.get(&*json::unescape(label)).is_some_and(|fields| is_text_of(fields, below, depth + 1))
    }) && count == map.len()
}
