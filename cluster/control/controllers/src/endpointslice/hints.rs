//! Topology hints: the zones or nodes that an endpoint should serve, so that traffic stays local.
//!
//! A Service can ask for them in two ways. With `trafficDistribution`, each endpoint is meant for its own zone or node.
//! With the annotation `service.kubernetes.io/topology-mode: Auto`, each zone gets endpoints in proportion to the CPUs
//! of its nodes.

use api::core::v1::{Node, Service};
use api::discovery::v1::{Endpoint, EndpointHints, ForNode, ForZone};
use api::{ObjectExt, Quantity, is_node_ready};
use std::collections::BTreeMap;

/// Label of a node that names its zone.
pub(super) const ZONE: &str = "topology.kubernetes.io/zone";
/// The annotation with which a Service asks for proportional hints, and its former name.
const MODES: [&str; 2] = ["service.kubernetes.io/topology-mode", "service.kubernetes.io/topology-aware-hints"];
/// Labels of nodes that run no endpoints.
const CONTROL_PLANE: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
/// Maximum load of an endpoint above the average, as a fraction.
const MAX_OVERLOAD: f64 = 0.2;

/// Each zone's fraction of the cluster's CPUs. The fractions add up to 1.
pub(super) type Zones = BTreeMap<String, f64>;

/// Returns the zone of a node, if it has one.
pub(super) fn zone(node: &Node) -> Option<&String> {
    node.labels().get(ZONE).filter(|zone| !zone.is_empty())
}

/// Returns whether a Service asks for endpoints in proportion to its zones.
pub(super) fn is_proportional(service: &Service) -> bool {
    let annotations = service.annotations();
    let mode = MODES.iter().find_map(|name| annotations.get(*name));
    mode.is_some_and(|mode| mode == "Auto" || mode == "auto")
}

/// Returns the hints of an endpoint according to the Service's `trafficDistribution`.
pub(super) fn by_distribution(
    service: &Service,
    ready: bool,
    zone: Option<&str>,
    node: Option<&str>,
) -> Option<EndpointHints> {
    let distribution = service.spec.as_ref()?.traffic_distribution.as_deref()?;
    let for_zones = || zone.map(|zone| vec![ForZone { name: zone.to_owned() }]);
    let hints = match distribution {
        _ if !ready || is_proportional(service) => return None,
        "PreferClose" | "PreferSameZone" => EndpointHints { for_zones: for_zones(), for_nodes: None },
        "PreferSameNode" => {
            let for_nodes = node.map(|node| vec![ForNode { name: node.to_owned() }]);
            EndpointHints { for_zones: for_zones(), for_nodes }
        }
        _ => return None,
    };
    (hints != EndpointHints::default()).then_some(hints)
}

/// Computes each zone's fraction of the CPUs.
///
/// # Errors
/// An Event message that explains why the zones cannot be used.
pub(super) fn zones<'a>(nodes: impl Iterator<Item = &'a Node>) -> Result<Zones, String> {
    let mut zones = Zones::new();
    let is_worker = |node: &&Node| !CONTROL_PLANE.iter().any(|label| node.labels().contains_key(*label));
    for node in nodes.filter(is_worker).filter(|node| is_node_ready(node)) {
        let allocatable = node.status.as_ref().and_then(|status| status.allocatable.as_ref()?.get("cpu"));
        let milli = allocatable.and_then(|cpu| Quantity::parse(&cpu.0).ok()).map_or(0, |cpu| cpu.milli_value());
        match zone(node).filter(|_| milli > 0) {
            Some(zone) => *zones.entry(zone.clone()).or_default() += milli as f64,
            None => {
                return Err(format!(
                    "Insufficient Node information: node {} has no zone or no allocatable CPU",
                    node.name()
                ));
            }
        }
    }
    if zones.len() < 2 {
        return Err("Nodes only ready in one zone".to_owned());
    }
    let all: f64 = zones.values().sum();
    zones.values_mut().for_each(|part| *part /= all);
    Ok(zones)
}

/// Number of endpoints that a zone should get.
struct Share {
    least: usize,
    most: usize,
    wanted: f64,
}

fn shares(zones: &Zones, endpoints: usize) -> Result<BTreeMap<&str, Share>, String> {
    let share = |part: f64| {
        let wanted = part * endpoints as f64;
        let least = (wanted / (1.0 + MAX_OVERLOAD)).ceil();
        Share { least: least as usize, most: 0, wanted: wanted.max(least) }
    };
    let mut shares: BTreeMap<&str, Share> = zones.iter().map(|(zone, part)| (zone.as_str(), share(*part))).collect();
    let least: usize = shares.values().map(|share| share.least).sum();
    let Some(spare) = endpoints.checked_sub(least).filter(|_| zones.len() <= endpoints) else {
        return Err(format!(
            "Unable to allocate minimum required endpoints to each zone without exceeding overload \
             threshold ({endpoints} endpoints, {} zones)",
            zones.len()
        ));
    };
    shares.values_mut().for_each(|share| share.most = share.least + spare);
    Ok(shares)
}

/// Distributes the ready `endpoints` over the zones. `known` returns the zone of an endpoint's current hint. The
/// current hints are kept as long as every zone has a fair number of endpoints.
///
/// # Errors
/// An Event message that explains why there are no hints.
pub(super) fn distribute(
    endpoints: &mut [&mut Endpoint],
    zones: &Zones,
    known: impl Fn(&Endpoint) -> Option<String>,
) -> Result<(), String> {
    let mut ready: Vec<&mut &mut Endpoint> =
        endpoints.iter_mut().filter(|it| it.conditions.as_ref().is_some_and(|it| it.ready == Some(true))).collect();
    let shares = shares(zones, ready.len())?;
    let own = ready
        .iter()
        .map(|endpoint| endpoint.zone.clone().ok_or("One or more endpoints do not have a zone specified".to_owned()));
    let own: Vec<String> = own.collect::<Result<_, _>>()?;
    let kept = ready.iter().zip(&own).map(|(endpoint, own)| {
        known(endpoint).filter(|zone| shares.contains_key(zone.as_str())).unwrap_or_else(|| own.clone())
    });
    let mut hints: Vec<String> = kept.collect();
    let count = |hints: &[String], zone: &str| hints.iter().filter(|hint| *hint == zone).count();
    let fits = |(zone, share): (&&str, &Share)| (share.least..=share.most).contains(&count(&hints, zone));
    if !shares.iter().all(fits) {
        hints = own;
        let surplus = |hints: &[String], (zone, share): (&&str, &Share)| count(hints, zone) as f64 - share.wanted;
        let mut left: BTreeMap<&str, f64> = shares.iter().map(|it| (*it.0, surplus(&hints, it))).collect();
        while let Some((from, to)) = next_move(&left) {
            let Some(moved) = hints.iter_mut().find(|hint| *hint == from) else { break };
            to.clone_into(moved);
            left.entry(from).and_modify(|it| *it -= 1.0);
            left.entry(to).and_modify(|it| *it += 1.0);
        }
    }
    for (endpoint, zone) in ready.iter_mut().zip(hints) {
        endpoint.hints = Some(EndpointHints { for_zones: Some(vec![ForZone { name: zone }]), for_nodes: None });
    }
    Ok(())
}

/// Returns the zones between which the next endpoint moves: from the largest surplus to the largest deficit. Returns
/// `None` if no move would improve the balance.
fn next_move<'a>(surplus: &BTreeMap<&'a str, f64>) -> Option<(&'a str, &'a str)> {
    let by_surplus = |a: &(&&str, &f64), b: &(&&str, &f64)| a.1.total_cmp(b.1);
    let (from, many) = surplus.iter().max_by(by_surplus)?;
    let (to, few) = surplus.iter().min_by(by_surplus)?;
    let (many, few) = (*many, -*few);
    ((many >= 1.0 || few >= 1.0) && many >= 0.5 && few >= 0.5).then_some((*from, *to))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::discovery::v1::EndpointConditions;

    /// `endpoints` has a letter for each endpoint, that of its zone. The result has the letters of the hints.
    fn check(zones: &[(&str, f64)], endpoints: &str, known: &str, expected: Result<&str, &str>) {
        let zones = zones.iter().map(|(zone, part)| ((*zone).to_owned(), *part)).collect();
        let endpoint = |(index, zone): (usize, char)| Endpoint {
            addresses: vec![index.to_string()],
            conditions: Some(EndpointConditions { ready: Some(true), ..EndpointConditions::default() }),
            zone: Some(zone.to_string()),
            ..Endpoint::default()
        };
        let mut all: Vec<Endpoint> = endpoints.chars().enumerate().map(endpoint).collect();
        let mut all: Vec<&mut Endpoint> = all.iter_mut().collect();
        let known = |it: &Endpoint| known.chars().nth(it.addresses[0].parse().unwrap()).map(|zone| zone.to_string());
        let result = distribute(&mut all, &zones, known);
        let zone = |it: &&mut Endpoint| it.hints.as_ref()?.for_zones.as_ref()?.first().map(|zone| zone.name.clone());
        let hints = all.iter().filter_map(zone).collect::<String>();
        assert_eq!(result.as_ref().map(|()| hints.as_str()).map_err(String::as_str), expected);
    }

    #[test]
    fn zones_get_endpoints_in_proportion_and_keep_them() {
        let even = [("a", 0.5), ("b", 0.5)];
        check(&even, "abab", "", Ok("abab"));
        check(&even, "aaaa", "", Ok("bbaa"));
        // Upstream lets an endpoint stay if that overloads none by more than a fifth.
        check(&even, "aaaaaabbbbb", "", Ok("aaaaaabbbbb"));
        // Current hints stay while they are fair, even if the endpoints' own zones would be fair, too.
        check(&even, "aabb", "bbaa", Ok("bbaa"));
        check(&even, "aabb", "bbba", Ok("aabb"));
        check(&even, "aabb", "zzzz", Ok("aabb"));
        check(&[("a", 0.75), ("b", 0.25)], "aabb", "", Ok("aaab"));
    }

    #[test]
    fn too_few_endpoints_have_no_hints() {
        let three = [("a", 0.4), ("b", 0.3), ("c", 0.3)];
        check(
            &three,
            "ab",
            "",
            Err("Unable to allocate minimum required endpoints to each zone without exceeding overload \
                 threshold (2 endpoints, 3 zones)"),
        );
        check(
            &[("a", 0.9), ("b", 0.1)],
            "aab",
            "",
            Err("Unable to allocate minimum required endpoints to each zone without exceeding overload \
                 threshold (3 endpoints, 2 zones)"),
        );
    }
}
