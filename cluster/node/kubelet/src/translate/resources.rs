//! The resource limits of containers, in the form of cgroups.

use crate::config::AgentConfig;
use crate::pod::{Kind, containers};
use crate::resources::{self, Amounts};
use crate::runtime::Resources;
use crate::upkeep::cgroups;
use api::QuantityText;
use api::core::v1::{Container, Pod, ResourceRequirements};
use api::pod::QosClass;
use std::collections::BTreeMap;

/// Score of processes that are killed last when the node runs out of memory: Kubernetes' score for guaranteed pods.
const GUARANTEED: i64 = -997;
/// Score of processes that are killed first: Kubernetes' score for pods without requests.
const BEST_EFFORT: i64 = 1000;
/// The priority class of pods that the node needs to work.
const NODE_CRITICAL: &str = "system-node-critical";
/// Period of CPU quotas in the kernel and in Kubernetes.
const PERIOD_US: i64 = 100_000;

/// Returns the CPU weight and the limits of a container. Without a limit of its own, it has that of its pod.
pub(crate) fn container(pod: &Pod, container: &Container, node: &AgentConfig) -> Resources {
    let own = container.resources.clone().unwrap_or_default();
    let shared = pod.spec.as_ref().and_then(|spec| spec.resources.clone()).unwrap_or_default();
    let limit = |name| match given(&own.limits, name) {
        Some(amount) if amount > 0 => amount,
        Some(_) | None => given(&shared.limits, name).unwrap_or(0),
    };
    let limits = own.limits.iter().flatten().map(|(name, text)| (name.clone(), resources::amount(name, &text.0)));
    let mut limited = Resources {
        cpu_shares: cgroups::shares(given(&own.requests, "cpu").unwrap_or_else(|| limit("cpu"))),
        cpu_quota_us: cgroups::quota_us(limit("cpu")),
        cpu_period_us: PERIOD_US,
        memory_limit_bytes: limit("memory"),
        oom_score_adj: oom_score(pod, container, node),
        hugepages: cgroups::hugepages(&limits.collect::<Amounts>()),
        ..Resources::default()
    };
    let settings = &node.containers;
    if settings.cgroup_v2 {
        // As in Kubernetes: a container that runs out of memory is killed with all of its processes.
        limited.unified.insert("memory.oom.group".to_owned(), "1".to_owned());
    }
    if settings.cgroup_v2 && settings.swap_limits {
        limited.unified.insert("memory.swap.max".to_owned(), "0".to_owned());
    }
    limited
}

fn given(amounts: &Option<BTreeMap<String, QuantityText>>, name: &str) -> Option<i64> {
    amounts.as_ref()?.get(name).map(|text| resources::amount(name, &text.0))
}

/// Returns a container's OOM score. Of burstable pods, those with smaller memory requests are killed first when the
/// node runs out of memory.
fn oom_score(pod: &Pod, container: &Container, node: &AgentConfig) -> i64 {
    let spec = pod.spec.as_ref();
    let class = QosClass::of(pod);
    if class == QosClass::Guaranteed || spec.and_then(|spec| spec.priority_class_name.as_deref()) == Some(NODE_CRITICAL)
    {
        return GUARANTEED;
    }
    if class == QosClass::BestEffort {
        return BEST_EFFORT;
    }
    let of = |resources: Option<&ResourceRequirements>| {
        resources.and_then(|resources| given(&resources.requests, "memory")).unwrap_or(0)
    };
    let all = containers(pod);
    let sum: i64 = all.iter().map(|named| of(named.container.resources.as_ref())).sum();
    // The part of a pod's request that goes beyond its containers' is shared equally among them.
    let shared = of(spec.and_then(|spec| spec.resources.as_ref())).saturating_sub(sum).max(0);
    let shared = shared / i64::try_from(all.len()).unwrap_or(1).max(1);
    let score = |asked: i64| 1000 - 1000_i64.saturating_mul(asked) / node.capacity.memory_bytes.max(1);
    let mut own = score(of(container.resources.as_ref()) + shared);
    if all.iter().any(|named| named.name() == container.name && named.kind == Kind::Sidecar) {
        // A sidecar is not killed before the containers that need it.
        let regular = all.iter().filter(|named| named.kind == Kind::Regular);
        let least = regular.map(|named| of(named.container.resources.as_ref())).min().unwrap_or(0);
        own = own.min(score(least));
    }
    own.clamp(1000 + GUARANTEED, BEST_EFFORT - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::PodSpec;
    use expect_test::{Expect, expect};

    /// Checks containers, given as words `[s.]CPU,MEMORY/CPU,MEMORY`: requests before limits, `-` for none, `s.` for a
    /// sidecar. The first word is for the pod itself.
    fn check(words: &str, expect: Expect) {
        let amounts = |text: &str| {
            let pairs = ["cpu", "memory"].into_iter().zip(text.split(',')).filter(|(_, amount)| *amount != "-");
            let amounts = pairs.map(|(name, amount)| (name.to_owned(), QuantityText(amount.to_owned())));
            Some(amounts.collect::<BTreeMap<_, _>>()).filter(|amounts| !amounts.is_empty())
        };
        let resources = |word: &str| {
            let (requests, limits) = word.split_once('/').unwrap();
            ResourceRequirements { requests: amounts(requests), limits: amounts(limits), claims: None }
        };
        let mut words = words.split_whitespace();
        let own = resources(words.next().unwrap());
        let mut spec = PodSpec { resources: Some(own), ..PodSpec::default() };
        for (index, word) in words.enumerate() {
            let (sidecar, word) = word.strip_prefix("s.").map_or((false, word), |word| (true, word));
            let container = Container {
                name: index.to_string(),
                resources: Some(resources(word)),
                restart_policy: sidecar.then(|| "Always".to_owned()),
                ..Container::default()
            };
            if sidecar {
                spec.init_containers.get_or_insert_default().push(container);
            } else {
                spec.containers.push(container);
            }
        }
        let pod = Pod { spec: Some(spec), ..Pod::default() };
        let node = AgentConfig::new("n", "10.0.0.1".parse().unwrap(), "data");
        let shown = containers(&pod).into_iter().map(|named| {
            let limited = super::container(&pod, named.container, &node);
            let Resources { cpu_shares, cpu_quota_us, memory_limit_bytes, oom_score_adj, .. } = limited;
            format!("shares={cpu_shares} quota={cpu_quota_us} memory={memory_limit_bytes} oom={oom_score_adj}\n")
        });
        expect.assert_eq(&shown.collect::<String>());
    }

    /// The node has 16 GiB.
    #[test]
    fn weights_limits_and_scores_follow_from_requests_and_limits() {
        check(
            "-,-/-,- -,-/-,-",
            expect![[r#"
            shares=2 quota=0 memory=0 oom=1000
        "#]],
        );
        check(
            "-,-/-,- 500m,1Gi/500m,1Gi",
            expect![[r#"
            shares=512 quota=50000 memory=1073741824 oom=-997
        "#]],
        );
        check(
            "-,-/-,- 100m,4Gi/1,- -,-/-,1Gi",
            expect![[r#"
            shares=102 quota=100000 memory=0 oom=750
            shares=2 quota=0 memory=1073741824 oom=999
        "#]],
        );
        check(
            "-,-/-,- 1m,16Gi/1m,-",
            expect![[r#"
            shares=2 quota=1000 memory=0 oom=3
        "#]],
        );
    }

    #[test]
    fn a_sidecar_is_not_killed_before_regular_containers() {
        check(
            "-,-/-,- s.-,1Gi/-,- -,8Gi/-,-",
            expect![[r#"
            shares=2 quota=0 memory=0 oom=500
            shares=2 quota=0 memory=0 oom=500
        "#]],
        );
    }

    #[test]
    fn the_pods_limits_count_where_a_container_has_none() {
        check(
            "1,8Gi/2,8Gi -,-/-,- -,-/1,1Gi",
            expect![[r#"
            shares=2048 quota=200000 memory=8589934592 oom=750
            shares=1024 quota=100000 memory=1073741824 oom=750
        "#]],
        );
    }
}
