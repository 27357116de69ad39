//! A change of one object, and the watch events for it. They are decoded and encoded once for all watches.

use crate::changes::facts::{Facts, FactsCache};
use crate::request::accept::{Encoding, Form, View};
use crate::storage::encryption::Encryption;
use crate::storage::stored::Stored;
use api::{Resource, Status};
use bytes::Bytes;
use rt::lock;
use std::sync::{Arc, Mutex, OnceLock};

/// A change of one object.
#[derive(Debug)]
pub struct ObjectChange {
    /// Revision at which the change happened.
    pub revision: i64,
    /// The object's key.
    pub key: Bytes,
    /// The state after the change; `None` if the object was removed.
    pub after: Option<Stored>,
    /// The state before the change; `None` if the object did not exist.
    pub before: Option<Stored>,
    /// The error if a state cannot be decrypted. That state is then `None`.
    pub unreadable: Option<Box<Status>>,
    facts: OnceLock<[Option<Arc<Facts>>; 2]>,
    /// Whether the network view is the same before and after.
    same_network: OnceLock<bool>,
    /// Encoded events that were requested and not yet released.
    encoded: Mutex<Vec<(EventType, EventFormat, Bytes)>>,
}

/// The format of a watch's events. Watches with equal formats share their bytes.
#[derive(Clone, Debug)]
pub struct EventFormat {
    /// The resource as the client addresses it.
    pub resource: Arc<Resource>,
    pub form: Form,
    pub encoding: Encoding,
}

impl PartialEq for EventFormat {
    /// Compares addresses, because a new schema makes a new resource that is equal to the old one.
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.resource, &other.resource) && (self.form, self.encoding) == (other.form, other.encoding)
    }
}

/// Type of an event as a watch sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventType {
    /// The object was created, or the selector matches it from now on.
    Added,
    /// The object was changed.
    Modified,
    /// The object was deleted, or the selector no longer matches it.
    Deleted,
}

impl EventType {
    /// Returns the name that is sent to clients.
    pub fn name(self) -> &'static str {
        match self {
            EventType::Added => "ADDED",
            EventType::Modified => "MODIFIED",
            EventType::Deleted => "DELETED",
        }
    }
}

/// Returns the event for a watch, depending on whether its selector matches the object before and after the change.
pub fn event_type(before: bool, after: bool) -> Option<EventType> {
    match (before, after) {
        (false, true) => Some(EventType::Added),
        (true, true) => Some(EventType::Modified),
        (true, false) => Some(EventType::Deleted),
        (false, false) => None,
    }
}

impl ObjectChange {
    /// Converts a change from the store's history.
    pub fn of(resource: &Arc<Resource>, revision: i64, change: &store::mvcc::Change, encryption: &Encryption) -> Self {
        let kv = &change.version.kv;
        let states = [change.prev_kv(), (!change.version.removed).then_some(kv)];
        Self::between(resource, revision, &kv.key, states, encryption)
    }

    /// Creates the change from the first of `states` to the second, which it shows at `revision`.
    pub fn between(
        resource: &Arc<Resource>,
        revision: i64,
        key: &Bytes,
        states: [Option<&store::KeyValue>; 2],
        encryption: &Encryption,
    ) -> Self {
        let mut unreadable = None;
        let [before, mut after] =
            states.map(|kv| encryption.open(resource, kv?).map_err(|status| unreadable = Some(Box::new(status))).ok());
        if let Some(after) = &mut after {
            after.revision = revision;
        }
        Self {
            revision,
            key: key.clone(),
            after,
            before,
            unreadable,
            facts: OnceLock::new(),
            same_network: OnceLock::new(),
            encoded: Mutex::default(),
        }
    }

    /// Returns the total size of the objects before and after.
    pub fn bytes(&self) -> usize {
        [&self.before, &self.after].into_iter().flatten().map(|stored| stored.value().len()).sum()
    }

    /// Returns the facts before and after the change, for selectors.
    pub fn facts(&self, cache: &FactsCache) -> &[Option<Arc<Facts>>; 2] {
        self.facts.get_or_init(|| {
            let before = self.before.as_ref().and_then(|stored| cache.of(&self.key, stored).ok());
            let after = self.after.as_ref().and_then(|stored| cache.of(&self.key, stored).ok());
            if self.after.is_none() {
                cache.forget(&self.key);
            }
            [before, after]
        })
    }

    /// Returns whether a watch in this form needs no MODIFIED event. Every node watches the network view of all pods,
    /// and reads nothing else of them. `same_network` compares the states, once for all watches.
    pub fn is_invisible(&self, form: Form, same_network: fn(&Stored, &Stored) -> bool) -> bool {
        let (Form::View(View::Network), Some(before), Some(after)) = (form, &self.before, &self.after) else {
            return false;
        };
        *self.same_network.get_or_init(|| same_network(before, after))
    }

    /// Returns the object that an event of this type contains. A deleted object has its last state, with the revision
    /// of its deletion.
    pub fn shown(&self, event: EventType) -> Option<Stored> {
        match event {
            EventType::Added | EventType::Modified => self.after.clone(),
            EventType::Deleted => self.before.as_ref().map(|stored| stored.at(self.revision)),
        }
    }

    /// Returns an event if a watch has encoded it.
    pub fn cached(&self, event: EventType, format: &EventFormat) -> Option<Bytes> {
        find(&lock(&self.encoded), event, format)
    }

    /// Returns an event, and calls `encode` unless another watch has done so.
    ///
    /// # Errors
    /// Those of `encode`.
    pub fn encode_once(
        &self,
        event: EventType,
        format: &EventFormat,
        encode: impl FnOnce() -> Result<Bytes, Status>,
    ) -> Result<Bytes, Status> {
        let mut encoded = lock(&self.encoded);
        match find(&encoded, event, format) {
            Some(bytes) => Ok(bytes),
            None => encode().inspect(|bytes| encoded.push((event, format.clone(), bytes.clone()))),
        }
    }

    /// Frees the encoded events. A watch that lags encodes them again.
    pub fn release_events(&self) {
        *lock(&self.encoded) = Vec::new();
    }
}

fn find(encoded: &[(EventType, EventFormat, Bytes)], event: EventType, format: &EventFormat) -> Option<Bytes> {
    encoded.iter().find(|it| it.0 == event && it.1 == *format).map(|(.., bytes)| bytes.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_types_follow_the_selector_match() {
        let told: Vec<_> = [(false, false), (false, true), (true, true), (true, false)]
            .map(|(before, after)| event_type(before, after))
            .into();
        assert_eq!(told, [None, Some(EventType::Added), Some(EventType::Modified), Some(EventType::Deleted)]);
    }
}
