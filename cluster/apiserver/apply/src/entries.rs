//! The entries of `metadata.managedFields` in their stored form, and their conversion to and from the API's form.
//!
//! ```text
//! stored  = nothing | VERSION entry+                    entries are in upstream's order
//! entry   = number(stamp) text(manager) text(apiVersion) text(subresource) text(packed FieldsV1)
//! stamp   = time * 2 + (1 for Apply)                    time: 0 if absent, else 1 + seconds since Timestamp::MIN
//! text    = number(length) bytes                        number: LEB128
//! ```

use crate::json;
use crate::manager::validate_manager;
use crate::packed::{pack, unpack};
use crate::set::{self, Set};
use api::Timestamp;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::Write;

const VERSION: u8 = 1;

/// Maximum length of a subresource's name in bytes, the same as upstream's.
const MAX_SUBRESOURCE_BYTES: usize = 256;

/// The operation of an entry, in the order in which entries are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Apply,
    Update,
}

/// An entry without its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner<'a> {
    pub manager: &'a str,
    pub operation: Operation,
    pub api_version: &'a str,
    pub subresource: &'a str,
    /// Seconds since 1970.
    pub time: Option<i64>,
}

impl<'a> Owner<'a> {
    /// Returns the values that distinguish entries, in the order in which conflicts are reported. An applier keeps its
    /// entry when it changes the version.
    pub fn identity(&self) -> (&'a str, Operation, &'a str, bool, &'a str) {
        let api_version = if self.operation == Operation::Apply { "" } else { self.api_version };
        (self.manager, self.operation, api_version, self.subresource.is_empty(), self.subresource)
    }
}

/// One entry of `managedFields`.
#[derive(Clone, Debug)]
pub struct Entry<'a> {
    pub owner: Owner<'a>,
    /// The text of FieldsV1.
    pub fields: Vec<u8>,
    /// The stored form of `fields`, unless the entry is new.
    packed: Option<&'a [u8]>,
}

impl<'a> Entry<'a> {
    /// Creates an entry that gives the paths of `set` to `owner`.
    pub fn new(owner: Owner<'a>, set: &Set) -> Self {
        Self { owner, fields: set.to_text(), packed: None }
    }

    /// Returns the paths that the entry owns.
    pub fn set(&self) -> Set {
        Set::from_text(&self.fields)
    }

    /// Returns true if the entry owns nothing.
    pub fn is_empty(&self) -> bool {
        *self.fields == *b"{}"
    }
}

/// Sorts and encodes entries, leaving out those without fields.
pub fn encode(mut entries: Vec<Entry<'_>>) -> Vec<u8> {
    entries.retain(|entry| !entry.is_empty());
    if entries.is_empty() {
        return Vec::new();
    }
    entries.sort_by_key(|&Entry { owner, .. }| {
        (owner.operation, owner.time.unwrap_or(0), owner.manager, owner.api_version, owner.subresource)
    });
    let mut out = Vec::with_capacity(entries.iter().map(|entry| entry.fields.len() / 2 + 64).sum());
    out.push(VERSION);
    for Entry { owner, fields, packed } in &entries {
        let fields = &*packed.map_or_else(|| Cow::Owned(pack(fields)), Cow::Borrowed);
        let time = owner.time.map_or(0, |seconds| 1 + seconds.abs_diff(Timestamp::MIN.as_second()));
        write_number(time * 2 + u64::from(owner.operation == Operation::Apply), &mut out);
        for text in [owner.manager.as_bytes(), owner.api_version.as_bytes(), owner.subresource.as_bytes(), fields] {
            write_number(text.len() as u64, &mut out);
            out.extend_from_slice(text);
        }
    }
    out
}

fn write_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Decodes stored ownership. Corrupt bytes decode to no entries.
pub fn decode(stored: &[u8]) -> Vec<Entry<'_>> {
    let mut entries = Vec::new();
    let complete = each_entry(stored, |owner, packed| {
        let mut fields = Vec::with_capacity(packed.len() * 4);
        unpack(packed, &mut fields)?;
        entries.push(Entry { owner, fields, packed: Some(packed) });
        Some(())
    });
    complete.map(|()| entries).unwrap_or_default()
}

/// Calls `visit` with the owner and the packed fields of each entry. Returns `None` if the data is corrupt.
fn each_entry<'a>(stored: &'a [u8], mut visit: impl FnMut(Owner<'a>, &'a [u8]) -> Option<()>) -> Option<()> {
    let mut rest = stored.strip_prefix(&[VERSION])?;
    while !rest.is_empty() {
        let stamp = read_number(&mut rest)?;
        let time = match stamp / 2 {
            0 => None,
            time => Some(Timestamp::MIN.as_second().checked_add_unsigned(time - 1)?),
        };
        let operation = if stamp % 2 == 1 { Operation::Apply } else { Operation::Update };
        let mut string = || str::from_utf8(read_text(&mut rest)?).ok();
        let owner = Owner { manager: string()?, api_version: string()?, subresource: string()?, operation, time };
        visit(owner, read_text(&mut rest).filter(|text| text.starts_with(b"{") && text.ends_with(b"}"))?)?;
    }
    Some(())
}

fn read_number(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    // Eight bytes hold any time and any length.
    for shift in (0..56).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn read_text<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(read_number(rest)?).ok()?;
    rest.split_off(..length)
}

/// Appends the value of `metadata.managedFields`: `[...]`. Bytes whose framing is corrupt are written as `[]`.
pub fn write_json(stored: &[u8], out: &mut Vec<u8>) {
    out.push(b'[');
    let start = out.len();
    let complete = each_entry(stored, |owner, packed| {
        if out.len() > start {
            out.push(b',');
        }
        write_entry(&owner, packed, out)
    });
    if complete.is_none() {
        out.truncate(start);
    }
    out.push(b']');
}

fn write_entry(owner: &Owner<'_>, packed: &[u8], out: &mut Vec<u8>) -> Option<()> {
    out.push(b'{');
    if !owner.manager.is_empty() {
        out.extend_from_slice(b"\"manager\":");
        json::write_string(owner.manager, out);
        out.push(b',');
    }
    out.extend_from_slice(match owner.operation {
        Operation::Apply => b"\"operation\":\"Apply\",\"apiVersion\":",
        Operation::Update => b"\"operation\":\"Update\",\"apiVersion\":",
    });
    json::write_string(owner.api_version, out);
    if let Some(time) = owner.time.and_then(|seconds| Timestamp::from_second(seconds).ok()) {
        write!(out, ",\"time\":\"{time}\"").expect("writing to memory cannot fail");
    }
    out.extend_from_slice(b",\"fieldsType\":\"FieldsV1\",\"fieldsV1\":");
    unpack(packed, out)?;
    if !owner.subresource.is_empty() {
        out.extend_from_slice(b",\"subresource\":");
        json::write_string(owner.subresource, out);
    }
    out.push(b'}');
    Some(())
}

/// Returns the value of `metadata.managedFields`, or `None` if there are no entries.
pub fn to_value(stored: &[u8]) -> Option<Value> {
    let mut text = Vec::with_capacity(stored.len() * 5);
    write_json(stored, &mut text);
    if text == b"[]" { None } else { serde_json::from_slice(&text).ok() }
}

/// Encodes a value of `metadata.managedFields` as stored ownership.
///
/// # Errors
/// The reason why the entries are invalid.
pub fn from_value(managed_fields: &Value) -> Result<Vec<u8>, String> {
    convert(managed_fields).map(encode)
}

/// Converts a client's entries. Of several with the same identity, the last wins.
pub fn convert(managed_fields: &Value) -> Result<Vec<Entry<'_>>, String> {
    if !managed_fields.is_array() && !managed_fields.is_null() {
        return Err("managedFields must be a list".to_owned());
    }
    let mut entries = BTreeMap::new();
    for (index, entry) in managed_fields.as_array().into_iter().flatten().enumerate() {
        let owner = convert_owner(entry, index)?;
        let set = Set::from_value(&entry["fieldsV1"]).map_err(|why| format!("error decoding set: {why}"))?;
        entries.insert(owner.identity(), Entry::new(owner, &set));
    }
    Ok(entries.into_values().collect())
}

fn convert_owner(entry: &Value, index: usize) -> Result<Owner<'_>, String> {
    let string = |name: &str| entry[name].as_str().unwrap_or_default();
    let operation = match string("operation") {
        "Apply" => Operation::Apply,
        "Update" => Operation::Update,
        _ => return Err("operation must be `Apply` or `Update`".to_owned()),
    };
    let (manager, api_version, subresource) = (string("manager"), string("apiVersion"), string("subresource"));
    if api_version.is_empty() {
        return Err("apiVersion must not be empty".to_owned());
    }
    match string("fieldsType") {
        "FieldsV1" => {}
        "" => return Err(format!("missing fieldsType in managed fields entry {index}")),
        other => return Err(format!("invalid fieldsType {other:?} in managed fields entry {index}")),
    }
    if !validate_manager(manager).is_empty() || subresource.len() > MAX_SUBRESOURCE_BYTES {
        return Err(format!("invalid manager or subresource in managed fields entry {index}"));
    }
    let time = entry["time"].as_str().map(str::parse::<Timestamp>).transpose();
    let time = time.map_err(|_| format!("invalid time in managed fields entry {index}"))?;
    Ok(Owner { manager, operation, api_version, subresource, time: time.map(Timestamp::as_second) })
}

/// Returns true if a client sent back exactly these entries, as most updates do.
pub fn are_echoed(entries: &[Entry<'_>], sent: &[Value]) -> bool {
    entries.len() == sent.len()
        && entries.iter().zip(sent).all(|(entry, sent)| {
            convert_owner(sent, 0).is_ok_and(|owner| owner == entry.owner)
                && set::is_text_of(&sent["fieldsV1"], &entry.fields, 0)
        })
}

/// Returns true if two stored ownerships differ at most in their times. If the object is unchanged too, skip the write.
pub fn same_but_for_times(a: &[u8], b: &[u8]) -> bool {
    // Encoding again also undoes the order, which depends on the times.
    let timeless = |stored| {
        let mut entries = decode(stored);
        entries.iter_mut().for_each(|entry| entry.owner.time = None);
        encode(entries)
    };
    a == b || timeless(a) == timeless(b)
}
