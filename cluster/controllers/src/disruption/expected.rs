//! The number of pods that a PodDisruptionBudget covers, and how many of them must stay healthy.

use super::BudgetView;
use crate::owner;
use crate::percent::scaled;
use crate::replicaset::Replicated;
use api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use api::core::v1::{Pod, ReplicationController};
use api::policy::v1::PodDisruptionBudgetSpec;
use api::{IntOrString, ObjectExt};
use client::Caches;
use std::collections::BTreeMap;

/// The numbers of pods that a budget implies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Desired {
    /// Number of pods that there should be.
    pub expected: i32,
    /// Number of pods that must be healthy.
    pub desired: i32,
}

/// Computes the numbers of pods that a budget implies.
///
/// # Errors
/// A percentage in it cannot be parsed, or a pod's controller, on whose size it depends, is not found.
pub fn desired(spec: Option<&PodDisruptionBudgetSpec>, view: &BudgetView<'_>) -> Result<Desired, String> {
    let max_unavailable = spec.and_then(|spec| spec.max_unavailable.as_ref());
    let min_available = spec.and_then(|spec| spec.min_available.as_ref());
    if let Some(max_unavailable) = max_unavailable {
        let expected = expected(view)?;
        let unavailable = scaled(max_unavailable, expected, true)?;
        return Ok(Desired { expected, desired: expected.saturating_sub(unavailable).max(0) });
    }
    match min_available {
        None => Ok(Desired { expected: 0, desired: 0 }),
        Some(IntOrString::Int(number)) => {
            Ok(Desired { expected: i32::try_from(view.pods.len()).unwrap_or(i32::MAX), desired: *number })
        }
        Some(percent @ IntOrString::String(_)) => {
            let expected = expected(view)?;
            Ok(Desired { expected, desired: scaled(percent, expected, true)? })
        }
    }
}

/// Adds up the sizes of the pods' controllers. Pods without a controller do not count, as upstream.
fn expected(view: &BudgetView<'_>) -> Result<i32, String> {
    let mut sizes: BTreeMap<String, i32> = BTreeMap::new();
    for pod in view.pods.iter().filter(|pod| pod.controller().is_some()) {
        let (uid, size) = (view.scale)(pod).ok_or_else(|| format!("found no controllers for pod {:?}", pod.name()))?;
        sizes.insert(uid, size);
    }
    Ok(sizes.values().fold(0, |sum: i32, size| sum.saturating_add(*size)))
}

/// Returns UID and size of a pod's controller: a StatefulSet, a ReplicationController, a ReplicaSet, or the
/// Deployment above that.
pub fn scale_of(caches: &Caches, pod: &Pod) -> Option<(String, i32)> {
    if let Some(set) = owner::of::<StatefulSet, Pod>(caches, pod) {
        return Some((set.uid().to_owned(), set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1)));
    }
    if let Some(set) = owner::of::<ReplicationController, Pod>(caches, pod) {
        return Some((set.uid().to_owned(), set.replicas()));
    }
    let set = owner::of::<ReplicaSet, Pod>(caches, pod)?;
    match set.controller() {
        Some(controller) if controller.kind == "Deployment" => {
            let deployment = owner::of::<Deployment, ReplicaSet>(caches, set)?;
            let replicas = deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
            Some((deployment.uid().to_owned(), replicas))
        }
        _ => Some((set.uid().to_owned(), set.replicas())),
    }
}
