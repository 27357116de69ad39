//! C108: the kernels of other nodes stop routing to a lost node within [`TRAFFIC_NS`].

use super::CALM_BEFORE_NS;
use crate::cluster::World;
use crate::cluster::facts::{NODES, SECOND_NS, node_name};
use crate::findings::Findings;
use faults::Ns;
use record::bounds::MAX_NODES;
use record::{Guarantee, Outage, Recovery, Strike, TRAFFIC_NS, Verdict};

/// Time for which a proxy must have known of a node's pods before the fault, so that the node has responded to a probe.
const KNOWN_NS: Ns = 3 * SECOND_NS;

/// Checks each node that loses its power or its network while no other host has a fault. Checks it once for each other
/// node whose kernel was routing some, but not all, of a Service's connections to it.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C108);
    for strike in world.losses().filter(|strike| strike.members.is_empty() && world.cluster.nodes <= MAX_NODES) {
        let ([lost], deadline_ns) = (&strike.nodes[..], strike.from_ns + TRAFFIC_NS) else { continue };
        let since_ns = strike.from_ns.saturating_sub(CALM_BEFORE_NS);
        let node = world.timeline.history(&format!("{NODES}{}", node_name(*lost)));
        let was_removed = node.iter().any(|it| it.removes() && it.at_ns <= deadline_ns);
        let matters = |other: &Strike| !other.members.is_empty() || !other.nodes.is_empty();
        if was_removed || !world.is_alone(strike, deadline_ns, matters) {
            continue;
        }
        for (from, left_ns) in reroute_times(world, strike, *lost) {
            if world.excuses.longest_calm_ns(Some(from), since_ns, deadline_ns) < deadline_ns - since_ns {
                continue;
            }
            let left_ns = left_ns.unwrap_or(world.record.ended_ns);
            findings.tested(1);
            findings.took(left_ns - strike.from_ns);
            if left_ns > deadline_ns {
                let (lost, from, at_s) = (node_name(*lost), node_name(from), strike.from_ns / SECOND_NS);
                let text = format!(
                    "{lost} was lost at {at_s} s, and {from} led connections there until {} s",
                    left_ns / SECOND_NS
                );
                findings.violated(deadline_ns, text);
            }
        }
    }
    findings.verdict()
}

/// Returns an outage for each fault during which all other nodes stopped routing to the lost nodes.
pub(crate) fn outages(world: &World<'_>) -> impl Iterator<Item = Outage> {
    world.losses().filter_map(|strike| {
        let left = strike.nodes.iter().flat_map(|lost| reroute_times(world, strike, *lost));
        let last_ns = left.map(|(_, left_ns)| left_ns.unwrap_or(Ns::MAX)).max().filter(|ns| *ns <= strike.until_ns)?;
        let index = world.record.strikes.iter().position(|it| std::ptr::eq(it, strike))?;
        Some(Outage { strike: index, recovery: Recovery::Traffic, from_ns: strike.from_ns, until_ns: Some(last_ns) })
    })
}

/// Returns the unaffected nodes that were routing to `lost` when a fault started, each with the time at which it
/// stopped.
fn reroute_times(world: &World<'_>, strike: &Strike, lost: u32) -> Vec<(u32, Option<Ns>)> {
    let of = |from: u32| {
        let routes = world.record.cluster.routes.iter().filter(|it| it.node == from);
        let leads =
            |at_ns: Ns| routes.clone().rfind(|it| it.at_ns <= at_ns).is_some_and(|it| it.shared.contains(&lost));
        let known_ns = strike.from_ns.checked_sub(KNOWN_NS).filter(|known_ns| leads(*known_ns))?;
        let left_ns = routes.clone().find(|it| it.at_ns > known_ns && !it.shared.contains(&lost)).map(|it| it.at_ns);
        left_ns.is_none_or(|left_ns| left_ns > strike.from_ns).then_some((from, left_ns))
    };
    (0..world.cluster.nodes).filter(|node| !strike.nodes.contains(node)).filter_map(of).collect()
}
