//! PodTopologySpread: the `ScheduleAnyway` constraints, and the defaults for pods of Services and workloads.

use super::{Context, MAX, Scores};
use crate::domains::Counts;
use crate::filter::spread::is_counted;
use crate::node::{HOSTNAME, NodeId, ZONE};
use crate::pod::PodInfo;
use crate::profile::Constraint;
use api::ObjectExt;
use api::apps::v1::{ReplicaSet, StatefulSet};
use api::core::v1::{ReplicationController, Service};
use api::matching::{Labels, Requirement, Selector};
use client::Caches;
use std::collections::BTreeSet;

/// Upstream's default constraints for pods without any: topology key and skew.
const DEFAULTS: [(&str, i64); 2] = [(HOSTNAME, 3), (ZONE, 5)];
/// Factor by which logarithms are scaled to integers.
const MICRO: i128 = 1_000_000;

/// A constraint with its counts.
struct Counted {
    /// Number of matching pods for each candidate; `None` if it lacks the topology label.
    counts: Vec<Option<i64>>,
    max_skew: i64,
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
    // Nodes without the topology labels score 0, except under the built-in constraints.
    let needs_keys = !pod.spread.is_empty() || pod.profile.default_constraints.is_some();
    let keys: Vec<_> = constraints.iter().map(|it| context.cache.domains(&it.topology_key)).collect();
    let takes_part = |id: NodeId| !needs_keys || keys.iter().all(|domains| domains.of(id).is_some());
    let counted: Vec<Counted> = constraints.iter().map(|it| count(context, it, takes_part)).collect();
    let candidates = context.candidates.iter().enumerate();
    let raw: Vec<Option<i128>> =
        candidates.map(|(i, it)| takes_part(it.info.id).then(|| raw_score(i, &counted))).collect();
    let known = || raw.iter().flatten().copied();
    let (least, most) = (known().min().unwrap_or(0), known().max().unwrap_or(0));
    let score = |raw: Option<i128>| match raw {
        None => 0,
        Some(_) if most == 0 => MAX,
        Some(raw) => i64::try_from(i128::from(MAX) * (most + least - raw) / most).unwrap_or(0),
    };
    Some(raw.into_iter().map(score).collect())
}

fn count(context: &Context<'_>, constraint: &Constraint, takes_part: impl Fn(NodeId) -> bool) -> Counted {
    let (pod, cache) = (context.pod, context.cache);
    let domains = cache.domains(&constraint.topology_key);
    let per_node = cache.matching(pod.namespace(), &constraint.selector);
    let candidates = || context.candidates.iter().map(|it| it.info.id);
    let taking_part = candidates().filter(|id| takes_part(*id));
    let (counts, size) = if constraint.topology_key == HOSTNAME {
        // Each node is its own domain, even if two have the same label.
        (candidates().map(|id| domains.of(id).map(|_| per_node[id])).collect(), taking_part.count())
    } else {
        let size = taking_part.filter_map(|id| domains.of(id)).collect::<BTreeSet<usize>>().len();
        let mut sums = Counts::new(domains);
        for (id, count) in per_node.into_iter().enumerate() {
            if count > 0 && takes_part(id) && is_counted(constraint, pod, cache.info(id)) {
                sums.add(id, count);
            }
        }
        (candidates().map(|id| sums.get(id)).collect(), size)
    };
    Counted { counts, max_skew: constraint.max_skew, weight_micro: ln_micro(size as u64 + 2) }
}

/// Returns the weighted sum of the counts in a candidate's domains, rounded to an integer as upstream does.
fn raw_score(candidate: usize, counted: &[Counted]) -> i128 {
    let of =
        |it: &Counted| Some(i128::from(it.counts[candidate]?) * it.weight_micro + i128::from(it.max_skew - 1) * MICRO);
    (counted.iter().filter_map(of).sum::<i128>() + MICRO / 2) / MICRO
}

/// Returns the default constraints for a pod without its own, if it belongs to a Service or a workload.
fn defaults(pod: &PodInfo, caches: &Caches) -> Vec<Constraint> {
    let selector = default_selector(pod, caches);
    if selector.is_everything() {
        return Vec::new();
    }
    if let Some(listed) = &pod.profile.default_constraints {
        return listed.iter().map(|it| Constraint { selector: selector.clone(), ..it.clone() }).collect();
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
    for service in caches.selecting::<Service>(pod.namespace(), pod.labels()) {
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
        "ReplicaSet" => caches.get::<ReplicaSet>(pod.namespace(), &owner.name).map(|it| &it.spec.selector),
        "StatefulSet" => caches.get::<StatefulSet>(pod.namespace(), &owner.name).map(|it| &it.spec.selector),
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
