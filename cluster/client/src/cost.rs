//! Counts the work of a controller: the objects that it iterates over, and the keys that it queues.

use crate::changes::Change;
use crate::controller::{affected_keys, initial_keys};
use crate::{Caches, Controller, Key, Now, codec};
use api::Resource;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Returns the cost of the first plans of a term.
pub fn of_start(controller: &mut dyn Controller, caches: &Caches, now: Now) -> usize {
    let caches = caches.clone().counting();
    controller.restart();
    of_keys(initial_keys(&controller.watches(), &caches), controller, &caches, now)
}

/// Returns the cost of the plans that follow the addition of a cached object, after [`of_start`].
pub fn of_change(
    controller: &mut dyn Controller,
    caches: &mut Caches,
    kind: &Arc<Resource>,
    key: &Key,
    now: Now,
) -> usize {
    let id = (key.namespace.as_str().into(), key.name.as_str().into());
    let object = caches.held_of(kind, &id).expect("the object is cached").clone();
    caches.objects_mut(&codec::of_resource(kind)).put(object.clone());
    let caches = caches.clone().counting();
    of_keys(affected_keys(&controller.watches(), &[Change::added(kind, &object)], &caches), controller, &caches, now)
}

fn of_keys(keys: Vec<(Key, Duration)>, controller: &mut dyn Controller, caches: &Caches, now: Now) -> usize {
    let queued = keys.len();
    for key in keys.into_iter().map(|(key, _)| key).collect::<BTreeSet<Key>>() {
        controller.reconcile(caches, &key, now);
    }
    queued + caches.reads()
}
