//! The set of keys that a request selects.

use bytes::Bytes;
use std::ops::Bound;

/// The keys selected by `key` and `range_end` (see [`crate::types`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Span {
    /// One key.
    Key(Bytes),
    /// All keys from the first (inclusive) to the second (exclusive), which is greater.
    Between(Bytes, Bytes),
    /// All keys from this one on.
    From(Bytes),
    /// No keys: the end is not after the start.
    Nothing,
}

/// Lower and upper bound of a range of keys.
pub(super) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The `range_end` that means "all keys from `key` on".
pub const TO_THE_END: &[u8] = &[0];

impl Span {
    /// Parses the two fields of a request.
    pub fn new(key: Bytes, range_end: Bytes) -> Self {
        if range_end.is_empty() {
            Span::Key(key)
        } else if &range_end[..] == TO_THE_END {
            Span::From(key)
        } else if key < range_end {
            Span::Between(key, range_end)
        } else {
            Span::Nothing
        }
    }

    /// Returns whether `key` is selected.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Span::Key(only) => only == key,
            Span::Between(from, until) => &from[..] <= key && key < &until[..],
            Span::From(from) => &from[..] <= key,
            Span::Nothing => false,
        }
    }

    /// Converts the span to bounds for an ordered map; `None` for no keys, because some maps reject an empty range.
    pub(super) fn bounds(&self) -> Option<Bounds<'_>> {
        match self {
            Span::Key(only) => Some((Bound::Included(only), Bound::Included(only))),
            Span::Between(from, until) => Some((Bound::Included(from), Bound::Excluded(until))),
            Span::From(from) => Some((Bound::Included(from), Bound::Unbounded)),
            Span::Nothing => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_agrees_with_bounds() {
        let keys = ["", "a", "aa", "b", "c", "\u{0}"];
        for key in keys {
            for end in keys {
                let span = Span::new(Bytes::from(key), Bytes::from(end));
                let map: imbl::OrdMap<Bytes, ()> = keys.iter().map(|k| (Bytes::from(*k), ())).collect();
                let selected: Vec<&[u8]> = match span.bounds() {
                    Some(bounds) => map.range::<_, [u8]>(bounds).map(|(key, ())| &key[..]).collect(),
                    None => Vec::new(),
                };
                let mut contained: Vec<&[u8]> =
                    keys.iter().map(|k| k.as_bytes()).filter(|key| span.contains(key)).collect();
                contained.sort_unstable();
                assert_eq!(selected, contained, "{key:?} to {end:?}");
            }
        }
    }
}
