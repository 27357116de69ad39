//! The number of pods that a PodDisruptionBudget covers, and how many of them must stay healthy.

use super::BudgetView;
use crate::owner;
use crate::percent::scaled;
use crate::replicaset::Replicated;
use api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use api::autoscaling::v1::Scale;
use api::core::v1::{Pod, ReplicationController};
use api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use api::resource::{Resource, Subresource};
use api::{IntOrString, ObjectExt};
use client::{Answers, Caches};
use std::collections::BTreeMap;

/// The UID and the replicas of a controller, or the reason why they are unknown.
pub type Size = Result<(String, i32), String>;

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
        let (uid, size) = (view.scale)(pod)?;
        sizes.insert(uid, size);
    }
    Ok(sizes.values().fold(0, |sum: i32, size| sum.saturating_add(*size)))
}

/// Returns whether a budget depends on the sizes of its pods' controllers.
pub fn needs_sizes(budget: &PodDisruptionBudget) -> bool {
    let spec = budget.spec.as_ref();
    spec.is_some_and(|it| it.max_unavailable.is_some() || matches!(it.min_available, Some(IntOrString::String(_))))
}

/// Returns whether a kind has the subresource `scale`.
pub fn has_scale(kind: &Resource) -> bool {
    kind.subresources.contains(&Subresource::Scale)
}

/// Returns the path of the scale of a pod's controller, unless the caches have its size.
pub fn scale_path(caches: &Caches, pod: &Pod) -> Option<String> {
    let owner = pod.controller()?;
    let kind = caches.resource(owner.api_version.split_once('/').map_or("", |(group, _)| group), &owner.kind)?;
    let is_cached = kind.is::<StatefulSet>() || kind.is::<ReplicaSet>() || kind.is::<ReplicationController>();
    (has_scale(kind) && !is_cached).then(|| kind.path(pod.namespace(), &owner.name) + "/scale")
}

/// Returns the size of a pod's controller. `scales` has the responses for [`scale_path`].
pub fn size_of(caches: &Caches, scales: &Answers, pod: &Pod) -> Size {
    let size = match scale_path(caches, pod).and_then(|path| scales.get(&path)) {
        Some(answer) => {
            let scale: Scale = serde_json::from_slice(answer.as_ref()?).map_err(|error| error.to_string())?;
            let uid = scale.metadata.uid.filter(|uid| pod.controller().is_some_and(|owner| owner.uid == *uid));
            uid.map(|uid| (uid, scale.spec.and_then(|spec| spec.replicas).unwrap_or(0)))
        }
        None => cached_size(caches, pod),
    };
    size.ok_or_else(|| format!("found no controllers for pod {:?}", pod.name()))
}

/// Returns UID and size of a pod's controller: a StatefulSet, a ReplicationController, a ReplicaSet, or the
/// Deployment above that.
fn cached_size(caches: &Caches, pod: &Pod) -> Option<(String, i32)> {
    if let Some(set) = owner::of::<StatefulSet, Pod>(caches, pod) {
        return Some((set.uid().to_owned(), set.spec.replicas.unwrap_or(1)));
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
