//! A value that many keys of a controller derive from the same kinds.

use super::{Caches, Id};
use crate::held::Erased;
use api::Resource;
use imbl::OrdMap;

/// Keeps a value for as long as the caches of its kinds stay the same.
#[derive(Default)]
pub struct Memo<V> {
    inputs: Vec<OrdMap<Id, Erased>>,
    value: V,
}

impl<V> Memo<V> {
    /// Returns the value of `compute`, which must read no other kinds than these.
    pub fn get(&mut self, caches: &Caches, kinds: &[&Resource], compute: impl FnOnce() -> V) -> &V {
        let input = |kind: &&Resource| caches.objects(kind.names()).map(|it| it.objects.clone()).unwrap_or_default();
        let inputs: Vec<_> = kinds.iter().map(input).collect();
        // A map that is shared is copied when it changes.
        if self.inputs.is_empty() || !self.inputs.iter().zip(&inputs).all(|(old, new)| old.ptr_eq(new)) {
            *self = Self { inputs, value: compute() };
        }
        &self.value
    }
}
