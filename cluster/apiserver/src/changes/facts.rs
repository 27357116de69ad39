//! Facts for selectors: an object's labels and selectable fields, read once for each state of an object.

use crate::model;
use crate::request::query::ListOptions;
use crate::storage::stored::{Stored, meta};
use api::Status;
use api::selector::{Fields, Labels};
use bytes::Bytes;
use rt::lock;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// Maximum number of cached states: those of a thousand nodes with fifty objects each. At some 500 bytes each that is
/// 30 MB. Without the cache, each list with a selector would decode all objects of its collection.
const MAX_CACHED: usize = 65_536;

/// Maximum size of the cached states, for objects with many labels.
const MAX_CACHED_BYTES: usize = 64 << 20;

/// The parts of an object that selectors match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    pub labels: BTreeMap<String, String>,
    pub fields: BTreeMap<&'static str, String>,
}

impl Facts {
    /// Reads the facts of a stored object.
    ///
    /// # Errors
    /// 500 if the object cannot be read.
    pub fn read(stored: &Stored) -> Result<Self, Status> {
        let paths: Vec<&str> =
            model::selectable_paths(&stored.resource).into_iter().chain(["metadata.labels"]).collect();
        Ok(Self::of(&stored.resource, &stored.pick(&paths)?))
    }

    /// Returns the facts of an object.
    pub fn of(resource: &api::Resource, object: &Value) -> Self {
        let labels = meta(object, "labels").and_then(Value::as_object).into_iter().flatten();
        let labels = labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect();
        Self { labels, fields: model::selectable_fields(resource, object) }
    }
}

/// A selection of objects.
#[derive(Clone, Debug, Default)]
pub struct Selector {
    /// Labels that an object needs.
    pub labels: Labels,
    /// Field values that an object needs.
    pub fields: Fields,
}

impl Selector {
    /// Returns the selector of a list or watch.
    pub fn of(options: &ListOptions) -> Self {
        Self { labels: options.labels.clone(), fields: options.fields.clone() }
    }

    /// Returns whether every object matches.
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.fields.is_empty()
    }

    /// Returns whether an object with these facts matches.
    pub fn matches(&self, facts: &Facts) -> bool {
        let field = |name: &str| facts.fields.get(name).map(String::as_str);
        self.labels.matches(&facts.labels) && self.fields.matches_by(field)
    }
}

/// A cache of the facts of objects.
#[derive(Debug, Default)]
pub struct FactsCache {
    states: Mutex<States>,
}

#[derive(Debug, Default)]
struct States {
    /// The revision of each object's cached state, and its facts, by key.
    by_key: BTreeMap<Bytes, (i64, Arc<Facts>)>,
    /// Total size of the entries in `by_key`.
    bytes: usize,
}

impl States {
    fn insert(&mut self, key: &Bytes, revision: i64, facts: &Arc<Facts>) {
        self.remove(key);
        self.bytes += size(key, facts);
        self.by_key.insert(key.clone(), (revision, Arc::clone(facts)));
        while self.by_key.len() > MAX_CACHED || self.bytes > MAX_CACHED_BYTES {
            let Some((key, (_, facts))) = self.by_key.pop_first() else { break };
            self.bytes -= size(&key, &facts);
        }
    }

    fn remove(&mut self, key: &Bytes) {
        if let Some((_, facts)) = self.by_key.remove(key) {
            self.bytes -= size(key, &facts);
        }
    }
}

fn size(key: &Bytes, facts: &Facts) -> usize {
    let labels: usize = facts.labels.iter().map(|(key, value)| key.len() + value.len()).sum();
    key.len() + labels + facts.fields.values().map(String::len).sum::<usize>()
}

impl FactsCache {
    /// Returns the facts of an object, from the cache if it has them.
    ///
    /// # Errors
    /// 500 if the object cannot be read.
    pub fn of(&self, key: &Bytes, stored: &Stored) -> Result<Arc<Facts>, Status> {
        if let Some(facts) = self.cached(key, stored.revision) {
            return Ok(facts);
        }
        let facts = Arc::new(Facts::read(stored)?);
        self.states().insert(key, stored.revision, &facts);
        Ok(facts)
    }

    /// Returns the facts of an object at `revision` if they are cached.
    pub fn cached(&self, key: &Bytes, revision: i64) -> Option<Arc<Facts>> {
        self.states().by_key.get(key).filter(|(cached, _)| *cached == revision).map(|(_, facts)| Arc::clone(facts))
    }

    /// Returns whether an object matches. One that cannot be read matches only an empty selector.
    pub fn matches(&self, selector: &Selector, key: &Bytes, stored: &Stored) -> bool {
        selector.is_empty() || self.of(key, stored).is_ok_and(|facts| selector.matches(&facts))
    }

    /// Returns the number of objects whose facts are cached.
    pub fn count(&self) -> usize {
        self.states().by_key.len()
    }

    /// Removes a deleted object.
    pub fn forget(&self, key: &Bytes) {
        self.states().remove(key);
    }

    /// Clears the cache. Used when it is unknown which objects were deleted.
    pub fn forget_all(&self) {
        *self.states() = States::default();
    }

    fn states(&self) -> MutexGuard<'_, States> {
        lock(&self.states)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_cache_is_bounded_by_size() {
        let resource = api::resource::find("", "Pod").unwrap();
        let cache = FactsCache::default();
        let label = "x".repeat(MAX_CACHED_BYTES / 10);
        let value =
            crate::storage::stored::encode(resource, &json!({"metadata": {"name": "a", "labels": {"a": label}}}));
        for n in 0..20 {
            let key = Bytes::from(format!("/registry/core/pods/a/p{n}"));
            cache.of(&key, &Stored::new(resource, value.clone(), 7)).unwrap();
            assert!(cache.states().bytes <= MAX_CACHED_BYTES);
        }
        assert_eq!(cache.states().by_key.len(), 9);
        let last = cache.states().by_key.keys().next_back().cloned().unwrap();
        cache.forget(&last);
        assert_eq!(cache.states().by_key.len(), 8);
        let counted: usize = cache.states().by_key.iter().map(|(key, (_, facts))| size(key, facts)).sum();
        assert_eq!(cache.states().bytes, counted);
    }
}
