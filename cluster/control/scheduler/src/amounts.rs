//! Amounts of resources: the capacity of nodes and the requests of pods.
//!
//! Sums are held in 128 bits and single amounts fit into 64. So adding and subtracting a pod always returns to the
//! previous value, whatever amounts a user wrote.

use api::QuantityText;
use api::core::v1::{PodSpec, PodStatus};
use api::quantity::Quantity;
use std::collections::BTreeMap;

/// CPU that scores assume for a container without a request, in thousandths: upstream's `DefaultMilliCPURequest`.
const DEFAULT_CPU_MILLI: i64 = 100;
/// Memory that scores assume for a container without a request, in bytes: upstream's `DefaultMemoryRequest`.
const DEFAULT_MEMORY: i64 = 200 * 1024 * 1024;

/// Amounts of each resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Amounts {
    /// Thousandths of a CPU.
    pub cpu_milli: i128,
    /// Bytes of memory.
    pub memory: i128,
    /// Bytes of ephemeral storage.
    pub ephemeral: i128,
    /// Extended resources, huge pages and the like, by name.
    pub scalars: BTreeMap<String, i128>,
}

/// CPU and memory of a pod for scoring, with defaults for containers without requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Nonzero {
    /// Thousandths of a CPU.
    pub cpu_milli: i128,
    /// Bytes of memory.
    pub memory: i128,
}

/// A resource that a profile scores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    Cpu,
    Memory,
    Ephemeral,
    /// An extended resource, or huge pages.
    Scalar(String),
}

impl Resource {
    /// Returns the resource of a name.
    pub fn named(name: &str) -> Self {
        match name {
            "cpu" => Self::Cpu,
            "memory" => Self::Memory,
            "ephemeral-storage" => Self::Ephemeral,
            name => Self::Scalar(name.to_owned()),
        }
    }
}

/// A list of resources as it is in API objects.
pub type List = BTreeMap<String, QuantityText>;

impl Amounts {
    /// Parses a list. Skips invalid quantities; the API server does not accept them.
    pub fn of(list: Option<&List>) -> Self {
        Self::rounded(&api::amounts::parse(list))
    }

    fn rounded(quantities: &api::amounts::Amounts) -> Self {
        let mut amounts = Self::default();
        for (name, quantity) in quantities {
            match name.as_str() {
                "cpu" => amounts.cpu_milli = quantity.milli_value().into(),
                "memory" => amounts.memory = quantity.value().into(),
                "ephemeral-storage" => amounts.ephemeral = quantity.value().into(),
                name if is_scalar(name) => {
                    amounts.scalars.insert(name.to_owned(), quantity.value().into());
                }
                // Pods are counted separately, and other resources do not affect scheduling.
                _ => {}
            }
        }
        amounts
    }

    /// Returns the amount of a resource.
    pub fn get(&self, resource: &Resource) -> i128 {
        match resource {
            Resource::Cpu => self.cpu_milli,
            Resource::Memory => self.memory,
            Resource::Ephemeral => self.ephemeral,
            Resource::Scalar(name) => self.scalars.get(name).copied().unwrap_or(0),
        }
    }

    /// Adds `other`.
    pub fn add(&mut self, other: &Self) {
        self.each(other, |mine, theirs| *mine += theirs);
    }

    /// Subtracts `other`.
    pub fn sub(&mut self, other: &Self) {
        self.each(other, |mine, theirs| *mine -= theirs);
        self.scalars.retain(|_, amount| *amount != 0);
    }

    /// Returns whether all amounts are 0.
    pub fn is_zero(&self) -> bool {
        self.cpu_milli == 0 && self.memory == 0 && self.ephemeral == 0 && self.scalars.values().all(|it| *it == 0)
    }

    fn each(&mut self, other: &Self, apply: impl Fn(&mut i128, i128)) {
        apply(&mut self.cpu_milli, other.cpu_milli);
        apply(&mut self.memory, other.memory);
        apply(&mut self.ephemeral, other.ephemeral);
        for (name, amount) in &other.scalars {
            match self.scalars.get_mut(name) {
                Some(mine) => apply(mine, *amount),
                None => {
                    let mut mine = 0;
                    apply(&mut mine, *amount);
                    self.scalars.insert(name.clone(), mine);
                }
            }
        }
    }
}

/// Returns whether a resource is counted under its own name in whole numbers: extended resources, huge pages,
/// attachable volumes.
pub fn is_scalar(name: &str) -> bool {
    name.contains('/') || name.starts_with("hugepages-") || name.starts_with("attachable-volumes-")
}

/// Returns the requests of a pod for filters, and for scores.
pub fn pod_requests(spec: &PodSpec, status: Option<&PodStatus>) -> (Amounts, Nonzero) {
    let requests = api::pod::requests(spec, status);
    // With pod-level requests, a default applies only to a resource that no part of the pod requests, as upstream.
    let is_pod_level = !api::pod::requests_of(spec.resources.as_ref()).is_empty();
    let defaults = [("cpu", Quantity::of_milli(DEFAULT_CPU_MILLI)), ("memory", Quantity::of(DEFAULT_MEMORY))];
    let defaults = defaults.into_iter().filter(|(name, _)| !(is_pod_level && requests.contains_key(*name)));
    let defaults = defaults.map(|(name, amount)| (name.to_owned(), amount)).collect();
    let scored = Amounts::rounded(&api::pod::requests_with_defaults(spec, status, &defaults));
    (Amounts::rounded(&requests), Nonzero { cpu_milli: scored.cpu_milli, memory: scored.memory })
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::{Container, ResourceRequirements};
    use expect_test::{Expect, expect};

    fn resources(text: &str) -> Option<ResourceRequirements> {
        let pairs = text.split(',').filter_map(|it| it.split_once('='));
        let requests = pairs.map(|(name, value)| (name.to_owned(), QuantityText(value.to_owned()))).collect();
        Some(ResourceRequirements { requests: Some(requests), ..Default::default() })
    }

    /// Parses a pod and shows its requests. `cpu=1,memory=1Mi` is a container; with `i:` before it an init container,
    /// with `s:` a sidecar, with `p:` the pod as a whole, with `o:` the overhead.
    fn check(pod: &str, expected: Expect) {
        let mut spec = PodSpec { init_containers: Some(vec![]), ..PodSpec::default() };
        for part in pod.split_whitespace() {
            let (kind, text) = part.split_once(':').unwrap_or(("c", part));
            let mut container = Container { resources: resources(text), ..Container::default() };
            match kind {
                "c" => spec.containers.push(container),
                "p" => spec.resources = container.resources,
                "o" => spec.overhead = resources(text).and_then(|it| it.requests),
                kind => {
                    container.restart_policy = (kind == "s").then(|| "Always".to_owned());
                    spec.init_containers.get_or_insert_default().push(container);
                }
            }
        }
        let (asked, scored) = pod_requests(&spec, None);
        let scalars: String = asked.scalars.iter().map(|(name, amount)| format!(" {name}={amount}")).collect();
        let text =
            format!("{}m {}B{scalars} scored {}m {}B", asked.cpu_milli, asked.memory, scored.cpu_milli, scored.memory);
        expected.assert_eq(&text);
    }

    #[test]
    fn containers_add_up_and_the_largest_init_container_counts() {
        check("cpu=1,memory=10 cpu=500m", expect!["1500m 10B scored 1500m 209715210B"]);
        check("cpu=1,memory=10 i:cpu=3,memory=1 i:cpu=2,memory=2", expect!["3000m 10B scored 3000m 10B"]);
        check("a.b/gpu=2 i:a.b/gpu=3", expect!["0m 0B a.b/gpu=3 scored 100m 209715200B"]);
    }

    #[test]
    fn sidecars_add_to_all_later_containers() {
        check("cpu=1,memory=1 s:cpu=1,memory=1 i:cpu=2,memory=0", expect!["3000m 2B scored 3000m 2B"]);
        check("cpu=1,memory=1 i:cpu=2,memory=0 s:cpu=1,memory=1", expect!["2000m 2B scored 2000m 2B"]);
    }

    #[test]
    fn pod_level_requests_override_and_overhead_is_added() {
        check("cpu=1,memory=1 p:cpu=4 o:cpu=100m,memory=1", expect!["4100m 2B scored 4100m 2B"]);
    }

    #[test]
    fn with_pod_level_requests_only_unrequested_resources_get_defaults() {
        check("memory=1 cpu=1 p:cpu=4", expect!["4000m 1B scored 4000m 1B"]);
        check("cpu=1 p:cpu=4", expect!["4000m 0B scored 4000m 209715200B"]);
    }

    #[test]
    fn a_missing_request_scores_as_the_default_but_an_explicit_zero_does_not() {
        check("cpu=0,memory=0", expect!["0m 0B scored 0m 0B"]);
        check("x=1", expect!["0m 0B scored 100m 209715200B"]);
    }

    #[test]
    fn a_resized_container_counts_with_its_largest_size() {
        let held = |wanted: &str, has: &str, reason: &str| {
            let requests = |cpu: &str| serde_json::json!({"requests": {"cpu": cpu}});
            let spec = serde_json::json!({"containers": [{"name": "c", "resources": requests(wanted)}]});
            let status = serde_json::json!({
                "conditions": [{"type": "PodResizePending", "status": "True", "reason": reason}],
                "containerStatuses": [{"name": "c", "resources": requests(has), "allocatedResources": {"cpu": has}}],
            });
            let status = serde_json::from_value(status).unwrap();
            pod_requests(&serde_json::from_value(spec).unwrap(), Some(&status)).0.cpu_milli
        };
        assert_eq!([held("1", "3", ""), held("3", "1", "Deferred"), held("64", "1", "Infeasible")], [3000, 3000, 1000]);
    }

    #[test]
    fn adding_and_subtracting_huge_amounts_is_exact() {
        let huge = Amounts { cpu_milli: i64::MAX.into(), memory: i64::MAX.into(), ..Amounts::default() };
        let mut sum = Amounts { cpu_milli: 7, ..Amounts::default() };
        sum.add(&huge);
        sum.add(&huge);
        sum.sub(&huge);
        sum.sub(&huge);
        assert_eq!(sum, Amounts { cpu_milli: 7, ..Amounts::default() });
    }
}
