//! A change of one object, and the watch events for it. They are decoded and encoded once for all watches.

use crate::changes::facts::{Facts, FactsCache};
use crate::storage::encryption::Encryption;
use crate::storage::stored::{ManagedFields, Stored};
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
    /// Encoded events, indexed by type and by [`ManagedFields`], as far as they were requested and not released.
    lines: Mutex<[[Option<Bytes>; 2]; 3]>,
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
        let mut unreadable = None;
        let [after, before] = [(!change.version.removed).then_some(kv), change.prev_kv()]
            .map(|kv| encryption.open(resource, kv?).map_err(|status| unreadable = Some(Box::new(status))).ok());
        Self {
            revision,
            key: kv.key.clone(),
            after,
            before,
            unreadable,
            facts: OnceLock::new(),
            lines: Default::default(),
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

    /// Returns the object that an event of this type contains. A deleted object has its last state, with the revision
    /// of its deletion.
    pub fn shown(&self, event: EventType) -> Option<Stored> {
        match event {
            EventType::Added | EventType::Modified => self.after.clone(),
            EventType::Deleted => self.before.as_ref().map(|stored| stored.at(self.revision)),
        }
    }

    /// Returns the event as a line of a watch. It is encoded once for all watches that do not lag.
    ///
    /// # Errors
    /// 500 if the object cannot be read.
    pub fn line(&self, event: EventType, managed: ManagedFields) -> Result<Bytes, Status> {
        let mut lines = lock(&self.lines);
        if let Some(line) = &lines[event as usize][managed as usize] {
            return Ok(line.clone());
        }
        let line = self.shown(event).map_or(Ok(Bytes::new()), |stored| line(event.name(), &stored, managed))?;
        lines[event as usize][managed as usize] = Some(line.clone());
        Ok(line)
    }

    /// Releases the encoded lines. They are encoded again on request.
    pub fn let_lines_go(&self) {
        *lock(&self.lines) = Default::default();
    }
}

/// Encodes an event as a line.
///
/// # Errors
/// 500 if the object cannot be read.
pub fn line(event: &str, stored: &Stored, managed: ManagedFields) -> Result<Bytes, Status> {
    let mut out = Vec::with_capacity(stored.written_bytes(managed));
    out.extend_from_slice(format!("{{\"type\":\"{event}\",\"object\":").as_bytes());
    stored.write(managed, &mut out)?;
    out.extend_from_slice(b"}\n");
    Ok(out.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_was_let_go_is_made_again() {
        let resource = api::resource::find("", "Pod").expect("pods");
        let value = crate::storage::stored::encode(resource, &serde_json::json!({"metadata": {"name": "a"}}));
        let after = Some(Stored::new(resource, value, 7));
        let (facts, lines) = Default::default();
        let change = ObjectChange { revision: 7, key: "k".into(), after, before: None, unreadable: None, facts, lines };
        let made = || change.line(EventType::Added, ManagedFields::Shown).unwrap();
        let line = made();
        assert_eq!(made().as_ptr(), line.as_ptr());
        change.let_lines_go();
        assert_ne!(made().as_ptr(), line.as_ptr());
        assert_eq!(made(), line);
    }

    #[test]
    fn selections_are_entered_and_left() {
        let told: Vec<_> = [(false, false), (false, true), (true, true), (true, false)]
            .map(|(before, after)| event_type(before, after))
            .into();
        assert_eq!(told, [None, Some(EventType::Added), Some(EventType::Modified), Some(EventType::Deleted)]);
    }
}
