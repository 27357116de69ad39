//! The periods in which a node or the control plane is disrupted, so that nothing can be expected of it.

use faults::Ns;
use record::{ClusterEvent, Record};
use std::collections::BTreeMap;

/// The periods in which a node or the control plane has a fault, by node, in order. `None` stands for the control plane
/// alone.
pub(crate) struct Troubles(BTreeMap<Option<u32>, Vec<(Ns, Ns)>>);

impl Troubles {
    pub(crate) fn new(record: &Record, nodes: u32) -> Self {
        let ended_ns = record.ended_ns;
        let of = |node: Option<u32>| {
            let strikes = record.strikes.iter();
            let strikes =
                strikes.filter(|it| !it.members.is_empty() || node.is_some_and(|node| it.nodes.contains(&node)));
            // The other members must tolerate a frozen minority.
            let strikes = strikes.map(|it| (it.from_ns, if it.is_frozen(ended_ns) { it.from_ns } else { it.until_ns }));
            let strikes = strikes.map(|(from_ns, until_ns)| (from_ns, until_ns + record.cluster.vantage.backoff_ns()));
            // The history before a restore is incomplete.
            let undone = record.membership.restores.last().map(|restore| (0, restore.at_ns));
            let mut troubles: Vec<(Ns, Ns)> = strikes.chain(undone).chain(outages(record, node)).collect();
            troubles.sort_unstable();
            (node, troubles)
        };
        Self((0..nodes).map(Some).chain([None]).map(of).collect())
    }

    /// Returns the longest undisrupted period in this interval.
    pub(crate) fn longest_calm_ns(&self, node: Option<u32>, from_ns: Ns, until_ns: Ns) -> Ns {
        let (mut calm_ns, mut since_ns) = (0, from_ns);
        for (begun_ns, over_ns) in self.0.get(&node).into_iter().flatten() {
            if *begun_ns >= until_ns {
                break;
            }
            calm_ns = calm_ns.max(begun_ns.saturating_sub(since_ns));
            since_ns = since_ns.max(*over_ns);
        }
        calm_ns.max(until_ns.saturating_sub(since_ns))
    }
}

/// Returns the times at which a node's agent was down.
fn outages(record: &Record, of: Option<u32>) -> Vec<(Ns, Ns)> {
    let mut outages: Vec<(Ns, Ns)> = Vec::new();
    for sight in &record.cluster.sights {
        let ClusterEvent::Agent { at_ns, node, up } = sight else { continue };
        if Some(*node) != of {
            continue;
        }
        match (up, outages.last_mut()) {
            // A fault hit a host whose agent had not started yet.
            (false, Some(last)) if last.1 == record.ended_ns => {}
            (false, _) => outages.push((*at_ns, record.ended_ns)),
            (true, Some(last)) => last.1 = *at_ns,
            // The agent joins late.
            (true, None) => outages.push((0, *at_ns)),
        }
    }
    outages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::history_builder::seconds;
    use record::Kind;

    #[test]
    fn longest_undisrupted_period_excludes_faults_and_outages() {
        let mut history = ClusterHistoryBuilder::new();
        history.strike(Kind::PartitionOne, 100, 120).members = vec![0];
        history.strike(Kind::NodeLink, 150, 200).nodes = vec![1];
        history.at(220).agent(0, false).at(230).agent(0, true);
        let troubles = Troubles::new(&history.record, 3);
        let calm_s =
            |node, from_s, until_s| troubles.longest_calm_ns(node, seconds(from_s), seconds(until_s)) / seconds(1);
        assert_eq!([calm_s(None, 90, 300), calm_s(Some(0), 90, 300), calm_s(Some(1), 90, 300)], [180, 100, 100]);
        assert_eq!([calm_s(Some(1), 105, 110), calm_s(Some(1), 160, 205), calm_s(Some(2), 10, 50)], [0, 5, 40]);
        let with_backoff = Troubles::new(&history.on_kubernetes().record, 3);
        assert_eq!(with_backoff.longest_calm_ns(None, seconds(90), seconds(300)), seconds(120));
    }
}
