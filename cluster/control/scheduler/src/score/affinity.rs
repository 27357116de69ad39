//! InterPodAffinity: the preferred terms, of the pod and of other pods.

use super::{Context, MAX, Scores};
use crate::cache::PerNode;
use crate::domains::Topology;
use crate::pod::Term;

/// Scores each node by the sum of the weights of all matching preferences in its domains.
pub fn scores(context: &Context<'_>) -> Scores {
    let pod = context.pod;
    if pod.profile.ignores_terms_of_others && pod.terms.as_ref().is_none_or(|terms| terms.preferred.is_empty()) {
        return None;
    }
    let sums = weigh(context);
    if sums.is_zero() {
        return None;
    }
    let raw = context.each(|it| sums.sum(it.info.id));
    let (least, most) = (raw.iter().min()?, raw.iter().max()?);
    let spread = most - least;
    Some(raw.iter().map(|score| if spread == 0 { 0 } else { MAX * (score - least) / spread }).collect())
}

fn weigh(context: &Context<'_>) -> Topology {
    let (pod, cache, caches) = (context.pod, context.cache, context.caches);
    let mut sums = Topology::default();
    let mut add = |term: &Term, weight: i64, pods: &PerNode| {
        let sums = sums.counts(&term.topology_key, |key| cache.domains(key));
        pods.iter().for_each(|(id, count)| sums.add(*id, weight * i64::from(*count)));
    };
    let means_us = |term: &Term| term.matches(pod.namespace(), pod.labels(), caches);
    for (terms, per_node) in cache.groups() {
        let required = terms.affinity.iter().map(|term| (pod.profile.hard_affinity_weight, term));
        let preferred = terms.preferred.iter().map(|(weight, term)| (*weight, term));
        for (weight, term) in required.chain(preferred).filter(|(_, term)| means_us(term)) {
            add(term, weight, per_node);
        }
    }
    for (weight, term) in pod.terms.iter().flat_map(|terms| &terms.preferred) {
        for (_, _, class) in cache.classes().filter(|(namespace, labels, _)| term.matches(namespace, labels, caches)) {
            add(term, *weight, &class.live);
            add(term, *weight, &class.ending);
        }
    }
    sums
}
