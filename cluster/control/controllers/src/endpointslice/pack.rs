//! Packs endpoints into slices as upstream does, changing as few slices as possible.
//!
//! Endpoints stay where they are. New ones first fill slices that change anyway, the fullest first. The rest goes into
//! one slice that would not change otherwise, if one has room for all of it, else into new slices. Slices are never
//! merged, so that a change of one pod changes one slice.

use api::ObjectExt;
use api::discovery::v1::{Endpoint, EndpointSlice};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Limit on endpoints per slice, upstream's default: a change of one endpoint then costs a few kilobytes.
pub(super) const MAX_ENDPOINTS: usize = 100;

/// The identity of an endpoint: its pod (namespace, name, UID) and its addresses.
pub(super) type EndpointKey = (String, String, String, Vec<String>);

/// Returns the key of an endpoint.
pub(super) fn key(endpoint: &Endpoint) -> EndpointKey {
    let target = endpoint.target_ref.as_ref();
    let text = |text: Option<&String>| text.cloned().unwrap_or_default();
    let mut addresses = endpoint.addresses.clone();
    addresses.sort();
    (
        text(target.and_then(|target| target.namespace.as_ref())),
        text(target.and_then(|target| target.name.as_ref())),
        text(target.and_then(|target| target.uid.as_ref())),
        addresses,
    )
}

/// Changes to the slices of one set of ports.
#[derive(Debug, Default)]
pub(super) struct Packed {
    /// Endpoints of slices to create, a list for each.
    pub create: Vec<Vec<Endpoint>>,
    /// Slices to update, with their new endpoints.
    pub update: Vec<(Arc<EndpointSlice>, Vec<Endpoint>)>,
    pub delete: Vec<Arc<EndpointSlice>>,
}

/// A slice whose endpoints are being chosen.
struct SliceDraft {
    slice: Arc<EndpointSlice>,
    endpoints: Vec<Endpoint>,
    changed: bool,
}

/// Distributes `desired` over the slices in `existing`, which are sorted by name, and new ones. `stale` returns whether
/// a slice must be written even if its endpoints stay the same.
pub(super) fn pack(
    existing: &[Arc<EndpointSlice>],
    mut desired: BTreeMap<EndpointKey, Endpoint>,
    stale: impl Fn(&EndpointSlice) -> bool,
    max: usize,
) -> Packed {
    let mut packed = Packed::default();
    let mut slices = Vec::new();
    for slice in existing {
        match keep(slice, &mut desired, stale(slice)) {
            Some(filling) => slices.push(filling),
            None => packed.delete.push(slice.clone()),
        }
    }
    fill_changed(&mut slices, &mut desired, max);
    while !desired.is_empty() {
        match unchanged_with_room(&mut slices, desired.len(), max) {
            Some(filling) => {
                mark::sometimes!("new endpoints went into an untouched slice");
                take(&mut desired, &mut filling.endpoints, max);
                filling.changed = true;
            }
            None => {
                let mut endpoints = Vec::new();
                take(&mut desired, &mut endpoints, max);
                packed.create.push(endpoints);
            }
        }
    }
    let changed = slices.into_iter().filter(|filling| filling.changed);
    packed.update.extend(changed.map(|filling| (filling.slice, filling.endpoints)));
    packed
}

/// Keeps the endpoints of a slice that are still desired, and removes them from `desired`. `None` if none remain.
fn keep(slice: &Arc<EndpointSlice>, desired: &mut BTreeMap<EndpointKey, Endpoint>, stale: bool) -> Option<SliceDraft> {
    let mut endpoints = Vec::new();
    let mut changed = stale;
    for endpoint in slice.endpoints.iter().flatten() {
        match desired.remove(&key(endpoint)) {
            Some(wanted) => {
                changed |= wanted != *endpoint;
                endpoints.push(wanted);
            }
            None => changed = true,
        }
    }
    // An empty slice is the placeholder of a Service without pods, and only the caller knows whether one is needed.
    (!endpoints.is_empty()).then(|| SliceDraft { slice: slice.clone(), endpoints, changed })
}

/// Fills the slices that change anyway, the fullest first.
fn fill_changed(slices: &mut [SliceDraft], desired: &mut BTreeMap<EndpointKey, Endpoint>, max: usize) {
    let mut changed: Vec<&mut SliceDraft> = slices.iter_mut().filter(|filling| filling.changed).collect();
    changed.sort_by(|a, b| b.endpoints.len().cmp(&a.endpoints.len()).then_with(|| a.slice.name().cmp(b.slice.name())));
    for filling in changed {
        take(desired, &mut filling.endpoints, max);
    }
}

/// Returns the fullest unchanged slice that has room for `count` more endpoints.
fn unchanged_with_room(slices: &mut [SliceDraft], count: usize, max: usize) -> Option<&mut SliceDraft> {
    if count >= max {
        return None;
    }
    let fits = |filling: &&mut SliceDraft| !filling.changed && filling.endpoints.len() + count <= max;
    let rank = |a: &&mut SliceDraft, b: &&mut SliceDraft| {
        a.endpoints.len().cmp(&b.endpoints.len()).then_with(|| b.slice.name().cmp(a.slice.name()))
    };
    slices.iter_mut().filter(fits).max_by(|a, b| rank(a, b))
}

fn take(desired: &mut BTreeMap<EndpointKey, Endpoint>, endpoints: &mut Vec<Endpoint>, max: usize) {
    while endpoints.len() < max {
        let Some((_, endpoint)) = desired.pop_first() else { return };
        endpoints.push(endpoint);
    }
}
