//! Scores by the use of resources: NodeResourcesFit with its strategies, and NodeResourcesBalancedAllocation.

use super::{Candidate, Context, MAX, Scores};
use crate::amounts::Resource;
use crate::pod::PodInfo;
use crate::profile::Strategy;

/// Factor by which used shares are scaled to integers.
const MICRO: i128 = 1_000_000;

/// Scores NodeResourcesFit: the weighted mean of the scores that the profile's strategy gives to each resource.
pub fn fit(context: &Context<'_>) -> Scores {
    let (pod, profile) = (context.pod, &context.pod.profile);
    let is_ratio = matches!(profile.strategy, Strategy::RequestedToCapacityRatio(_));
    Some(context.each(|node| {
        let (mut sum, mut weights) = (0, 0);
        for (resource, weight) in &profile.scored {
            let Some((requested, all)) = usage(pod, node, resource) else { continue };
            let used = match resource {
                Resource::Cpu => node.info.nonzero.cpu_milli + pod.nonzero.cpu_milli,
                Resource::Memory => node.info.nonzero.memory + pod.nonzero.memory,
                Resource::Ephemeral | Resource::Scalar(_) => requested,
            };
            let score = profile.strategy.score(used.clamp(0, all), all);
            // Only for this strategy, upstream leaves scores of 0 out of the mean, and rounds it.
            if score > 0 || !is_ratio {
                sum += score * weight;
                weights += weight;
            }
        }
        let rounding = if is_ratio { weights / 2 } else { 0 };
        (sum + rounding).checked_div(weights).unwrap_or(0)
    }))
}

/// Returns the requests for a resource on a node with the pod, and the node's amount of it. Returns `None` if the node
/// has none, or for an extended resource that the pod does not request, which would otherwise attract or repel it.
fn usage(pod: &PodInfo, node: &Candidate<'_>, resource: &Resource) -> Option<(i128, i128)> {
    let (asked, all) = (pod.requests.get(resource), node.facts.allocatable.get(resource));
    let counts = all > 0 && (asked > 0 || !matches!(resource, Resource::Scalar(_)));
    counts.then(|| (node.info.requested.get(resource) + asked, all))
}

impl Strategy {
    fn score(&self, used: i128, all: i128) -> i64 {
        let percent = |part: i128| match (i64::try_from(part * i128::from(MAX)), i64::try_from(all)) {
            // A division of 128 bits is a call, and several times as slow.
            (Ok(part), Ok(all)) => part / all,
            _ => i64::try_from(part * i128::from(MAX) / all).unwrap_or(0),
        };
        match self {
            Self::LeastAllocated => percent(all - used),
            Self::MostAllocated => percent(used),
            Self::RequestedToCapacityRatio(shape) => interpolate(shape, percent(used)),
        }
    }
}

/// Returns the height at `x` of the line through `points`. It is level before the first point and after the last.
fn interpolate(points: &[(i64, i64)], x: i64) -> i64 {
    let (before, after) = points.split_at(points.partition_point(|(at, _)| *at < x));
    match (before.last(), after.first()) {
        (Some((x0, y0)), Some((x1, y1))) => y0 + (y1 - y0) * (x - x0) / (x1 - x0),
        (Some((_, y)), None) | (None, Some((_, y))) => *y,
        (None, None) => 0,
    }
}

/// Scores NodeResourcesBalancedAllocation: 100 minus the standard deviation of the used percentages.
pub fn balanced(context: &Context<'_>) -> Scores {
    let (pod, resources) = (context.pod, &context.pod.profile.balanced);
    if resources.iter().all(|resource| pod.requests.get(resource) == 0) {
        return None;
    }
    let mut usages = Vec::with_capacity(resources.len());
    let score = |node: &Candidate<'_>| {
        usages.clear();
        usages.extend(
            resources.iter().filter_map(|it| usage(pod, node, it)).map(|(used, all)| (used.clamp(0, all), all)),
        );
        let score = match usages[..] {
            [] | [_] => MAX.into(),
            [first, second] => balance_of_two(first, second),
            _ => balance_of_many(&usages),
        };
        i64::try_from(score).unwrap_or(0).clamp(0, MAX)
    };
    Some(context.candidates.iter().map(score).collect())
}

/// The deviation of two shares is half their difference. With a common denominator, only the result is rounded.
fn balance_of_two((first, all_first): (i128, i128), (second, all_second): (i128, i128)) -> i128 {
    let difference = first.saturating_mul(all_second) - second.saturating_mul(all_first);
    let doubled = all_first.saturating_mul(all_second).saturating_mul(2);
    (doubled - difference.abs()).saturating_mul(MAX.into()) / doubled
}

fn balance_of_many(usages: &[(i128, i128)]) -> i128 {
    let shares = || usages.iter().map(|(used, all)| used * MICRO / all);
    let count = usages.len() as i128;
    let mean = shares().sum::<i128>() / count;
    let variance = shares().map(|share| (share - mean).pow(2)).sum::<i128>() / count;
    (MICRO - variance.isqrt()) * i128::from(MAX) / MICRO
}
