//! PodTopologySpread: the `ScheduleAnyway` constraints, and the defaults for pods of Services and workloads.

use super::{Candidate, Context, MAX, Scores};
use crate::cache::PerNode;
use crate::filter::spread::{has_keys, is_counted};
use crate::node::{HOSTNAME, ZONE};
use crate::pod::{Constraint, PodInfo};
use api::ObjectExt;
use api::apps::v1::{ReplicaSet, StatefulSet};
use api::core::v1::{ReplicationController, Service};
use api::matching::{Labels, Requirement, Selector};
use client::Caches;
use std::collections::BTreeMap;

/// Upstream's default constraints for pods without any: topology key and skew.
const DEFAULTS: [(&str, i64); 2] = [(HOSTNAME, 3), (ZONE, 5)];
/// Factor by which logarithms are scaled to integers.
const MICRO: i128 = 1_000_000;

/// A constraint with its counts.
struct Counted {
    constraint: Constraint,
    per_node: PerNode,
    /// Number of matching pods in each domain that has a candidate. Not used for the hostname, where each node is its
    /// own domain.
    domains: BTreeMap<String, i64>,
    /// Logarithm of the number of domains, in millionths. It compensates for the smaller counts per domain in a
    /// topology with more domains.
    weight_micro: i128,
}

/// Scores each node: the fewer matching pods are in its domains, the better.
pub fn scores(context: &Context<'_>) -> Scores {
    let pod = context.pod;
    let constraints = if pod.spread.is_empty() {
        defaults(pod, context.caches)
    } else {
        pod.spread.iter().filter(|it| !it.hard).cloned().collect()
    };
    if constraints.is_empty() {
        return None;
    }
    // Nodes without the topology labels score 0 only for the pod's own constraints, not for the defaults.
    let needs_keys = !pod.spread.is_empty();
    let ignored = |it: &Candidate<'_>| needs_keys && !has_keys(constraints.iter(), it.facts);
    let counted = count(context, &constraints, ignored, needs_keys);
    let raw: Vec<Option<i128>> =
        context.candidates.iter().map(|it| (!ignored(it)).then(|| raw_score(it, &counted))).collect();
    let known = || raw.iter().flatten().copied();
    let (least, most) = (known().min().unwrap_or(0), known().max().unwrap_or(0));
    let score = |raw: Option<i128>| match raw {
        None => 0,
        Some(_) if most == 0 => MAX,
        Some(raw) => i64::try_from(i128::from(MAX) * (most + least - raw) / most).unwrap_or(0),
    };
    Some(raw.into_iter().map(score).collect())
}

fn count(
    context: &Context<'_>,
    constraints: &[Constraint],
    ignored: impl Fn(&Candidate<'_>) -> bool,
    needs_keys: bool,
) -> Vec<Counted> {
    let (pod, cache) = (context.pod, context.cache);
    let taking_part = || context.candidates.iter().filter(|it| !ignored(it));
    let count = |constraint: &Constraint| {
        let per_node = cache.matching(pod.namespace(), &constraint.selector);
        let key = constraint.topology_key.as_str();
        let mut domains: BTreeMap<String, i64> = BTreeMap::new();
        let size = if key == HOSTNAME {
            taking_part().count()
        } else {
            domains.extend(taking_part().filter_map(|it| it.facts.labels().get(key)).map(|it| (it.clone(), 0)));
            for (id, count) in &per_node {
                let Some(node) = &cache.info(*id).facts else { continue };
                let counts = (!needs_keys || has_keys(constraints.iter(), node)) && is_counted(constraint, pod, node);
                if let Some(sum) = node.labels().get(key).filter(|_| counts).and_then(|it| domains.get_mut(it)) {
                    *sum += i64::from(*count);
                }
            }
            domains.len()
        };
        let weight_micro = ln_micro(size as u64 + 2);
        Counted { constraint: constraint.clone(), per_node, domains, weight_micro }
    };
    constraints.iter().map(count).collect()
}

/// Returns the weighted sum of the counts in the node's domains, rounded to an integer as upstream does.
fn raw_score(node: &Candidate<'_>, counted: &[Counted]) -> i128 {
    let of = |it: &Counted| {
        let Some(domain) = node.facts.labels().get(&it.constraint.topology_key) else { return 0 };
        let count = if it.constraint.topology_key == HOSTNAME {
            it.per_node.get(&node.id).copied().unwrap_or(0).into()
        } else {
            it.domains.get(domain).copied().unwrap_or(0)
        };
        i128::from(count) * it.weight_micro + i128::from(it.constraint.max_skew - 1) * MICRO
    };
    (counted.iter().map(of).sum::<i128>() + MICRO / 2) / MICRO
}

/// Returns upstream's default constraints for a pod without its own, if it belongs to a Service or a workload.
fn defaults(pod: &PodInfo, caches: &Caches) -> Vec<Constraint> {
    let selector = default_selector(pod, caches);
    if selector.is_everything() {
        return Vec::new();
    }
    let constraint = |(key, max_skew): (&str, i64)| Constraint {
        topology_key: key.to_owned(),
        max_skew,
        min_domains: 1,
        hard: false,
        selector: selector.clone(),
        honor_affinity: true,
        honor_taints: false,
    };
    DEFAULTS.into_iter().map(constraint).collect()
}

/// Returns the combined selector of the Services that select the pod and of its controlling workload. It matches
/// everything if there are none.
fn default_selector(pod: &PodInfo, caches: &Caches) -> Selector {
    let mut selector = Selector::All(Vec::new());
    let mut equal = |labels: &Labels| {
        labels.iter().for_each(|(key, value)| selector.and(Requirement::equals(key, value)));
    };
    for service in caches.list::<Service>(pod.namespace()) {
        let wanted = service.spec.as_ref().and_then(|spec| spec.selector.as_ref()).filter(|it| !it.is_empty());
        if let Some(wanted) = wanted.filter(|it| it.iter().all(|(key, value)| pod.labels().get(key) == Some(value))) {
            equal(wanted);
        }
    }
    let Some(owner) = pod.pod.controller() else { return selector };
    if owner.kind == "ReplicationController" {
        let owner = caches.get::<ReplicationController>(pod.namespace(), &owner.name);
        owner.and_then(|it| it.spec.as_ref()).and_then(|spec| spec.selector.as_ref()).into_iter().for_each(equal);
    }
    let of_owner = match owner.kind.as_str() {
        "ReplicaSet" => {
            caches.get::<ReplicaSet>(pod.namespace(), &owner.name).and_then(|it| Some(&it.spec.as_ref()?.selector))
        }
        "StatefulSet" => {
            caches.get::<StatefulSet>(pod.namespace(), &owner.name).and_then(|it| Some(&it.spec.as_ref()?.selector))
        }
        _ => None,
    };
    if let Selector::All(all) = Selector::new(of_owner) {
        all.into_iter().for_each(|requirement| selector.and(requirement));
    }
    selector
}

/// Returns the natural logarithm of `n`, which must be at least 1, in millionths, rounded down.
fn ln_micro(n: u64) -> i128 {
    /// Fractional bits of the binary logarithm. With this many, its error is far below a millionth.
    const BITS: u32 = 32;
    /// ln 2 in units of 10^-12.
    const LN_2: u128 = 693_147_180_560;
    let whole = n.max(1).ilog2();
    let one = 1_u128 << 62;
    // Squares the quotient of `n` and the largest power of two not above it again and again. Each overflow past 2 is a
    // bit of the logarithm.
    let mut x = (u128::from(n.max(1)) << 62) >> whole;
    let mut log2 = u128::from(whole);
    for _ in 0..BITS {
        x = (x * x) >> 62;
        log2 <<= 1;
        if x >= 2 * one {
            x >>= 1;
            log2 |= 1;
        }
    }
    i128::try_from(((log2 * LN_2) >> BITS) / 1_000_000).unwrap_or(i128::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logarithms_are_right_to_a_millionth() {
        let known = [(1, 0), (2, 693_147), (3, 1_098_612), (10, 2_302_585), (1002, 6_909_753), (5002, 8_517_593)];
        for (n, expected) in known {
            assert!((ln_micro(n) - expected).abs() <= 1, "ln {n} = {} / {expected}", ln_micro(n));
        }
    }
}
