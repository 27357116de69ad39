//! The quota usage of pods, and the resources that quotas require them to specify.

use crate::amounts::Amounts;
use crate::core::v1::{Affinity, Pod, PodAffinityTerm, WeightedPodAffinityTerm};
use crate::kinds::{is_extended, is_native};
use crate::pod::{self, QosClass, limits_of, requests_of};
use crate::quantity::Quantity;
use crate::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// Prefix of the names that quotas have for requested resources.
const REQUESTS: &str = "requests.";

/// Prefix of the extended resources that stand for a DeviceClass.
const DEVICE_CLASS: &str = "deviceclass.resource.kubernetes.io/";

/// Resources that every container must specify if a quota limits them. Upstream keeps this for compatibility.
const REQUIRED: [&str; 6] = ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];

/// The properties of a pod that scopes match on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Traits {
    /// Whether the pod has an active deadline, which the scope `Terminating` selects.
    pub(super) has_deadline: bool,
    pub(super) is_best_effort: bool,
    pub(super) crosses_namespaces: bool,
    pub(super) priority_class: Option<String>,
}

impl Traits {
    pub(super) fn of(pod: &Pod) -> Self {
        let Some(spec) = &pod.spec else { return Self::default() };
        Self {
            has_deadline: spec.active_deadline_seconds.is_some_and(|seconds| seconds >= 0),
            is_best_effort: QosClass::of(pod) == QosClass::BestEffort,
            crosses_namespaces: spec.affinity.as_ref().is_some_and(crosses_namespaces),
            priority_class: spec.priority_class_name.clone().filter(|class| !class.is_empty()),
        }
    }
}

fn crosses_namespaces(affinity: &Affinity) -> bool {
    type Terms<'a> = (Option<&'a Vec<PodAffinityTerm>>, Option<&'a Vec<WeightedPodAffinityTerm>>);
    let crosses = |term: &PodAffinityTerm| {
        term.namespaces.as_ref().is_some_and(|names| !names.is_empty()) || term.namespace_selector.is_some()
    };
    let any = |(required, preferred): Terms<'_>| {
        required.into_iter().flatten().any(crosses)
            || preferred.into_iter().flatten().any(|weighted| crosses(&weighted.pod_affinity_term))
    };
    let (with, against) = (affinity.pod_affinity.as_ref(), affinity.pod_anti_affinity.as_ref());
    with.is_some_and(|it| {
        any((
            it.required_during_scheduling_ignored_during_execution.as_ref(),
            it.preferred_during_scheduling_ignored_during_execution.as_ref(),
        ))
    }) || against.is_some_and(|it| {
        any((
            it.required_during_scheduling_ignored_during_execution.as_ref(),
            it.preferred_during_scheduling_ignored_during_execution.as_ref(),
        ))
    })
}

/// Returns whether pods use a resource of a quota, besides `count/pods`.
pub(super) fn tracks(name: &str) -> bool {
    let requested = name.strip_prefix(REQUESTS);
    let resource = requested.or_else(|| name.strip_prefix("limits.")).unwrap_or(name);
    matches!(resource, "cpu" | "memory" | "ephemeral-storage")
        || name == "pods"
        || requested.unwrap_or(name).starts_with("hugepages-")
        || requested.is_some_and(|resource| !is_native(name) || resource.starts_with(DEVICE_CLASS))
}

/// Returns the usage of a pod at the time `now`.
pub(super) fn usage(pod: &Pod, now: Timestamp) -> Amounts {
    let mut usage = Amounts::from([("count/pods".to_owned(), Quantity::of(1))]);
    if ends(pod).is_some_and(|end| end < now) {
        return usage;
    }
    let status = pod.status.as_ref();
    let amounts = pod.spec.as_ref().map(|spec| (pod::requests(spec, status), pod::limits(spec, status)));
    let (requests, limits) = amounts.unwrap_or_default();
    usage.extend(named(&requests, &limits));
    usage
}

/// Returns the time at which a pod stops counting against quotas: the earliest time if it has terminated, and some time
/// after its deletion if its node does not confirm that. Returns `None` for an active pod.
pub fn ends(pod: &Pod) -> Option<Timestamp> {
    if pod::is_terminal(pod) {
        return Some(Timestamp::MIN);
    }
    let deleted = pod.metadata.deletion_timestamp.as_ref()?.0;
    let grace = SignedDuration::from_secs(pod.metadata.deletion_grace_period_seconds?);
    Some(deleted.checked_add(grace).unwrap_or(Timestamp::MAX))
}

/// Returns requests and limits by the names that quotas have for them.
fn named(requests: &Amounts, limits: &Amounts) -> Amounts {
    let mut named = Amounts::from([("pods".to_owned(), Quantity::of(1))]);
    for (name, amount) in requests {
        let has_own_name = matches!(&**name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-");
        if has_own_name {
            named.insert(name.clone(), *amount);
        }
        if has_own_name || is_extended(name) || name.starts_with(DEVICE_CLASS) {
            named.insert(format!("{REQUESTS}{name}"), *amount);
        }
    }
    for (name, amount) in limits.iter().filter(|(name, _)| matches!(&***name, "cpu" | "memory" | "ephemeral-storage")) {
        named.insert(format!("limits.{name}"), *amount);
    }
    named
}

/// Returns why a pod does not fulfil a quota with limits for `limited`: each container must specify CPU and memory if
/// they are limited. Returns `None` if it does.
pub fn unspecified<'a>(pod: &Pod, limited: impl Iterator<Item = &'a str>) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    if pod::has_pod_level_resources(spec) {
        return None;
    }
    let required: BTreeSet<&str> = limited.filter(|name| REQUIRED.contains(name)).collect();
    let mut missing = BTreeMap::<&str, BTreeSet<&str>>::new();
    for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
        let resources = container.resources.as_ref();
        let specified = named(&requests_of(resources), &limits_of(resources));
        for name in required.iter().filter(|name| !specified.contains_key(**name)) {
            missing.entry(name).or_default().insert(&container.name);
        }
    }
    let shown = |(name, containers): (&str, BTreeSet<&str>)| {
        format!("{name} for: {}", containers.into_iter().collect::<Vec<_>>().join(","))
    };
    let missing: Vec<String> = missing.into_iter().map(shown).collect();
    (!missing.is_empty()).then(|| format!("must specify {}", missing.join("; ")))
}
