//! A part of C32: the Service `kubernetes` has the servers that work as its endpoints, and none that has stopped.

use super::mirrors::ENDPOINTS;
use crate::cluster::exclusions::harms;
use crate::cluster::{Object, World};
use crate::findings::Findings;
use record::Assumption::{NoPause, Power, Processes};
use record::{CONVERGE_NS, Injection, Vantage};
use std::collections::BTreeSet;

/// Counts the addresses at the end of a trial, if the servers have had [`CONVERGE_NS`] to agree on them. A server with
/// another lasting fault may or may not be among them.
pub(crate) fn judge(world: &World<'_>, findings: &mut Findings) {
    let record = world.record;
    let Some(Object::Endpoints(endpoints)) = world.timeline.at_end(&format!("{ENDPOINTS}default/kubernetes")) else {
        return;
    };
    // Real servers may share an address.
    if record.cluster.vantage != Vantage::Inside || !are_servers_steady(world) {
        return;
    }
    let stops = |it: &&Injection| {
        it.is_frozen(record.ended_ns)
            && it.from_ns + CONVERGE_NS <= record.ended_ns
            && record.breaks(it, &[Processes, Power, NoPause])
    };
    let stopped: BTreeSet<&u32> = record.injections.iter().filter(stops).flat_map(|it| &it.members).collect();
    let servers = record.config.members as usize;
    let expected = servers.saturating_sub(record.frozen_members().len())..=servers.saturating_sub(stopped.len());
    findings.tested(1);
    if !expected.contains(&endpoints.ready.len()) {
        let text = format!(
            "the Service kubernetes has the endpoints {:?}, but {} of {servers} servers run",
            endpoints.ready,
            expected.end()
        );
        findings.violated(record.ended_ns, text);
    }
}

/// Returns whether a majority of the servers has worked for the last [`CONVERGE_NS`], and no fault of a server began or
/// ended in that time. Users and nodes do not write these endpoints.
fn are_servers_steady(world: &World<'_>) -> bool {
    let record = world.record;
    let Some(since_ns) = record.ended_ns.checked_sub(CONVERGE_NS) else { return false };
    let mut of_servers = record.injections.iter().filter(|it| it.nodes.is_empty() || !it.members.is_empty());
    let is_settled = |it: &Injection| match it.is_frozen(record.ended_ns) {
        true => it.from_ns <= since_ns && (!it.members.is_empty() || !harms(record, it)),
        false => it.until_ns + record.cluster.vantage.backoff_ns() <= since_ns,
    };
    of_servers.all(is_settled) && world.exclusions.excluded_ns((since_ns, record.ended_ns)) == 0
}

#[cfg(test)]
mod tests {
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::cluster::network::c32_endpoints_converge::check;
    use faults::{FaultAction, Kind, Target};
    use record::Guarantee;
    use serde_json::json;

    /// Returns a history of three servers with this many endpoints, in which the first may be dead for good.
    fn history(endpoints: u32, is_one_dead: bool) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let addresses = Vec::from_iter((1..=endpoints).map(|it| json!({"ip": format!("192.0.2.{it}")})));
        history.object("core/endpoints", "kubernetes", None, json!({"subsets": [{"addresses": addresses}]}));
        if is_one_dead {
            history.injects(Kind::Frozen, FaultAction::Kill { target: Target::Member(0) }, 20, 600).members = vec![0];
        }
        history
    }

    #[test]
    fn the_endpoints_are_the_servers_that_run() {
        history(3, false).passes(check, Guarantee::C32, 1);
        history(2, true).passes(check, Guarantee::C32, 1);
        history(3, true).flags(check, "but 2 of 3 servers run");
        history(2, false).flags(check, "but 3 of 3 servers run");
    }

    #[test]
    fn a_lost_node_does_not_excuse_a_dead_server() {
        let mut history = history(3, true);
        history.inject(Kind::NodeLost, 40, 600).nodes = vec![0];
        history.flags(check, "but 2 of 3 servers run");
    }
}
