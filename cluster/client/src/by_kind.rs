//! A map by group and kind, for lookups that every event and every read of a cache makes.

use api::resource::KindKey;

/// Values in order of group and kind.
///
/// A lookup scans small tags, and usually compares one key. A search in a tree would compare many, and some processors
/// take hundreds of cycles to compare the empty name of the core group.
#[derive(Clone)]
pub(crate) struct ByKind<V> {
    /// The [`tag`] of each entry.
    tags: Vec<u32>,
    entries: Vec<(KindKey, V)>,
}

/// A group and a kind.
type Names<'a> = (&'a str, &'a str);

impl<V> Default for ByKind<V> {
    fn default() -> Self {
        Self { tags: Vec::new(), entries: Vec::new() }
    }
}

impl<V> ByKind<V> {
    pub(crate) fn get(&self, names: Names<'_>) -> Option<&V> {
        self.position(names).map(|at| &self.entries[at].1)
    }

    pub(crate) fn get_mut(&mut self, names: Names<'_>) -> Option<&mut V> {
        self.position(names).map(|at| &mut self.entries[at].1)
    }

    /// Sets the value of a kind, replacing any other.
    pub(crate) fn insert(&mut self, key: KindKey, value: V) {
        self.remove((&key.0, &key.1));
        let at = self.entries.partition_point(|(other, _)| *other < key);
        self.tags.insert(at, tag((&key.0, &key.1)));
        self.entries.insert(at, (key, value));
    }

    pub(crate) fn remove(&mut self, names: Names<'_>) {
        if let Some(at) = self.position(names) {
            self.tags.remove(at);
            self.entries.remove(at);
        }
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.entries.iter().map(|(_, value)| value)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.entries.iter_mut().map(|(_, value)| value)
    }

    fn position(&self, (group, kind): Names<'_>) -> Option<usize> {
        let wanted = tag((group, kind));
        self.tags.iter().zip(&self.entries).position(|(tag, (key, _))| {
            *tag == wanted && key.1 == kind && key.0.len() == group.len() && (group.is_empty() || key.0 == group)
        })
    }
}

/// Returns a number that tells most kinds apart.
fn tag((group, kind): Names<'_>) -> u32 {
    let [first, last] = [kind.bytes().next(), kind.bytes().next_back()].map(Option::unwrap_or_default);
    u32::from_le_bytes([group.len() as u8, kind.len() as u8, first, last])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_kinds_with_equal_tags_apart_and_in_order() {
        let long = "g".repeat(256);
        let names = [("b.io", "Pod"), ("", "Pod"), ("a.io", "Pod"), (&*long, "Pod"), ("", "Pad"), ("", "Pod")];
        let mut map = ByKind::default();
        for (number, (group, kind)) in names.into_iter().enumerate() {
            map.insert((group.to_owned().into(), kind.into()), number);
        }
        assert_eq!(Vec::from_iter(map.values().copied()), [4, 5, 2, 0, 3]);
        map.remove(("", "Pod"));
        assert_eq!(names.map(|names| map.get(names).copied()), [Some(0), None, Some(2), Some(3), Some(4), None]);
    }
}
