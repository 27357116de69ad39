//! A cache of listed objects in protobuf.
//!
//! A list in protobuf begins with its length, so each object is needed twice: to measure it and to send it. And clients
//! list together, for example after a restart of their server.

use api::Status;
use bytes::Bytes;
use rt::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use store::KeyValue;

/// Maximum size of the cache: about 20,000 pods. A full cache admits nothing, because a longer list would evict each
/// message before its second use.
const MAX_BYTES: usize = 64 << 20;

/// Approximate cost of an entry besides its key and message.
const OVERHEAD_BYTES: usize = 200;

/// Interval of sweeps. Each removes the messages that were not used since the last one.
const SWEEP_INTERVAL: Duration = Duration::from_secs(15);

/// Messages of whole objects in their stored version.
#[derive(Debug, Default)]
pub struct MessageCache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    by_revision_and_key: BTreeMap<(i64, Bytes), Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    message: Bytes,
    bytes: usize,
    is_used: bool,
}

impl MessageCache {
    /// Returns the message of an object, and calls `encode` unless it is cached.
    ///
    /// # Errors
    /// Those of `encode`.
    pub fn get(&self, kv: &KeyValue, encode: impl FnOnce() -> Result<Vec<u8>, Status>) -> Result<Bytes, Status> {
        let id = (kv.mod_revision, kv.key.clone());
        if let Some(entry) = lock(&self.0).by_revision_and_key.get_mut(&id) {
            entry.is_used = true;
            return Ok(entry.message.clone());
        }
        // The copy has no spare capacity.
        let message = Bytes::copy_from_slice(&encode()?);
        let entry =
            Entry { message: message.clone(), bytes: kv.key.len() + message.len() + OVERHEAD_BYTES, is_used: true };
        let mut entries = lock(&self.0);
        let bytes = entries.bytes + entry.bytes;
        if bytes <= MAX_BYTES && entries.by_revision_and_key.insert(id, entry).is_none() {
            entries.bytes = bytes;
        }
        Ok(message)
    }

    /// Removes unused messages, forever.
    pub async fn expire(&self, jobs: &telemetry::Jobs) {
        loop {
            jobs.pause("expire encoded messages", SWEEP_INTERVAL).await;
            self.sweep();
        }
    }

    fn sweep(&self) {
        let mut entries = lock(&self.0);
        entries.by_revision_and_key.retain(|_, entry| std::mem::take(&mut entry.is_used));
        entries.bytes = entries.by_revision_and_key.values().map(|entry| entry.bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_admits_nothing_until_unused_messages_expire() {
        let cache = MessageCache::default();
        let is_cached = |(key, mod_revision): (&'static str, i64)| {
            let mut is_cached = true;
            let encode = || {
                is_cached = false;
                Ok(vec![0; MAX_BYTES / 3])
            };
            cache.get(&KeyValue { key: key.into(), mod_revision, ..KeyValue::default() }, encode).unwrap();
            is_cached
        };
        let all = [("a", 1), ("b", 1), ("a", 2)];
        assert_eq!((all.map(is_cached), all.map(is_cached)), ([false; 3], [true, true, false]));
        cache.sweep();
        assert!(is_cached(("b", 1)));
        cache.sweep();
        assert_eq!([("a", 2), ("a", 2), ("b", 1), ("a", 1)].map(is_cached), [false, true, true, false]);
    }
}
