//! Faults that last minutes, and then end. They outlast the recovery of TCP, the detection of a lost node and most
//! timeouts, so a trial that has one goes on for that much longer.
//!
//! ```text
//! |-- users write, short faults --|-- only long faults --|-- calm --|
//! 0                           faults_ns         Schedule::healed_ns
//! ```

use crate::draw::{Draw, SECOND, stream_seed};
use crate::{Fault, FaultAction, Hosts, Kind, Ns, Schedule, Target, Trigger};
use std::collections::BTreeSet;

/// Shortest and longest duration of such a fault.
pub(crate) const LONG_NS: Ns = 110 * SECOND;
pub(crate) const LONGEST_NS: Ns = 200 * SECOND;

/// Share of the seeds with a [`Failover`], and the share of those in which it meets other faults and busy users, in
/// thousandths.
const FAILOVER_PERMILLE: u32 = 500;
const EARLY_PERMILLE: u32 = 250;

/// Time from the other faults to any other loss, after which the bounds for a single fault apply.
const SETTLE_NS: Ns = 16 * SECOND;

/// The last id of a kind, which no swarm reaches.
const LAST_ID: u32 = 999;

impl Schedule {
    /// Returns whether a tenant or an add-on misbehaves.
    pub fn has_neighbours(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault.what, FaultAction::Neighbour(_)))
    }

    /// Returns the end of the last long fault, or `faults_ns` if that is later.
    pub fn healed_ns(&self, faults_ns: Ns) -> Ns {
        let long = self.faults.iter().filter(|fault| fault.for_ns >= LONG_NS && !fault.outlasts());
        let late = long.filter(|fault| fault.when.earliest() + fault.for_ns > faults_ns);
        let end_ns = |fault: &Fault| match fault.when {
            Trigger::At(at_ns) => at_ns + fault.for_ns,
            Trigger::Marked { .. } | Trigger::Effect { .. } => faults_ns + fault.for_ns,
        };
        late.map(|fault| end_ns(fault).next_multiple_of(SECOND)).fold(faults_ns, Ns::max)
    }
}

/// With this probability in thousandths, makes one fault last minutes. Each kind of the schedule is equally likely.
pub fn prolong(schedule: &mut Schedule, permille: u32, seed: u64) {
    let mut draw = Draw::new(Kind::Frozen, stream_seed(seed, "long fault"), Hosts::default(), 0);
    let kinds: BTreeSet<Kind> = schedule.faults.iter().filter(|it| !it.what.happens_once()).map(|it| it.kind).collect();
    if kinds.is_empty() || !draw.chance(permille) {
        return;
    }
    let kind = draw.take(&mut Vec::from_iter(kinds));
    if let Some(last) = schedule.faults.iter_mut().rfind(|it| it.kind == kind && !it.what.happens_once()) {
        last.for_ns = last.for_ns.max(draw.between(LONG_NS, LONGEST_NS));
    }
}

/// The loss of a node for long enough that `--failover fast` replaces its pods.
#[derive(Clone, Debug)]
pub struct Failover {
    pub node: u32,
    pub fault: Fault,
}

impl Failover {
    /// Returns the failover of a seed, if it has one.
    pub fn of(seed: u64, nodes: u32, faults_ns: Ns) -> Option<Self> {
        let mut draw = Draw::new(Kind::NodeLost, stream_seed(seed, "failover"), Hosts::default(), faults_ns);
        if nodes < 2 || !draw.chance(FAILOVER_PERMILLE) {
            return None;
        }
        let node = draw.between(0, u64::from(nodes) - 1) as u32;
        let target = Target::Node(node);
        let (kind, what) = match draw.chance(500) {
            true => (Kind::NodeLost, FaultAction::Lost { target }),
            false => (Kind::NodePowerLoss, FaultAction::PowerLoss { target }),
        };
        let at_ns =
            if draw.chance(EARLY_PERMILLE) { draw.between(faults_ns / 2, faults_ns) } else { faults_ns + SETTLE_NS };
        let for_ns = LONG_NS + faults_ns.saturating_sub(at_ns);
        Some(Self { node, fault: Fault { id: draw.next_id() + LAST_ID, kind, when: Trigger::At(at_ns), for_ns, what } })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Swarm, draw};

    #[test]
    fn every_kind_that_has_a_duration_sometimes_lasts_minutes_and_then_ends() {
        let swarm = Swarm { kinds: Kind::all().chain(Kind::of_cloud()).collect(), ..Swarm::default() };
        let mut missing: BTreeSet<Kind> = swarm.kinds.iter().copied().collect();
        for seed in 0..1_500 {
            let mut schedule =
                draw(&swarm, seed, Hosts { members: 5, client_hosts: 1, nodes: 4, zones: 2 }, 70 * SECOND);
            prolong(&mut schedule, 1_000, seed);
            for fault in schedule.faults.iter().filter(|it| it.for_ns >= 100 * SECOND) {
                assert!(fault.when.earliest() + fault.for_ns <= schedule.healed_ns(70 * SECOND));
                missing.remove(&fault.kind);
            }
        }
        assert_eq!(missing, [Kind::ContainerCrash, Kind::Reset, Kind::ClockJump].into());
    }
}
