//! Validation of the resources of a pod as a whole, and of its containers' resource claims.

use super::super::amounts;
use crate::core::v1::{PodSpec, ResourceClaim, ResourceRequirements};
use crate::field::{Errors, Path, text};
use crate::names;
use crate::pod::{aggregate, is_pod_level_resource, limits_of, requests_of};
use std::collections::{BTreeMap, BTreeSet};

/// Validates a pod's overhead, and checks that its own resources suffice for its containers.
pub(super) fn validate_pod(spec: &PodSpec, path: &Path<'_>, errors: &mut Errors) {
    let overhead = ResourceRequirements { limits: spec.overhead.clone(), ..ResourceRequirements::default() };
    amounts::validate_requirements(&overhead, &path.child("overhead"), errors);
    let Some(own) = &spec.resources else { return };
    let own_path = path.child("resources");
    amounts::validate_requirements(own, &own_path, errors);
    if own.claims.is_some() {
        errors.forbidden(&own_path.child("claims"), "claims may not be set for Resources at pod-level");
    }
    let (requests, limits) = (requests_of(Some(own)), limits_of(Some(own)));
    let requested = aggregate(spec, &|container| requests_of(container.resources.as_ref()));
    let mut pages = aggregate(spec, &|container| limits_of(container.resources.as_ref()));
    pages.retain(|name, _| amounts::is_huge_pages(name));
    for (list, own, needed) in [("requests", &requests, requested), ("limits", &limits, pages)] {
        let path = own_path.child(list);
        for (name, amount) in own {
            if !is_pod_level_resource(name) {
                errors.not_supported(&path.key(name), name, &["cpu", "hugepages-", "memory"]);
            } else if let Some(sum) = needed.get(name).filter(|sum| *sum > amount) {
                let why = format!("must be greater than or equal to aggregate container {list} of {sum}");
                errors.invalid_text(&path.key(name), &amount.to_string(), why);
            }
        }
    }
    let containers = path.child("containers");
    for (i, container) in spec.containers.iter().enumerate() {
        for (name, amount) in limits_of(container.resources.as_ref()) {
            if let Some(limit) = limits.get(&name).filter(|limit| amount > **limit) {
                let why = format!("must be less than or equal to pod limits of {limit}");
                errors.invalid_text(
                    &containers.index(i).child("resources.limits").key(&name),
                    &amount.to_string(),
                    why,
                );
            }
        }
    }
}

/// Checks that a container names only `known` claims, and each either as a whole or by distinct requests.
pub(super) fn validate_claims(claims: &[ResourceClaim], known: &BTreeSet<&str>, path: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (i, claim) in claims.iter().enumerate() {
        let (path, request) = (path.index(i), text(&claim.request));
        if claim.name.is_empty() {
            errors.required(&path, "");
        } else if !known.contains(claim.name.as_str()) {
            errors.not_found(&path, &claim.name);
        }
        if !request.is_empty() {
            errors.each(&path.child("request"), request, names::dns1123_label(request));
        }
        let requests = seen.entry(&claim.name).or_default();
        if !requests.insert(request) || (requests.len() > 1 && requests.contains("")) {
            errors.duplicate(&path, &claim.name);
        }
    }
}
