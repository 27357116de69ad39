//! Names the steps of a path as FieldsV1 does: `f:name` for a member, `k:{"port":80}` for an item with keys, `v:"red"`
//! for a value in a set, and `i:0` for a position, which only clients write.
//!
//! **Invariant:** a step has one canonical form, so labels are compared as bytes
//! (`labels_from_clients_are_normalized`).

use crate::json::{self, Form, Members};
use crate::schema::List;
use api::go;
use serde_json::Value;
use std::borrow::Cow;

/// A step of a path, escaped as it appears between the quotes of a JSON string.
pub type Label = Vec<u8>;

/// Returns the label of a member whose name is escaped already.
pub fn escaped_member(name: &[u8]) -> Label {
    [b"f:", name].concat()
}

/// Returns the label of an object's member: `f:` and its name.
pub fn member(name: &str) -> Label {
    let mut quoted = Vec::with_capacity(name.len() + 2);
    json::write_string(name, &mut quoted);
    escaped_member(&quoted[1..quoted.len() - 1])
}

/// Returns the member name in a label, or `None` for the label of an item.
pub fn member_name(label: &[u8]) -> Option<Cow<'_, str>> {
    label.strip_prefix(b"f:").map(json::unescape)
}

/// Computes labels for the items of one associative list.
pub struct Items<'a> {
    /// The keys, sorted by name, with their defaults.
    keys: Vec<(&'a str, Option<&'a Value>)>,
}

/// The reason why an item has no label.
#[derive(Clone, Copy, Debug)]
pub enum Unidentified {
    /// The list has keys and the item is not a map, or it is a set and the item is not a scalar.
    Form(Form),
    NoKeys,
}

impl<'a> Items<'a> {
    /// Reads the keys of a list, with their defaults, from its schema.
    pub fn of(list: &List<'a>) -> Self {
        let mut keys: Vec<_> = list.keys().into_iter().map(|name| (name, list.default_of(name))).collect();
        keys.sort_by_key(|(name, _)| *name);
        Self { keys }
    }

    /// Returns the label of an item that is given as compact JSON text.
    pub fn label_text(&self, item: &[u8]) -> Result<Label, Unidentified> {
        let key = |name: &str| Members::of(item).find(|(other, _)| json::unescape(other) == name);
        self.label_with(Form::of_text(item), &|| item.into(), &|name| key(name).map(|(_, value)| value.into()))
    }

    /// Returns the label of a parsed item.
    pub fn label(&self, item: &Value) -> Result<Label, Unidentified> {
        let key = |name: &str| item.get(name).map(|value| json::text(value).into());
        self.label_with(Form::of(item), &|| json::text(item).into(), &key)
    }

    fn label_with<'t>(
        &self,
        form: Form,
        whole: &dyn Fn() -> Cow<'t, [u8]>,
        key: &dyn Fn(&str) -> Option<Cow<'t, [u8]>>,
    ) -> Result<Label, Unidentified> {
        match (form, self.keys.is_empty()) {
            (Form::Scalar, true) => Ok(value_label(&whole())),
            (Form::Map, false) => {
                let present = self.keys.iter().filter_map(|&(name, default)| {
                    Some((name, key(name).or_else(|| default.map(|value| json::text(value).into()))?))
                });
                key_label(present).ok_or(Unidentified::NoKeys)
            }
            _ => Err(Unidentified::Form(form)),
        }
    }
}

fn value_label(value: &[u8]) -> Label {
    let mut label = b"v:".to_vec();
    embed(value, &mut label);
    label
}

/// Returns the label for the sorted keys of an item, or `None` if there are none.
fn key_label<'k>(keys: impl Iterator<Item = (&'k str, Cow<'k, [u8]>)>) -> Option<Label> {
    let (mut label, mut quoted) = (Vec::with_capacity(48), Vec::new());
    for (name, value) in keys {
        label.extend_from_slice(if label.is_empty() { b"k:{" } else { b"," });
        quoted.clear();
        json::write_string(name, &mut quoted);
        embed(&quoted, &mut label);
        label.push(b':');
        embed(&value, &mut label);
    }
    if label.is_empty() {
        return None;
    }
    label.push(b'}');
    Some(label)
}

/// Appends JSON as Go encodes it, escaped once more because a label is itself a string.
fn embed(text: &[u8], label: &mut Label) {
    for &byte in json::without_zero_fraction(text) {
        match byte {
            b'"' | b'\\' => label.extend_from_slice(&[b'\\', byte]),
            b'<' => label.extend_from_slice(br"\\u003c"),
            b'>' => label.extend_from_slice(br"\\u003e"),
            b'&' => label.extend_from_slice(br"\\u0026"),
            _ => label.push(byte),
        }
    }
}

/// Converts a key of a client's FieldsV1. Returns `None` for a kind of step that a later version might define.
pub fn parse(key: &str) -> Result<Option<Label>, String> {
    let invalid = || format!("invalid path element {}", go::Quoted(key));
    let (prefix, rest) = key.split_at_checked(2).filter(|(prefix, _)| prefix.ends_with(':')).ok_or_else(invalid)?;
    let value = || serde_json::from_str::<Value>(rest).map_err(|_| invalid());
    Ok(Some(match prefix {
        "f:" => member(rest),
        "v:" => value_label(&json::text(&value()?)),
        "i:" => format!("i:{}", rest.parse::<i64>().map_err(|_| invalid())?).into_bytes(),
        "k:" => {
            let value = value()?;
            let keys = value.as_object().ok_or_else(invalid)?;
            key_label(keys.iter().map(|(name, value)| (name.as_str(), json::text(value).into())))
                .unwrap_or_else(|| b"k:{}".to_vec())
        }
        _ => return Ok(None),
    }))
}

/// Returns a step as messages show it: `.name`, `[port=80,protocol="TCP"]`, `[="red"]` or `[0]`.
pub fn display(label: &[u8]) -> String {
    let label = json::unescape(label);
    let (prefix, rest) = label.split_at_checked(2).unwrap_or_default();
    let value = || serde_json::from_str::<Value>(rest).unwrap_or_default();
    match prefix {
        "f:" => format!(".{rest}"),
        "v:" => format!("[={}]", display_value(&value())),
        "k:" => {
            let value = value();
            let keys =
                value.as_object().into_iter().flatten().map(|(name, value)| format!("{name}={}", display_value(value)));
            format!("[{}]", keys.collect::<Vec<_>>().join(","))
        }
        _ => format!("[{rest}]"),
    }
}

fn display_value(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) | Value::Number(_) => go::Plain(value).to_string(),
        Value::String(string) => go::Quoted(string).to_string(),
        Value::Array(items) => format!("[{}]", items.iter().map(display_value).collect::<Vec<_>>().join(",")),
        Value::Object(map) => map.iter().map(|(name, value)| format!("{name}={}", display_value(value))).collect(),
    }
}

/// Returns bytes that sort as upstream sorts the labels of items: strings before their extensions, and natural numbers
/// by their value.
pub fn sort_key(label: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(label.len() + 4);
    let (mut rest, mut quoted) = (label, false);
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'\\' if rest.first() == Some(&b'"') => {
                (rest, quoted) = (&rest[1..], !quoted);
                key.push(0);
            }
            b'}' if !quoted => key.push(0),
            b':' if !quoted => {
                let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
                key.push(u8::try_from(digits).unwrap_or(u8::MAX));
            }
            _ => key.push(byte),
        }
    }
    key
}
