//! What the built-in provisioners have in common: the state of a volume's directory, and the orders to delete it. See
//! [`api::volume::directory`].
//!
//! A node deletes data only when the volume itself asks for it, never because an object is missing.

use super::{PROVISIONED_BY, volumes};
use crate::fields::{annotate, patch_metadata};
use crate::lag;
use api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod};
use api::storage::v1::StorageClass;
use api::volume::claim_ref;
use api::volume::directory::{self, ORDER, Place, STATE, State};
use api::volume::local_path::DELETED;
use api::{ObjectExt, ObjectMeta};
use client::plan::reference;
use client::{By, Caches, Plan, Write};

/// Returns a volume for a claim that is a new directory, without its source.
pub(super) fn new_volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
) -> Result<PersistentVolume, &'static str> {
    let wants = claim.spec.clone().unwrap_or_default();
    if wants.volume_mode.as_deref() == Some("Block") {
        return Err("a directory is no block device; use the volumeMode Filesystem");
    }
    if wants.selector.is_some() || wants.data_source.is_some() || wants.data_source_ref.is_some() {
        return Err("a new directory is empty and has no labels; remove the selector and the data source");
    }
    let name = format!("pvc-{}", claim.uid());
    let spec = PersistentVolumeSpec {
        access_modes: wants.access_modes,
        capacity: wants.resources.and_then(|it| Some([it.requests?.remove_entry("storage")?].into())),
        claim_ref: Some(reference(claim)),
        persistent_volume_reclaim_policy: class.reclaim_policy.clone(),
        storage_class_name: class.metadata.name.clone(),
        volume_attributes_class_name: wants.volume_attributes_class_name,
        volume_mode: wants.volume_mode,
        ..PersistentVolumeSpec::default()
    };
    let mut metadata = ObjectMeta { name: Some(name), ..ObjectMeta::default() };
    annotate(&mut metadata, PROVISIONED_BY, &class.provisioner);
    annotate(&mut metadata, STATE, State::New.text());
    Ok(PersistentVolume { metadata, spec: Some(spec), status: None })
}

/// Returns the place of a volume that a built-in provisioner has made, and so may delete.
pub(super) fn provisioned(volume: &PersistentVolume) -> Option<Place> {
    Place::of(volume)
        .filter(|place| volume.annotations().get(PROVISIONED_BY).is_some_and(|it| it == place.provisioner()))
}

/// Returns whether a volume is a directory about which nothing is recorded.
pub(super) fn lacks_state(volume: &PersistentVolume) -> bool {
    Place::of(volume).is_some() && State::of(volume).is_none()
}

/// Records that the directory of a volume without a state exists, if its pods show that. Its node may never tell,
/// because it can lose its disk first.
pub(super) fn adopt(caches: &Caches, volume: &PersistentVolume) -> Option<Plan> {
    if !lacks_state(volume) {
        return None;
    }
    let claim = claim_ref(volume).and_then(|it| Some(By::Claim(it.namespace.as_deref()?, it.name.as_deref()?)));
    let pods: Vec<_> = claim.into_iter().flat_map(|claim| caches.related::<Pod>(claim)).collect();
    // Such a volume is provisioned for a pod that mounts it next.
    let had_first_pod =
        provisioned(volume) == Some(Place::Node) && pods.iter().all(|pod| pod.created() > volume.created());
    let is_bound = volume.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"));
    let is_used = is_bound && pods.iter().any(|pod| has_started(pod));
    (had_first_pod || is_used).then(|| {
        lag::catch_up::<Pod>(caches, &volume.metadata)
            .unwrap_or_else(|| Plan::write(set_annotation(volume, STATE, State::Created.text())))
    })
}

fn has_started(pod: &Pod) -> bool {
    let statuses = pod.status.iter().flat_map(|it| it.init_container_statuses.iter().chain(&it.container_statuses));
    statuses.flatten().any(|container| container.container_id.is_some())
}

fn set_annotation<T: api::Object>(object: &T, key: &str, value: &str) -> Write {
    let mut patch = ObjectMeta::default();
    annotate(&mut patch, key, value);
    patch_metadata(object, patch)
}

/// Returns the key of a Node's annotation about a volume.
fn annotation(place: Place, volume: &str) -> String {
    format!("{}/{volume}", place.provisioner())
}

/// Asks a node to delete the data of a released volume. `request` is the value of the Node's annotation.
pub(super) fn ask(volume: &PersistentVolume, place: Place, node: &Node, request: &str) -> Plan {
    let key = annotation(place, volume.name());
    let is_asked = node.annotations().get(&key).is_some_and(|value| value == request);
    if is_asked && directory::may_erase(volume, node.name()) {
        return Plan::nothing();
    }
    mark::sometimes!("a node is asked to delete a volume");
    // The first write fails if the volume has changed, for example to be retained.
    let order = set_annotation(volume, ORDER, &directory::order(volume, node.name()));
    Plan::writes(vec![order, set_annotation(node, &key, request)])
}

/// Deletes a released volume if a node has deleted its data.
pub(super) fn finish(caches: &Caches, volume: &PersistentVolume, place: Place) -> Option<Plan> {
    let key = annotation(place, volume.name());
    let has_answered = |node: &Node| node.annotations().get(&key).is_some_and(|value| value == DELETED);
    // An answer without an order is about an earlier release of the volume, or an earlier volume of its name.
    let is_erased = |node: &Node| has_answered(node) && directory::may_erase(volume, node.name());
    caches
        .related::<Node>(By::Annotation(&key))
        .any(|node| is_erased(node))
        .then(|| if volume.is_terminating() { volumes::unprotect(volume) } else { Plan::write(Write::delete(volume)) })
}

/// Removes the requests and answers about a volume from all Nodes.
pub(super) fn forget(caches: &Caches, volume: &str) -> Plan {
    let keys = [Place::Node, Place::Export].map(|place| annotation(place, volume));
    let without = keys.iter().flat_map(|key| caches.related::<Node>(By::Annotation(key))).map(|node| {
        let mut node = Node::clone(node);
        node.metadata.annotations.get_or_insert_default().retain(|key, _| !keys.contains(key));
        Write::update(&node)
    });
    Plan::writes(without.collect())
}

/// Withdraws the order of a volume whose data is to stay. Returns `None` if there is none.
pub(super) fn withdraw(caches: &Caches, volume: &PersistentVolume) -> Option<Plan> {
    let mut plan = forget(caches, volume.name());
    let mut kept = volume.clone();
    if kept.metadata.annotations.get_or_insert_default().remove(ORDER).is_some() {
        mark::sometimes!("the order to delete a volume is withdrawn");
        plan.writes.push(Write::update(&kept));
    }
    (!plan.writes.is_empty()).then_some(plan)
}
