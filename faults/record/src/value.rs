//! Text values that can be compressed together. A trial's record holds many similar values, which compress well.
//!
//! ```text
//! values of up to a million bytes -> pack -> one compressed Pack, shared by all of them
//! Value -> as_str: unpacks the Pack and keeps the text     Unpacker -> text: keeps only the last Pack unpacked
//! ```
//!
//! **Invariant:** packing does not change a value (`packing_preserves_values`).

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// A text value. Serialized as a string.
#[derive(Clone)]
pub struct Value(Repr);

#[derive(Clone)]
enum Repr {
    Text(Box<str>),
    Packed(Arc<Pack>, Range<usize>),
}

struct Pack {
    compressed: Box<[u8]>,
    /// Length of the uncompressed text.
    bytes: usize,
    unpacked: OnceLock<String>,
}

impl Pack {
    fn unpack(&self) -> String {
        let text = lz4_flex::block::decompress(&self.compressed, self.bytes).expect("it was compressed here");
        String::from_utf8(text).expect("it was text")
    }
}

/// Returns the JSON in the stored value of an API object: the part between the first byte and the managed fields.
pub fn object_json(value: &str) -> &str {
    let json = value.trim_start_matches(|first: char| first != '{');
    json.split_once('\n').map_or(json, |(json, _)| json)
}

impl Value {
    /// Returns the text. If the value is packed, the uncompressed text of its whole pack stays in memory from then on,
    /// so use an [`Unpacker`] to read most values of a record.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Repr::Text(text) => text,
            Repr::Packed(pack, range) => &pack.unpacked.get_or_init(|| pack.unpack())[range.clone()],
        }
    }

    /// Returns the length of the text.
    pub fn bytes(&self) -> usize {
        match &self.0 {
            Repr::Text(text) => text.len(),
            Repr::Packed(_, range) => range.len(),
        }
    }

    fn is_worth_packing(&self) -> bool {
        matches!(&self.0, Repr::Text(text) if text.len() >= MIN_PACKED_BYTES)
    }
}

/// Packs these values together, except those that are already packed or too short to gain from it. Reading one of them
/// unpacks all of them.
pub fn pack<'a>(values: impl IntoIterator<Item = &'a mut Value>) {
    let mut values: Vec<&mut Value> = values.into_iter().filter(|value| value.is_worth_packing()).collect();
    let text: String = values.iter().map(|value| value.as_str()).collect();
    if text.is_empty() {
        return;
    }
    let compressed = lz4_flex::block::compress(text.as_bytes()).into();
    let pack = Arc::new(Pack { compressed, bytes: text.len(), unpacked: OnceLock::new() });
    let mut at = 0;
    for value in &mut values {
        let range = at..at + value.bytes();
        at = range.end;
        value.0 = Repr::Packed(Arc::clone(&pack), range);
    }
}

/// Smallest text worth packing. A packed value takes nearly this much memory in addition to its text.
const MIN_PACKED_BYTES: usize = 128;

/// A reader of many values that keeps at most one pack unpacked. Fastest if the values of a pack are read together.
#[derive(Default)]
pub struct Unpacker(Option<(Arc<Pack>, String)>);

impl Unpacker {
    /// Returns the text of `value`.
    pub fn text<'a>(&'a mut self, value: &'a Value) -> &'a str {
        let Repr::Packed(pack, range) = &value.0 else { return value.as_str() };
        if !self.0.as_ref().is_some_and(|(last, _)| Arc::ptr_eq(last, pack)) {
            self.0 = Some((Arc::clone(pack), pack.unpack()));
        }
        self.0.as_ref().map_or("", |(_, text)| &text[range.clone()])
    }
}

impl fmt::Debug for Unpacker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Unpacker").finish_non_exhaustive()
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self(Repr::Text(text.into()))
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self(Repr::Text(text.into()))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl PartialEq<String> for Value {
    fn eq(&self, other: &String) -> bool {
        self.as_str() == other
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_str().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Box::<str>::deserialize(deserializer).map(|text| Self(Repr::Text(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values() -> Vec<Value> {
        let long = |number: u32| format!("{{\"number\": {number}, \"text\": \"{}\"}}", "æ".repeat(200));
        (0..50).flat_map(|number| [Value::from("short"), long(number).into()]).collect()
    }

    #[test]
    fn packing_preserves_values() {
        let (before, mut after) = (values(), values());
        pack(&mut after[..30]);
        pack(&mut after);
        let mut unpacker = Unpacker::default();
        for (before, after) in before.iter().zip(&after).chain(before.iter().zip(&after).rev()) {
            assert_eq!(unpacker.text(after), before.as_str());
            assert_eq!(unpacker.text(before), before.as_str());
        }
        assert!(after == before, "{after:?}");
        let json = serde_json::to_string(&after).unwrap();
        assert_eq!(json, serde_json::to_string(&before).unwrap());
        assert!(serde_json::from_str::<Vec<Value>>(&json).unwrap() == before);
    }

    #[test]
    fn packed_values_stay_small() {
        let mut values = values();
        pack(&mut values);
        let mut unpacker = Unpacker::default();
        for value in &values {
            unpacker.text(value);
            let Repr::Packed(pack, _) = &value.0 else {
                assert_eq!(value.as_str(), "short");
                continue;
            };
            assert!(pack.bytes > 20_000 && pack.compressed.len() < 2_000, "{}", pack.compressed.len());
            assert!(pack.unpacked.get().is_none());
        }
        pack(&mut []);
    }
}
