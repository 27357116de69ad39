//! One version of a key, and its share of the state's hash.

use crate::types::{Event, EventKind, KeyValue};
use std::sync::Arc;

/// One version of a key: put, or removed.
#[derive(Debug)]
pub struct Version {
    /// The key's state. For a removed key, only `key` and `mod_revision` are set.
    pub kv: KeyValue,
    pub removed: bool,
    /// Position among the changes of its revision.
    pub(super) place: u32,
    /// Share of [`super::Tree::hash`] while this is the key's latest version; 0 for a removed key.
    pub(super) hash: u64,
}

/// Effect of a revision on a key.
#[derive(Clone, Debug)]
pub struct Change {
    /// The key's version since this revision.
    pub version: Arc<Version>,
    /// The previous version, even if it is a removal; `None` if there was none or it is compacted.
    pub before: Option<Arc<Version>>,
}

/// Approximate cost of a version besides its key and value: its share of the two maps, and its numbers.
const OVERHEAD_BYTES: u64 = 200;

impl Version {
    pub(super) fn put(kv: KeyValue, place: u32) -> Arc<Self> {
        let hash = hash(&kv);
        Arc::new(Self { kv, removed: false, place, hash })
    }

    pub(super) fn removed(kv: KeyValue, place: u32) -> Arc<Self> {
        Arc::new(Self { kv, removed: true, place, hash: 0 })
    }

    /// Returns the size of the version in bytes.
    pub fn bytes(&self) -> u64 {
        (self.kv.key.len() + self.kv.value.len()) as u64 + OVERHEAD_BYTES
    }
}

impl Change {
    /// Returns the key's previous state, if it existed and is not compacted.
    pub fn prev_kv(&self) -> Option<&KeyValue> {
        self.before.as_deref().filter(|before| !before.removed).map(|before| &before.kv)
    }

    /// Converts the change to the event that a watch sends.
    pub fn event(&self, prev_kv: bool) -> Event {
        let kind = if self.version.removed { EventKind::Delete } else { EventKind::Put };
        let prev_kv = if prev_kv { self.prev_kv().cloned() } else { None };
        Event { kind, kv: self.version.kv.clone(), prev_kv }
    }
}

/// Hashes a key's whole state. The result is the same on every machine and in every build of this version.
pub(super) fn hash(kv: &KeyValue) -> u64 {
    let mut hash = bytes_hash(SEED, &kv.key);
    hash = bytes_hash(hash, &kv.value);
    for number in [kv.create_revision, kv.mod_revision, kv.version, kv.lease] {
        hash = mix(hash, number.cast_unsigned());
    }
    hash
}

/// Any odd number with well-distributed bits: 2^64 divided by the golden ratio.
const SEED: u64 = 0x9e37_79b9_7f4a_7c15;

/// Mixes `word` into `hash`: multiplies to 128 bits and keeps both halves, so that every bit affects every other.
pub fn mix(hash: u64, word: u64) -> u64 {
    let product = u128::from(hash ^ word ^ SEED) * u128::from(word.rotate_left(32) ^ 0xd6e8_feb8_6659_fd93);
    (product as u64) ^ ((product >> 64) as u64) ^ hash.rotate_left(23)
}

fn bytes_hash(mut hash: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        hash = mix(hash, u64::from_le_bytes(*word));
    }
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    // The length distinguishes trailing zeros from none.
    mix(mix(hash, u64::from_le_bytes(last)), bytes.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn every_field_of_a_state_is_in_its_hash() {
        let base = KeyValue {
            key: Bytes::from_static(b"0123456789"),
            value: Bytes::from_static(b"v"),
            create_revision: 2,
            mod_revision: 3,
            version: 2,
            lease: 0,
        };
        let others = [
            KeyValue { key: Bytes::from_static(b"0123456780"), ..base.clone() },
            KeyValue { value: Bytes::from_static(b"v\0"), ..base.clone() },
            KeyValue { create_revision: 3, ..base.clone() },
            KeyValue { mod_revision: 4, ..base.clone() },
            KeyValue { version: 1, ..base.clone() },
            KeyValue { lease: 1, ..base.clone() },
            KeyValue { key: Bytes::from_static(b"0123456789v"), value: Bytes::new(), ..base.clone() },
        ];
        for other in others {
            assert_ne!(hash(&base), hash(&other), "{other:?}");
        }
    }
}
