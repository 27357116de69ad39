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

/// Maximum memory of the cached states. A pod takes about 1 KB, so 150,000 leave room for other kinds. Without the
/// cache, each list with a selector would decode all objects of its collection.
const MAX_CACHED_BYTES: usize = 256 << 20;

/// Memory of an entry besides its key and pairs: its slot in a half-full tree, the [`Facts`], and padding.
const ENTRY_BYTES: usize = 256;

/// The parts of an object that selectors match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    pub labels: Pairs,
    pub fields: Pairs,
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
        let labels = labels.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect();
        Self { labels: Pairs::new(&labels), fields: Pairs::new(&model::selectable_fields(resource, object)) }
    }
}

/// An immutable map of strings in two allocations. A `BTreeMap` takes two for each entry, and 500 bytes of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pairs {
    text: Box<str>,
    /// Offsets in `text` of each key, its value, and the value's end, in order of the keys.
    offsets: Box<[[u32; 3]]>,
}

impl Pairs {
    fn new(pairs: &BTreeMap<&str, impl AsRef<str>>) -> Self {
        let mut text = String::new();
        let mut append = |part: &str| {
            text.push_str(part);
            u32::try_from(text.len()).expect("an object is smaller than 4 GiB")
        };
        let offsets = pairs.iter().map(|(key, value)| ["", key, value.as_ref()].map(&mut append)).collect();
        Self { text: text.as_str().into(), offsets }
    }

    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        let part = |from: u32, to: u32| &self.text[from as usize..to as usize];
        let found = self.offsets.binary_search_by_key(&key, |[key, value, _]| part(*key, *value)).ok()?;
        let [_, value, end] = self.offsets[found];
        Some(part(value, end))
    }

    fn bytes(&self) -> usize {
        self.text.len() + size_of_val(&*self.offsets)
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
        self.labels.requirements.iter().all(|it| it.allows(facts.labels.get(&it.key)))
            && self.fields.matches_by(|name| facts.fields.get(name))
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
        // Evicting the least recently used would make a list of too many objects miss every one.
        while self.bytes > MAX_CACHED_BYTES {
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
    ENTRY_BYTES + key.len() + facts.labels.bytes() + facts.fields.bytes()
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

    /// Returns the number of pods that the second of two lists has to parse.
    fn parsed_again(pods: usize, labels: &Value) -> usize {
        let pod = json!({
            "metadata": {"namespace": "production", "name": "storefront-7d9c6b5f48-x2x7q", "labels": labels},
            "spec": {"nodeName": "ip-10-0-100-200.ec2.internal", "restartPolicy": "Always",
                "schedulerName": "default-scheduler", "serviceAccountName": "storefront"},
            "status": {"phase": "Running", "podIP": "10.100.200.100"},
        });
        let facts = Arc::new(Facts::of(api::resource::find("", "Pod").unwrap(), &pod));
        let cache = FactsCache::default();
        let list = || {
            let keys = (0..pods).map(|n| Bytes::from(format!("/registry/core/pods/production/storefront-{n:016}")));
            let missing = keys.filter(|key| cache.cached(key, 7).is_none());
            missing.inspect(|key| cache.states().insert(key, 7, &facts)).count()
        };
        assert_eq!(list(), pods);
        list()
    }

    #[test]
    fn the_pods_of_the_largest_cluster_are_parsed_once() {
        let labels: Value = (0..8).map(|n| (format!("app.kubernetes.io/label-{n}"), "storefront-1.2.3")).collect();
        assert_eq!([15_000, 150_000].map(|pods| parsed_again(pods, &labels)), [0, 0]);
    }

    #[test]
    fn only_the_objects_beyond_the_bound_are_parsed_again() {
        let labels = json!({"a": "x".repeat(MAX_CACHED_BYTES / 100)});
        assert_eq!([100, 1000].map(|pods| parsed_again(pods, &labels)), [1, 901]);
    }
}
