//! Reads compact JSON in place, as slices of its text.
//!
//! The input is the output of serde_json: no white space, and one encoding for each string. Anything else gives
//! meaningless results, but never a panic or an endless loop.

use api::scanner::Scanner;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Maximum depth of recursion. It exceeds the depth of any object that the API accepts.
pub const MAX_DEPTH: usize = api::schema::MAX_DEPTH + 4;

/// The kind of a JSON value, as far as merging is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Null,
    Scalar,
    List,
    Map,
}

impl Form {
    /// Returns the form of compact JSON text.
    pub fn of_text(text: &[u8]) -> Self {
        match text.first() {
            Some(b'{') => Self::Map,
            Some(b'[') => Self::List,
            Some(b'n') | None => Self::Null,
            Some(_) => Self::Scalar,
        }
    }

    /// Returns the form of a parsed value.
    pub fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(_) | Value::Number(_) | Value::String(_) => Self::Scalar,
            Value::Array(_) => Self::List,
            Value::Object(_) => Self::Map,
        }
    }
}

/// An iterator over the names and values of an object. Names are still escaped, but have no quotes.
#[derive(Clone, Copy)]
pub struct Members<'a>(&'a [u8]);

impl<'a> Members<'a> {
    /// Returns the members of a value; none if it is not an object.
    pub fn of(text: &'a [u8]) -> Self {
        Self(text.strip_prefix(b"{").unwrap_or_default())
    }

    /// Returns true if no members remain.
    pub fn is_empty(&self) -> bool {
        self.0.first() != Some(&b'"')
    }
}

impl<'a> Iterator for Members<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_empty() {
            return None;
        }
        let (name, rest) = split(std::mem::take(&mut self.0))?;
        let (value, rest) = split(rest)?;
        self.0 = rest;
        Some((name.get(1..name.len() - 1)?, value))
    }
}

/// Returns the items of a value; none if it is not a list.
pub fn items(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = text.strip_prefix(b"[").unwrap_or_default();
    std::iter::from_fn(move || {
        let (item, after) = split(rest)?;
        rest = after;
        Some(item)
    })
}

/// Returns the key or value that `text` begins with, and the text after its delimiter.
fn split(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut scanner = Scanner(text);
    let value = scanner.value().ok()?;
    Some((value, scanner.0.get(1..)?))
}

/// Calls `visit` with the name and both values of each member whose text differs between two objects.
pub fn each_difference<'a>(
    mut old: Members<'a>,
    mut new: Members<'a>,
    mut visit: impl FnMut(&'a [u8], Option<&'a [u8]>, Option<&'a [u8]>),
) {
    // While the names match, an equal member is scanned on one side only, and an equal tail not at all.
    while !old.is_empty() && !new.is_empty() {
        if old.0 == new.0 {
            return;
        }
        let (mut old_rest, mut new_rest) = (old, new);
        let Some((name, before)) = old_rest.next() else { return };
        if let Some(rest) = new.0.strip_prefix(&old.0[..old.0.len() - old_rest.0.len()]) {
            (old, new) = (old_rest, Members(rest));
            continue;
        }
        let Some((_, after)) = new_rest.next().filter(|(other, _)| *other == name) else { break };
        if before != after {
            visit(name, Some(before), Some(after));
        }
        (old, new) = (old_rest, new_rest);
    }
    let mut unmatched: BTreeMap<&[u8], &[u8]> = old.collect();
    for (name, after) in new {
        let before = unmatched.remove(name);
        if before != Some(after) {
            visit(name, before, Some(after));
        }
    }
    for (name, before) in unmatched {
        visit(name, Some(before), None);
    }
}

/// Returns true if two values are equal, ignoring the order of members and the notation of numbers.
pub fn equal(a: &[u8], b: &[u8], depth: usize) -> bool {
    if a == b || depth > MAX_DEPTH {
        return a == b;
    }
    match (Form::of_text(a), Form::of_text(b)) {
        (Form::Map, Form::Map) => {
            let mut same = true;
            each_difference(Members::of(a), Members::of(b), |_, a, b| {
                same = same && a.zip(b).is_some_and(|(a, b)| equal(a, b, depth + 1));
            });
            same
        }
        (Form::List, Form::List) => {
            let mut others = items(b);
            items(a).all(|a| others.next().is_some_and(|b| equal(a, b, depth + 1))) && others.next().is_none()
        }
        (Form::Scalar, Form::Scalar) => without_zero_fraction(a) == without_zero_fraction(b),
        _ => false,
    }
}

/// Turns `1.0` into `1`, which is the same number to upstream.
pub fn without_zero_fraction(scalar: &[u8]) -> &[u8] {
    scalar.strip_suffix(b".0").unwrap_or(scalar)
}

/// Unescapes the content of a JSON string.
pub fn unescape(text: &[u8]) -> Cow<'_, str> {
    if text.contains(&b'\\') {
        Cow::Owned(serde_json::from_slice(&[b"\"", text, b"\""].concat()).unwrap_or_default())
    } else {
        Cow::Borrowed(str::from_utf8(text).unwrap_or_default())
    }
}

/// Appends a string with its quotes.
pub fn write_string(string: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, string).expect("writing to memory cannot fail");
}

/// Returns the compact text of a value.
pub fn text(value: &Value) -> Vec<u8> {
    serde_json::to_vec(value).expect("a value has a form in JSON")
}
