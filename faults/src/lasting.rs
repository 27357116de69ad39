//! Schedules with one or two mild faults that last, or recur, for the whole fault phase.
//!
//! A short fault rarely overlaps a step that happens once in a trial, but a lasting one overlaps every step. These
//! faults also leave the leaders in place, so that no successor masks work that a leader missed.

use crate::draw::{Draw, EARLIEST_FAULT_NS, MS, SECOND, stream_seed};
use crate::{Component, ContainerFault, FailingWrites, FaultAction, Hosts, Kind, Ns, Schedule, Trigger};

/// Share of seeds that get lasting faults, and share of those seeds that get two kinds, in thousandths.
const LASTING_PERMILLE: u64 = 300;
const TWO_KINDS_PERMILLE: u64 = 400;

/// Maximum number of recurrences of a fault. The recurrences for all informers must fit into one kind's id range.
const MAX_ROUNDS: u32 = 20;

type Attack = fn(&mut Draw);

/// The kinds that can be long-lasting.
const ATTACKS: [(Kind, Attack); 8] = [
    (Kind::ApiWrites, Draw::lasting_write_failures),
    (Kind::CacheSkew, Draw::lasting_skew),
    (Kind::ContainerRuntime, Draw::lasting_flakiness),
    (Kind::Informer, Draw::recurring_relists),
    (Kind::NodeKill, Draw::recurring_agent_kills),
    (Kind::NodeCrashPoint, Draw::recurring_crash_points),
    (Kind::ApiStale, Draw::recurring_staleness),
    (Kind::WatchCut, Draw::recurring_cuts),
];

/// Generates lasting faults for some seeds. Chooses from `kinds` and from the informer faults, which affect every
/// component. Needs at least one node.
pub fn lasting(kinds: &[Kind], seed: u64, hosts: Hosts, faults_ns: Ns) -> Option<Schedule> {
    if stream_seed(seed, "lasting") % 1000 >= LASTING_PERMILLE {
        return None;
    }
    let mut attacks = ATTACKS.to_vec();
    attacks.retain(|(kind, _)| *kind == Kind::Informer || kinds.contains(kind));
    attacks.sort_by_cached_key(|(kind, _)| stream_seed(seed, &format!("lasting {}", kind.name())));
    attacks.truncate(if stream_seed(seed, "two lasting kinds") % 1000 < TWO_KINDS_PERMILLE { 2 } else { 1 });
    let mut faults = Vec::new();
    for (kind, attack) in attacks {
        let mut draw = Draw::new(kind, seed, hosts, faults_ns);
        attack(&mut draw);
        faults.append(&mut draw.faults);
    }
    faults.sort_by_key(|fault| (fault.when.earliest(), fault.id));
    Some(Schedule { faults })
}

impl Draw {
    fn lasting_write_failures(&mut self) {
        let writes = FailingWrites { permille: self.between(100, 350) as u32, ..self.failing_writes() };
        self.throughout(FaultAction::FailWrites { target: self.all_members(), writes });
    }

    fn lasting_skew(&mut self) {
        for component in self.some_informers() {
            let (target, delay_ns) = (self.hosts_of(component), self.between(50 * MS, SECOND));
            self.throughout(FaultAction::Slow { target, component, delay_ns });
        }
    }

    fn lasting_flakiness(&mut self) {
        self.throughout(FaultAction::Containers { target: self.all_nodes(), fault: ContainerFault::RuntimeFlaky });
    }

    /// Makes informers relist repeatedly, so that they see only the result of several changes.
    fn recurring_relists(&mut self) {
        for component in self.some_informers() {
            self.recurring(7 * SECOND, |draw| FaultAction::Crash { target: draw.hosts_of(component), component });
        }
    }

    fn recurring_agent_kills(&mut self) {
        self.recurring(3 * SECOND, |draw| {
            let target = if draw.chance(600) { draw.all_nodes() } else { draw.one_node() };
            FaultAction::Kill { target }
        });
    }

    fn recurring_crash_points(&mut self) {
        (0..6).for_each(|_| self.node_crash_point());
    }

    fn recurring_staleness(&mut self) {
        self.recurring(8 * SECOND, |draw| FaultAction::StandStill { target: draw.one_member() });
    }

    fn recurring_cuts(&mut self) {
        self.recurring(8 * SECOND, |draw| FaultAction::Fuse {
            target: draw.one_member(),
            bytes: draw.between(1, 4000),
        });
    }

    /// Picks about a third of the informers of members and nodes.
    fn some_informers(&mut self) -> Vec<Component> {
        let components = Component::OF_MEMBERS.into_iter().chain(Component::OF_NODES);
        components.filter(|it| matches!(it, Component::Informer(_)) && self.chance(330)).collect()
    }

    fn throughout(&mut self, what: FaultAction) {
        self.push(Trigger::At(EARLIEST_FAULT_NS), self.faults_ns, what);
    }

    /// Adds faults of up to `longest_ns`, with a few seconds between them.
    fn recurring(&mut self, longest_ns: Ns, mut what: impl FnMut(&mut Self) -> FaultAction) {
        let mut at = EARLIEST_FAULT_NS;
        for _ in 0..MAX_ROUNDS {
            at += self.between(2 * SECOND, 7 * SECOND);
            let (for_ns, what) = (self.between(100 * MS, longest_ns), what(self));
            self.push(Trigger::At(at), for_ns, what);
            at += for_ns;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const FAULTS_NS: Ns = 70 * SECOND;

    fn schedules(kinds: &[Kind]) -> Vec<Schedule> {
        let hosts = Hosts { members: 3, client_hosts: 1, nodes: 4, zones: 2 };
        (0..400).filter_map(|seed| lasting(kinds, seed, hosts, FAULTS_NS)).collect()
    }

    #[test]
    fn lasting_faults_span_exactly_the_fault_phase() {
        let schedules = schedules(&Kind::all().collect::<Vec<_>>());
        assert!((90..150).contains(&schedules.len()), "{} of 400", schedules.len());
        for Schedule { faults } in schedules {
            let end_ns = faults.iter().map(|it| it.when.earliest() + it.for_ns).max().unwrap();
            assert!(end_ns <= FAULTS_NS && end_ns - faults[0].when.earliest() > FAULTS_NS / 2, "{faults:?}");
            assert!(faults.iter().all(|it| it.kind.fits(&it.what)), "{faults:?}");
            assert_eq!(faults.iter().map(|it| it.id).collect::<BTreeSet<_>>().len(), faults.len());
        }
    }

    #[test]
    fn only_requested_mild_kinds_and_informer_faults_last() {
        let faults = schedules(&[Kind::NodeKill, Kind::NodeLost]).into_iter().flat_map(|it| it.faults);
        assert_eq!(faults.map(|it| it.kind).collect::<BTreeSet<_>>(), [Kind::NodeKill, Kind::Informer].into());
    }
}
