//! Quota usage of claims: storage of PersistentVolumeClaims, and devices of ResourceClaims.

use crate::amounts::{Amounts, add, parse};
use crate::core::v1::PersistentVolumeClaim;
use crate::k8s_openapi::api::resource::v1::ResourceClaim;
use crate::quantity::Quantity;
use crate::volume::storage_class;
use std::collections::{BTreeMap, BTreeSet};

/// Separator between the name of a StorageClass and the resource that is limited for it.
const STORAGE_CLASS_INFIX: &str = ".storageclass.storage.k8s.io/";

/// Suffix that turns the name of a DeviceClass into the resource that counts its devices.
const DEVICE_CLASS_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";

/// Number of devices charged for a request for all devices: the maximum that a claim can get.
const ALL_DEVICES: i64 = 32;

/// Returns whether PersistentVolumeClaims use a resource, of one StorageClass or of all.
pub(super) fn tracks_volumes(name: &str) -> bool {
    let resource = name.rfind(STORAGE_CLASS_INFIX).map_or(name, |at| &name[at + STORAGE_CLASS_INFIX.len()..]);
    matches!(resource, "persistentvolumeclaims" | "requests.storage")
}

/// Returns whether ResourceClaims use a resource.
pub(super) fn tracks_devices(name: &str) -> bool {
    name.ends_with(DEVICE_CLASS_SUFFIX)
}

/// Returns the usage of a PersistentVolumeClaim.
pub(super) fn volume_usage(claim: &PersistentVolumeClaim) -> Amounts {
    let one = Quantity::of(1);
    let mut usage = Amounts::from([("count/persistentvolumeclaims".to_owned(), one)]);
    let class = storage_class(claim);
    let resources = [("persistentvolumeclaims", Some(one)), ("requests.storage", storage(claim))];
    for (name, amount) in resources.into_iter().filter_map(|(name, amount)| Some((name, amount?))) {
        usage.insert(name.to_owned(), amount);
        if let Some(class) = class {
            usage.insert(format!("{class}{STORAGE_CLASS_INFIX}{name}"), amount);
        }
    }
    usage
}

/// Returns the storage that a claim requests, or its allocated storage if that is more: the volume may have grown
/// before the request was reduced.
fn storage(claim: &PersistentVolumeClaim) -> Option<Quantity> {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let asked = parse(resources.and_then(|resources| resources.requests.as_ref())).remove("storage")?;
    let allocated = claim.status.as_ref().and_then(|status| status.allocated_resources.as_ref());
    let allocated = parse(allocated).remove("storage").filter(|allocated| *allocated > asked);
    Some(allocated.unwrap_or(asked).round_up())
}

/// Returns the VolumeAttributesClasses that a claim names, has or is changing to.
pub(super) fn attributes_classes(claim: &PersistentVolumeClaim) -> BTreeSet<String> {
    let asked = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.clone());
    let status = claim.status.as_ref();
    let current = status.and_then(|status| status.current_volume_attributes_class_name.clone());
    let next =
        status.and_then(|status| status.modify_volume_status.as_ref()?.target_volume_attributes_class_name.clone());
    [asked, current, next].into_iter().flatten().filter(|class| !class.is_empty()).collect()
}

/// Returns the usage of a ResourceClaim. Of alternatives, the one with most devices of a class counts.
pub(super) fn device_usage(claim: &ResourceClaim) -> Amounts {
    let mut usage = Amounts::from([("count/resourceclaims.resource.k8s.io".to_owned(), Quantity::of(1))]);
    let requests = claim.spec.as_ref().and_then(|spec| spec.devices.as_ref()?.requests.as_ref());
    for request in requests.into_iter().flatten() {
        let mut most = BTreeMap::<&str, i64>::new();
        let alternatives = request.first_available.as_deref().unwrap_or_default();
        if let Some(exactly) = request.exactly.as_ref().filter(|_| alternatives.is_empty()) {
            most.insert(&exactly.device_class_name, devices(exactly.allocation_mode.as_deref(), exactly.count));
        }
        for one in alternatives {
            let number = devices(one.allocation_mode.as_deref(), one.count);
            let before = most.entry(&one.device_class_name).or_default();
            *before = number.max(*before);
        }
        let most =
            most.into_iter().map(|(class, number)| (format!("{class}{DEVICE_CLASS_SUFFIX}"), Quantity::of(number)));
        add(&mut usage, &most.collect());
    }
    usage
}

fn devices(mode: Option<&str>, count: Option<i64>) -> i64 {
    match mode {
        Some("ExactCount") => count.unwrap_or_default(),
        Some("All") => ALL_DEVICES,
        // An allocation mode from a newer version cannot be counted.
        _ => 0,
    }
}
