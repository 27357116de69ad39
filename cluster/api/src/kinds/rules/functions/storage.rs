//! Functions for volumes and their claims.

use super::super::super::pod::validate_node_selector;
use super::super::walk::{NULL, Place, at, get, is_empty, items, plain, same};
use super::super::{object_in, remove, typed};
use crate::field::{Errors, Path, SPEC};
use crate::quantity::Quantity;
use crate::{Resource, Timestamp, names};
use serde_json::Value;
use std::collections::BTreeSet;

/// The source fields of a volume's spec.
const SOURCES: [&str; 22] = [
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];

/// The annotation that was used for the class before the field existed.
const OLD_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

const PHASE_TIME: &str = "lastPhaseTransitionTime";

/// Maximum total size of a class's parameter keys and values, in bytes.
const MAX_PARAMETERS_BYTES: usize = 256 * 1024;
/// Maximum number of a class's parameters.
const MAX_PARAMETERS: usize = 512;

/// Records that a new volume is pending since its creation.
pub(super) fn prepare_volume(volume: &mut Value, old: Option<&Value>) {
    let created = at(volume, "metadata.creationTimestamp").clone();
    if old.is_none() && !created.is_null() {
        object_in(volume, "status").insert(PHASE_TIME.to_owned(), created);
    }
}

/// Sets the time of a PersistentVolume's last change of phase, unless the writer has done so. Ignores other kinds.
pub fn stamp_phase(resource: &Resource, new: &mut Value, old: &Value, now: Timestamp) {
    if resource.names() != ("", "PersistentVolume") {
        return;
    }
    let (status, before) = (get(new, "status"), get(old, "status"));
    if status[PHASE_TIME].is_null() || status[PHASE_TIME] == before[PHASE_TIME] {
        let is_same = before["phase"] == status["phase"].as_str().unwrap_or("Pending");
        let time = if is_same { before[PHASE_TIME].clone() } else { crate::schema::write_time(now, false).into() };
        object_in(new, "status").insert(PHASE_TIME.to_owned(), time);
    }
}

/// Drops the sources of a claim's data that upstream drops, and copies the others between the old and the new field.
pub(super) fn prepare_claim(claim: &mut Value, stored: Option<&Value>) {
    let spec = &mut claim["spec"];
    if stored.is_none_or(|stored| at(stored, "spec.dataSourceRef").is_null()) {
        if !is_empty(at(spec, "dataSourceRef.namespace")) {
            remove(spec, "dataSourceRef");
        }
        let is_known = matches!(
            (&*plain(at(spec, "dataSource.apiGroup")), &*plain(at(spec, "dataSource.kind"))),
            ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
        );
        if !is_known && get(spec, "dataSourceRef").is_null() {
            remove(spec, "dataSource");
        }
    }
    let (old, new) = (get(spec, "dataSource").clone(), get(spec, "dataSourceRef").clone());
    if !old.is_null() && new.is_null() {
        spec["dataSourceRef"] = old;
    } else if old.is_null() && !new.is_null() && is_empty(get(&new, "namespace")) {
        spec["dataSource"] = new;
        remove(&mut spec["dataSource"], "namespace");
    }
}

/// Validates the access modes of a volume or claim.
pub(super) fn access_modes(place: &Place<'_>, errors: &mut Errors) {
    const KNOWN: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
    let modes: Vec<_> = items(place.value).iter().map(plain).collect();
    for mode in modes.iter().filter(|mode| !KNOWN.contains(&&***mode)) {
        errors.not_supported(&place.path(), mode, KNOWN);
    }
    let is_other = |mode: &str| mode != "ReadWriteOncePod" && KNOWN.contains(&mode);
    if modes.iter().any(|mode| mode == "ReadWriteOncePod") && modes.iter().any(|mode| is_other(mode)) {
        errors.forbidden(&place.path(), "may not use ReadWriteOncePod with other access modes");
    }
}

fn amount(value: &Value) -> Quantity {
    Quantity::parse(&plain(value)).unwrap_or(Quantity::ZERO)
}

/// Checks that a quantity is above zero.
pub(super) fn positive(place: &Place<'_>, errors: &mut Errors) {
    if !place.value.is_null() && amount(place.value) <= Quantity::ZERO {
        errors.invalid(&place.path(), place.value, "must be positive");
    }
}

/// Checks that a quantity is not negative.
pub(super) fn not_negative(place: &Place<'_>, errors: &mut Errors) {
    if amount(place.value).is_negative() {
        errors.invalid(&place.path(), place.value, "must be greater than or equal to 0");
    }
}

/// Checks the kind of a claim's data source if it has no API group.
pub(super) fn data_source(place: &Place<'_>, errors: &mut Errors) {
    let kind = get(place.value, "kind");
    if !place.value.is_null() && kind != "PersistentVolumeClaim" {
        let why = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        errors.invalid(&place.path(), kind, why);
    }
}

/// Checks that the old and the new field for the source of a claim's data agree.
pub(super) fn data_sources(place: &Place<'_>, errors: &mut Errors) {
    let (old, new) = (get(place.value, "dataSource"), get(place.value, "dataSourceRef"));
    if ["apiGroup", "kind", "name", "namespace"].iter().any(|name| plain(get(old, name)) != plain(get(new, name))) {
        errors.invalid(&place.path().child("dataSource"), old, "must match dataSourceRef");
    }
}

/// Validates the names of the resources in a claim's status.
pub(super) fn claim_resources(place: &Place<'_>, errors: &mut Errors) {
    for (name, _) in place.value.as_object().into_iter().flatten() {
        errors.each(&place.path(), name, names::qualified_name(name));
        if crate::kinds::is_native(name) {
            errors.supported(&place.path(), name, &["storage"]);
        }
    }
}

/// Checks that no two topologies of a class are equal, in whichever order they list keys and values.
pub(super) fn topologies(place: &Place<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (i, term) in items(place.value).iter().enumerate() {
        let expressions = get(term, "matchLabelExpressions");
        let labels = items(expressions)
            .iter()
            .flat_map(|it| items(&it["values"]).iter().map(|value| (plain(&it["key"]), plain(value))));
        if !seen.insert(labels.collect::<BTreeSet<_>>()) {
            errors.duplicate_value(&place.path().index(i).child("matchLabelExpressions"), expressions);
        }
    }
}

/// Checks the storage that a claim requests.
pub(super) fn request(place: &Place<'_>, errors: &mut Errors) {
    let (path, storage) = (place.path(), at(place.value, "requests.storage"));
    let path = path.key("storage");
    if storage.is_null() {
        errors.required(&path, "");
    } else if amount(storage) <= Quantity::ZERO {
        errors.invalid(&path, storage, "must be greater than zero");
    }
}

/// Checks the capacity of a volume, which is one amount of storage.
pub(super) fn capacity(place: &Place<'_>, errors: &mut Errors) {
    let (path, capacity) = (place.path(), place.value);
    if capacity.as_object().is_none_or(|amounts| amounts.len() > 1 || !amounts.contains_key("storage")) {
        errors.not_supported_value(&path, capacity, &["storage"]);
    }
    for (name, value) in capacity.as_object().into_iter().flatten() {
        if amount(value) <= Quantity::ZERO {
            errors.invalid(&path.key(name), value, "must be greater than zero");
        }
    }
}

/// Checks that a volume has exactly one source.
pub(super) fn source(place: &Place<'_>, errors: &mut Errors) {
    let path = place.path();
    let mut given = SOURCES.iter().filter(|name| !get(place.value, name).is_null());
    if given.next().is_none() {
        errors.required(&path, "must specify a volume type");
    }
    for name in given {
        errors.forbidden(&path.child(name), "may not specify more than 1 volume type");
    }
}

/// Validates a selector for nodes.
pub(super) fn node_selector(place: &Place<'_>, errors: &mut Errors) {
    if let Some(selector) = typed(place.value) {
        validate_node_selector(&selector, &place.path(), errors);
    }
}

/// Checks that a volume's source and location do not change.
pub(super) fn compare_volumes(new: &Value, old: &Value, errors: &mut Errors) {
    let (new, old) = (get(new, "spec"), get(old, "spec"));
    let moved = SOURCES.iter().any(|name| {
        let (mut new, old) = (get(new, name).clone(), get(old, name));
        // A secret for expansion can be added later.
        if let Value::Object(map) = &mut new
            && *name == "csi"
            && get(old, "controllerExpandSecretRef").is_null()
        {
            map.remove("controllerExpandSecretRef");
        }
        !same(&new, old)
    });
    if moved {
        let why = "spec.persistentvolumesource is immutable after creation";
        errors.forbidden(&SPEC.child("persistentvolumesource"), why);
    }
    if !get(old, "volumeAttributesClassName").is_null() && get(new, "volumeAttributesClassName").is_null() {
        errors.forbidden(&SPEC.child("volumeAttributesClassName"), "update from non-nil value to nil is forbidden");
    }
    let unchanged = [("volumeMode", true), ("nodeAffinity", !get(old, "nodeAffinity").is_null())];
    for (name, _) in unchanged.into_iter().filter(|(name, is_set)| *is_set && !same(get(new, name), get(old, name))) {
        errors.invalid(&Path::Root(name), get(new, name), super::super::IMMUTABLE);
    }
}

/// Checks that a claim is immutable, except for the expansion of a bound one.
pub(super) fn compare_claims(new: &Value, old: &Value, errors: &mut Errors) {
    let (spec, before) = (get(new, "spec"), get(old, "spec"));
    let (mut now, mut then) = (spec.clone(), before.clone());
    // The volume, and the class if there was no default one, are set once, after the claim is created.
    for name in ["volumeName", "storageClassName"] {
        if get(before, name).is_null() {
            remove(&mut now, name);
            remove(&mut then, name);
        }
    }
    if at(new, "status.phase") == "Bound" {
        for spec in [&mut now, &mut then] {
            if let Some(storage) = spec.pointer_mut("/resources/requests/storage") {
                *storage = Value::Null;
            }
            remove(spec, "volumeAttributesClassName");
        }
    }
    if !same(&now, &then) {
        let why =
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
        errors.forbidden(&SPEC, why);
    }
    let annotation = |claim| get(at(claim, "metadata.annotations"), OLD_CLASS);
    // The class can move from the annotation to the field.
    if annotation(new) != annotation(old) && class(new) != annotation(old) {
        errors.invalid(&Path::Root("metadata.annotations").child(OLD_CLASS), annotation(new), super::super::IMMUTABLE);
    }
    let storage = |spec| amount(at(spec, "resources.requests.storage"));
    if storage(spec) < storage(before) && storage(spec) <= amount(at(old, "status.capacity.storage")) {
        let why = "field can not be less than status.capacity";
        errors.forbidden(&SPEC.child("resources.requests.storage"), why);
    }
    let class = get(spec, "volumeAttributesClassName");
    if !at(old, "status.currentVolumeAttributesClassName").is_null()
        && class != get(before, "volumeAttributesClassName")
        && is_empty(class)
    {
        let to = if class.is_null() { "nil" } else { "an empty string" };
        let why = format!("update from non-nil value to {to} is forbidden");
        errors.forbidden(&SPEC.child("volumeAttributesClassName"), &why);
    }
}

/// Validates the parameters of a class.
pub(super) fn parameters(place: &Place<'_>, errors: &mut Errors) {
    let Some(parameters) = place.value.as_object() else { return };
    if parameters.len() > MAX_PARAMETERS {
        errors.too_long(&place.path(), MAX_PARAMETERS);
        return;
    }
    if parameters.contains_key("") {
        errors.invalid_text(&place.path(), "", "field can not be empty.");
    }
    let bytes: usize = parameters.iter().map(|(key, value)| key.len() + plain(value).len()).sum();
    if bytes > MAX_PARAMETERS_BYTES {
        errors.too_long(&place.path(), MAX_PARAMETERS_BYTES);
    }
}

/// Checks that a node's existing drivers do not change, except for their volume limits.
pub(super) fn compare_drivers(new: &Value, old: &Value, errors: &mut Errors) {
    let drivers = |object| items(at(object, "spec.drivers"));
    for driver in drivers(new) {
        let before = drivers(old).iter().find(|before| get(before, "name") == get(driver, "name"));
        if before
            .is_some_and(|before| ["nodeID", "topologyKeys"].iter().any(|name| !same(&before[name], &driver[name])))
        {
            errors.invalid(&SPEC.child("drivers"), driver, super::super::IMMUTABLE);
        }
    }
}

/// Warns about amounts of storage that are not a whole number of bytes.
pub(super) fn warn_storage(place: &Place<'_>, warnings: &mut Vec<String>) {
    for name in ["requests", "limits"] {
        let storage = get(get(place.value, name), "storage");
        if !amount(storage).is_whole() {
            let amount = amount(storage);
            let path = format!("{}.{name}[storage]", place.path());
            warnings.push(format!("{path}: fractional byte value \"{amount}\" is invalid, must be an integer"));
        }
    }
}

/// Warns about the annotation that was used for the class.
pub(super) fn warn_class(place: &Place<'_>, warnings: &mut Vec<String>) {
    if !get(place.value, OLD_CLASS).is_null() {
        let why = "deprecated since v1.8; use \"storageClassName\" attribute instead";
        warnings.push(format!("{}: {why}", place.path().key(OLD_CLASS)));
    }
}

/// Returns the name of a volume's or claim's class.
pub(in super::super) fn class(object: &Value) -> &Value {
    let old = get(at(object, "metadata.annotations"), OLD_CLASS);
    if old.is_null() { at(object, "spec.storageClassName") } else { old }
}

/// Returns the value of a claim's status if it has a volume, and null otherwise.
pub(in super::super) fn of_bound<'a>(claim: &'a Value, path: &str) -> &'a Value {
    if is_empty(at(claim, "spec.volumeName")) { &NULL } else { at(claim, path) }
}
