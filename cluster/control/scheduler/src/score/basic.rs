//! Scores that depend only on the pod and the node.

use super::{Context, MAX, Scores, normalise};
use crate::node::NodeFacts;

/// Total image size up to which the score is 0: upstream's `minThreshold`.
const SMALL_IMAGE: i64 = 23 * 1024 * 1024;
/// Total image size per container from which the score is highest: upstream's `maxContainerThreshold`.
const LARGE_IMAGE: i64 = 1000 * 1024 * 1024;

/// Scores TaintToleration: the fewer `PreferNoSchedule` taints that the pod does not tolerate, the better.
pub fn taints(context: &Context<'_>) -> Scores {
    let avoided = |facts: &NodeFacts| {
        let taints = facts.taints().iter().filter(|taint| taint.effect == "PreferNoSchedule");
        taints.filter(|taint| !context.pod.tolerates(taint)).count()
    };
    let counts = context.each(|it| i64::try_from(avoided(it.facts)).unwrap_or(i64::MAX / MAX));
    Some(normalise(counts, true))
}

/// Scores NodeAffinity: the sum of the weights of the preferences that a node matches.
pub fn node_affinity(context: &Context<'_>) -> Scores {
    let preferences = || context.pod.node_preferences.iter().chain(&context.pod.profile.node_preferences);
    preferences().next()?;
    let met = |facts: &NodeFacts| {
        let met = preferences().filter(|(_, term)| term.matches(facts.name(), facts.labels()));
        met.map(|(weight, _)| *weight).sum()
    };
    Some(normalise(context.each(|it| met(it.facts)), false))
}

/// Scores ImageLocality: the more of the pod's images a node already has, the better, by size. An image counts more if
/// more nodes have it, so that a single node does not attract all pods with this image.
pub fn images(context: &Context<'_>) -> Scores {
    let containers = i64::try_from(context.pod.images.len()).unwrap_or(1).max(1);
    let nodes = i64::try_from(context.cache.order().len()).unwrap_or(1).max(1);
    let largest = LARGE_IMAGE * containers;
    Some(context.each(|it| {
        let sizes = context.pod.images.iter().filter_map(|name| {
            let size = it.facts.images.get(name)?;
            Some(size.saturating_mul(context.cache.nodes_with_image(name)) / nodes)
        });
        let sum = sizes.fold(0, i64::saturating_add).clamp(SMALL_IMAGE, largest);
        MAX * (sum - SMALL_IMAGE) / (largest - SMALL_IMAGE)
    }))
}
