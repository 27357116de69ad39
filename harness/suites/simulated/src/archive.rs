//! Compressed storage for the observations of a simulation. Only the newest ones stay uncompressed while it runs.
//!
//! ```text
//! push -> open -- a million bytes --> postcard, LZ4 -> packs          after the simulation: all -> Vec<T>
//! ```
//!
//! Most of a trial's memory is JSON, because each revision is in every member, on every disk and in the record.

use record::{ClusterEvent, Observation, Record, Value, WatchEvent};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Observations, in the order in which they were made.
#[derive(Clone, Debug)]
pub(crate) struct Archive<T> {
    /// Encoded and compressed lists, each prefixed with its size.
    packs: Vec<Box<[u8]>>,
    open: Vec<T>,
    /// Approximate size of the items in `open`.
    open_bytes: usize,
}

/// The large parts of a record.
#[derive(Debug, Default)]
pub(crate) struct Archives {
    pub(crate) observations: Archive<Observation>,
    pub(crate) cluster_events: Archive<ClusterEvent>,
}

impl Archives {
    /// Moves the archived items into the record, in order of time.
    pub(crate) fn back_to(mut self, record: &mut Record) {
        // Few trials have enough cluster events to fill a pack. Packing them anyway makes every trial test that its
        // events can be decoded.
        self.cluster_events.pack();
        record.cluster.cluster_events = self.cluster_events.all();
        record.observations = self.observations.all();
        // Process exits are observed a moment late but carry their exact times, so the list must be sorted.
        record.observations.sort_by_key(Observation::at_ns);
    }
}

/// An item that can be archived. Its encoding has no field names, so it cannot use `skip_serializing_if`.
pub(crate) trait Archived: Serialize + DeserializeOwned {
    /// Returns the size of the longest texts in the item.
    fn text_bytes(&self) -> usize {
        0
    }

    /// Compresses the values of items that were archived together.
    fn settle(_some: &mut [Self]) {}
}

impl Archived for Observation {
    fn text_bytes(&self) -> usize {
        let Observation::Applied { events, .. } = self else { return 0 };
        let of = |event: &WatchEvent| if let WatchEvent::Put(kv) = event { kv.value.bytes() } else { 0 };
        events.iter().map(of).sum()
    }

    fn settle(some: &mut [Self]) {
        record::pack(some.iter_mut().flat_map(objects));
    }
}

impl Archived for ClusterEvent {}

impl<T> Default for Archive<T> {
    fn default() -> Self {
        Self { packs: Vec::new(), open: Vec::new(), open_bytes: 0 }
    }
}

/// Size of the items in a pack. Even compressed, it is large enough that an allocator keeps it apart from small,
/// short-lived blocks.
const PACK_BYTES: usize = 1 << 20;

impl<T: Archived> Archive<T> {
    pub(crate) fn push(&mut self, item: T) {
        self.open_bytes += size_of::<T>() + item.text_bytes();
        self.open.push(item);
        if self.open_bytes >= PACK_BYTES {
            self.pack();
        }
    }

    fn pack(&mut self) {
        let data = postcard::to_vec(&self.open).expect("plain data always has an encoding");
        self.packs.push(lz4_flex::block::compress_prepend_size(&data).into());
        self.open.clear();
        self.open_bytes = 0;
    }

    /// Returns all items.
    pub(crate) fn all(self) -> Vec<T> {
        let mut all = Vec::new();
        for pack in self.packs {
            let data = lz4_flex::block::decompress_size_prepended(&pack).expect("it was compressed here");
            let mut some: Vec<T> = postcard::from_bytes(&data).expect("it was encoded here");
            T::settle(&mut some);
            all.append(&mut some);
        }
        all.extend(self.open);
        all
    }
}

/// Returns the values of API objects. The values that store clients write are few and read often, so they stay
/// uncompressed.
fn objects(observation: &mut Observation) -> impl Iterator<Item = &mut Value> {
    let events = if let Observation::Applied { events, .. } = observation { &mut events[..] } else { &mut [] };
    events.iter_mut().filter_map(|event| match event {
        WatchEvent::Put(kv) if kv.key.starts_with('/') => Some(&mut kv.value),
        WatchEvent::Put(_) | WatchEvent::Delete { .. } => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use record::KeyValue;

    fn some() -> Vec<Observation> {
        let applied = |revision: i64, key: &str| {
            let value = format!("{{\"revision\": {revision}, \"text\": \"{}\"}}", "æ".repeat(1_000)).into();
            let (key, mod_revision) = (key.to_owned(), revision);
            let kv = KeyValue { key, value, create_revision: 1, mod_revision, version: 1, lease: 0 };
            let delete = WatchEvent::Delete { key: "/b".to_owned(), mod_revision };
            Observation::Applied { at_ns: 5, member: 1, revision, events: vec![WatchEvent::Put(kv), delete] }
        };
        let mut before: Vec<Observation> =
            (3..3_000).map(|revision| applied(revision, if revision % 2 == 0 { "/a" } else { "k/a" })).collect();
        before.push(Observation::Process { at_ns: 5, member: 0, up: true });
        before
    }

    #[test]
    fn archived_items_round_trip() {
        let before = some();
        let mut archive = Archive::default();
        before.iter().for_each(|observation| archive.push(observation.clone()));
        assert!(archive.packs.len() > 2 && !archive.open.is_empty(), "{} packs", archive.packs.len());
        assert!(archive.all() == before);
    }
}
