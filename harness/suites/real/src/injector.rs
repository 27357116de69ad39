//! Decides when the faults of a schedule are injected into real hosts. Does no I/O.
//!
//! A fault lasts until the hosts have reported that it is healed, which may be later than the schedule says. A wipe
//! lasts until its server votes again, because it is no part of a majority before, or else until the faults end.
//!
//! **Invariant:** a disk is wiped only after the last wiped server votes again (`one_disk_is_wiped_at_a_time`).

use crate::actions::{Action, Victims};
use crate::clock::SECOND;
use crate::events::{EventKind, ProcessEvent};
use crate::logs::LogEvent;
use faults::aim::{Host, Situation, Topology};
use faults::injector::{Active, Cluster, Impact, Turn};
use faults::{Fault, Injection, Kind, Ns, Schedule, Scope};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// Minimum lease duration of a wipe. The server must not restart before its host has received the wipe request.
const MIN_WIPE_NS: Ns = SECOND;

/// The faults of a trial.
pub(crate) struct Injector {
    faults: faults::Injector<Vec<(usize, Action)>>,
    faults_ns: Ns,
    victims: Victims,
    /// [`State::voters`] at the last wipe.
    wiped_among: RefCell<Vec<u64>>,
}

/// The current state of the cluster, as far as faults depend on it.
pub(crate) struct State<'a> {
    pub(crate) situation: Situation,
    /// The IDs of the members when all servers last agreed that each of them votes; empty before that.
    pub(crate) voters: Vec<u64>,
    /// The machines that are rebooting.
    pub(crate) down: BTreeSet<usize>,
    /// The ids of the faults that are still in force on some machine.
    pub(crate) unhealed: BTreeSet<u32>,
    pub(crate) is_busy: &'a dyn Fn(Host) -> bool,
}

/// A fault to inject now.
pub(crate) struct DueFault {
    pub(crate) fault: u32,
    pub(crate) for_ns: Ns,
    pub(crate) actions: Vec<(usize, Action)>,
}

impl Injector {
    pub(crate) fn new(schedule: &Schedule, victims: Victims, faults_ns: Ns) -> Self {
        let faults = faults::Injector::new(schedule, victims.placement.topology(), faults_ns);
        Self { faults, faults_ns, victims, wiped_among: RefCell::default() }
    }

    /// Schedules the faults that waited for this event.
    pub(crate) fn observe(&mut self, event: &ProcessEvent) {
        if let EventKind::Logged(LogEvent::Mark(mark)) = &event.what {
            self.faults.marked(event.at_ns, event.host, mark);
        }
    }

    /// Ends the faults that are healed, and returns those that are due.
    pub(crate) fn advance(&mut self, now_ns: Ns, state: &State<'_>) -> Vec<DueFault> {
        let is_over = now_ns >= self.faults_ns;
        let machines = Machines { state, victims: &self.victims, wiped_among: &self.wiped_among, is_over };
        let turns = self.faults.advance(now_ns, &machines);
        let due = |turn| match turn {
            Turn::FaultCount(injection) => {
                let Active { fault, effect, .. } = self.faults.active().get(&injection.fault)?;
                let shortest_ns = if fault.kind == Kind::DiskWipe { MIN_WIPE_NS } else { 0 };
                Some(DueFault { fault: fault.id, for_ns: fault.for_ns.max(shortest_ns), actions: effect.clone() })
            }
            Turn::Healed(_) => None,
        };
        turns.into_iter().filter_map(due).collect()
    }

    pub(crate) fn is_active(&self) -> bool {
        !self.faults.active().is_empty()
    }

    /// Returns all injected faults in order of time. A fault of a server's machine is listed again for the node on it.
    pub(crate) fn into_injections(self) -> Vec<Injection> {
        let placement = &self.victims.placement;
        let of_nodes = |injection: &Injection| {
            let kind = match injection.kind.row().scope {
                Scope::Link => Kind::NodeLink,
                Scope::Clock => Kind::NodeClock,
                Scope::Host => Kind::NodePowerLoss,
                Scope::Api | Scope::Process | Scope::Disk | Scope::Container => return None,
            };
            let machines = injection.members.iter().map(|member| placement.machine(Host::Member(*member)));
            let nodes: Vec<u32> = machines.filter_map(|machine| placement.node_on(machine)).collect();
            let (members, disabled, severed) = <_>::default();
            (!nodes.is_empty()).then(|| Injection { kind, nodes, members, disabled, severed, ..injection.clone() })
        };
        self.faults
            .into_injections()
            .iter()
            .flat_map(|injection| [Some(injection.clone()), of_nodes(injection)])
            .flatten()
            .collect()
    }
}

struct Machines<'a> {
    state: &'a State<'a>,
    victims: &'a Victims,
    wiped_among: &'a RefCell<Vec<u64>>,
    /// True after the fault phase.
    is_over: bool,
}

impl Cluster for Machines<'_> {
    type Effect = Vec<(usize, Action)>;

    fn situation(&self) -> Situation {
        self.state.situation.clone()
    }

    fn is_busy(&self, host: Host) -> bool {
        (self.state.is_busy)(host)
    }

    fn begin(&self, fault: &Fault, hosts: &[Host], topology: Topology) -> Option<Impact<Self::Effect>> {
        let effect = self.victims.actions(&fault.what, hosts).filter(|actions| !actions.is_empty())?;
        if hosts.iter().any(|host| self.state.down.contains(&self.victims.placement.machine(*host))) {
            return None;
        }
        // A wiped server returns with a new ID.
        let voters = &self.state.voters;
        if fault.kind == Kind::DiskWipe && (hosts.len() > 1 || self.wiped_among.replace(voters.clone()) == *voters) {
            return None;
        }
        Some(Impact { effect, ..faults::consequences(&fault.what, hosts, topology) })
    }

    fn end(&self, active: &Active<Self::Effect>, _: &mut Injection) -> bool {
        let is_rejoining = active.fault.kind == Kind::DiskWipe && *self.wiped_among.borrow() == self.state.voters;
        !self.state.unhealed.contains(&active.fault.id) && (self.is_over || !is_rejoining)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actions::tests::victims;
    use faults::{FaultAction, MembershipFault, Target, Trigger};

    /// Returns a schedule with a fault of 5 ns at each of the triggers.
    fn injector(kind: Kind, what: &FaultAction, triggers: &[Trigger]) -> Injector {
        let fault = |(id, when): (u32, &Trigger)| Fault { id, kind, when: when.clone(), for_ns: 5, what: what.clone() };
        Injector::new(&Schedule { faults: (0..).zip(triggers).map(fault).collect() }, victims(), 100)
    }

    fn calm() -> State<'static> {
        let (situation, voters, down, unhealed) = <_>::default();
        State { situation, voters, down, unhealed, is_busy: &|_| true }
    }

    #[test]
    fn a_reboot_lasts_until_the_machine_is_back_and_affects_its_node() {
        let what = FaultAction::PowerLoss { target: Target::Member(0) };
        let mut injector = injector(Kind::PowerLoss, &what, &[10, 20].map(Trigger::At));
        assert_eq!(injector.advance(10, &calm())[0].actions, [(0, Action::Reboot)]);
        assert!(injector.advance(20, &State { down: [0].into(), unhealed: [0].into(), ..calm() }).is_empty());
        injector.advance(130, &calm());
        let injections: Vec<_> =
            injector.into_injections().into_iter().map(|it| (it.kind, it.until_ns, it.disabled, it.nodes)).collect();
        assert_eq!(injections, [(Kind::PowerLoss, 130, vec![0], vec![]), (Kind::NodePowerLoss, 130, vec![], vec![0])]);
    }

    #[test]
    fn one_disk_is_wiped_at_a_time() {
        let what = FaultAction::Membership { target: Target::Leader, fault: MembershipFault::Wipe };
        let mut injector = injector(Kind::DiskWipe, &what, &[10, 20, 20, 30, 40].map(Trigger::At));
        let mut wipes =
            |now_ns, voters: &[u64]| injector.advance(now_ns, &State { voters: voters.into(), ..calm() }).len();
        assert_eq!([wipes(10, &[]), wipes(20, &[1, 2, 3]), wipes(30, &[1, 2, 3]), wipes(40, &[2, 3, 4])], [0, 1, 0, 1]);
    }

    #[test]
    fn a_wipe_lasts_until_its_server_votes_again_or_the_faults_end() {
        let what = FaultAction::Membership { target: Target::Member(1), fault: MembershipFault::Wipe };
        for (later, until_ns) in [([1, 3, 4], 50), ([1, 2, 3], 100)] {
            let mut injector = injector(Kind::DiskWipe, &what, &[Trigger::At(10)]);
            for (now_ns, voters) in [(10, [1, 2, 3]), (20, [1, 2, 3]), (50, later), (100, later)] {
                injector.advance(now_ns, &State { voters: voters.into(), ..calm() });
            }
            assert_eq!(injector.into_injections()[0].until_ns, until_ns);
        }
    }

    #[test]
    fn a_fault_waits_for_its_mark() {
        let when = Trigger::Marked { from: 10, mark: "vote granted".into(), delay_ns: 0 };
        let mut injector = injector(Kind::Kill, &FaultAction::Kill { target: Target::Marked }, &[when]);
        assert!(injector.advance(20, &calm()).is_empty());
        let what = EventKind::Logged(LogEvent::Mark("vote granted".into()));
        injector.observe(&ProcessEvent { at_ns: 21, host: Host::Member(1), what });
        assert_eq!(injector.advance(22, &calm())[0].actions[0].0, 1);
    }
}
