//! The ResourceQuota usage of objects: the computation that admission and the quota controller share.
//!
//! ```text
//! Pod, Service, ... ──▶ Footprint { usage, scopes } ──selects──▶ summed by resource ──▶ status.used
//! ```
//!
//! The names of resources and the amounts are those of upstream's evaluators (`pkg/quota/v1/evaluator/core`).
//!
//! **Invariant:** a footprint has no resource that its kind does not track, so that usage can be summed over all kinds
//! (`every_resource_that_is_used_is_tracked`).

mod claims;
pub mod pods;
#[cfg(test)]
mod tests;

use crate::Timestamp;
use crate::amounts::{Amounts, parse};
use crate::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, ResourceQuotaSpec, Service};
use crate::core::v1::{ScopedResourceSelectorRequirement, ServiceSpec};
use crate::k8s_openapi::api::resource::v1::ResourceClaim;
use crate::quantity::Quantity;
use crate::resource::{Resource, Source};
use std::collections::BTreeSet;

/// Prefix of the resources that count the objects of a kind.
const COUNT: &str = "count/";

/// The usage of an object, and the properties by which quota scopes select it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Usage of each resource.
    pub usage: Amounts,
    scoped: Scoped,
}

/// The properties of an object that scopes match on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Scoped {
    /// No scope selects the object.
    #[default]
    Never,
    Pod(pods::Traits),
    /// The VolumeAttributesClasses that a PersistentVolumeClaim names.
    VolumeClaim(BTreeSet<String>),
}

impl Footprint {
    /// Returns the footprint of a Pod at the time `now`. A terminated pod uses only `count/pods`.
    pub fn of_pod(pod: &Pod, now: Timestamp) -> Self {
        Self { usage: pods::usage(pod, now), scoped: Scoped::Pod(pods::Traits::of(pod)) }
    }

    /// Returns the footprint of a Service.
    pub fn of_service(service: &Service) -> Self {
        let ports = service.spec.as_ref().map(node_ports).unwrap_or_default();
        let is_balanced = service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("LoadBalancer");
        let usage = [
            ("count/services", 1),
            ("services", 1),
            ("services.loadbalancers", i64::from(is_balanced)),
            ("services.nodeports", ports),
        ];
        Self { usage: usage.map(|(name, amount)| (name.to_owned(), Quantity::of(amount))).into(), ..Self::default() }
    }

    /// Returns the footprint of a PersistentVolumeClaim.
    pub fn of_volume_claim(claim: &PersistentVolumeClaim) -> Self {
        Self { usage: claims::volume_usage(claim), scoped: Scoped::VolumeClaim(claims::attributes_classes(claim)) }
    }

    /// Returns the footprint of a ResourceClaim.
    pub fn of_device_claim(claim: &ResourceClaim) -> Self {
        Self { usage: claims::device_usage(claim), ..Self::default() }
    }

    /// Returns the footprint of `number` objects of any other kind, which are only counted.
    pub fn of_others(resource: &Resource, number: usize) -> Self {
        let number = Quantity::of(i64::try_from(number).unwrap_or(i64::MAX));
        let names = [Some(format!("{COUNT}{}", resource.qualified())), alias(resource).map(str::to_owned)];
        Self { usage: names.into_iter().flatten().map(|name| (name, number)).collect(), ..Self::default() }
    }

    /// Returns whether all scopes of a quota select the object. A quota without scopes selects every object.
    pub fn is_selected(&self, quota: &ResourceQuotaSpec) -> bool {
        let exists = |scope: &String| self.is_in(scope, "Exists", &[]);
        let matches = |selector: &ScopedResourceSelectorRequirement| {
            self.is_in(&selector.scope_name, &selector.operator, selector.values.as_deref().unwrap_or_default())
        };
        let selectors = quota.scope_selector.iter().flat_map(|selector| selector.match_expressions.iter().flatten());
        quota.scopes.iter().flatten().all(exists) && selectors.into_iter().all(matches)
    }

    fn is_in(&self, scope: &str, operator: &str, values: &[String]) -> bool {
        match (&self.scoped, scope) {
            (Scoped::Pod(pod), "Terminating") => pod.has_deadline,
            (Scoped::Pod(pod), "NotTerminating") => !pod.has_deadline,
            (Scoped::Pod(pod), "BestEffort") => pod.is_best_effort,
            (Scoped::Pod(pod), "NotBestEffort") => !pod.is_best_effort,
            (Scoped::Pod(pod), "CrossNamespacePodAffinity") => pod.crosses_namespaces,
            (Scoped::Pod(pod), "PriorityClass") => has_value(pod.priority_class.as_deref(), operator, values),
            (Scoped::VolumeClaim(classes), "VolumeAttributesClass") if classes.is_empty() => {
                has_value(None, operator, values)
            }
            (Scoped::VolumeClaim(classes), "VolumeAttributesClass") => {
                classes.iter().any(|class| has_value(Some(class), operator, values))
            }
            (Scoped::Never | Scoped::Pod(_) | Scoped::VolumeClaim(_), _) => false,
        }
    }
}

/// Compares a value as label selectors do: `NotIn` also matches an absent value.
fn has_value(value: Option<&str>, operator: &str, values: &[String]) -> bool {
    let listed = value.is_some_and(|value| values.iter().any(|one| one == value));
    match operator {
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "In" => listed,
        "NotIn" => !listed,
        // Validation accepts no other operator.
        _ => false,
    }
}

/// Returns the number of node ports that a Service requests. They may not be allocated yet.
fn node_ports(spec: &ServiceSpec) -> i64 {
    let ports = spec.ports.as_deref().unwrap_or_default();
    let number = match spec.type_.as_deref() {
        Some("LoadBalancer") if spec.allocate_load_balancer_node_ports == Some(false) => {
            ports.iter().filter(|port| port.node_port.unwrap_or_default() != 0).count()
        }
        Some("LoadBalancer" | "NodePort") => ports.len(),
        _ => 0,
    };
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Returns whether quotas can limit the objects of a kind. Events are never counted, as upstream.
pub fn can_limit(resource: &Resource) -> bool {
    let is_event = matches!(resource.names(), ("" | "events.k8s.io", "Event"));
    resource.namespaced && resource.source == Source::Store && !is_event
}

/// Returns whether objects of a kind use the resource `name` of a quota.
pub fn tracks(resource: &Resource, name: &str) -> bool {
    let counted = || {
        let Some(group) = name.strip_prefix(COUNT).and_then(|rest| rest.strip_prefix(&*resource.plural)) else {
            return false;
        };
        if resource.group.is_empty() { group.is_empty() } else { group.strip_prefix('.') == Some(&resource.group) }
    };
    match resource.names() {
        ("", "Pod") => counted() || pods::tracks(name),
        ("", "Service") => counted() || matches!(name, "services" | "services.loadbalancers" | "services.nodeports"),
        ("", "PersistentVolumeClaim") => counted() || claims::tracks_volumes(name),
        ("resource.k8s.io", "ResourceClaim") => counted() || claims::tracks_devices(name),
        _ => can_limit(resource) && (counted() || alias(resource) == Some(name)),
    }
}

/// Returns the older name for the number of objects of a kind, if it has one.
fn alias(resource: &Resource) -> Option<&'static str> {
    match resource.names() {
        ("", "ConfigMap") => Some("configmaps"),
        ("", "ReplicationController") => Some("replicationcontrollers"),
        ("", "ResourceQuota") => Some("resourcequotas"),
        ("", "Secret") => Some("secrets"),
        _ => None,
    }
}

/// Returns the limits that a quota enforces. Those of its spec take effect once the usage has been computed.
pub fn enforced(quota: &ResourceQuota) -> Amounts {
    parse(quota.status.as_ref().and_then(|status| status.hard.as_ref()))
}
